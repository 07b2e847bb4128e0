"""Describe unrequested restarts: a loop as a failure, others as a remark and possibly a wait. Pure.

A changed report is pushed, so the text changes ever more rarely as the restarts continue.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.restarts import ContainerRestarts, RestartTally
from gitmesh.host.node.clock import format_utc

_MAX_EXACT_COUNT = 10
_ROUND_COUNTS = (_MAX_EXACT_COUNT, 20, 50, 100, 1000)


def loop_conditions(found: Iterable[ContainerRestarts]) -> Iterator[Condition]:
    """Yield a condition for each container that keeps restarting."""
    for each in found:
        message = f"{_container_prefix(each)}keeps restarting, {_describe(each)}"
        if each.is_loop:
            loop = Condition(each.assignment, Reason.CONTAINER_ENDED, message, Severity.FAILED)
            yield loop.quoting(each.output)
        elif each.may_be_loop:
            yield Condition(each.assignment, Reason.STARTING, message).quoting(each.output)


def restart_remarks(found: Iterable[ContainerRestarts]) -> Iterator[str]:
    for each in found:
        if not each.is_loop:
            yield f"{each.assignment}: {_container_prefix(each)}restarted {_describe(each)}"


def restart_tallies(found: Iterable[ContainerRestarts]) -> dict[str, dict[str, RestartTally]]:
    """Return the exact figures by assignment and container."""
    tallies: dict[str, dict[str, RestartTally]] = {}
    for each in found:
        tallies.setdefault(each.assignment, {})[each.container] = each.tally
    return tallies


def with_reported_lines(
    condition: Condition, loops: Collection[Condition], before: Iterable[Condition]
) -> Condition:
    """Return `condition`. One of the `loops` keeps the output reported `before` until its message changes."""
    for each in before if condition in loops else ():
        is_same = (each.key, each.message) == (condition.key, condition.message)
        if each.lines and is_same and bool(each.excerpt) == bool(condition.excerpt):
            return condition.quoting(each)
    return condition


def _container_prefix(found: ContainerRestarts) -> str:
    return "" if found.container == module_of(found.assignment) else f"({found.container}) "


def _describe(found: ContainerRestarts) -> str:
    """Return how often and when a container restarted, and how it ended."""
    first, last = found.restarts[0], found.restarts[-1]
    if last.number > _MAX_EXACT_COUNT:
        count = max(each for each in _ROUND_COUNTS if each < last.number)
        # The latest ending would change the text at each restart if two kinds alternate.
        endings = (each.ending for each in found.restarts[-_MAX_EXACT_COUNT:])
        worst = max(endings, key=lambda each: (each.out_of_memory, each.status or 0))
        return f"more than {count} times: {worst.describe()}"
    if last.number == 1:
        return f"once, at {format_utc(last.time)}: {last.ending.describe()}"
    since = f" since {format_utc(first.time)}" if first.number == 1 else ""
    oom_kills = found.tally.oom_kills
    memory = f" ({oom_kills} out of memory)" if oom_kills > last.ending.out_of_memory else ""
    return f"{last.number} times{since}{memory}, last at {format_utc(last.time)}: {last.ending.describe()}"
