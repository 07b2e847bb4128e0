"""New formats are published only after every node runs a release that reads them."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import jsonschema_rs
import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.deploy.audit import audit
from gitmesh.deploy.content import SIGNED_PATHS
from gitmesh.deploy.pending import APPROVAL_LIFE
from gitmesh.deploy.remote_state import Origin
from gitmesh.trust.document_bytes import from_payload, sign_document
from gitmesh.trust.documents import Report
from gitmesh.trust.envelope import DocumentKind, read_unverified
from tests.deploy.operators import ADA, BOB, approve, create_approved_world, deployed_approval, push_web_name
from tests.real import PROJECT
from tests.vault.helpers import unseal
from tests.world import DAY, NODES, World, git, with_api_at_a_port

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

REPORT = "refs/gitmesh/report/athens"


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A mesh in the 0.1.0 formats that now specifies 0.2.0, while athens still runs 0.1.0."""
    world = World.begin(tmp_path)
    world.name_first_release()
    world.commit_push()
    world.deploy()
    world.round()
    world.edit("mesh.yaml", ["gitmesh"], "0.2.0")
    world.commit_push()
    assert world.deploy().held is None, "the first deploy that names it is in the formats of before"
    world.round()
    report_old_release(world)
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    return world


def report_old_release(world: World) -> None:
    """Publish a current report in which athens runs 0.1.0."""
    report = from_payload(
        Report, read_unverified(world.files(REPORT)["report.json"], DocumentKind.REPORT).payload
    )
    old = replace(report, client="0.1.0", issued=world.now)
    world.send(REPORT, {"report.json": sign_document(old, [world.installed("athens").sign()])})


def test_a_deploy_that_a_node_could_not_read_is_not_published(world: World) -> None:
    result = world.deploy()
    assert result.held is not None and result.held.refused
    assert "athens runs 0.1.0" in result.held.message
    assert result.seq == 2 and not result.pushed
    world.pass_time(2 * DAY)
    assert world.deploy().seq == 3, "who was silent for a day holds up nobody"


def test_upgrading_the_node_releases_the_deploy(world: World) -> None:
    before = world.deployed()["record.json"]
    world.pull("athens", world.pass_time(DAY))
    assert world.deploy().held is None, "athens reported that it runs the new one"
    assert world.deployed()["record.json"] != before


def test_a_paused_node_is_not_waited_for(world: World) -> None:
    world.edit("nodes/athens.yaml", ["state"], {"paused": {"reason": "old", "until": "2030-01-01"}})
    world.commit_push()
    assert world.deploy().held is None

    for state in ("active", {"paused": {"reason": "over", "until": "2020-01-01"}}):
        world.edit("nodes/athens.yaml", ["state"], state)
        world.commit_push()
        result = world.deploy()
        assert result.held is not None and "athens runs 0.1.0" in result.held.message and not result.pushed
    before = world.deployed()
    world.pass_time(DAY)
    report_old_release(world)
    assert world.deploy().held is not None
    assert {path for path, blob in world.deployed().items() if blob != before[path]} == set(SIGNED_PATHS)

    world.edit("nodes/athens.yaml", ["state"], "active")
    shutil.rmtree(world.root("athens"))
    world.enrol("athens")
    world.edit("nodes/athens.yaml", ["keys", "epoch"], 2)
    world.commit_push("another machine")
    result = world.deploy()
    assert (result.held, result.refusals) == (None, ()), "what the one before reported counts no more"


def test_operators_renew_their_approval_while_a_node_is_waited_for(tmp_path: Path) -> None:
    world = create_approved_world(tmp_path)
    world.round()
    push_web_name(world)
    now = world.pass_time(DAY)
    report_old_release(world)
    before, commit = world.deployed()["record.json"], deployed_approval(world).source.commit
    approve(world, ADA, BOB, renew=True)
    result = world.deploy()
    assert deployed_approval(world).expires == now + APPROVAL_LIFE
    assert result.held is not None and "athens runs 0.1.0" in result.held.message
    approve(world, ADA, BOB)
    assert world.deploy().held is not None
    assert (world.deployed()["record.json"], deployed_approval(world).source.commit) == (before, commit)


