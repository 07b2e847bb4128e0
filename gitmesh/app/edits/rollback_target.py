"""Choose the deployed configuration that a rollback returns to (G6)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from itertools import takewhile
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.app.edits.earlier_config import config_paths, plan_between, service_differs, with_earlier_config
from gitmesh.app.edits.rename_edits import move_in_files
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import git_output
from gitmesh.assess.outcomes import KeptOutcomes, change_failure, known_outcomes, node_running
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.ids import assignment_path, module_of, node_of
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.service_outcomes import (
    ConfigOutcome,
    ConfigResult,
    failure_reason,
    outcome_of_approval,
)
from gitmesh.repo.git.approved_commit import deployed_commits
from gitmesh.repo.git.history import distinct_versions
from gitmesh.repo.git.kept_outcomes import kept_outcomes
from gitmesh.repo.git.tree import NoSuchCommitError

ROLLBACK_TITLE, _TITLE_IN_0_4 = "Roll back ", "Rollback "
"""These prefixes of commit subjects are stored data: they mark a rollback, and survive a squash merge."""
_NOT_SERVED = "no report shows that this configuration has ever served"


class EarlierVersion(Struct, frozen=True):
    """An `earlier` commit, and the working tree with the service `restored` from that commit."""

    earlier: Checkout
    restored: Checkout
    ran_as: str
    """The service's ID at that commit."""


class SkippedConfig(Struct, frozen=True):
    """A configuration that `commit` introduced, and that failed for `reason`."""

    commit: str
    reason: Reason


class RollbackTarget(Struct, frozen=True):
    """The chosen version. The operator must confirm the `doubts`, but only read the `notes`."""

    version: EarlierVersion
    skipped: Sequence[SkippedConfig] = ()
    doubts: Sequence[str] = ()
    notes: Sequence[str] = ()
    has_served: bool = False
    """Whether a node reported this version healthy."""
    unconfirmed: Sequence[str] = ()
    """The commits of later configurations that were skipped because no report shows that they served."""
    introduced_by: str = ""
    """The deployment that `history` lists for the version, unless the operator has named a commit."""
    is_repeated: bool = False
    """Whether the service is already rolled back to this version."""
    follows_rollback: bool = False
    """Whether the configuration that is undone came from a rollback itself."""


class _DeployedConfig(Struct, frozen=True):
    """Consecutive deployments with the same files for the service. `commits` lists them, newest first."""

    version: EarlierVersion
    commits: Sequence[str]
    outcome: ConfigOutcome | None
    is_rollback: bool
    """Whether a commit of `gitmesh rollback` introduced these files."""

    @property
    def failure(self) -> Reason | None:
        return self.outcome.reason if self.outcome else None

    @property
    def has_served(self) -> bool:
        return _is_healthy(self.outcome)


