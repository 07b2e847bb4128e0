"""The request log, as Caddy writes it and the node reads it."""

from __future__ import annotations

import os
import socket
import subprocess
import time
from contextlib import closing
from functools import partial
from http.server import ThreadingHTTPServer
from threading import Thread

import pytest
from msgspec.structs import replace

from gitmesh.core.model.behind_proxy import BEHIND_PROXY
from gitmesh.core.model.relay import RELAYED_BY
from gitmesh.core.model.request_log import PROBE_AGENT, REQUEST_LOG, REQUEST_LOG_FOLDER
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import Backend
from gitmesh.host.adapters.edge import log as edge_log
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from gitmesh.host.adapters.edge.requests import RequestLog
from gitmesh.host.fill.redact import redact_lines
from tests.host.adapters.test_edge_options import SESSION, Echo, Edge, SignIn
from tests.host.server_benches import EdgeBench
from tests.host.servers import ADDRESS, caddy_at_socket, caddy_in, caddy_loads, free_port, newer_caddy_in
from tests.real import require

pytestmark = pytest.mark.real
both_caddies = pytest.mark.parametrize(
    "edge", [caddy_in, newer_caddy_in], ids=["debian", "newer"], indirect=True
)
PRIVATE = "visitors-own"


@pytest.fixture
def edge(request):
    bench = EdgeBench(request, partial(caddy_at_socket, make=getattr(request, "param", newer_caddy_in)))
    bench.rebuild()
    bench.backend = Backend(
        location=f"/{bench.server.folder.name}",
        root=bench.server.folder.parent,
        hosts=bench.backend.hosts,
        options={REQUEST_LOG: True},
    )
    addresses = {}
    for handler in (Echo, SignIn):
        server = ThreadingHTTPServer((ADDRESS, 0), handler)
        Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        request.addfinalizer(server.server_close)
        request.addfinalizer(server.shutdown)
        addresses[handler] = f"athens.hellas.internal:{server.server_port}"
    return Edge(bench, addresses)


def folder_of(edge):
    return edge.bench.server.folder / REQUEST_LOG_FOLDER


def logged(edge, count):
    """Return the requests, oldest first, once there are `count`. Caddy logs after it has responded."""
    backend, deadline = edge.bench.backend, time.monotonic() + 30
    while True:
        with RootDir(backend.root) as root, closing(RequestLog(root, backend.location)) as log:
            found = list(log.newest_first())[::-1]
        if len(found) >= count or time.monotonic() > deadline:
            return found
        time.sleep(0.02)


def reloads(edge, *routes, **options):
    before = caddy_loads(edge.bench.server)
    CaddyEdge().ensure_all(replace(edge.bench.backend, options=options), routes)
    return caddy_loads(edge.bench.server) - before


@both_caddies
def test_requests_are_labelled_with_their_route_and_keep_nothing_private(edge):
    down = {"sign-in-server": {"address": f"athens.hellas.internal:{free_port()}"}}
    edge.publish(
        edge.route("app"),
        edge.route("api", name="app.example.org", path="/api", strip_path=True),
        edge.route("part", path="/part"),
        edge.route("admin", sign_in=True, groups=["admins"]),
        edge.route("broken", sign_in=True, **down),
    )
    headers = dict.fromkeys(("Authorization", "Cookie", "Referer", "X-Api-Key", "User-Agent"), PRIVATE)
    edge.visit("app", f"/page?token={PRIVATE}", headers)
    edge.visit("app", "/x/../API/v1", body=PRIVATE)
    edge.visit("app", f"https://ada:{PRIVATE}@app.example.org/whole", {"Host": "app.example.org"})
    edge.visit("app", "//double", {"User-Agent": PROBE_AGENT})
    edge.visit("part", "/a%20b%0A%7Benv.HOME%7D%FF")
    edge.visit("admin", f"/?{PRIVATE}")
    edge.visit("admin", "/denied", SESSION)
    edge.visit("broken", f"/failing?{PRIVATE}", headers)
    found = {(each.identity, each.status, each.method, each.path, each.is_probe) for each in logged(edge, 8)}
    assert found == {
        ("app", 200, "GET", "/page", False),
        ("api", 200, "POST", "/x/../API/v1", False),
        ("app", 200, "GET", "/whole", False),
        ("app", 200, "GET", "//double", True),
        ("", 404, "GET", "/a b\n{env.HOME}\ufffd", False),
        ("admin", 302, "GET", "/", False),
        ("admin", 403, "GET", "/denied", False),
        ("broken", 502, "GET", "/failing", False),
    }
    file, output = (folder_of(edge) / edge_log.CURRENT_FILE).read_text(), edge.bench.server.log
    assert [each for each in (PRIVATE, "own=1", "127.0.0.") if each in file] == []
    assert '"status":502' in output
    assert [each for each in (PRIVATE, "/page", "/failing") if each in output] == []


