"""Summarise a plan per service, node and definition, with the old and new values of each."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.hosted import NOT_BACKED_UP
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.plan.availability import Availability, Forecast
from gitmesh.core.plan.differences import Difference, Scope
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.core.plan.summaries import PublicSite, ServiceChange, ServiceSummary
from gitmesh.report.plans.outline import OutlineItem
from gitmesh.report.plans.risks import Quote
from gitmesh.report.plans.values import OMITTED, ShownDifference, ValueFilter
from gitmesh.text.wording import MANY_NODES, join_with_and, pluralize

_MAX_ALIKE = 3
"""Up to this many subjects with the same changes are listed separately."""
_MAX_DIFF_LINES = 40
_DIGEST = re.compile(r"(sha256:[0-9a-f]{12})[0-9a-f]{52}")
_MAX_URL_CHARS = 60
_URL_PART = re.compile(r"\$\{[^}]*\}|[\w.*-]+|.")
"""A placeholder, a name or a delimiter."""
_AVAILABILITY = {
    Availability.INTERRUPTED: "interrupts the service",
    Availability.AT_RISK: "may interrupt the service",
    Availability.SERVING: "keeps serving",
}
_TITLES = {
    Scope.MESH: "mesh {}",
    Scope.TRUST: "{}",
    Scope.NODE: "node {}",
    Scope.MODULE: "module {}",
    Scope.CONTRACT: "contract {}",
}


class Summary(Struct, frozen=True):
    """A service or another subject with its `differences`. `alike` are the others that it stands for."""

    scope: Scope
    subject: str
    differences: Sequence[Difference]
    service: ServiceSummary | None = None
    alike: Sequence[str] = ()

    @property
    def is_new(self) -> bool:
        return self.service is not None and self.service.change is ServiceChange.NEW


def summarise_plan(plan: MeshPlan, *, verbose: bool) -> list[Summary]:
    """Return the summaries. Unless `verbose`, one example stands for many, and rare changes come first."""
    differences: dict[tuple[Scope, str], list[Difference]] = {}
    for each in plan.differences:
        differences.setdefault((each.scope, each.subject), []).append(each)
    services = [
        Summary(Scope.SERVICE, each.id, differences.pop((Scope.SERVICE, each.id), ()), each)
        for each in plan.services
    ]
    # A provider whose consumer changes, and nothing else, appears in the steps.
    summaries = [each for each in services if _is_noticeable(plan, each)]
    summaries += [Summary(scope, subject, found) for (scope, subject), found in differences.items()]
    if verbose:
        return summaries
    groups: dict[object, list[Summary]] = {}
    for summary in summaries:
        groups.setdefault(_likeness(plan, summary), []).append(summary)
    rare = [each for each in summaries if len(groups[_likeness(plan, each)]) <= _MAX_ALIKE]
    common = sorted((each for each in groups.values() if len(each) > _MAX_ALIKE), key=len)
    return [*rare, *(replace(first, alike=[each.subject for each in rest]) for first, *rest in common)]


def _is_noticeable(plan: MeshPlan, summary: Summary) -> bool:
    service = summary.service
    is_only_changed = service is not None and service.change is ServiceChange.CHANGED and not service.rotated
    return bool(summary.differences) or not is_only_changed or bool(_forecast(plan, service))


def _forecast(plan: MeshPlan, service: ServiceSummary | None) -> Forecast | None:
    """Return the lead's forecast. A lead that is revoked or unchanged has none, so take its replicas'."""
    if service is None:
        return None
    ids = (service.id, *(f"{module_of(service.id)}@{node}" for node in service.replicas))
    return next((plan.availability[id_] for id_ in ids if id_ in plan.availability), None)


def _likeness(plan: MeshPlan, summary: Summary) -> object:
    """Return what alike summaries share. Their values may differ only in the name of their own node."""
    node = summary.subject.rpartition("@")[2]
    values = tuple(
        (each.parts, each.key, *(value and tuple(value.split(node)) for value in (each.old, each.new)))
        for each in summary.differences
    )
    if summary.service is None:
        return summary.scope, values
    forecast = _forecast(plan, summary.service)
    consequences = tuple(_describe_consequences(plan, summary.service, str))
    effect = summary.service.change, forecast and forecast.state
    return module_of(summary.subject), effect, values, consequences


def describe_summary(plan: MeshPlan, summary: Summary, quote: Quote = str) -> str:
    """Return a summary's first line: what happens, at which URLs, and whether visitors notice."""
    if (service := summary.service) is None:
        return _TITLES[summary.scope].format(quote(summary.subject))
    clauses = [f"was {quote(service.was)}" if service.was else service.change.value]
    if service.sites:
        clauses[0] += f", at {join_with_and(_describe_site(each, quote) for each in service.sites)}"
    clauses += _describe_copies(service, quote)
    if service.rotated:
        clauses.append(f"gets a new value of the secret {join_with_and(map(quote, service.rotated))}")
    if forecast := _forecast(plan, service):
        reasons = quote(", ".join(forecast.why))
        clauses.append(f"{_AVAILABILITY[forecast.state]} ({reasons})")
    elif service.is_stopped and service.change not in (ServiceChange.STOPPED, ServiceChange.REMOVED):
        clauses.append("stays stopped")
    elif service.rotated and any(e.startswith(f"{service.id} ") for s in plan.secrets for e in s.restarts):
        clauses.append("restarts once that value is ready")
    elif service.change is ServiceChange.CHANGED:
        clauses.append("no restart is planned")
    elif service.change is ServiceChange.MOVED and not service.is_swap:
        clauses.append("interrupts the service if it is running")
    clauses += _describe_consequences(plan, service, quote)
    return f"{quote(service.id)}: {'; '.join(clauses)}"


