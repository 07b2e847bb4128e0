"""A service never starts with the wrong key for its data.

A node that withholds a key offers a fix, and waits for other nodes only if necessary.
"""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest

from tests.deploy.operators import ADA, BOB, appoint_approvers, approve
from tests.host.data.test_transfers import Site
from tests.recipe_runner import recipes
from tests.soak import cases
from tests.world import git
from tests.years.initial_mesh import AppModule
from tests.years.test_full_restore import (
    SECTION,
    back_up,
    change,
    change_one_by_one,
    notes,
    pull_rounds,
    record,
    restore,
    run_recipe,
    secrets,
    status,
)
from tests.years.year import Year, with_manual_moves

pytestmark = [pytest.mark.soak, pytest.mark.real, pytest.mark.rule("S49")]


# --- Renames before the vault recovers the key ---


def rename_module(lived: Year) -> None:
    AppModule("our-notes").write(lived.world)
    git(lived.world.mesh, "mv", "assignments/sparta/notes.yaml", "assignments/sparta/our-notes.yaml")
    lived.world.edit("assignments/sparta/our-notes.yaml", ["as"], "notes_sparta")


def rename_key(lived: Year) -> None:
    names = {**AppModule("notes").names, "key": "our-key"}
    AppModule("notes", names=names, was={"key": "key"}).write(lived.world)


CHANGES: dict[str, tuple[Callable[[Year], object], str]] = {
    "move": (lambda lived: lived.house.run("move", "notes@sparta", "delphi"), "notes@delphi"),
    "node": (lambda lived: lived.house.run("node", "rename", "sparta", "thebes"), "notes@thebes"),
    "module": (rename_module, "our-notes@sparta"),
    "requirement": (rename_key, "notes@sparta"),
}
"""Each change, with the resulting assignment id."""


def deploy_and_confirm(lived: Year, signed: bool = False) -> None:
    """Deploy main, then deploy again with the nodes' confirmations."""
    if signed:
        approve(lived.world, ADA, BOB)
    lived.house._tell_renamed()
    lived.house.settle()
    lived.house.live(1)


def recover(lived: Year) -> None:
    """Recover the vault without updating servers, which may still run under an old node name."""
    for node in lived.house.nodes * 2:
        lived.world.pull(node)
    run_recipe(lived, recipes()[SECTION][0])
    for node in lived.house.nodes * 3:
        lived.world.pull(node)
    lived.house.settle()


def provoke_key_mismatch(lived: Year, how: str, *, early: bool = False, signed: bool = False) -> str:
    """Restore a backup that lacks a service's key, apply change `how`, and return the status message.

    With `early`, the change reaches main before `deploy --restored`.
    """
    change_it, id_ = CHANGES[how]
    if signed:
        appoint_approvers(lived.world)
        deploy_and_confirm(lived, signed)
    back_up(lived)
    lived.house.run("assign", "notes", "sparta", "--pin", "database=postgres@sparta")
    lived.house.publish("it is new")
    deploy_and_confirm(lived, signed)
    notes(lived, "sparta").keep("x")
    if not early:
        restore(lived)
        pull_rounds(lived, 2)
    change_it(lived)
    lived.house.publish("it changes")
    if early:
        restore(lived)
    deploy_and_confirm(lived, signed)
    if "try: gitmesh vault recover" in status(lived):  # cannot recover a key whose id changed
        recover(lived)
    output = " ".join(lived.house.states()[id_]["why"])
    assert "differs from the one that notes@sparta" in output and "recover-newer-secrets" in output, status(
        lived
    )
    assert not list(lived.world.root("delphi").glob("run/gitmesh/secrets/notes*"))
    return output


def test_automatic_move_does_not_deliver_another_key(lived: Year) -> None:
    try:
        provoke_key_mismatch(lived, "move")
    finally:
        Site(lived.world).stop_daemons()


@pytest.mark.parametrize(
    ("how", "early", "signed"),
    cases(
        ("move", True, False),
        ("module", False, True),
        soak=[("move", False, True), ("node", False, False), ("requirement", True, False)],
    ),
)
@with_manual_moves
def test_no_service_starts_with_another_key(lived: Year, how: str, early: bool, signed: bool) -> None:
    provoke_key_mismatch(lived, how, early=early, signed=signed)
    git(lived.world.mesh, "revert", "--no-edit", "HEAD")
    lived.house.publish("it is taken back")
    if signed:
        approve(lived.world, ADA, BOB)
    lived.house._tell_renamed()
    lived.house.deploy()
    recover(lived)
    lived.house.see_through()
    assert notes(lived, "sparta").kept() == {"x"}
    assert "has a new value" not in status(lived), "who takes the one before gives it a key that it never had"
    if how == "move" and not signed:
        change(lived, "move notes@sparta delphi")
        assert notes(lived, "delphi").kept() == {"x"}
    assert "all services are healthy" in status(lived), status(lived)


