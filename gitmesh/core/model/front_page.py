"""Decide whether a service answers, and whether a service that it calls has broken its front page.

A service has a front page at each HTTP port that a visitor or another service uses. A *version* of a called
service is numbered by the approval in which its node first saw it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.condition import SITE_GRACE_SECONDS
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.service_outcomes import MAX_OUTCOMES

RUNNING_VERSION = "running-version"
"""The name under which a called service's version travels with its node's answers."""
QUICK_PAGE_SECONDS = 2
"""How long a page may delay every pull."""
SLOW_PAGE_SECONDS = 30
"""How long a page may take before it counts as failing."""
_SLOW_PAGE_REST_SECONDS = 600


class FrontPage(Struct, frozen=True):
    """A module's `front-page`: the `path` to request, and a server error that is its intended `status`."""

    path: str = "/"
    status: int | None = None

    def is_error(self, status: int) -> bool:
        """An API may not implement the request, so 501 does not count."""
        return status >= 500 and status not in (501, self.status)


DEFAULT_FRONT_PAGE = FrontPage()


class PageResponse(Struct, frozen=True):
    """The HTTP `status` of a page, or the `problem` that prevented one. With neither, nothing is known."""

    status: int = 0
    problem: str = ""


class CallResult(Struct, frozen=True):
    """What a caller's front page has shown about one copy of a service that it calls.

    `broken` lists the versions that made the page fail, and `passed` the others with which it was requested.
    `since` is when it began to fail. `is_sole_cause` means that the caller had not changed by then.
    """

    passed: tuple[int, ...] = ()
    broken: tuple[int, ...] = ()
    since: int = 0
    is_sole_cause: bool = False


class CallWatch(Struct, frozen=True):
    """A `result`, the newest version with which the page `worked`, and the one that is `suspected`."""

    result: CallResult
    worked: int
    suspected: int = 0
    suspected_since: int = 0
    cleared: int = 0
    cleared_in: int = 0
    """The last suspect, and the approval in which the page recovered."""


class PageFailure(Struct, frozen=True):
    """The Unix `time` and the `approval` at which a page began to fail, and whether it `had_answered`."""

    time: int
    approval: int
    had_answered: bool


class PageWatch(Struct, frozen=True):
    """The front pages of a service, while it runs the containers and secrets with the digest `version`."""

    version: str = ""
    has_answered: bool = False
    status: int = 0
    """The highest status among its last responses, or 0."""
    problem: str = ""
    since: int = 0
    """When this version began to have a problem."""
    has_failed: bool = False
    """Whether a request found the problem after its grace period."""
    failure: PageFailure | None = None
    """The start of the problem, which outlasts the version."""
    slow_at: int = 0
    slow_in: str = ""
    """When the page last needed a slow request, and the deployment and versions at that time."""
    calls: Mapping[str, CallWatch] = field(default_factory=dict)

    def without_passed_versions(self) -> PageWatch:
        """Return the watch of a caller that does not run, and so misses no version of those that it calls."""
        calls = {
            id_: replace(each, result=replace(each.result, passed=())) for id_, each in self.calls.items()
        }
        return PageWatch(failure=self.failure, calls=calls)

    def for_version(self, version: str) -> PageWatch:
        return self if version == self.version else PageWatch(version, failure=self.failure, calls=self.calls)

    def may_wait(self, context: str, now: int) -> bool:
        """Return whether a pull may wait for a slow page. A new problem is checked again soon."""
        rest = SITE_GRACE_SECONDS if self.problem and not self.has_failed else _SLOW_PAGE_REST_SECONDS
        return context != self.slow_in or not 0 <= now - self.slow_at < rest


def with_response(watch: PageWatch, response: PageResponse, approval: int, now: int) -> PageWatch:
    """Record the worst response of the service's pages."""
    if not response.problem:
        answers = replace(
            watch, has_answered=watch.has_answered or bool(response.status), status=response.status
        )
        return replace(answers, problem="", since=0, has_failed=False, failure=None)
    since = min(watch.since or now, now)
    return replace(
        watch,
        status=0,
        problem=response.problem,
        since=since,
        has_failed=now - since >= SITE_GRACE_SECONDS,
        failure=watch.failure or PageFailure(now, approval, watch.has_answered),
    )


def with_called_versions(watch: PageWatch, versions: Mapping[str, int], approval: int, now: int) -> PageWatch:
    """Judge the `versions` of the called copies, which ran before the page's last request.

    0 stands for a copy that is stopped or has announced no version.
    """
    calls = _former_copies(watch.calls, versions)
    for id_, version in versions.items():
        known = _watch_of(id_, watch.calls)
        call = _with_late_repair(known or CallWatch(CallResult(), 0), version or approval)
        if watch.failure is None:
            calls[id_] = _after_success(call, version, approval)
        elif known:  # a page that has never worked with a service shows nothing about it
            calls[id_] = _after_failure(call, version, watch.failure, now)
    return replace(watch, calls=calls)


def _former_copies(calls: Mapping[str, CallWatch], called: Collection[str]) -> dict[str, CallWatch]:
    """Return the final results of the copies that a called service has left, which its history needs."""
    modules = set(map(module_of, called))
    return {
        id_: CallWatch(CallResult(each.result.passed, _newest({*each.result.broken, each.suspected})), 0)
        for id_, each in calls.items()
        if id_ not in called and module_of(id_) in modules
    }


def _watch_of(id_: str, calls: Mapping[str, CallWatch]) -> CallWatch | None:
    """A new copy continues from the others of its service, so that a move clears no version."""
    own, copies = calls.get(id_), [calls[each] for each in calls if module_of(each) == module_of(id_)]
    if not copies or (own and (own.worked or own.suspected)):
        return own
    worked, suspected = max(each.worked for each in copies), max(each.suspected for each in copies)
    return CallWatch(own.result if own else CallResult(), worked, suspected)


def _with_late_repair(call: CallWatch, version: int) -> CallWatch:
    """Blame the cleared version again if its successor or its stop may have preceded the announcement."""
    if not 0 < call.cleared < version <= call.cleared_in:
        return call
    result = replace(call.result, broken=(*call.result.broken, call.cleared))
    return replace(call, result=result, cleared=0, cleared_in=0)


def _after_success(call: CallWatch, version: int, approval: int) -> CallWatch:
    if call.suspected and call.suspected == version:
        call = replace(call, cleared=version, cleared_in=approval)
    broken = _newest({*call.result.broken, call.suspected} - {version})
    result = CallResult(_newest({*call.result.passed, version}), broken)
    return replace(call, result=result, worked=max(call.worked, version), suspected=0, suspected_since=0)


def _after_failure(call: CallWatch, version: int, failure: PageFailure, now: int) -> CallWatch:
    """Suspect a version that was published before the failure, and its successors until the page works."""
    passed, broken = call.result.passed, {*call.result.broken}
    if not (call.suspected or call.worked < version <= failure.approval):
        return replace(call, result=replace(call.result, passed=_newest({*passed, version} - broken)))
    if version > call.suspected:
        broken.add(call.suspected)
        call = replace(call, suspected=version, suspected_since=now)
    if now - call.suspected_since >= SITE_GRACE_SECONDS:
        broken.add(call.suspected)
    return replace(call, result=CallResult(passed, _newest(broken), failure.time, failure.had_answered))


def _newest(versions: set[int]) -> tuple[int, ...]:
    return tuple(sorted(versions - {0})[-MAX_OUTCOMES:])
