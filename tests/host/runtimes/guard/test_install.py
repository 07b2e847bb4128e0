"""Installing the guard while nft or DNS fails."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.isolation import Destination, Isolation
from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.guard import addresses, closed_paths, install
from gitmesh.host.runtimes.guard.script import LISTING
from gitmesh.host.runtimes.nat_rules import GUARD_SCRIPT
from gitmesh.host.runtimes.units import GUARD_DROP_IN, UNITS


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RootDir]:
    (tmp_path / "sh").symlink_to("/bin/sh")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(install, "has_systemd", lambda _: True)
    monkeypatch.setattr(install, "systemctl", lambda _: "")
    with RootDir(tmp_path) as made:
        yield made


def declared(mode: Isolation) -> Declaration:
    specs = {"app@athens": AssignmentSpec("app")}
    return Declaration("id", "hellas", "athens", "192.0.2.1", "/srv", assignments=specs, isolation=mode)


def test_only_enforcement_needs_nft(root: RootDir) -> None:
    with pytest.raises(ContainerError, match="nftables"):
        install.install_guard(root, declared(Isolation.ENFORCE))
    drop_in = root.read(f"{UNITS}/hellas.app-network.service.d/{GUARD_DROP_IN}").decode()
    assert f"ExecStartPost=/{GUARD_SCRIPT}" in drop_in

    (remark,) = install.install_guard(root, declared(Isolation.REPORT))
    assert "nftables" in remark
    assert not list(root.path.rglob("*guard*"))


def test_rules_that_do_not_load_keep_the_working_script(
    root: RootDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    root.write("nft", b"", 0o755)
    root.write(GUARD_SCRIPT, b"true")
    monkeypatch.setattr(install, "guard_script", lambda _: "false")
    with pytest.raises(ContainerError):
        install.install_guard(root, declared(Isolation.ENFORCE))
    assert root.read(GUARD_SCRIPT) == b"true"
    with pytest.raises(ContainerError):  # which keeps the pull from starting a container
        install.load_guard(root)


def test_rules_are_not_current_until_their_last_load(root: RootDir, monkeypatch: pytest.MonkeyPatch) -> None:
    root.write("nft", b"#!/bin/sh\necho rules\n", 0o755)
    root.write(LISTING, b"rules\n")
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(install, "load_guard", Mock(side_effect=[None, KeyboardInterrupt]))
        install.install_guard(root, declared(Isolation.ENFORCE), repair=False)
    assert not install.is_guard_loaded(root)

    monkeypatch.setattr(install, "load_guard", Mock())
    install.install_guard(root, declared(Isolation.ENFORCE), repair=False)
    assert install.is_guard_loaded(root)


def test_name_keeps_its_address_while_dns_fails(root: RootDir, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(install, "has_systemd", lambda _: False)
    declaration = replace(declared(Isolation.ENFORCE), hosts={"sparta.hellas.internal": "localhost"})
    install.install_guard(root, declaration)
    monkeypatch.setattr(addresses, "_resolve_all", lambda _: {})
    install.install_guard(root, declaration)
    assert b"127.0.0.1," in root.read(GUARD_SCRIPT)


def test_closed_path_is_remembered_until_it_opens(root: RootDir, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(install, "has_systemd", lambda _: False)
    closed = declared(Isolation.ENFORCE)
    specs = {"app@athens": AssignmentSpec("app", connects=(Destination("athens", 31005),))}
    opened = replace(closed, assignments=specs)
    for declaration, count in ((opened, 0), (closed, 1), (closed, 1), (opened, 0)):
        install.install_guard(root, declaration)
        assert len(closed_paths.load_paths(root).closed) == count
