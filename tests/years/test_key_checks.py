"""A node that withholds a key leaves a way on, and waits for no machine that it need not ask."""

from __future__ import annotations

import re

import pytest

from tests.world import git
from tests.years.test_all_restored import back_up, change, changes, record, recover, restore, secrets, status
from tests.years.test_all_restored import lived as lived
from tests.years.test_year import year as year
from tests.years.year import Year

pytestmark = [pytest.mark.real, pytest.mark.rule("S49")]


def test_a_key_outlasts_the_purge_of_some_of_its_data(lived: Year) -> None:
    back_up(lived)
    change(lived, "assign notes sparta --pin database=postgres@sparta")
    had = {each: value for each, value in secrets(lived, "sparta").items() if "app__key" in each.name}
    changes(lived, "unassign notes sparta", "purge o2 --yes", "purge o2 --done")
    assert [each.kind for each in record(lived).orphans.values()] == ["resource"]
    restore(lived)
    lived.house.run("assign", "notes", "sparta", "--pin", "database=postgres@sparta")
    lived.house.publish("it comes back to its rows")
    lived.house.deploy()
    recover(lived)
    assert had.items() <= secrets(lived, "sparta").items()


def test_a_password_that_nobody_has_any_more_can_be_given_up(lived: Year) -> None:
    back_up(lived)
    changes(lived, "assign postgres athens", "unassign postgres athens", "purge o1 --yes", "purge o1 --done")
    restore(lived)
    recover(lived)
    for each in lived.world.root("athens").glob("var/lib/gitmesh/accepted/*/left/*"):
        each.write_bytes(b"")  # as good as sealed to keys that the node has replaced since
    lived.house.run("assign", "postgres", "athens")
    lived.house.publish("another server")
    lived.house.settle()
    (file,) = re.findall(r"remove /(\S+) on athens", lived.house.states()["postgres@athens"]["why"][0])
    (lived.world.root("athens") / file).unlink()
    lived.house.settle()
    assert "all is well" in status(lived), status(lived)


def test_no_machine_is_waited_for_where_another_has_had_that_very_key(lived: Year) -> None:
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


def test_a_key_that_the_vault_takes_back_still_replaces_those_before_it(lived: Year) -> None:
    house = lived.house
    back_up(lived)
    change(lived, "assign tasks sparta --fresh key")
    lived.world.edit("assignments/sparta/tasks.yaml", ["fresh"], False)
    house.merge("that has counted")
    changes(lived, "move tasks@sparta athens")
    lived.world.write("rotations.yaml", "tasks@athens.key: 2\n")
    lived.world.edit("assignments/athens/tasks.yaml", ["fresh"], ["key"])
    house.merge("a second new key")
    restore(lived)
    for node in ("athens", "sparta"):  # before the vault, which then makes no key of its own
        lived.world.pass_time(60)
        house.pull(node)
    recover(lived)
    house.live(1)
    change(lived, "move tasks@athens sparta")
    assert "all is well" in status(lived), status(lived)
