"""`backup enable` reads the location and credential, and tests them against real servers."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from unittest.mock import Mock

import pytest
from minio.error import MinioException
from msgspec.structs import replace

from gitmesh.app.backup import storage_check
from gitmesh.app.backup.probe import NO_CREDENTIAL, probe_storage
from gitmesh.app.backup.storage import read_credential, read_storage_url
from gitmesh.app.errors import UsageError
from gitmesh.app.remote.access import Route
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.backup import BackupSettings
from gitmesh.host.backup.restic import BackupCause, BackupError
from gitmesh.trust.secret import Secret
from tests.cli.commands.backup_setup import URL, backup, gitmesh
from tests.host.backup.storage_servers import ADDRESS, CREDENTIAL, rest_storage, s3_storage, sftp_storage
from tests.world import World, git

S3 = "s3:https://s3.example.org/bucket"


@pytest.mark.parametrize(
    ("typed", "url"),
    [
        (" S3:HTTPS://s3.example.org/bucket\n", S3),
        ("me@nas:/srv/backups", "sftp:me@nas:/srv/backups"),
        ("sftp:me@nas:~/backups", "sftp:me@nas:backups"),
        ("sftp://me@nas:23/~/backups", "sftp://me@nas:23/backups"),
        ("s3:https://bucket.s3.example.org/", S3),
    ],
)
def test_unambiguous_urls_are_accepted(typed: str, url: str) -> None:
    assert read_storage_url(typed) == read_storage_url(url) == url


@pytest.mark.parametrize(
    "typed", ["s3://bucket/a", "https://u:GMCANARY@host/a", "sftp://me@nas:99999/a", "rest:http://[:]/a"]
)
def test_other_urls_are_refused_without_quoting_them(typed: str) -> None:
    with pytest.raises(UsageError) as raised:
        read_storage_url(typed)
    assert "GMCANARY" not in raised.value.message


@pytest.mark.parametrize(
    "content",
    [
        "id:s/3=\r\n".encode("utf-8-sig"),
        "id:s/3=\r\n".encode("utf-16"),
        b"id : s/3=",
        b"export AWS_SECRET_ACCESS_KEY='s/3='\r\nexport AWS_ACCESS_KEY_ID=\"id\"\r\n",
        b"[default]\naws_access_key_id = id\naws_secret_access_key = s/3=\n",
    ],
)
def test_credential_files_are_read_as_written(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "key").write_bytes(content)
    assert read_credential(S3, tmp_path / "key", None).text() == "id:s/3="


@pytest.mark.parametrize(
    "content",
    [b'"id:s"', b'id:"s"', b'{"id":"s"}', b"id:\xff", b"aws_access_key_id=a\naws_secret_access_key=b\n" * 2],
)
def test_unclear_credential_files_are_refused(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "key").write_bytes(content)
    with pytest.raises(UsageError):
        read_credential(S3, tmp_path / "key", None)


@pytest.fixture
def node_program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The nodes' `gitmesh`, which `ssh` runs on this machine."""
    (folder := tmp_path / "bin").mkdir()
    programs = {
        "ssh": '[ "$1" = -G ] && exit; while [ "$1" != -- ]; do shift; done; printf Welcome; exec sh -c "$3"',
        "sudo": 'shift; exec "$@"',
        "gitmesh": f'exec {sys.executable} -m gitmesh "$@"',
    }
    for name, script in programs.items():
        (folder / name).write_text(f"#!/bin/sh\n{script}")
        (folder / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)
    monkeypatch.setattr(storage_check, "route_in", lambda _, node: Route(node))
    return folder / "gitmesh"


