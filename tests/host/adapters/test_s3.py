"""SeaweedFS's access control as the module configures it, and bucket archives and transfers."""

from __future__ import annotations

import gzip
import json
import os
import signal
import socket
import ssl
import subprocess
import time
from contextlib import closing, suppress
from http.client import HTTPConnection
from io import BytesIO
from pathlib import Path
from zipfile import ZipFile

import pytest
import urllib3
from minio import Minio
from minio.commonconfig import CopySource, Tags
from msgspec.structs import replace

from gitmesh.core.model.backup import dump_login
from gitmesh.core.model.identity import dns_label
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import Credential, RejectedError
from gitmesh.host.data.drivers.base import DUMP, PartContext, TransferError
from gitmesh.host.data.drivers.bucket import BucketSource, BucketTarget
from gitmesh.host.data.drivers.bucket_archive import (
    list_objects,
    load_archive,
    make_empty_bucket,
    write_archive,
)
from gitmesh.trust.secret import Secret
from tests.host.adapter_benches import credential
from tests.host.seaweedfs import CURRENT_WEED, S3Bench
from tests.host.servers import ADDRESS

pytestmark = [pytest.mark.real, pytest.mark.system]
fails_on_old_version = pytest.mark.xfail(not CURRENT_WEED, reason="SeaweedFS 4.18 allows this", strict=True)


@pytest.fixture
def bench(request):
    return S3Bench(request)


def anonymous_status(bench, method, path):
    with closing(HTTPConnection(ADDRESS, bench.server.port)) as connection:
        connection.request(method, path)
        return connection.getresponse().status


def weed_processes(bench):
    """Return the process IDs of the storage and the gateway, which the script starts before any other."""
    script = bench.server.running.pid
    return [int(each) for each in Path(f"/proc/{script}/task/{script}/children").read_text().split()[:2]]


def listening_addresses(*processes):
    lines = subprocess.check_output(["ss", "-Hltnp"], text=True).splitlines()
    return {each.split()[3] for pid in processes for each in lines if f"pid={pid}," in each}


def test_anonymous_requests_are_denied_from_the_first_start(bench):
    bench.rebuild()
    assert anonymous_status(bench, "PUT", "/new") == 403
    assert anonymous_status(bench, "GET", "/healthz") == 200
    app = bench.provision("row")
    bench.server.die()
    bench.server.start()
    assert bench.rows(app, credential(app)) == ["row"]
    bench.adapter.remove(bench.backend, app)
    assert anonymous_status(bench, "GET", f"/{dns_label(app.as_)}/row") == 403


def test_server_stops_by_itself_after_a_write(bench):
    """In 4.48, the filer waits forever to flush its log if the volume server has stopped first."""
    bench.rebuild()
    app = bench.provision("row")
    storage, gateway = weed_processes(bench)
    before = listening_addresses(storage)
    os.kill(gateway, signal.SIGSTOP)  # 4.18 would otherwise stop too quickly to show the order
    bench.server.running.terminate()
    time.sleep(2)
    meanwhile = listening_addresses(storage)
    os.kill(gateway, signal.SIGCONT)
    assert meanwhile == before != set()
    assert bench.server.running.wait(60) == 0  # the module's `stop.within`
    bench.server.start()
    assert bench.rows(app, credential(app)) == ["row"]


@pytest.mark.parametrize("crashing", [0, 1], ids=["storage", "gateway"])
def test_server_exits_if_one_process_dies(bench, crashing):
    app = bench.provision("row")
    processes = weed_processes(bench)
    os.kill(processes[crashing], signal.SIGKILL)
    assert bench.server.running.wait(60) != 0
    assert not any(Path(f"/proc/{each}").exists() for each in processes)
    bench.server.start()
    assert bench.rows(app, credential(app)) == ["row"]


