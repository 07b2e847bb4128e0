"""Format the figures of all meshes, and the timeline of one merge."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from statistics import median

from benchmarks.merges.idle import IdleCost
from benchmarks.merges.timing import TimedMerge
from benchmarks.releases.timing import Line

_LINE_WIDTH = 220


@dataclass
class MeshResults:
    """What one mesh has measured so far. A run that failed is None."""

    label: str
    seconds: dict[str, list[float | None]] = field(default_factory=dict)
    idle: IdleCost | None = None
    has_errors: bool = False


def format_table(meshes: Sequence[MeshResults]) -> Iterator[str]:
    """Yield a row for each case and mesh. A ratio is the row's median over that of the first mesh."""
    yield f"{'':16}{'':10}{'median (range)':>28}{'ratio':>8}  runs"
    for case, first in meshes[0].seconds.items():
        for mesh in meshes:
            runs = mesh.seconds.get(case, [])
            served, reference = [each for each in runs if each], [each for each in first if each]
            figure = f"{median(served):.1f} s ({min(served):.1f} to {max(served):.1f})" if served else "none"
            ratio = f"{median(served) / median(reference):.2f}" if served and reference else ""
            listed = ", ".join(f"{each:.1f}" if each else "failed" for each in runs)
            yield f"{case:16}{mesh.label:10}{figure:>28}{ratio:>8}  {listed}"


def format_idle(cost: IdleCost) -> Iterator[str]:
    for node, share in cost.gitmesh.items():
        yield f"idle {node}: gitmesh uses {share:.2%} of a core, the whole machine {cost.machine[node]:.2%}"
    requests = ", ".join(f"{count:.1f} {kind}" for kind, count in cost.requests.items())
    yield f"idle requests per minute: {requests}"


def format_timeline(run: TimedMerge, journal: Sequence[Line]) -> Iterator[str]:
    """Yield the `journal` entries from the merge to the end, and each response that the visitor first saw."""
    end = run.merged + seconds if (seconds := run.live_seconds or run.seconds) else run.polls[-1].ended
    seen: dict[str, float] = {}
    for poll in run.polls:
        answer = f"version {poll.version} {' '.join(poll.details)}" if poll.version else poll.error
        seen.setdefault(answer, poll.ended)
    lines = [*journal, *((time, f"* {answer}") for answer, time in seen.items())]
    timed = sorted((each for each in lines if run.merged <= each[0] <= end), key=lambda each: each[0])
    for (previous, _), (time, text) in pairwise([(run.merged, ""), *timed]):
        gap = f"+{time - previous:.1f}" if time - previous >= 1 else ""
        yield f"{time - run.merged:7.2f} {gap:>6}  {text[:_LINE_WIDTH]}"
