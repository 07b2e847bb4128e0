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
from gitmesh.deploy.pending import APPROVAL, APPROVAL_LIFE, WARN_BEFORE, PendingApproval, push_pending
from gitmesh.repo.git.transport import PushRaceError
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SigningKey
from tests.deploy.operators import (
    ADA,
    BOB,
    EVE,
    appoint,
    approve,
    operator,
    publish,
    rename,
    renew_root,
    standing,
    waiting,
    yes,
)
from tests.world import DAY, NODES, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

PUT = "gitmesh.deploy.approve.push_pending"


# --- Signing and publishing ---


@pytest.mark.smoke
@pytest.mark.rule("F1", "F3")
def test_nothing_of_main_is_published_before_enough_operators_signed(world: World) -> None:
    commit = rename(world)
    before = unsigned_files(world.deployed())
    done = world.deploy(world.pass_time(DAY))
    assert done.held is not None and not done.held.refused
    assert done.held.message == f"commit {commit[:12]} on main is waiting for operator approval"
    first = approve(world, ADA)
    assert (first.complete, first.wanting) == (False, 1)
    done = world.deploy(world.pass_time(DAY))
    assert done.held is not None and "needs 1 more" in done.held.message
    assert unsigned_files(world.deployed()) == before
    assert approve(world, BOB).complete
    done = world.deploy()
    assert (done.held, done.seq) == (None, 5)
    assert standing(world).source.commit == commit
    assert b"code.example.org" in world.deployed()["nodes/athens/declaration.json"]
    assert {node: pulled.stale for node, pulled in world.round().items()} == dict.fromkeys(NODES, "")
    done = world.deploy()
    assert (done.held, done.pushed) == (None, ())