def test_a_signed_change_stays_held_when_main_is_broken_since(tmp_path: Path) -> None:
    world = create_approved_world(tmp_path)
    world.round()
    push_web_name(world)
    report_old_release(world)
    approve(world, ADA, BOB)
    world.write("assignments/athens/gitea.yaml", "values: [\n")
    world.commit_push()
    held = world.deploy().held
    assert held is not None and "approve --anew" in held.message and "athens runs 0.1.0" in held.message


def test_unreadable_mailbox_holds_changes_but_allows_renewal(world: World) -> None:
    world.edit("mesh.yaml", ["mailbox"], f"file://{world.folder}/elsewhere.git")
    world.commit_push()
    before = world.deployed()["record.json"]
    result = world.deploy(world.pass_time(DAY))
    assert result.held is not None and result.held.refused and "cannot be read" in result.held.message
    assert (result.seq, world.deployed()["record.json"]) == (3, before)


# --- Meshes that keep the 0.1.0 formats ---

MODULE = "modules/gitea/module.yaml"


def deploy_with_release(folder: Path, gitmesh: str, files: Mapping[str, str] | None = None) -> World:
    """Deploy a mesh with extra `files`, using `gitmesh` as the release line of mesh.yaml."""
    world = World.begin(folder)
    content = (world.mesh / "mesh.yaml").read_text()
    world.write("mesh.yaml", content.replace(f"gitmesh: '{__version__}'\n", gitmesh))
    caddy = "modules/caddy/module.yaml"
    world.write(caddy, with_api_at_a_port((world.mesh / caddy).read_text()))
    for path, text in (files or {}).items():
        world.write(path, text)
    world.commit_push("in the first formats")
    assert world.deploy().refusals == ()
    git(world.mesh, "fetch", "-q")
    return world


def single_refusal(world: World) -> Refusal:
    """Return the only refusal of main, asserting that check and deploy agree."""
    (refusal,) = open_mesh(world.mesh).resolve()[1]
    assert world.deploy().refusals == (refusal,)
    return refusal


@pytest.mark.rule("G8", "I13")
def test_fresh_database_requires_newer_formats(tmp_path: Path) -> None:
    world = deploy_with_release(tmp_path, "gitmesh: '0.1.0'\n")
    anew = ["assign", "gitea", "athens", "--fresh", "database", "--repo", str(world.mesh)]
    result = CliRunner().invoke(cli, anew)
    assert result.exit_code == 1 and not git(world.mesh, "status", "--short")
    assert "cannot reset `database` of gitea@athens" in result.stderr
    assert result.stderr.endswith("try: gitmesh upgrade\n")
    world.edit("mesh.yaml", ["gitmesh"], "0.2.0")
    world.commit_push("a newer release")
    assert world.deploy().refusals == ()
    git(world.mesh, "fetch", "-q")
    assert CliRunner().invoke(cli, anew).exit_code == 0
    world.commit_push("begin anew")
    assert world.deploy().refusals == ()
    declaration = json.loads(world.joined()["nodes/sparta/declaration.json"])
    provided = declaration["assignments"]["postgres@sparta"]["provides"]["postgres-database"]
    assert [each["begun"] for each in provided["consumers"]] == [1]


