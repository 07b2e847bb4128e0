"""Decide which files `--sync` and `sync --commit` publish, and which services they wait for."""

from __future__ import annotations

from collections.abc import Collection

from gitmesh.app.checks.git_hints import mesh_files_among
from gitmesh.app.edits.save_edits import COMMIT_AND_SYNC, WriteLog
from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.publish.base import prepare_clone
from gitmesh.app.publish.commit_check import check_files
from gitmesh.app.publish.last_edit import uncommitted_edit
from gitmesh.app.publish.publisher import MeshChange, files_on_disk, publish
from gitmesh.app.publish.pull_requests import PushedBranch
from gitmesh.app.publish.titles import describe_files, describe_new_images
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.preview import PREVIEW_PURGE_PREFIX
from gitmesh.repo.git.tree import open_tree, unadded_files
from gitmesh.text.safe import safe

_SERVICE_FOLDERS = (
    "assignments/",
    "spreads/",
    "values/",
    "modules/",
    "handed/",
    f"purges.d/{PREVIEW_PURGE_PREFIX}",
)


def check_separable(clone: OperatorClone, log: WriteLog, other_work: set[str]) -> None:
    """Raise CommandError if an edit shares a file with `other_work`, which was uncommitted before it."""
    # If the command named no file, any uncommitted file may be the reason why it had nothing to do.
    concerned = {*log.after, *log.up_to_date} or _uncommitted_mesh_files(clone)
    if shared := sorted(concerned & other_work):
        raise CommandError(
            f"nothing was committed, because there are earlier uncommitted changes in {', '.join(shared)}\n"
            "review them with `git diff HEAD`, then deploy all your changes together",
            COMMIT_AND_SYNC,
        )


def publish_all_changes(clone: OperatorClone) -> tuple[list[str], PushedBranch | None]:
    """Publish uncommitted mesh files and unpushed commits. Return their paths and the pull request."""
    base = prepare_clone(clone, with_commits=True)
    last = uncommitted_edit(clone.folder)
    paths = sorted(_uncommitted_mesh_files(clone).union(last.after if last else ()))
    if last and paths == sorted(last.after):
        title = last.title
    elif paths:
        title = _describe_edits(clone, paths)
    elif clone.unpushed():
        title = clone.subject(base.commit)
    else:
        clone.fast_forward("origin/main")
        return [], None
    committed = clone.changed_paths("origin/main...HEAD")
    files = files_on_disk(clone.folder, paths)
    for warning in check_files(base, files):
        warn(safe(warning))
    proposal = publish(base, MeshChange(title, files))
    return sorted(committed.union(paths)), proposal


def _describe_edits(clone: OperatorClone, paths: Collection[str]) -> str:
    """Return the subject for manual or combined edits, with the tags of any new images."""
    before = open_mesh(clone.folder, "HEAD")
    images = describe_new_images(before.mesh, before.with_files(files_on_disk(clone.folder, paths)).mesh)
    return f"Update {describe_files(paths)}" + (f" ({images})" if images else "")


def affected_services(clone: OperatorClone, paths: Collection[str]) -> list[str]:
    """Return the services that HEAD changes by editing `paths`, or [] if the whole mesh is concerned."""
    if not paths or not all(path.startswith(_SERVICE_FOLDERS) for path in paths):
        return []
    # Imported late, so that it loads while the git host deploys.
    from gitmesh.app.checks.plan import UnresolvedCommitError, plan_checkout

    try:
        change = plan_checkout(open_mesh(clone.folder, "HEAD"), "HEAD^")
    except UnresolvedCommitError:  # the commit fixes a refused main, so it releases earlier changes too
        return []
    assignments = {**change.base.mesh.assignments, **change.head.mesh.assignments}
    # Previews follow their module, but a broken one must not fail that module's release.
    awaited = {id_ for id_, each in assignments.items() if not each.disposable or each.at.file in paths}
    # The name of a service also selects its replicas, including those that the commit removes.
    sides = (*change.base.mesh.assignments.values(), *change.head.mesh.assignments.values())
    replicated = {each.module for each in sides if each.replicas}
    affected = (id_ for id_ in change.plan.affected if id_ in awaited or module_of(id_) in replicated)
    return sorted({module_of(id_) if module_of(id_) in replicated else id_ for id_ in affected})


def _uncommitted_mesh_files(clone: OperatorClone) -> set[str]:
    """Return the changed files of the mesh, without untracked strays that may hold secrets."""
    checkout, untracked = open_mesh(clone.folder, quiet=True), unadded_files(clone.folder)
    known = {*checkout.files, *open_tree(clone.folder, "HEAD").files}
    # A catalogue's digest covers even the files that no module reads.
    vendored = [path for path in untracked if path.startswith("catalogue/")]
    return known & {*clone.changed_paths("HEAD"), *mesh_files_among(checkout, untracked), *vendored}
