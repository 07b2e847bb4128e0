"""Limit what a report says about failed runs to what the mesh allows. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from gitmesh.core.model.condition import Condition
from gitmesh.core.model.error_excerpt import output_excerpt
from gitmesh.host.fill.open_bundle import OpenedBundle

MAX_SERVICE_BYTES = 8 * 1024
MAX_REPORT_BYTES = 64 * 1024


def with_permitted_run(condition: Condition, bundle: OpenedBundle | None) -> Condition:
    """Return the condition without an excerpt, unless the mesh asks for one."""
    if condition.run and not (bundle and bundle.declaration.error_excerpts):
        return replace(condition, run=replace(condition.run, excerpt=()))
    return condition


def with_reported_run(condition: Condition, before: Iterable[Condition]) -> Condition:
    """Return the condition as reported `before` if only its output differs, which each request extends."""
    for each in before:
        has_same_parts = bool(each.run) and bool(each.excerpt) == bool(condition.excerpt)
        if has_same_parts and each.quoting(condition) == condition:
            return each
    return condition


def with_bounded_excerpts(conditions: Sequence[Condition]) -> list[Condition]:
    """Return the conditions with excerpts that share their service's and the report's bytes equally."""
    counts = Counter(each.subject for each in conditions if each.excerpt)
    bounded = list(conditions)
    for index, each in enumerate(conditions):
        if each.run and each.excerpt:
            share = min(MAX_SERVICE_BYTES, MAX_REPORT_BYTES // len(counts)) // counts[each.subject]
            bounded[index] = replace(each, run=replace(each.run, excerpt=output_excerpt(each.excerpt, share)))
    return bounded
