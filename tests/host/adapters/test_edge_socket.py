"""Caddy's admin API on a Unix socket in a directory that the container can write to."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, ConsumerSpec, Declaration, ProvisionSpec
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import Backend, BackendDownError, RejectedError
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from gitmesh.host.node.consumers import ServedConsumers
from gitmesh.host.node.markers import holds_anything
from gitmesh.host.providers.deprovision import Deprovisioner
from gitmesh.host.providers.provision import PreviousProvision, provide
from gitmesh.host.providers.served_consumers import with_new_consumers
from tests.host.server_benches import EdgeBench
from tests.host.servers import ADDRESS, Server, caddy_in, newer_caddy_in

LONG = "/" + "deep" * 30
"""A path that exceeds the length limit of a socket address."""


@pytest.fixture(params=[caddy_in, newer_caddy_in], ids=["debian", "newer"])
def bench(request: pytest.FixtureRequest) -> EdgeBench:
    def at_a_socket(folder: Path) -> Server:
        server: Server = request.param(folder)
        (folder / LONG[1:]).mkdir(mode=0o700)
        (folder / "config").symlink_to(LONG[1:])  # a short path, as inside the container
        text = (folder / "Caddyfile").read_text()
        rest = text.partition("  }\n")[2].rpartition("}\n:")[0]
        admin = f"admin unix/{folder}/config/admin.sock"
        (folder / "Caddyfile").write_text(f"{{\n{admin}\n{rest}}}\n:{server.port} {{\nmetrics\n}}\n")
        return server

    made = EdgeBench(request, at_a_socket)
    made.rebuild()
    made.backend = Backend(location=LONG, root=made.server.folder, hosts=made.backend.hosts)
    return made


@pytest.mark.real
@pytest.mark.rule("E2")
def test_routes_are_managed_over_the_socket_across_crashes(bench: EdgeBench) -> None:
    apps = [bench.consumer() for _ in range(2)]
    first, second = (ConsumerSpec(each.to, each.as_, "athens", ADDRESS, each.asks) for each in apps)
    root, left = bench.server.folder, bench.server.folder / "config/admin.sock"

    def pulled(served: ServedConsumers, *consumers: ConsumerSpec) -> ServedConsumers:
        provision = ProvisionSpec("edge", location=LONG, consumers=consumers)
        caddy = {"caddy@delphi": AssignmentSpec("caddy_delphi", provides={"route": provision})}
        declared = Declaration("0" * 32, "hellas", "delphi", ADDRESS, "/", bench.backend.hosts, caddy)
        served = ServedConsumers(with_new_consumers(declared, caddy, served.consumers))
        provided = provide(
            declared, caddy, {}, before=PreviousProvision(served=served.consumers), to_vault=str, root=root
        )
        served = Deprovisioner(declared, {}, provided, root=root).clean_up(served, 1, lambda *_: False)
        assert provided.failed == []
        assert {each.on.partition(" of ")[0] for each in provided.waiting} <= {"the certificate"}
        return served

    for each in apps:
        bench.put(each, None, each.as_)
    served = pulled(ServedConsumers(), first)
    assert bench.rows(apps[0], None) == [first.as_]
    bench.server.die()
    assert left.is_socket()
    with pytest.raises(BackendDownError):
        CaddyEdge().inventory(bench.backend)
    bench.server.start()
    assert bench.rows(apps[0], None) == [first.as_]
    served = pulled(served, second)
    assert bench.adapter.inventory(bench.backend).resources == {second.as_}
    bench.server.die()
    left.unlink()
    left.touch()  # some backup tools restore a socket as a regular file
    bench.server.start()
    assert pulled(served) == ServedConsumers()
    assert not bench.adapter.inventory(bench.backend).resources


@pytest.fixture
def listening(tmp_path: Path) -> Iterator[socket.socket]:
    """Yield a socket that listens at `other/admin.sock`."""
    (tmp_path / "other").mkdir()
    with socket.socket(socket.AF_UNIX) as server:
        with chdir(tmp_path / "other"):
            server.bind("admin.sock")
        server.listen()
        server.setblocking(False)
        yield server


@pytest.mark.parametrize("link", ["config", "config/admin.sock"])
def test_no_link_is_followed(tmp_path: Path, listening: socket.socket, link: str) -> None:
    (tmp_path / link).parent.mkdir(exist_ok=True)
    (tmp_path / link).symlink_to(tmp_path / link.replace("config", "other"))
    with pytest.raises(RejectedError, match="symbolic link"):
        CaddyEdge(limit=0.2).inventory(Backend(location="/config", root=tmp_path))
    with pytest.raises(BlockingIOError):
        listening.accept()


def test_missing_socket_raises_backend_down(tmp_path: Path) -> None:
    backend = Backend(location="/config", root=tmp_path)
    (tmp_path / "config").mkdir()
    (tmp_path / "config/admin.sock").touch()
    for each in (backend, replace(backend, location="/none")):
        with pytest.raises(BackendDownError):
            CaddyEdge().inventory(each)


@pytest.mark.usefixtures("listening")
def test_leftover_socket_does_not_count_as_data(tmp_path: Path) -> None:
    with RootDir(tmp_path) as root:
        assert not holds_anything(root, "/other")
        root.write("other/data", b"")
        assert holds_anything(root, "/other")
