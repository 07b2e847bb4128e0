"""`gitmesh audit`: rebuild a deploy from its approved commit and compare every byte.

The audit trusts neither the deploy branch about main's content nor the controller about the resolved result.
A chain of digests binds the input record to the signed deploy.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress

from msgspec import Struct

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.model import size_limits
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.model.refusal import CANNOT_RUN
from gitmesh.deploy.content import (
    RECORD_PATH,
    approved_record,
    bound_files,
    build_deploy_files,
    full_record,
    unsigned_files,
    unverified_record,
)
from gitmesh.deploy.pending import RESOLVER_SPEC, same_content
from gitmesh.deploy.remote_state import Origin, newest_root, without_later_roots
from gitmesh.deploy.replay import replay_record
from gitmesh.deploy.resolve_commit import resolve_commit
from gitmesh.repo.conversions.releases import is_old_format
from gitmesh.repo.git.log import main_line
from gitmesh.repo.git.objects import parents_of, read_file, read_files
from gitmesh.repo.git.transport import RepoError, fetch
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load
from gitmesh.trust import canonical
from gitmesh.trust.counters import RESTORE_GAP, Counters
from gitmesh.trust.document_bytes import from_payload, unverified_document
from gitmesh.trust.documents import WHOLE_REF, Approval, Deploy
from gitmesh.trust.envelope import DocumentKind, read_unverified, signed_by
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.people import CONTROLLER, People
from gitmesh.trust.sshsig import VerifyingKey, verifying_keys
from gitmesh.trust.verify import Bundle, Head, verify_head

NEWEST = 0
"""The deploy number that selects the newest deploy."""


class AuditResult(Struct, frozen=True):
    """An audited deploy, its approval's signers, the keys' owners at the time, and the mismatched paths.

    `own_record` means that the previous deploy is gone and the deploy's own record was the input. The audit
    then checks the files derived from that record, but not how the record came about.
    """

    head: Head
    signers: tuple[VerifyingKey, ...]
    people: People
    differs: tuple[str, ...] | None
    """None for a deploy in an old format, which this release cannot rebuild."""
    own_record: bool = False


class DeployCommit(Struct, frozen=True):
    """A commit of the deploy branch and its parent, which is None if the history ends there."""

    commit: str
    before: str | None


def audit(origin: Origin, number: int = NEWEST) -> AuditResult:
    """Audit deploy `number`, taking the authorised signers from main's whole chain of trust roots.

    Raises `VerificationError` for an invalid signature or digest, and `RepoError` if the deploy or its source
    commit is missing.
    """
    with origin.lock():
        remote_state = origin.fetch_state(readers=False)
        deploy_commit = _find_deploy(origin, number)
        files = read_files(origin.cache, deploy_commit.commit, size_limits.RECORD)
        head = verify_past_head(files, remote_state.roots)
        keys = verifying_keys(head.trusted.root.roles.approver.keys)
        signers = signed_by(files["approval.json"], DocumentKind.APPROVAL, keys)
        approved_record(files, head)
        record, own = input_record(origin, deploy_commit, head, files)
        differs = None
        if not is_old_format(head.deploy.formats):
            differs = _find_mismatches(
                origin, deploy_commit, head, files=files, record=record, roots=remote_state.roots
            )
        people = People.read(open_tree(origin.cache, head.approval.source.commit).files)
        people = People({**people.keys, CONTROLLER: head.trusted.root.roles.deployer.keys})
        return AuditResult(head, signers, people, differs, own)


def _find_mismatches(
    origin: Origin,
    deploy_commit: DeployCommit,
    head: Head,
    *,
    files: Mapping[str, bytes],
    record: Record,
    roots: Mapping[str, bytes],
) -> tuple[str, ...]:
    """Return the published paths that differ from resolving the approved commit with `record`.

    After a restore, a replayed record is also accepted (0.1.0 did not replay). Raises like `audit`.
    """
    before = None if deploy_commit.before is None else _approval_at(origin, deploy_commit.before)
    if head.approval.seq > (0 if before is None else before.seq) + RESTORE_GAP:
        starts: list[tuple[Record, str] | None] = []
        if deploy_commit.before is not None and before is not None:
            starts = [
                (record, before.source.commit),
                base_of_premature_deploy(origin, deploy_commit.before, roots),
            ]
        if not (before or head.approval).prev:
            starts.append((EMPTY, ""))
        for start, since in filter(None, starts):
            replayed = replay_record(origin.cache, start, since, head.approval.source.commit)
            with suppress(RepoError):
                if not any(_differing_paths(_rebuild_files(origin, head, replayed), files)):
                    return ()
    return tuple(sorted(_differing_paths(_rebuild_files(origin, head, record), files)))


def base_of_premature_deploy(
    origin: Origin, commit: str, roots: Mapping[str, bytes]
) -> tuple[Record, str] | None:
    """Return the input record and previous source commit of a deploy that may have missed a restore.

    Such a deploy covers several commits of main without skipping sequence numbers. Returns None if the deploy
    at `commit` is of any other kind. Raises `VerificationError` and `RepoError`.
    """
    parent = next(iter(parents_of(origin.cache, commit)), None)
    if parent is None:
        return None
    before, approval = _approval_at(origin, parent), _approval_at(origin, commit)
    since = before.source.commit
    if (
        approval.seq > before.seq + RESTORE_GAP
        or len(main_line(origin.cache, since, approval.source.commit)) < 2
    ):
        return None
    files = read_files(origin.cache, commit, size_limits.RECORD)
    return input_record(origin, DeployCommit(commit, parent), verify_past_head(files, roots), files)[0], since


def _approval_at(origin: Origin, commit: str) -> Approval:
    """Return the unverified approval in a deploy commit. `input_record` checks the digest chain."""
    blob = read_file(origin.cache, commit, "approval.json", size_limits.HEAD) or b""
    return unverified_document(Approval, blob, size_limits.HEAD)


def _find_deploy(origin: Origin, number: int) -> DeployCommit:
    """Return the deploy branch's commit for deploy `number`. Raise `RepoError` if it is missing."""
    commit = fetch(origin.cache, origin.url, [WHOLE_REF], access=origin.access).get(WHOLE_REF)
    if commit is None:
        raise RepoError("nothing has been deployed yet", "gitmesh deploy")
    oldest = 0
    while commit is not None:
        before = next(iter(parents_of(origin.cache, commit)), None)
        oldest = _deploy_seq_at(origin, commit)
        if number in (NEWEST, oldest):
            return DeployCommit(commit, before)
        commit = before
    raise RepoError(
        f"deploy {number} is not on the deploy branch, whose oldest deploy is {oldest}", "gitmesh audit"
    )


