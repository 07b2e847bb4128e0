"""Wait for a stage of the nodes' switch to a forge."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.forge_setup.node_progress import NodeProgress
from gitmesh.app.waiting.await_deployment import await_deployment
from gitmesh.app.waiting.sync_rounds import Polling
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.assess.expectation import Expectation
from gitmesh.assess.status import MeshStatus
from gitmesh.assess.verdict import ChangeVerdict
from gitmesh.core.model.condition import MAIN, Reason
from gitmesh.trust.errors import VerificationError

_STEPS = {"switch": "the nodes have not finished this stage yet"}


class SwitchStage(Struct):
    """A stage that lasts until nothing is `awaited`. Each round of its wait calls `advance`."""

    progress: NodeProgress
    advance: Callable[[], NodeProgress]
    awaited: Callable[[NodeProgress], dict[str, str]]
    read_status: Callable[[], MeshStatus]

    def wait(
        self, checkout: Checkout, controller: str, seconds: int, on_waiting: Callable[[str], None]
    ) -> ChangeVerdict:
        """Wait up to `seconds`. Nodes switch even if a service fails, so no failure ends the wait."""
        names = {controller, *self.progress.pending} - {""}
        expected = Expectation(steps=_STEPS, names=names, ignored=set(Reason) - {Reason.ROLLED_BACK})
        polling = Polling(
            confirm=partial(self._confirm, on_waiting),
            read_status=self._read,
            needs_reports=True,
            patience=seconds,
            outlasts_approval=True,
        )
        return await_deployment(checkout, expected, seconds // 60, on_waiting, polling)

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

    def _confirm(self, on_waiting: Callable[[str], None], _: ChangeVerdict) -> list[str]:
        awaited = self.awaited(self.progress)
        for name, reason in awaited.items():
            on_waiting(f"{name} is waiting for {reason}")
        return [] if awaited else list(_STEPS)
