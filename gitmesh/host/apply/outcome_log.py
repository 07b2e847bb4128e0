"""Keep a bounded list of each service's configurations and their results, for the node's report (G6)."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.condition import Condition, Reason, Severity, escalate_overdue
from gitmesh.core.model.confirmation import CopyState
from gitmesh.core.model.declaration import AssignmentSpec, secrets_read
from gitmesh.core.model.failed_run import FailedRun
from gitmesh.core.model.frozen_text import SECRET_PART
from gitmesh.core.model.health import AssignmentHealth, PageResponse, is_server_error, is_site_broken
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.revision import ConsumerFiles, copy_digest, read_consumer_files
from gitmesh.core.model.service_outcomes import MAX_OUTCOMES, ConfigOutcome, ConfigResult, failure_reason
from gitmesh.fsops import RootDir
from gitmesh.host.apply.health import sample_sites
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.apply.versions import has_renamed_secret, has_rotated_secret
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.home import HOME
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import AppliedAssignment, RunHistory, StateStore
from gitmesh.host.runtimes.base import Runtime
from gitmesh.host.runtimes.slots import in_slots

_OUTCOMES = f"{HOME}/outcomes.json"
_MAX_DEPARTED = 10
"""The number of moved or removed services whose outcomes stay in the report."""
_SLOW_SITE_REST_SECONDS = 600
_STOPPED = "stopped"
_NOT_REQUESTED = "it has not been requested"


class _LoggedConfig(Struct, frozen=True):
    """The `outcome` of the configuration with the `copy_digest` `config`, which ignores secrets' versions."""

    config: str
    outcome: ConfigOutcome
    digest: str = ""
    """The digest of the version that was last filled from this configuration."""
    is_stable: bool = False
    """Whether it became the node's rollback target. A later failure is an outage, and is not recorded."""
    disposable: bool = False
    secrets: str = ""
    """A digest of the versions of the secrets with which it was healthy."""
    site: str = ""
    """The page that was requested with those secrets, or `_STOPPED`."""
    site_problem: str = ""
    """Why its site is not known to have served. It causes no rollback or restart."""
    site_failing_since: int = 0
    has_site_failed: bool = False
    """Whether the site's problem has outlasted its grace period."""
    site_unanswered_at: int = 0
    """When a request last ended without an answer, which is neither a success nor a failure."""
    served_path: str = ""
    """The path of its front page, once that has answered without a server error, here or earlier.

    Each configuration repeats it, because the oldest ones are dropped.
    """
    consumer_files: ConsumerFiles | None = None
    """Only in the newest configuration, and None if an earlier release has logged it."""

    @property
    def reported(self) -> ConfigOutcome:
        """Return the outcome for the report, where a passing health check alone is not `healthy`."""
        if not (self.site_problem and self.outcome.result is ConfigResult.HEALTHY):
            return self.outcome
        if self.has_site_failed:
            return replace(self.outcome, result=ConfigResult.FAILED, reason=Reason.SITE_FAILING)
        return replace(self.outcome, result=ConfigResult.UNKNOWN)

    @property
    def state(self) -> tuple[CopyState, int | None]:
        """Return what the node can confirm while this configuration is healthy, with the `site_status`."""
        if self.site_problem:
            return CopyState.UNANSWERED, None
        has_answered = self.outcome.site_status or (self.served_path and self.site.endswith(self.served_path))
        return CopyState.ANSWERED if has_answered else CopyState.RUNNING, self.outcome.site_status

    def with_result(self, result: ConfigResult, now: int, reason: Reason | None = None) -> _LoggedConfig:
        if self.is_stable or self.outcome.result is result:
            return self
        return replace(self, outcome=replace(self.outcome, result=result, since=now, reason=reason))

    def with_serving(self, tags: tuple[str, ...] | None) -> _LoggedConfig:
        return replace(self, outcome=replace(self.outcome, serving=tags))


class _OutcomeLog(Struct, frozen=True):
    """The configurations, oldest first, by module name, which survives a rename of the node."""

    services: Mapping[str, tuple[_LoggedConfig, ...]] = field(default_factory=dict)


