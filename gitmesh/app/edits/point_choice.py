"""Choose the restore point from which a lost application is recovered."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import chain

from gitmesh.app.edits.restore_request import request_history, saved_data
from gitmesh.app.log import warn
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.backup import Point
from gitmesh.text.wording import in_utc

FallbackConsent = Callable[[str, Point, Point | None], bool]
"""Whether an assignment may use a fallback point instead of its last consistent one."""


def choose_point(
    checkout: Checkout, id_: str, points: Iterator[Point], consent: FallbackConsent
) -> Point | None:
    """Return the first of `points`, which are newest first, that the operator has not rejected."""
    candidates = _without_superseded(checkout, id_, points)
    newest = next(candidates, None)
    if newest is None or not newest.fallback:
        return newest
    consistent = next((each for each in candidates if not each.fallback), None)
    return newest if consent(id_, newest, consistent) else consistent


def _without_superseded(checkout: Checkout, id_: str, points: Iterator[Point]) -> Iterator[Point]:
    """Skip the data that the last restore replaced, in case its node was lost before the next backup."""
    if (request := checkout.mesh.assignments[id_].restore) is None:
        yield from points
        return

    # A revert can bring back an old entry, which then restores nothing.
    history = request_history(checkout, id_)
    requested_at = min((each.time for each in history if each.request == request), default=0)
    superseded, restored = list[Point](), list[Point]()
    for point in points:
        if point.id == request.point[: len(point.id)]:
            restored.append(point)
            break
        if point.time < requested_at:
            superseded.append(point)
        else:
            yield point

    if superseded:
        when = in_utc(requested_at)
        if restored and (not request.only or {*saved_data(checkout, id_, restored[0])} <= {*request.only}):
            warn(f"note: skipping the points of {id_} that the restore of {when} superseded")
        else:  # no point has the data as that restore left it
            warn(f"warning: the point of {id_} predates its restore of {when}; check the recovered data")
            yield from superseded
    yield from chain(restored, points)
