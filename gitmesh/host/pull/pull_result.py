"""The result of a pull, from which its output, metrics and report are built."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct, field

if TYPE_CHECKING:
    from gitmesh.core.model.backup import BackupReport
    from gitmesh.core.model.condition import Condition
    from gitmesh.core.model.confirmation import Confirmations
    from gitmesh.core.model.dependencies import Dependency
    from gitmesh.core.model.front_page import CallResult
    from gitmesh.core.model.image_check import ImageFinding
    from gitmesh.core.model.restarts import ContainerRestarts
    from gitmesh.core.model.service_outcomes import ConfigOutcome
    from gitmesh.core.model.transfer import TransferProgress
    from gitmesh.host.apply.result import ApplyResult
    from gitmesh.host.node.warning_state import WarningState
    from gitmesh.trust.documents import (
        ApplyFailure,
        AssignmentNote,
        ReportedPause,
        ReportedRemotes,
        ReportedWait,
    )


class Notes(Struct):
    """One step's messages about changes (`new`), failures and other remarks."""

    new: list[str] = field(default_factory=list)
    failed: list[ApplyFailure] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)


class BackupFindings(Struct):
    """The state of the node's backups. `wake` is when the next task is due."""

    report: BackupReport | None = None
    conditions: list[Condition] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    wake: int | None = None
    purged: list[str] = field(default_factory=list)
    """The IDs of the completed requests to purge backups."""
    is_unknown: bool = False
    """Whether the node has no usable bundle, without which it cannot look at its backups."""


class PullResult(Struct):
    """A pull's outcome. `stale` explains why no newer deploy was accepted (exit code 75)."""

    node: str
    seq: int = 0
    stale: str = ""
    outcomes: tuple[ApplyResult, ...] = ()
    waiting: list[ReportedWait] = field(default_factory=list)
    failed: list[ApplyFailure] = field(default_factory=list)
    """A format 1 list, like `waiting` and `stands`; see `host.pull.reporting.to_format1`."""
    unanswered: tuple[Dependency, ...] = ()
    """The waits of consumers that have their credential but whose server does not respond."""
    untested: tuple[Dependency, ...] = ()
    """The waits of consumers whose first login their server does not accept yet."""
    remarks: list[str] = field(default_factory=list)
    runs: tuple[str, ...] | None = None
    """The applied assignments, including removed ones that could not be stopped; None if not checked."""
    previews: tuple[str, ...] = ()
    stands: tuple[AssignmentNote, ...] = ()
    proven: tuple[str, ...] = ()
    """The rollout's modules that were healthy on this node for the required time."""
    replicas: tuple[str, ...] = ()
    """The replicas that have no job installed or running."""
    serving: tuple[str, ...] | None = None
    """The assignments with healthy containers behind their ports; None if not checked."""
    confirmed: Confirmations | None = None
    """None if the pull applied nothing."""
    calls: dict[str, dict[str, CallResult]] = field(default_factory=dict)
    uncertified: dict[str, tuple[ConfigOutcome, ...]] = field(default_factory=dict)
    running_versions: dict[str, int] = field(default_factory=dict)
    """The newest version of each service that is healthy and gets all requests, for its callers."""
    paused: ReportedPause | None = None
    """The reason and end time of the node's pause."""
    conditions: list[Condition] = field(default_factory=list)
    """Every current wait and failure, with its reason and start time."""
    keys: dict[str, int] = field(default_factory=dict)
    """The generation time of each key that a service last used on this node, by identity."""
    transfers: dict[str, TransferProgress] = field(default_factory=dict)
    new: list[str] = field(default_factory=list)
    """A message for each change that this pull made."""
    remotes: ReportedRemotes | None = None
    backups: BackupFindings | None = None
    """None if the pull ended before it looked at backups."""
    warnings: WarningState | None = None
    images: tuple[ImageFinding, ...] = ()
    restarts: tuple[ContainerRestarts, ...] | None = None
    """None if the pull ended before it looked at restarts."""

    def add(self, *notes: Notes) -> None:
        """Append the steps' changes and remarks. Failures are added with the conditions instead."""
        for each in notes:
            self.new += each.new
            self.remarks += each.remarks

    @property
    def changed(self) -> bool:
        return bool(self.new)

    @property
    def settled(self) -> bool:
        """Return whether the pull changed nothing and left no work for a later pull."""
        return not any((self.new, self.stale, self.paused, self.waiting, self.failed, self.conditions))
