"""Proposing a successor root, collecting its signatures and verifying it."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.trust.documents import Role
from gitmesh.trust.envelope import DocumentKind, sign
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import Signer
from gitmesh.trust.root import TrustedRoot, next_root, open_root
from gitmesh.trust.succession import (
    PENDING_ROOT_PATH,
    display_key,
    propose,
    read_pending_root,
    root_differences,
    successor_root,
    with_signature,
)
from tests.trust.roots import sign_root
from tests.trust.ssh_operators import Token, operator
from tests.trust.world import CONTROLLER, DAY, NOW, STRANGER, root, signing, trusted

OLD, NEW = signing("old root"), signing("new root")
LATER = NOW + 30 * DAY


def role_of(keys: tuple[Signer, ...], threshold: int) -> Role:
    return Role(tuple(each.public_text for each in keys), threshold)


def rooted(current: TrustedRoot, keys: tuple[Signer, ...], threshold: int) -> TrustedRoot:
    """Return an unsigned successor of `current` with the given root role."""
    after = successor_root(current, LATER)
    return replace(
        current, root=replace(after, roles=replace(after.roles, root=role_of(keys, threshold))), blob=b""
    )


@pytest.mark.rule("S14", "S13")
def test_row_14_successor_needs_old_and_new_thresholds(tmp_path: Path) -> None:
    current = trusted(OLD, root_keys=(OLD,))
    alice, token = operator(tmp_path, "alice"), Token(signing("token"))
    after = rooted(current, (alice, token), 2).root
    waits = propose(current, after)
    assert waits.path == PENDING_ROOT_PATH
    assert [(each.version, each.count, len(each.keys)) for each in waits.lacks] == [(1, 1, 1), (2, 2, 2)]
    for key, left in ((token, [1, 2]), (OLD, [2]), (alice, [])):
        with pytest.raises(VerificationError):
            next_root(current, waits.blob)  # invalid until the last signature is added
        waits = with_signature(current, read_pending_root(current, waits.blob), key)
        assert [each.version for each in waits.lacks] == left
    assert waits.path == "trust/2.root.json"
    assert next_root(current, waits.blob).root == after
    # Only the new keys can sign the following root.
    second = open_root(waits.blob)
    third = with_signature(second, propose(second, successor_root(second, LATER)), alice)
    with pytest.raises(VerificationError) as caught:
        next_root(second, third.blob)
    assert caught.value.why is VerificationReason.THRESHOLD
    with pytest.raises(VerificationError) as caught:
        with_signature(second, third, OLD)
    assert caught.value.why is VerificationReason.SIGNATURE


@pytest.mark.rule("S13")
def test_row_13_repeated_signing_counts_once(tmp_path: Path) -> None:
    current = trusted(OLD, STRANGER, root_keys=(OLD, STRANGER), root_threshold=2)
    alice = operator(tmp_path, "alice")
    waits = propose(current, rooted(current, (alice, OLD), 2).root)
    for key in (alice, alice, OLD):
        waits = with_signature(current, waits, key)
    assert [(each.version, each.count) for each in waits.lacks] == [(1, 1)]
    assert waits.lacks[0].keys == (STRANGER.public_text,)


def test_invalid_successor_is_rejected() -> None:
    current = trusted(OLD, root_keys=(OLD,))
    other = replace(successor_root(current, LATER), mesh="3c" * 16)
    with pytest.raises(VerificationError) as caught:
        read_pending_root(current, sign_root(other, [OLD]))
    assert caught.value.why is VerificationReason.MESH
    skipped = replace(successor_root(current, LATER), version=3)
    with pytest.raises(VerificationError) as caught:
        read_pending_root(current, sign_root(skipped, [OLD]))
    assert caught.value.why is VerificationReason.ROOT
    with pytest.raises(VerificationError) as caught:
        read_pending_root(current, sign(DocumentKind.ROOT, {"v": 1}, [OLD]))
    assert caught.value.why is VerificationReason.MALFORMED
    never = rooted(current, (OLD,), 2).root
    with pytest.raises(VerificationError) as caught:
        propose(current, never)
    assert caught.value.why is VerificationReason.MALFORMED
    twice = rooted(current, (OLD, OLD), 1).root
    with pytest.raises(VerificationError):
        propose(current, twice)


def test_the_first_root_waits_for_its_own_keys() -> None:
    first = root(root_keys=(OLD, NEW), root_threshold=2)
    waits = with_signature(None, propose(None, first), OLD)
    assert waits.path == PENDING_ROOT_PATH and [each.keys for each in waits.lacks] == [(NEW.public_text,)]
    waits = with_signature(None, read_pending_root(None, waits.blob), NEW)
    assert waits.path == "trust/1.root.json"
    assert open_root(waits.blob).root == first


def test_differences_lists_only_changed_fields(tmp_path: Path) -> None:
    current = trusted(OLD, root_keys=(OLD,))
    assert root_differences(current.root, successor_root(current, LATER)) == {}
    alice = operator(tmp_path, "alice")
    after = successor_root(current, LATER)
    after = replace(after, roles=replace(after.roles, approver=role_of((alice,), 1)))
    assert root_differences(current.root, after) == {
        "approver": (f"1 of 1: {CONTROLLER.public_text}", f"1 of 1: {alice.public.fingerprint}")
    }
    assert display_key(alice.public_text) == alice.public.fingerprint
