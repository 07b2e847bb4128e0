"""Turn an edit into a branch on origin and a pull request."""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Collection
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.local_git import git_output
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.app.workspace.operator_clone import OperatorClone, format_git_output
from gitmesh.app.workspace.origin import moved_origin_error
from gitmesh.forge.client import ForgeError
from gitmesh.forge.connect import FORGES, normalise_url, open_forge
from gitmesh.repo.git.tree import open_tree, unadded_files
from gitmesh.trust.documents import MOVED_REF

_PUSH_LINK = re.compile(r"^remote: +(https?://\S+/(?:pulls?|compare|merge_requests)/\S+)", re.MULTILINE)


class PushedBranch(Struct, frozen=True):
    """A pushed branch. If `problem` prevented its pull request, `url` is the page that opens one."""

    branch: str
    url: str | None
    problem: str | None = None

    def describe(self) -> str:
        if self.problem is None:
            return f"pull request: {self.url}"
        link = f": {self.url}" if self.url else ""
        return f"pushed the branch {self.branch}, but {self.problem}\nopen the pull request yourself{link}"


def prepare_proposal(folder: Path, draft: str = "") -> None:
    """Update main before an edit. Raise CommandError if the edit could publish or depend on other work.

    The file `draft` may be uncommitted, because the edit completes it.
    """
    clone = OperatorClone(folder)
    branch = clone.branch()
    changed = clone.git("diff", "--name-only", "HEAD", "--").splitlines()
    mesh_files = {*open_tree(folder).files, *open_tree(folder, "HEAD").files}
    if paths := sorted((mesh_files - {draft}) & {*changed, *unadded_files(folder)}):
        raise CommandError(
            f"--pr cannot be used while mesh files have uncommitted changes: {', '.join(paths)}\n"
            "stash them, or commit them on a branch to include them in the pull request"
        )
    if clone.run_git("fetch", "--quiet", "origin", MOVED_REF).returncode == 0:
        raise moved_origin_error(folder, "FETCH_HEAD")
    if branch == "main":
        clone.fast_forward()
    elif _is_squashed(clone):
        raise CommandError(f"the branch {branch} is already merged; nothing was written", "git switch main")


def _is_squashed(clone: OperatorClone) -> bool:
    """Return whether main has this branch's changes but not its commits, so that further edits conflict."""
    clone.git("fetch", "--quiet", "origin", failed="cannot fetch from origin", fix="git fetch")
    edited, different = (
        set(clone.run_git("diff", "--name-only", "--no-renames", each, "--").stdout.splitlines())
        for each in ("origin/main...HEAD", "origin/main..HEAD")
    )
    return bool(edited) and edited.isdisjoint(different)


def propose(folder: Path, title: str, paths: Collection[str]) -> PushedBranch:
    """Commit `paths` and open a pull request. Raises CommandError."""
    clone = OperatorClone(folder)
    clone.commit(title, paths)
    return propose_commits(clone, title)


def propose_commits(clone: OperatorClone, title: str) -> PushedBranch:
    """Push the current branch and open its pull request. Unpushed commits of main move to a new branch."""
    current = clone.branch()
    branch = _move_to_new_branch(clone, title) if current == "main" else current
    pushed = clone.run_git("push", "--quiet", "--set-upstream", "origin", f"refs/heads/{branch}")
    if pushed.returncode:
        message = f"the change is committed on the branch {branch}, but the push failed:\n"
        raise CommandError(message + format_git_output(pushed), f"git push origin {shlex.quote(branch)}")
    return ensure_pull_request(
        clone.folder, branch, title, next(iter(_PUSH_LINK.findall(pushed.stderr)), None)
    )


def ensure_pull_request(folder: Path, branch: str, title: str, link: str | None = None) -> PushedBranch:
    """Find or open the pull request of a pushed branch. `link` is the page that the push suggested."""
    location = reviewed_forge(folder)
    if location is None:
        return PushedBranch(branch, link, "mesh.yaml on origin's main has no `forge` key")
    try:
        link = link or FORGES[location.kind](normalise_url(location.url), "").new_pull_request_url(branch)
        forge = open_forge(location.kind, location.url)
        existing = (each for each in forge.pull_requests() if each.branch == branch and not each.from_fork)
        return PushedBranch(branch, (next(existing, None) or forge.open_pull_request(branch, title)).url)
    except ForgeError as error:
        return PushedBranch(branch, link, error.message)


def _move_to_new_branch(clone: OperatorClone, title: str) -> str:
    """Move main's unpushed commits to a branch, and return its name.

    The name depends on the base and the content, so only a repetition of the same edit reuses a branch.
    """
    base = clone.git("merge-base", "HEAD", "origin/main")
    digest = hashlib.sha256(clone.git("rev-parse", base, "HEAD^{tree}").encode()).hexdigest()
    branch = "-".join((*re.findall(r"[a-z0-9]+", title.lower()[:60]), digest[:7]))
    if not git_output(clone.folder, "branch", "--list", branch):
        published = git_output(clone.folder, "rev-parse", "--verify", f"refs/remotes/origin/{branch}")
        clone.git("branch", "--no-track", branch, published or "HEAD")
    clone.git("checkout", "--quiet", "-B", "main", base)  # unlike a reset, this keeps staged changes
    return branch
