"""`gitmesh audit` reproduces deploys from their commits and lists the files that differ."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.deploy.audit import AuditResult, audit
from gitmesh.deploy.remote_state import Origin
from gitmesh.repo.git.objects import read_files, write_commit
from gitmesh.repo.git.transport import RepoError, Update, init_bare, push
from gitmesh.trust import canonical
from gitmesh.trust.document_bytes import from_payload, payload_of, sign_document
from gitmesh.trust.documents import WHOLE_REF, Deploy
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError, VerificationReason
from tests.deploy.operators import ADA, BOB, approve, create_approved_world, deployed_approval, update_digests
from tests.world import DAY, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def run_audit(world: World, number: int = 0) -> AuditResult:
    return audit(Origin(world.folder / "auditor.git", world.origin, world.now), number)


def push_web_name(world: World, name: str) -> str:
    """Change gitea's public name on main, and return the commit."""
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], name)
    return world.commit_push(name)


def forge(world: World, changed: dict[str, bytes]) -> None:
    """Publish changed files with matching digests, signed by the controller key."""
    files = {**world.deployed(), **changed}
    shards = update_digests(files)
    before = deployed_approval(world)
    old = canonical.digest(canonical.encode(payload_of(before)))
    record = canonical.digest(files["record.json"])
    approval = replace(before, seq=before.seq + 1, prev=old, record_sha256=record, shards=shards)
    deploy = from_payload(Deploy, read_unverified(files["deploy.json"], DocumentKind.DEPLOY).payload)
    deploy = replace(
        deploy,
        seq=deploy.seq + 1,
        prev=canonical.digest(canonical.encode(payload_of(deploy))),
        approval_seq=approval.seq,
        approval_sha256=canonical.digest(canonical.encode(payload_of(approval))),
    )
    key = world.controller().key
    files |= {"approval.json": sign_document(approval, [key]), "deploy.json": sign_document(deploy, [key])}
    force_push_deploy(world, files, world.refs()[WHOLE_REF])


def force_push_deploy(world: World, files: dict[str, bytes], *parents: str) -> None:
    cache = world.folder / "forger.git"
    init_bare(cache)
    git(cache, "fetch", "-q", world.origin, f"+{WHOLE_REF}:{WHOLE_REF}")
    commit = write_commit(cache, files, parents, message="forged", when=world.now, author="forger")
    push(cache, world.origin, [Update(WHOLE_REF, commit, force=True)])


@pytest.mark.rule("B22", "F1")
def test_every_deploy_is_reproduced_exactly(tmp_path: Path) -> None:
    world = World.begin(tmp_path, enrolled=("delphi", "sparta"))
    world.deploy()
    world.enrol("athens")
    world.commit_push("athens enrols")
    world.deploy()
    commit = push_web_name(world, "code.example.org")
    world.deploy()
    world.write("assignments/athens/gitea.yaml", "values: {}\n")
    world.commit_push("broken")
    assert world.deploy(world.pass_time(DAY)).seq == 4
    for number in range(1, 5):
        found = run_audit(world, number)
        assert (found.differs, found.own_record, found.head.deploy.seq) == ((), False, number)
    found = run_audit(world)
    assert (found.head.deploy.seq, found.head.approval.source.commit) == (4, commit)


@pytest.mark.rule("F1", "F3")
def test_audit_reports_the_signing_operators(tmp_path: Path) -> None:
    world = create_approved_world(tmp_path)
    push_web_name(world, "code.example.org")
    approve(world, BOB, ADA)
    world.deploy()
    world.deploy(world.pass_time(DAY))
    for number in (1, 2, 3, 4):
        found = run_audit(world, number)
        assert found.differs == ()
        assert found.head.trusted.root.version == (1 if number == 1 else 2)
    assert set(found.signers) == {ADA.public, BOB.public}


@pytest.mark.rule("F1", "S11")
def test_row_11_forged_declaration_is_reported(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    declaration = json.loads(world.deployed()["nodes/athens/declaration.json"])
    declaration["assignments"] = {}
    forge(world, {"nodes/athens/declaration.json": canonical.encode(declaration)})
    assert run_audit(world).differs == (
        "nodes/athens/declaration.json", "nodes/athens/slice.json", "shards/0.json",
    )  # fmt: skip
    assert run_audit(world, 1).differs == ()


def test_added_file_is_reported(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    force_push_deploy(world, {**world.deployed(), "nodes/athens/more.json": b"{}"})
    assert run_audit(world).differs == ("nodes/athens/more.json",)


@pytest.mark.rule("S33")
def test_row_33_a_rewritten_history_of_the_branch_is_refused(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    first = world.refs()[WHOLE_REF]
    push_web_name(world, "code.example.org")
    world.deploy()
    push_web_name(world, "git.example.net")
    world.deploy()
    force_push_deploy(world, world.deployed(), first)
    with pytest.raises(VerificationError) as refused:
        run_audit(world)
    assert refused.value.why is VerificationReason.DIGEST


@pytest.mark.rule("S33")
def test_row_33_rewritten_main_keeps_the_approval_but_fails_audit(tmp_path: Path) -> None:
    world = create_approved_world(tmp_path)
    world.round()
    before = deployed_approval(world)
    git(world.mesh, "commit", "-q", "--amend", "-m", "another history")
    git(world.mesh, "push", "-q", "-f", "origin", "main")
    git(world.bare, "reflog", "expire", "--expire=now", "--all")
    git(world.bare, "gc", "-q", "--prune=now")
    result = world.deploy(world.pass_time(DAY))
    assert result.held is not None and not result.held.refused
    assert deployed_approval(world) == before
    assert {each.stale for each in world.round().values()} == {""}
    with pytest.raises(RepoError) as gone:
        run_audit(world)
    assert "is no longer on main" in gone.value.message


def test_truncated_history_uses_the_deploys_own_record(tmp_path: Path) -> None:
    """Earlier releases kept only the most recent deploys."""
    world = World.begin(tmp_path)
    for _ in range(4):
        world.deploy(world.pass_time(DAY))
    force_push_deploy(world, world.deployed())
    git(world.bare, "update-ref", "refs/heads/deploy", WHOLE_REF)
    world.deploy(world.pass_time(DAY))
    assert run_audit(world, 5).own_record is False
    found = run_audit(world, 4)
    assert (found.differs, found.own_record) == ((), True)
    with pytest.raises(RepoError) as gone:
        run_audit(world, 3)
    assert "deploy 3 is not on the deploy branch, whose oldest deploy is 4" in gone.value.message


def test_before_the_first_deploy_there_is_nothing_to_audit(tmp_path: Path) -> None:
    with pytest.raises(RepoError):
        run_audit(World.begin(tmp_path))


@pytest.mark.rule("F1")
def test_audit_rejects_a_deploy_signed_by_another_key(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    files = read_files(world.bare, world.refs()[WHOLE_REF])
    deploy = from_payload(Deploy, read_unverified(files["deploy.json"], DocumentKind.DEPLOY).payload)
    force_push_deploy(world, {**files, "deploy.json": sign_document(deploy, [ADA])})
    with pytest.raises(VerificationError) as refused:
        run_audit(world)
    assert refused.value.why is VerificationReason.SIGNATURE
