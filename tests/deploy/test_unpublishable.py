"""A commit that cannot be published is refused, and the mesh stays operable (G5)."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.core.declare import assignment_spec
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve import bind_requirements
from gitmesh.host.node.outbox import mailbox_ref
from gitmesh.host.pull.reporting import node_documents
from gitmesh.repo.load import commit
from gitmesh.trust.document_bytes import unverified_document
from gitmesh.trust.documents import Approval, Report
from tests.cli.healthy_history import assume_healthy
from tests.cli.mesh_setup import gitmesh
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G5")]
GITEA, MODULE = "assignments/athens/gitea.yaml", "modules/gitea/module.yaml"
DECOMPOSED, POISON = "Zu\u0308rich", "poison"
STAGES = {
    "one file": (commit, "read_assignment", lambda *given: POISON in repr(given)),
    "all files": (commit, "derive_previews", lambda assignments, *_: POISON in repr(list(assignments))),
    "resolve": (bind_requirements, "assign_seats", lambda mesh: POISON in repr(mesh.assignments)),
    "declare": (assignment_spec, "AssignmentSpec", lambda **given: POISON in repr(given)),
}


def run(world: World, *arguments: str) -> tuple[int, Any]:
    done = gitmesh(*arguments, "--format=json", "--repo", world.mesh)
    assert done.exception is None or isinstance(done.exception, SystemExit), done.exc_info
    return done.exit_code, json.loads(done.stdout)


def push_city(world: World, city: str) -> str:
    world.edit(GITEA, ["values", "env.CITY"], city)
    return world.commit_push()


def deployed_commit(world: World) -> str:
    return unverified_document(Approval, world.deployed()["approval.json"]).source.commit


def assert_survives(world: World, city: str, code: Code) -> None:
    """Push `city`, and assert that it is refused, reported and can be rolled back."""
    good = push_city(world, "Bern")
    before = world.deploy(world.pass_time(60))
    push_city(world, city)
    refused = world.deploy(world.pass_time(DAY))
    assert [each.code for each in refused.refusals] == [code]
    assert (refused.seq, deployed_commit(world)) == (before.seq + 1, good)
    assert "main-refused" in json.dumps(run(world, "status")[1])
    run(world, "list")
    assert run(world, "plan")[0] == 3
    assert run(world, "rollback", "gitea", "--to", good, "--dry-run")[0] == 0
    with pytest.MonkeyPatch.context() as patch:
        assume_healthy(patch)
        assert run(world, "rollback", "gitea", "--yes")[0] == 0
    assert city not in (world.mesh / GITEA).read_text()
    repaired = push_city(world, "Basel")
    assert not world.deploy(world.pass_time(60)).refusals and deployed_commit(world) == repaired


def test_mesh_survives_a_decomposed_accent(world: World) -> None:
    assert_survives(world, DECOMPOSED, Code.YAML_SCALAR)


@pytest.mark.parametrize("stage", STAGES)
@pytest.mark.system(except_for=["one file", "resolve"])
def test_mesh_survives_an_unexpected_error(world: World, stage: str, monkeypatch: pytest.MonkeyPatch) -> None:
    module, name, is_poisoned = STAGES[stage]
    real: Callable[..., object] = getattr(module, name)

    def failing(*arguments: object, **options: object) -> object:
        if is_poisoned(*arguments, **options):
            raise ZeroDivisionError
        return real(*arguments, **options)

    monkeypatch.setattr(module, name, failing)
    assert_survives(world, POISON, Code.INTERNAL_ERROR)


@pytest.mark.parametrize("text", [DECOMPOSED, "\u09df", "\u212b", "${web:name}\u0301"])
def test_check_names_the_line_of_published_text(world: World, text: str) -> None:
    world.edit(MODULE, ["about"], f"Made in {DECOMPOSED}")
    assert run(world, "check")[0] == 0
    world.edit(MODULE, ["containers", "gitea", "env", "CITY"], text)
    lines = (world.mesh / MODULE).read_text().splitlines()
    code, found = run(world, "check")
    (refusal,) = found["refusals"]
    assert (code, refusal["code"], refusal["at"]["file"]) == (3, Code.YAML_SCALAR, MODULE)
    assert "CITY" in lines[refusal["at"]["line"] - 1]


def test_any_commit_subject_and_author_deploy(world: World) -> None:
    world.edit(GITEA, ["values", "env.CITY"], "Zürich हिन्दी ❤️")
    text = f"{DECOMPOSED} \x1b\udcff"
    commit_ = ["git", "-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "-qam", text]
    subprocess.run(
        [*commit_, f"--author={text} <a@example.org>"], cwd=world.mesh, capture_output=True, check=True
    )
    pushed = world.commit_push()
    assert not world.deploy(world.pass_time(60)).refusals and deployed_commit(world) == pushed
    assert not world.pull("athens").failed
    for command in (["status"], ["history", "gitea"], ["rollback", "gitea", "--yes"]):
        run(world, *command)


def test_node_reports_any_text(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """File names and the output of programs reach reports, and may be neither NFC nor UTF-8."""
    content = node_documents._report_content
    remarks = [DECOMPOSED, os.fsdecode(b"caf\xe9")]
    monkeypatch.setattr(
        node_documents,
        "_report_content",
        lambda newest, bundle, result, *rest: content(
            newest, bundle, replace(result, remarks=remarks), *rest
        ),
    )
    world.pull("athens", world.pass_time(DAY))
    report = unverified_document(Report, world.files(mailbox_ref("report", "athens"))["report.json"])
    assert report.remarks == ("Zürich", "caf\\udce9")