def _describe_consequences(plan: MeshPlan, service: ServiceSummary, quote: Quote) -> Iterator[str]:
    if service.release_jobs:
        condition = ", unless this release has run before" if service.change is ServiceChange.CHANGED else ""
        point = "takes a restore point and " if service.takes_point else ""
        jobs = join_with_and(map(quote, service.release_jobs))
        yield f"first {point}runs the release job {jobs}{condition}"
    if service.misses_point:
        command = quote(f"gitmesh backup run {module_of(service.id)}")
        yield f"gets no restore point for this release, because it is stopped or moves; first run {command}"
    for each in service.paused:
        yield f"waits for {quote(each.node)}, which is paused until {each.until or 'you resume it'}"
    rollout = plan.rollout.rollouts.get(module_of(service.id))
    if rollout and node_of(service.id) in rollout.held:
        yield "waits until the earlier stages of its rollout are healthy"
    if service.hosted:
        yield f"keeps {join_with_and(map(quote, service.hosted))} {NOT_BACKED_UP}"


def _describe_copies(service: ServiceSummary, quote: Quote) -> Iterator[str]:
    if service.is_swap:
        yield "becomes the lead, which runs the jobs and backups"
    if service.is_watched:
        watchers = join_with_and(map(quote, service.replicas))
        yield f"{watchers} will report the loss of {quote(node_of(service.id))}"
    elif service.replicas:
        yield f"also runs on {join_with_and(map(quote, service.replicas))}"
    if service.duplicated:
        fix = quote(f"gitmesh set {module_of(service.id)} lead-only+=CONTAINER")
        workers = join_with_and(map(quote, service.duplicated))
        yield f"every copy runs {workers} (to run a scheduler only once: {fix})"
    if service.separate_volumes:
        yield f"each copy has its own volume {join_with_and(map(quote, service.separate_volumes))}"
    if service.shared_limits:
        yield f"all copies share the connection limit of {join_with_and(map(quote, service.shared_limits))}"


def _describe_site(site: PublicSite, quote: Quote) -> str:
    limits = ["sign-in required"] if site.sign_in else []
    limits += [f"only from {join_with_and(map(quote, site.allow))}"] if site.allow else []
    return f"{quote(site.url)} ({', '.join(limits) or 'public'})"


def describe_alike(summary: Summary, quote: Quote = str) -> str:
    others = join_with_and(map(quote, summary.alike), _MAX_ALIKE)
    return f"the same change for {len(summary.alike)} more: {others}"


