"""Signature attacks on a mesh whose root and approver roles belong to operators.

Two of three must sign. Alice and Carol have key files, and Bob has a FIDO token.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.trust import canonical
from gitmesh.trust.document_bytes import payload_of
from gitmesh.trust.documents import Root
from gitmesh.trust.envelope import DocumentKind, sign
from gitmesh.trust.errors import VerificationReason
from gitmesh.trust.keys import Signer
from gitmesh.trust.root import TrustedRoot, open_root
from gitmesh.trust.verify import Bundle
from tests.trust import world
from tests.trust.roots import sign_root
from tests.trust.ssh_operators import Person, Token
from tests.trust.world import CONTROLLER, DAY, NOW, STRANGER, World, pull, refused, signing

ALICE, BOB, CAROL = Person(signing("alice")), Token(signing("bob")), Person(signing("carol"))
PEOPLE: tuple[Signer, ...] = (ALICE, BOB, CAROL)
FRESH_DEPLOYER = signing("new deployer")


def rooted(version: int = 1, **changes: Any) -> Root:
    """Return a root whose roles require two of the three operators."""
    held: dict[str, Any] = {"root_keys": PEOPLE, "root_threshold": 2, "approvers": PEOPLE, "threshold": 2}
    return world.root(version=version, **{**held, **changes})


def start() -> TrustedRoot:
    return world.trusted(ALICE, BOB, root_keys=PEOPLE, root_threshold=2, approvers=PEOPLE, threshold=2)


def approved(*signers: Signer, seq: int = 1) -> World:
    """Return a deploy approved by `signers`."""
    deploy = World(seq)
    deploy.approvers = signers
    return deploy


def test_two_of_three_people_approve() -> None:
    for signers in ((ALICE, BOB), (BOB, CAROL), (ALICE, CAROL), PEOPLE):
        assert pull(approved(*signers).bundle(), start=start()).declaration == world.DECLARATION


@pytest.mark.rule("S8")
def test_row_08_operators_recover_from_fast_forward_attack() -> None:
    stolen = approved(ALICE, BOB, seq=canonical.MAX_INTEGER)
    stolen.deploy |= {"issued": NOW + 900 * DAY, "expires": NOW + 901 * DAY}
    seen = pull(stolen.bundle(), start=start()).counters
    recovered = approved(ALICE, BOB, seq=2)
    recovered.deploy["root_version"] = 2
    recovered.deployer = FRESH_DEPLOYER
    following = rooted(2, deployer=FRESH_DEPLOYER)
    thieves: list[tuple[list[Signer], VerificationReason]] = [
        ([CONTROLLER], VerificationReason.SIGNATURE),
        ([BOB], VerificationReason.THRESHOLD),
        ([BOB, CONTROLLER], VerificationReason.THRESHOLD),
    ]
    for signers, why in thieves:
        recovered.roots = {2: sign_root(following, signers)}
        refused(why, lambda: pull(recovered.bundle(), seen, start=start()))
    recovered.roots = {2: sign_root(following, [BOB, CAROL])}
    found = pull(recovered.bundle(), seen, start=start())
    assert (found.counters.deploy.seq, found.counters.newest) == (2, NOW)
    assert found.counters.approval == seen.approval


@pytest.mark.rule("S11", "F3")
def test_row_11_controller_cannot_approve_for_operators() -> None:
    refused(VerificationReason.SIGNATURE, lambda: pull(approved(CONTROLLER).bundle(), start=start()))
    refused(VerificationReason.THRESHOLD, lambda: pull(approved(CONTROLLER, ALICE).bundle(), start=start()))


@pytest.mark.rule("S13")
@pytest.mark.parametrize(
    ("signers", "why"),
    [
        ([ALICE], VerificationReason.THRESHOLD),
        ([ALICE, ALICE], VerificationReason.THRESHOLD),
        (
            [ALICE, ALICE.key],
            VerificationReason.SIGNATURE,
        ),  # a raw signature by the same key replaces the first signature
        (
            [ALICE, dataclasses.replace(BOB, flags=0)],
            VerificationReason.THRESHOLD,
        ),  # a token that nobody touched
        ([ALICE, dataclasses.replace(BOB, application="ssh:elsewhere")], VerificationReason.THRESHOLD),
        ([ALICE, Person(BOB.key)], VerificationReason.THRESHOLD),  # a token's key used as a plain SSH key
        ([ALICE, Token(CAROL.key)], VerificationReason.THRESHOLD),
        ([ALICE, Person(STRANGER)], VerificationReason.THRESHOLD),
        ([BOB.key, CAROL.key], VerificationReason.SIGNATURE),
    ],
)
def test_row_13_insufficient_signatures_are_rejected(
    signers: Sequence[Signer], why: VerificationReason
) -> None:
    refused(why, lambda: pull(approved(*signers).bundle(), start=start()))


def _with_signatures(bundle: Bundle, entries: Sequence[tuple[str, str]]) -> Bundle:
    """Return `bundle` with these (key id, signature) pairs on its approval."""
    value = canonical.decode(bundle.approval or b"")
    value["signatures"] = [{"keyid": hint, "sig": made} for hint, made in entries]
    return replace(bundle, approval=canonical.encode(value))


@pytest.mark.rule("S13")
def test_row_13_duplicated_or_transplanted_signature_is_ignored() -> None:
    bundle = approved(ALICE).bundle()
    (own,) = canonical.decode(bundle.approval or b"")["signatures"]
    twice = _with_signatures(bundle, [("a", own["sig"]), ("b", own["sig"])])
    refused(VerificationReason.THRESHOLD, lambda: pull(twice, start=start()))
    root = canonical.decode(sign_root(rooted(2), [BOB, CAROL]))["signatures"]
    mixed = _with_signatures(bundle, [(each["keyid"], each["sig"]) for each in (own, *root)])
    refused(VerificationReason.THRESHOLD, lambda: pull(mixed, start=start()))


@pytest.mark.rule("S13")
def test_row_13_two_different_signatures_of_one_person_count_once() -> None:
    """A token signs differently each time, and any key holder can do the same."""
    made = [
        canonical.decode(approved(each).bundle().approval or b"")["signatures"][0]["sig"]
        for each in (BOB, dataclasses.replace(BOB, counter=8))
    ]
    assert made[0] != made[1]
    twice = _with_signatures(approved(BOB).bundle(), list(zip("ab", made, strict=True)))
    refused(VerificationReason.THRESHOLD, lambda: pull(twice, start=start()))


@pytest.mark.rule("S14")
def test_row_14_root_handover_needs_old_and_new_operators() -> None:
    dora = Token(signing("dora"))
    new: tuple[Signer, ...] = (dora, Person(signing("emil")), CAROL)
    following = rooted(2, root_keys=new)
    deploy = approved(ALICE, BOB, seq=2)
    deploy.deploy["root_version"] = 2
    for signers, why in (
        (new[:2], VerificationReason.SIGNATURE),  # the new ones alone
        ((ALICE, BOB), VerificationReason.SIGNATURE),  # the old ones alone
        ((CAROL,), VerificationReason.THRESHOLD),  # a member of both groups counts once in each
        ((CAROL, new[0]), VerificationReason.THRESHOLD),
        ((ALICE, CAROL), VerificationReason.THRESHOLD),
        ((ALICE, CAROL, dataclasses.replace(dora, flags=0)), VerificationReason.THRESHOLD),
    ):
        deploy.roots = {2: sign_root(following, signers)}
        refused(why, lambda: pull(deploy.bundle(), start=start()))
    deploy.roots = {2: sign_root(following, (ALICE, CAROL, new[0]))}
    assert pull(deploy.bundle(), start=start()).trusted.root.version == 2


@pytest.mark.rule("S15")
def test_row_15_removing_operator_invalidates_their_approvals() -> None:
    seen = pull(approved(ALICE, BOB).bundle(), start=start()).counters
    deploy = approved(ALICE, BOB, seq=2)
    deploy.deploy["root_version"] = 2
    deploy.roots = {2: sign_root(rooted(2, approvers=PEOPLE[1:]), [ALICE, BOB])}
    refused(VerificationReason.THRESHOLD, lambda: pull(deploy.bundle(), seen, start=start()))
    deploy.approvers = (BOB, CAROL)
    assert pull(deploy.bundle(), seen, start=start()).trusted.root.version == 2


@pytest.mark.rule("S13")
@pytest.mark.parametrize("role", ["root", "approver"])
def test_row_13_root_with_one_key_in_two_encodings_is_rejected(role: str) -> None:
    payload = payload_of(rooted())
    roles = {**payload["roles"], role: {"keys": [ALICE.public_text, ALICE.key.public_text], "threshold": 2}}
    blob = sign(DocumentKind.ROOT, {**payload, "roles": roles}, PEOPLE)
    refused(VerificationReason.MALFORMED, lambda: open_root(blob))


@pytest.mark.parametrize("spelling", ["{} alice@example.org", " {}", "{}\n", "ssh-ed25519  {0[1]}"])
def test_root_requires_canonical_key_encoding(spelling: str) -> None:
    payload = payload_of(rooted())
    key = spelling.format(ALICE.public_text if "{0" not in spelling else ALICE.public_text.split())
    roles = {**payload["roles"], "approver": {"keys": [key], "threshold": 1}}
    refused(
        VerificationReason.MALFORMED,
        lambda: open_root(sign(DocumentKind.ROOT, {**payload, "roles": roles}, PEOPLE)),
    )