def test_only_the_s3_port_is_usable_from_the_network(bench):
    listening = listening_addresses(*weed_processes(bench))
    grpc = int(bench.server.command[-1].removeprefix("-s3.port.grpc="))
    exposed = {each for each in listening if not each.startswith("127.0.0.1:")}
    assert exposed == {f"{ADDRESS}:{port}" for port in (bench.server.port, grpc)}
    with socket.create_connection((ADDRESS, grpc), 30) as plain, suppress(ConnectionResetError):
        plain.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        assert plain.recv(9) == b""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with socket.create_connection((ADDRESS, grpc), 3) as plain, pytest.raises((ssl.SSLError, TimeoutError)):
        context.wrap_socket(plain)


@fails_on_old_version
def test_consumer_cannot_copy_from_another_bucket(bench):
    one, other = bench.provision(), bench.provision("row")
    with pytest.raises(RejectedError, match="AccessDenied"), bench.session(credential(one)) as client:
        # `copy_object` would stop at its own HEAD request for the source.
        headers = CopySource(dns_label(other.as_), "row").gen_copy_headers()
        client._execute("PUT", dns_label(one.as_), "copy", headers=headers)


@fails_on_old_version
def test_consumer_cannot_make_its_bucket_public(bench):
    bucket = dns_label((app := bench.provision()).as_)
    rule = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": ["s3:GetObject"],
        "Resource": [f"arn:aws:s3:::{bucket}/*"],
    }
    with pytest.raises(RejectedError, match="AccessDenied"), bench.session(credential(app)) as client:
        client.set_bucket_policy(bucket, json.dumps({"Version": "2012-10-17", "Statement": [rule]}))


def test_consumer_cannot_create_or_delete_buckets(bench):
    app = bench.provision("row")
    for action, bucket in ((Minio.make_bucket, "another"), (Minio.remove_bucket, dns_label(app.as_))):
        with pytest.raises(RejectedError), bench.session(credential(app)) as client:
            action(client, bucket)


def test_unmanaged_bucket_is_neither_shared_nor_purged(bench):
    app = bench.consumer()
    with bench.adapter.admin_session(bench.backend) as client:
        client.make_bucket(dns_label(app.as_))
        with pytest.raises(RejectedError):
            bench.adapter.ensure(bench.backend, app, credential(app))
        bench.adapter.purge(bench.backend, app)
        assert client.bucket_exists(dns_label(app.as_))


def test_backup_key_only_reads_its_bucket(bench):
    app, other = bench.provision("row"), bench.provision()
    key = Credential("a", dump_login(app.as_), Secret("GMCANARY"))
    bench.adapter.reconcile_dump_keys(bench.backend, {app.as_: key.secret})
    assert bench.rows(app, key) == ["row"]
    with pytest.raises(RejectedError):
        bench.put(app, key, "new")
    with pytest.raises(RejectedError):
        bench.rows(other, key)


def test_many_buckets_need_little_space(bench):
    def used():
        return sum(each.stat().st_blocks * 512 for each in bench.server.folder.glob("*.dat"))

    before = used()
    for _ in range(40):
        app = bench.provision()
        with bench.session(credential(app)) as client:
            client.put_object(dns_label(app.as_), "file", BytesIO(os.urandom(10_000)), 10_000)
    assert 400_000 < used() - before < 4_000_000


def test_archive_keeps_names_and_headers(bench, tmp_path):
    app = bench.provision("changed", "a b+c%20?#é/日本", "deep/" * 60 + "x")
    bucket, file, blob = dns_label(app.as_), tmp_path / "dump", gzip.compress(os.urandom(11 << 20), 1)
    headers = {"Content-Encoding": "gzip", "Cache-Control": "private", "x-amz-meta-owner": "ada"}
    (tags := Tags.new_object_tags())["kind"] = "photo"
    with bench.adapter.admin_session(bench.backend) as client:
        client.put_object(bucket, "changed", BytesIO(blob), len(blob), "image/png", headers, tags=tags)
        for name in ("empty", "folder/"):
            client.put_object(bucket, name, BytesIO(), 0)
        write_archive(client, bucket, file)
        make_empty_bucket(client, "copy")
        load_archive(client, "copy", file)
        assert list_objects(client, "copy").keys() == list_objects(client, bucket).keys()
        response = client.get_object("copy", "changed")
        assert response.read(decode_content=False) == blob
        assert response.headers["Content-Type"] == "image/png"
        assert {name: response.headers[name] for name in headers} == headers
        assert client.get_object_tags("copy", "changed") == tags