class _HistorySearch(Struct):
    """The configurations that matter to a rollback, collected from the newest deployment backwards."""

    checkout: Checkout
    service: str
    only_served: bool
    """Whether `previous` and `older` must be known to have served. Others are collected in `unconfirmed`."""
    unconfirmed: list[_DeployedConfig] = field(default_factory=list)
    deployed: _DeployedConfig | None = None
    current: _DeployedConfig | None = None
    """The latest deployment of the working tree's configuration."""
    failed: list[_DeployedConfig] = field(default_factory=list)
    """The failed configurations after `previous`."""
    previous: _DeployedConfig | None = None
    """The latest other configuration that is not known to have failed."""
    older: _DeployedConfig | None = None
    returned_to: _DeployedConfig | None = None
    """A deployment of the working tree's configuration before all of `previous`, which was thus undone."""
    is_rollback: bool = False
    """Whether a rollback introduced the working tree's configuration, after `previous` and `failed`."""
    seen: list[_DeployedConfig] = field(default_factory=list)

    def add(self, config: _DeployedConfig) -> bool:
        """Take the next older configuration, and return whether the search is complete."""
        self.deployed = self.deployed or config
        self.seen.append(config)
        is_current = not service_differs(self.checkout, config.version.restored, self.service)
        is_first = not (self.previous or self.failed or self.unconfirmed)
        if is_first and config.version.ran_as != self.service:
            self._refuse_to_skip_move(config, is_current=is_current)
        if is_current:
            self.current = self.current or config
            is_known = (
                not self.only_served or self.is_rollback or config.has_served or self.current.has_served
            )
            if is_first:
                self.is_rollback = config.is_rollback
            elif is_known and not self.current.failure:
                self.returned_to = config
                return self.previous is None
        elif self.previous and self._are_equal(self.previous, config):
            if self.previous.is_rollback:  # undoing that rollback with --to was an ordinary change
                self.returned_to = None
        elif any(self._are_equal(each, config) for each in self.failed):
            pass  # the latest outcome counts
        elif config.failure:
            if self.previous is None:
                self.failed.append(config)
        elif self.only_served and not config.has_served:
            if self.previous is None:
                self.unconfirmed.append(config)
        elif self.previous is None:
            self.previous = config
            self.unconfirmed = [each for each in self.unconfirmed if not self._are_equal(each, config)]
        else:
            self.older = config
        return self.older is not None

    def _refuse_to_skip_move(self, before: _DeployedConfig, *, is_current: bool) -> None:
        """Raise RefusedError if the latest change is a move or rename, and may be the one to undo."""
        mesh, old = self.checkout.mesh, node_of(before.version.ran_as)
        has_failed = before.failure or (self.current and self.current.failure)
        if has_failed and not (is_current and before.has_served):
            return
        if old not in mesh.nodes:
            raise _no_earlier_error(mesh.assignments[self.service])
        if mesh.nodes[old].state != "revoked":
            raise RefusedError(
                f"{self.service} ran on {old} before, and a rollback does not move services\n"
                f"to run an earlier configuration on {node_of(self.service)}, pass --to COMMIT",
                f"gitmesh move {self.service} {old}",
            )

    def introduction(self, config: _DeployedConfig) -> str:
        """Return the deployment with which the service began to run like this, which `history` lists."""
        earlier = self.seen[self.seen.index(config) + 1 :]
        return [config, *takewhile(partial(self._are_equal, config), earlier)][-1].commits[-1]

    @property
    def skipped(self) -> list[SkippedConfig]:
        return [SkippedConfig(each.commits[-1], each.failure) for each in self.failed if each.failure]

    def _are_equal(self, one: _DeployedConfig, other: _DeployedConfig) -> bool:
        """Return whether both run the service alike. Equal refusals would hide their differences."""
        first, second = one.version.restored, other.version.restored
        return not first.resolve()[1] and not service_differs(first, second, self.service)


def previous_target(checkout: Checkout, service: Assignment, status: MeshStatus | None) -> RollbackTarget:
    """Return the latest other version that is known to have served, or else not known to have failed.

    Repeating a rollback never undoes it. Raises CommandError and RepoError.
    """
    search = _search_served(checkout, service, status) or _search_history(checkout, service, status)
    previous, deployed = search.previous, search.deployed
    doubts = []
    if checkout.fetch_failed:
        from gitmesh.app.workspace.known_deployments import describe_unfetched_history  # lazy: only offline

        doubts.append(describe_unfetched_history(checkout.folder, checkout.mesh.branch, checkout.files))
    if search.returned_to:
        if search.is_rollback or previous is None or deployed is not search.current:
            unchanged = replace(search.returned_to.version, restored=checkout)
            notes = [*doubts, *_repeat_notes(service, search)]
            return RollbackTarget(
                unchanged,
                search.skipped,
                notes=notes,
                has_served=search.returned_to.has_served,
                introduced_by=search.introduction(search.returned_to),
                is_repeated=True,
            )
        doubts.append("this configuration was already undone once; to go further back, pass --to COMMIT")
    assert previous is not None and deployed is not None
    if deployed is not search.current:
        effect = "only that change is undone" if deployed is previous else "is undone too"
        doubts.append(f"the latest change to {service.id} is not deployed, and {effect}")
    further = f"; if it fails too, run: {_command_for(service, search.older)}" if search.older else ""
    return RollbackTarget(
        previous.version,
        search.skipped,
        doubts,
        notes=[] if previous.has_served else [_NOT_SERVED + further],
        has_served=previous.has_served,
        unconfirmed=[each.commits[-1] for each in search.unconfirmed],
        introduced_by=search.introduction(previous),
        follows_rollback=search.is_rollback,
    )