FRESH_KEY = r"gitmesh assign \S+ \S+ --fresh key"


@pytest.mark.parametrize("ways", cases([r"gitmesh node revoke \w+", FRESH_KEY], soak=[[FRESH_KEY]]))
@with_manual_moves
def test_fresh_accepts_a_different_key(lived: Year, ways: list[str]) -> None:
    why = provoke_key_mismatch(lived, "move")
    for way in ways:
        lived.house.type(re.findall(way, why)[0])
        lived.house.publish("the old key is given up")
        lived.house.settle()
        pull_rounds(lived, 1)
        why = " ".join(lived.house.states()["notes@delphi"]["why"])
    assert "notes@delphi.key" not in why


@with_manual_moves
def test_server_rejects_a_different_administrator_password(lived: Year) -> None:
    back_up(lived)
    change(lived, "assign postgres athens")
    had = (lived.world.root("athens") / "run/gitmesh/secrets/postgres@athens").rglob("*")
    before = {each: each.read_bytes() for each in had if each.is_file()}
    restore(lived)
    lived.house.run("node", "rename", "athens", "thebes")
    lived.house.publish("it is called otherwise")
    lived.house._tell_renamed()
    for node in lived.house.nodes * 2:
        lived.world.pull(node)
    lived.house.fetch()
    assert "differs from the one that postgres@athens.superuser used" in status(lived)
    git(lived.world.mesh, "revert", "--no-edit", "HEAD")
    lived.house.publish("it is taken back")
    lived.house._tell_renamed()
    recover(lived)
    assert before and before.items() <= secrets(lived, "athens").items()
    assert "all services are healthy" in status(lived), status(lived)


@with_manual_moves
def test_service_without_a_directory_keeps_its_key_on_a_late_pull(lived: Year) -> None:
    house, file = lived.house, lived.world.mesh / "modules/rows/module.yaml"
    back_up(lived)
    AppModule("rows").write(lived.world)
    file.write_text(re.sub(r"  files: .*\n|    mounts:\n.*\n", "", file.read_text()))
    change(lived, "assign rows sparta --pin database=postgres@delphi")
    had = {each: value for each, value in secrets(lived, "sparta").items() if "app__key" in each.name}
    restore(lived)
    house.run("move", "rows@sparta", "athens")
    house.publish("it moves")
    house.nodes.remove("athens")
    house.settle()
    house.live(2)
    house.nodes.append("athens")
    pull_rounds(lived, 2)
    assert "differs from the one that rows@sparta used" in status(lived)
    assert not any("rows@" in str(each) for each in secrets(lived, "athens"))
    git(lived.world.mesh, "revert", "--no-edit", "HEAD")
    house.publish("it is taken back")
    house.deploy()
    recover(lived)
    assert len(had) == 2 and had.items() <= secrets(lived, "sparta").items()
    assert "all services are healthy" in status(lived), status(lived)


@with_manual_moves
def test_deliberately_replaced_key_is_accepted(lived: Year) -> None:
    tasks, anew = lived.software[1], ("remove tasks@sparta", "purge o1 o2 --yes", "purge o1 o2 --done")
    keys = [tasks.at(lived.world).secrets()["APP__KEY__FILE"].reveal()]
    for lines in (
        (*anew, "assign tasks sparta --pin database=postgres@delphi"),
        ("assign tasks sparta --fresh key",),
    ):
        change_one_by_one(lived, *lines)
        keys.append(tasks.at(lived.world).secrets()["APP__KEY__FILE"].reveal())
    assert len(set(keys)) == 3 and "all services are healthy" in status(lived), status(lived)


# --- Fixes and waiting for other nodes ---


@with_manual_moves
def test_a_key_outlasts_the_purge_of_some_of_its_data(lived: Year) -> None:
    back_up(lived)
    change(lived, "assign notes sparta --pin database=postgres@sparta")
    had = {each: value for each, value in secrets(lived, "sparta").items() if "app__key" in each.name}
    change_one_by_one(lived, "remove notes@sparta", "purge o2 --yes", "purge o2 --done")
    assert [each.kind for each in record(lived).orphans.values()] == ["resource"]
    restore(lived)
    lived.house.run("assign", "notes", "sparta", "--pin", "database=postgres@sparta")
    lived.house.publish("it comes back to its rows")
    lived.house.deploy()
    recover(lived)
    assert had.items() <= secrets(lived, "sparta").items()


