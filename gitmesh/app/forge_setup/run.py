"""The steps of `gitmesh forge setup`. Each derives its work from the current state, so a rerun resumes."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from msgspec import Struct, field

from gitmesh.app.ci_files.generate import CiFiles, ci_files
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.forge_setup.mesh_files import COMMIT_TITLE, cancel_hint, setup_changes, yields_to_ci
from gitmesh.app.forge_setup.node_progress import PREVIOUS_MAILBOX, NodeProgress, fetch_progress, first_steps
from gitmesh.app.forge_setup.preview_requests import (
    find_preview_obstacle,
    manual_preview_steps,
    plan_preview_requests,
    requests_repository,
)
from gitmesh.app.forge_setup.ssh_access import (
    check_deploy_keys,
    is_same_repository,
    plan_user_key,
    read_public_key,
)
from gitmesh.app.forge_setup.switch_stage import SwitchStage
from gitmesh.app.keys.deploy_keys import NeededKeys, nodes_under_review, plan_deploy_keys, repository_name
from gitmesh.app.publish.base import Base, update_main
from gitmesh.app.publish.publisher import MeshChange, commit_without_push, publish, require_separable
from gitmesh.app.roles.history import History
from gitmesh.app.status.mesh_status import status_reader
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.clone_layout import layout_problem
from gitmesh.app.workspace.git_advice import not_on_main_error
from gitmesh.app.workspace.local_git import clone_origin_url, git_output, has_uncommitted
from gitmesh.app.workspace.mesh_forge import reviewed_forge, self_hosting_warning
from gitmesh.app.workspace.old_mesh import require_upgraded
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.app.workspace.origin import scratch_repo
from gitmesh.core.model.ids import node_of
from gitmesh.forge.base import Forge, ForgeChange, MissingProtection
from gitmesh.forge.connect import detect_kind, normalise_url, open_forge
from gitmesh.forge.settings import plan_access, plan_protection, plan_repositories
from gitmesh.repo.git.transport import Access, RemoteError, RepoError, without_credentials
from gitmesh.report.status.verdict import caveat_lines

_CI_CONTROLLERS = (".github/workflows/deploy.yml", ".gitlab/deploy.yml")


class SetupOptions(Struct, frozen=True, kw_only=True):
    url: str | None
    move: bool
    kind: str | None
    mailbox: str | None
    ssh_key: Path | None
    dry_run: bool
    wait_seconds: int


class SetupResult(Struct):
    """The applied or planned `changes`. The setup is complete unless it is `waiting` for something."""

    url: str
    changes: list[ForgeChange] = field(default_factory=list)
    unprotected: list[MissingProtection] = field(default_factory=list)
    waiting: dict[str, str] = field(default_factory=dict)
    """The reason, by node or `main`."""
    notes: list[str] = field(default_factory=list)


def set_up_forge(
    repo: Path | None,
    options: SetupOptions,
    on_progress: Callable[[str], None],
    on_waiting: Callable[[str], None],
) -> SetupResult:
    """Put the mesh on the forge at `options.url`. Raises `CommandError` and `RepoError`."""
    checkout = open_mesh(repo).require_settings()
    if problem := layout_problem(checkout.folder):
        raise CommandError(problem)
    url = _choose_url(checkout.folder, options)
    known = checkout.mesh.forge if checkout.mesh.forge and checkout.mesh.forge.url == url else None
    kind = options.kind or (known.kind if known else detect_kind(url))
    if kind is None:
        raise UsageError(
            f"cannot identify the forge at {url}\nuse the URL of the repository's main page, or pass --forge"
        )
    origin, mailbox = open_forge(kind, url), options.mailbox
    if is_same_repository(checkout.mesh.origin, url) or known:
        mailbox = mailbox or repository_name(checkout.mesh.mailbox)
    if not mailbox or mailbox == origin.name:
        mailbox = f"{origin.name}-mailbox"
    normalise_url(f"{url}/{mailbox}")
    with scratch_repo() as cache:
        access = Access(
            ("-o", "StrictHostKeyChecking=accept-new"), helpers=checkout.folder, clone=checkout.folder
        )
        clone, history = OperatorClone(checkout.folder), History(cache, access)
        setup = _Setup(
            options,
            clone,
            history,
            origin=origin,
            mailbox=origin.sibling(mailbox),
            on_progress=on_progress,
            on_waiting=on_waiting,
            result=SetupResult(url),
        )
        setup.run()
        if origin.key_notice and any(each.setting == "key" for each in setup.result.changes):
            setup.result.notes.insert(0, origin.key_notice)
        return setup.result


def _choose_url(folder: Path, options: SetupOptions) -> str:
    """Return the requested URL or else the mesh's. A mistyped URL must not start a second migration."""
    current = reviewed_forge(folder)
    if not (url := options.url or (current and current.url)):
        raise UsageError("this mesh has no forge yet, so the URL is required", "gitmesh forge setup URL")
    url = normalise_url(url)
    if current and url != normalise_url(current.url) and not options.move:
        raise RefusedError(
            f"this mesh already uses {current.url}\nomit the URL, or pass --move to move the mesh to {url}"
        )
    return url