def target_at(
    checkout: Checkout, service: Assignment, revision: str, status: MeshStatus | None
) -> RollbackTarget:
    """Return the version at `revision`, even if it has failed. Raises CommandError and RepoError."""
    try:
        version = version_at(checkout, service, revision, any_identity=True)
    except NoSuchCommitError as error:
        raise NoSuchCommitError(
            f"{error.message}\n--to takes a value from the COMMIT column of the history, not a VERSION",
            f"gitmesh history {service.module}",
        ) from None
    outcome = _outcomes_by_commit(checkout, version.ran_as, status).get(version.earlier.commit or "")
    if outcome and outcome.reason:
        return RollbackTarget(version, notes=[f"that configuration has failed before ({outcome.reason})"])
    return RollbackTarget(version, has_served=_is_healthy(outcome))


def last_healthy_mesh(checkout: Checkout, id_: str, status: MeshStatus | None) -> Mesh | None:
    """Return the mesh of the latest deployment in which the service was reported healthy, if any."""
    commits = healthy_commits(checkout, id_, status)
    return open_mesh(checkout.folder, commits[0], like=checkout).mesh if commits else None


def healthy_commits(checkout: Checkout, id_: str, status: MeshStatus | None) -> list[str]:
    """Return the deployed commits in which the service was reported healthy, newest first."""
    return [
        commit for commit, each in _outcomes_by_commit(checkout, id_, status).items() if _is_healthy(each)
    ]


def healthy_commit_before(checkout: Checkout, service: Assignment, status: MeshStatus, time: int) -> str:
    """Return the commit of the service's last configuration that had become healthy by `time`, or ""."""
    kept, approvals = _deploy_branch(checkout)
    ids = {*kept, *(id_ for node in status.nodes for id_ in node.outcomes)}
    candidates = []
    for id_ in (each for each in ids if module_of(each) == service.module):  # it may have moved since
        healthy = (each for each in known_outcomes(status, kept, id_) if _is_healthy(each))
        candidates += [
            (each.first, id_) for each in healthy if each.since <= time and each.first in approvals
        ]
    for approval, id_ in sorted(candidates, reverse=True):
        was = open_mesh(checkout.folder, approvals[approval], like=checkout).mesh.assignments.get(id_)
        if was and identity_of(was, None) == identity_of(service, None):
            return approvals[approval]
    return ""


def failing_since(checkout: Checkout, id_: str, status: MeshStatus | None) -> int:
    """Return the time since which the service is known to fail, or 0."""
    since = 0
    for each in known_outcomes(status, _deploy_branch(checkout)[0], id_):
        if each.result is not ConfigResult.UNKNOWN:
            since = (since or each.since) if each.reason else 0
    node = node_running(status, id_) if status else None
    if status and node and failure_reason(each for each in node.conditions if each.subject == id_):
        return since or status.now  # no outcome records the outage of a configuration that has long worked
    return since


def approved_commits(checkout: Checkout) -> Mapping[int, str]:
    """Return the deployed commits by approval, newest first."""
    return _deploy_branch(checkout)[1]


def _is_healthy(outcome: ConfigOutcome | None) -> bool:
    return outcome is not None and outcome.result is ConfigResult.HEALTHY