@pytest.mark.rule("F1")
def test_the_first_deploy_of_a_mesh_is_approved_by_operators_too(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    appoint(world)
    done = world.deploy()
    assert (done.seq, done.pushed) == (0, ()) and done.held is not None
    approve(world, ADA, EVE)
    assert world.deploy().seq == 1
    assert standing(world).prev == ""
    assert {each.stale for each in world.round().values()} == {""}


@pytest.mark.rule("F1")
def test_every_deploy_renews_what_operators_signed_and_signs_no_approval(world: World) -> None:
    before = world.deployed()
    assert world.deploy(world.pass_time(DAY)).seq == 3
    now = world.deployed()
    assert {path for path in now if now[path] != before.get(path)} == {"deploy.json"}
    assert set(now) == set(before)
    assert world.pull("athens").seq == 3


@pytest.mark.rule("G5")
def test_a_main_that_does_not_resolve_is_not_signed_and_renews_what_was(world: World) -> None:
    world.write("assignments/athens/gitea.yaml", "values: {}\n")
    world.commit_push("broken")
    with pytest.raises(UnresolvedMainError) as refused:
        approve(world, ADA)
    assert [each.code for each in refused.value.refusals] == [Code.VALUE_MISSING]
    assert world.files(APPROVAL)["approval.json"] == world.deployed()["approval.json"]
    done = world.deploy(world.pass_time(DAY))
    assert done.seq == 3 and [each.code for each in done.refusals] == [Code.VALUE_MISSING]


def test_what_stands_is_not_signed_again_but_for_another_term(world: World) -> None:
    with pytest.raises(AlreadyApprovedError) as nothing:
        approve(world, ADA)
    assert nothing.value.standing.approval == standing(world)
    rename(world)
    now = world.pass_time(APPROVAL_LIFE - WARN_BEFORE - 1)
    assert world.deploy(now).expires > now + WARN_BEFORE
    assert approve(world, ADA, BOB, renew=True).complete
    before = unsigned_files(world.deployed())
    done = world.deploy(world.pass_time(2))
    assert unsigned_files(world.deployed()) == before, "main is not read for it"
    assert (standing(world).seq, done.expires) == (3, now + APPROVAL_LIFE)
    assert done.held is not None and not done.held.refused and "operator approval" in done.held.message
    assert world.pull("athens").stale == ""


@pytest.mark.rule("S35")
def test_a_renewal_voids_no_signature_unasked(world: World) -> None:
    commit = rename(world)
    approve(world, ADA)
    before = world.files(APPROVAL)
    for key in (ADA, BOB):
        with pytest.raises(UnsignableError) as refused:
            approve(world, key, renew=True)
        assert "has 1 of 2 signatures" in refused.value.message and "--anew" in refused.value.message
    assert world.files(APPROVAL) == before
    assert approve(world, BOB).complete, "Ada's signature counts"
    assert world.deploy().held is None and standing(world).source.commit == commit
    # With `anew`, operators discard the pending change and renew the current approval.
    rename(world, "git.example.net")
    approve(world, ADA)
    approve(world, BOB, renew=True, anew=True)
    assert approve(world, EVE, renew=True).complete
    world.deploy()
    assert standing(world).source.commit == commit and standing(world).seq == 5


@pytest.mark.rule("S5")
def test_row_05_fresh_deploys_of_an_approval_that_expired_are_not_made(world: World) -> None:
    world.round()
    world.pass_time(APPROVAL_LIFE - DAY)
    done = world.deploy()
    assert done.seq == 3 and done.expires < world.now + WARN_BEFORE
    done = world.deploy(world.pass_time(DAY))
    assert done.held is not None and done.held.refused and "expired" in done.held.message
    assert (done.seq, done.pushed) == (3, ())
    assert "expired" in world.pull("athens").stale
    approve(world, BOB, EVE, renew=True)
    assert world.deploy().seq == 4
    assert world.pull("athens").stale == ""


# --- Several operators ---


@pytest.mark.rule("F3")
def test_an_operator_signs_alone_and_twice_for_nothing(world: World) -> None:
    rename(world)
    approve(world, ADA)
    before = world.refs()
    again = approve(world, ADA)
    assert not again.complete and world.refs() == before
    assert world.deploy(world.pass_time(DAY)).held is not None
    assert standing(world).seq == 2


@pytest.mark.rule("F3")
def test_a_stranger_can_not_sign(world: World) -> None:
    rename(world)
    with pytest.raises(UnsignableError) as refused:
        approve(world, SigningKey(b"x" * 32))
    assert "does not list" in refused.value.message


def test_where_a_merge_approves_operators_are_told(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    with pytest.raises(UnsignableError) as refused:
        approve(world, ADA)
    assert "approves changes by merging" in refused.value.message


@pytest.mark.rule("F3", "S35")
def test_row_35_what_resolves_to_something_else_gets_no_second_signature(world: World) -> None:
    rename(world)
    approve(world, ADA)
    forged = replace(waiting(world), record_sha256="0" * 64)
    world.send(APPROVAL, {"approval.json": sign_document(forged, [ADA])})
    with pytest.raises(UnsignableError) as refused:
        approve(world, BOB)
    assert "does not match what commit" in refused.value.message
    # Even with two signatures the controller does not publish it.
    world.send(APPROVAL, {"approval.json": sign_document(forged, [ADA, EVE])})
    done = world.deploy(world.pass_time(DAY))
    assert done.held is not None and done.held.refused
    assert standing(world).seq == 2


@pytest.mark.rule("S35")
def test_main_goes_on_while_others_sign(world: World) -> None:
    first = rename(world)
    approve(world, ADA)
    second = rename(world, "git.example.net")
    waits = operator(world, BOB).approve(yes)
    assert [(each.approval.source.commit, each.wanting) for each in waits] == [(first, 0), (second, 1)]
    done = world.deploy()
    assert standing(world).source.commit == first, "what enough signed is published, whatever came after it"
    assert done.held is not None and "needs 1 more" in done.held.message
    assert world.pull("athens").stale == ""
    assert approve(world, EVE).complete
    assert world.deploy().held is None
    assert standing(world).source.commit == second
    assert {each.stale for each in world.round().values()} == {""}


@pytest.mark.rule("S35")
def test_what_is_complete_is_published_one_after_the_other(world: World) -> None:
    rename(world)
    approve(world, ADA)
    second = rename(world, "git.example.net")
    approve(world, BOB, EVE)
    before = standing(world).seq
    assert world.deploy().held is None
    assert (standing(world).source.commit, standing(world).seq) == (second, before + 2)
    assert world.pull("athens").stale == ""


@pytest.mark.rule("S35")
def test_a_signature_that_nobody_joined_gives_way_to_what_main_says_now(world: World) -> None:
    rename(world)
    approve(world, ADA)
    second = rename(world, "git.example.net")
    (waits,) = operator(world, ADA).approve(yes)
    assert waits.approval.source.commit == second
    assert [each.approval.source.commit for each in operator(world, BOB).approve(yes)] == [second]


@pytest.mark.rule("S35")
def test_a_commit_that_changes_nothing_is_nothing(world: World) -> None:
    (world.mesh / "README.md").write_text("# More words\n")
    world.commit_push("words")
    with pytest.raises(AlreadyApprovedError):
        approve(world, ADA)
    assert world.deploy(world.pass_time(DAY)).held is None


@pytest.mark.rule("S35")
@pytest.mark.parametrize("by_name", [True, False])
def test_row_35_what_main_takes_back_is_not_published(world: World, by_name: bool) -> None:
    rename(world)
    approve(world, ADA, BOB)
    if by_name:
        git(world.mesh, "revert", "--no-edit", "HEAD")
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "git.example.net")
    else:
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "git.example.org")
    world.commit_push("another way")
    before = unsigned_files(world.deployed())
    done = world.deploy(world.pass_time(DAY))
    assert unsigned_files(world.deployed()) == before
    assert (done.held is not None) == by_name
    if by_name:
        waits = operator(world, EVE).approve(yes)
        assert [each.approval.source.commit for each in waits] == [git(world.mesh, "rev-parse", "HEAD")]
    else:
        with pytest.raises(AlreadyApprovedError):
            approve(world, EVE)


