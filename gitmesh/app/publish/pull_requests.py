"""Turn an edit into a branch on origin and a pull request."""

from __future__ import annotations

import hashlib
import re
import shlex
from pathlib import Path

from msgspec import Struct

from gitmesh.app.checks.plan import UnresolvedCommitError, plan_checkout
from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.local_git import git_output
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.app.workspace.operator_clone import OperatorClone, format_git_output
from gitmesh.forge.client import ForgeError
from gitmesh.forge.connect import FORGES, normalise_url, open_forge
from gitmesh.repo.git.run import RepoError
from gitmesh.report import markdown
from gitmesh.report.plan import as_markdown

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
        request = next(existing, None) or forge.open_pull_request(branch, title, _plan_body(folder, branch))
        return PushedBranch(branch, request.url)
    except ForgeError as error:
        return PushedBranch(branch, link, error.message)


def unmerged_requests(folder: Path) -> list[str]:
    """Return the URLs of the open pull requests of this clone's branches, or none if the forge cannot say."""
    listed = git_output(folder, "branch", "--no-merged=origin/main", "--format=%(refname:lstrip=2)")
    if not listed or not (location := reviewed_forge(folder)):
        return []
    try:  # git cannot tell an open request from one that was squashed or closed
        requests = open_forge(location.kind, location.url).pull_requests()
    except ForgeError:
        return []
    return [each.url for each in requests if each.branch in listed.splitlines() and not each.from_fork]


def find_proposal(folder: Path, title: str) -> PushedBranch | None:
    """Return the unmerged branch that any clone proposed under `title`, unless its request was closed."""
    pattern = f"refs/remotes/origin/{_branch_name(title, '[0-9a-f]' * 7)}"
    listed = git_output(
        folder, "for-each-ref", "--no-merged=origin/main", "--format=%(refname:lstrip=3)", pattern
    )
    if not listed:
        return None
    branches = listed.splitlines()
    if not (location := reviewed_forge(folder)):
        return PushedBranch(branches[0], None, "it is not merged yet")
    try:
        requests = open_forge(location.kind, location.url).pull_requests()
    except ForgeError as error:
        return PushedBranch(branches[0], None, error.message)
    found = (each for each in requests if each.branch in branches and not each.from_fork)
    return next((PushedBranch(each.branch, each.url) for each in found), None)


def _branch_name(title: str, suffix: str) -> str:
    return "-".join((*re.findall(r"[a-z0-9]+", title.lower()[:60]), suffix))


def _plan_body(folder: Path, branch: str) -> str:
    """Return a pushed branch's plan or refusals as Markdown. It names the commit, since more may follow."""
    # A single-branch clone does not track the branches that it pushes.
    tip = git_output(folder, "rev-parse", "--verify", f"refs/remotes/origin/{branch}") or branch
    try:
        head = open_mesh(folder, tip)
        change = plan_checkout(head, git_output(folder, "merge-base", "origin/main", tip))
    except UnresolvedCommitError as refused:
        refusals = markdown.render(refused.refusals, refused.checkout.files)
        return f"There is no plan, because {refused.side} {refused.checkout.commit} is refused.\n\n{refusals}"
    except (CommandError, RepoError):
        return "The plan could not be computed. Run `gitmesh plan` on this branch."
    return f"As of {head.commit}:\n\n{as_markdown(change.plan, change.head.record_note())}"


def _move_to_new_branch(clone: OperatorClone, title: str) -> str:
    """Move main's unpushed commits to a branch, and return its name.

    The name depends on the base and the content, so only a repetition of the same edit reuses a branch.
    """
    base = clone.git("merge-base", "HEAD", "origin/main")
    digest = hashlib.sha256(clone.git("rev-parse", base, "HEAD^{tree}").encode()).hexdigest()
    branch = _branch_name(title, digest[:7])
    if not git_output(clone.folder, "branch", "--list", branch):
        published = git_output(clone.folder, "rev-parse", "--verify", f"refs/remotes/origin/{branch}")
        clone.git("branch", "--no-track", branch, published or "HEAD")
    clone.git("checkout", "--quiet", "-B", "main", base)  # unlike a reset, this keeps staged changes
    return branch
