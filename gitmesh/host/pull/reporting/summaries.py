"""Shorten lists in which one cause affects many consumers, for a pull's output and the node's report."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator
from functools import lru_cache
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace

from gitmesh.core.model.frozen_text import parse_purged

if TYPE_CHECKING:
    from gitmesh.host.apply.result import ApplyResult
    from gitmesh.host.pull.pull_result import PullResult
    from gitmesh.trust.documents import Report, ReportedWait

MAX_PRINTED, MAX_REPORTED = 10, 100
"""The number of entries per cause that are listed in full."""
_SUMMARY_OUTCOMES = 3
_NAME = re.compile(r"(?<!\S)\S*[0-9@_.:]\S*")
_Entry = TypeVar("_Entry")


def change_counts(outcome: ApplyResult) -> list[str]:
    """Return a line for each kind of change to an assignment's files and containers."""
    changes = {
        "wrote": outcome.changed, "repaired": outcome.drifted, "removed": outcome.removed,
        "started": outcome.started,
    }  # fmt: skip
    return [f"{outcome.assignment}: {verb} {len(each)}" for verb, each in changes.items() if each]


def without_change_counts(result: PullResult) -> PullResult:
    """Return `result` with one line per changed assignment in place of its `change_counts`."""
    plain: dict[str, str] = {}
    for outcome in result.outcomes:
        verb = "repaired" if outcome.drifted else "changed"  # also true of a stop, failure or rollback
        if result.runs is not None and outcome.assignment not in result.runs and outcome.removed:
            verb = "removed"
        plain |= dict.fromkeys(change_counts(outcome), f"{outcome.assignment}: {verb}")
    return replace(result, new=list(dict.fromkeys(plain.get(each, each) for each in result.new)))


def summarise_result(result: PullResult) -> PullResult:
    """Return `result` with one counted example for each cause that has more than `MAX_PRINTED` entries."""
    return replace(
        result,
        new=[*_shorten(result.new, _opening_words, "", MAX_PRINTED, 1)],
        remarks=[*_shorten(result.remarks, _opening_words, "", MAX_PRINTED, 1)],
        waiting=[*_shorten(result.waiting, _wait_cause, "requirement", MAX_PRINTED, 1)],
        failed=[
            *_shorten(result.failed, lambda each: _without_names(each.message), "message", MAX_PRINTED, 1)
        ],
    )


def summarise_report(report: Report) -> Report:
    """Limit each cause to `MAX_REPORTED` entries, keeping all that `Report.works` and `purged` depend on."""

    def local(subject: str) -> str:
        return subject if subject.endswith(f"@{report.node}") else ""

    def shorten(
        entries: Iterable[_Entry], cause: Callable[[_Entry], Hashable], text: str = ""
    ) -> tuple[_Entry, ...]:
        return tuple(_shorten(entries, cause, text, MAX_REPORTED, MAX_REPORTED))

    return replace(
        report,
        confirmed=report.confirmed and replace(report.confirmed, routes=None),
        outcomes=report.outcomes
        and {id_: each[-_SUMMARY_OUTCOMES:] for id_, each in report.outcomes.items()},
        waiting=shorten(report.waiting, _wait_cause, "requirement"),
        failed=shorten(
            report.failed, lambda each: (local(each.subject), _without_names(each.message)), "message"
        ),
        remarks=report.remarks
        and shorten(report.remarks, lambda each: parse_purged(each) or _opening_words(each)),
        conditions=report.conditions
        and shorten(
            report.conditions, lambda each: (local(each.subject), each.reason, each.severity), "message"
        ),
    )


def _shorten(
    entries: Iterable[_Entry], cause: Callable[[_Entry], Hashable], text: str, limit: int, examples: int
) -> Iterator[_Entry]:
    """Yield only `examples` entries for each cause that has more than `limit`.

    The last example counts the others, in its field `text` if it is not a string.
    """
    caused: list[tuple[Hashable, Any]] = [(cause(each), each) for each in entries]
    totals, seen = Counter(key for key, _ in caused), Counter[Hashable]()
    for key, each in caused:
        seen[key] += 1
        if totals[key] <= limit or seen[key] < examples:
            yield each
        elif seen[key] == examples:
            more = f" (and {totals[key] - examples} similar)"
            yield replace(each, **{text: getattr(each, text) + more}) if text else each + more


def _wait_cause(wait: ReportedWait) -> tuple[str, str]:
    return wait.assignment, wait.on if "@" in wait.on else _without_names(wait.on)


@lru_cache
def _without_names(message: str) -> str:
    return _NAME.sub("*", message)


def _opening_words(message: str) -> str:
    """Return the start of a change or remark. Later words may be node names, which look like any word."""
    return _without_names(" ".join(message.split()[:5]))
