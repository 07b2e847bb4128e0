"""Name a change's branch, and open or find its pull request.

The forge's HTTP client and the planner are imported late, because a direct push needs neither.
"""

from __future__ import annotations

import hashlib
import re
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.publish.committed_change import CommittedChange, Recogniser
from gitmesh.app.publish.labels import with_label
from gitmesh.app.publish.stranded_branches import record_stranded_branch
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.local_git import git_output
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.repo.git.run import RepoError

_DIGEST_LENGTH = 7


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


def ensure_pull_request(
    folder: Path,
    branch: str,
    title: str,
    link: str | None = None,
    *,
    label: str = "",
    commit: str = "",
    details: str = "",
) -> PushedBranch:
    """Find or open the pull request of a pushed branch. `link` is the page that the push suggested.

    A new one gets any `label`, which marks the branch as gitmesh's own for as long as it is at `commit`.
    """
    location = reviewed_forge(folder)
    if location is None:
        if link:  # otherwise, the git host may have no pull requests, and the branch is all it can take
            record_stranded_branch(branch)
        return PushedBranch(branch, link, "mesh.yaml on origin's main has no `forge` key")
    from gitmesh.forge.client import ForgeError
    from gitmesh.forge.connect import FORGES, normalise_url, open_forge

    try:
        link = link or FORGES[location.kind](normalise_url(location.url), "").new_pull_request_url(branch)
        forge = open_forge(location.kind, location.url)
        existing = (each for each in forge.pull_requests() if each.branch == branch and not each.from_fork)
        if (request := next(existing, None)) is None:
            body = f"{details}\n\n{_plan_body(folder, branch)}".lstrip()
            if label:
                body = with_label(body, label, branch=branch, title=title, commit=commit)
            request = forge.open_pull_request(branch, title, body)
        return PushedBranch(branch, request.url)
    except ForgeError as error:
        record_stranded_branch(branch)
        return PushedBranch(branch, link, error.message)


def unmerged_requests(folder: Path) -> list[str]:
    """Return the URLs of the open pull requests of this clone's branches, or none if the forge cannot say."""
    listed = git_output(folder, "branch", "--no-merged=origin/main", "--format=%(refname:lstrip=2)")
    if not listed or not (location := reviewed_forge(folder)):
        return []
    from gitmesh.forge.client import ForgeError
    from gitmesh.forge.connect import open_forge

    try:  # git cannot tell an open request from one that was squashed or closed
        requests = open_forge(location.kind, location.url).pull_requests()
    except ForgeError:
        return []
    return [each.url for each in requests if each.branch in listed.splitlines() and not each.from_fork]


def name_proposal(clone: OperatorClone, commit: str, title: str) -> str:
    """Return the branch for a commit that needs a pull request.

    The name ends in a digest of the base and the content, so only a repetition of a change reuses a branch.
    """
    base = clone.git("merge-base", commit, "origin/main")
    content = clone.git("rev-parse", base, f"{commit}^{{tree}}")
    digest = hashlib.sha256(content.encode()).hexdigest()[:_DIGEST_LENGTH]
    if existing := _unmerged_branches(clone, digest):
        return existing[0]
    return "-".join((*re.findall(r"[a-z0-9]+", title.lower()[:60]), digest))


def proposed_changes(clone: OperatorClone) -> dict[str, CommittedChange]:
    """Return the changes that gitmesh has proposed from any clone and that main lacks, by branch."""
    changes = {}
    for branch in _unmerged_branches(clone, "[0-9a-f]" * _DIGEST_LENGTH):
        tip = f"refs/remotes/origin/{branch}"
        if not (fork := git_output(clone.folder, "merge-base", "origin/main", tip)):
            continue
        change = CommittedChange(clone, fork, tip)
        if not _was_squashed(change):
            changes[branch] = change
    return changes


def find_proposal(clone: OperatorClone, is_own: Recogniser) -> PushedBranch | None:
    """Return the proposed change that `is_own` recognises, unless its pull request was closed."""
    branches = [branch for branch, change in proposed_changes(clone).items() if is_own(change)]
    if not branches:
        return None
    if not (location := reviewed_forge(clone.folder)):
        return PushedBranch(branches[0], None, "it is not merged yet")
    from gitmesh.forge.client import ForgeError
    from gitmesh.forge.connect import open_forge

    try:
        requests = open_forge(location.kind, location.url).pull_requests()
    except ForgeError as error:
        return PushedBranch(branches[0], None, error.message)
    found = (each for each in requests if each.branch in branches and not each.from_fork)
    return next((PushedBranch(each.branch, each.url) for each in found), None)


def _unmerged_branches(clone: OperatorClone, digest: str) -> list[str]:
    listing = ("for-each-ref", "--no-merged=origin/main", "--format=%(refname:lstrip=3)")
    return clone.git(*listing, f"refs/remotes/origin/*-{digest}").splitlines()


def _was_squashed(change: CommittedChange) -> bool:
    """Return whether main has changed every file of a proposal. Only that shows a squash or a rebase."""
    listing = ("log", "--format=", "--name-only", "--no-renames", "-z", f"{change.parent}..origin/main")
    changed_on_main = change.clone.run_git(*listing, "--", *change.paths).stdout.split("\0")
    return change.paths <= {*changed_on_main}


def _plan_body(folder: Path, branch: str) -> str:
    """Return a pushed branch's plan or refusals as Markdown. It names the commit, since more may follow."""
    from gitmesh.app.checks.plan import UnresolvedCommitError, plan_checkout
    from gitmesh.report.plans.plan_markdown import as_markdown
    from gitmesh.report.refusals import markdown

    # A single-branch clone does not track the branches that it pushes.
    tip = git_output(folder, "rev-parse", "--verify", f"refs/remotes/origin/{branch}") or branch
    try:
        head = open_mesh(folder, tip)
        change = plan_checkout(head, git_output(folder, "merge-base", "origin/main", tip)).with_all_files()
    except UnresolvedCommitError as refused:
        refusals = markdown.render(refused.refusals, refused.checkout.files)
        return f"There is no plan, because {refused.side} {refused.checkout.commit} is refused.\n\n{refusals}"
    except (CommandError, RepoError):
        return "The plan could not be computed. Run `gitmesh plan` on this branch."
    return f"As of {head.commit}:\n\n{as_markdown(change.plan, change.head.record_note())}"
