"""The queue of approvals that await signatures or publication, in `refs/gitmesh/approval`.

Each approval is based on the previous one. Nodes never read the queue. Anyone with push access can write to
it, so entries are ignored unless an approver of the newest trust root signed them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model import size_limits
from gitmesh.deploy.content import RECORD_PATH, shard_digests
from gitmesh.deploy.remote_state import Origin
from gitmesh.repo.git.objects import MalformedCommitError, read_files, write_commit
from gitmesh.repo.git.transport import Update, fetch, push
from gitmesh.trust import canonical
from gitmesh.trust.document_bytes import from_payload
from gitmesh.trust.documents import Approval, Role, Root, SourceCommit
from gitmesh.trust.envelope import DocumentKind, read_unverified, signed_by
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.sshsig import VerifyingKey, raw_of, verifying_keys

APPROVAL_REF = "refs/gitmesh/approval"
FIRST_APPROVAL_FILE = "approval.json"
"""The head of the queue."""
APPROVAL_LIFE = 90 * 86400
"""An approval's lifetime in seconds, unless the trust root allows less. It limits how long a stolen
controller key can keep nodes on an old approval."""
WARN_BEFORE = 30 * 86400
"""Seconds before an operator approval expires at which `deploy` and `status` start to warn."""
RESOLVER_SPEC = "1"
"""The version of the resolver's semantics, recorded in each approval for reproducibility."""
_MAX_CLOCK_SKEW = 86400
"""Seconds by which an approval may be future-dated. Limited because nodes adopt issue times."""


class PendingApproval(Struct, frozen=True):
    """An approval with its distinct `signers` from the approver `role`."""

    approval: Approval
    digest: str
    blob: bytes
    signers: tuple[VerifyingKey, ...]
    role: Role

    @property
    def complete(self) -> bool:
        """Return whether the signatures meet the threshold."""
        return len(self.signers) >= self.role.threshold

    @property
    def missing(self) -> tuple[VerifyingKey, ...]:
        """Return the keys of the approvers who have not signed yet."""
        signed = {raw_of(each) for each in self.signers}
        return tuple(each for each in verifying_keys(self.role.keys) if raw_of(each) not in signed)

    @property
    def signatures_needed(self) -> int:
        return max(0, self.role.threshold - len(self.signers))

    def awaits_signer(self, key: VerifyingKey) -> bool:
        """Return whether `key` belongs to an approver who has not signed yet."""
        return raw_of(key) in map(raw_of, self.missing)


class ApprovalQueue(Struct, frozen=True):
    """The chain of pending approvals on origin and its commit, which is empty if there is no queue."""

    commit: str = ""
    approvals: tuple[PendingApproval, ...] = ()


def fetch_pending(origin: Origin, root: Root, min_seq: int) -> ApprovalQueue:
    """Fetch the approval queue, skipping published approvals (below `min_seq`). Raises `RepoError`."""
    commit = fetch(origin.cache, origin.url, [APPROVAL_REF], access=origin.access).get(APPROVAL_REF, "")
    try:
        blobs = read_files(origin.cache, commit, size_limits.HEAD) if commit else {}
    except MalformedCommitError:
        return ApprovalQueue(commit)
    found = [each for blob in blobs.values() if (each := _try_open_pending(blob, root)) is not None]
    found = sorted(
        (each for each in found if each.approval.seq >= min_seq), key=lambda each: each.approval.seq
    )
    follow = [
        each
        for before, each in zip([None, *found], found, strict=False)
        if before is None or each.approval.prev == before.digest
    ]
    return ApprovalQueue(commit, tuple(follow))


def _try_open_pending(blob: bytes, root: Root) -> PendingApproval | None:
    try:
        return open_pending(blob, root.roles.approver)
    except VerificationError:
        return None


def open_pending(blob: bytes, role: Role) -> PendingApproval | None:
    """Decode an approval envelope, or return None if no approver signed it. Raises `VerificationError`."""
    signers = signed_by(blob, DocumentKind.APPROVAL, verifying_keys(role.keys))
    opened = read_unverified(blob, DocumentKind.APPROVAL, size_limits.HEAD)
    approval = from_payload(Approval, opened.payload)
    return PendingApproval(approval, opened.digest, blob, signers, role) if signers else None


def push_pending(origin: Origin, blobs: Sequence[bytes], expected_commit: str) -> None:
    """Replace the queue at `expected_commit` (empty for no queue) with the envelopes in `blobs`.

    Raises `PushRaceError` if someone else pushed first, and `RepoError`.
    """
    files = {
        FIRST_APPROVAL_FILE if not number else f"{number}.json": blob for number, blob in enumerate(blobs)
    }
    commit = write_commit(
        origin.cache, files, (), message="pending approvals", when=origin.now, author="approve"
    )
    push(origin.cache, origin.url, [Update(APPROVAL_REF, commit, expected_commit)], access=origin.access)


def build_approval(
    files: Mapping[str, bytes], source: SourceCommit, root: Root, *, seq: int, prev: str, now: int
) -> Approval:
    """Return an unsigned approval of a deploy's `files`. `prev` is the previous approval's digest."""
    return Approval(
        mesh=root.mesh,
        issued=now,
        seq=seq,
        prev=prev,
        expires=now + min(APPROVAL_LIFE, root.limits.approval_max_age),
        source=source,
        resolver_spec=RESOLVER_SPEC,
        record_sha256=canonical.digest(files[RECORD_PATH]),
        shards=shard_digests(files),
    )


def same_content(one: Approval, other: Approval) -> bool:
    """Return whether two approvals cover the same files and the same source commit."""
    return one.source == other.source and same_files(one, other)


def same_files(one: Approval, other: Approval) -> bool:
    """Return whether two approvals cover the same files."""
    return (one.resolver_spec, one.record_sha256, one.shards) == (
        other.resolver_spec, other.record_sha256, other.shards,
    )  # fmt: skip


def describe_mismatch(approval: Approval, expected: Approval, now: int, max_age: int) -> str | None:
    """Describe how `approval` differs from the locally built `expected`, or return None if it matches.

    The times may differ, provided that the approval is not future-dated and lasts at most `max_age` seconds.
    """
    if (
        not approval.issued <= approval.expires <= approval.issued + max_age
        or approval.issued > now + _MAX_CLOCK_SKEW
    ):
        return (
            "is valid for longer than the trust root allows, or is dated in the future (check the clocks of "
            "this machine and of the first signer)"
        )
    if approval != replace(expected, issued=approval.issued, expires=approval.expires):
        return f"does not match what commit {approval.source.commit[:12]} resolves to on this machine"
    return None


def expiry_warning(expires: int, now: int) -> str | None:
    """Return a warning if an operator approval has expired or expires soon, otherwise None."""
    if expires > now + WARN_BEFORE:
        return None
    if expires <= now:
        return "the approval has expired"
    days = (expires - now) // 86400
    if not days:
        return "the approval expires within a day"
    return f"the approval expires in {days} day{'' if days == 1 else 's'}"
