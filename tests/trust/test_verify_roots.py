"""Verifying root succession, and the approvals that a new root invalidates."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.trust.errors import VerificationReason
from gitmesh.trust.root import next_root
from gitmesh.trust.verify import verify_earlier, walk_roots
from tests.trust import world
from tests.trust.roots import sign_root
from tests.trust.world import CONTROLLER, FRESH, NOW, World, pull, refused, signing


@pytest.mark.rule("S14")
def test_row_14_next_root_needs_old_and_new_keys() -> None:
    old = [signing(f"root {number}") for number in range(3)]
    new = [signing(f"new root {number}") for number in range(3)]
    start = world.trusted(*old[:2], root_keys=old, root_threshold=2)
    after = world.root(version=2, root_keys=new, root_threshold=2)
    deploy = World()
    deploy.deploy["root_version"] = 2
    for signers, why in (
        (new[:2], VerificationReason.SIGNATURE),
        (old[:2], VerificationReason.SIGNATURE),
        ([old[0], *new[:2]], VerificationReason.THRESHOLD),
        ([*old[:2], new[0]], VerificationReason.THRESHOLD),
    ):
        deploy.roots = {2: sign_root(after, signers)}
        refused(why, lambda: pull(deploy.bundle(), start=start))
    deploy.roots = {2: sign_root(after, [*old[1:], *new[:2]])}
    assert pull(deploy.bundle(), start=start).trusted.root.version == 2


@pytest.mark.rule("S14")
def test_row_14_a_root_is_never_skipped() -> None:
    third = sign_root(world.root(version=3), [CONTROLLER])
    deploy = World()
    deploy.deploy["root_version"] = 3
    deploy.roots = {3: third}
    refused(VerificationReason.ROOT, lambda: pull(deploy.bundle()))
    deploy.roots = {2: third}
    refused(VerificationReason.ROOT, lambda: pull(deploy.bundle()))
    deploy.roots = {2: sign_root(world.root(version=2), [CONTROLLER]), 3: third}
    assert pull(deploy.bundle()).trusted.root.version == 3


@pytest.mark.rule("S14")
def test_row_14_expired_root_is_rejected() -> None:
    start = world.trusted(expires=NOW + 2)
    refused(VerificationReason.EXPIRED, lambda: pull(World().bundle(), start=start))


def test_root_of_another_mesh_is_rejected() -> None:
    deploy = World()
    deploy.roots = {2: sign_root(world.root(version=2, mesh="0" * 32), [CONTROLLER])}
    refused(VerificationReason.MESH, lambda: pull(deploy.bundle()))


def test_valid_roots_are_kept_if_deploy_is_rejected() -> None:
    second = sign_root(world.root(version=2), [CONTROLLER])
    deploy = World()
    deploy.roots = {2: second}
    refused(VerificationReason.ROOT, lambda: pull(deploy.bundle()))
    newest, counters, accepted = walk_roots(world.trusted(), {2: second}, FRESH)
    assert (newest.root.version, counters.root_version) == (2, 2)
    assert [each.blob for each in accepted] == [second]
    refused(VerificationReason.ROLLBACK, lambda: pull(World().bundle(), counters))


@pytest.mark.rule("S15")
def test_row_15_removing_approver_invalidates_cached_approval() -> None:
    operators = [signing(f"operator {number}") for number in range(3)]
    start = world.trusted(approvers=operators, threshold=2)
    deploy = World()
    deploy.approvers = operators[:2]
    seen = pull(deploy.bundle(), start=start).counters
    deploy.deploy |= {"root_version": 2, "seq": 2}
    left = world.root(version=2, approvers=operators[1:], threshold=2)
    deploy.roots = {2: sign_root(left, [CONTROLLER])}
    refused(VerificationReason.THRESHOLD, lambda: pull(deploy.bundle(), seen, start=start))
    deploy.approvers = operators[1:]
    assert pull(deploy.bundle(), seen, start=start).trusted.root.version == 2


@pytest.mark.rule("S15", "E4")
def test_row_15_rollback_requires_current_approvers() -> None:
    operators = [signing(f"operator {number}") for number in range(3)]
    start = world.trusted(approvers=operators, threshold=2)
    ran = World()
    ran.approvers = operators[:2]
    assert verify_earlier(ran.bundle(), start, "athens") == world.DECLARATION
    left = world.root(version=2, approvers=operators[1:], threshold=2)
    after = next_root(start, sign_root(left, [CONTROLLER]))
    refused(VerificationReason.THRESHOLD, lambda: verify_earlier(ran.bundle(), after, "athens"))
    other = replace(ran.bundle(), declaration=b"{}")
    refused(VerificationReason.DIGEST, lambda: verify_earlier(other, start, "athens"))


@pytest.mark.rule("S65")
def test_row_65_root_enforces_minimum_client_version() -> None:
    start = world.trusted(min_client="0.10.0")
    error = refused(
        VerificationReason.MIN_CLIENT, lambda: pull(World().bundle(), start=start, client="0.9.9")
    )
    assert "upgrade" in error.message
    for client in ("0.10", "0.10.0.dev1", "1"):
        assert pull(World().bundle(), start=start, client=client).approval.seq == 1
