"""With `auto-use`, optional requirements follow the providers of the mesh."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.explanation import explain_requirements
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.repo.yaml.document import read
from tests.cases.support import mesh_files
from tests.cli.commands.test_edit_commands import gitmesh
from tests.cli.small_mesh import write_mesh
from tests.core.commit_sequence import MESH, declared, deploy_first, deploy_next, resolve_next
from tests.core.optional_services import FILES, provider_module
from tests.core.resolve.support import BASE_CASE

WIKI, AUTO = "assignments/athens/wiki.yaml", "auto-use: true\n"
BASE = {**MESH, **FILES, WIKI: AUTO}
POST, OTHER_POST = {"assignments/sparta/post.yaml": AUTO}, {"assignments/delphi/post.yaml": AUTO}
LOGIN = {"assignments/delphi/login.yaml": AUTO}


def outcomes(found: Resolution, id_: str = "wiki@athens") -> dict[str, str | None]:
    """Return each requirement's provider, or why it is unused."""
    rows = explain_requirements(found, EMPTY, id_)
    return {each.id.partition(".")[2]: each.by or each.why_unused for each in rows}


def test_only_automatic_contracts_with_a_provider_are_used() -> None:
    found, codes = resolve_next(EMPTY, BASE, POST)
    assert not codes
    manual = dict.fromkeys(("database", "web", "key", "data", "motto"), "not-automatic")
    assert outcomes(found) == {"post": "post@sparta", "login": "no-provider", **manual}


@pytest.mark.parametrize(
    ("text", "why"), [("uses: []", "not-listed"), (AUTO + "without: [post]", "opted-out")]
)
def test_new_provider_leaves_other_assignments_unchanged(text: str, why: str) -> None:
    before, _ = resolve_next(EMPTY, BASE, {WIKI: text})
    after, codes = resolve_next(before.record, BASE, POST, {WIKI: text})
    assert (codes, outcomes(after)["post"]) == (set(), why)
    assert "wiki@athens" not in plan_mesh(before, after).changed


def test_consumer_follows_an_added_removed_and_replaced_provider() -> None:
    old, _ = resolve_next(EMPTY, BASE)
    for files, cause, outcome in (
        (POST, POST, "post@sparta"),
        ({}, POST, "no-provider"),
        (OTHER_POST, OTHER_POST, "post@delphi"),
    ):
        new, codes = resolve_next(old.record, BASE, files)
        assert (codes, outcomes(new)["post"]) == (set(), outcome)
        assert not declared(new).assignments["wiki@athens"].moving
        plan = plan_mesh(old, new)
        assert "wiki@athens" in plan.changed
        assert [(each.file, each.touches[0].assignment) for each in plan.causes] == [(*cause, "wiki@athens")]
        old = new


def test_second_provider_is_used_only_if_chosen() -> None:
    assert resolve_next(EMPTY, BASE, POST, OTHER_POST)[1] == {Code.AMBIGUOUS_PROVIDER}
    record = deploy_first(BASE, POST)
    for second in (OTHER_POST, {"assignments/athens/post.yaml": AUTO}):
        assert deploy_next(record, BASE, POST, second).of("wiki@athens").providers == {"post": "post@sparta"}
    both = deploy_next(record, BASE, POST, OTHER_POST)
    assert resolve_next(both, BASE, OTHER_POST)[1]
    choice = {"mesh.yaml": MESH["mesh.yaml"] + "choose: {post: post@delphi}\n"}
    chosen = deploy_next(both, BASE, POST, OTHER_POST, choice)
    assert chosen.of("wiki@athens").providers == {"post": "post@delphi"}


def test_provider_does_not_use_itself() -> None:
    found, codes = resolve_next(EMPTY, BASE, POST, provider_module("post", wants="post"))
    assert (codes, outcomes(found, "post@sparta")["post"]) == (set(), "cycle")
    assert outcomes(found)["post"] == "post@sparta"


@pytest.mark.parametrize(("first", "second"), [("post", "login"), ("login", "post")])
def test_cycle_keeps_the_deployed_direction(first: str, second: str) -> None:
    ids = {"post": "post@sparta", "login": "login@delphi"}
    files = BASE | POST | LOGIN | provider_module(first, wants=second)
    found, codes = resolve_next(deploy_first(files), files, provider_module(second, wants=first))
    assert not codes
    assert outcomes(found, ids[first])[second] == ids[second]
    assert outcomes(found, ids[second])[first] == "cycle"


@pytest.mark.parametrize(
    ("path", "old", "new", "code"),
    [
        (WIKI, AUTO, "without: [pots]", Code.KEY_UNKNOWN),
        (WIKI, AUTO, "{without: [post], uses: [post]}", Code.SCHEMA),
        ("contracts/post.yaml", "check: none", "check: s3", Code.CONTRACT_BAD),
        ("modules/wiki/module.yaml", "/etc/wiki.json: {json", "/etc/other.json: {json", Code.SCHEMA),
        ("modules/wiki/module.yaml", "merge: true, json", "merge: true, yaml", Code.SCHEMA),
        ("modules/wiki/module.yaml", "merge: true", "merge: true, mode: '0400'", Code.SCHEMA),
        ("modules/wiki/module.yaml", "merge: true", "merge: false", Code.SCHEMA),
    ],
)
def test_contradictory_settings_are_refused(path: str, old: str, new: str, code: Code) -> None:
    assert resolve_next(EMPTY, BASE, POST, {path: BASE[path].replace(old, new, 1)})[1] == {code}


def test_when_sections_merge_into_one_file() -> None:
    found, _ = resolve_next(EMPTY, BASE, POST, LOGIN)
    file = declared(found).assignments["wiki@athens"].containers["wiki"].files["/etc/wiki.json"]
    assert file.tree == {"auth": {"local": True, "post": None, "login": None}}
    assert (file.holes.keys(), file.mode) == ({"/auth/post", "/auth/login"}, "0400")


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (["--auto-use"], {"uses": ["database"], "values": {"database.connections": 60}}),
        (["--auto-use --without database"], {"without": ["database"]}),
        (["", "--auto-use"], {}),
        (["--use post", "--auto-use --without post"], {"without": ["post"]}),
        (["--without post", "--auto-use --use post"], {"uses": ["post"]}),
    ],
)
def test_assign_chooses_storage_only_for_a_new_assignment(
    tmp_path: Path, commands: list[str], expected: dict
) -> None:
    write_mesh(tmp_path, {path: blob.decode() for path, blob in mesh_files(BASE_CASE).items()} | FILES | POST)
    for options in commands:
        done = gitmesh("assign", "wiki", "athens", "--repo", str(tmp_path), *options.split())
        assert done.exit_code == 0, done.output
    written, _ = read(WIKI, (tmp_path / WIKI).read_bytes())
    assert {key: value for key, value in written.items() if value} == {"auto-use": True, **expected}
