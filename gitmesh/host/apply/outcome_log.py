"""Keep a bounded list of each service's configurations and their results, for the node's report (G6)."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Collection, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.confirmation import CopyState
from gitmesh.core.model.declaration import AssignmentSpec, secrets_read
from gitmesh.core.model.front_page import DEFAULT_FRONT_PAGE, PageWatch
from gitmesh.core.model.frozen_text import SECRET_PART
from gitmesh.core.model.health import AssignmentHealth
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.revision import copy_digest
from gitmesh.core.model.service_outcomes import MAX_OUTCOMES, ConfigOutcome, ConfigResult, failure_reason
from gitmesh.fsops import RootDir
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.apply.versions import has_renamed_secret, has_rotated_secret
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.home import HOME
from gitmesh.host.node.state import AppliedAssignment, RunHistory, StateStore
from gitmesh.repo.conversions.deployments import without_page_state

_OUTCOMES = f"{HOME}/outcomes.json"
_MAX_DEPARTED = 10
"""The number of moved or removed services whose outcomes stay in the report."""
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
    has_site_failed: bool = False
    """Whether its site keeps failing. If it has served, that is an outage, which its history omits."""

    @property
    def reported(self) -> ConfigOutcome:
        """Return the outcome for the report, where a passing health check alone is not `healthy`."""
        if self.outcome.result is not ConfigResult.HEALTHY:
            return self.outcome
        if self.has_site_failed:
            return replace(self.outcome, result=ConfigResult.FAILED, reason=Reason.SITE_FAILING)
        return replace(self.outcome, result=ConfigResult.UNKNOWN) if self.site_problem else self.outcome

    def with_pages(self, watch: PageWatch) -> _LoggedConfig:
        if watch.problem:
            problem = self.site_problem and watch.problem
            return replace(self, site_problem=problem, has_site_failed=watch.has_failed)
        intended = watch.status if DEFAULT_FRONT_PAGE.is_error(watch.status) else None
        return replace(
            self, outcome=replace(self.outcome, site_status=intended), site_problem="", has_site_failed=False
        )

    def without_outage(self) -> _LoggedConfig:
        return self if self.site_problem else replace(self, has_site_failed=False)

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


class WorkingCopy(Struct, frozen=True):
    """The `state` of a copy whose newest version is healthy, and the number of that `version`."""

    state: CopyState
    site_status: int | None
    version: int


def record_outcomes(
    root: RootDir,
    filled: FilledDeclaration,
    summary: ApplySummary,
    conditions: Collection[Condition],
    watch_pages: Callable[[Collection[str]], Mapping[str, PageWatch]],
    *,
    approval: int,
    now: int,
    knows_sites: bool = True,
    judges_only_changes: bool = False,
    outdated_secrets: Collection[str] = (),
) -> dict[str, WorkingCopy]:
    """Record a pull's results for the services of the numbered `approval`. Raises OSError.

    `watch_pages` is given the services to skip: if the node `judges_only_changes`, those that have served.
    """
    state, before, after = StateStore(root), _load(root), {}
    histories, bundle = state.run_histories(), state.accepted_name()
    working = []
    for id_ in filled.declared | filled.stopped.keys():
        log = [each.with_serving(None).without_outage() for each in before.get(module_of(id_), ())]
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
        if log:
            after[module_of(id_)] = tuple(log[-MAX_OUTCOMES:])
    unserved = {id_ for id_ in working if after[module_of(id_)][-1].site_problem}
    exempt = filled.declared - unserved if judges_only_changes else frozenset()
    watches, copies = watch_pages(exempt), {}
    for id_ in working:
        *earlier, last = after[module_of(id_)]
        if watch := watches.get(id_):
            last = last.with_pages(watch)
        after[module_of(id_)] = (*earlier, last)
        copy_state = _copy_state(watch, filled.assignments[id_].spec, is_exempt=id_ in exempt)
        copies[id_] = WorkingCopy(copy_state, last.outcome.site_status, last.outcome.first)
    after |= _departed_logs(before, after)
    if after != before:
        root.write(_OUTCOMES, json.dumps(codec.encode(_OutcomeLog(after)), sort_keys=True).encode(), 0o600)
    return copies


def _copy_state(watch: PageWatch | None, spec: AssignmentSpec, *, is_exempt: bool) -> CopyState:
    if spec.site is None:
        return CopyState.RUNNING
    if watch is None or watch.problem:
        return CopyState.ANSWERED if is_exempt else CopyState.UNANSWERED
    return CopyState.ANSWERED if watch.has_answered else CopyState.RUNNING


def _departed_logs(
    logs: Mapping[str, tuple[_LoggedConfig, ...]], present: Collection[str]
) -> dict[str, tuple[_LoggedConfig, ...]]:
    """Return the logs of the services that left last, except previews. One that returns is judged again."""
    names = [name for name, log in logs.items() if name not in present and log and not log[-1].disposable]
    names.sort(key=lambda name: (logs[name][-1].outcome.last, name))
    return {
        name: tuple(
            _LoggedConfig("", replace(each.without_outage().reported, serving=None)) for each in logs[name]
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
    config = _fingerprint(spec)
    # Releases before 0.7.0 stored a longer fingerprint, which only the filled version's digest can match.
    is_inherited = bool(log) and len(log[-1].config) > len(config) and digest in ("", log[-1].digest)
    if is_inherited or (log and log[-1].config == config):
        log[-1] = replace(log[-1], config=config, outcome=replace(log[-1].outcome, last=approval))
    else:
        outcome = ConfigOutcome(approval, approval, ConfigResult.UNKNOWN, now, with_secrets=0)
        log.append(_LoggedConfig(config, outcome, disposable=spec.disposable))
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
        log[-1] = replace(log[-1], site_problem=problem, has_site_failed=False)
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
                healthy = replace(healthy, site_problem=_NOT_REQUESTED)
            log[index] = replace(healthy, is_stable=healthy.is_stable or history.worked == bundle)
            return


def _load(root: RootDir) -> Mapping[str, tuple[_LoggedConfig, ...]]:
    """Return the logs by module name. A damaged file counts as empty, so its outcomes become unknown."""
    try:
        return codec.decode(_OutcomeLog, without_page_state(json.loads(root.read(_OUTCOMES)))).services
    except (OSError, ValueError, LookupError, TypeError, AttributeError, codec.DecodeError):
        return {}
