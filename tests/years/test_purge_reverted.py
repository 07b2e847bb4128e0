"""After a reverted purge, a service uses its data or waits. It starts empty only on request."""

from __future__ import annotations

import re

import pytest

from tests.soak import keys_of
from tests.world import git
from tests.years.test_older_copy import USUAL, node_path
from tests.years.test_premature_confirmation import deploy_and_pull, run_and_deploy, status_message
from tests.years.year import Year, copy, with_manual_moves

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G8", "D5"), with_manual_moves]
WHAT = {"files": f"{USUAL} on athens", "database": "of postgres@sparta"}


def is_applied(lived: Year) -> bool:
    return lived.house.states()["notes@athens"]["state"] == "applied"


def purge_and_revert(lived: Year, name: str, *pulling: str) -> None:
    house = lived.house
    lived.world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    run_and_deploy(lived, "remove notes@athens", *house.nodes)
    (orphan,) = re.findall(rf"\b(o\d+)\b.*{WHAT[name]}", house.run("purge"))
    run_and_deploy(lived, f"purge {orphan} --yes", *pulling)
    git(lived.world.mesh, "revert", "--no-commit", "HEAD", "HEAD~")
    deploy_and_pull(lived, "back", *house.nodes)


@pytest.mark.parametrize("name", keys_of(WHAT, "files"))
def test_data_that_was_not_purged_yet_is_reused(lived: Year, name: str) -> None:
    purge_and_revert(lived, name)
    lived.house.settle()
    assert is_applied(lived)
    lived.holds()


@pytest.mark.parametrize("name", keys_of(WHAT, "database"))
def test_purged_service_waits_for_fresh(lived: Year, name: str) -> None:
    purge_and_revert(lived, name, *lived.house.nodes)
    fresh = f"assign notes athens --fresh {name}"
    assert not is_applied(lived) and fresh in status_message(lived, "notes@athens")
    run_and_deploy(lived, fresh, *lived.house.nodes)
    lived.house.settle()
    assert is_applied(lived)


def test_purged_service_resumes_from_a_backup(lived: Year) -> None:
    copy(node_path(lived, "athens", USUAL), lived.world.folder / "backup")
    purge_and_revert(lived, "files", *lived.house.nodes)
    assert not is_applied(lived)
    copy(lived.world.folder / "backup", node_path(lived, "athens", USUAL))
    lived.house.settle()
    lived.holds()
    assert is_applied(lived)
