"""Commit and push the result of `gitmesh add`, using the operator's own git configuration."""

from __future__ import annotations

import getpass
import os
import re
import subprocess
from collections.abc import Collection
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.behind_main import REBASE
from gitmesh.app.workspace.local_git import clone_origin_url
from gitmesh.core.model.frozen_text import ADD_COMMIT_PREFIX
from gitmesh.repo.git.run import without_credentials

_PROTECTED = re.compile(r"protected branch|pull request|merge request|GH006|GH013", re.IGNORECASE)
"""Matches a push to a protected branch being rejected by GitHub, GitLab, Gitea or Forgejo."""


class AddCommit(Struct, frozen=True):
    """The commit that adds `module`, in the clone at `folder`. Its methods raise CommandError."""

    folder: Path
    module: str

    @property
    def side_branch(self) -> str:
        """Return the branch that receives the commit if main is protected."""
        return f"add-{self.module}"

    def branch(self) -> str:
        """Return the current branch. The clone must have an origin."""
        if clone_origin_url(self.folder) is None:
            raise CommandError(f"{self.folder.resolve()} has no remote `origin`", "git remote add origin URL")
        if not (name := self._git("branch", "--show-current")):
            raise CommandError("this clone is not on a branch; nothing was written", "git switch main")
        return name

    def fast_forward(self) -> bool:
        """Fetch, fast-forward main and return whether it was behind. Raise if other work is unpushed."""
        self._git("fetch", "--quiet", "origin", failed="cannot fetch from origin", fix="git fetch")
        ahead = self.unpushed()
        if others := [each for each in ahead if not each.startswith(f"{ADD_COMMIT_PREFIX}{self.module}@")]:
            listed = "".join(f"\n  {each}" for each in others)
            raise CommandError(f"main has unrelated commits that are not pushed yet:{listed}", "git push")
        if not self._git("rev-list", "-1", "HEAD..origin/main"):
            return False
        behind = "this clone is behind origin and cannot be fast-forwarded"
        self._git("merge", "--quiet", "--ff-only", "origin/main", failed=behind, fix=REBASE)
        return True

    def unpushed(self) -> list[str]:
        """Return the subjects of the commits that origin's main lacks."""
        listed = ("log", "--format=%s", "origin/main..HEAD", "--")
        return self._git(
            *listed, failed="origin has no main branch", fix="git push -u origin main"
        ).splitlines()

    def is_proposed(self) -> bool:
        """Return whether origin has the side branch and main has not merged it."""
        listed = ("branch", "--remotes", "--no-merged=origin/main", "--list", f"origin/{self.side_branch}")
        return bool(self._git(*listed))

    def commit(self, node: str, paths: Collection[str]) -> None:
        """Commit only these paths, whatever else is staged."""
        self._git("add", "--all", "--", *paths)
        user = getpass.getuser()
        # Git guesses an author only if the host name has a domain.
        usual = {"user.name": user, "user.email": f"{user}@localhost"}
        unset = [f"{key}={value}" for key, value in usual.items() if self._run_git("config", key).returncode]
        known = not any(
            self._run_git("var", f"GIT_{who}_IDENT").returncode for who in ("AUTHOR", "COMMITTER")
        )
        settings = [] if known else [part for each in unset for part in ("-c", each)]
        message = f"--message={ADD_COMMIT_PREFIX}{self.module}@{node}"
        failed = "the files were written, but `git commit` failed"
        self._git(*settings, "commit", "--quiet", "--only", message, "--", *paths, failed=failed)

    def push(self) -> bool:
        """Push main and return True. If main is protected, push the side branch, reset main, return False."""
        done = self._run_git("push", "--quiet", "origin", "main")
        if done.returncode == 0:
            return True
        if not _PROTECTED.search(done.stderr):
            raise CommandError(
                "the push to origin failed:\n"
                f"{_format_git_output(done)}\n"
                "the commit remains in this clone; to drop it, run `git reset --keep origin/main`\n"
                "to retry after fixing the problem:",
                f"gitmesh add {self.module}",
            )
        failed = f"main is protected, and pushing the branch {self.side_branch} also failed"
        self._git("push", "--quiet", "origin", f"HEAD:refs/heads/{self.side_branch}", failed=failed)
        self._git("reset", "--quiet", "--keep", "origin/main")
        return False

    def unshown_password_marker(self, node: str) -> Path:
        """Return the path of a marker that exists from the commit until the first password is shown."""
        common = self._git("rev-parse", "--path-format=absolute", "--git-common-dir")
        return Path(common) / f"gitmesh-unshown-{self.module}@{node}"

    def _git(self, *arguments: str, failed: str = "git failed", fix: str | None = None) -> str:
        done = self._run_git(*arguments)
        if done.returncode:
            raise CommandError(f"{failed}:\n{_format_git_output(done)}", fix)
        return done.stdout.strip()

    def _run_git(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command, env = ["git", "-C", str(self.folder), *arguments], {**os.environ, "LC_ALL": "C"}
        return subprocess.run(command, env=env, capture_output=True, errors="replace", check=False)


def is_in_sync_with_origin(folder: Path, *unchanged: str) -> bool:
    """Return whether the clone is on main at origin's last fetched commit, with these paths unchanged.

    If so, committing and pushing the paths publishes none of the operator's other work.
    """
    command = ["git", "-C", str(folder), "status", "--porcelain=v2", "--branch", "--", *(unchanged or ["."])]
    lines = subprocess.run(command, capture_output=True, errors="replace", check=False).stdout.splitlines()
    is_clean = not unchanged or all(each.startswith("#") for each in lines)
    return is_clean and {"# branch.head main", "# branch.ab +0 -0"} <= set(lines)


def _format_git_output(done: subprocess.CompletedProcess[str]) -> str:
    """Return git's output indented, without credentials and hints."""
    lines = without_credentials(done.stdout + done.stderr).splitlines()
    return "\n".join(f"  {each.rstrip()}" for each in lines if each.strip() and not each.startswith("hint:"))
