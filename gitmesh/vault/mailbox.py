"""The vault's access to the mailbox. All content is untrusted until its signature is verified.

A ref that cannot be fetched or has anything but regular files is reported and does not block others (S60).
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct, field

from gitmesh.core.model import size_limits
from gitmesh.repo.git.objects import (
    SYNC_EACH,
    MalformedCommitError,
    read_file,
    read_files,
    set_refs,
    write_commit,
)
from gitmesh.repo.git.transport import (
    Access,
    DamagedRepoError,
    RepoError,
    ResourceLimits,
    Update,
    fetch,
    push,
    remote_refs,
    up_to_date_refs,
)
from gitmesh.trust.documents import Slice
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SealingKey
from gitmesh.trust.seal import CONFIRMS_FILE, OpenedConfirms, open_confirms

CONFIRMS, SEALED = (f"refs/gitmesh/{each}/" for each in ("confirms", "sealed"))
BACKUP, REVEAL = "refs/gitmesh/backup", "refs/gitmesh/reveal"
AUTHOR = "vault"
_FETCH_BATCH = 500
"""The number of refs per fetch, limited by the maximum command length."""
_MAX_FAILED_REFS = 64
"""If more refs than this fail individually, the mailbox itself is considered to have failed."""
_FETCH_LIMITS = ResourceLimits(seconds=60, file=64 << 20)
"""Limits per fetch. Every node can write to the mailbox, and none may stall the vault or fill its disk."""


class Mailbox(Struct):
    """The mailbox at `url`, with the commit of each ref as `listed` on connection or pushed since.

    `remarks` describe ignored content. `failed` means that a fetch or push failed and the next run should
    retry.
    """

    cache: Path
    url: str
    access: Access | None
    listed: Mapping[str, str]
    remarks: list[str] = field(default_factory=list)
    failed: bool = False
    _fetched: dict[str, str] = field(default_factory=dict)

    @classmethod
    def connect(cls, cache: Path, url: str, access: Access | None, also: Sequence[str] = ()) -> Mailbox:
        """List the vault's mailbox refs and those in `also`. Raises `RepoError`."""
        patterns = [*(f"{each}*" for each in (CONFIRMS, SEALED)), BACKUP, REVEAL, *also]
        return cls(cache, url, access, remote_refs(url, patterns, access=access, cache=cache))

    def names(self, prefix: str) -> tuple[str, ...]:
        found = (ref.removeprefix(prefix) for ref in sorted(self.listed) if ref.startswith(prefix))
        return tuple(each for each in found if "/" not in each)

    def fetch(self, refs: Sequence[str]) -> dict[str, str]:
        """Fetch `refs`, at most once per run, and return the commits of those available, by ref.

        Raises `RepoError` if the whole mailbox fails, and `DamagedRepoError` for the cache.
        """
        wanted = [ref for ref in refs if ref in self.listed and ref not in self._fetched]
        self._fetched |= up_to_date_refs(self.cache, {ref: self.listed[ref] for ref in wanted})
        wanted = [ref for ref in wanted if ref not in self._fetched]
        failed: list[str] = []
        for start in range(0, len(wanted), _FETCH_BATCH):
            self._fetched |= self._fetch_bisecting(wanted[start : start + _FETCH_BATCH], failed)
        self.remarks += failed
        self.failed = self.failed or bool(failed)
        return {ref: self._fetched[ref] for ref in refs if ref in self._fetched}

    def _fetch_bisecting(self, refs: Sequence[str], failed: list[str]) -> dict[str, str]:
        """Fetch `refs` together. On failure, bisect to isolate bad refs and add their errors to `failed`."""
        try:
            return fetch(self.cache, self.url, refs, _FETCH_LIMITS, self.access)
        except DamagedRepoError:
            raise
        except RepoError as error:
            if len(refs) == 1:
                failed.append(f"{refs[0]}: {error.message}")
                if len(failed) > _MAX_FAILED_REFS:
                    raise
                return {}
        half = len(refs) // 2
        return self._fetch_bisecting(refs[:half], failed) | self._fetch_bisecting(refs[half:], failed)

    def file(self, ref: str, commit: str, name: str, limit: int) -> bytes | None:
        """Return a file of a fetched ref, or None if it is missing, not regular or over `limit` bytes.

        Raises `DamagedRepoError`.
        """
        try:
            return read_file(self.cache, commit, name, limit)
        except MalformedCommitError as error:
            self.remarks.append(f"{ref}: {error.message}")
            return None

    def files(self, ref: str, commit: str) -> dict[str, bytes]:
        """Return a fetched ref's files, or none if any is not a regular file. Raises `DamagedRepoError`."""
        try:
            return read_files(self.cache, commit)
        except MalformedCommitError as error:
            self.remarks.append(f"{ref}: {error.message}")
            return {}

    def open_confirms(self, commit: str, sender: Slice, mesh: str, key: SealingKey) -> OpenedConfirms:
        """Verify and decrypt a node's fetched confirmations. Raises `VerificationError`."""
        ref = f"{CONFIRMS}{sender.node}"
        blob = self.file(ref, commit, CONFIRMS_FILE, size_limits.FILE) or b""
        try:
            return open_confirms(blob, sender, mesh, key)
        except VerificationError as error:
            if error.why is not VerificationReason.MISSING:
                raise
        # Read the rest of the commit only now that the node's signature shows that it has parts.
        return open_confirms(blob, sender, mesh, key, self.files(ref, commit))

    def put(self, refs: Mapping[str, Mapping[str, bytes] | None], now: int) -> None:
        """Force-push each ref as a single commit of its files, or delete it for None. Raises `RepoError`."""
        updates, sync_each = [], len(refs) <= SYNC_EACH
        for ref, files in sorted(refs.items()):
            kind = ref.removeprefix("refs/gitmesh/").partition("/")[0]
            commit = (
                None
                if files is None
                else write_commit(
                    self.cache, files, (), message=kind, when=now, author=AUTHOR, durable=sync_each
                )
            )
            updates.append(Update(ref, commit, None, force=True))
        if not sync_each:
            os.sync()
        if updates:
            try:
                push(self.cache, self.url, updates, access=self.access)
            except RepoError:
                self.failed = True
                raise
            pushed = {**self.listed, **{each.ref: each.new for each in updates}}
            self.listed = {ref: commit for ref, commit in pushed.items() if commit is not None}
            # Save the next run from fetching these refs. It still fetches any that cannot be set here.
            with suppress(DamagedRepoError):
                set_refs(self.cache, {each.ref: each.new for each in updates if each.new is not None})
