"""Read other nodes' reports to learn whether a removed or moved assignment has stopped (D5).

Removing a login at deploy time would break a consumer that stops late, and no fixed delay suits a machine
that is off. Revoked and removed nodes are not waited for.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from pathlib import Path

from msgspec import Struct, field

from gitmesh.core.model.ids import node_of
from gitmesh.host.fill.result import UnconfirmedStop
from gitmesh.host.node.installation import Installation
from gitmesh.repo.git.objects import MalformedCommitError, read_file
from gitmesh.repo.git.transport import RepoError, fetch
from gitmesh.trust.document_bytes import read_signed
from gitmesh.trust.documents import FormerConsumer, Report
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import raw_signing_key
from gitmesh.trust.moved_away import may_run
from gitmesh.trust.verify import MAX_MAILBOX_DOCUMENT, VerifiedBundle


class PeerReports(Struct, frozen=True):
    """Other nodes' reports, fetched on demand. `runs` lists this node's own assignments."""

    cache: Path
    installed: Installation
    verified: VerifiedBundle
    runs: Collection[str]
    found: dict[str, Report | None] = field(default_factory=dict)

    def has_stopped(self, assignment: str, since: int) -> bool:
        """Return whether a consumer that was removed in deploy `since` no longer needs its login.

        It must have stopped, be healthy with its new provider (D9), or be on a node that left the mesh.
        """
        node = node_of(assignment)
        former = (self.verified.slice.left or {}).get(assignment)
        moved = former is not None and bool(former.moved)
        if node == self.installed.node and not moved:
            return assignment not in self.runs
        if former is None or former.sign is None:
            return former is not None
        report = self.report_of(node, former)
        if report is None or report.runs is None or report.deploy_seq < since:
            return False
        return report.works(assignment) if moved else assignment not in report.runs

    def is_move_pending(self, assignment: str) -> bool:
        """Return whether `assignment` has moved and is not yet reported healthy at its new location."""
        former = (self.verified.slice.left or {}).get(assignment)
        if former is None or not former.moved:
            return False
        report = None if former.sign is None else self.report_of(node_of(assignment), former)
        return report is None or not report.works(assignment)

    def first_unconfirmed_stop(self, ran_as: Collection[str]) -> UnconfirmedStop | None:
        """Return the first id in `ran_as` that its node has not reported as stopped, or None (G8)."""
        for id_, report in self.former_reports(ran_as):
            runs = may_run(report, id_)
            if runs is not False:
                return UnconfirmedStop(id_, seen=bool(runs))
        return None

    def former_reports(self, ran_as: Collection[str]) -> Iterator[tuple[str, Report | None]]:
        """Yield (id, report or None) for each id in `ran_as` that was on another, still trusted node."""
        for id_ in ran_as:
            former, node = (self.verified.slice.left or {}).get(id_), node_of(id_)
            if former is not None and former.sign is not None and node != self.installed.node:
                yield id_, self.report_of(node, former)

    def last_reported_deploy(self, earlier_names: Collection[str]) -> int:
        """Return the latest deploy that this machine reported under any of its names, or 0."""
        own = self.verified.slice
        signer = FormerConsumer(own.sign, own.epoch)
        found = (self.report_of(name, signer) for name in sorted({own.node, *earlier_names}))
        return max((each.deploy_seq for each in found if each is not None), default=0)

    def report_of(self, node: str, former: FormerConsumer) -> Report | None:
        """Return the node's report if the key in `former` signed it. Each node is fetched once."""
        if node not in self.found:
            self.found[node] = self._fetch(node, former)
        return self.found[node]

    def _fetch(self, node: str, former: FormerConsumer) -> Report | None:
        """Fetch and verify a node's report. Return None on failure; the next pull tries again."""
        ref = f"refs/gitmesh/report/{node}"
        try:
            refs = fetch(self.cache, self.installed.mailbox, [ref], access=self.installed.access())
        except RepoError:
            return None
        return read_report(self.cache, refs.get(ref), self.verified.mesh, node, former)


def read_report(
    cache: Path, commit: str | None, mesh: str, node: str, signer: FormerConsumer
) -> Report | None:
    """Return the report of `node` in a fetched commit, or None if it is missing or fails verification."""
    try:
        blob = read_file(cache, commit, "report.json", MAX_MAILBOX_DOCUMENT) if commit else None
        key = raw_signing_key(signer.sign or "")
        report, _ = read_signed(Report, blob or b"", mesh, keys=[key], limit=MAX_MAILBOX_DOCUMENT)
    except (RepoError, MalformedCommitError, VerificationError):
        return None
    return report if (report.node, report.epoch) == (node, signer.epoch) else None
