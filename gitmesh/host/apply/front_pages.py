"""Request the front pages of the node's services, and remember what they have shown."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.declaration import SiteSpec
from gitmesh.core.model.front_page import (
    QUICK_PAGE_SECONDS,
    SLOW_PAGE_SECONDS,
    CallResult,
    PageResponse,
    PageWatch,
    with_called_versions,
    with_response,
)
from gitmesh.fsops import RootDir
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.home import HOME
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.base import Runtime
from gitmesh.host.runtimes.podman.state import MAX_PARALLEL_PROBES

_WATCHES = f"{HOME}/front-pages.json"
_DOWN = PageResponse(problem="no healthy container serves it")


def request_page(
    runtime: Runtime, version: FilledAssignment, page: SiteSpec, limit: int
) -> PageResponse | None:
    """Return the response with any server error as its problem, or None if it takes too long."""
    response = runtime.request_site(version, page, limit)
    if response and not response.problem and version.spec.front_page.is_error(response.status):
        return replace(response, problem=f"HTTP {response.status} at {_describe_page(version, page)}")
    return response


def request_slow_page(runtime: Runtime, version: FilledAssignment, page: SiteSpec) -> PageResponse:
    late = f"no answer at {_describe_page(version, page)} within {SLOW_PAGE_SECONDS} seconds"
    return request_page(runtime, version, page, SLOW_PAGE_SECONDS) or PageResponse(problem=late)


def _describe_page(version: FilledAssignment, page: SiteSpec) -> str:
    return f"{page.path} on port {page.port}" if version.spec.more_sites else page.path


def watch_pages(
    root: RootDir,
    bundle: OpenedBundle,
    summary: ApplySummary,
    runtime: Runtime,
    *,
    exempt: Collection[str],
    now: int,
) -> dict[str, PageWatch]:
    """Request the pages of each service that is not `exempt`, and return their watches. Raises OSError."""
    before, approval = _load(root), bundle.verified.approval.seq
    specs = {id_: each for id_, each in bundle.declaration.assignments.items() if not each.stopped}
    after = {
        id_: each if id_ in specs else each.without_passed_versions()
        for id_, each in before.items()
        # The history of a called service keeps its failures after their witness has stopped or moved.
        if (id_ in specs and specs[id_].pages) or any(call.result.broken for call in each.calls.values())
    }
    # A service that is starting may still come up, so it tells nothing about those that it calls.
    starting = summary.starting.keys() - summary.serving
    due = sorted((specs.keys() & summary.versions.keys()) - starting - {*exempt, *summary.paused})
    # A stop on this node is announced only after the requests.
    stopped = dict.fromkeys(bundle.declaration.assignments.keys() - specs.keys(), 0)
    running = {**bundle.called_versions, **stopped}

    def watch(id_: str) -> PageWatch:
        version = summary.versions[id_]
        called = {each: running.get(each, 0) for each in specs[id_].called}
        last = after.get(id_, PageWatch()).for_version(f"{version.digest} {_page_names(version)}")
        response: PageResponse | None = _DOWN
        if id_ in summary.serving:
            try:
                last, response = _request_pages(runtime, version, last, f"{approval} {called}", now)
            except (ContainerError, OSError):  # a broken runtime says nothing about the site
                return replace(last, version="")
        if response is None:
            return last
        judged = with_called_versions(with_response(last, response, approval, now), called, approval, now)
        return replace(judged, version="") if response is _DOWN else judged

    due = [id_ for id_ in due if summary.versions[id_].spec.pages]
    with ThreadPoolExecutor(MAX_PARALLEL_PROBES) as pool:
        watched = dict(zip(due, pool.map(watch, due), strict=True))
    after |= watched
    if after != before:
        root.write(_WATCHES, msgspec.json.encode(after, order="sorted"), 0o600)
    settled = {id_: each for id_, each in after.items() if id_ in exempt and not each.problem}
    return {id_: each for id_, each in (settled | watched).items() if each.version}


def _page_names(version: FilledAssignment) -> str:
    return " ".join(f"{each.name}:{each.port}{each.path}" for each in version.spec.pages)


def _request_pages(
    runtime: Runtime, version: FilledAssignment, watch: PageWatch, context: str, now: int
) -> tuple[PageWatch, PageResponse | None]:
    """Return the worst response, or None if a page is slow and was awaited recently in this `context`."""
    responses, may_wait = [], watch.may_wait(context, now)
    for page in version.spec.pages:
        response = request_page(runtime, version, page, QUICK_PAGE_SECONDS)
        if response is None and may_wait:
            watch = replace(watch, slow_at=now, slow_in=context)
            response = request_slow_page(runtime, version, page)
        if response and response.problem:
            return watch, response
        responses.append(response)
    known = [each for each in responses if each]
    return watch, max(known, key=lambda each: each.status) if known == responses else None


def page_conditions(
    watches: Mapping[str, PageWatch], summary: ApplySummary, runtime: Runtime
) -> Iterator[Condition]:
    """Yield a condition for each failing page. It is not redacted."""
    for id_, watch in watches.items():
        if not watch.problem:
            continue
        severity = Severity.FAILED if watch.has_failed else Severity.WAITING
        message = f"is not serving its front page: {watch.problem}"
        condition = Condition(id_, Reason.SITE_FAILING, message, severity, watch.since)
        version = summary.versions[id_]
        with suppress(ContainerError, OSError):
            # Its lines are mostly requests, so alerts get no summary of them.
            output = runtime.running_output(version, version.spec.pages[0].container)
            condition = replace(condition, run=output.run)
        yield condition


def call_results(root: RootDir) -> dict[str, dict[str, CallResult]]:
    """Return what each caller has found out about the copies that it calls."""
    callers = {id_: each.calls for id_, each in _load(root).items() if each.calls}
    return {id_: {called: each.result for called, each in calls.items()} for id_, calls in callers.items()}


def _load(root: RootDir) -> dict[str, PageWatch]:
    """A damaged file counts as empty, because the next requests rebuild it."""
    try:
        return msgspec.json.decode(root.read(_WATCHES), type=dict[str, PageWatch])
    except (OSError, msgspec.DecodeError):
        return {}
