"""Wait for the outcome of the moves that lost a node."""

from __future__ import annotations

from collections.abc import Callable, Collection
from pathlib import Path

from gitmesh.app.edits.lost_moves import ending_moves
from gitmesh.app.errors import CommandError
from gitmesh.app.waiting.await_deployment import await_deployment, describe_wait
from gitmesh.app.waiting.sync_rounds import Polling
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.expectation import Expectation
from gitmesh.assess.verdict import ChangeVerdict, Outcome


def await_receipts(
    folder: Path, gone: Collection[str], minutes: int, on_waiting: Callable[[str], None]
) -> bool:
    """Return True once the surviving nodes have ended those moves, or False if main needs approval.

    Only their receipts tell whether the data has arrived. Raises `CommandError`.
    """
    main = open_mesh(folder, "HEAD").fetched()
    moves = ending_moves(main.record, gone)
    if not moves:
        return True
    steps = {each.id: f"{each.leader} is ending the move of {each.assignment}" for each in moves}

    def confirm(_: ChangeVerdict) -> set[str]:
        return steps.keys() - open_mesh(folder, "HEAD").fetched().record.transfers.keys()

    expected = Expectation(steps=steps, names=[each.assignment for each in moves], concerning=())
    polling = Polling(confirm=confirm, needs_reports=True)
    verdict = await_deployment(main, expected, minutes, on_waiting, polling)
    if not verdict.is_done and verdict.outcome is not Outcome.AWAITS_APPROVAL:
        details = describe_wait(verdict, folder)
        raise CommandError(f"a move has not ended yet\n\n{details}\n\nrepeat the command to continue")
    return verdict.is_done