@both_caddies
def test_quoted_output_has_no_request_while_the_log_is_off(edge, monkeypatch):
    edge.bench.backend = replace(edge.bench.backend, options={})
    down = {"sign-in-server": {"address": f"athens.hellas.internal:{free_port()}"}}
    edge.publish(edge.route("app", sign_in=True, **down))
    assert edge.visit("app", f"/{PRIVATE}")[0] == 502
    [line] = [each for each in edge.bench.server.log.splitlines() if PRIVATE in each]
    monkeypatch.setattr("gitmesh.host.fill.redact._MAX_LINE_LENGTH", len(line))
    [quoted] = redact_lines([line], ())
    assert "connection refused" in quoted and PRIVATE not in quoted and "remote_ip" not in quoted


def test_visitor_who_gives_up_is_logged(edge):
    with socket.create_server((ADDRESS, 0)) as silent:
        silent.settimeout(30)
        edge.publish(edge.route("app", upstream=f"athens.hellas.internal:{silent.getsockname()[1]}"))
        with edge.bench.connected("app.example.org") as visitor:
            visitor.sendall(b"GET / HTTP/1.1\r\nHost: app.example.org\r\n\r\n")
            accepted = silent.accept()[0]
        with accepted:
            assert [each.status for each in logged(edge, 1)] == [499]


@pytest.mark.parametrize("more", ["", BEHIND_PROXY, RELAYED_BY])
def test_switching_the_log_takes_one_reload(edge, more):
    others = {BEHIND_PROXY: {"ranges": ["127.0.0.0/8"], "port": free_port()}, RELAYED_BY: ["127.0.0.9"]}
    off = {more: others[more]} if more else {}
    on, route = {**off, REQUEST_LOG: True}, edge.route("app", path="/a")
    assert [reloads(edge, route, **each) for each in (off, off, on, on)] == [1, 0, 1, 0]
    edge.bench.adapter.confirm(replace(edge.bench.backend, options=on), route, None)
    if more == BEHIND_PROXY:
        with socket.create_connection((ADDRESS, others[more]["port"])) as proxy:
            proxy.sendall(b"GET /a HTTP/1.0\r\nHost: app.example.org\r\nX-Forwarded-For: 192.0.2.1\r\n\r\n")
            proxy.recv(1)
    else:
        edge.visit("app", "/a")
    assert [each.identity for each in logged(edge, 1)] == ["app"]
    assert [reloads(edge, route, **off) for _ in range(2)] == [1, 0]
    assert not folder_of(edge).exists()


def test_admin_calls_are_silenced_only_by_a_reload_that_is_needed(edge, monkeypatch):
    def calls():
        return edge.bench.server.log.count('"logger":"admin.api"')

    app, other = edge.route("app"), edge.route("other")
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr("gitmesh.host.adapters.edge.adapter.with_quiet_admin", lambda config: config)
        reloads(edge, app)
    before = calls()
    assert reloads(edge, app) == 0 and calls() > before
    assert reloads(edge, app, other) == 1
    before = calls()
    assert reloads(edge, app, other) == 0 and calls() == before