@pytest.mark.rule("S35")
def test_row_35_all_that_waits_can_be_begun_anew(world: World) -> None:
    rename(world)
    first = approve(world, ADA, BOB)
    commit = rename(world, "git.example.net")
    anew = approve(world, EVE, BOB, anew=True)
    assert anew.approval.seq == first.approval.seq + 1, "a number is signed for one content only"
    assert world.deploy().held is None
    assert standing(world).source.commit == commit
    assert world.pull("athens").stale == ""


@pytest.mark.rule("S35")
def test_row_35_an_approval_that_was_published_before_is_passed(world: World) -> None:
    older = world.files(APPROVAL)
    rename(world)
    approve(world, ADA, BOB)
    world.deploy()
    world.send(APPROVAL, older)
    assert world.deploy().held is None
    rename(world, "git.example.net")
    approve(world, BOB, EVE)
    assert world.deploy().held is None
    for rubbish in (
        {"approval.json": b"{}"},
        {"else": b""},
        {"approval.json": sign_document(standing(world), [])},
    ):
        world.send(APPROVAL, rubbish)
        assert world.deploy().held is None, "whoever can write to origin freezes nothing by it"


@pytest.mark.rule("S35")
def test_row_35_of_two_operators_at_once_both_signatures_stand(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit = rename(world)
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
        return operator(world, key).approve(yes)[-1]

    with ThreadPoolExecutor(2) as pool:
        signatures = list(pool.map(one, (ADA, EVE)))
    assert len(lost) == 1
    assert sorted(len(each.signers) for each in signatures) == [1, 2]
    assert waiting(world).source.commit == commit
    assert world.deploy().held is None
    assert standing(world).seq == 3


@pytest.mark.rule("S35")
def test_row_35_whoever_lost_to_another_main_is_told(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    rename(world)

    def overtaken(*arguments: Any) -> None:
        monkeypatch.setattr(PUT, push_pending)
        rename(world, "git.example.net")
        approve(world, BOB)
        push_pending(*arguments)

    monkeypatch.setattr(PUT, overtaken)
    with pytest.raises(UnsignableError) as refused:
        approve(world, ADA)
    assert "changed while you were reviewing" in refused.value.message


@pytest.mark.rule("F3")
def test_an_older_origin_is_not_approved_upon(world: World) -> None:
    older = world.deployed()
    rename(world)
    approve(world, ADA, BOB)
    world.deploy()
    rename(world, "git.example.net")
    approve(world, ADA)
    publish(world, older)
    with pytest.raises(VerificationError) as refused:
        approve(world, ADA, anew=True)
    assert refused.value.why is VerificationReason.ROLLBACK


# --- Changing approvers ---


@pytest.mark.rule("S15")
def test_row_15_what_the_new_roots_operators_did_not_sign_is_not_published_under_it(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    world.round()
    appoint(world)
    done = world.deploy(world.pass_time(DAY))
    assert done.held is not None and "operator approval" in done.held.message
    assert done.seq == 2 and "trust/2.root.json" not in world.deployed(), "renewed under the root that stands"
    assert {each.stale for each in world.round().values()} == {""}
    approve(world, ADA, BOB)
    assert world.deploy().held is None
    assert {each.stale for each in world.round().values()} == {""}
    appoint(world, [EVE], 1)
    assert world.deploy().held is not None
    approve(world, EVE)
    assert world.deploy().held is None
    assert world.pull("athens").stale == ""


@pytest.mark.rule("S14")
def test_row_14_a_root_that_waits_to_be_signed_is_not_published(world: World) -> None:
    appoint(world, [EVE], 1)
    (world.mesh / "trust/3.root.json").rename(world.mesh / "trust/next.root.json")
    rename(world)
    approve(world, ADA, BOB)
    assert world.deploy().held is None
    roots = {path for path in world.deployed() if path.startswith("trust/")}
    assert roots == {"trust/1.root.json", "trust/2.root.json"}


@pytest.mark.rule("F1")
def test_a_merge_approves_again_once_the_root_says_so(world: World) -> None:
    appoint(world, [world.controller().key], 1)
    rename(world)
    done = world.deploy()
    assert (done.held, done.seq, done.expires) == (None, 3, 0)
    assert world.pull("athens").stale == ""


@pytest.mark.rule("S14", "S35")
def test_a_root_that_lives_longer_voids_no_signature_and_needs_none(world: World) -> None:
    commit = rename(world)
    approve(world, ADA)
    renew_root(world)
    assert world.deploy(world.pass_time(DAY)).held is not None
    assert "trust/3.root.json" in world.deployed()
    (waits,) = operator(world, BOB).approve(yes)
    assert waits.complete
    assert world.deploy().held is None
    assert standing(world).source.commit == commit
    assert {each.stale for each in world.round().values()} == {""}


@pytest.mark.rule("S15")
def test_row_15_who_left_signs_nothing_more_and_the_others_signatures_stay(world: World) -> None:
    rename(world)
    approve(world, ADA, EVE)
    appoint(world, [ADA, BOB], 2)
    done = world.deploy(world.pass_time(DAY))
    assert done.held is not None and "needs 1 more" in done.held.message
    waits = operator(world, BOB).approve(yes)
    assert [each.wanting for each in waits] == [0, 1]
    approve(world, ADA)
    assert world.deploy().held is None
    assert {each.stale for each in world.round().values()} == {""}


def test_whoever_joined_since_renews_nothing_and_is_sent_to_sign_main(world):
    newcomer = SigningKey(bytes([9]) * 32)
    appoint(world, (ADA, BOB, newcomer))
    with pytest.raises(UnsignableError, match="before your key became an approver"):
        approve(world, newcomer, renew=True)
    signed = approve(world, newcomer, ADA)
    world.deploy()
    assert standing(world) == signed.approval