def _search_served(
    checkout: Checkout, service: Assignment, status: MeshStatus | None
) -> _HistorySearch | None:
    """Return a search that has found a target which is known to have served, or None."""
    kept, approvals = _deploy_branch(checkout)
    ids = {*kept, *(id_ for node in (status.nodes if status else ()) for id_ in node.outcomes)}
    own = (known_outcomes(status, kept, id_) for id_ in ids if module_of(id_) == service.module)
    starts = [each.first for outcomes in own for each in outcomes if _is_healthy(each)]
    if not starts:
        return None
    covered = {commit for number, commit in approvals.items() if number >= min(starts)}
    search = _HistorySearch(checkout, service.id, only_served=True)
    with suppress(CommandError):  # the search without evidence reports it
        for config in _deployed_configs(checkout, service, status):
            if config.commits[0] not in covered or search.add(config):
                break
    return search if search.previous or search.returned_to else None


def _search_history(checkout: Checkout, service: Assignment, status: MeshStatus | None) -> _HistorySearch:
    """Return a search that has found `previous` or `returned_to`. Raises CommandError."""
    search = _HistorySearch(checkout, service.id, only_served=False)
    try:
        for config in _deployed_configs(checkout, service, status):
            if search.add(config):
                break
    except CommandError as error:
        if search.previous:
            return search
        if not search.failed:
            raise
        names = ", ".join(f"{each.commit[:7]} ({each.reason})" for each in search.skipped)
        message = f"skipped because they failed: {names}; to use one anyway, pass --to COMMIT"
        raise type(error)(f"{error.message}\n{message}", error.command) from None
    return search


def _deployed_configs(
    checkout: Checkout, service: Assignment, status: MeshStatus | None
) -> Iterator[_DeployedConfig]:
    """Yield the service's deployed configurations, newest first. Always ends by raising CommandError."""
    commits, ran_as = list(_outcomes_by_commit(checkout, service.id, None)), service.id
    newest: dict[ConfigOutcome, EarlierVersion] = {}
    while commits:  # once for each node on which the service has run
        outcomes = _outcomes_by_commit(checkout, ran_as, status)
        paths = [*config_paths(checkout.mesh, service), assignment_path(ran_as)]
        changes = set(distinct_versions(checkout.folder, commits, paths))
        starts = [index for index, commit in enumerate(commits) if commit in changes]
        for start, end in zip(starts, [*starts[1:], None], strict=False):
            alike = commits[start:end]
            version = version_at(checkout, service, alike[0])
            if version.ran_as != ran_as:
                commits, ran_as = commits[start:], version.ran_as
                break
            outcome = next(filter(None, map(outcomes.get, alike)), None)
            if outcome and _was_missed(version, newest.setdefault(outcome, version), service):
                outcome = None
            is_rollback = end is not None and _has_rollback(checkout, f"{commits[end]}..{alike[-1]}", paths)
            yield _DeployedConfig(version, alike, outcome, is_rollback)
        else:
            break
    if checkout.resolve()[1]:
        raise RefusedError("the mesh has problems that this rollback cannot fix", "gitmesh check")
    if git_output(checkout.folder, "rev-parse", "--is-shallow-repository") == "true":
        raise CommandError("this shallow clone lacks the earlier deployments", "git fetch --unshallow")
    raise _no_earlier_error(service)


def _was_missed(version: EarlierVersion, judged: EarlierVersion, service: Assignment) -> bool:
    """Return whether the outcome of `judged` only spans `version`, which was undone before any pull."""
    if version is judged:
        return False
    plan = plan_between(version.restored, judged.restored)
    planned = plan.nodes.get(service.node, ()) if plan else ()
    return any(each.assignment == service.id and each.steps for each in planned)


def _has_rollback(checkout: Checkout, commits: str, paths: Sequence[str]) -> bool:
    """Return whether a rollback changed `paths` in the range `commits`, also through a merge."""
    titles = git_output(checkout.folder, "log", "--format=%s", commits, "--", *paths) or ""
    return any(each.startswith((ROLLBACK_TITLE, _TITLE_IN_0_4)) for each in titles.splitlines())


