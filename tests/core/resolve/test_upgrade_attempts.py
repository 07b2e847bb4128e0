"""Which reverts resolve after a deploy has confirmed that an upgrade has not started (G8)."""

from __future__ import annotations

import re

import pytest

from gitmesh.core.data.confirmations import apply_confirmations, not_started_fact
from gitmesh.core.model.image_versions import tag_of
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.core.commit_sequence import (
    APP_VALUES,
    MESH,
    MOVED,
    declared,
    deploy_first,
    deploy_next,
    resolve_next,
)
from tests.core.resolve.support import APP
from tests.core.resolve.test_upgrades import app

pytestmark = pytest.mark.rule("G8")


def not_started(record: Record, assignment: str = "app@athens") -> Record:
    return apply_confirmations(record, [not_started_fact(assignment)])


def history(versions: str) -> Record:
    """Deploy 1.1 and then each version. A trailing `!` marks one that is confirmed as not started."""
    record = deploy_first(MESH, app("1.1"))
    for version in versions.split():
        record = deploy_next(record, MESH, app(version.rstrip("!")))
        record = not_started(record) if version.endswith("!") else record
    return record


@pytest.mark.parametrize(
    ("versions", "target", "abandoned"),
    [
        ("1.2!", "1.1", ["1.2"]),
        ("1.2! 1.2.1! 1.3!", "1.1", ["1.2", "1.2.1", "1.3"]),
        ("1.2 1.3!", "1.2", ["1.3"]),
        ("1.3!", "1.2", ["1.3"]),
        ("1.2! 1.1", "1.1.1", ["1.2"]),
        ("1.2! 1.1", "1.2", []),
    ],
)
def test_declaration_lists_the_abandoned_images(versions: str, target: str, abandoned: list[str]) -> None:
    resolution, codes = resolve_next(history(versions), MESH, app(target))
    assert not codes
    assert sorted(map(tag_of, declared(resolution).assignments["app@athens"].abandoned_images)) == abandoned


@pytest.mark.parametrize(
    ("versions", "target"),
    [("1.2", "1.1"), ("1.2!", "1.0"), ("1.2 1.2.1!", "1.1"), ("1.2 1.3!", "1.1"), ("1.2! 1.2.1", "1.1")],
)
def test_revert_past_a_version_that_may_have_run_is_refused(versions: str, target: str) -> None:
    assert resolve_next(history(versions), MESH, app(target))[1] == {Code.UPGRADE_UNSAID}


def test_revert_is_refused_if_the_node_could_not_verify_it() -> None:
    elsewhere = {APP: None, MOVED: f"{APP_VALUES}as: app_athens\n"}
    moved = not_started(deploy_next(history("1.2"), MESH, app("1.2"), elsewhere), "app@delphi")
    for record in (history("1.2!"), moved):
        assert resolve_next(record, MESH, app("1.1"), elsewhere)[1] == {Code.UPGRADE_UNSAID}


def test_plan_of_the_revert_shows_no_migration() -> None:
    base, head = (resolve_next(history("1.2!"), MESH, app(version))[0] for version in ("1.2", "1.1"))
    assert Verb.UPGRADE_DATA not in {each.verb for each in plan_mesh(base, head).kept}


def renamed_container(version: str) -> dict[str, str]:
    ((path, text),) = app(version).items()
    return {path: re.sub(r"containers:\n  [\w-]+:", "containers:\n  renamed:", text)}


def test_upgrade_attempt_follows_a_renamed_container() -> None:
    resolution, _ = resolve_next(history("1.2"), MESH, renamed_container("1.2"))
    spec = declared(resolution).assignments["app@athens"]
    assert spec.upgrade_images == (spec.containers["renamed"].image,)
    assert not resolve_next(not_started(resolution.record), MESH, renamed_container("1.1"))[1]


def test_plan_shows_the_upgrade_of_a_renamed_container() -> None:
    base, _ = resolve_next(history(""), MESH, app("1.1"))
    head, _ = resolve_next(history(""), MESH, renamed_container("1.2"))
    assert Verb.UPGRADE_DATA in {each.verb for each in plan_mesh(base, head).kept}
