"""Decide which files `--sync` and `sync --commit` publish, and which services they wait for."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.checks.git_hints import mesh_files_among
from gitmesh.app.edits.allowances import clear_spent_allowances
from gitmesh.app.edits.save_edits import Changes, WriteLog
from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.publish.base import Base, prepare_clone
from gitmesh.app.publish.commit_check import check_files
from gitmesh.app.publish.last_edit import uncommitted_edit
from gitmesh.app.publish.publisher import MeshChange, as_edit, files_on_disk, publish
from gitmesh.app.publish.pull_requests import PushedBranch
from gitmesh.app.publish.titles import describe_edits, describe_new_images
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.deploy_hints import COMMIT_AND_SYNC
from gitmesh.app.workspace.local_git import committed_bytes
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.preview import PREVIEW_PURGE_PREFIX
from gitmesh.core.model.refusal import Code
from gitmesh.repo.git.tree import open_tree, unadded_files
from gitmesh.repo.yaml.document import read
from gitmesh.text.safe import safe

_SERVICE_FILES = (
    "assignments/",
    "spreads/",
    "values/",
    "modules/",
    "contracts/",
    "handed/",
    f"purges.d/{PREVIEW_PURGE_PREFIX}",
    "rotations.yaml",
    "rotations.d/",
)


class EditScope(Struct, frozen=True):
    """The `names` to wait for. No names mean the whole mesh, and None means that no node changes."""

    names: Sequence[str] | None = ()
    only_serving: Collection[str] = ()
    """The providers among them that keep their containers, and only gain, lose or change consumers."""


def check_separable(clone: OperatorClone, log: WriteLog, other_work: set[str]) -> None:
    """Raise CommandError if an edit shares a file with `other_work`, which was uncommitted before it."""
    # If the command named no file, any uncommitted file may be the reason why it had nothing to do.
    concerned = {*log.after, *log.up_to_date} or uncommitted_mesh_files(clone)
    if shared := sorted(concerned & other_work):
        raise CommandError(
            f"nothing was committed, because there are earlier uncommitted changes in {', '.join(shared)}\n"
            "review them with `git diff HEAD`, then deploy all your changes together",
            COMMIT_AND_SYNC,
        )


def publish_all_changes(
    clone: OperatorClone, *, pull_request: bool = False, pin: Callable[[Checkout], Changes] = lambda _: {}
) -> tuple[list[str], PushedBranch | None]:
    """Publish uncommitted mesh files and unpushed commits. Return their paths and the pull request.

    `pin` returns the files that give edited tags their digests.
    """
    base = prepare_clone(clone, with_commits=True, pull_request=pull_request)
    change = all_changes(base)
    if change.files or clone.unpushed():
        edited = open_mesh(clone.folder, base.commit).with_files(change.files)
        change = replace(change, files={**change.files, **pin(edited)})
    committed = clone.changed_paths("origin/main...HEAD")
    for warning in check_files(base, change.files):
        warn(safe(warning))
    is_empty = not (change.files or clone.unpushed())
    proposal = publish(base, change)
    if is_empty:
        clone.fast_forward("origin/main")
    return sorted(committed.union(change.files)), proposal


def all_changes(base: Base) -> MeshChange:
    """Return the change that has all uncommitted mesh files."""
    clone = base.clone
    last = uncommitted_edit(clone.folder)
    paths = sorted(uncommitted_mesh_files(clone).union(last.after if last else ()))
    if last and paths == sorted(last.after):
        title = last.title
    else:
        title = _describe_edits(clone, paths) if paths else clone.subject(base.commit)
    files, tree = files_on_disk(clone.folder, paths), open_mesh(clone.folder, quiet=True)
    # `remove` wrote these entries, so the operator should not have to delete them.
    spent = clear_spent_allowances(tree)
    is_blocked = spent and any(each.code is Code.DROP_LEFTOVER for each in tree.resolve()[1])
    return MeshChange(title, {**files, **spent} if is_blocked else files, drafts=files)


def change_to_offer(base: Base, title: str, paths: Collection[str], other_work: set[str]) -> MeshChange:
    """Return the edit of `paths` alone, unless it shares a file with `other_work` or needs that work."""
    own = MeshChange(title, files_on_disk(base.clone.folder, paths))
    if not other_work:
        return own
    if other_work.isdisjoint(paths):
        before, changes = as_edit(base, own)
        if not before.with_files(changes).resolve()[1]:
            return own
    return all_changes(base)


def has_refusals(base: Base, change: MeshChange) -> bool:
    return bool(open_mesh(base.clone.folder, base.commit).with_files(change.files).resolve()[1])


def _describe_edits(clone: OperatorClone, paths: Collection[str]) -> str:
    """Return the subject for manual or combined edits, with the tags of any new images."""
    before = open_mesh(clone.folder, "HEAD")
    images = describe_new_images(before.mesh, before.with_files(files_on_disk(clone.folder, paths)).mesh)
    return describe_edits(clone.folder, paths) + (f" ({images})" if images else "")


def affected_services(clone: OperatorClone, paths: Collection[str], base: str = "HEAD^") -> EditScope:
    """Return the services whose revisions the edits of `paths` since `base` alter, and their providers."""
    others = {path for path in paths if not path.startswith(_SERVICE_FILES)}
    if others == {"mesh.yaml"} and _settings_at(clone, base) == _settings_at(clone, "HEAD"):
        others = set()
    if not paths or others:
        return EditScope()
    # Imported late, so that they load while the git host deploys.
    from gitmesh.app.workspace.deploy_files import deploy_files
    from gitmesh.core.model.revision import altered_revisions, asked_providers, read_revisions

    before = open_mesh(clone.folder, base)
    if not (old_files := deploy_files(before)):  # a repair of main releases earlier changes too
        return EditScope()
    # With an earlier record, the commit could allocate a port of its base again.
    after = replace(open_mesh(clone.folder, "HEAD", like=before), record=before.resolve()[0].record)
    if not (new_files := deploy_files(after)):
        return EditScope()
    if old_files == new_files:
        return EditScope(None)
    old, new = read_revisions(old_files), read_revisions(new_files)
    altered, providers = altered_revisions(old, new).keys(), asked_providers(old, new)
    kept = (providers - altered) & old.keys() & new.keys()
    only_serving = {id_ for id_ in kept if old[id_].consumer_files == new[id_].consumer_files}
    return EditScope(
        _names_to_await({*altered, *providers}, only_serving, paths, before.mesh, after.mesh), only_serving
    )


def _names_to_await(
    ids: Collection[str], only_serving: Collection[str], paths: Collection[str], before: Mesh, after: Mesh
) -> list[str]:
    sides, modules = (
        (*before.assignments.values(), *after.assignments.values()),
        {**before.modules, **after.modules},
    )
    # The name of a service also selects its replicas, including those that the commit removes.
    replicated = {each.module for each in sides if each.replicas}
    names = set()
    for each in sides:
        # Previews follow their module, but a broken one must not fail that module's release.
        only_follows = each.disposable and each.at.file not in paths
        # Without a provision of its own, such a service is only called, and its route takes the calls.
        is_only_called = each.id in only_serving and each.replicas and not modules[each.module].provides
        if each.id in ids and not (only_follows or is_only_called):
            names.add(each.module if each.module in replicated else each.id)
    return sorted(names)


def unassigned_modules(clone: OperatorClone, paths: Collection[str]) -> list[str]:
    """Return the modules among the published `paths` that no service runs."""
    names = {path.split("/")[1] for path in paths if path.startswith("modules/")}
    if not names:
        return []
    head = open_mesh(clone.folder, "HEAD")
    return sorted(name for name in names & head.mesh.modules.keys() if not head.services_running(name))


def _settings_at(clone: OperatorClone, commit: str) -> Json:
    """Return mesh.yaml without `choose` and `allow.drop`, whose only effects are on the plan's services."""
    settings, _ = read("mesh.yaml", committed_bytes(clone.folder, commit, "mesh.yaml") or b"")
    if not isinstance(settings, dict) or not isinstance(allowed := settings.get("allow") or {}, dict):
        return settings
    allowed = {key: value for key, value in allowed.items() if key != "drop"}
    return {**settings, "choose": None, "allow": allowed}


def uncommitted_mesh_files(clone: OperatorClone) -> set[str]:
    """Return the changed files of the mesh, without untracked strays that may hold secrets."""
    checkout, untracked = open_mesh(clone.folder, quiet=True), unadded_files(clone.folder)
    known = {*checkout.files, *open_tree(clone.folder, "HEAD").files}
    # A catalogue's digest covers even the files that no module reads.
    vendored = [path for path in untracked if path.startswith("catalogue/")]
    return known & {*clone.changed_paths("HEAD"), *mesh_files_among(checkout, untracked), *vendored}