def test_routes_work_while_the_log_cannot_be_opened(edge):
    folder_of(edge).touch()
    route, backend = edge.route("app"), edge.bench.backend
    edge.publish(route)
    assert edge.visit("app")[0] == 200
    assert len(CaddyEdge().inventory(backend).remarks) == 1
    assert reloads(edge, route, **backend.options) == 0
    folder_of(edge).unlink()
    edge.publish(route)
    edge.visit("app", "/later")
    assert [each.path for each in logged(edge, 1)] == ["/later"]
    assert CaddyEdge().inventory(backend).remarks == ()


def test_routes_work_on_a_full_disk(edge):
    folder = folder_of(edge)
    folder.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=4k,mode=777", "tmpfs", folder]
    require(os.geteuid() == 0 and not subprocess.run(mount, check=False).returncode, "mounting needs root")
    try:
        (folder / "filler").write_bytes(b"\n" * 4096)
        edge.publish(edge.route("app"))
        assert edge.visit("app")[0] == 200
        edge.publish(edge.route("app"), edge.route("other"))
        edge.bench.server.die()
        edge.bench.server.start()
        assert edge.visit("other")[0] == 200 and logged(edge, 0) == []
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


def test_log_is_limited_and_followed_across_files(edge, monkeypatch):
    monkeypatch.setitem(edge_log._ROLLING, "roll_size_mb", 1)
    monkeypatch.setitem(edge_log._ROLLING, "roll_keep", 1)
    edge.publish(edge.route("app", allow=["192.0.2.1"]))
    backend, numbers = edge.bench.backend, range(200)
    with RootDir(backend.root) as root, closing(RequestLog(root, backend.location)) as log:
        followed = log.follow()
        for start in numbers[::20]:
            batch = numbers[start : start + 20]
            for number in batch:
                edge.visit("app", f"/{number}/{'x' * 12_000}")  # newer releases refuse much larger headers
            assert {int(next(followed).path.split("/")[1]) for _ in batch} == {*batch}
    deadline = time.monotonic() + 30
    while len([*folder_of(edge).iterdir()]) > 2 and time.monotonic() < deadline:
        time.sleep(0.02)
    kept = sorted(int(each.path.split("/")[1]) for each in logged(edge, 1))
    assert 0 < kept[0] < 100 and kept == [*numbers[kept[0] :]]


def test_link_in_caddys_directory_is_not_followed(tmp_path):
    (tmp_path / "config").mkdir()
    (tmp_path / "config" / REQUEST_LOG_FOLDER).symlink_to(tmp_path)
    with RootDir(tmp_path) as root, pytest.raises(OSError, match="symbolic link"):
        RequestLog(root, "/config")


def test_lines_that_caddy_cannot_have_written_are_skipped(tmp_path):
    line = '{"ts": %s, "status": 200, "duration": 1, "user_id": "app GET a.example.org /", "more": %s}\n'
    (tmp_path / "config" / REQUEST_LOG_FOLDER).mkdir(parents=True)
    lines = (line % ("1e99", 0), line % (1, "[" * 100_000), line % (2, 0))
    (tmp_path / "config" / REQUEST_LOG_FOLDER / edge_log.CURRENT_FILE).write_text("".join(lines))
    with RootDir(tmp_path) as root, closing(RequestLog(root, "/config")) as log:
        assert [each.time for each in log.newest_first()] == [2]


def test_pipe_in_place_of_the_log_does_not_block_its_removal(tmp_path):
    os.mkfifo(tmp_path / REQUEST_LOG_FOLDER)
    with RootDir(tmp_path) as root, pytest.raises(NotADirectoryError):
        root.remove_tree(REQUEST_LOG_FOLDER)