def _deploy_seq_at(origin: Origin, commit: str) -> int:
    """Return the unverified sequence number of the deploy in `commit`."""
    blob = read_file(origin.cache, commit, "deploy.json", size_limits.HEAD)
    found = None if blob is None else read_unverified(blob, DocumentKind.DEPLOY).payload.get("seq")
    if not isinstance(found, int):
        raise VerificationError(VerificationReason.MALFORMED, "deploy: the sequence number is missing")
    return found


def verify_past_head(files: Mapping[str, bytes], roots: Mapping[str, bytes]) -> Head:
    """Verify a deploy's signed documents as of their issue time, under the trust root of that time."""
    blob = files.get("deploy.json", b"")
    payload = read_unverified(blob, DocumentKind.DEPLOY, size_limits.HEAD).payload
    version, issued = payload.get("root_version"), payload.get("issued")
    if not isinstance(version, int) or not isinstance(issued, int):
        raise VerificationError(
            VerificationReason.MALFORMED, "deploy: the trust root version or the issue time is missing"
        )
    trusted = newest_root(without_later_roots(roots, version))
    bundle = Bundle.from_files({path: files[path] for path in files if not path.startswith("trust/")})
    return verify_head(bundle, trusted, Counters(root_version=trusted.root.version), issued)


def input_record(
    origin: Origin, deploy_commit: DeployCommit, head: Head, files: Mapping[str, bytes]
) -> tuple[Record, bool]:
    """Return the deploy's input record, and whether its own record substitutes for a missing predecessor.

    Raises `VerificationError` if the previous deploy on the branch is not the one that `head` references.
    """
    if not head.deploy.prev:
        return EMPTY, False
    if deploy_commit.before is None:
        return full_record(unverified_record(files), head.approval, files), True
    before = read_files(origin.cache, deploy_commit.before, size_limits.RECORD)
    deploy = read_unverified(before.get("deploy.json", b""), DocumentKind.DEPLOY, size_limits.HEAD)
    approval = read_unverified(before.get("approval.json", b""), DocumentKind.APPROVAL, size_limits.HEAD)
    blob = before.get(RECORD_PATH, b"")
    # A renewal reuses the previous approval. Any other approval references it as `prev`.
    chained = approval.digest in (head.approval.prev, head.approval_sha256)
    if deploy.digest != head.deploy.prev or not chained:
        raise VerificationError(
            VerificationReason.DIGEST,
            "the previous deploy on the branch is not the one that this deploy was based on",
        )
    if (deploy.payload.get("approval_sha256"), approval.payload.get("record_sha256")) != (
        approval.digest,
        canonical.digest(blob),
    ):
        raise VerificationError(
            VerificationReason.DIGEST,
            "record.json of the previous deploy: content does not match the approval",
        )
    approved = from_payload(Approval, approval.payload)
    record = full_record(unverified_record(before), approved, before)
    if same_content(approved, head.approval):
        return record, False  # a renewal, which was resolved when it was first published
    return apply_confirmations(record, from_payload(Deploy, deploy.payload).confirmed or ()), False


def _rebuild_files(origin: Origin, head: Head, record: Record) -> dict[str, bytes]:
    """Resolve the approved commit locally and return the resulting files. Raises `RepoError`."""
    source = head.approval.source
    if head.approval.resolver_spec != RESOLVER_SPEC:
        spec = head.approval.resolver_spec
        raise RepoError(
            f"the deploy was resolved with resolver version {spec}, "
            f"but this gitmesh has version {RESOLVER_SPEC}"
        )
    try:
        tree = open_tree(origin.cache, source.commit)
    except RepoError:
        raise RepoError(
            f"commit {source.commit} is no longer on main, so the deploy cannot be rebuilt",
            "git fetch origin",
        ) from None
    mesh, refused = load(tree.files)
    resolution = resolve_commit(mesh, record, tree.files, is_refused=bool(refused), is_past=True)
    if tree.refusals or {each.code for each in refused} - CANNOT_RUN or resolution.refusals:
        raise RepoError(f"approved commit {source.commit} does not resolve on this machine", "gitmesh check")
    return build_deploy_files(resolution, tree.files)


def _differing_paths(expected: Mapping[str, bytes], files: Mapping[str, bytes]) -> Iterator[str]:
    """Yield the paths whose published content differs from `expected`.

    The declaration of a node without a slice may be absent: it is not approved, so renewals omit it.
    """
    published = unsigned_files(files)
    for path in bound_files(expected).keys() | published.keys():
        if expected.get(path) != published.get(path):
            yield path
