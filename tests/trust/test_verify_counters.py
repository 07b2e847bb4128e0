"""Counters and expiry defeat rollback, freeze, fast-forward and equivocation attacks."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.model.codec import DecodeError, decode_document, encode_document
from gitmesh.trust import canonical
from gitmesh.trust.counters import Counters, HighWaterMark
from gitmesh.trust.errors import VerificationReason
from gitmesh.trust.verify import verify_index, walk_roots
from tests.trust import world
from tests.trust.roots import sign_root
from tests.trust.world import CONTROLLER, DAY, FRESH, NOW, World, pull, refused, signing


def test_repeated_and_newer_deploys_are_accepted() -> None:
    first = pull(World().bundle())
    again = pull(World().bundle(), first.counters)
    assert again.counters == first.counters
    newer = pull(World(2).bundle(), again.counters)
    assert newer.counters.deploy.seq == 2
    assert (
        decode_document(
            Counters,
            canonical.decode(canonical.encode(encode_document(newer.counters, strict=True))),
            "counters",
            strict=True,
        )
        == newer.counters
    )


@pytest.mark.rule("S1")
@pytest.mark.rule("F1")
def test_row_01_deploy_rollback_is_rejected() -> None:
    seen = pull(World(5).bundle()).counters
    refused(VerificationReason.ROLLBACK, lambda: pull(World(4).bundle(), seen))


@pytest.mark.rule("S2")
def test_row_02_approval_rollback_is_rejected() -> None:
    seen = pull(World(1, approval_seq=7).bundle()).counters
    refused(VerificationReason.ROLLBACK, lambda: pull(World(2, approval_seq=6).bundle(), seen))


@pytest.mark.rule("S4")
@pytest.mark.rule("F1")
def test_row_04_a_freeze_ends_with_the_deploys_expiry() -> None:
    bundle = World().bundle()
    assert pull(bundle, now=NOW + DAY - 1).deploy.seq == 1
    refused(VerificationReason.EXPIRED, lambda: pull(bundle, now=NOW + DAY))


@pytest.mark.rule("S5")
def test_row_05_fresh_deploys_do_not_keep_an_old_approval_alive() -> None:
    frozen = World(2)
    frozen.deploy |= {"issued": NOW + 30 * DAY, "expires": NOW + 31 * DAY}
    refused(VerificationReason.EXPIRED, lambda: pull(frozen.bundle(), now=NOW + 30 * DAY))
    assert pull(frozen.bundle(), now=NOW + 30 * DAY - 1).approval.seq == 1


@pytest.mark.rule("S5")
def test_row_05_root_limits_deploy_lifetime() -> None:
    long = World()
    long.deploy["expires"] = NOW + 15 * DAY
    refused(VerificationReason.LIFETIME, lambda: pull(long.bundle()))
    backwards = World()
    backwards.deploy |= {"issued": NOW + 2 * DAY}
    refused(VerificationReason.LIFETIME, lambda: pull(backwards.bundle()))
    approval = World()
    approval.approval["expires"] = NOW + 91 * DAY
    refused(VerificationReason.LIFETIME, lambda: pull(approval.bundle()))


@pytest.mark.rule("S6")
def test_row_06_a_clock_set_back_does_not_unexpire() -> None:
    later = World(3)
    later.deploy |= {"issued": NOW + 3 * DAY, "expires": NOW + 4 * DAY}
    seen = pull(later.bundle(), now=NOW + 3 * DAY + 1).counters
    refused(VerificationReason.EXPIRED, lambda: pull(World(4).bundle(), seen, now=NOW))


@pytest.mark.rule("S6", "S8")
def test_row_06_only_newer_deploy_corrects_future_timestamp() -> None:
    ahead = World(3)
    ahead.deploy |= {"issued": NOW + 400 * DAY, "expires": NOW + 401 * DAY}
    seen = pull(ahead.bundle()).counters
    assert seen.newest == NOW + 400 * DAY
    assert pull(World(4).bundle(), seen).counters.newest == NOW
    # A repeated or forged deploy cannot correct it, nor can one that contradicts the local clock.
    refused(VerificationReason.EXPIRED, lambda: pull(ahead.bundle(), seen))
    refused(VerificationReason.EXPIRED, lambda: pull(World(4).bundle(), seen, now=NOW + DAY))
    refused(VerificationReason.EXPIRED, lambda: pull(World(4).bundle(), seen, now=NOW - 2 * DAY))
    refused(VerificationReason.ROLLBACK, lambda: pull(World(2).bundle(), seen))
    forged = World(4)
    forged.deployer = signing("somebody")
    refused(VerificationReason.SIGNATURE, lambda: pull(forged.bundle(), seen))


@pytest.mark.rule("S7")
def test_row_07_a_clock_years_ahead_is_refused_and_leaves_no_trace() -> None:
    seen = pull(World().bundle()).counters
    refused(VerificationReason.EXPIRED, lambda: pull(World(2).bundle(), seen, now=NOW + 3650 * DAY))
    assert pull(World(2).bundle(), seen).counters.deploy.seq == 2
    # A smaller clock error that expires nothing is not recorded either.
    assert pull(World(2).bundle(), seen, now=NOW + DAY - 1).counters.newest == NOW


@pytest.mark.rule("S8")
def test_row_08_new_root_undoes_fast_forward() -> None:
    stolen = World(canonical.MAX_INTEGER)
    stolen.deploy |= {"issued": NOW + 900 * DAY, "expires": NOW + 901 * DAY}
    seen = pull(stolen.bundle()).counters
    assert seen.newest == NOW + 900 * DAY
    fresh = signing("new deployer")
    recovered = World(2)
    recovered.deploy["root_version"] = 2
    recovered.deployer = fresh
    refused(VerificationReason.SIGNATURE, lambda: pull(recovered.bundle(), seen))
    recovered.roots = {2: sign_root(world.root(version=2, deployer=fresh), [CONTROLLER])}
    found = pull(recovered.bundle(), seen)
    assert (found.counters.deploy.seq, found.counters.root_version) == (2, 2)
    assert found.counters.newest == NOW
    assert found.counters.approval == seen.approval


@pytest.mark.rule("S8")
def test_row_08_a_root_that_keeps_the_deployer_keeps_its_counter() -> None:
    seen = pull(World(5).bundle()).counters
    older = World(4)
    older.deploy["root_version"] = 2
    older.roots = {2: sign_root(world.root(version=2), [CONTROLLER])}
    refused(VerificationReason.ROLLBACK, lambda: pull(older.bundle(), seen))


@pytest.mark.rule("S8")
def test_row_08_new_vault_resets_counter_but_not_versions() -> None:
    verified = pull(World().bundle())
    _, seen = verify_index(
        world.index(seq=canonical.MAX_INTEGER, versions={world.PASSWORD: 4}), verified, FRESH
    )
    fresh = signing("new vault")
    moved = World(2)
    moved.deploy["root_version"] = 2
    moved.roots = {2: sign_root(world.root(version=2, vault=fresh, vault_epoch=2), [CONTROLLER])}
    after = pull(moved.bundle(), seen)
    refused(VerificationReason.SIGNATURE, lambda: verify_index(world.index(seq=2), after, after.counters))
    refused(
        VerificationReason.EPOCH, lambda: verify_index(world.index(fresh, epoch=1), after, after.counters)
    )
    low = world.index(fresh, epoch=2)
    refused(VerificationReason.ROLLBACK, lambda: verify_index(low, after, after.counters))
    good = world.index(fresh, epoch=2, versions={world.PASSWORD: 5})
    assert verify_index(good, after, after.counters)[1].vault.seq == 1


@pytest.mark.rule("S8", "S2")
@pytest.mark.parametrize(
    ("run_up", "stay", "begins_anew"),
    [
        (canonical.MAX_INTEGER, 0, True),
        (canonical.MAX_INTEGER, 1, True),
        (canonical.MAX_INTEGER, 2, False),
        (7, 0, False),
    ],
)
def test_row_08_approval_counter_resets_only_if_replay_is_impossible(
    run_up: int, stay: int, begins_anew: bool
) -> None:
    were = [signing(f"operator {number}") for number in range(2)]
    are = [*were[:stay], *(signing(f"another {number}") for number in range(2))]
    start = world.trusted(approvers=were, threshold=2)
    seen = replace(FRESH, approval=HighWaterMark(run_up, "0" * 64))
    second = sign_root(world.root(version=2, approvers=are, threshold=2), [CONTROLLER])
    _, counters, _ = walk_roots(start, {2: second}, seen)
    assert (counters.approval == HighWaterMark()) is begins_anew


@pytest.mark.rule("S10")
def test_row_10_deploy_equivocation_is_rejected() -> None:
    seen = pull(World(5).bundle()).counters
    other = World(5)
    other.deploy["expires"] = NOW + DAY + 1
    refused(VerificationReason.EQUIVOCATION, lambda: pull(other.bundle(), seen))


@pytest.mark.rule("S10")
def test_row_10_approval_equivocation_is_rejected() -> None:
    seen = pull(World(1, approval_seq=7).bundle()).counters
    other = World(2, approval_seq=7)
    other.approval["expires"] = NOW + 31 * DAY
    refused(VerificationReason.EQUIVOCATION, lambda: pull(other.bundle(), seen))


def test_epoch_takes_precedence_over_sequence_number() -> None:
    old = HighWaterMark(9, "a" * 64, 1)
    assert old.advance(HighWaterMark(1, "b" * 64, 2), "answers").epoch == 2
    refused(VerificationReason.ROLLBACK, lambda: HighWaterMark(1, "b" * 64, 2).advance(old, "answers"))


@pytest.mark.parametrize(
    "spoilt", [None, {}, {"v": 1}, {"v": 2, "root_version": 1}, {"v": 1, "root_version": -1}]
)
def test_malformed_counters_are_rejected(spoilt: object) -> None:
    with pytest.raises(DecodeError):
        decode_document(Counters, spoilt, "counters", strict=True)


def test_newer_counter_format_is_rejected() -> None:
    kept = encode_document(FRESH, strict=True)
    assert decode_document(Counters, kept, "counters", strict=True) == FRESH
    with pytest.raises(DecodeError):
        decode_document(Counters, {**kept, "v": 2}, "counters", strict=True)


@pytest.mark.rule("S8")
def test_row_08_new_vault_key_resets_counter_within_epoch() -> None:
    verified = pull(World().bundle())
    _, seen = verify_index(world.index(seq=canonical.MAX_INTEGER), verified, FRESH)
    fresh = signing("new vault")
    moved = World(2)
    moved.deploy["root_version"] = 2
    moved.roots = {2: sign_root(world.root(version=2, vault=fresh), [CONTROLLER])}
    after = pull(moved.bundle(), seen)
    assert verify_index(world.index(fresh), after, after.counters)[1].vault.seq == 1
