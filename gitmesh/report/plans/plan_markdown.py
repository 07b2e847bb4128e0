"""Render a plan as a pull request comment: the risks, a summary per service, then collapsed details (G2).

Text from the repository appears only in code spans and blocks that it cannot close (F6).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from gitmesh.core.model.refusal import Refusal
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.report.plans.brief import with_decisive_values
from gitmesh.report.plans.plan import detail_lines, effect_items, heading, warning_lines
from gitmesh.report.plans.risks import risk_sentences
from gitmesh.report.plans.summaries import (
    Summary,
    describe_alike,
    describe_difference,
    describe_summary,
    summarise_plan,
)
from gitmesh.report.plans.values import ShownDifference, ValueFilter
from gitmesh.report.refusals.markdown import MAX_COMMENT_CHARS, code, fence_for
from gitmesh.text.safe import safe
from gitmesh.text.wording import MANY_NODES, pluralize

_RISK_CHARS = MAX_COMMENT_CHARS // 2
_SUMMARY_CHARS = MAX_COMMENT_CHARS // 4
_WARNING_CHARS = MAX_COMMENT_CHARS // 8
_EFFECT_CHARS = MAX_COMMENT_CHARS // 16
_MAX_ALIKE_RISKS = 8
_MAX_VALUES = 40
_FEW_VALUES = 8
_MAX_VALUE_CHARS = 160
_MAX_DIFF_LINES = 16


def as_markdown(
    plan: MeshPlan, record: str, *, verbose: bool = False, warnings: Iterable[Refusal] = ()
) -> str:
    """Return the comment. It fits into GitHub's limit, and says what it leaves out."""
    values = ValueFilter.of(plan)
    summaries = summarise_plan(with_decisive_values(plan), verbose=verbose)
    risks = f"{pluralize(len(plan.risks), 'risk')}; " if plan.risks else ""
    warned = (f"- {each}" for each in warning_lines(plan, warnings, _quote))
    blocks = [
        f"**gitmesh plan:** {risks}{heading(plan)}\n",
        _titled("Risks", _risk_lines(plan, values)),
        _titled("New warnings", _fit(warned, _WARNING_CHARS, "warning")),
        _titled("Changes", _summary_lines(plan, summaries, values)),
        _titled("Other effects", _fit(_effect_lines(plan), _EFFECT_CHARS, "effect")),
    ]
    above = "\n".join(filter(None, blocks))
    details = detail_lines(plan, record, verbose=verbose)
    return f"{above}\n{_collapsed(details, MAX_COMMENT_CHARS - len(above))}"


def _risk_lines(plan: MeshPlan, values: ValueFilter) -> list[str]:
    """List fewer examples of each kind until all kinds fit."""
    lines: list[str] = []
    limits: list[int | None] = [None] if len(plan.nodes) <= MANY_NODES else []
    for most in (*limits, *range(_MAX_ALIKE_RISKS, 0, -1)):
        sentences = risk_sentences(plan, values, most, _quote)
        lines = [f"- **{category.title()}:** {sentence}." for category, sentence in sentences]
        if sum(map(len, lines)) <= _RISK_CHARS:
            break
    return _fit(lines, _RISK_CHARS, "risk")


def _effect_lines(plan: MeshPlan) -> Iterator[str]:
    for section in effect_items(plan):
        for each in section.below:
            yield f"- **{section.line.title()}:** {code(each.line.replace('`', ''))}"


def _summary_lines(plan: MeshPlan, summaries: Sequence[Summary], values: ValueFilter) -> list[str]:
    """Show less of each summary until all fit: first drop the lines of files, then the values."""
    entries: list[str] = []
    limits = ((_MAX_VALUES, _MAX_DIFF_LINES), (_MAX_VALUES, 0), (_FEW_VALUES, 0), (1, 0), (0, 0))
    for most_values, most_lines in limits:
        entries = [_summary_entry(plan, each, values, most_values, most_lines) for each in summaries]
        if sum(len(each) + 1 for each in entries) <= _SUMMARY_CHARS:
            break
    return _fit(entries, _SUMMARY_CHARS, "change")


def _summary_entry(
    plan: MeshPlan, summary: Summary, values: ValueFilter, most_values: int, most_lines: int
) -> str:
    shown = summary.differences[:most_values]
    below = [_difference_entry(summary, values.show(each), most_lines) for each in shown]
    if hidden := len(summary.differences) - len(shown):
        below.append(f"{pluralize(hidden, 'more value')} in the details")
    if summary.alike:
        below.append(describe_alike(summary, _quote))
    return "\n  - ".join([f"- {describe_summary(plan, summary, _quote)}", *below])


def _difference_entry(summary: Summary, shown: ShownDifference, most_lines: int) -> str:
    """Return a difference, with its changed lines if they are few."""
    line = describe_difference(summary, shown, _quote)
    if not 0 < len(shown.lines) <= most_lines:
        return line
    changed = [safe(_shorten(each)) for each in shown.lines]
    fence = fence_for("\n".join(changed))
    return "\n    ".join([line, f"{fence}diff", *changed, fence])


def _quote(text: str) -> str:
    return code(_shorten(text))


def _shorten(text: str) -> str:
    return text if len(text) <= _MAX_VALUE_CHARS else f"{text[:_MAX_VALUE_CHARS]}…"


def _titled(title: str, lines: list[str]) -> str:
    return "\n".join([f"#### {title}", "", *lines, ""]) if lines else ""


def _fit(entries: Iterable[str], limit: int, noun: str) -> list[str]:
    """Return the entries that fit into `limit` characters, and a note that counts the others."""
    kept, omitted = [], 0
    for entry in entries:
        limit -= len(entry) + 1
        if limit < 0:
            omitted += 1
        else:
            kept.append(entry)
    note = f"- and {pluralize(omitted, f'more {noun}')}, which `gitmesh plan --verbose` lists"
    return [*kept, note] if omitted else kept


def _collapsed(lines: list[str], limit: int) -> str:
    kept: list[str] = []
    room = limit
    for line in lines:
        room -= len(line) + 1
        if room < 0:
            kept.append(f"and {len(lines) - len(kept)} more lines: run gitmesh plan")
            break
        kept.append(line)
    text = "\n".join(kept)
    fence = fence_for(text)
    return f"<details><summary>All values and steps</summary>\n\n{fence}text\n{text}\n{fence}\n\n</details>\n"
