"""With operator approval, the controller publishes only signed content."""

from __future__ import annotations

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.core.model.refusal import Code
from gitmesh.deploy.agenda import UnresolvedMainError, UnsignableError
from gitmesh.deploy.approve import AlreadyApprovedError
from gitmesh.deploy.content import unsigned_files
from gitmesh.deploy.pending import APPROVAL_LIFE, APPROVAL_REF, WARN_BEFORE, PendingApproval, push_pending
from gitmesh.repo.git.transport import PushRaceError
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SigningKey
from tests.deploy.operators import (
    ADA,
    BOB,
    EVE,
    always_confirm,
    appoint_approvers,
    approve,
    deployed_approval,
    operator,
    pending_approval,
    publish,
    push_web_name,
    renew_root,
)
from tests.world import DAY, NODES, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

PUT = "gitmesh.deploy.approve.push_pending"


# --- Signing and publishing ---


@pytest.mark.smoke
@pytest.mark.rule("F1", "F3")
def test_main_is_not_published_below_the_threshold(world: World) -> None:
    commit = push_web_name(world)
    before = unsigned_files(world.deployed())
    result = world.deploy(world.pass_time(DAY))
    assert result.held is not None and not result.held.refused
    assert result.held.message == f"commit {commit[:12]} on main is waiting for operator approval"
    first = approve(world, ADA)
    assert (first.complete, first.signatures_needed) == (False, 1)
    result = world.deploy(world.pass_time(DAY))
    assert result.held is not None and "needs 1 more" in result.held.message
    assert unsigned_files(world.deployed()) == before
    assert approve(world, BOB).complete
    result = world.deploy()
    assert (result.held, result.seq) == (None, 5)
    assert deployed_approval(world).source.commit == commit
    assert b"code.example.org" in world.deployed()["nodes/athens/declaration.json"]
    assert {node: pulled.stale for node, pulled in world.round().items()} == dict.fromkeys(NODES, "")
    result = world.deploy()
    assert (result.held, result.pushed) == (None, ())


