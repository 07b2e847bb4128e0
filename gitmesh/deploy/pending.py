"""The approvals that wait on origin for signatures, or to be published: `refs/gitmesh/approval`.

Each is made upon the one before. Nodes never read them. Whoever can write to origin can put anything there,
so that only what an approver of the newest root signed counts as an approval, and anything else as nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model import size_limits
from gitmesh.deploy.content import RECORD, shard_digests
from gitmesh.deploy.remote_state import Origin
from gitmesh.repo.git.objects import MalformedCommitError, read_files, write_commit
from gitmesh.repo.git.transport import Update, fetch, push, remote_refs
from gitmesh.trust import canonical
from gitmesh.trust.document_bytes import from_payload
from gitmesh.trust.documents import Approval, Role, Root, SourceCommit
from gitmesh.trust.envelope import DocumentKind, read_unverified, signed_by
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.sshsig import VerifyingKey, raw_of, verifying_keys

APPROVAL = "refs/gitmesh/approval"
FILE = "approval.json"
"""The one that is to be published first; release 0.1.0 reads and writes no other."""
APPROVAL_LIFE = 90 * 86400
"""For how many seconds an approval is valid, where the root allows as much. It bounds how long a stolen
controller's key can keep nodes on an old one."""
WARN_BEFORE = 30 * 86400
"""From so many seconds before an approval of operators expires, each deploy and status say so."""
SPEC = "1"
"""The version of what a resolution means; part of every approval, so that it can be reproduced."""
_AHEAD = 86400
"""So many seconds an approval may be ahead of the clock here: nodes take their time from what is issued."""


class PendingApproval(Struct, frozen=True):
    """An approval with the signatures it has: `signers` are those of the approvers' `role`, each once."""

    approval: Approval
    digest: str
    blob: bytes
    signers: tuple[VerifyingKey, ...]
    role: Role

    @property
    def complete(self) -> bool:
        """Whether enough approvers signed it."""
        return len(self.signers) >= self.role.threshold

    @property
    def missing(self) -> tuple[VerifyingKey, ...]:
        """The approvers who have not signed it."""
        signed = {raw_of(each) for each in self.signers}
        return tuple(each for each in verifying_keys(self.role.keys) if raw_of(each) not in signed)

    @property
    def wanting(self) -> int:
        """How many more signatures it needs."""
        return max(0, self.role.threshold - len(self.signers))

    def lacks(self, key: VerifyingKey) -> bool:
        """Whether `key` may sign it and has not."""
        return raw_of(key) in map(raw_of, self.missing)


class ApprovalQueue(Struct, frozen=True):
    """What waits on origin: the `approvals`, each made upon the one before, and the `commit` that has them,
    empty where there is none."""

    commit: str = ""
    approvals: tuple[PendingApproval, ...] = ()


def fetch_pending(origin: Origin, root: Root, least: int) -> ApprovalQueue:
    """What waits on origin, fetched into its cache. An approval with a number below `least`, the next
    one's, was published. Raises RepoError."""
    if APPROVAL not in remote_refs(origin.url, [APPROVAL], access=origin.access):
        return ApprovalQueue()
    commit = fetch(origin.cache, origin.url, [APPROVAL], access=origin.access).get(APPROVAL, "")
    try:
        blobs = read_files(origin.cache, commit, size_limits.HEAD) if commit else {}
    except MalformedCommitError:
        return ApprovalQueue(commit)
    found = [each for blob in blobs.values() if (each := _opened(blob, root)) is not None]
    found = sorted((each for each in found if each.approval.seq >= least), key=lambda each: each.approval.seq)
    follow = [
        each
        for before, each in zip([None, *found], found, strict=False)
        if before is None or each.approval.prev == before.digest
    ]
    return ApprovalQueue(commit, tuple(follow))


def _opened(blob: bytes, root: Root) -> PendingApproval | None:
    try:
        return open_pending(blob, root.roles.approver)
    except VerificationError:
        return None


def open_pending(blob: bytes, role: Role) -> PendingApproval | None:
    """The approval in an envelope, None where none of the approvers signed it. Raises `VerificationError`."""
    signers = signed_by(blob, DocumentKind.APPROVAL, verifying_keys(role.keys))
    opened = read_unverified(blob, DocumentKind.APPROVAL, size_limits.HEAD)
    approval = from_payload(Approval, opened.payload)
    return PendingApproval(approval, opened.digest, blob, signers, role) if signers else None


def push_pending(origin: Origin, blobs: Sequence[bytes], over: str) -> None:
    """Put these approvals in the place of the commit `over`, or where nothing is. Raises `PushRaceError`
    where others came first, and RepoError."""
    files = {FILE if not number else f"{number}.json": blob for number, blob in enumerate(blobs)}
    commit = write_commit(origin.cache, files, (), "pending approvals", origin.now, "approve")
    push(origin.cache, origin.url, [Update(APPROVAL, commit, over)], access=origin.access)


def approval_of(
    files: Mapping[str, bytes], source: SourceCommit, root: Root, seq: int, prev: str, now: int
) -> Approval:
    """The approval of a deploy's `files`, upon the one with the digest `prev`."""
    return Approval(
        mesh=root.mesh,
        issued=now,
        seq=seq,
        prev=prev,
        expires=now + min(APPROVAL_LIFE, root.limits.approval_max_age),
        source=source,
        resolver_spec=SPEC,
        record_sha256=canonical.digest(files[RECORD]),
        shards=shard_digests(files),
    )


def same_content(one: Approval, other: Approval) -> bool:
    """Whether two approvals approve the same files of the same commit."""
    return one.source == other.source and same_files(one, other)


def same_files(one: Approval, other: Approval) -> bool:
    """Whether two approvals approve the same files."""
    return (one.resolver_spec, one.record_sha256, one.shards) == (
        other.resolver_spec, other.record_sha256, other.shards,
    )  # fmt: skip


def why_differs(approval: Approval, expected: Approval, now: int, most: int) -> str | None:
    """What keeps an approval from being what it has to be here, in words; None where nothing does.

    `expected` is what would be made here and now, and `most` the longest life that the root allows. Its time
    and its life are its own.
    """
    if not approval.issued <= approval.expires <= approval.issued + most or approval.issued > now + _AHEAD:
        return (
            "is valid for longer than the trust root allows, or is dated in the future (check the clocks of "
            "this machine and of the first signer)"
        )
    if approval != replace(expected, issued=approval.issued, expires=approval.expires):
        return f"does not match what commit {approval.source.commit[:12]} resolves to on this machine"
    return None


def expiry_warning(expires: int, now: int) -> str | None:
    """That an approval of operators expires soon, in words; None where it does not."""
    if expires > now + WARN_BEFORE:
        return None
    if expires <= now:
        return "the approval has expired"
    days = (expires - now) // 86400
    if not days:
        return "the approval expires within a day"
    return f"the approval expires in {days} day{'' if days == 1 else 's'}"
