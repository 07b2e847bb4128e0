"""Fetch and update an operator's clone, using the operator's own git configuration."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Collection
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.clone_layout import has_origin_main, subfolder_problem
from gitmesh.app.workspace.git_advice import REBASE, fetch_command, not_on_main_error
from gitmesh.app.workspace.local_git import clone_origin_url
from gitmesh.repo.git.origin_branches import (
    LOCAL_MAIN,
    MAIN_NOT_FOUND,
    describe_missing_main,
    discarded_commit,
)
from gitmesh.repo.git.origin_login import origin_login
from gitmesh.repo.git.run import without_credentials
from gitmesh.repo.git.tree import unadded_files
from gitmesh.trust.documents import MOVED_REF

FETCHED_MOVED_REF = "refs/gitmesh-origin/moved"
"""The clone's copy of the marker that freezes origin."""
_NETWORK_COMMANDS = frozenset({"fetch", "push", "ls-remote"})
_REPOSITORY_VARIABLES = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR")
"""Hooks and scripts export these, and they would make git use another folder."""


class OperatorClone(Struct, frozen=True):
    """The clone at `folder`. Its methods raise CommandError."""

    folder: Path

    def branch(self) -> str:
        """Return the current branch. The clone must have an origin and a supported layout."""
        self.require_supported_layout()
        if clone_origin_url(self.folder) is None:
            raise CommandError(f"{self.folder.resolve()} has no remote `origin`", "git remote add origin URL")
        if not (name := self.git("branch", "--show-current")):
            raise not_on_main_error(self.folder, "this clone is not on a branch; nothing was written")
        return name

    def require_supported_layout(self, *, ask_origin: bool = False) -> None:
        """Raise if the mesh is in a subfolder, or if origin has branches but no main."""
        problem = subfolder_problem(self.folder)
        if problem is None and (ask_origin or not has_origin_main(self.folder)):
            # Only origin knows: the clone may follow a single branch.
            branches = self.run_git("ls-remote", "--heads", "origin").stdout.split()[1::2]
            if branches and LOCAL_MAIN not in branches:
                problem = describe_missing_main("origin", branches)
        if problem:
            raise CommandError(problem)

    def head(self) -> str:
        return self.git("rev-parse", "HEAD")

    def git_path(self, *query: str) -> Path:
        """Return the absolute path that `git rev-parse` reports for a query such as `--git-common-dir`."""
        return (self.folder / self.git("rev-parse", *query)).resolve()

    def subject(self, commit: str) -> str:
        return self.git("log", "-1", "--no-show-signature", "--format=%s", commit, "--")

    def is_ancestor(self, commit: str, descendant: str) -> bool:
        """Return whether `descendant` includes `commit`, or False if either is missing."""
        return self.run_git("merge-base", "--is-ancestor", commit, descendant).returncode == 0

    def fetch(self) -> None:
        """Fetch the configured branches and `FETCHED_MOVED_REF`. As a pattern, that ref may be missing."""
        marker = ("-c", f"remote.origin.fetch=+{MOVED_REF}*:{FETCHED_MOVED_REF}*")
        reflog = ("-c", "core.logAllRefUpdates=true")  # the only evidence of a rewritten main
        done = self.run_git(*marker, *reflog, "fetch", "--quiet", "--prune", "origin")
        if done.returncode:
            if MAIN_NOT_FOUND in done.stderr:  # a clone that follows only main cannot prune it
                self.require_supported_layout(ask_origin=True)
            raise CommandError(f"cannot fetch from origin:\n{format_git_output(done)}", "git fetch")
        self.require_supported_layout()
        # Each `git fetch --depth` cuts main off from its earlier commits, which looks like a rewrite.
        if self.git("rev-parse", "--is-shallow-repository") == "true" and discarded_commit(self.folder):
            self.run_git("fetch", "--quiet", "--unshallow", "origin")

    def fast_forward(self, commit: str) -> None:
        """Advance the current branch to `commit`, keeping uncommitted changes."""
        if self.is_ancestor(commit, "HEAD"):
            return
        if self.is_ancestor("HEAD", commit):
            # A command that was interrupted after its push left these files, which git would not overwrite.
            incoming = self.changed_paths("HEAD", commit) & self.uncommitted()
            self.discard([path for path in incoming if self._is_on_disk(commit, path)])
        behind = "this clone is behind origin and cannot be fast-forwarded"
        self.git("merge", "--quiet", "--ff-only", "--no-autostash", commit, failed=behind, fix=REBASE)

    def replace_head(self, old: str, new: str) -> None:
        """Move the current branch from the commit `old` to `new`, keeping uncommitted changes."""
        if old == new:
            return
        if self.head() != old:
            raise CommandError("this clone got a new commit while gitmesh was updating it", REBASE)
        # Unlike a reset, this keeps staged changes.
        switch = ("checkout", "--quiet", "-B", self.branch(), new)
        self.git(*switch, failed="this clone cannot be updated", fix=REBASE)

    def unpushed(self) -> list[str]:
        """Return the commits that origin's main lacks, newest first."""
        if not has_origin_main(self.folder):
            raise self._unknown_main_error()
        return self.git("rev-list", "origin/main..HEAD", "--").split()

    def _unknown_main_error(self) -> CommandError:
        if self.git("ls-remote", "--heads", "origin", failed="cannot read origin's branches"):
            return CommandError("this clone has not fetched origin's main", fetch_command(self.folder))
        return CommandError("origin has no main branch", "git push -u origin main")

    def changed_paths(self, *compared: str) -> set[str]:
        """Return the paths that `git diff` lists for these arguments."""
        listed = self.run_git("diff", "--name-only", "--no-renames", "-z", *compared, "--").stdout
        return set(listed.split("\0")[:-1])

    def uncommitted(self) -> set[str]:
        """Return the staged, unstaged and untracked paths."""
        return {*self.changed_paths("--staged"), *self.changed_paths(), *unadded_files(self.folder)}

    def discard(self, paths: Collection[str]) -> None:
        """Return these paths to their state in HEAD, which deletes new files."""
        if existing := [each for each in paths if (self.folder / each).exists()]:
            self.git("add", "--", *existing)
        if paths:
            self.git("restore", "--source=HEAD", "--staged", "--worktree", "--", *paths)

    def _is_on_disk(self, commit: str, path: str) -> bool:
        """Return whether the working tree has `commit`'s version of `path`."""
        committed = self.run_git("rev-parse", "--verify", "--quiet", f"{commit}:{path}").stdout
        return committed == self.run_git("hash-object", "--", path).stdout

    def git(self, *arguments: str, failed: str = "git failed", fix: str | None = None) -> str:
        done = self.run_git(*arguments)
        if done.returncode:
            raise CommandError(f"{failed}:\n{format_git_output(done)}", fix)
        return done.stdout.strip()

    def run_git(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        inherited = {name: value for name, value in os.environ.items() if name not in _REPOSITORY_VARIABLES}
        command, env = (
            ["git", "-C", str(self.folder), *arguments],
            {**inherited, "LC_ALL": "C", "GIT_EDITOR": "true"},
        )
        if "origin" in arguments and _NETWORK_COMMANDS.intersection(arguments):
            env |= origin_login(self.folder)
        return subprocess.run(command, env=env, capture_output=True, errors="replace", check=False)


def format_git_output(done: subprocess.CompletedProcess[str]) -> str:
    """Return git's output indented, without credentials and hints."""
    lines = without_credentials(done.stdout + done.stderr).splitlines()
    return "\n".join(f"  {each.rstrip()}" for each in lines if each.strip() and not each.startswith("hint:"))
