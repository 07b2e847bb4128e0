"""The guard on a node without nft."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.isolation import Isolation
from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.guard import install
from gitmesh.host.runtimes.nat_rules import GUARD_SCRIPT
from gitmesh.host.runtimes.units import GUARD_DROP_IN, UNITS


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RootDir]:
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
