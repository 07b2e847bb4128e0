"""A pull survives damaged vault files and reports how to recover (G9, C9)."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from gitmesh.app.keys.first_keys import RECOVERY_KEY
from gitmesh.vault.store_update import StoreUpdate
from tests.cli.begun import gitmesh
from tests.vault.vaulted import stored
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G9", "C9")]

DAMAGE: dict[str, Callable[[bytes], bytes]] = {
    "empty": lambda _: b"",
    "cut": lambda blob: blob[: len(blob) // 2],
    "zeros": lambda blob: bytes(len(blob)),
    "other": lambda _: b"{}",
}
RECOVER = "gitmesh vault recover"


def pulled(world: World) -> str:
    """Pull on delphi an hour later, which forces a full vault run, and return the result as text."""
    return str(world.pull("delphi", world.pass_time(3700)))


def recover(world: World) -> None:
    root = world.root("delphi")
    done = gitmesh("vault", "recover", "--key", root / RECOVERY_KEY, "--root", root)
    assert done.exit_code == 0, done.output


@pytest.mark.parametrize("name", ["athens.json", "_orphaned.json", "_state.json"])
def test_a_damaged_file_of_the_store_is_named_and_comes_back(world: World, name: str) -> None:
    world.pull("delphi")
    values, file = stored(world), world.store() / name
    whole = (file if file.exists() else world.store() / "athens.json").read_bytes()
    for damage in DAMAGE.values():
        file.touch(0o600)
        file.write_bytes(damage(whole))
        assert RECOVER in pulled(world)
        done = gitmesh("vault", "status", "--root", world.root("delphi"))
        assert done.exit_code == 1 and RECOVER in done.output, done.output
    recover(world)
    assert "did not run" not in pulled(world)
    assert stored(world) == values


def test_a_store_that_is_newer_than_its_backup_gets_the_damaged_file_alone(world: World) -> None:
    world.pull("delphi")
    older = world.files("refs/gitmesh/backup")
    world.write("rotations.yaml", "postgres@sparta.superuser: 1\n")
    world.commit_push()
    world.deploy(world.pass_time(DAY))
    world.pull("delphi")
    values, newer = stored(world), (world.store() / "sparta.json").read_bytes()
    world.send("refs/gitmesh/backup", older)
    (world.store() / "athens.json").write_bytes(b"")
    recover(world)
    assert "did not run" not in pulled(world)
    assert (stored(world), (world.store() / "sparta.json").read_bytes()) == (values, newer)


@pytest.mark.parametrize("damage", DAMAGE)
def test_what_can_be_made_again_is(world: World, damage: str) -> None:
    world.pull("delphi")
    pulled(world)
    copies = [*world.store().glob("*/**/*.json"), *world.root("delphi").glob("run/gitmesh/vault.json")]
    assert copies
    for file in copies:
        file.write_bytes(DAMAGE[damage](file.read_bytes()))
    assert "did not run" not in pulled(world)
    assert "fails verification" not in str(world.pull("athens"))
    assert all(len(each.read_bytes()) > 2 for each in world.store().glob("*/**/*.json"))


@pytest.mark.parametrize("key", ["sign", "seal", "age"])
def test_a_damaged_key_names_the_page(world: World, key: str) -> None:
    file = world.root("delphi") / "etc/gitmesh/vault" / key
    file.write_bytes(b"")
    assert "docs/how-to/recover-vault.md" in pulled(world)
    file.unlink()
    file.mkdir()
    assert "did not run" in pulled(world)


@pytest.mark.parametrize("error", [KeyError("GMCANARY"), OSError(5, "Input/output error", "store")])
def test_no_error_of_the_vault_ends_the_pull(
    world: World, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    raised = []

    def fails(*_: object, **__: object) -> None:
        raised.append(error)
        raise error

    monkeypatch.setattr(StoreUpdate, "update_all", fails)
    said = pulled(world)
    assert raised and "did not run" in said and "accepted deploy" in said and "GMCANARY" not in said
