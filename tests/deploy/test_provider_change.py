"""A consumer leaves its old provider once its node reports that the new one works."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.record import Orphan, Record, from_json
from gitmesh.deploy.audit import audit
from gitmesh.deploy.remote_state import Origin
from gitmesh.repo.load.last_record import last_record
from gitmesh.trust import canonical
from gitmesh.trust.document_bytes import from_payload, sign_document
from gitmesh.trust.documents import Deploy, Report
from gitmesh.trust.envelope import DocumentKind, read_unverified
from tests.deploy.operators import ADA, BOB, appoint_approvers, approve
from tests.world import DAY, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

DATABASE = "gitea@athens.database"
OLD = Orphan(
    "resource", "gitea@athens", "database", "sparta", "postgres@sparta", "postgres-database", "gitea_athens"
)


def push_pin(world: World, provider: str, more: str = "") -> None:
    said = f"pins: {{database: {provider}}}\nvalues: {{web.name: git.example.org}}\n{more}"
    world.write("assignments/athens/gitea.yaml", said)
    world.commit_push(f"gitea uses {provider}")


def pull_and_report(world: World, node: str, works: bool = True) -> None:
    """Pull on `node`. If `works`, rewrite its report so that gitea is running."""
    world.pull(node)
    ref = f"refs/gitmesh/report/{node}"
    said = from_payload(Report, read_unverified(world.files(ref)["report.json"], DocumentKind.REPORT).payload)
    assert said.waiting, "it waits for databases that nobody plays here"
    if works:
        said = replace(said, waiting=(), failed=(), stands=None, runs=("gitea@athens",))
        world.send(ref, {"report.json": sign_document(said, [world.installed(node).sign()])})


def record(world: World) -> Record:
    return from_json(canonical.decode(world.deployed()["record.json"]))


def confirmed(world: World) -> tuple[str, ...] | None:
    blob = world.deployed()["deploy.json"]
    return from_payload(Deploy, read_unverified(blob, DocumentKind.DEPLOY).payload).confirmed


def audit_all_deploys(world: World) -> None:
    for seq in range(1, world.deploy().seq + 1):
        found = audit(Origin(world.folder / "auditor.git", world.origin, world.now), seq)
        assert (found.differs, found.own_record) == ((), False), seq


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A mesh in which gitea's database moved from sparta to delphi."""
    world = World.begin(tmp_path)
    world.write("assignments/delphi/postgres.yaml", "")
    world.commit_push()
    assert world.deploy().refusals == ()
    push_pin(world, "postgres@delphi", "moved: {data: true}\n")
    assert world.deploy().refusals == ()
    return world


@pytest.mark.rule("D9", "B21")
def test_confirmed_move_orphans_the_old_database(world: World) -> None:
    assert record(world).of("gitea@athens").leaving == {"database": "postgres@sparta"}
    pull_and_report(world, "athens", works=False)
    assert (world.deploy().pushed, confirmed(world)) == ((), None), "it waits for its login still"

    pull_and_report(world, "athens")
    assert (world.deploy().seq, confirmed(world)) == (3, (DATABASE,))
    # An operator's clone sees the confirmation after a fetch.
    git(world.mesh, "fetch", "-q")
    assert last_record(world.mesh)[0].orphans == {"o1": OLD}

    assert world.deploy().seq == 4
    assert (record(world).orphans, confirmed(world)) == ({"o1": OLD}, None)
    left = canonical.decode(world.joined()["nodes/sparta/slice.json"])["left"]["gitea@athens"]
    assert left["moved"] is True, "sparta does not wait until gitea stops"
    assert world.deploy().pushed == ()

    world.write("assignments/delphi/postgres.yaml", "holds: [mesh-store]\n")
    (world.mesh / "assignments/sparta/postgres.yaml").unlink()
    world.edit("mesh.yaml", ["allow"], {"drop": ["sparta"]})
    world.write("purges.yaml", "[o1]\n")
    world.commit_push("nobody uses PostgreSQL on sparta any more")
    assert world.deploy().refusals == ()
    assert set(record(world).purging) == {"o1"}
    audit_all_deploys(world)


@pytest.mark.rule("D9")
def test_confirmation_does_not_apply_to_the_next_provider(world: World) -> None:
    pull_and_report(world, "athens")
    world.deploy()
    push_pin(world, "postgres@sparta")
    assert world.deploy().refusals == ()
    assert record(world).of("gitea@athens").leaving == {"database": "postgres@delphi"}
    audit_all_deploys(world)


@pytest.mark.rule("D9", "G5")
def test_confirmation_survives_an_invalid_main(world: World) -> None:
    pull_and_report(world, "athens")
    world.write("assignments/athens/nothing.yaml", "")
    world.commit_push("broken")
    for seq in (3, 4):
        result = world.deploy(world.pass_time(DAY))
        assert (bool(result.refusals), result.seq, confirmed(world)) == (True, seq, (DATABASE,))
        assert record(world).of("gitea@athens").leaving
    (world.mesh / "assignments/athens/nothing.yaml").unlink()
    world.commit_push("mended")
    world.deploy()
    assert record(world).orphans == {"o1": OLD}
    audit_all_deploys(world)


@pytest.mark.rule("D9", "F3")
def test_operators_and_controller_use_the_same_confirmations(world: World) -> None:
    appoint_approvers(world)
    approve(world, ADA, BOB)
    assert world.deploy().held is None
    pull_and_report(world, "athens")
    # No confirmation is added while an approval is pending, or signers would see different content.
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "git.example.net")
    world.commit_push()
    approve(world, ADA)
    world.deploy()
    assert confirmed(world) is None
    approve(world, BOB)
    assert world.deploy().held is None
    assert record(world).of("gitea@athens").leaving

    pull_and_report(world, "athens")
    world.deploy()
    assert confirmed(world) == (DATABASE,)
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    approve(world, ADA, BOB)
    result = world.deploy()
    assert (result.refusals, result.held) == ((), None)
    assert record(world).orphans == {"o1": OLD}
    audit_all_deploys(world)
