"""Secrets whose value must never change, across successive commits."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.model.record import FixedSecret, Record
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.core.followed import MESH, MOVED, SAID, after, follows
from tests.core.test_renames import APP, MODULE

OWN = "app@athens"


def module(key: str, name: str = "key") -> dict[str, str]:
    """Return the base app with a secret requirement `name` that has the options in `key`."""
    text = MODULE.replace("  key:      {module: secret}", f"  {name}: {{module: secret, {key}}}")
    return {APP: text.replace("${key:value}", f"${{{name}:value}}")}


NEVER = module("takes: never")
ONCE = module("takes: first-start, form: hex, length: 20")


def refused(record: Record, *changes: dict[str, str | None]) -> Refusal:
    found, codes = after(record, MESH, *changes)
    assert codes == {Code.SECRET_UNFIT}
    (refusal,) = found.refusals
    return refusal


@pytest.mark.rule("G8", "D7")
@pytest.mark.parametrize("before", [NEVER, ONCE], ids=["never", "first-start"])
def test_another_requirement_in_its_place_goes_on_with_it_or_begins_anew(before: dict[str, str]) -> None:
    record = follows(Record(), MESH, before)
    new = module("takes: never", "signing")
    everything = {"assignments/athens/app.yaml": SAID + "fresh: true\n"}
    for changes in ((new,), (new, everything)):
        assert after(record, MESH, *changes)[1] == {Code.MOVE_UNSAID}
    said = follows(record, MESH, module("takes: never, was: key", "signing")).of(OWN)
    assert said.secrets == {"signing": record.of(OWN).secrets["key"]} and not said.begun
    fresh = {"assignments/athens/app.yaml": SAID + "fresh: [signing]\n"}
    anew = follows(record, MESH, new, fresh).of(OWN)
    assert anew.secrets == {"signing": FixedSecret("alnum", 43)} and anew.begun == {"signing": 1}


@pytest.mark.rule("G8")
def test_what_an_assignment_began_with_makes_no_key_anew_later() -> None:
    """`fresh: true` stays in its file, and older records did not count it."""
    everything = {"assignments/athens/app.yaml": SAID + "fresh: true\n"}
    old = replace(follows(Record(), NEVER, everything), gitmesh="0.2.0")
    assert follows(old, MESH, NEVER, everything).of(OWN).begun == {"data": 1, "database": 1}


@pytest.mark.rule("G8", "D7")
def test_a_contract_that_no_longer_allows_the_value_that_there_is_is_refused() -> None:
    record = follows(Record(), MESH, NEVER)
    longer = module("takes: never, length: 64")
    assert follows(record, MESH, longer) == record, "that is for a new one alone"
    wanted = module("takes: never, length: 64, narrow: {value: {minLength: 64}}")
    assert "shorter than 64 characters" in refused(record, wanted).message
    assert refused(record, module("takes: never, form: hex, narrow: {value: {pattern: '[0-9a-f]+'}}"))
    fresh = {"assignments/athens/app.yaml": SAID + "fresh: [key]\n"}
    assert follows(record, MESH, wanted, fresh).of(OWN).secrets == {"key": FixedSecret("alnum", 64)}


def test_it_is_known_on_another_node() -> None:
    record = follows(Record(), MESH, NEVER)
    moved = {"assignments/athens/app.yaml": None, MOVED: f"as: app_athens\n{SAID}"}
    record = follows(record, MESH, NEVER, moved)
    assert record.of("app@delphi").secrets == {"key": FixedSecret("alnum", 43)}


def test_what_only_goes_is_no_loss() -> None:
    """The vault keeps the secret as long as the data, in case the module requires it again."""
    record = follows(Record(), MESH, NEVER)
    text = MODULE.replace("  key:      {module: secret}\n", "").replace(
        "      KEY_FILE: {file: '${key:value}'}\n", ""
    )
    assert follows(record, MESH, {APP: text}).of(OWN).secrets == record.of(OWN).secrets


def test_records_of_before_know_none() -> None:
    old = follows(Record(), NEVER)
    assert not old.of(OWN).secrets
    fresh = {"assignments/athens/app.yaml": SAID + "fresh: [key]\n"}
    assert after(old, NEVER, fresh)[1] == {Code.RELEASE_NEEDED}, "it would be made anew whenever it counts"
    new = follows(replace(old, gitmesh="0.2.0"), MESH, NEVER)
    assert new.of(OWN).secrets == {"key": FixedSecret("alnum", 43)}


FRESH = {"assignments/athens/app.yaml": SAID + "fresh: [key]\n"}


@pytest.mark.rule("G8", "D7")
def test_a_revert_that_brings_fresh_back_makes_no_key_anew() -> None:
    record = follows(follows(Record(), MESH, NEVER), MESH, NEVER, FRESH)
    reverted: dict[str, str] = {}
    for count in (2, 3):
        counted = {"rotations.yaml": f"{OWN}.key: {count}\n"}
        assert after(record, MESH, NEVER, FRESH, counted)[1] == {Code.ROTATION_REFUSED}, "it would do nothing"
        record = follows(record, MESH, NEVER)
        found, codes = after(record, MESH, NEVER, FRESH, reverted)
        assert codes == {Code.MOVED_LEFTOVER}
        assert f"`{OWN}.key: {count}`" in found.refusals[0].answers[1].text
        record, reverted = follows(record, MESH, NEVER, FRESH, counted), counted
        assert record.of(OWN).begun == {"key": count}


@pytest.mark.rule("G8", "G2")
def test_the_plan_names_a_key_that_is_made_anew() -> None:
    old = after(Record(), MESH, NEVER)[0]
    new = after(old.record, MESH, NEVER, FRESH)[0]
    (planned,) = plan_mesh(old, new).secrets
    assert (planned.step.subject, planned.step.why[0]) == (f"{OWN}.key", "regenerated")
    assert planned.restarts
    assert not plan_mesh(new, after(new.record, MESH, NEVER)[0]).secrets


DROPPED = {APP: "".join(each for each in MODULE.splitlines(keepends=True) if "key:" not in each)}


@pytest.mark.rule("G8", "D7")
def test_a_rename_over_two_commits_is_noticed_as_one_in_a_single_commit_is() -> None:
    record = follows(follows(Record(), MESH, NEVER), MESH, DROPPED)
    assert after(record, MESH, module("takes: never", "signing"))[1] == {Code.MOVE_UNSAID}
    said = follows(record, MESH, module("takes: never, was: key", "signing"))
    assert said.known_as(f"{OWN}.signing") == "app_athens.key"
    fresh = {"assignments/athens/app.yaml": SAID + "fresh: [signing]\n"}
    assert follows(record, MESH, module("takes: never", "signing"), fresh).of(OWN).secrets.keys() == {
        "signing"
    }


@pytest.mark.rule("G8", "D7")
def test_a_renamed_one_that_was_dropped_comes_back_as_itself() -> None:
    record = follows(follows(Record(), MESH, NEVER), MESH, module("takes: never, was: key", "signing"))
    without = after(record, MESH, DROPPED)[0]
    back = after(without.record, MESH, module("takes: never", "signing"))[0]
    assert back.record.known_as(f"{OWN}.signing") == "app_athens.key"
    assert "make-secret" not in str(plan_mesh(without, back).secrets).lower().replace("_", "-")
