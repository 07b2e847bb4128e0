"""After a reverted purge, a service uses its data or waits. It starts empty only on request."""

from __future__ import annotations

import re

import pytest

from tests.world import git
from tests.years.test_older_copy import USUAL, at
from tests.years.test_too_early import merged, says, why
from tests.years.year import Year, copy

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G8", "D5")]
WHAT = {"files": f"{USUAL} on athens", "database": "of postgres@sparta"}


def runs(lived: Year) -> bool:
    return lived.house.states()["notes@athens"]["state"] == "applied"


def purged_and_reverted(lived: Year, name: str, *pulling: str) -> None:
    house = lived.house
    lived.world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    says(lived, "unassign notes athens", *house.nodes)
    (orphan,) = re.findall(rf"\b(o\d+)\b.*{WHAT[name]}", house.run("purge"))
    says(lived, f"purge {orphan} --yes", *pulling)
    git(lived.world.mesh, "revert", "--no-commit", "HEAD", "HEAD~")
    merged(lived, "back", *house.nodes)


@pytest.mark.parametrize("name", WHAT)
def test_what_was_not_purged_yet_is_taken_up(lived: Year, name: str) -> None:
    purged_and_reverted(lived, name)
    lived.house.settle()
    assert runs(lived)
    lived.holds()


@pytest.mark.parametrize("name", WHAT)
def test_what_was_purged_waits_until_it_is_to_begin_anew(lived: Year, name: str) -> None:
    purged_and_reverted(lived, name, *lived.house.nodes)
    fresh = f"assign notes athens --fresh {name}"
    assert not runs(lived) and fresh in why(lived, "notes@athens")
    says(lived, fresh, *lived.house.nodes)
    lived.house.settle()
    assert runs(lived)


def test_what_was_purged_goes_on_with_a_backup(lived: Year) -> None:
    copy(at(lived, "athens", USUAL), lived.world.folder / "backup")
    purged_and_reverted(lived, "files", *lived.house.nodes)
    assert not runs(lived)
    copy(lived.world.folder / "backup", at(lived, "athens", USUAL))
    lived.house.settle()
    lived.holds()
    assert runs(lived)