def _deploy_branch(checkout: Checkout) -> tuple[KeptOutcomes, Mapping[int, str]]:
    """Return the kept outcomes, and the deployed commits by approval."""
    tip = git_output(
        checkout.folder, "rev-parse", f"refs/remotes/origin/{checkout.mesh.branch}", "origin/main"
    )
    return _read_deploy_branch(checkout.folder, checkout.mesh.branch, tip)


@lru_cache(maxsize=1)  # each step of the search asks
def _read_deploy_branch(
    folder: Path, branch: str, _tips: str | None
) -> tuple[KeptOutcomes, Mapping[int, str]]:
    return kept_outcomes(folder, f"refs/remotes/origin/{branch}"), deployed_commits(folder, branch)


def _outcomes_by_commit(
    checkout: Checkout, id_: str, status: MeshStatus | None
) -> dict[str, ConfigOutcome | None]:
    """Return every deployed commit, newest first, with the service's latest known outcome there."""
    kept, approvals = _deploy_branch(checkout)
    reported = known_outcomes(status, kept, id_) + (
        _current_failure(status, id_, approvals) if status else []
    )
    known = [each for each in reversed(reported) if each.result is not ConfigResult.UNKNOWN]
    found: dict[str, ConfigOutcome | None] = {}
    for number, commit in approvals.items():
        found[commit] = found.get(commit) or outcome_of_approval(known, number)
    return found


def _current_failure(status: MeshStatus, id_: str, approvals: Mapping[int, str]) -> list[ConfigOutcome]:
    """Return any failure of the deployed commit, which is all that a node reports before format 0.5.0."""
    node = node_running(status, id_)
    if node is None or id_ in node.outcomes:
        return []
    reason = change_failure(status, node, id_)
    numbers = [number for number, commit in approvals.items() if commit == status.commit]
    return [ConfigOutcome(each, each, ConfigResult.FAILED, status.now, reason) for each in numbers if reason]


def _repeat_notes(service: Assignment, search: _HistorySearch) -> list[str]:
    undone = search.previous or (search.failed or search.unconfirmed)[0]
    further = (
        _command_for(service, search.older) if search.older else f"gitmesh rollback {service.id} --to COMMIT"
    )
    return [
        f"{service.id} is already rolled back; to go further back, run: {further}",
        f"to deploy the configuration that was undone, run: {_command_for(service, undone)}",
    ]


def _command_for(service: Assignment, config: _DeployedConfig) -> str:
    return f"gitmesh rollback {service.id} --to {config.commits[-1][:12]}"


def version_at(
    checkout: Checkout, service: Assignment, revision: str, *, any_identity: bool = False
) -> EarlierVersion:
    """Return the service's version at `revision`, even if it ran on another node then."""
    earlier, mesh = open_mesh(checkout.folder, revision, like=checkout), checkout.mesh
    if service.id in earlier.mesh.assignments:
        return EarlierVersion(earlier, with_earlier_config(checkout, earlier, service), service.id)
    for each in earlier.assignments_of(service.module):
        is_same = any_identity or identity_of(each, None) == identity_of(service, None)
        if is_same and each.id not in mesh.assignments:
            moved = _as_if_moved(earlier, each, checkout, service)
            if service.id in moved.mesh.assignments:
                return EarlierVersion(moved, with_earlier_config(checkout, moved, service), each.id)
    raise _no_earlier_error(service)


def _as_if_moved(earlier: Checkout, was: Assignment, current: Checkout, service: Assignment) -> Checkout:
    """Return `earlier` with the assignment `was` on the service's node, which may have joined later."""
    node_file = f"nodes/{service.node}.yaml"
    changes = move_in_files(earlier, {was.id: service.id})
    changes[node_file] = current.files.get(node_file)
    return replace(earlier.with_files(changes), commit=earlier.commit)


def _no_earlier_error(service: Assignment) -> RefusedError:
    shared = (
        "\nto undo an edit of a file that this instance shares, revert it with git"
        if service.instance_of
        else ""
    )
    return RefusedError(
        f"{service.id} has no earlier deployed configuration\n"
        f"to undo an addition, a rename or a stop, use `gitmesh remove`, `move` or `resume`{shared}"
    )
