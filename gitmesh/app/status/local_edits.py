"""Describe the edits that exist only in this clone: uncommitted mesh files and unpushed commits."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path

from msgspec import Struct

from gitmesh.app.workspace.checkout import find_mesh_folder, open_mesh, open_settings
from gitmesh.app.workspace.clone_layout import has_origin_main, layout_problem
from gitmesh.app.workspace.git_advice import rebase_on_main_command, switch_to_main_command
from gitmesh.app.workspace.local_git import git_output
from gitmesh.repo.git.origin_branches import discarded_commit
from gitmesh.repo.git.path_grammar import PathMeaning, Shape, classify_path
from gitmesh.repo.git.tree import unadded_files


class LocalEdits(Struct, frozen=True):
    """The `edits` in words, their `files`, the unpushed `commits`, and the `command` that publishes them."""

    edits: Sequence[str]
    files: Sequence[str]
    commits: Sequence[str]
    command: str


def find_local_edits(repo: Path | None, deployed: str) -> LocalEdits | None:
    """Compare the working tree with its last pushed commit. `deployed` is known to be pushed."""
    folder = find_mesh_folder(repo, None)
    listing = ("rev-list", "--boundary", "--ignore-missing", "HEAD", "--not", "--remotes=origin", deployed)
    listed = (git_output(folder, *listing, "--") or "").split()
    commits = [each for each in listed if not each.startswith("-")]
    pushed = [each.removeprefix("-") for each in listed if each.startswith("-")]
    base = (git_output(folder, "merge-base", "HEAD", *pushed) if pushed else None) or "HEAD"
    paths = _changed_files(folder, base)
    if commits and has_origin_main(folder):  # a squash merge has published the files, but not the commits
        paths &= _changed_files(folder, "origin/main") | _changed_files(folder, "HEAD")
    paths |= _new_files(folder)
    if not paths:
        return None
    from gitmesh.app.publish.titles import name_edits  # imported late, because most clones have no edits

    edits = [f"{verb} {subject}" for verb, subject in name_edits(folder, base, paths)]
    return LocalEdits(edits, sorted(paths), commits, _publish_command(folder, repo))


def _changed_files(folder: Path, base: str) -> set[str]:
    listing = ("--no-optional-locks", "diff", "--name-only", "--no-renames", "--relative", "-z", base, "--")
    paths = (git_output(folder, *listing) or "").split("\0")[:-1]
    return {each for each in paths if _meaning(each) in (PathMeaning.DOCUMENT, PathMeaning.SOURCE)}


def _new_files(folder: Path) -> set[str]:
    """Return the untracked files that the mesh reads. Only the modules tell their files from strays."""
    meanings = {path: _meaning(path) for path in unadded_files(folder)}
    found = {path for path, meaning in meanings.items() if meaning is PathMeaning.DOCUMENT}
    if PathMeaning.SOURCE in meanings.values():
        from gitmesh.app.checks.git_hints import mesh_files_among  # imported late because it is slow

        found.update(mesh_files_among(open_mesh(folder, quiet=True), meanings))
    return found


def _meaning(path: str) -> object:
    parts = path.split("/")
    parents = ("/".join(parts[:depth]) for depth in range(1, len(parts)))
    is_reached = all(classify_path(each, Shape.FOLDER) is PathMeaning.FOLDER for each in parents)
    return classify_path(path, Shape.FILE) if is_reached else PathMeaning.IGNORED


def _publish_command(folder: Path, repo: Path | None) -> str:
    from gitmesh.app.workspace.deploy_hints import publish_command  # imported late to keep startup fast

    command = publish_command(enters_clone=repo is not None)
    branch = git_output(folder, "branch", "--show-current")
    if layout_problem(folder):
        command = "gitmesh check"
    elif discarded_commit(folder):
        command = f"{rebase_on_main_command(folder)} && gitmesh status"
    elif branch != "main" and not (branch and open_settings(folder).mesh.forge):
        merged = shlex.quote(branch or git_output(folder, "rev-parse", "--short", "HEAD") or "HEAD")
        command = f"{switch_to_main_command(folder)} && git merge {merged} && {command}"
    return command if repo is None else f"cd {shlex.quote(str(repo))} && {command}"
