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
from tests.deploy.operators import ADA, BOB, approve, governed, rebound, standing
from tests.world import DAY, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def audited(world: World, number: int = 0) -> AuditResult:
    return audit(Origin(world.folder / "auditor.git", world.origin, world.now), number)


def rename(world: World, name: str) -> str:
    """Change gitea's public name on main, and return the commit."""
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], name)
    return world.commit_push(name)


def forge(world: World, changed: dict[str, bytes]) -> None:
    """Publish changed files with matching digests, signed by the controller key."""
    files = {**world.deployed(), **changed}
    shards = rebound(files)
    before = standing(world)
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
    send(world, files, world.refs()[WHOLE_REF])


def send(world: World, files: dict[str, bytes], *parents: str) -> None:
    cache = world.folder / "forger.git"
    init_bare(cache)
    git(cache, "fetch", "-q", world.origin, f"+{WHOLE_REF}:{WHOLE_REF}")
    commit = write_commit(cache, files, parents, "forged", world.now, "forger")
    push(cache, world.origin, [Update(WHOLE_REF, commit, force=True)])


@pytest.mark.rule("B22", "F1")
def test_every_kept_deploy_is_made_again_byte_by_byte(tmp_path: Path) -> None:
    world = World.begin(tmp_path, enrolled=("delphi", "sparta"))
    world.deploy()
    world.enrol("athens")
    world.commit_push("athens enrols")
    world.deploy()
    commit = rename(world, "code.example.org")
    world.deploy()
    world.write("assignments/athens/gitea.yaml", "values: {}\n")
    world.commit_push("broken")
    assert world.deploy(world.pass_time(DAY)).seq == 4
    for number in range(1, 5):
        found = audited(world, number)
        assert (found.differs, found.own_record, found.head.deploy.seq) == ((), False, number)
    found = audited(world)
    assert (found.head.deploy.seq, found.head.approval.source.commit) == (4, commit)


@pytest.mark.rule("F1", "F3")
def test_what_operators_approved_is_made_again_and_says_who_signed(tmp_path: Path) -> None:
    world = governed(tmp_path)
    rename(world, "code.example.org")
    approve(world, BOB, ADA)
    world.deploy()
    world.deploy(world.pass_time(DAY))
    for number in (1, 2, 3, 4):
        found = audited(world, number)
        assert found.differs == ()
        assert found.head.trusted.root.version == (1 if number == 1 else 2)
    assert set(found.signers) == {ADA.public, BOB.public}


@pytest.mark.rule("F1", "S11")
def test_row_11_a_declaration_that_the_controller_made_up_is_named(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    declaration = json.loads(world.deployed()["nodes/athens/declaration.json"])
    declaration["assignments"] = {}
    forge(world, {"nodes/athens/declaration.json": canonical.encode(declaration)})
    assert audited(world).differs == (
        "nodes/athens/declaration.json", "nodes/athens/slice.json", "shards/0.json",
    )  # fmt: skip
    assert audited(world, 1).differs == ()


def test_a_file_that_joined_is_named(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    send(world, {**world.deployed(), "nodes/athens/more.json": b"{}"})
    assert audited(world).differs == ("nodes/athens/more.json",)


@pytest.mark.rule("S33")
def test_row_33_a_rewritten_history_of_the_branch_is_refused(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    first = world.refs()[WHOLE_REF]
    rename(world, "code.example.org")
    world.deploy()
    rename(world, "git.example.net")
    world.deploy()
    send(world, world.deployed(), first)
    with pytest.raises(VerificationError) as refused:
        audited(world)
    assert refused.value.why is VerificationReason.DIGEST


@pytest.mark.rule("S33")
def test_row_33_a_rewritten_main_changes_no_approval_and_an_audit_says_so(tmp_path: Path) -> None:
    world = governed(tmp_path)
    world.round()
    before = standing(world)
    git(world.mesh, "commit", "-q", "--amend", "-m", "another history")
    git(world.mesh, "push", "-q", "-f", "origin", "main")
    git(world.bare, "reflog", "expire", "--expire=now", "--all")
    git(world.bare, "gc", "-q", "--prune=now")
    done = world.deploy(world.pass_time(DAY))
    assert done.held is not None and not done.held.refused
    assert standing(world) == before
    assert {each.stale for each in world.round().values()} == {""}
    with pytest.raises(RepoError) as gone:
        audited(world)
    assert "is no longer on main" in gone.value.message


def test_where_history_is_cut_its_own_record_is_used_and_it_is_said(tmp_path: Path) -> None:
    """Earlier releases kept only the most recent deploys."""
    world = World.begin(tmp_path)
    for _ in range(4):
        world.deploy(world.pass_time(DAY))
    send(world, world.deployed())
    git(world.bare, "update-ref", "refs/heads/deploy", WHOLE_REF)
    world.deploy(world.pass_time(DAY))
    assert audited(world, 5).own_record is False
    found = audited(world, 4)
    assert (found.differs, found.own_record) == ((), True)
    with pytest.raises(RepoError) as gone:
        audited(world, 3)
    assert "deploy 3 is not on the deploy branch, whose oldest deploy is 4" in gone.value.message


def test_before_the_first_deploy_there_is_nothing_to_audit(tmp_path: Path) -> None:
    with pytest.raises(RepoError):
        audited(World.begin(tmp_path))


@pytest.mark.rule("F1")
def test_a_deploy_that_another_key_signed_does_not_count(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    files = read_files(world.bare, world.refs()[WHOLE_REF])
    deploy = from_payload(Deploy, read_unverified(files["deploy.json"], DocumentKind.DEPLOY).payload)
    send(world, {**files, "deploy.json": sign_document(deploy, [ADA])})
    with pytest.raises(VerificationError) as refused:
        audited(world)
    assert refused.value.why is VerificationReason.SIGNATURE
