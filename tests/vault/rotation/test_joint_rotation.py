"""Secrets that are rotated together reach their service together, so it restarts once."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.vault.rotation.rotation_mesh import RotationMesh, create_rotation_mesh, use_fake_servers

pytestmark = [pytest.mark.system, pytest.mark.in_process_git]
OWN = "gitea@athens.jwt"


@pytest.fixture
def mesh(tmp_path: Path) -> Iterator[RotationMesh]:
    created = create_rotation_mesh(tmp_path)
    with use_fake_servers(created.servers):
        yield created


def test_own_secret_changes_in_the_same_pull_as_the_login(mesh: RotationMesh) -> None:
    folder = mesh.world.root("athens") / "run/gitmesh/secrets/gitea@athens/gitea/run/secrets"
    (own,) = folder.glob("*jwt*")
    login, value = mesh.held(), own.read_bytes()
    mesh.ask(1, **{OWN: 1})
    for node in ("delphi", "athens", "sparta", "delphi", "athens"):
        mesh.world.pull(node)
        assert (mesh.held() == login) == (own.read_bytes() == value)
    assert mesh.held() != login


def test_offline_provider_delays_an_own_secret_only_briefly(mesh: RotationMesh) -> None:
    mesh.ask(1, **{OWN: 1})
    mesh.pull(*["delphi"] * 4)
    assert mesh.state(OWN).version == 2


def test_secret_of_a_cut_off_node_is_not_delayed(mesh: RotationMesh) -> None:
    mesh.ask(1, **{OWN: 1, "cut-off": f"{{{OWN}: [sparta]}}"})
    mesh.pull("delphi")
    assert mesh.state(OWN).version == 2
