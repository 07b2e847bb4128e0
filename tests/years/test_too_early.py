"""A person says `moved` and has copied nothing: nothing runs without its data, and status has the way on."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.years.test_year import year as year
from tests.years.year import Year

pytestmark = [pytest.mark.real, pytest.mark.rule("G8")]


@pytest.fixture
def lived(year: type[Year]) -> Iterator[Year]:
    made = year()
    try:
        made.begin(words=1)
        yield made
    finally:
        made.teardown()


def says(lived: Year, line: str, *pulling: str) -> None:
    """A command is typed, merged and deployed, and these machines pull until nothing is new."""
    lived.house.run(*line.split())
    lived.house.publish(line)
    lived.house.deploy()
    for _ in range(4):
        lived.world.pass_time(60)
        for node in pulling:
            lived.house.pull(node)
    lived.house.fetch()


def runs(lived: Year) -> bool:
    return (lived.world.root("athens") / "var/lib/gitmesh/files/notes@athens/app.json").exists()


@pytest.mark.parametrize("between", [("delphi", "athens"), ("delphi",)], ids=["stopped", "missed"])
def test_nothing_starts_without_its_database(lived: Year, between: tuple[str, ...]) -> None:
    says(lived, "pin notes@athens database postgres@delphi", *between)
    says(lived, "assign notes athens --moved database", *lived.house.nodes)
    assert not runs(lived)
    assert "ssh root@sparta" in str(lived.house.states()["notes@athens"]["why"])
    lived.house.see_through()
    lived.holds()


def test_the_old_copy_does_not_pass_on_a_machine_that_saw_nothing_of_the_move(lived: Year) -> None:
    says(lived, "move notes@athens delphi", "delphi")
    for why in lived.house.states()["notes@delphi"]["why"]:
        lived.house.do(why)
    says(lived, "assign notes delphi --moved files", "delphi", "sparta")
    lived.holds()
    lived.keep()
    says(lived, "move notes@delphi athens", "delphi")
    says(lived, "assign notes athens --moved files", *lived.house.nodes)
    assert "the older copy" in str(lived.house.states()["notes@athens"]["why"])
    lived.house.see_through()
    lived.holds()
