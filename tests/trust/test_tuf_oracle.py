"""gitmesh and python-tuf accept and reject the same roots and sequence numbers.

Only shared concepts are compared: root chains, thresholds, expiry and monotonic versions. TUF's timestamp
represents the deploy.
"""

from __future__ import annotations

import datetime
from collections.abc import Sequence
from dataclasses import dataclass

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from securesystemslib.signer import Signature, SSlibKey
from securesystemslib.signer import Signer as TufSigner
from tuf.api.exceptions import EqualVersionNumberError, RepositoryError
from tuf.api.metadata import Metadata
from tuf.api.metadata import Root as TufRoot
from tuf.api.metadata import Timestamp as TufTimestamp
from tuf.ngclient._internal.trusted_metadata_set import TrustedMetadataSet
from tuf.ngclient.config import EnvelopeType

from gitmesh.trust.counters import NEVER_SEEN, HighWaterMark
from gitmesh.trust.documents import Role, Root
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SigningKey
from gitmesh.trust.root import TrustedRoot, check_root, next_root, open_root
from gitmesh.trust.succession import successor_root
from tests.trust.roots import sign_root
from tests.trust.world import DAY, NOW, root, signing

KEYS = [signing(f"GMCANARY oracle {number}") for number in range(4)]


class Key(TufSigner):
    """A TUF signer that wraps a gitmesh key."""

    def __init__(self, key: SigningKey) -> None:
        public = key.public.hex()
        self._key = key
        self._public = SSlibKey(public, "ed25519", "ed25519", {"public": public})

    @property
    def public_key(self) -> SSlibKey:
        return self._public

    @classmethod
    def from_priv_key_uri(cls, priv_key_uri: str, public_key: object, secrets_handler: object = None) -> Key:
        """Reject loading by URI, which these tests do not need."""
        raise ValueError(priv_key_uri)

    def sign(self, payload: bytes) -> Signature:
        return Signature(self._public.keyid, self._key.sign(payload).hex())


@dataclass(frozen=True, slots=True)
class Step:
    """A successor root: version increment, keys, threshold, signers and lifetime."""

    by: int
    keys: tuple[int, ...]
    threshold: int
    signers: tuple[int, ...]
    days: int


NUMBERS = st.lists(st.integers(0, 3), min_size=1, max_size=4, unique=True).map(tuple)
STEPS = st.builds(
    Step,
    by=st.sampled_from([1, 1, 1, 1, 0, 2]),
    keys=NUMBERS,
    threshold=st.integers(1, 2),
    signers=st.lists(st.integers(0, 3), max_size=4, unique=True).map(tuple),
    days=st.sampled_from([100, 100, -1]),
).filter(lambda step: step.threshold <= len(step.keys))


def tuf_root(version: int, keys: Sequence[int], threshold: int, days: int, signers: Sequence[int]) -> bytes:
    """Return the equivalent signed TUF root."""
    expires = datetime.datetime.fromtimestamp(NOW, datetime.UTC) + datetime.timedelta(days=days)
    said = TufRoot(version=version, expires=expires, consistent_snapshot=False)
    for number in keys:
        said.add_key(Key(KEYS[number]).public_key, "root")
    for role in ("timestamp", "snapshot", "targets"):
        said.add_key(Key(KEYS[0]).public_key, role)
    said.roles["root"].threshold = threshold
    return signed_by(Metadata(said), signers)


def signed_by(said: Metadata[TufRoot] | Metadata[TufTimestamp], signers: Sequence[int]) -> bytes:
    for number in signers:
        said.sign(Key(KEYS[number]), append=True)
    return said.to_bytes()


def our_root(before: Root, step: Step) -> Root:
    after = replace(successor_root(TrustedRoot(before, "", b""), NOW), expires=NOW + step.days * DAY)
    keys = tuple(KEYS[number].public_text for number in step.keys)
    roles = replace(after.roles, root=Role(keys, step.threshold))
    return replace(after, version=before.version + step.by, roles=roles)


def set_clock(trusted: TrustedMetadataSet) -> TrustedMetadataSet:
    trusted.reference_time = datetime.datetime.fromtimestamp(NOW, datetime.UTC)
    return trusted


@pytest.mark.integration
@pytest.mark.rule("S14", "S13")
@settings(max_examples=150, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.lists(STEPS, min_size=1, max_size=5))
def test_row_14_root_verification_agrees_with_tuf(steps: list[Step]) -> None:
    first = replace(root(root_keys=(KEYS[0],)), expires=NOW + 100 * DAY)
    ours = open_root(sign_root(first, [KEYS[0]]))
    theirs = set_clock(TrustedMetadataSet(tuf_root(1, [0], 1, 100, [0]), EnvelopeType.METADATA))
    for step in steps:
        proposed = our_root(ours.root, step)
        version = theirs.root.version + step.by
        blob = tuf_root(version, step.keys, step.threshold, step.days, step.signers)
        try:
            theirs.update_root(blob)
            they = True
        except RepositoryError:
            they = False
        try:
            ours = next_root(ours, sign_root(proposed, [KEYS[number] for number in step.signers]))
            we = True
        except VerificationError:
            we = False
        assert we is they, step
    # An expired root may lead to a newer root, but cannot verify other documents.
    try:
        check_root(ours.root, NOW)
        we = True
    except VerificationError as refused:
        assert refused.why is VerificationReason.EXPIRED
        we = False
    try:
        theirs.update_timestamp(timestamp(1))
        they = True
    except RepositoryError:
        they = False
    assert we is they


def timestamp(version: int) -> bytes:
    expires = datetime.datetime.fromtimestamp(NOW, datetime.UTC) + datetime.timedelta(days=1)
    return signed_by(Metadata(TufTimestamp(version=version, expires=expires)), [0])


@pytest.mark.rule("S1", "S10")
@settings(max_examples=60, deadline=None)
@given(st.lists(st.integers(1, 6), min_size=1, max_size=8))
def test_row_01_rollback_detection_agrees_with_tuf(numbers: list[int]) -> None:
    theirs = set_clock(TrustedMetadataSet(tuf_root(1, [0], 1, 100, [0]), EnvelopeType.METADATA))
    ours = NEVER_SEEN
    for position, number in enumerate(numbers):
        try:
            theirs.update_timestamp(timestamp(number))
            they = "newer"
        except EqualVersionNumberError:
            they = "same"
        except RepositoryError:
            they = "older"
        try:
            ours = ours.advance(HighWaterMark(number, f"{position:064x}"), "deploy")
            we = "newer"
        except VerificationError as refused:
            # For an equal version, TUF keeps its copy and does not report different content.
            we = "same" if refused.why is VerificationReason.EQUIVOCATION else "older"
        assert we == they, numbers
