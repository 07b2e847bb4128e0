"""The deployments that changed each service, with their outcomes. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import StrEnum
from math import inf

from msgspec import Struct
from msgspec.structs import asdict, replace

from gitmesh.assess.outcomes import KeptOutcomes, change_failure, known_outcomes, node_running
from gitmesh.assess.serving import Serving, serving_version
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.image_versions import distinct_tags
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.revision import RevisionPart
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from gitmesh.text.release_notes import ApplicationCommit

SHORT_COMMIT = 10
"""The length of a commit's ID in tables and commands."""


class HistoryEvent(StrEnum):
    """The values of `event` in schemas/history.json."""

    ADDED = "added"
    CHANGED = "changed"
    SECRET = "secret"  # noqa: S105 - the name of an event
    MOVED = "moved"
    STOPPED = "stopped"
    RESUMED = "resumed"
    REMOVED = "removed"
    EARLIEST = "earliest"


class CommitSummary(Struct, frozen=True):
    id: str
    author: str
    subject: str


def label_subject(subject: str, edit: str, deployed: str) -> str:
    """Return the subject of the commit `edit`, for display next to the ID of the `deployed` commit."""
    return subject if edit == deployed else f"includes {edit[:7]}: {subject}"


class HistoryEntry(Struct, frozen=True, kw_only=True):
    """A deployment of `commit` that changed `service`, in the numbered `approval` at the Unix `time`."""

    service: str
    event: HistoryEvent
    approval: int
    time: int
    commit: str
    images: dict[str, str]
    is_stopped: bool = False
    is_retagged: bool = False
    """Whether the tags changed without their digests."""
    parts: frozenset[RevisionPart] = frozenset()
    """The parts of the revision that differ."""
    until: int | None = None
    """The approval of the service's next entry, or None if this is its newest."""
    commits: Sequence[CommitSummary] = ()
    """The commits that made the change, newest first, as far as the repository has them."""
    source_commits: Sequence[ApplicationCommit] = ()
    """The application's commits that the releases among them list."""
    result: ConfigResult = ConfigResult.UNKNOWN
    reason: Reason | None = None

    @property
    def version(self) -> str:
        return ", ".join(distinct_tags(self.images.values()))

    @property
    def version_label(self) -> str:
        return f"{self.version} (same image)" if self.is_retagged else self.version

    @property
    def outcome(self) -> str:
        """Return the result, or why there is none."""
        if self.event is HistoryEvent.REMOVED:
            return HistoryEvent.REMOVED.value
        return HistoryEvent.STOPPED.value if self.is_stopped else self.result.value

    @property
    def is_healthy(self) -> bool:
        return self.result is ConfigResult.HEALTHY

    @property
    def authors(self) -> str:
        return ", ".join(dict.fromkeys(each.author for each in self.commits))

    @property
    def subject(self) -> str:
        if self.event is HistoryEvent.EARLIEST:
            return "(the deploy branch starts here)"
        others = f" (and {len(self.commits) - 1} more)" if self.commits[1:] else ""
        return self.commits[0].subject + others if self.commits else ""

    def as_json(self) -> Json:
        return {
            "service": self.service,
            "event": self.event.value,
            "time": self.time,
            "commit": self.commit,
            "commits": [{"id": e.id, "author": e.author, "subject": e.subject} for e in self.commits],
            "application_commits": [asdict(each) for each in self.source_commits],
            "images": self.images,
            "version": self.version,
            "outcome": self.outcome,
            "reason": self.reason,
        }


def entries_of_service(
    entries: Iterable[HistoryEntry], id_: str, siblings: Collection[str] = (), *, has_moved: bool = False
) -> Iterator[HistoryEntry]:
    """Yield the service's `entries` back to its addition, including those from before a move.

    `siblings` are its module's other assignments. If it `has_moved`, the newest entry has another ID already.
    """
    ran_as, others = id_, set(siblings)
    for entry in entries:
        is_former_self = module_of(entry.service) == module_of(id_) and entry.service not in others
        if entry.event is HistoryEvent.REMOVED:
            others.add(entry.service)
        elif is_former_self if has_moved else entry.service == ran_as:
            yield entry
            if entry.event is HistoryEvent.ADDED:
                return
            ran_as, has_moved = entry.service, entry.event is HistoryEvent.MOVED


def with_outcomes(
    entries: Iterable[HistoryEntry], status: MeshStatus | None, kept: KeptOutcomes
) -> list[HistoryEntry]:
    """Return the entries, which are newest first, with the results that their nodes have reported."""
    listed, judged = list(entries), []
    by_service: dict[str, list[HistoryEntry]] = defaultdict(list)
    for entry in listed:
        by_service[entry.service].append(entry)
    for entry in listed:
        has_run = entry.event is not HistoryEvent.REMOVED and not entry.is_stopped
        result = _with_outcome(entry, status, kept, by_service[entry.service]) if has_run else entry
        if status and result.is_healthy:
            result = _with_certificates(result, status, by_service[entry.service])
        judged.append(result)
    return judged


