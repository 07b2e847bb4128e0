"""Express a stage of the nodes' switch to a forge as a `Goal`."""

from __future__ import annotations

from collections.abc import Callable

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.forge_setup.node_progress import NodeProgress
from gitmesh.app.waiting.sync_rounds import Goal, Round
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.condition import MAIN, Reason, Severity
from gitmesh.core.model.ids import node_of
from gitmesh.trust.errors import VerificationError


class SwitchStage(Struct):
    """A stage that lasts until nothing is `awaited`. Each round of its goal calls `advance`."""

    progress: NodeProgress
    advance: Callable[[], NodeProgress]
    awaited: Callable[[NodeProgress], dict[str, str]]
    read_status: Callable[[], MeshStatus]

    def goal(self, controller: str, seconds: int) -> Goal:
        """Return the goal of a wait of `seconds`. Nodes switch even if a service fails, so none ends it."""
        return Goal(
            {controller, *self.progress.pending} - {""},
            self._remaining,
            ignores=lambda cause: cause.condition.reason is not Reason.ROLLED_BACK,
            patience=seconds,
            needs_reports=True,
            outlasts_approval=True,
            read_status=self._read,
        )

    def _read(self) -> MeshStatus:
        self.progress = self.advance()
        try:
            status = self.read_status()
        except VerificationError as error:
            raise CommandError(f"the current deploy failed verification: {error}", "gitmesh status") from None
        if not self.progress.is_announced:
            return status
        # Later commits must not delay the pulls, because the controller deploys them only after its switch.
        return replace(status, conditions=[each for each in status.conditions if each.subject != MAIN])

    def _remaining(self, round_: Round) -> list[str]:
        lines = [f"{name} is waiting for {reason}" for name, reason in self.awaited(self.progress).items()]
        restored = {each.subject for each in round_.conditions if each.severity is Severity.WAITING}
        reachable = sorted(id_ for id_ in restored if node_of(id_) not in round_.unreachable)
        return lines + [f"{id_} is still rolling back" for id_ in reachable]
