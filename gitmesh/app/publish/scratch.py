"""Build commits in a temporary worktree, so that no failure has to be undone in the operator's own.

Unlike git's plumbing, a worktree keeps the operator's commit hooks, signing and filters in effect.
"""

from __future__ import annotations

import getpass
import os
import shlex
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from msgspec import Struct

from gitmesh import fsops
from gitmesh.app.edits.save_edits import Changes
from gitmesh.app.errors import CommandError
from gitmesh.app.log import announce_lock_wait
from gitmesh.app.publish.ignored_files import lending_ignored_files
from gitmesh.app.publish.key_merge import merge_keys
from gitmesh.app.workspace.git_advice import REBASE, local_rewrite_error, pull_command
from gitmesh.app.workspace.local_git import committed_bytes
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.app.workspace.operator_clone import OperatorClone, format_git_output
from gitmesh.repo.git.log import untracked_paths
from gitmesh.repo.yaml.document import read

_WITHOUT_HOOKS = ("-c", f"core.hooksPath={os.devnull}")
_PLAIN_REBASE = (
    *("-c", "rebase.updateRefs=false"),
    *("-c", "rerere.enabled=false"),
    # Moving a node's last service would otherwise count as renaming its folder of assignments.
    *("-c", "merge.directoryRenames=false"),
)


class CompetingEditError(CommandError):
    """Someone else pushed a commit that changes the same setting."""


