"""Keep a bounded list of each service's configurations and their results, for the node's report (G6).

The list has its own file, because earlier releases reject unknown keys in the health history.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.condition import Condition, Reason, Severity, escalate_overdue
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec
from gitmesh.core.model.failed_run import FailedRun
from gitmesh.core.model.frozen_text import SECRET_PART
from gitmesh.core.model.health import AssignmentHealth, PageResponse, is_server_error, is_site_broken
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.service_outcomes import (
    MAX_OUTCOMES,
    ConfigOutcome,
    ConfigResult,
    failure_reason,
    is_own_file,
)
from gitmesh.fsops import RootDir
from gitmesh.host.apply.health import sample_sites
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.apply.versions import has_rotated_secret
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.home import HOME
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import AppliedAssignment, RunHistory, StateStore
from gitmesh.host.runtimes.base import Runtime
from gitmesh.host.runtimes.slots import in_slots

_OUTCOMES = f"{HOME}/outcomes.json"
_MAX_DEPARTED = 10
"""The number of moved or removed services whose outcomes stay in the report."""
_SITE_SECONDS, _SLOW_SITE_SECONDS = 5, 30
"""How long a pull waits for a front page at first, and once it is known to be slow."""
_SLOW_SITE_REST_SECONDS = 600


class _LoggedConfig(Struct, frozen=True):
    """The `outcome` of the configuration with the fingerprint `config`, which ignores secrets and answers."""

    config: str
    outcome: ConfigOutcome
    digest: str = ""
    """The digest of the version that was last filled from this configuration."""
    is_stable: bool = False
    """Whether it became the node's rollback target. A later failure is an outage, and is not recorded."""
    disposable: bool = False
    secrets: str = ""
    """A digest of the versions of the secrets with which it was healthy."""
    site_problem: str = ""
    """Why its site is not known to have served. The node's own decisions ignore this."""
    site_failing_since: int = 0
    has_site_failed: bool = False
    """Whether the site's problem has outlasted its grace period."""
    site_unanswered_at: int = 0
    """When a request last ended without an answer, which is neither a success nor a failure."""
    served_path: str = ""
    """The path of its front page, once that has answered without a server error, here or earlier.

    Each configuration repeats it, because the oldest ones are dropped.
    """

    @property
    def reported(self) -> ConfigOutcome:
        """Return the outcome for the report, where a passing health check alone is not `healthy`."""
        if not (self.site_problem and self.outcome.result is ConfigResult.HEALTHY):
            return self.outcome
        if self.has_site_failed:
            return replace(self.outcome, result=ConfigResult.FAILED, reason=Reason.SITE_FAILING)
        return replace(self.outcome, result=ConfigResult.UNKNOWN)

    def with_result(self, result: ConfigResult, now: int, reason: Reason | None = None) -> _LoggedConfig:
        if self.is_stable or self.outcome.result is result:
            return self
        return replace(self, outcome=replace(self.outcome, result=result, since=now, reason=reason))

    def with_serving(self, tags: tuple[str, ...] | None) -> _LoggedConfig:
        return replace(self, outcome=replace(self.outcome, serving=tags))


class _OutcomeLog(Struct, frozen=True):
    """The configurations, oldest first, by module name, which survives a rename of the node."""

    services: Mapping[str, tuple[_LoggedConfig, ...]] = field(default_factory=dict)


def logged_outcomes(
    root: RootDir, node: str, *, has_site_status: bool = True
) -> dict[str, tuple[ConfigOutcome, ...]]:
    """Return the outcomes of each assignment, oldest first."""

    def reported(config: _LoggedConfig) -> ConfigOutcome:
        return config.reported if has_site_status else replace(config.reported, site_status=None)

    return {f"{name}@{node}": tuple(map(reported, log)) for name, log in _load(root).items()}


def may_apply_stop_first(root: RootDir, version: FilledAssignment, applied: AppliedAssignment) -> bool:
    """Return whether the serving containers may be stopped for a `version` that has not started beside them.

    Its configuration must have been healthy here, like the target of a rollback. A changed secret is untried,
    and no rollback would bring the old one back.
    """
    if has_rotated_secret(version, applied):
        return False
    config, log = _fingerprint(version.spec), _load(root).get(module_of(version.id), ())
    return any(each.config == config and each.outcome.result is ConfigResult.HEALTHY for each in log)