class _Setup(Struct):
    options: SetupOptions
    clone: OperatorClone
    history: History
    origin: Forge
    mailbox: Forge
    on_progress: Callable[[str], None]
    """Receives the changes and warnings, which are part of the result."""
    on_waiting: Callable[[str], None]
    result: SetupResult
    registered: NeededKeys | None = None

    def run(self) -> None:
        folder, ci = self.clone.folder, ci_files(self.origin.kind)
        is_pushed = git_output(folder, "rev-parse", "--verify", "refs/remotes/origin/main")
        source = clone_origin_url(folder) if is_pushed else None
        is_home = source and any(
            is_same_repository(source, each) for each in (self.origin.url, _url(self.origin))
        )
        old = None if is_home else source
        base = self._update_clone(source)
        before, controller = self._check_mesh(old)
        moved_to = self._check_repositories(base, before, old, ci)

        origin, mailbox = _url(self.origin), _url(self.mailbox)
        changes = {} if moved_to else setup_changes(before, self.origin, origin, mailbox, ci)
        after = before.with_files({path: changes[path] for path in changes.keys() & before.files.keys()})
        self._apply(plan_access(self.origin, self.mailbox))
        if "mesh.yaml" in changes and not self.options.dry_run:
            check_deploy_keys(self.origin)
        if changes:
            if source and before.mesh.mailbox != mailbox and not self.options.dry_run:
                is_shared = before.mesh.mailbox in ("", before.mesh.origin)
                self.clone.git("config", PREVIOUS_MAILBOX, source if is_shared else before.mesh.mailbox)
            commit = partial(
                self._publish if source else commit_without_push, base, MeshChange(COMMIT_TITLE, changes)
            )
            self._step("files", f"commit {', '.join(sorted(changes))}", commit)
        if source is None:
            self._step("history", "push main", partial(self._push_first, origin))
        elif "main" in self.result.waiting and "mesh.yaml" in changes:
            return

        if moved_to or self.options.dry_run:
            ready = fetch_progress(after, old)
            self._update_keys(after, ready.keys, is_moving=bool(old))
        else:
            find_blockers = partial(NodeProgress.blockers, controller=controller, is_moving=bool(old))
            ready = self._await_stage(after, old, controller, find_blockers)
            if blockers := find_blockers(ready):
                self.result.waiting |= blockers
                self.result.notes += [cancel_hint(self.clone)] if old else []
                return
        if old:
            self._move(old, origin, mailbox, is_frozen=bool(moved_to))
        keys_only = bool(controller) and not self._deploys_from_ci(after, source)
        previews = after.mesh.previews.ci
        obstacle = find_preview_obstacle(after, self.origin, previews) if previews else None
        pusher = previews.account if previews and not obstacle else None
        self._apply(plan_protection(self.origin, ci.check, after.mesh.branch, keys_only, pusher))
        self._await_nodes(after, ready, controller)
        # Previews come last, so that they never hold up the protection of main or the nodes' keys.
        if obstacle:
            raise RefusedError(f"previews from CI cannot be enabled: {obstacle}")
        if previews:
            self._apply(plan_preview_requests(after.mesh, self.origin, previews))
            requests = requests_repository(self.origin)
            if any(each.repository == requests.full_name for each in self.result.changes):
                self.result.notes += manual_preview_steps(requests, previews)

    def _publish(self, base: Base, change: MeshChange) -> None:
        if proposal := publish(base, change):
            self.result.waiting["main"] = f"a merge; {proposal.describe()}"

    def _update_clone(self, source: str | None) -> Base:
        folder = self.clone.folder
        if git_output(folder, "rev-parse", "--verify", "HEAD:mesh.yaml") is None:
            commit = "git init --object-format=sha1 -b main && git add -A && git commit -m 'Create the mesh'"
            raise CommandError("the mesh is not committed yet", commit)
        if git_output(folder, "branch", "--show-current") != "main":
            raise not_on_main_error(folder)
        if has_uncommitted(folder, "trust", "nodes"):
            raise CommandError("trust/ or nodes/ has uncommitted changes\ncommit or stash them", "git status")
        return update_main(self.clone) if source else Base.at_head(self.clone)

    def _check_mesh(self, old: str | None) -> tuple[Checkout, str]:
        """Return the committed mesh and its controller's node (or ""). Raise if the mesh cannot be set up."""
        folder = self.clone.folder
        checkout = open_mesh(folder, "HEAD")
        require_upgraded(checkout)
        resolution, refusals = checkout.resolve()
        if refusals:
            raise RefusedError("main does not resolve; nothing was changed", "gitmesh check")
        controller = node_of(resolution.holders.get("mesh-controller", ""))
        if not controller and (old or not any((folder / each).exists() for each in _CI_CONTROLLERS)):
            raise RefusedError(
                "no node runs the controller, so nothing would deploy from the forge\n"
                "assign the controller to the node that has its key, and push",
                f"gitmesh assign gitmesh-controller {checkout.mesh.vault or 'NODE'} --hold mesh-controller",
            )
        if warning := self_hosting_warning(resolution, self.origin.url):
            self.on_progress(f"warning: {warning}")
        return checkout, controller

    def _deploys_from_ci(self, checkout: Checkout, source: str | None) -> bool:
        """Return whether CI must be able to push deployments although a node has a controller."""
        if not any((checkout.folder / each).exists() for each in _CI_CONTROLLERS):
            return False
        if not yields_to_ci(checkout):
            return True
        return source is not None and self.history.is_deployed_by_ci(source, int(time.time()))

    def _check_repositories(self, base: Base, checkout: Checkout, old: str | None, ci: CiFiles) -> str | None:
        """Create missing repositories and refuse foreign content. Return where `old` has moved, if it has."""
        moved_to, mesh = old and self.history.moved_to(old), checkout.mesh
        if moved_to and moved_to != _url(self.origin):
            raise RefusedError(
                "this mesh has already moved", shlex.join(["git", "remote", "set-url", "origin", moved_to])
            )
        planned = list(plan_repositories(self.origin, self.mailbox))
        if not moved_to:  # refuse uncommitted edits before anything is created
            changes = setup_changes(checkout, self.origin, _url(self.origin), _url(self.mailbox), ci)
            require_separable(base, MeshChange(COMMIT_TITLE, changes))
        if self.options.ssh_key:
            self._apply(plan_user_key(self.origin, read_public_key(self.options.ssh_key)))
        has_mesh = False
        try:
            for forge in (self.origin, self.mailbox):
                self._apply(each for each in planned if each.repository == forge.full_name)
                if forge.awaits_creation:
                    continue
                if forge is self.origin:
                    url = _url(forge)
                    is_partial_copy = mesh.origin == url and not self.history.has_deployment(url)
                    may_exist = not old or bool(moved_to) or is_partial_copy
                    has_mesh = self.history.check_origin(url, mesh.id, may_exist=may_exist)
                elif not ((has_mesh or moved_to) and is_same_repository(mesh.mailbox, _url(forge))):
                    self.history.check_mailbox(_url(forge))
        except RemoteError as error:
            raise CommandError(
                f"{error.message}\ngit needs SSH access to the forge; if your account has no key, add one",
                f"gitmesh forge setup {self.origin.url} --ssh-key ~/.ssh/id_ed25519.pub",
            ) from None
        return moved_to

    def _push_first(self, origin: str) -> None:
        self.clone.git(
            "remote", "set-url" if clone_origin_url(self.clone.folder) else "add", "origin", origin
        )
        self.clone.git("push", "--quiet", "--set-upstream", "origin", "main", failed="cannot push main")

    def _move(self, old: str, origin: str, mailbox: str, *, is_frozen: bool) -> None:
        def freeze() -> None:
            try:  # a forge may reject the history, for example because of a large file or a push rule
                self.history.copy_branches(old, origin)
            except RepoError as error:
                raise CommandError(f"{error.message}\n{cancel_hint(self.clone)}") from None
            self.history.freeze(old, origin, int(time.time()))

        def copy() -> None:
            old_mailbox = git_output(self.clone.folder, "config", PREVIOUS_MAILBOX) or old
            try:
                self.history.copy_mailbox(old_mailbox, mailbox)
                self.history.copy_origin(old, origin)
            except RepoError as error:
                message = f"{error.message}\nnothing is deployed until this command has finished the copy"
                raise CommandError(message, "gitmesh forge setup") from None

        def switch_clone() -> None:
            self.clone.git("remote", "set-url", "origin", origin)
            update_main(self.clone)

        if not is_frozen:
            self._step("freeze", f"stop deploying from {without_credentials(old)}", freeze)
        if not is_frozen or not self.history.has_deployment(origin):
            self._step("history", "copy the branches, the deployment and the mailbox", copy)
        self._step("clone", "use it as this clone's origin", switch_clone)

    def _update_keys(self, checkout: Checkout, keys: NeededKeys, *, is_moving: bool) -> None:
        if keys == self.registered:
            return
        # Gitea fails to list the pull requests of an empty repository.
        skipped = {} if is_moving else nodes_under_review(checkout, self.origin)
        for node, url in skipped.items():
            self.on_progress(f"skipping the keys of {node} until {url} is merged or closed")
        self._apply(plan_deploy_keys(self.origin, self.mailbox, keys, skipped=skipped))
        self.registered = keys

    def _await_nodes(self, checkout: Checkout, last: NodeProgress, controller: str) -> None:
        """Register keys as nodes report them, until all nodes have switched."""
        if self.options.dry_run:
            self.result.waiting |= last.pending
            return
        last = self._await_stage(checkout, None, controller, lambda each: each.pending)
        self.result.waiting |= last.pending
        if last.pending:
            return
        git_output(checkout.folder, "config", "--unset", PREVIOUS_MAILBOX)
        if not last.is_deployed and controller:
            self.result.notes += first_steps(checkout, controller)
        if holder := checkout.resolve()[0].holders.get("mesh-git"):
            self.result.notes.append(f"retire the old host: gitmesh remove {holder} --pr")

    def _await_stage(
        self,
        checkout: Checkout,
        old: str | None,
        controller: str,
        awaited: Callable[[NodeProgress], dict[str, str]],
    ) -> NodeProgress:
        """Register keys as nodes report them, until nothing is `awaited`. Return the last progress."""

        def advance() -> NodeProgress:
            tested = self.history.nodes_with_access(checkout.mesh.mailbox) if old else ()
            progress = fetch_progress(checkout, old, tested)
            self._update_keys(checkout, progress.keys, is_moving=bool(old))
            return progress

        progress, seconds = advance(), self.options.wait_seconds
        if not (seconds and progress.is_deployed and awaited(progress)):
            return progress
        mailbox = old and (git_output(checkout.folder, "config", PREVIOUS_MAILBOX) or old)
        stage = SwitchStage(progress, advance, awaited, status_reader(checkout.folder, mailbox=mailbox))
        verdict = stage.wait(checkout, controller, seconds, self.on_waiting)
        if not old or awaited(stage.progress):  # otherwise, the move and another wait follow
            for line in caveat_lines(verdict):
                self.on_progress(line)
        return stage.progress

    def _step(self, setting: str, description: str, apply: Callable[[], object]) -> None:
        self._apply([ForgeChange(self.origin.full_name, setting, description, apply)])

    def _apply(self, plan: Iterable[ForgeChange | MissingProtection]) -> None:
        for each in plan:
            if isinstance(each, MissingProtection):
                self.result.unprotected.append(each)
                continue
            self.on_progress(f"{each.repository}: {'would ' * self.options.dry_run}{each.description}")
            if not self.options.dry_run:
                each.apply()
            self.result.changes.append(each)


def _url(forge: Forge) -> str:
    """Return the repository's SSH URL, or its web URL if it does not exist yet."""
    repository = forge.repository()
    return repository.ssh_url if repository else forge.url
