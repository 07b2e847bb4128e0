"""The node acknowledgements that `gitmesh approve --wait` waits for."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.deploy.remote_state import Origin
from gitmesh.deploy.reports import Acknowledgements, fetch_acknowledgements
from gitmesh.trust.document_bytes import from_payload, sign_document
from gitmesh.trust.documents import Report
from gitmesh.trust.envelope import DocumentKind, read_unverified
from tests.deploy.operators import (
    ADA,
    BOB,
    approve,
    create_approved_world,
    deployed_approval,
    pending_approval,
)
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

REPORT = "refs/gitmesh/report/athens"


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A mesh whose nodes reported deploy 2, with an approved but unpublished change."""
    world = create_approved_world(tmp_path)
    world.round()
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    approve(world, ADA, BOB)
    return world


def acknowledgements(world: World, since: int = 0) -> Acknowledgements:
    return fetch_acknowledgements(
        Origin(world.folder / "listener.git", world.origin, world.now), pending_approval(world), since
    )


def rewrite_report(world: World, **said: Any) -> None:
    """Change fields of athens' report and sign it again."""
    blob = world.files(REPORT)["report.json"]
    report = from_payload(Report, read_unverified(blob, DocumentKind.REPORT).payload)
    changed = replace(report, **said)
    world.send(REPORT, {"report.json": sign_document(changed, [world.installed("athens").sign()])})


@pytest.mark.rule("S5")
def test_row_05_a_host_that_shows_nodes_the_old_deploy_is_noticed(world: World) -> None:
    assert acknowledgements(world) == Acknowledgements(0, {}), "it is not published"
    world.deploy()
    world.pull("delphi")
    world.pull("sparta")
    assert acknowledgements(world) == Acknowledgements(3, {"athens": "last accepted deploy 2"})
    world.pull("athens")
    assert acknowledgements(world) == Acknowledgements(3, {})


@pytest.mark.rule("S5")
def test_renewal_does_not_restart_the_wait(world: World) -> None:
    world.deploy()
    world.round()
    first = acknowledgements(world)
    world.deploy(world.pass_time(DAY))
    assert acknowledgements(world, first.seq) == Acknowledgements(3, {})
    assert set(acknowledgements(world).missing) == {"athens", "delphi", "sparta"}


@pytest.mark.rule("S10")
def test_row_10_report_of_another_deploy_is_no_acknowledgement(world: World) -> None:
    world.deploy()
    world.round()
    rewrite_report(world, deploy_sha256="0" * 64)
    assert "two different histories" in acknowledgements(world).missing["athens"]
    rewrite_report(world, deploy_seq=9)
    assert "accepted deploy 9, which is not visible" in acknowledgements(world).missing["athens"]
    rewrite_report(world, deploy_seq=2, stale="rollback: deploy")
    assert "rejects the deploy it now receives: rollback: deploy" in acknowledgements(world).missing["athens"]


@pytest.mark.rule("G10")
def test_invalid_report_is_no_acknowledgement(world: World) -> None:
    world.deploy()
    world.round()
    blob = world.files(REPORT)["report.json"]
    for files in (
        {"report.json": b"{}"},
        {"report.json": world.files("refs/gitmesh/report/delphi")["report.json"]},
    ):
        world.send(REPORT, files)
        assert acknowledgements(world).missing == {"athens": "sent a report that fails verification"}
    world.send(REPORT, None)
    assert acknowledgements(world).missing == {"athens": "has not reported yet"}
    world.send(REPORT, {"report.json": blob})
    assert acknowledgements(world).missing == {}


@pytest.mark.rule("G14")
def test_a_revoked_node_is_not_waited_for(world: World) -> None:
    world.write("nodes/sparta.yaml", f"{(world.mesh / 'nodes/sparta.yaml').read_text()}state: revoked\n")
    world.commit_push("sparta is revoked")
    approve(world, ADA, BOB, anew=True)
    world.deploy()
    world.pull("delphi")
    world.pull("athens")
    assert deployed_approval(world) == pending_approval(world)
    assert acknowledgements(world).missing == {}