def record_outcomes(
    root: RootDir,
    filled: FilledDeclaration,
    summary: ApplySummary,
    conditions: Collection[Condition],
    runtime: Runtime,
    *,
    approval: int,
    now: int,
) -> list[Condition]:
    """Record a pull's results for the services of the numbered `approval`. Raises OSError.

    Return a condition for each healthy service whose site has only returned errors. It is not redacted.
    """
    state, before, after = StateStore(root), _load(root), {}
    histories, bundle = state.run_histories(), state.accepted_name()
    limits: dict[str, float] = {}
    for id_ in filled.declared | filled.stopped.keys():
        log = [each.with_serving(None) for each in before.get(module_of(id_), ())]
        version = filled.assignments.get(id_)
        if spec := version.spec if version else filled.stopped.get(id_):
            _add_approval(log, spec, approval, now)
        if version and id_ not in summary.paused and id_ not in filled.stopped:
            log[-1] = replace(log[-1], digest=version.digest).with_serving(summary.outdated_tags.get(id_))
            reason = failure_reason(_conditions_of(version, summary, conditions))
            _judge(log, histories.get(id_), reason, bundle, now, has_site=version.spec.site is not None)
            if not reason and _works(histories.get(id_), version):
                _add_working_secrets(log, version, approval, now)
                if version.spec.site and (limit := _site_request_limit(log[-1], now)):
                    limits[id_] = limit
        if log:
            after[module_of(id_)] = tuple(log[-MAX_OUTCOMES:])
    failing: list[Condition] = []
    serving = _serving_versions(state, filled, limits)
    for id_, response in (sample_sites(runtime, serving.values(), limits) if serving else {}).items():
        *earlier, last = after[module_of(id_)]
        if response is None:  # a slow service may have refused connections while it started
            last = replace(last, site_unanswered_at=now, site_failing_since=0, has_site_failed=False)
            after[module_of(id_)] = (*earlier, last)
            continue
        site = serving[id_].spec.site
        last = _with_response(last, earlier, site.path if site else "", response)
        problem = last.site_problem
        since = min(last.site_failing_since or now, now) if problem else 0
        message = f"has not served its site since it changed: {problem}"
        condition = escalate_overdue(Condition(id_, Reason.SITE_FAILING, message, since=since), now)
        has_failed = condition.severity is Severity.FAILED
        last = replace(last, site_failing_since=since, has_site_failed=has_failed)
        after[module_of(id_)] = (*earlier, last)
        if problem:
            failing.append(replace(condition, run=_site_run(runtime, serving[id_])))
    after |= _departed_logs(before, after)
    if after != before:
        root.write(_OUTCOMES, json.dumps(codec.encode(_OutcomeLog(after)), sort_keys=True).encode(), 0o600)
    return failing


def _with_response(
    config: _LoggedConfig, earlier: Iterable[_LoggedConfig], path: str, response: PageResponse
) -> _LoggedConfig:
    """Record a response at `path`. A problem changes nothing once the outcome is `healthy`."""
    status, problem = response.status, response.problem
    has_worked = any(each.served_path == path for each in (*earlier, config))
    if not problem and is_site_broken(status, has_content=True, has_worked=has_worked):
        problem = f"HTTP {status} at {path}, which worked before"
    if problem and not config.site_problem:
        return config
    is_error = is_server_error(status)
    outcome = replace(config.outcome, site_status=status if is_error and not problem else None)
    served_path = path if has_worked or (status and not is_error) else config.served_path
    return replace(config, outcome=outcome, site_problem=problem, served_path=served_path)


def _site_request_limit(config: _LoggedConfig, now: int) -> int:
    """Return for how many seconds this pull waits for the front page, or 0 if it does not request it.

    A tolerated error does not end the requests, because the page may have failed only while it started.
    """
    is_settled = config.served_path and not config.site_problem
    if is_settled or 0 <= now - config.site_unanswered_at < _SLOW_SITE_REST_SECONDS:
        return 0
    return _SLOW_SITE_SECONDS if config.site_unanswered_at else _SITE_SECONDS


def _serving_versions(
    state: StateStore, filled: FilledDeclaration, ids: Collection[str]
) -> dict[str, FilledAssignment]:
    applied = state.applied().assignments if ids else {}
    return {
        id_: in_slots(filled.assignments[id_], applied[id_].slots) for id_ in sorted(ids) if id_ in applied
    }


def _site_run(runtime: Runtime, version: FilledAssignment) -> FailedRun | None:
    """Return the run behind a site. Its lines are mostly requests, so alerts get no summary of them."""
    site = version.spec.site
    try:
        return runtime.running_output(version, site.container).run if site else None
    except (ContainerError, OSError):
        return None


