"""Which nodes have said, in signed reports, that they were shown a deploy: a freeze is seen in minutes."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

from msgspec import Struct

from gitmesh.core.model.format_versions import can_read
from gitmesh.deploy.remote_state import Origin, RemoteState
from gitmesh.repo.git.objects import MalformedCommitError, read_file
from gitmesh.repo.git.transport import fetch
from gitmesh.trust.documents import Approval, NodeState, Report, Slice
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.verify import MACHINE, Head, open_slice_among, open_slices, verify_report

_REPORTS = "refs/gitmesh/report/*"
SILENT = 86400
"""After so many seconds without a report nobody waits for a node. One that works reports hourly."""


class Acknowledgements(Struct, frozen=True):
    """The first deploy of an approval, 0 where it is not published yet, and by node what is missing of those
    that have not said that they were shown it."""

    seq: int
    missing: Mapping[str, str]


def reports(origin: Origin, remote_state: RemoteState, head: Head, nodes: Collection[str]) -> list[Report]:
    """The reports of these nodes that count, which none does whose slice was changed at origin: that must not
    hold up the deploy that mends it. Raises RepoError where the mailbox can't be reached."""
    refs = _fetched(origin, remote_state, [_REPORTS.replace("*", node) for node in nodes])
    found = []
    for node in sorted(nodes):
        commit = refs.get(_REPORTS.replace("*", node))
        if commit is None or f"nodes/{node}/slice.json" not in remote_state.seen.files:
            continue
        with suppress(MalformedCommitError, VerificationError):
            mine = open_slice_among(remote_state.seen.files, head.approval, node)
            blob = read_file(origin.cache, commit, "report.json", MACHINE)
            if blob is not None and mine.state is not NodeState.REVOKED:
                found.append(verify_report(blob, mine, head.trusted.root.mesh)[0])
    return found


def active_nodes(remote_state: RemoteState) -> list[str]:
    """The nodes that somebody may wait for."""
    return [name for name, node in remote_state.mesh.nodes.items() if node.state == "active"]


def _fetched(origin: Origin, remote_state: RemoteState, refs: Sequence[str]) -> dict[str, str]:
    """The commits of these refs of the mailbox."""
    mailbox = remote_state.mesh.mailbox
    url = origin.url if mailbox in ("", remote_state.mesh.origin) else mailbox
    return fetch(origin.cache, url, refs, access=origin.access)


def nodes_behind(origin: Origin, remote_state: RemoteState, formats: str) -> dict[str, str]:
    """By node, the release that it runs, of those that could not read a deploy in these `formats`.

    One that is paused or was silent for a day holds nobody up: it goes on with what it has, and says so once
    it is back. Nor does a machine that main replaces. Raises RepoError.
    """
    head = remote_state.head
    if head is None:
        return {}
    epochs = {
        name: node.keys.epoch
        for name, node in remote_state.mesh.nodes.items()
        if node.keys and (node.pause.ends <= origin.now if node.pause else node.state == "active")
    }
    return {
        each.node: each.client
        for each in (reports(origin, remote_state, head, epochs) if epochs else ())
        if not can_read(each.client, formats)
        and origin.now - each.issued < SILENT
        and each.epoch == epochs[each.node]
    }


def fetch_acknowledgements(origin: Origin, approval: Approval, since: int = 0) -> Acknowledgements:
    """Who has seen the deploy `since`, or, where that is 0, the first one seen here with `approval`.

    A revoked node is not asked. Raises `VerificationError` where what stands does not count, and RepoError.
    """
    with origin.in_turn():
        remote_state = origin.look(readers=False)
        head = remote_state.head
        if head is None or head.approval.seq < approval.seq:
            return Acknowledgements(0, {})
        since = since or head.deploy.seq
        refs = _fetched(origin, remote_state, [_REPORTS])
        missing = {}
        for node, mine in _slices(remote_state, head).items():
            commit = refs.get(_REPORTS.replace("*", node))
            wrong = _missing(origin, commit, mine, head, since)
            if wrong is not None:
                missing[node] = wrong
        return Acknowledgements(since, missing)


def _slices(remote_state: RemoteState, head: Head) -> dict[str, Slice]:
    """The approved slice of every node that may run anything, by node."""
    found = open_slices(dict(sorted(remote_state.seen.files.items())), head.approval)
    return {node: mine for node, mine in found.items() if mine.state is not NodeState.REVOKED}


def _missing(origin: Origin, commit: str | None, mine: Slice, head: Head, since: int) -> str | None:
    """What is missing until `mine` has said that it was shown deploy `since`; None where nothing is."""
    try:
        blob = None if commit is None else read_file(origin.cache, commit, "report.json", MACHINE)
        if blob is None:
            return "has not reported yet"
        report, _ = verify_report(blob, mine, head.trusted.root.mesh)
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