def logged_outcomes(root: RootDir, node: str) -> dict[str, tuple[ConfigOutcome, ...]]:
    """Return the outcomes of each assignment, oldest first."""
    return {f"{name}@{node}": tuple(each.reported for each in log) for name, log in _load(root).items()}


def may_apply_stop_first(root: RootDir, version: FilledAssignment, applied: AppliedAssignment) -> bool:
    """Return whether the serving containers may be stopped for a `version` that has not started beside them.

    Its configuration must have been healthy here, like the target of a rollback. A changed secret is untried,
    and no rollback would bring the old one back.
    """
    if has_rotated_secret(version, applied) or has_renamed_secret(version, applied):
        return False
    config, log = _fingerprint(version.spec), _load(root).get(module_of(version.id), ())
    same = (each for each in log if each.config == config or each.digest == version.digest)
    return any(each.outcome.result is ConfigResult.HEALTHY for each in same)


def has_served(root: RootDir, id_: str) -> bool:
    """Return whether the assignment's front page has worked on this node in any configuration."""
    return any(each.served_path for each in _load(root).get(module_of(id_), ()))


def record_outcomes(
    root: RootDir,
    filled: FilledDeclaration,
    summary: ApplySummary,
    conditions: Collection[Condition],
    runtime: Runtime,
    *,
    approval: int,
    now: int,
    knows_sites: bool = True,
    outdated_secrets: Collection[str] = (),
) -> tuple[list[Condition], dict[str, tuple[CopyState, int | None]]]:
    """Record a pull's results for the services of the numbered `approval`. Raises OSError.

    Return a condition for each healthy service whose site has only returned errors. It is not redacted.
    Also return the state and `site_status` of each service whose newest version passes its health check.
    """
    state, before, after = StateStore(root), _load(root), {}
    histories, bundle = state.run_histories(), state.accepted_name()
    working, due = [], []
    for id_ in filled.declared | filled.stopped.keys():
        log = [each.with_serving(None) for each in before.get(module_of(id_), ())]
        version = filled.assignments.get(id_)
        if log and version and id_ in summary.outdated_tags:
            log[-1] = _ended_if_displaced(log[-1], version.digest, approval)
        if spec := version.spec if version else filled.stopped.get(id_):
            _add_approval(log, spec, version.digest if version else "", approval, now)
        if version and id_ not in summary.paused and id_ not in filled.stopped:
            log[-1] = replace(log[-1], digest=version.digest).with_serving(summary.outdated_tags.get(id_))
            reason = failure_reason(_conditions_of(version, summary, conditions))
            history = histories.get(id_)
            if id_ in summary.outdated_tags and _works(history, version):
                history = None  # it is from before a killed pull started another version
            _judge(log, history, reason, bundle, now, has_site=version.spec.site is not None)
            if not reason and _works(history, version):
                _add_working_inputs(log, version, approval, now, no_site="none" * knows_sites)
                if secrets_read(version.spec).isdisjoint(outdated_secrets):
                    log[-1] = replace(log[-1], outcome=replace(log[-1].outcome, with_secrets=approval))
                working.append(id_)
                if version.spec.site and _is_request_due(log[-1], now):
                    due.append(id_)
        if log:
            after[module_of(id_)] = tuple(log[-MAX_OUTCOMES:])
    failing: list[Condition] = []
    serving = _serving_versions(state, filled, due)
    for id_, response in (sample_sites(runtime, serving.values()) if serving else {}).items():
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
    return failing, {id_: after[module_of(id_)][-1].state for id_ in working}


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


def _is_request_due(config: _LoggedConfig, now: int) -> bool:
    """Return whether this pull requests the front page.

    A tolerated error does not end the requests, because the page may have failed only while it started.
    """
    is_settled = config.served_path and not config.site_problem
    return not is_settled and not 0 <= now - config.site_unanswered_at < _SLOW_SITE_REST_SECONDS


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
        name: tuple(
            _LoggedConfig("", replace(each.reported, serving=None), served_path=each.served_path)
            for each in logs[name]
        )
        for name in names[-_MAX_DEPARTED:]
    }