@with_manual_moves
def test_lost_password_can_be_abandoned(lived: Year) -> None:
    back_up(lived)
    change_one_by_one(
        lived, "assign postgres athens", "remove postgres@athens", "purge o1 --yes", "purge o1 --done"
    )
    restore(lived)
    recover(lived)
    for each in lived.world.root("athens").glob("var/lib/gitmesh/accepted/*/left/*"):
        each.write_bytes(b"")  # as if sealed to a key that the node has replaced
    lived.house.run("assign", "postgres", "athens")
    lived.house.publish("another server")
    lived.house.settle()
    (file,) = re.findall(r"remove /(\S+) on athens", lived.house.states()["postgres@athens"]["why"][0])
    (lived.world.root("athens") / file).unlink()
    lived.house.settle()
    assert "all services are healthy" in status(lived), status(lived)


@with_manual_moves
def test_offline_node_is_not_awaited_if_another_had_the_key(lived: Year) -> None:
    house = lived.house
    house.nodes.remove("athens")  # it is off
    house.run("move", "tasks@sparta", "athens")
    house.publish("it moves")
    house.settle()
    git(lived.world.mesh, "revert", "--no-edit", "HEAD")
    house.publish("it is taken back")
    house.settle()
    assert lived.software[1].at(lived.world).kept() == {"1"}
    house.run("move", "tasks@sparta", "delphi")
    house.run("assign", "tasks", "delphi", "--fresh", "files")
    house.publish("it moves elsewhere")
    house.settle()
    assert record(lived).of("tasks@delphi").ran_as == ("tasks@athens", "tasks@sparta")
    assert house.states()["tasks@delphi"]["state"] == "applied"


@with_manual_moves
def test_recovered_key_still_supersedes_earlier_keys(lived: Year) -> None:
    house = lived.house
    back_up(lived)
    change(lived, "assign tasks sparta --fresh key")
    lived.world.edit("assignments/sparta/tasks.yaml", ["fresh"], False)
    house.merge("that has counted")
    change_one_by_one(lived, "move tasks@sparta athens")
    lived.world.write("rotations.yaml", "tasks@athens.key: 2\n")
    lived.world.edit("assignments/athens/tasks.yaml", ["fresh"], ["key"])
    house.merge("a second new key")
    restore(lived)
    for node in ("athens", "sparta"):  # first, so that the vault generates no key
        lived.world.pass_time(60)
        house.pull(node)
    recover(lived)
    house.live(1)
    change(lived, "move tasks@athens sparta")
    assert "all services are healthy" in status(lived), status(lived)


# --- Accidental key replacement ---


@pytest.mark.parametrize("how", ["fresh", "handed twice"])
@with_manual_moves
def test_accidentally_replaced_key_is_recovered(lived: Year, how: str) -> None:
    house, world, file = lived.house, lived.world, lived.world.folder / "value"
    module, key = "modules/notes/module.yaml", "notes@athens.key"
    handed = {"module": "secret", "takes": "never", "source": "operator"}
    if how == "fresh":
        change(lived, "assign notes athens --fresh key")
    else:
        world.edit(module, ["requires", "key"], handed)
        for value in ("GMCANARY" * 6, "GMCANARY" * 7):
            file.write_text(value)
            assert "existing data may need" in house.run("hand", key, "--file", str(file))
            assert "existing data may need" in house.run("plan")
            house.merge("the wrong file")
    assert f"{key} has a new value" in status(lived) and "gitmesh help secrets" in status(lived)

    world.edit("assignments/athens/notes.yaml", ["fresh"], False)
    world.edit(module, ["requires", "key"], handed)
    (block,) = recipes()["Recover a key that was replaced by mistake"]
    reveal, hand = block.splitlines()[1].replace("gitea", "notes").split(" | ")
    reveal = reveal.replace("1", "1" if how == "fresh" else "2")
    file.write_text(house.run(*reveal.split()[1:], "--root", str(world.root("delphi"))))
    change(lived, f"{hand.removeprefix('gitmesh ')} --file {file}")
    lived.holds()
    assert "has a new value" not in status(lived)

    AppModule("notes").write(world)
    (world.mesh / f"handed/{key}.yaml").unlink()
    house.merge("the vault keeps it")
    change(lived, "move notes@athens delphi")
    lived.holds()
    assert "all services are healthy" in status(lived), status(lived)
