"""Read signed reports to learn which nodes received a deploy, exposing a freeze within minutes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress

from msgspec import DecodeError, Struct, json
from msgspec.structs import replace

from gitmesh.core.model.format_versions import awaits_upgrade, can_read, format_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.service_outcomes import MAX_OUTCOMES, ConfigOutcome, ConfigResult
from gitmesh.deploy.remote_state import Origin, RemoteState
from gitmesh.repo.git.kept_outcomes import outcome_line
from gitmesh.repo.git.lazy_files import entries_of
from gitmesh.repo.git.objects import MalformedCommitError, file_reader, read_file
from gitmesh.repo.git.transport import MAX_GLOB_REFS, RepoError, fetch
from gitmesh.trust.documents import Approval, NodeState, Report, Slice
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.verify import MAX_MAILBOX_DOCUMENT, Head, open_slice_among, open_slices, verify_report

_REPORTS = "refs/gitmesh/report/*"
REPORT_TIMEOUT = 86400
"""Seconds without a report after which a node is no longer awaited. Healthy nodes report hourly."""


class Acknowledgements(Struct, frozen=True):
    """An approval's first deploy (0 if unpublished), and why each `missing` node has not acknowledged it."""

    seq: int
    missing: Mapping[str, str]


class ReportHeader(Struct, frozen=True):
    """The fields that every deploy checks in every node's report."""

    client: str
    deploy_seq: int
    deploy_sha256: str


class _Envelope(Struct, frozen=True):
    payload: bytes


def _unverified_header(blob: bytes) -> ReportHeader:
    return json.decode(json.decode(blob, type=_Envelope).payload, type=ReportHeader)


def fetch_verified_reports(
    origin: Origin,
    remote_state: RemoteState,
    head: Head,
    nodes: Collection[str],
    only: Callable[[ReportHeader], bool] | None = None,
) -> list[Report]:
    """Return the valid reports of `nodes`. Raise `RepoError` if the mailbox is unreachable.

    A node whose slice was altered on origin is skipped, so that it cannot block the deploy that repairs it.
    `only` selects the reports worth verifying. A forged header can merely hide an invalid report.
    """
    # git compares every refspec with every ref, so many nodes are fetched with one pattern.
    names = [_REPORTS] if len(nodes) > MAX_GLOB_REFS else [_REPORTS.replace("*", node) for node in nodes]
    refs = _fetch_mailbox_refs(origin, remote_state, names)
    found, read = [], file_reader(origin.cache)
    for node in sorted(nodes):
        commit = refs.get(_REPORTS.replace("*", node))
        if commit is None or f"nodes/{node}/slice.json" not in remote_state.seen.files:
            continue
        with suppress(MalformedCommitError, VerificationError, DecodeError, ValueError, RecursionError):
            blob = read(commit, "report.json", MAX_MAILBOX_DOCUMENT)
            if blob is None or (only and not only(_unverified_header(blob))):
                continue
            slice_ = open_slice_among(remote_state.seen.files, head.approval, node)
            if slice_.state is not NodeState.REVOKED:
                found.append(verify_report(blob, slice_, head.trusted.root.mesh)[0])
    return found


def departing_outcomes(origin: Origin, remote_state: RemoteState, files: Mapping[str, bytes]) -> list[str]:
    """Return the lines that keep the outcomes of the services and nodes that `files` remove or revoke.

    The reports are verified against the current deploy, which still trusts those nodes. An unreachable
    mailbox must not delay a revocation, and only loses the outcomes.
    """
    head, mesh = remote_state.head, remote_state.mesh
    old, new = entries_of(remote_state.seen.files), entries_of(files)
    if head is None:
        return []
    revoked = {name for name, node in mesh.nodes.items() if not node.is_member}
    revoked = {name for name in revoked if old.get(path := f"nodes/{name}/slice.json") != new.get(path)}
    lines: list[str] = []
    with suppress(RepoError, VerificationError):
        deployed = remote_state.record.assignments.items()
        staying = {id_ for id_ in mesh.assignments if node_of(id_) not in revoked}
        leaving = {id_ for id_, each in deployed if id_ not in staying and not each.disposable}
        nodes = set(map(node_of, leaving))
        for report in fetch_verified_reports(origin, remote_state, head, nodes) if nodes else ():
            # Only names from the record reach the commit, because a stolen node can report any text.
            lines += (
                outcome_line(id_, _as_kept(each, head.approval.seq, mesh.gitmesh))
                for id_, outcomes in sorted((report.outcomes or {}).items())
                if id_ in leaving and node_of(id_) == report.node
                for each in outcomes[-MAX_OUTCOMES:]
                if each.result is not ConfigResult.UNKNOWN and each.first <= head.approval.seq
            )
    return lines


