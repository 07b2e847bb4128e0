"""Renaming a module's requirements across successive commits."""

from __future__ import annotations

import pytest

from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, Drop, Put
from gitmesh.core.resolve.requirement_renames import unused_data_warnings
from tests.cases.support import mesh_files
from tests.core.commit_sequence import APP_VALUES, MESH, declared, deploy_next, resolve_next
from tests.core.resolve.support import BASE_CASE

APP = "modules/app/module.yaml"
MODULE = mesh_files(BASE_CASE)[APP].decode()


def renamed(*names: tuple[str, str], says: dict[str, str] | None = None) -> dict[str, str]:
    """Return the base app with (old, new) requirement renames. `says` holds their `was` values."""
    text = MODULE
    for old, new in names:
        text = text.replace(f"  {old}:", f"  {new}:", 1).replace(f"${{{old}:", f"${{{new}:")
        text = text.replace(f"/data: {old}", f"/data: {new}").replace(f"[{old}]", f"[{new}]")
    for name, was in (says or {}).items():
        line = next(each for each in text.splitlines() if each.startswith(f"  {name}:"))
        text = text.replace(line, f"{line[:-1]}, was: {was}}}")
    return {APP: text}


ALL = (("database", "db"), ("key", "token"), ("data", "files"), ("http", "site"))
WAS = {new: old for old, new in ALL}


@pytest.mark.rule("G8")
def test_renamed_requirement_keeps_its_state() -> None:
    before = deploy_next(Record(), MESH)
    found, codes = resolve_next(before, MESH, renamed(*ALL, says=WAS))
    assert not codes
    was, kept = before.of("app@athens"), found.record.of("app@athens")
    assert kept.was == WAS
    assert kept.ports == {"site": was.ports["http"]}
    assert kept.places == {"files": was.places["data"]} and not kept.moving
    assert kept.resources == {"db": was.resources["database"]}
    assert kept.providers["db"] == was.providers["database"]
    assert not found.record.orphans and not found.taken_up
    directory = declared(found).assignments["app@athens"].directories["files"]
    assert (directory.location, directory.was) == ("/var/lib/mesh/app/data", "data")


@pytest.mark.rule("G8")
def test_the_first_name_stays_in_the_record_for_ever() -> None:
    record = deploy_next(deploy_next(Record(), MESH), MESH, renamed(*ALL, says=WAS))
    silent = deploy_next(record, MESH, renamed(*ALL))
    assert silent == record, "the module needs to say it once"
    twice = [("key", "secret"), ("data", "content")]
    for says in ({"secret": "token", "content": "files"}, {"secret": "key", "content": "data"}):
        last = deploy_next(silent, MESH, renamed(*twice, says=says)).of("app@athens")
        assert (last.was["secret"], last.was["content"]) == ("key", "data"), "by the last name or the first"
        assert last.places == {"content": "/var/lib/mesh/app/data"}


@pytest.mark.rule("G8")
def test_a_rename_that_is_reverted_leaves_nothing_behind() -> None:
    before = deploy_next(Record(), MESH)
    record = deploy_next(before, MESH, renamed(*ALL, says=WAS))
    assert deploy_next(record, MESH) == before


@pytest.mark.rule("G8")
def test_restored_original_name_takes_precedence_over_was() -> None:
    """The record stores only the names of a secret."""
    before = deploy_next(Record(), MESH)
    record = deploy_next(before, MESH, renamed(*ALL, says=WAS))
    back = renamed(says=dict(ALL))
    for _ in range(2):
        record = deploy_next(record, MESH, back)
        assert record.of("app@athens").was == {old: old for old, _ in ALL}
    assert declared(resolve_next(record, MESH, back)[0]) == declared(resolve_next(before, MESH)[0])
    assert deploy_next(record, MESH) == before


def test_new_mesh_records_original_name() -> None:
    """A later rename can then use the original name, whichever catalogue release came first."""
    record = deploy_next(Record(), MESH, renamed(("data", "files"), says={"files": "data"}))
    assert record.of("app@athens").was == {"files": "data"}
    record = deploy_next(record, MESH, renamed(("data", "content"), says={"content": "data"}))
    assert record.of("app@athens").places == {"content": "/var/lib/mesh/app/data"}


def test_late_was_moves_no_data() -> None:
    placed = {
        "assignments/athens/app.yaml": "values: {web.name: app.example.org}\nplace: {files: /srv/new}\n"
    }
    record = deploy_next(deploy_next(Record(), MESH), MESH, renamed(("data", "files")), placed)
    late = deploy_next(record, MESH, renamed(("data", "files"), says={"files": "data"}), placed)
    assert not late.of("app@athens").was and set(late.orphans) == {"o1"}


def test_assignment_may_use_old_requirement_name() -> None:
    """A rename in a catalogue requires no edits to existing assignments."""
    source = (
        "values: {web.name: app.example.org, workers: 3}\npins: {database: postgres@sparta}\n"
        "place: {data: /srv/app, http: 8080}\n"
    )
    before = deploy_next(Record(), MESH, {"assignments/athens/app.yaml": source})
    acts = {"rotations.yaml": "app@athens.key: 2\nabandon: [app@athens.database]\n"}
    more = (*ALL, ("workers", "threads"), ("web", "page"))
    change = renamed(*more, says={new: old for old, new in more})
    found, codes = resolve_next(before, MESH, {"assignments/athens/app.yaml": source}, acts, change)
    assert not codes
    kept = found.record.of("app@athens")
    assert (kept.places, kept.ports) == ({"files": "/srv/app"}, {"site": 8080})
    assert found.mesh.rotations == {"app@athens.token": 2} and found.mesh.abandon == ("app@athens.db",)
    assert found.reader.field("app@athens", "threads", "value") == 3
    newer = source.replace("pins: {", "pins: {db: postgres@sparta, ")
    assert not resolve_next(before, MESH, {"assignments/athens/app.yaml": newer}, change)[1], (
        "the new name counts"
    )


