"""Move a mesh's refs to new repositories, without overwriting anything or forking its deployments."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import RefusedError
from gitmesh.app.workspace.local_git import committed_text, git_output
from gitmesh.core.model import size_limits
from gitmesh.deploy.standby import is_deployed_by_ci
from gitmesh.repo.git.objects import descends, parents_of, read_files, write_commit
from gitmesh.repo.git.transport import Access, ResourceLimits, Update, fetch, push, remote_refs
from gitmesh.trust.documents import FRESH_REF, MOVED_REF, WHOLE_REF, node_ref, shard_ref

MAIN = "refs/heads/main"
_MAIL = tuple(
    f"refs/gitmesh/{each}"
    for each in ("answers", "backup", "confirms", "enrol", "report", "reveal", "sealed")
)
_ACCESS_TESTS = "refs/gitmesh/enrol/"
"""A node pushes its ref here once it has read the new origin (`host.pull.follow_remotes`)."""
_LIMITS = ResourceLimits(seconds=1800)


class History(Struct, frozen=True):
    """Operations on remote refs, through the temporary repository `cache`. Methods raise `RepoError`."""

    cache: Path
    access: Access

    def refs(self, url: str) -> dict[str, str]:
        return remote_refs(url, access=self.access)

    def moved_to(self, url: str) -> str | None:
        """Return the origin that replaced the repository at `url`, or None."""
        commit = self._fetch(url, MOVED_REF).get(MOVED_REF)
        return commit and git_output(self.cache, "log", "-1", "--format=%s", commit)

    def check_origin(self, url: str, mesh_id: str, *, may_exist: bool) -> bool:
        """Return whether `url` already has this mesh. Raise `RefusedError` if it has anything else."""
        if not self.refs(url):
            return False
        main = self._fetch(url, MAIN).get(MAIN)
        if main is None or mesh_id not in committed_text(self.cache, main, "mesh.yaml"):
            raise RefusedError(f"{url} is not empty and does not contain this mesh\nchoose a new repository")
        if not may_exist:
            raise RefusedError(
                f"{url} already contains this mesh, but is not this clone's origin\n"
                "if it is a copy, choose a new repository; if the nodes already use it, update this clone",
                f"git remote set-url origin {url}",
            )
        return True

    def check_mailbox(self, url: str) -> None:
        """Raise `RefusedError` unless `url` is empty, apart from the nodes' access tests."""
        if any(not ref.startswith(_ACCESS_TESTS) for ref in self.refs(url)):
            raise RefusedError(
                f"{url} is not empty, so it cannot be the mailbox\nchoose another with --mailbox"
            )

    def has_deployment(self, url: str) -> bool:
        return FRESH_REF in self.refs(url)

    def is_deployed_by_ci(self, url: str, now: int) -> bool:
        return is_deployed_by_ci(self.cache, self._fetch(url, FRESH_REF).get(FRESH_REF), now)

    def nodes_with_access(self, mailbox: str) -> set[str]:
        """Return the nodes that have read the new origin and written to the new `mailbox`."""
        refs = remote_refs(mailbox, [f"{_ACCESS_TESTS}*"], access=self.access)
        return {ref.removeprefix(_ACCESS_TESTS) for ref in refs}

    def copy_branches(self, source: str, target: str) -> None:
        """Copy or update the branches and tags. Nodes do not read these, so none of them switches."""
        refs = self._fetch(source, "refs/heads/*", "refs/tags/*")
        self._create(target, {MAIN: refs[MAIN]})  # the first branch becomes the default branch
        # Under their own names, these refs would replace the source's, whose commits could then be pruned.
        copied = self._fetch(target, "refs/heads/*:refs/copied/heads/*", "refs/tags/*:refs/copied/tags/*")
        updates = []
        for ref, commit in sorted(refs.items()):
            existing = copied.get(ref, "")
            if existing == commit:
                continue
            if existing and ref.startswith("refs/heads/") and descends(self.cache, existing, commit):
                continue
            # A rebase since the last copy must not block a frozen mesh. Only main is never rewritten.
            updates.append(Update(ref, commit, expect=None if ref == MAIN else existing))
        push(self.cache, target, updates, limits=_LIMITS, access=self.access)

    def freeze(self, url: str, new_origin: str, now: int) -> None:
        """Mark the repository as moved, so that no controller publishes there again.

        The marker also advances `WHOLE_REF`, so a deploy that is already running loses its race.
        """
        last = self._fetch(url, WHOLE_REF).get(WHOLE_REF)
        files = read_files(self.cache, last, size_limits.RECORD) if last else {}
        marker = write_commit(
            self.cache, files, [last] if last else [], message=new_origin, when=now, author="forge-setup"
        )
        updates = [Update(MOVED_REF, marker, ""), *([Update(WHOLE_REF, marker, last)] if last else [])]
        push(self.cache, url, updates, atomic=True, access=self.access)

    def copy_origin(self, source: str, target: str) -> None:
        """Copy the branches, tags and deployment of a frozen repository."""
        self.copy_branches(source, target)
        refs = self._fetch(source, "refs/gitmesh/*")
        marker = refs.pop(MOVED_REF)
        if WHOLE_REF in refs:
            (refs[WHOLE_REF],) = parents_of(self.cache, marker)
        self._create(target, {ref: at for ref, at in refs.items() if not ref.startswith((*_MAIL, FRESH_REF))})
        if FRESH_REF in refs:  # last, because it marks the copy as complete
            self._create(target, {FRESH_REF: refs[FRESH_REF]})

    def copy_mailbox(self, source: str, target: str) -> None:
        self._create(target, self._fetch(source, *(f"{each}*" for each in _MAIL)))

    def mirror_deployment(self, source: str, frozen: str) -> None:
        """Show the nodes that still read the `frozen` repository the current deployment of `source`."""
        refs = self._fetch(source, FRESH_REF, node_ref("*"), shard_ref("*"), "refs/gitmesh/sealed/*")
        updates = [Update(ref, commit, force=True) for ref, commit in sorted(refs.items())]
        push(self.cache, frozen, updates, atomic=True, limits=_LIMITS, access=self.access)

    def _fetch(self, url: str, *refs: str) -> dict[str, str]:
        return fetch(self.cache, url, refs, _LIMITS, self.access)

    def _create(self, url: str, refs: Mapping[str, str]) -> None:
        updates = [Update(ref, refs[ref], "") for ref in sorted(refs.keys() - self.refs(url).keys())]
        push(self.cache, url, updates, limits=_LIMITS, access=self.access)
