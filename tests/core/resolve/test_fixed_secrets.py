"""Secrets whose value must never change, across successive commits."""

from __future__ import annotations

import pytest

from gitmesh.core.model.record import FixedSecret, Record
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.core.commit_sequence import (
    APP_VALUES,
    MESH,
    MOVED,
    deploy_next,
    old_record,
    resolve_next,
)
from tests.core.resolve.test_requirement_renames import APP, MODULE

OWN = "app@athens"


def module(key: str, name: str = "key") -> dict[str, str]:
    """Return the base app with a secret requirement `name` that has the options in `key`."""
    text = MODULE.replace("  key:      {module: secret}", f"  {name}: {{module: secret, {key}}}")
    return {APP: text.replace("${key:value}", f"${{{name}:value}}")}


NEVER = module("takes: never")
ONCE = module("takes: first-start, form: hex, length: 20")


def refused(record: Record, *changes: dict[str, str | None]) -> Refusal:
    found, codes = resolve_next(record, MESH, *changes)
    assert codes == {Code.SECRET_UNFIT}
    (refusal,) = found.refusals
    return refusal


@pytest.mark.rule("G8", "D7")
@pytest.mark.parametrize("before", [NEVER, ONCE], ids=["never", "first-start"])
def test_replacing_fixed_secret_requires_was_or_fresh(before: dict[str, str]) -> None:
    record = deploy_next(Record(), MESH, before)
    new = module("takes: never", "signing")
    everything = {"assignments/athens/app.yaml": APP_VALUES + "fresh: true\n"}
    for changes in ((new,), (new, everything)):
        assert resolve_next(record, MESH, *changes)[1] == {Code.MOVE_UNSAID}
    said = deploy_next(record, MESH, module("takes: never, was: key", "signing")).of(OWN)
    assert said.secrets == {"signing": record.of(OWN).secrets["key"]} and not said.begun
    fresh = {"assignments/athens/app.yaml": APP_VALUES + "fresh: [signing]\n"}
    anew = deploy_next(record, MESH, new, fresh).of(OWN)
    assert anew.secrets == {"signing": FixedSecret("alnum", 43)} and anew.begun == {"signing": 1}


@pytest.mark.rule("G8")
def test_initial_fresh_does_not_regenerate_key_later() -> None:
    """`fresh: true` stays in its file, and older records did not count it."""
    everything = {"assignments/athens/app.yaml": APP_VALUES + "fresh: true\n"}
    old = old_record("0.1.0")
    assert deploy_next(old, MESH, NEVER, everything).of(OWN).begun == {"data": 1, "database": 1}


@pytest.mark.rule("G8", "D7")
def test_narrowing_that_excludes_existing_value_is_refused() -> None:
    record = deploy_next(Record(), MESH, NEVER)
    longer = module("takes: never, length: 64")
    assert deploy_next(record, MESH, longer) == record, "that is for a new one alone"
    wanted = module("takes: never, length: 64, narrow: {value: {minLength: 64}}")
    assert "shorter than 64 characters" in refused(record, wanted).message
    assert refused(record, module("takes: never, form: hex, narrow: {value: {pattern: '[0-9a-f]+'}}"))
    fresh = {"assignments/athens/app.yaml": APP_VALUES + "fresh: [key]\n"}
    assert deploy_next(record, MESH, wanted, fresh).of(OWN).secrets == {"key": FixedSecret("alnum", 64)}


def test_fixed_secret_follows_move_to_another_node() -> None:
    record = deploy_next(Record(), MESH, NEVER)
    moved = {"assignments/athens/app.yaml": None, MOVED: f"as: app_athens\n{APP_VALUES}"}
    record = deploy_next(record, MESH, NEVER, moved)
    assert record.of("app@delphi").secrets == {"key": FixedSecret("alnum", 43)}


def test_removed_secret_stays_in_record() -> None:
    """The vault keeps the secret as long as the data, in case the module requires it again."""
    record = deploy_next(Record(), MESH, NEVER)
    text = MODULE.replace("  key:      {module: secret}\n", "").replace(
        "      KEY_FILE: {file: '${key:value}'}\n", ""
    )
    assert deploy_next(record, MESH, {APP: text}).of(OWN).secrets == record.of(OWN).secrets


def test_secrets_that_an_old_record_lacks_are_taken_from_the_modules() -> None:
    new = deploy_next(old_record("0.1.0"), MESH, NEVER)
    assert new.of(OWN).secrets == {"key": FixedSecret("alnum", 43)}


FRESH = {"assignments/athens/app.yaml": APP_VALUES + "fresh: [key]\n"}


@pytest.mark.rule("G8", "D7")
def test_revert_restoring_fresh_does_not_regenerate_key() -> None:
    record = deploy_next(deploy_next(Record(), MESH, NEVER), MESH, NEVER, FRESH)
    reverted: dict[str, str] = {}
    for count in (2, 3):
        counted = {"rotations.yaml": f"{OWN}.key: {count}\n"}
        assert resolve_next(record, MESH, NEVER, FRESH, counted)[1] == {Code.ROTATION_REFUSED}, (
            "it would do nothing"
        )
        record = deploy_next(record, MESH, NEVER)
        found, codes = resolve_next(record, MESH, NEVER, FRESH, reverted)
        assert codes == {Code.MOVED_LEFTOVER}
        assert f"`{OWN}.key: {count}`" in found.refusals[0].answers[1].text
        record, reverted = deploy_next(record, MESH, NEVER, FRESH, counted), counted
        assert record.of(OWN).begun == {"key": count}


@pytest.mark.rule("G8", "G2")
def test_plan_lists_regenerated_key() -> None:
    old = resolve_next(Record(), MESH, NEVER)[0]
    new = resolve_next(old.record, MESH, NEVER, FRESH)[0]
    (planned,) = plan_mesh(old, new).secrets
    assert (planned.step.subject, planned.step.why[0]) == (f"{OWN}.key", "regenerated")
    assert planned.restarts
    assert not plan_mesh(new, resolve_next(new.record, MESH, NEVER)[0]).secrets


DROPPED = {APP: "".join(each for each in MODULE.splitlines(keepends=True) if "key:" not in each)}


@pytest.mark.rule("G8", "D7")
def test_rename_across_two_commits_is_detected() -> None:
    record = deploy_next(deploy_next(Record(), MESH, NEVER), MESH, DROPPED)
    assert resolve_next(record, MESH, module("takes: never", "signing"))[1] == {Code.MOVE_UNSAID}
    said = deploy_next(record, MESH, module("takes: never, was: key", "signing"))
    assert said.known_as(f"{OWN}.signing") == "app_athens.key"
    fresh = {"assignments/athens/app.yaml": APP_VALUES + "fresh: [signing]\n"}
    assert deploy_next(record, MESH, module("takes: never", "signing"), fresh).of(OWN).secrets.keys() == {
        "signing"
    }


@pytest.mark.rule("G8", "D7")
def test_renamed_secret_survives_removal_and_return() -> None:
    record = deploy_next(
        deploy_next(Record(), MESH, NEVER), MESH, module("takes: never, was: key", "signing")
    )
    without = resolve_next(record, MESH, DROPPED)[0]
    back = resolve_next(without.record, MESH, module("takes: never", "signing"))[0]
    assert back.record.known_as(f"{OWN}.signing") == "app_athens.key"
    assert "make-secret" not in str(plan_mesh(without, back).secrets).lower().replace("_", "-")