@pytest.mark.rule("G8")
def test_renaming_fixed_secret_needs_confirmation() -> None:
    lasting = {APP: MODULE.replace("key:      {module: secret}", "key:      {module: secret, takes: never}")}
    before = deploy_next(Record(), MESH, lasting)
    assert [*before.of("app@athens").secrets] == ["key"]
    change = {APP: lasting[APP].replace("  key: ", "  token: ").replace("${key:", "${token:")}
    found, codes = resolve_next(before, MESH, change)
    assert codes == {Code.MOVE_UNSAID}
    assert found.refusals[0].answers[0].text.startswith("if it is the same requirement, set `was: key`")
    said = {APP: change[APP].replace("takes: never}", "takes: never, was: key}")}
    assert deploy_next(before, MESH, said).of("app@athens").was == {"token": "key"}
    other = {"assignments/athens/app.yaml": "values: {web.name: app.example.org}\nfresh: [token]\n"}
    assert not resolve_next(before, MESH, change, other)[1]


def copied(old: str, new: str, *, keeps_using: bool = False) -> dict[str, str]:
    """Return the base app with a fixed key and the requirement `old` duplicated as `new`."""
    (text,) = renamed((old, new)).values()
    line = next(each for each in MODULE.splitlines() if each.startswith(f"  {old}:"))
    text = text.replace("requires:\n", f"requires:\n{line}\n")
    if keeps_using:
        reads = "{file: '${key:value}'}" if old == "key" else "x"
        text = text.replace("    env:\n", f"    env:\n      OLD: {reads}\n")
        text = text.replace("/data: files", "/old: data, /data: files")
    return with_a_key({APP: text})


def with_a_key(change: dict[str, str]) -> dict[str, str]:
    return {APP: change[APP].replace("{module: secret", "{module: secret, takes: never")}


@pytest.mark.parametrize(("old", "new"), [("key", "token"), ("data", "files")])
def test_copied_requirement_with_unused_original_is_a_rename(old: str, new: str) -> None:
    record = deploy_next(Record(), MESH, with_a_key(renamed()))
    change = copied(old, new)
    (refusal,) = resolve_next(record, MESH, change)[0].refusals
    assert refusal.code is Code.MOVE_UNSAID and refusal.message.endswith("is unused")
    assert [type(each) for each in refusal.answers[0].edits] == [Drop, Put]
    assert deploy_next(record, MESH, with_a_key(renamed((old, new), says={new: old})))


@pytest.mark.parametrize(("old", "new"), [("key", "token"), ("data", "files")])
def test_was_is_refused_where_both_were_deployed(old: str, new: str) -> None:
    first = deploy_next(Record(), MESH, with_a_key(renamed()))
    both = deploy_next(first, MESH, copied(old, new, keeps_using=True))
    said = with_a_key(renamed((old, new), says={new: old}))
    assert resolve_next(both, MESH, said)[1] == {Code.RENAME_REFUSED}
    assert deploy_next(both, MESH, with_a_key(renamed((old, new)))), "what the old one had stays behind"
    assert deploy_next(both, MESH, with_a_key(renamed())), "or it goes on under its old name"
    third = deploy_next(both, MESH, with_a_key(renamed((old, "third"), says={"third": old})))
    assert third.of("app@athens").was == {"third": old}


@pytest.mark.parametrize(("old", "new"), [("key", "token"), ("data", "files")])
def test_deployed_but_unused_requirement_warns(old: str, new: str) -> None:
    before = with_a_key(renamed())
    record = deploy_next(Record(), MESH, before)
    assert not list(unused_data_warnings(resolve_next(record, MESH, before)[0].mesh, record))
    mesh = resolve_next(record, MESH, copied(old, new))[0].mesh
    assert [each.subject for each in unused_data_warnings(mesh, record)] == [f"app.{old}"]


@pytest.mark.parametrize(("old", "new"), [("key", "token"), ("data", "files")])
def test_two_commit_rename_is_detected_on_first_use(old: str, new: str) -> None:
    before = with_a_key(renamed())
    line = next(each for each in before[APP].splitlines() if each.startswith(f"  {old}:"))
    ahead = {APP: before[APP].replace(line, f"{line}\n{line.replace(old, new, 1)}")}
    record = deploy_next(deploy_next(deploy_next(Record(), MESH, before), MESH, ahead), MESH, ahead)
    for switched in (with_a_key(renamed((old, new))), copied(old, new)):
        (refusal,) = resolve_next(record, MESH, switched)[0].refusals
        assert refusal.code is Code.MOVE_UNSAID and "was never used" in refusal.message
        fresh = {"assignments/athens/app.yaml": f"{APP_VALUES}fresh: [{new}]\n"}
        assert not deploy_next(record, MESH, switched, fresh).of("app@athens").unused
    assert deploy_next(record, MESH, before)
    assert deploy_next(record, MESH, with_a_key(renamed((old, "third"), says={"third": old})))
