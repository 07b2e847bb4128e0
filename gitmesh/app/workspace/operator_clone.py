"""Fetch and commit in an operator's clone, using the operator's own git configuration."""

from __future__ import annotations

import getpass
import os
import subprocess
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.behind_main import REBASE
from gitmesh.app.workspace.local_git import clone_origin_url
from gitmesh.app.workspace.mesh_forge import MOVE_TO_BRANCH, reviewed_forge
from gitmesh.repo.git.run import without_credentials
from gitmesh.repo.git.tree import unadded_files


class OperatorClone(Struct, frozen=True):
    """The clone at `folder`. Its methods raise CommandError."""

    folder: Path

    def branch(self) -> str:
        """Return the current branch. The clone must have an origin."""
        if clone_origin_url(self.folder) is None:
            raise CommandError(f"{self.folder.resolve()} has no remote `origin`", "git remote add origin URL")
        if not (name := self.git("branch", "--show-current")):
            raise CommandError("this clone is not on a branch; nothing was written", "git switch main")
        return name

    def fast_forward(self, *own_subjects: str) -> bool:
        """Fetch, fast-forward main and return whether it was behind.

        Raise if the subject of an unpushed commit starts with none of `own_subjects`.
        """
        self.git("fetch", "--quiet", "--prune", "origin", failed="cannot fetch from origin", fix="git fetch")
        ahead = self.unpushed()
        if others := [each for each in ahead if not each.startswith(own_subjects)]:
            listed = "".join(f"\n  {each}" for each in others)
            fix = MOVE_TO_BRANCH if reviewed_forge(self.folder) else "git push"
            raise CommandError(f"main has unrelated commits that are not pushed yet:{listed}", fix)
        if not self.git("rev-list", "-1", "HEAD..origin/main"):
            return False
        behind = "this clone is behind origin and cannot be fast-forwarded"
        self.git("merge", "--quiet", "--ff-only", "origin/main", failed=behind, fix=REBASE)
        return True

    def unpushed(self) -> list[str]:
        """Return the subjects of the commits that origin's main lacks."""
        listed = ("log", "--format=%s", "origin/main..HEAD", "--")
        return self.git(
            *listed, failed="origin has no main branch", fix="git push -u origin main"
        ).splitlines()

    def changed_paths(self, *compared: str) -> set[str]:
        """Return the paths that `git diff` lists for these arguments."""
        listed = self.run_git("diff", "--name-only", "--no-renames", "-z", *compared, "--").stdout
        return set(listed.split("\0")[:-1])

    def uncommitted(self) -> set[str]:
        """Return the staged, unstaged and untracked paths."""
        return {*self.changed_paths("--staged"), *self.changed_paths(), *unadded_files(self.folder)}

    def commit(self, title: str, paths: Collection[str]) -> None:
        """Commit only these paths, whatever else is staged."""
        self._stage(paths)
        user = getpass.getuser()
        # Git guesses an author only if the host name has a domain.
        usual = {"user.name": user, "user.email": f"{user}@localhost"}
        unset = [f"{key}={value}" for key, value in usual.items() if self.run_git("config", key).returncode]
        known = not any(self.run_git("var", f"GIT_{who}_IDENT").returncode for who in ("AUTHOR", "COMMITTER"))
        settings = [] if known else [part for each in unset for part in ("-c", each)]
        message = f"--message={title}"
        failed = "the files were written, but `git commit` failed"
        self.git(*settings, "commit", "--quiet", "--only", message, "--", *paths, failed=failed)

    @contextmanager
    def tentative_commit(self, title: str, paths: Collection[str]) -> Iterator[None]:
        """Commit `paths`, if any. If the block fails before a push, remove the commit but keep the files."""
        parent = self.git("rev-parse", "HEAD")
        try:
            if paths:
                self.commit(title, paths)
            yield
        except BaseException:
            if self.git("rev-list", "-1", "HEAD", "--not", parent, "--remotes=origin"):
                self.git("reset", "--quiet", "--soft", parent)
                self.git("reset", "--quiet", "--", *paths)
            raise

    def discard(self, paths: Collection[str]) -> None:
        """Return these paths to their state in HEAD, which deletes new files."""
        self._stage(paths)
        self.git("restore", "--source=HEAD", "--staged", "--worktree", "--", *paths)

    def _stage(self, paths: Collection[str]) -> None:
        if existing := [each for each in paths if (self.folder / each).exists()]:
            self.git("add", "--", *existing)

    def git(self, *arguments: str, failed: str = "git failed", fix: str | None = None) -> str:
        done = self.run_git(*arguments)
        if done.returncode:
            raise CommandError(f"{failed}:\n{format_git_output(done)}", fix)
        return done.stdout.strip()

    def run_git(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command, env = ["git", "-C", str(self.folder), *arguments], {**os.environ, "LC_ALL": "C"}
        return subprocess.run(command, env=env, capture_output=True, errors="replace", check=False)


def format_git_output(done: subprocess.CompletedProcess[str]) -> str:
    """Return git's output indented, without credentials and hints."""
    lines = without_credentials(done.stdout + done.stderr).splitlines()
    return "\n".join(f"  {each.rstrip()}" for each in lines if each.strip() and not each.startswith("hint:"))