@pytest.fixture
def replacement(bench, tmp_path):
    """A consumer that has the row "old", and a driver that has received the row "new" for it."""
    apps = bench.provision("new"), bench.provision("old")
    part = Part("objects", *(Endpoint(Storage.BUCKET, "athens", each.as_) for each in apps))
    transfer = Transfer(id="t1", as_="app", assignment="app@athens", parts=(part,))
    with RootDir(tmp_path.parents[-1]) as root:
        context = PartContext(
            root=root, transfer=transfer, part=part, scratch=tmp_path, started=10**9, doing=print
        )
        target = BucketTarget(context, bench.backend)
        BucketSource(context, bench.backend).export(target.inbox(), final=True)
        yield apps[1], target


@pytest.mark.parametrize("uploads", [0, 1])
def test_interrupted_promotion_keeps_the_previous_objects(bench, replacement, monkeypatch, uploads):
    (app, target), calls = replacement, [Minio.put_object] * uploads
    target.stage(final=True)
    assert bench.rows(app, credential(app)) == ["old"]
    with monkeypatch.context() as patch, pytest.raises(IndexError):
        patch.setattr(Minio, "put_object", lambda *args, **options: calls.pop()(*args, **options))
        target.promote()
    kept = target.promote()
    assert target.promote() == kept and bench.rows(app, credential(app)) == ["new"]
    admin = Credential("a", bench.backend.login, bench.backend.admin)
    assert bench.rows(replace(app, as_=kept), admin) == ["old"]


def test_damaged_archive_is_not_staged(replacement):
    _, target = replacement
    file = target.inbox() / DUMP
    intact = file.read_bytes()
    with ZipFile(file, "a") as archive:
        archive.writestr("../outside", "")
    for damaged in (file.read_bytes(), intact[:-30], intact.replace(b"newPK", b"oldPK")):
        file.write_bytes(damaged)
        with pytest.raises(TransferError):
            target.stage(final=True)


def save_archive(client, app, file):
    write_archive(client, dns_label(app.as_), file)
    return file


@pytest.mark.parametrize(("saved", "live"), [("a", "a/b/c"), ("a/b/c", "a")])
def test_load_replaces_a_prefix_with_an_object_and_back(bench, tmp_path, saved, live):
    source, app = bench.provision(saved), bench.provision(live)
    with bench.adapter.admin_session(bench.backend) as client:
        make_empty_bucket(client, dns_label(app.as_))
        load_archive(client, dns_label(app.as_), save_archive(client, source, tmp_path / "dump"))
        assert list(list_objects(client, dns_label(app.as_))) == [saved]
    assert bench.rows(app, credential(app)) == [saved]


def test_load_accepts_headers_that_are_not_ascii(bench, tmp_path):
    bucket = dns_label((app := bench.provision()).as_)
    with bench.adapter.admin_session(bench.backend) as client:
        headers = {"Content-Disposition": 'inline; filename="é"'.encode()}
        assert (
            urllib3.request("PUT", client.presigned_put_object(bucket, "a"), body="a", headers=headers).status
            == 200
        )
        load_archive(client, bucket, save_archive(client, app, tmp_path / "dump"))
        assert client.stat_object(bucket, "a").metadata["Content-Disposition"] == 'inline; filename="%C3%A9"'


def test_emptying_covers_every_page_of_the_listing(bench):
    bucket = dns_label(bench.provision("a/b/c", "z").as_)
    with bench.adapter.admin_session(bench.backend) as client:
        for number in range(1010):
            client.put_object(bucket, f"a/{number} +é", BytesIO(), 0)
        make_empty_bucket(client, bucket)
        assert not list(client.list_objects(bucket))
