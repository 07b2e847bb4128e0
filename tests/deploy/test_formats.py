"""New formats are published only after every node runs a release that reads them."""

from __future__ import annotations

import shutil
from contextlib import AbstractContextManager
from pathlib import Path
from unittest import mock

import pytest
from msgspec.structs import replace

from gitmesh.deploy.agenda import UnsignableError
from gitmesh.deploy.content import SIGNED_PATHS
from gitmesh.deploy.pending import APPROVAL_LIFE
from gitmesh.trust.document_bytes import from_payload, sign_document
from gitmesh.trust.documents import Report
from gitmesh.trust.envelope import DocumentKind, read_unverified
from tests.deploy.operators import ADA, BOB, approve, create_approved_world, deployed_approval, push_web_name
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

REPORT = "refs/gitmesh/report/athens"


def announcing_old_format() -> AbstractContextManager[object]:
    """Make the controller sign deployments that name an earlier format."""
    return mock.patch("gitmesh.deploy.run.format_of", return_value="0.6.0")


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A deployment in an old format, and a commit that would replace it while athens still runs 0.6.0."""
    world = World.begin(tmp_path)
    with announcing_old_format():
        world.deploy()
    world.round()
    report_old_release(world)
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    return world


def report_old_release(world: World) -> None:
    """Publish a current report in which athens runs 0.6.0."""
    report = from_payload(
        Report, read_unverified(world.files(REPORT)["report.json"], DocumentKind.REPORT).payload
    )
    old = replace(report, client="0.6.0", issued=world.now)
    world.send(REPORT, {"report.json": sign_document(old, [world.installed("athens").sign()])})


def test_a_deploy_that_a_node_could_not_read_is_not_published(world: World) -> None:
    result = world.deploy()
    assert result.held is not None and result.held.refused
    assert "athens runs 0.6.0" in result.held.message
    assert result.seq == 1 and not result.pushed
    world.pass_time(2 * DAY)
    assert world.deploy().seq == 2, "who was silent for a day holds up nobody"


def test_upgrading_the_node_releases_the_deploy(world: World) -> None:
    world.pull("athens", world.pass_time(DAY))
    assert world.deploy().held is None, "athens reported that it runs the new one"
    assert b"code.example.org" in world.joined()["nodes/athens/declaration.json"]


def test_a_paused_node_is_not_waited_for(world: World) -> None:
    for until, is_held in (("2020-01-01", True), ("2030-01-01", False)):
        world.edit("nodes/athens.yaml", ["state"], {"paused": {"reason": "old", "until": until}})
        world.commit_push()
        result = world.deploy()
        assert (result.held is not None, not result.pushed) == (is_held, is_held)


def test_deploy_is_only_renewed_until_the_machine_is_replaced(world: World) -> None:
    before = world.deployed()
    world.pass_time(DAY)
    report_old_release(world)
    assert world.deploy().held is not None
    assert {path for path, blob in world.deployed().items() if blob != before[path]} == set(SIGNED_PATHS)

    shutil.rmtree(world.root("athens"))
    world.enrol("athens")
    world.edit("nodes/athens.yaml", ["keys", "epoch"], 2)
    world.commit_push("another machine")
    result = world.deploy()
    assert (result.held, result.refusals) == (None, ()), "what the one before reported counts no more"


def test_operators_renew_their_approval_while_a_node_is_waited_for(tmp_path: Path) -> None:
    with announcing_old_format():
        world = create_approved_world(tmp_path)
    world.round()
    push_web_name(world)
    now = world.pass_time(DAY)
    report_old_release(world)
    before, commit = world.deployed()["record.json"], deployed_approval(world).source.commit
    approve(world, ADA, BOB, renew=True)
    result = world.deploy()
    assert deployed_approval(world).expires == now + APPROVAL_LIFE
    assert result.held is not None and "athens runs 0.6.0" in result.held.message
    with pytest.raises(UnsignableError):
        approve(world, ADA, BOB)
    world.deploy()
    assert (world.deployed()["record.json"], deployed_approval(world).source.commit) == (before, commit)


def test_unreadable_mailbox_holds_changes_but_allows_renewal(world: World) -> None:
    world.edit("mesh.yaml", ["mailbox"], f"file://{world.folder}/elsewhere.git")
    world.commit_push()
    before = world.deployed()["record.json"]
    result = world.deploy(world.pass_time(DAY))
    assert result.held is not None and result.held.refused and "cannot be read" in result.held.message
    assert (result.seq, world.deployed()["record.json"]) == (2, before)