@pytest.mark.rule("G8")
@pytest.mark.parametrize("upgrade", ["", "    upgrade: {major: manual}\n"], ids=["silent", "says so now"])
def test_another_major_version_of_a_database_is_refused_before_the_merge(
    tmp_path: Path, upgrade: str
) -> None:
    """The previous version comes from the declarations, and the official image's policy is built in."""
    path = "modules/postgres/module.yaml"
    module = (PROJECT / "mesh-repo-template" / path).read_text()
    old = module.replace("    upgrade: {major: manual}\n", "")
    world = deploy_with_release(tmp_path, "", {path: old})
    world.write(path, (old if not upgrade else module).replace("/postgres:18.", "/postgres:19."))
    world.commit_push("PostgreSQL 19")
    refusal = single_refusal(world)
    assert refusal.code is Code.UPGRADE_UNSAID and "data is from version 18" in refusal.message

    run_shell(world, str(refusal.answers[0].command))
    world.commit_push("PostgreSQL 19, elsewhere")
    assert world.deploy().refusals == ()
    assert b'"versions"' not in world.deployed()["record.json"]
    git(world.mesh, "fetch", "-q")
    git(world.mesh, "revert", "--no-edit", "HEAD", "HEAD^")
    world.commit_push("and back")
    assert not open_mesh(world.mesh).resolve()[1]
    audit_all_deploys(world)


def run_shell(world: World, answer: str) -> None:
    """Run a shell command in the clone."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    subprocess.run(["bash", "-c", answer], cwd=world.mesh, check=True, env={**os.environ, "PATH": path})


def audit_all_deploys(world: World) -> None:
    for seq in range(1, world.deploy().seq + 1):
        found = audit(Origin(world.folder / "auditor.git", world.origin, world.now), seq)
        assert (found.differs, found.own_record) == ((), False), seq


@pytest.mark.rule("G8", "D7")
@pytest.mark.parametrize("named", ["", "gitmesh: '0.1.0'  # as the nodes\n"], ids=["no release", "0.1.0"])
def test_renaming_a_data_key_is_refused_in_old_formats(tmp_path: Path, named: str) -> None:
    """The old record lists no secrets, so the check relies on the current deploy."""
    world = deploy_with_release(tmp_path, named)
    world.round()
    value = unseal(world, "athens", "gitea@athens.key")
    assert b'"secrets"' not in world.deployed()["record.json"]

    module = (world.mesh / MODULE).read_text()
    renamed = module.replace("  key:      {", "  signing:  {").replace("${key:value}", "${signing:value}")
    world.write(MODULE, renamed)
    world.commit_push("another name for a secret")
    refusal = single_refusal(world)
    assert (refusal.code, refusal.subject) == (Code.MOVE_UNSAID, "gitea@athens.signing")

    world.write(MODULE, module)
    assert "gitmesh upgrade" in [each.command for each in refusal.answers]
    world.edit("mesh.yaml", ["gitmesh"], "0.2.0")
    world.commit_push("a newer release")
    assert world.deploy().refusals == ()
    git(world.mesh, "fetch", "-q")
    world.write(MODULE, renamed)
    world.commit_push("another name for a secret")
    assert single_refusal(world).code is Code.MOVE_UNSAID, (
        "the first deploy in newer formats is upon an older one"
    )
    world.write(MODULE, renamed.replace("takes: never}", "takes: never, was: key}"))
    world.commit_push("it is the same one")
    assert world.deploy().refusals == ()
    world.round()
    assert unseal(world, "athens", "gitea@athens.signing") == value
    audit_all_deploys(world)


@pytest.mark.rule("I13")
@pytest.mark.system
def test_old_format_declarations_match_the_released_schema(tmp_path: Path) -> None:
    """The 0.1.0 schema rejects unknown keys."""
    schema = json.loads(Path(__file__).with_name("declaration-0.1.0.json").read_text())
    world = World.begin(tmp_path)
    world.name_first_release()
    for command in (
        "check",
        "move gitea@athens delphi",
        "assign gitea delphi --moved data --moved config",
        "place postgres@sparta data /srv/postgres",
        "remove gitea@delphi",
    ):
        run_shell(world, f"gitmesh {command}")
        world.commit_push(command)
        assert world.deploy(world.pass_time(60)).refusals == ()
        git(world.mesh, "fetch", "-q")
        for node in NODES:
            jsonschema_rs.validate(schema, json.loads(world.deployed()[f"nodes/{node}/declaration.json"]))