def _with_certificates(
    entry: HistoryEntry, status: MeshStatus, history: Sequence[HistoryEntry]
) -> HistoryEntry:
    """Withdraw `healthy` if an edge lacked a certificate for the entry's host names.

    An edge may have skipped the entry's approvals, so a lack during any entry with the same names counts.
    """
    periods = [each for node in status.nodes for each in node.uncertified.get(entry.service, ())]
    if own := next((each for each in periods if _overlaps(each, entry)), None):
        return replace(entry, result=own.result, reason=own.reason)
    hosts = _span_of(RevisionPart.HOSTS, entry, history)
    alike = (each for each in history if hosts.since <= each.approval < hosts.until)
    is_doubtful = any(_overlaps(period, each) for each in alike for period in periods)
    return replace(entry, result=ConfigResult.UNKNOWN) if is_doubtful else entry


def _overlaps(period: ConfigOutcome, entry: HistoryEntry) -> bool:
    return period.last >= entry.approval and (entry.until is None or period.first < entry.until)


def _with_outcome(
    entry: HistoryEntry, status: MeshStatus | None, kept: KeptOutcomes, history: Sequence[HistoryEntry]
) -> HistoryEntry:
    id_ = entry.service
    outcomes = known_outcomes(status, kept, id_)
    config, secrets = (_span_of(part, entry, history) for part in (RevisionPart.CONFIG, RevisionPart.SECRETS))
    if recorded := [each for each in outcomes if _is_verdict_on(each, entry, config, secrets)]:
        entry = replace(entry, result=recorded[-1].result, reason=recorded[-1].reason)
    if not (status and (node := node_running(status, id_))):
        return entry
    is_current = entry.until is None and entry.time <= status.approved and id_ in node.assignments
    if is_current and (failure := change_failure(status, node, id_)):
        return replace(entry, result=ConfigResult.FAILED, reason=failure)
    if is_current and RevisionPart.SECRETS in entry.parts:
        if any((each.subject, each.reason) == (id_, Reason.SECRET_REJECTED) for each in node.conditions):
            return replace(entry, result=ConfigResult.FAILED, reason=Reason.SECRET_REJECTED)
        if id_ in node.outdated:
            return replace(entry, result=ConfigResult.UNKNOWN, reason=None)
    is_undecided = any(each.result is ConfigResult.UNKNOWN for each in node.outcomes.get(id_, ())[-1:])
    if is_current and not recorded and not is_undecided and node.has_accepted(status.seq):
        is_serving = serving_version(node, id_) is Serving.CURRENT
        return replace(entry, result=ConfigResult.HEALTHY) if is_serving else entry
    return entry


class _Span(Struct, frozen=True):
    """The approvals that set a part of a revision and that next changed it, as far as they are listed."""

    since: int
    until: float


def _span_of(part: RevisionPart, entry: HistoryEntry, history: Sequence[HistoryEntry]) -> _Span:
    changes = [each.approval for each in history if part in each.parts]
    since = max((each for each in changes if each <= entry.approval), default=0)
    return _Span(since, min((each for each in changes if each > entry.approval), default=inf))


def _is_verdict_on(outcome: ConfigOutcome, entry: HistoryEntry, config: _Span, secrets: _Span) -> bool:
    """Return whether the node judged this deployment. It does not judge a resume again."""
    has_ended = entry.until is not None and outcome.first >= entry.until
    if has_ended or outcome.last < entry.approval or outcome.result is ConfigResult.UNKNOWN:
        return False
    if outcome.result is ConfigResult.HEALTHY and _had_other_secrets(outcome, entry.approval, secrets):
        return False
    if entry.event in (HistoryEvent.SECRET, HistoryEvent.RESUMED):
        is_judged = outcome.first >= entry.approval or outcome.since >= entry.time
        return is_judged and not _was_missed(outcome, config)
    # Callers that list a single entry do not know which later one changed the configuration.
    until = entry.until if config.since == entry.approval and entry.until else config.until
    return not _was_missed(outcome, _Span(config.since, until))


def _was_missed(outcome: ConfigOutcome, config: _Span) -> bool:
    """A node that missed a change and its reversal has one outcome for the time before and after both."""
    return outcome.first < config.since and outcome.last >= config.until


def _had_other_secrets(outcome: ConfigOutcome, approval: int, secrets: _Span) -> bool:
    """Return whether a configuration may have worked only with secrets from before or after `approval`."""
    if (worked_with := outcome.with_secrets) is None:
        return False
    if secrets.since == approval or secrets.since > outcome.first:
        return not secrets.since <= worked_with < secrets.until
    return 0 < worked_with < approval