@pytest.mark.rule("F1")
def test_first_deploy_needs_operator_approval(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    appoint_approvers(world)
    result = world.deploy()
    assert (result.seq, result.pushed) == (0, ()) and result.held is not None
    approve(world, ADA, EVE)
    assert world.deploy().seq == 1
    assert deployed_approval(world).prev == ""
    assert {each.stale for each in world.round().values()} == {""}


@pytest.mark.rule("F1")
def test_renewal_changes_only_the_deploy_document(world: World) -> None:
    before = world.deployed()
    assert world.deploy(world.pass_time(DAY)).seq == 3
    now = world.deployed()
    assert {path for path in now if now[path] != before.get(path)} == {"deploy.json"}
    assert set(now) == set(before)
    assert world.pull("athens").seq == 3


def test_main_that_cannot_be_composed_is_not_signed(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    push_web_name(world)
    monkeypatch.setattr("gitmesh.deploy.slices.build_slices", lambda *_: 1 / 0)
    with pytest.raises(UnresolvedMainError) as refused:
        approve(world, ADA)
    result = world.deploy(world.pass_time(DAY))
    assert [each.code for each in (*refused.value.refusals, *result.refusals)] == [Code.INTERNAL_ERROR] * 2
    assert result.seq == 3


@pytest.mark.rule("G5")
def test_invalid_main_is_not_signed_but_the_deploy_is_renewed(world: World) -> None:
    world.write("assignments/athens/gitea.yaml", "values: {}\n")
    world.commit_push("broken")
    with pytest.raises(UnresolvedMainError) as refused:
        approve(world, ADA)
    assert [each.code for each in refused.value.refusals] == [Code.VALUE_MISSING]
    assert world.files(APPROVAL_REF)["approval.json"] == world.deployed()["approval.json"]
    result = world.deploy(world.pass_time(DAY))
    assert result.seq == 3 and [each.code for each in result.refusals] == [Code.VALUE_MISSING]


def test_current_approval_is_signed_again_only_to_renew_it(world: World) -> None:
    with pytest.raises(AlreadyApprovedError) as nothing:
        approve(world, ADA)
    assert nothing.value.standing.approval == deployed_approval(world)
    push_web_name(world)
    now = world.pass_time(APPROVAL_LIFE - WARN_BEFORE - 1)
    assert world.deploy(now).expires > now + WARN_BEFORE
    assert approve(world, ADA, BOB, renew=True).complete
    before = unsigned_files(world.deployed())
    result = world.deploy(world.pass_time(2))
    assert unsigned_files(world.deployed()) == before, "main is not read for it"
    assert (deployed_approval(world).seq, result.expires) == (3, now + APPROVAL_LIFE)
    assert result.held is not None and not result.held.refused and "operator approval" in result.held.message
    assert world.pull("athens").stale == ""


@pytest.mark.rule("S35")
def test_renewal_discards_pending_signatures_only_on_request(world: World) -> None:
    commit = push_web_name(world)
    approve(world, ADA)
    before = world.files(APPROVAL_REF)
    for key in (ADA, BOB):
        with pytest.raises(UnsignableError) as refused:
            approve(world, key, renew=True)
        assert "has 1 of 2 signatures" in refused.value.message and "--anew" in refused.value.message
    assert world.files(APPROVAL_REF) == before
    assert approve(world, BOB).complete, "Ada's signature counts"
    assert world.deploy().held is None and deployed_approval(world).source.commit == commit
    # With `anew`, operators discard the pending change and renew the current approval.
    push_web_name(world, "git.example.net")
    approve(world, ADA)
    approve(world, BOB, renew=True, anew=True)
    assert approve(world, EVE, renew=True).complete
    world.deploy()
    assert deployed_approval(world).source.commit == commit and deployed_approval(world).seq == 5


@pytest.mark.rule("S5")
def test_row_05_expired_approval_is_not_deployed(world: World) -> None:
    world.round()
    world.pass_time(APPROVAL_LIFE - DAY)
    result = world.deploy()
    assert result.seq == 3 and result.expires < world.now + WARN_BEFORE
    result = world.deploy(world.pass_time(DAY))
    assert result.held is not None and result.held.refused and "expired" in result.held.message
    assert (result.seq, result.pushed) == (3, ())
    assert "expired" in world.pull("athens").stale
    approve(world, BOB, EVE, renew=True)
    assert world.deploy().seq == 4
    assert world.pull("athens").stale == ""


# --- Several operators ---


@pytest.mark.rule("F3")
def test_signing_twice_counts_once(world: World) -> None:
    push_web_name(world)
    approve(world, ADA)
    before = world.refs()
    again = approve(world, ADA)
    assert not again.complete and world.refs() == before
    assert world.deploy(world.pass_time(DAY)).held is not None
    assert deployed_approval(world).seq == 2


@pytest.mark.rule("F3")
def test_unknown_key_cannot_sign(world: World) -> None:
    push_web_name(world)
    with pytest.raises(UnsignableError) as refused:
        approve(world, SigningKey(b"x" * 32))
    assert "does not list" in refused.value.message


def test_approve_fails_if_merging_approves(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    with pytest.raises(UnsignableError) as refused:
        approve(world, ADA)
    assert "approves changes by merging" in refused.value.message


@pytest.mark.rule("F3", "S35")
def test_row_35_approval_that_differs_from_its_commit_is_rejected(world: World) -> None:
    push_web_name(world)
    approve(world, ADA)
    forged = replace(pending_approval(world), record_sha256="0" * 64)
    world.send(APPROVAL_REF, {"approval.json": sign_document(forged, [ADA])})
    with pytest.raises(UnsignableError) as refused:
        approve(world, BOB)
    assert "does not match what commit" in refused.value.message
    # Even with two signatures the controller does not publish it.
    world.send(APPROVAL_REF, {"approval.json": sign_document(forged, [ADA, EVE])})
    result = world.deploy(world.pass_time(DAY))
    assert result.held is not None and result.held.refused
    assert deployed_approval(world).seq == 2


@pytest.mark.rule("S35")
def test_main_can_advance_while_signatures_are_pending(world: World) -> None:
    first = push_web_name(world)
    approve(world, ADA)
    second = push_web_name(world, "git.example.net")
    waits = operator(world, BOB).approve(always_confirm)
    assert [(each.approval.source.commit, each.signatures_needed) for each in waits] == [
        (first, 0),
        (second, 1),
    ]
    result = world.deploy()
    assert deployed_approval(world).source.commit == first, (
        "what enough signed is published, whatever came after it"
    )
    assert result.held is not None and "needs 1 more" in result.held.message
    assert world.pull("athens").stale == ""
    assert approve(world, EVE).complete
    assert world.deploy().held is None
    assert deployed_approval(world).source.commit == second
    assert {each.stale for each in world.round().values()} == {""}


@pytest.mark.rule("S35")
def test_complete_approvals_are_published_in_order(world: World) -> None:
    push_web_name(world)
    approve(world, ADA)
    second = push_web_name(world, "git.example.net")
    approve(world, BOB, EVE)
    before = deployed_approval(world).seq
    assert world.deploy().held is None
    assert (deployed_approval(world).source.commit, deployed_approval(world).seq) == (second, before + 2)
    assert world.pull("athens").stale == ""


@pytest.mark.rule("S35")
def test_sole_signer_replaces_their_pending_approval(world: World) -> None:
    push_web_name(world)
    approve(world, ADA)
    second = push_web_name(world, "git.example.net")
    (waits,) = operator(world, ADA).approve(always_confirm)
    assert waits.approval.source.commit == second
    assert [each.approval.source.commit for each in operator(world, BOB).approve(always_confirm)] == [second]


@pytest.mark.rule("S35")
def test_commit_without_effect_needs_no_approval(world: World) -> None:
    (world.mesh / "README.md").write_text("# More words\n")
    world.commit_push("words")
    with pytest.raises(AlreadyApprovedError):
        approve(world, ADA)
    assert world.deploy(world.pass_time(DAY)).held is None


@pytest.mark.rule("S35")
@pytest.mark.parametrize("by_name", [True, False])
def test_row_35_reverted_change_is_not_published(world: World, by_name: bool) -> None:
    push_web_name(world)
    approve(world, ADA, BOB)
    if by_name:
        git(world.mesh, "revert", "--no-edit", "HEAD")
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "git.example.net")
    else:
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "git.example.org")
    world.commit_push("another way")
    before = unsigned_files(world.deployed())
    result = world.deploy(world.pass_time(DAY))
    assert unsigned_files(world.deployed()) == before
    assert (result.held is not None) == by_name
    if by_name:
        waits = operator(world, EVE).approve(always_confirm)
        assert [each.approval.source.commit for each in waits] == [git(world.mesh, "rev-parse", "HEAD")]
    else:
        with pytest.raises(AlreadyApprovedError):
            approve(world, EVE)


@pytest.mark.rule("S35")
def test_row_35_anew_discards_pending_approvals(world: World) -> None:
    push_web_name(world)
    first = approve(world, ADA, BOB)
    commit = push_web_name(world, "git.example.net")
    anew = approve(world, EVE, BOB, anew=True)
    assert anew.approval.seq == first.approval.seq + 1, "a number is signed for one content only"
    assert world.deploy().held is None
    assert deployed_approval(world).source.commit == commit
    assert world.pull("athens").stale == ""


@pytest.mark.rule("S35")
def test_row_35_replayed_or_invalid_approval_is_ignored(world: World) -> None:
    older = world.files(APPROVAL_REF)
    push_web_name(world)
    approve(world, ADA, BOB)
    world.deploy()
    world.send(APPROVAL_REF, older)
    assert world.deploy().held is None
    push_web_name(world, "git.example.net")
    approve(world, BOB, EVE)
    assert world.deploy().held is None
    for rubbish in (
        {"approval.json": b"{}"},
        {"else": b""},
        {"approval.json": sign_document(deployed_approval(world), [])},
    ):
        world.send(APPROVAL_REF, rubbish)
        assert world.deploy().held is None, "whoever can write to origin freezes nothing by it"


@pytest.mark.rule("S35")
def test_row_35_concurrent_signatures_are_both_kept(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    commit = push_web_name(world)
    both, lost = threading.Barrier(2), list[PushRaceError]()

    def together(*arguments: Any) -> None:
        with contextlib.suppress(threading.BrokenBarrierError):
            both.wait(60)
        try:
            push_pending(*arguments)
        except PushRaceError as rejected:
            lost.append(rejected)
            both.abort()
            raise

    monkeypatch.setattr(PUT, together)

    def one(key: SigningKey) -> PendingApproval:
        return operator(world, key).approve(always_confirm)[-1]

    with ThreadPoolExecutor(2) as pool:
        signatures = list(pool.map(one, (ADA, EVE)))
    assert len(lost) == 1
    assert sorted(len(each.signers) for each in signatures) == [1, 2]
    assert pending_approval(world).source.commit == commit
    assert world.deploy().held is None
    assert deployed_approval(world).seq == 3


@pytest.mark.rule("S35")
def test_row_35_signing_fails_if_main_changed_during_review(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    push_web_name(world)

    def overtaken(*arguments: Any) -> None:
        monkeypatch.setattr(PUT, push_pending)
        push_web_name(world, "git.example.net")
        approve(world, BOB)
        push_pending(*arguments)

    monkeypatch.setattr(PUT, overtaken)
    with pytest.raises(UnsignableError) as refused:
        approve(world, ADA)
    assert "changed while you were reviewing" in refused.value.message


@pytest.mark.rule("F3")
def test_approve_rejects_a_rolled_back_origin(world: World) -> None:
    older = world.deployed()
    push_web_name(world)
    approve(world, ADA, BOB)
    world.deploy()
    push_web_name(world, "git.example.net")
    approve(world, ADA)
    publish(world, older)
    with pytest.raises(VerificationError) as refused:
        approve(world, ADA, anew=True)
    assert refused.value.why is VerificationReason.ROLLBACK


# --- Changing approvers ---


@pytest.mark.rule("S15")
def test_row_15_new_root_is_published_after_its_approvers_sign(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    world.round()
    appoint_approvers(world)
    result = world.deploy(world.pass_time(DAY))
    assert result.held is not None and "operator approval" in result.held.message
    assert result.seq == 2 and "trust/2.root.json" not in world.deployed(), (
        "renewed under the root that stands"
    )
    assert {each.stale for each in world.round().values()} == {""}
    approve(world, ADA, BOB)
    assert world.deploy().held is None
    assert {each.stale for each in world.round().values()} == {""}
    appoint_approvers(world, [EVE], 1)
    assert world.deploy().held is not None
    approve(world, EVE)
    assert world.deploy().held is None
    assert world.pull("athens").stale == ""


@pytest.mark.rule("S14")
def test_row_14_pending_root_is_not_published(world: World) -> None:
    appoint_approvers(world, [EVE], 1)
    (world.mesh / "trust/3.root.json").rename(world.mesh / "trust/next.root.json")
    push_web_name(world)
    approve(world, ADA, BOB)
    assert world.deploy().held is None
    roots = {path for path in world.deployed() if path.startswith("trust/")}
    assert roots == {"trust/1.root.json", "trust/2.root.json"}


@pytest.mark.rule("F1")
def test_root_can_restore_approval_by_merge(world: World) -> None:
    appoint_approvers(world, [world.controller().key], 1)
    push_web_name(world)
    result = world.deploy()
    assert (result.held, result.seq, result.expires) == (None, 3, 0)
    assert world.pull("athens").stale == ""


@pytest.mark.rule("S14", "S35")
def test_root_renewal_keeps_signatures_and_needs_no_approval(world: World) -> None:
    commit = push_web_name(world)
    approve(world, ADA)
    renew_root(world)
    assert world.deploy(world.pass_time(DAY)).held is not None
    assert "trust/3.root.json" in world.deployed()
    (waits,) = operator(world, BOB).approve(always_confirm)
    assert waits.complete
    assert world.deploy().held is None
    assert deployed_approval(world).source.commit == commit
    assert {each.stale for each in world.round().values()} == {""}


@pytest.mark.rule("S15")
def test_row_15_removing_an_operator_voids_only_their_signature(world: World) -> None:
    push_web_name(world)
    approve(world, ADA, EVE)
    appoint_approvers(world, [ADA, BOB], 2)
    result = world.deploy(world.pass_time(DAY))
    assert result.held is not None and "needs 1 more" in result.held.message
    waits = operator(world, BOB).approve(always_confirm)
    assert [each.signatures_needed for each in waits] == [0, 1]
    approve(world, ADA)
    assert world.deploy().held is None
    assert {each.stale for each in world.round().values()} == {""}


def test_new_operator_must_sign_main_instead_of_renewing(world):
    newcomer = SigningKey(bytes([9]) * 32)
    appoint_approvers(world, (ADA, BOB, newcomer))
    with pytest.raises(UnsignableError, match="before your key became an approver"):
        approve(world, newcomer, renew=True)
    signed = approve(world, newcomer, ADA)
    world.deploy()
    assert deployed_approval(world) == signed.approval