def describe_difference(
    summary: Summary, shown: ShownDifference, quote: Quote = str, *, verbose: bool = False
) -> str:
    """Return one line with the key and both values, or with the size of a diff."""
    source = shown.source
    label = quote(source.key) + (f" of {join_with_and(map(quote, source.parts), 3)}" if source.parts else "")
    if shown.lines:
        added, removed = (sum(each.startswith(sign) for each in shown.lines) for sign in "+-")
        return f"{label}: {pluralize(added, 'line')} added, {removed} removed"
    if shown.old == shown.new == OMITTED:
        return f"{label}: the text changes"
    old, new = _shorten_images(source, shown.old, shown.new)
    if summary.is_new:
        return f"{label}: {_quote_value(new, quote)}"
    if old and new and not verbose:
        old, new = _shorten_urls(old, new)
    return f"{label}: {_quote_value(old, quote)} → {_quote_value(new, quote)}"


def _shorten_images(source: Difference, old: str | None, new: str | None) -> tuple[str | None, str | None]:
    """Drop the digests of images with different tags, and abbreviate all other digests."""
    if source.key == "image" and old and new and old.partition("@")[0] != new.partition("@")[0]:
        return old.partition("@")[0], new.partition("@")[0]
    return old and _DIGEST.sub(r"\1", old), new and _DIGEST.sub(r"\1", new)


def _shorten_urls(old: str, new: str) -> tuple[str, str]:
    """Reduce two long URLs to the part that differs, with the delimiters or the parameter around it."""
    if old == new or "://" not in old or max(len(old), len(new)) <= _MAX_URL_CHARS:
        return old, new
    before, after = _URL_PART.findall(old), _URL_PART.findall(new)
    start = _count_equal(before, after)
    end = max(_count_equal(before[start:][::-1], after[start:][::-1]) - 1, 0)
    start = max(start - (2 if before[start - 1 : start] == ["="] else 1), 0)

    def shorten(parts: list[str]) -> str:
        return "…" * bool(start) + "".join(parts[start : len(parts) - end]) + "…" * bool(end)

    return shorten(before), shorten(after)


def _count_equal(first: Sequence[str], second: Sequence[str]) -> int:
    """Return the length of the common prefix."""
    pairs = enumerate(zip(first, second, strict=False))
    return next((index for index, (one, other) in pairs if one != other), min(len(first), len(second)))


def _quote_value(value: str | None, quote: Quote) -> str:
    return "(not set)" if value is None else quote(value) if value else "(empty)"


def summary_item(
    plan: MeshPlan, summary: Summary, values: ValueFilter, *, verbose: bool, contents: bool = True
) -> OutlineItem:
    """Return the summary with its values. Unless `contents`, files show only the size of their change."""
    listed, omitted = (summary.differences, {}) if verbose else _limit_tables(summary)
    below = [
        _difference_item(summary, values.show(each), verbose=verbose, contents=contents) for each in listed
    ]
    below += [OutlineItem(f"and {count} more in {table}") for table, count in omitted.items()]
    below += [OutlineItem(describe_alike(summary))] if summary.alike else []
    return OutlineItem(describe_summary(plan, summary), tuple(below))


def _limit_tables(summary: Summary) -> tuple[list[Difference], Counter[str]]:
    """Return examples of each mesh-wide table that changes in many entries, and count the other entries."""
    sizes = Counter(each.key.partition(".")[0] for each in summary.differences)
    listed, seen, omitted = [], Counter[str](), Counter[str]()
    for each in summary.differences:
        table = each.key.partition(".")[0]
        seen[table] += 1
        if summary.scope is Scope.MESH and sizes[table] > MANY_NODES and seen[table] > _MAX_ALIKE:
            omitted[table] += 1
        else:
            listed.append(each)
    return listed, omitted


def _difference_item(
    summary: Summary, shown: ShownDifference, *, verbose: bool, contents: bool
) -> OutlineItem:
    lines = shown.lines
    if not contents and shown.source.key.startswith("file "):
        lines = lines[:1] if shown.has_ownership else ()
    return OutlineItem(
        describe_difference(summary, shown, verbose=verbose),
        tuple(map(OutlineItem, _cut_lines(lines, verbose))),
    )


def _cut_lines(lines: Sequence[str], verbose: bool) -> Iterator[str]:
    most = len(lines) if verbose else _MAX_DIFF_LINES
    yield from lines[:most]
    if lines[most:]:
        yield f"and {pluralize(len(lines) - most, 'more line')}, which `gitmesh plan --verbose` shows"
