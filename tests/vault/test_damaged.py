"""A pull survives damaged vault files and reports how to recover (G9, C9)."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from gitmesh.app.keys.first_keys import RECOVERY_KEY
from gitmesh.vault.store_update import StoreUpdate
from tests.cli.mesh_setup import gitmesh
from tests.vault.helpers import stored_values
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G9", "C9")]

DAMAGE: dict[str, Callable[[bytes], bytes]] = {
    "empty": lambda _: b"",
    "cut": lambda blob: blob[: len(blob) // 2],
    "zeros": lambda blob: bytes(len(blob)),
    "other": lambda _: b"{}",
}
RECOVER = "gitmesh vault recover"


def full_pull_output(world: World) -> str:
    """Pull on delphi an hour later, which forces a full vault run, and return the result as text."""
    return str(world.pull("delphi", world.pass_time(3700)))


def recover(world: World) -> None:
    root = world.root("delphi")
    result = gitmesh("vault", "recover", "--key", root / RECOVERY_KEY, "--root", root)
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize("name", ["athens.json", "_orphaned.json", "_state.json"])
def test_damaged_store_file_is_reported_and_recovered(world: World, name: str) -> None:
    world.pull("delphi")
    values, file = stored_values(world), world.store() / name
    whole = (file if file.exists() else world.store() / "athens.json").read_bytes()
    for damage in DAMAGE.values():
        file.touch(0o600)
        file.write_bytes(damage(whole))
        assert RECOVER in full_pull_output(world)
        result = gitmesh("vault", "status", "--root", world.root("delphi"))
        assert result.exit_code == 1 and RECOVER in result.output, result.output
    recover(world)
    assert "did not run" not in full_pull_output(world)
    assert stored_values(world) == values


def test_older_backup_replaces_only_the_damaged_file(world: World) -> None:
    world.pull("delphi")
    older = world.files("refs/gitmesh/backup")
    world.write("rotations.yaml", "postgres@sparta.superuser: 1\n")
    world.commit_push()
    world.deploy(world.pass_time(DAY))
    world.pull("delphi")
    values, newer = stored_values(world), (world.store() / "sparta.json").read_bytes()
    world.send("refs/gitmesh/backup", older)
    (world.store() / "athens.json").write_bytes(b"")
    recover(world)
    assert "did not run" not in full_pull_output(world)
    assert (stored_values(world), (world.store() / "sparta.json").read_bytes()) == (values, newer)


@pytest.mark.parametrize("damage", DAMAGE)
def test_damaged_derived_files_are_regenerated(world: World, damage: str) -> None:
    world.pull("delphi")
    full_pull_output(world)
    copies = [*world.store().glob("*/**/*.json"), *world.root("delphi").glob("run/gitmesh/vault.json")]
    assert copies
    for file in copies:
        file.write_bytes(DAMAGE[damage](file.read_bytes()))
    assert "did not run" not in full_pull_output(world)
    assert "fails verification" not in str(world.pull("athens"))
    assert all(len(each.read_bytes()) > 2 for each in world.store().glob("*/**/*.json"))


@pytest.mark.parametrize("key", ["sign", "seal", "age"])
def test_damaged_key_points_to_the_recovery_guide(world: World, key: str) -> None:
    file = world.root("delphi") / "etc/gitmesh/vault" / key
    file.write_bytes(b"")
    assert "gitmesh help recover-vault" in full_pull_output(world)
    file.unlink()
    file.mkdir()
    assert "did not run" in full_pull_output(world)


@pytest.mark.parametrize("error", [KeyError("GMCANARY"), OSError(5, "Input/output error", "store")])
def test_vault_error_does_not_abort_the_pull(
    world: World, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    raised = []

    def fails(*_: object, **__: object) -> None:
        raised.append(error)
        raise error

    monkeypatch.setattr(StoreUpdate, "update_all", fails)
    output = full_pull_output(world)
    assert raised and "did not run" in output and "accepted deploy" in output and "GMCANARY" not in output