@pytest.mark.integration
@pytest.mark.real
def test_storage_may_admit_only_the_nodes(
    world: World, tmp_path: Path, node_program: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def deny(_: object) -> None:
        raise BackupError("this address is not allowed", BackupCause.DENIED)

    with rest_storage(tmp_path / "storage") as storage, monkeypatch.context() as outside:
        outside.setattr(storage_check, "probe_storage", deny)
        assert gitmesh(world, "backup", "enable", storage.url, "--wait=0").exit_code == 0
    node_program.write_text("#!/bin/sh\nexit 2")  # 0.3.0 cannot run the test
    with monkeypatch.context() as terminal:
        terminal.setattr("gitmesh.cli.commands.backup.is_interactive", lambda: True)
        terminal.setattr("click.confirm", lambda *_, **__: False)
        assert gitmesh(world, "backup", "enable", URL, "--wait=0").exit_code == 1
    assert open_mesh(world.mesh).mesh.backup.url == storage.url
    assert gitmesh(world, "backup", "enable", URL, "--wait=0").exit_code == 0


@contextmanager
def denying_server(status: int, kind: str) -> Iterator[str]:
    """Respond to every request with `status`, and yield the storage's HTTP URL."""

    class Handler(BaseHTTPRequestHandler):
        error_content_type = kind
        error_message_format = "<Error><Code>AccessDenied</Code><Message>Denied</Message></Error>"

        def deny(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_error(status)

        do_GET = do_HEAD = do_POST = do_PUT = deny  # noqa: N815 - http.server's names

    with HTTPServer((ADDRESS, 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://{ADDRESS}:{server.server_port}/mesh"
        finally:
            server.shutdown()


@pytest.mark.integration
@pytest.mark.parametrize(
    ("scheme", "status", "kind", "is_node_asked", "code"),
    [
        ("s3", 403, "application/xml", False, 0),
        ("s3", 403, "text/html", False, 0),
        ("rest", 403, "text/html", False, 0),
        ("rest", 401, "text/html", False, 1),
        ("s3", 403, "application/xml", True, 1),
    ],
)
@pytest.mark.system(except_for=["s3-403-application/xml*"])
def test_403_is_only_a_warning_if_no_node_can_be_asked(
    world, tmp_path, node_program, *, scheme, status, kind, is_node_asked, code
):
    if not is_node_asked:
        node_program.with_name("ssh").write_text("#!/bin/sh\nexit 255")
    (tmp_path / "key").write_text(CREDENTIAL.text())
    before = world.refs("refs/heads/main")
    with denying_server(status, kind) as url:
        options = (f"--storage-key={tmp_path}/key", "--wait=0", "--format=json")
        result = gitmesh(world, "backup", "enable", f"{scheme}:{url}", *options)
    assert result.exit_code == code, result.output
    is_pushed = world.refs("refs/heads/main") != before
    assert is_pushed == ("untested" in result.stderr) == (code == 0)


@pytest.mark.integration
@pytest.mark.real
def test_host_key_is_tested_without_a_credential(world: World, tmp_path: Path) -> None:
    with sftp_storage(tmp_path) as storage:
        wrong = (tmp_path / "client.pub").read_text().strip()
        enable = ("enable", storage.url, "--wait=0")
        backup(world, *enable, f"--host-key={storage.host_key}", f"--storage-key={tmp_path}/client")
        world.edit("mesh.yaml", ["backup", "host-key"], wrong)
        world.commit_push()
        backup(world, *enable, f"--host-key={storage.host_key}")
        with pytest.raises(BackupError):
            probe_storage(replace(storage, credential=NO_CREDENTIAL, host_key=wrong))
    assert open_mesh(world.mesh).mesh.backup.host_key == storage.host_key
    with pytest.raises(BackupError) as raised:
        probe_storage(storage)
    assert raised.value.cause is BackupCause.UNREACHABLE


@pytest.mark.integration
@pytest.mark.real
@pytest.mark.usefixtures("node_program")
def test_a_typo_does_not_replace_working_storage(world: World, tmp_path: Path) -> None:
    (tmp_path / "wrong").write_text("backup:mistyped")
    with rest_storage(tmp_path / "storage", "--append-only") as storage:
        backup(world, "enable", storage.url, "--wait=0")
        head = git(world.mesh, "rev-parse", "HEAD")
        for arguments in (
            (storage.url, f"--storage-key={tmp_path}/wrong"),
            (storage.url.replace("http:", "https:"),),
            (storage.url.replace("rest:", "s3:") + "/bucket", f"--storage-key={tmp_path}/wrong"),
            (URL,),
        ):
            result = gitmesh(world, "backup", "enable", "--wait=0", *arguments)
            assert result.exit_code == 1 and "mistyped" not in result.output
    assert (git(world.mesh, "rev-parse", "HEAD"), git(world.mesh, "status", "-s")) == (head, "")
    assert not any(each.is_file() for each in (tmp_path / "storage").rglob("*"))


@pytest.mark.system
@pytest.mark.real
def test_s3_options_belong_to_their_server(world: World, tmp_path: Path) -> None:
    (tmp_path / "key").write_text(CREDENTIAL.text())
    with s3_storage(tmp_path / "storage") as storage:
        probe_storage(storage)
        with pytest.raises(BackupError) as raised:
            probe_storage(replace(storage, credential=Secret("backup:wrong")))
        assert raised.value.cause is BackupCause.DENIED
        options = ("--s3-region=north", "--s3-lookup=path", f"--storage-key={tmp_path}/key")
        backup(world, "enable", f"{storage.url}/a/b/", "--wait=0", *options)
    assert open_mesh(world.mesh).mesh.backup.s3_region == "north"
    backup(world, "enable", "rest:http://127.0.0.10:1", "--wait=0")
    assert not open_mesh(world.mesh).mesh.backup.s3_region


@pytest.mark.integration
@pytest.mark.real
def test_sftp_needs_both_keys_and_a_writable_folder(tmp_path: Path) -> None:
    with sftp_storage(tmp_path) as storage:
        probe_storage(replace(storage, url=f"{storage.url}/new/folder"))
        assert not list((tmp_path / "data/new/folder").iterdir())
        (tmp_path / "data/file").touch()
        for wrong in (
            replace(storage, credential=Secret((tmp_path / "host").read_bytes())),
            replace(storage, host_key=(tmp_path / "client.pub").read_text()),
            replace(storage, url=f"{storage.url}/file"),
        ):
            with pytest.raises(BackupError):
                probe_storage(wrong)


@pytest.mark.parametrize(
    ("versioning", "has_steps"),
    [
        (Mock(status="Enabled"), False),
        (Mock(status="Suspended"), True),
        (Mock(status=None), True),
        (MinioException(), True),
    ],
)
def test_bucket_without_versioning_gets_the_steps_and_no_change(
    monkeypatch: pytest.MonkeyPatch, versioning: object, has_steps: bool
) -> None:
    client, warn = Mock(), Mock()
    client.list_objects.return_value = ["the test file"]
    client.get_object = lambda *_: Mock(data=client.put_object.call_args.args[2].getvalue())
    client.get_bucket_versioning.side_effect = [versioning]
    monkeypatch.setattr("gitmesh.app.backup.probe.Minio", lambda *_, **__: client)
    monkeypatch.setattr(storage_check, "warn", warn)
    settings = BackupSettings(url="s3:https://s3.example.org/hellas/mesh")
    assert storage_check.check_storage(Mock(), settings, CREDENTIAL)
    command = "put-bucket-versioning --endpoint-url https://s3.example.org --bucket hellas "
    assert (command in str(warn.call_args_list)) == warn.called == has_steps
    assert not [name for name, *_ in client.method_calls if name.startswith("set_")]