def _departed_logs(
    logs: Mapping[str, tuple[_LoggedConfig, ...]], present: Collection[str]
) -> dict[str, tuple[_LoggedConfig, ...]]:
    """Return the logs of the services that left last, except previews. One that returns is judged again."""
    names = [name for name, log in logs.items() if name not in present and log and not log[-1].disposable]
    names.sort(key=lambda name: (logs[name][-1].outcome.last, name))
    return {
        name: tuple(_LoggedConfig("", replace(each.reported, serving=None)) for each in logs[name])
        for name in names[-_MAX_DEPARTED:]
    }


def _fingerprint(spec: AssignmentSpec) -> str:
    containers = {name: _with_own_files(each) for name, each in spec.containers.items()}
    jobs = {name: replace(each, spec=_with_own_files(each.spec)) for name, each in spec.jobs.items()}
    parts = (spec.directories, containers, jobs, spec.connects, spec.outbound)
    return hashlib.sha256(json.dumps(codec.encode(parts), sort_keys=True).encode()).hexdigest()


def _add_approval(log: list[_LoggedConfig], spec: AssignmentSpec, approval: int, now: int) -> None:
    """Extend the last entry to `approval`, or add an entry if the configuration has changed."""
    config = _fingerprint(spec)
    if log and log[-1].config == config:
        log[-1] = replace(log[-1], outcome=replace(log[-1].outcome, last=approval))
    else:
        outcome = ConfigOutcome(approval, approval, ConfigResult.UNKNOWN, now)
        log.append(_LoggedConfig(config, outcome, disposable=spec.disposable))


def _works(history: RunHistory | None, version: FilledAssignment) -> bool:
    stands = history.stands if history else None
    return stands is not None and (stands.state, stands.digest) == (AssignmentHealth.WORKS, version.digest)


def _add_working_secrets(
    log: list[_LoggedConfig], version: FilledAssignment, approval: int, now: int
) -> None:
    """Repeat a healthy entry once it works with a new secret. A failing secret taints no configuration."""
    marks = ({**each.marks.frame, **each.marks.content} for each in version.containers.values())
    versions = sorted(each for parts in marks for each in parts.items() if each[0].startswith(SECRET_PART))
    secrets, last = hashlib.sha256(repr(versions).encode()).hexdigest() if versions else "", log[-1]
    is_new = last.secrets not in ("", secrets) and last.outcome.first < approval
    if is_new and last.outcome.result is ConfigResult.HEALTHY:
        log.append(replace(last, outcome=replace(last.outcome, first=approval, last=approval, since=now)))
    log[-1] = replace(log[-1], secrets=secrets)


def _with_own_files(container: ContainerSpec) -> ContainerSpec:
    files = {path: each for path, each in container.files.items() if is_own_file(path, container.folders)}
    return replace(container, files=files)


def _conditions_of(
    version: FilledAssignment, summary: ApplySummary, conditions: Collection[Condition]
) -> list[Condition]:
    """Return the conditions that concern `version`, and not an earlier one that runs while it is held."""
    own = [each for each in conditions if each.subject == version.id]
    if version.id not in summary.held:
        return own
    release = summary.releases.get(version.id)
    return [each for each in own if release and each.key == release.key]


def _judge(
    log: list[_LoggedConfig],
    history: RunHistory | None,
    failure: Reason | None,
    bundle: str,
    now: int,
    *,
    has_site: bool,
) -> None:
    """Record the newest configuration's `failure`, and the health of the running one, which may be older."""
    if failure:
        log[-1] = log[-1].with_result(ConfigResult.FAILED, now, failure)
    if history is None or history.stands.state is not AssignmentHealth.WORKS:
        return
    for index in reversed(range(len(log) - 1 if failure else len(log))):
        if log[index].digest == history.stands.digest:
            healthy = log[index].with_result(ConfigResult.HEALTHY, now)
            if has_site and healthy.outcome.result is not log[index].outcome.result:
                healthy = replace(healthy, site_problem="it has not been requested", site_failing_since=0)
            log[index] = replace(healthy, is_stable=healthy.is_stable or history.worked == bundle)
            return


def _load(root: RootDir) -> Mapping[str, tuple[_LoggedConfig, ...]]:
    """Return the logs by module name. A damaged file counts as empty, so its outcomes become unknown."""
    try:
        return codec.decode(_OutcomeLog, json.loads(root.read(_OUTCOMES))).services
    except (OSError, ValueError, codec.DecodeError):
        return {}