def _fingerprint(spec: AssignmentSpec) -> str:
    """A stop does not change whether the configuration works, and neither does a change of the lead."""
    return copy_digest(codec.encode(replace(spec, stopped=False, lead="")))


def _ended_if_displaced(last: _LoggedConfig, declared: str, approval: int) -> _LoggedConfig:
    """Judge a healthy version again if another one runs, which a killed pull has not logged."""
    was_healthy = last.digest == declared and last.outcome.result is ConfigResult.HEALTHY
    return replace(last, config="") if was_healthy and last.outcome.last < approval else last


def _add_approval(
    log: list[_LoggedConfig], spec: AssignmentSpec, digest: str, approval: int, now: int
) -> None:
    """Extend the last entry to `approval`, or add an entry if the configuration has changed."""
    config, files = _fingerprint(spec), read_consumer_files(codec.encode(spec))
    logged = log[-1].consumer_files if log else None
    has_other_template = logged is not None and files.has_other_template(logged)
    # Releases before 0.7.0 stored a longer fingerprint, which only the filled version's digest can match.
    is_inherited = bool(log) and len(log[-1].config) > len(config) and digest in ("", log[-1].digest)
    if is_inherited or (log and log[-1].config == config and not has_other_template):
        log[-1] = replace(log[-1], config=config, outcome=replace(log[-1].outcome, last=approval))
    else:
        outcome = ConfigOutcome(approval, approval, ConfigResult.UNKNOWN, now, with_secrets=0)
        log.append(_LoggedConfig(config, outcome, disposable=spec.disposable))
    log[:-1] = (replace(each, consumer_files=None) for each in log[:-1])
    log[-1] = replace(log[-1], consumer_files=files)
    if spec.stopped and spec.site:
        log[-1] = replace(log[-1], site=_STOPPED)


def _works(history: RunHistory | None, version: FilledAssignment) -> bool:
    stands = history.stands if history else None
    return stands is not None and (stands.state, stands.digest) == (AssignmentHealth.WORKS, version.digest)


def _add_working_inputs(
    log: list[_LoggedConfig], version: FilledAssignment, approval: int, now: int, *, no_site: str
) -> None:
    """Judge a healthy entry's site again once it runs with new secrets, at a new address or after a stop.

    The entry is repeated, so that a failing secret taints no configuration. `no_site` is empty if an old
    deployment declares no sites, so that an upgrade judges nothing again.
    """
    marks = ({**each.marks.frame, **each.marks.content} for each in version.containers.values())
    versions = sorted(each for parts in marks for each in parts.items() if each[0].startswith(SECRET_PART))
    secrets, last = hashlib.sha256(repr(versions).encode()).hexdigest() if versions else "", log[-1]
    site = f"{page.name}{page.path}" if (page := version.spec.site) else no_site
    is_new = last.secrets not in ("", secrets) or last.site not in ("", site)
    if is_new and last.outcome.result is ConfigResult.HEALTHY:
        if last.outcome.first < approval:
            log.append(replace(last, outcome=replace(last.outcome, first=approval, last=approval, since=now)))
        problem = _NOT_REQUESTED if page else ""
        log[-1] = replace(
            log[-1], site_problem=problem, site_failing_since=0, has_site_failed=False, site_unanswered_at=0
        )
    log[-1] = replace(log[-1], secrets=secrets, site=site)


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
                healthy = replace(healthy, site_problem=_NOT_REQUESTED, site_failing_since=0)
            log[index] = replace(healthy, is_stable=healthy.is_stable or history.worked == bundle)
            return


def _load(root: RootDir) -> Mapping[str, tuple[_LoggedConfig, ...]]:
    """Return the logs by module name. A damaged file counts as empty, so its outcomes become unknown."""
    try:
        return codec.decode(_OutcomeLog, json.loads(root.read(_OUTCOMES))).services
    except (OSError, ValueError, codec.DecodeError):
        return {}