def _as_kept(outcome: ConfigOutcome, approval: int, release: str | None) -> ConfigOutcome:
    """The previous release would skip a line that names the secrets."""
    with_secrets = None if awaits_upgrade(release) else outcome.with_secrets
    return replace(outcome, last=min(outcome.last, approval), with_secrets=with_secrets)


def active_nodes(remote_state: RemoteState) -> list[str]:
    return [name for name, node in remote_state.mesh.nodes.items() if node.state == "active"]


def _fetch_mailbox_refs(origin: Origin, remote_state: RemoteState, refs: Sequence[str]) -> dict[str, str]:
    """Fetch `refs` from the mailbox and return their commits, by ref."""
    mailbox = remote_state.mesh.mailbox
    url = origin.url if mailbox in ("", remote_state.mesh.origin) else mailbox
    return fetch(origin.cache, url, refs, access=origin.access)


def outdated_nodes(origin: Origin, remote_state: RemoteState) -> dict[str, str]:
    """Map each node that cannot read this release's format to the release that it runs. Raises `RepoError`.

    Nodes that are paused or have not reported for a day are omitted: they keep their deployment and report
    the problem when they return. Machines that main replaces are also omitted.
    """
    head = remote_state.head
    if head is None:
        return {}
    epochs = {
        name: node.keys.epoch
        for name, node in remote_state.mesh.nodes.items()
        if node.keys and (node.pause.ends <= origin.now if node.pause else node.state == "active")
    }
    formats = format_of(remote_state.mesh.gitmesh)
    old = fetch_verified_reports(
        origin, remote_state, head, epochs, lambda each: not can_read(each.client, formats)
    )
    return {
        each.node: each.client
        for each in old
        if origin.now - each.issued < REPORT_TIMEOUT and each.epoch == epochs[each.node]
    }


def fetch_acknowledgements(origin: Origin, approval: Approval, since: int = 0) -> Acknowledgements:
    """Check which unrevoked nodes have acknowledged deploy `since` of `approval` (0: the current deploy).

    Raises `RepoError`, and `VerificationError` if the current deploy is invalid.
    """
    with origin.lock():
        remote_state = origin.fetch_state(readers=False)
        head = remote_state.head
        if head is None or head.approval.seq < approval.seq:
            return Acknowledgements(0, {})
        since = since or head.deploy.seq
        refs = _fetch_mailbox_refs(origin, remote_state, [_REPORTS])
        missing = {}
        for node, slice_ in _unrevoked_slices(remote_state, head).items():
            commit = refs.get(_REPORTS.replace("*", node))
            reason = _why_unacknowledged(origin, commit, slice_, head, since)
            if reason is not None:
                missing[node] = reason
        return Acknowledgements(since, missing)


def _unrevoked_slices(remote_state: RemoteState, head: Head) -> dict[str, Slice]:
    found = open_slices(dict(sorted(remote_state.seen.files.items())), head.approval)
    return {node: slice_ for node, slice_ in found.items() if slice_.state is not NodeState.REVOKED}


def _why_unacknowledged(
    origin: Origin, commit: str | None, slice_: Slice, head: Head, since: int
) -> str | None:
    """Return why the node's report at `commit` does not acknowledge deploy `since`, or None if it does."""
    try:
        blob = (
            None if commit is None else read_file(origin.cache, commit, "report.json", MAX_MAILBOX_DOCUMENT)
        )
        if blob is None:
            return "has not reported yet"
        report, _ = verify_report(blob, slice_, head.trusted.root.mesh)
    except (MalformedCommitError, VerificationError):
        return "sent a report that fails verification"
    if report.deploy_seq < since:
        refuses = f", and rejects the deploy it now receives: {report.stale}" if report.stale else ""
        return f"last accepted deploy {report.deploy_seq}{refuses}"
    if report.deploy_seq > head.deploy.seq:
        return (
            f"accepted deploy {report.deploy_seq}, which is not visible from here: origin may be serving "
            "two different histories"
        )
    if report.deploy_seq == head.deploy.seq and report.deploy_sha256 != head.deploy_sha256:
        return (
            f"received a different deploy {report.deploy_seq} than this machine: origin may be serving two "
            "different histories"
        )
    return None