class Scratch(Struct):
    """A detached `worktree` of `clone`. The commits after `start` are the command's own."""

    clone: OperatorClone
    worktree: OperatorClone
    start: str

    @property
    def head(self) -> str:
        return self.worktree.head()

    def commit(self, text: str, files: Changes) -> None:
        """Commit `files`, unless they change nothing."""
        with fsops.RootDir(self.worktree.folder) as root:
            for path, content in files.items():
                if content is None:
                    root.remove(path)
                else:
                    root.write(path, content, _mode_of(self.clone.folder / path))
        self.worktree.git("update-index", "--add", "--remove", "--", *files)
        if not self.worktree.changed_paths("--staged"):
            return
        # The configured hooks may be in a relative folder that git does not track.
        hooks = self.clone.git_path("--git-path", "hooks")
        settings = ("-c", f"core.hooksPath={hooks}", *self._fallback_identity())
        failed = "`git commit` failed in a temporary worktree, which has only committed and ignored files"
        parent = self.head
        with lending_ignored_files(self.clone.folder, self.worktree.folder) as ignored:
            retry = "gitmesh check  # then fix what git or its hook reports above, and run the command again"
            self.worktree.git(*settings, "commit", "--quiet", f"--message={text}", failed=failed, fix=retry)
        if added := sorted(ignored & self.worktree.changed_paths(parent, "HEAD")):
            message = f"a commit hook added {added[0]}, which git ignores in this clone; nothing was pushed"
            raise CommandError(message, shlex.join(["git", "check-ignore", "--verbose", added[0]]))

    def follow(self, upstream: str) -> None:
        """Put the command's commits on top of the commit `upstream`. Raises `CompetingEditError`."""
        clone, head = self.clone, self.head
        if clone.is_ancestor(upstream, head):
            return
        if clone.is_ancestor(head, upstream):  # a push can succeed although git reports a failure
            self.worktree.git(*_WITHOUT_HOOKS, "checkout", "--quiet", "--detach", upstream)
        elif clone.is_ancestor(self.start, upstream):
            self._rebase(upstream)
            self._require_effect(head, upstream)
        else:
            branch = clone.branch()
            may_force = branch != "main" or not reviewed_forge(clone.folder)
            if may_force and (rewritten := local_rewrite_error(clone.folder, branch)):
                raise rewritten
            message = "origin has newer commits, and gitmesh does not rebase yours; nothing was pushed"
            raise CommandError(message, pull_command(clone.folder))
        self.start = upstream

    def _rebase(self, upstream: str) -> None:
        shared = self.clone.changed_paths(self.start, self.head) & self.clone.changed_paths(
            self.start, upstream
        )
        settings = (*_WITHOUT_HOOKS, *_PLAIN_REBASE, *self._fallback_identity())
        rebased = self.worktree.run_git(*settings, "rebase", "--quiet", "--onto", upstream, self.start)
        if rebased.returncode and self._merge_conflicts_by_key():
            self.worktree.git("add", "--", *self.worktree.changed_paths("--diff-filter=U"))
            rebased = self.worktree.run_git(*settings, "rebase", "--continue")
        if rebased.returncode:
            conflicts = self.worktree.changed_paths("--diff-filter=U")
        else:  # git merges without a conflict if both sides add the same key on different lines
            conflicts = {path for path in shared if _is_invalid_yaml(self.worktree.folder / path)}
        if conflicts:
            raise self._competing_edit_error(upstream, sorted(conflicts))
        if rebased.returncode:
            raise CommandError(f"`git rebase` failed:\n{format_git_output(rebased)}")

    def _require_effect(self, drafted: str, upstream: str) -> None:
        """Raise `CompetingEditError` if `upstream` has removed or overridden all that `drafted` was for."""
        from gitmesh.app.workspace.deploy_files import deploys_alike  # lazy: only after a race

        folder, head = self.clone.folder, self.head
        is_void = head != upstream and deploys_alike(folder, upstream, head)
        if is_void and deploys_alike(folder, self.start, drafted) is False:
            commits = self._describe_commits(upstream, ())
            message = f"nothing was pushed, because the edit has no effect after these commits:\n{commits}"
            raise CompetingEditError(message, self._rebase_command(upstream))

    def _merge_conflicts_by_key(self) -> bool:
        """Rewrite the conflicting files if no key was edited on both sides, and return whether it did."""
        folder, merged = self.worktree.folder, {}
        for path in self.worktree.changed_paths("--diff-filter=U"):
            # During a rebase, stage 2 is upstream's version and stage 3 is ours.
            base, theirs, ours = (committed_bytes(folder, f":{stage}", path) for stage in "123")
            if base is None or ours is None or theirs is None or not path.endswith(".yaml"):
                return False
            if (content := merge_keys(base, ours, theirs)) is None:
                return False
            merged[path] = content
        with fsops.RootDir(folder) as root:
            for path, content in merged.items():
                root.write(path, content)
        return bool(merged)

    def _competing_edit_error(self, upstream: str, paths: list[str]) -> CompetingEditError:
        commits = self._describe_commits(upstream, paths)
        message = f"nothing was pushed, because another commit changed {', '.join(paths)} first:\n{commits}"
        return CompetingEditError(message, self._rebase_command(upstream))

    def _rebase_command(self, upstream: str) -> str:
        """Git stashes no untracked files, and refuses to overwrite them."""
        incoming = self.clone.changed_paths(self.start, upstream) & self.clone.uncommitted()
        new = untracked_paths(self.clone.folder, incoming)
        return f"git add {shlex.join(new)} && {REBASE}" if new else REBASE

    def _describe_commits(self, upstream: str, paths: Sequence[str]) -> str:
        listing = ("log", "--no-show-signature", "--format=  %h %s (%an)", f"{self.start}..{upstream}")
        return self.clone.run_git(*listing, "--", *paths).stdout.rstrip()

    def _fallback_identity(self) -> list[str]:
        """Return settings for a missing author. Git guesses one only if the host name has a domain."""
        if not any(
            self.clone.run_git("var", f"GIT_{who}_IDENT").returncode for who in ("AUTHOR", "COMMITTER")
        ):
            return []
        user, settings = getpass.getuser(), []
        for key, value in {"user.name": user, "user.email": f"{user}@localhost"}.items():
            if self.clone.run_git("config", key).returncode:
                settings += ["-c", f"{key}={value}"]
        return settings


@contextmanager
def temporary_worktree(clone: OperatorClone, commit: str, name: str = "publish") -> Iterator[OperatorClone]:
    """Check out `commit` inside the clone's git directory. Commands that use one `name` take turns."""
    home = clone.git_path("--git-common-dir") / "gitmesh" / name
    folder = home / "worktree"
    home.mkdir(parents=True, exist_ok=True)
    with fsops.exclusive_lock(home, announce_lock_wait):
        shutil.rmtree(folder, ignore_errors=True)  # a killed command could not remove it
        try:
            add = ("worktree", "add", "--quiet", "--force", "--force", "--detach", str(folder), commit)
            clone.git(*_WITHOUT_HOOKS, *add, failed="cannot create a temporary worktree")
            yield OperatorClone(folder)
        finally:
            clone.run_git("worktree", "remove", "--force", "--force", str(folder))


def _mode_of(file: Path) -> int:
    return 0o755 if file.is_file() and file.stat().st_mode & 0o100 else 0o644


def _is_invalid_yaml(file: Path) -> bool:
    return file.suffix == ".yaml" and file.is_file() and bool(read(file.name, file.read_bytes())[1])
