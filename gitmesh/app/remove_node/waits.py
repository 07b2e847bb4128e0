"""Wait for the deployment of each stage of a removal."""

from __future__ import annotations

from collections.abc import Callable, Collection
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.access import route_in
from gitmesh.app.nodes.await_deployment import Outcome, WaitResult, await_deployment
from gitmesh.app.nodes.await_restore import is_running
from gitmesh.app.nodes.mesh_status import status_reader
from gitmesh.app.nodes.shell_steps import ShellStep
from gitmesh.app.nodes.sync_rounds import Goal, Round
from gitmesh.app.nodes.waker import START_DEPLOY
from gitmesh.app.remove_node.commits import OperatorNeededError, RemovalState
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import node_of

_PATIENCE_SECONDS = 150
"""Services report failures until their providers' nodes have pulled too."""
_APPROVE = "gitmesh approve --wait 0 --key FILE"


class RemovalWaits(Struct, frozen=True):
    """Waits of up to `minutes` each. They raise `CommandError` and `OperatorNeededError`."""

    folder: Path
    minutes: int
    on_waiting: Callable[[str], None]

    def require_approval(self) -> None:
        if any(each.reason is Reason.AWAITS_APPROVAL for each in status_reader(self.folder)().conditions):
            raise OperatorNeededError(RemovalState.AWAITS_APPROVAL, _APPROVE)

    def deployed(self) -> None:
        self._reach(Goal(remaining=lambda _: []))

    def running(self, ids: Collection[str], old: str | None = None) -> None:
        """Wait until the services run, and a deployment records that their data has left the node `old`."""

        def remaining(round_: Round) -> list[str]:
            if not is_running(round_.status, ids):
                return ["the services are not running yet"]
            checkout = open_mesh(self.folder).fetched()
            if not any(old in each.spec.data_nodes for each in checkout.record.transfers.values()):
                return []
            if controller := node_of(round_.status.controller):
                ShellStep(route_in(checkout, controller), f"{START_DEPLOY} || true").run()
            return ["no deployment has recorded the end of the transfers yet"]

        self._reach(Goal(ids, remaining, patience=_PATIENCE_SECONDS))

    def followed(self, nodes: Collection[str]) -> list[str]:
        """Wait until the reachable `nodes` report the current deployment, and return the others."""

        def behind(round_: Round) -> list[str]:
            status = round_.status
            return [
                each.node for each in status.nodes if each.node in nodes and not each.has_accepted(status.seq)
            ]

        def remaining(round_: Round) -> list[str]:
            return [
                f"{name} has not reported yet" for name in behind(round_) if name not in round_.unreachable
            ]

        return behind(
            self._reach(Goal(nodes, remaining, patience=_PATIENCE_SECONDS, needs_reports=True)).last
        )

    def settled(self) -> WaitResult:
        """Wait as `gitmesh sync` does, and return the result even if something has failed."""
        return await_deployment(open_mesh(self.folder), Goal(), self.minutes, self.on_waiting)

    def _reach(self, goal: Goal) -> WaitResult:
        result = await_deployment(open_mesh(self.folder), goal, self.minutes, self.on_waiting)
        if result.outcome is Outcome.AWAITS_APPROVAL:
            raise OperatorNeededError(RemovalState.AWAITS_APPROVAL, _APPROVE)
        if result.outcome is not Outcome.HEALTHY:
            state = "is still in progress" if result.outcome is Outcome.TIMED_OUT else "is stuck"
            advice = "run the command again to continue, or add --cancel"
            raise CommandError(f"the removal {state}\n\n{result.describe(self.folder)}\n\n{advice}")
        return result
