"""Skip a vault run whose inputs match those of an earlier run that had nothing to do (E1).

If the approval, the mailbox and the store's files are unchanged, the result is too. Nodes resend their
confirmations hourly, which in a large mesh changes some refs every minute, so those are compared by content.
Values also expire with time, so the shortcut lasts at most an hour.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.trust.documents import Slice
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import SealingKey
from gitmesh.trust.shortcuts import fingerprint, load_shortcut, save_shortcut
from gitmesh.vault.mailbox import CONFIRMS, Mailbox

IDLE_RUN = "run/gitmesh/vault.json"
SETTLED_NODES = "run/gitmesh/vault-nodes.json"
"""The nodes that a run can skip if it is not idle (`vault.settled`)."""
MAX_IDLE_SECONDS = 3600
"""The maximum time between runs."""


class SeenConfirms(Struct, frozen=True):
    """The number and content fingerprint of a node's confirmations, and the slice with its keys."""

    sender: Slice
    seq: int
    content: str


class IdleRun(Struct, frozen=True):
    """The inputs and remarks of a run that had nothing to do. `confirms` and `commits` are keyed by ref."""

    mesh: str
    deploy: str
    whole: str
    store: str
    inputs: str
    commits: Mapping[str, str]
    confirms: Mapping[str, SeenConfirms]
    at: int
    remarks: tuple[str, ...]

    def is_current(self, root_folder: Path, mailbox: Mailbox, key: SealingKey, now: int) -> bool:
        """Return whether the store and mailbox are unchanged. Raises `RepoError` and `OSError`."""
        commits = confirms_commits(mailbox)
        if (
            not self.at <= now < self.at + MAX_IDLE_SECONDS
            or commits.keys() != self.commits.keys()
            or fingerprint(read_inputs(Path(self.store), mailbox)) != self.inputs
        ):
            return False
        resent = [ref for ref, commit in commits.items() if commit != self.commits[ref]]
        if not self.confirms.keys() >= {*resent}:
            return False
        probe = replace(mailbox, remarks=[])  # the run that follows a failure reports it
        fetched, confirms = probe.fetch(resent), dict(self.confirms)
        for ref in resent:
            seen = confirms[ref]
            try:
                opened = probe.open_confirms(fetched[ref], seen.sender, self.mesh, key)
            except (KeyError, VerificationError):
                return False
            if opened.document.seq <= seen.seq or fingerprint(opened.confirms) != seen.content:
                return False
            confirms[ref] = replace(seen, seq=opened.document.seq)
        if resent:
            save_shortcut(root_folder / IDLE_RUN, replace(self, commits=commits | fetched, confirms=confirms))
        return True


def last_idle_run(root_folder: Path, deploy: str) -> IdleRun | None:
    """Return the last idle run if it processed the deploy with this digest."""
    found = load_shortcut(root_folder / IDLE_RUN, IdleRun)
    return found if found is not None and found.deploy == deploy else None


def confirms_commits(mailbox: Mailbox) -> dict[str, str]:
    return {ref: commit for ref, commit in mailbox.listed.items() if ref.startswith(CONFIRMS)}


def read_inputs(store: Path, mailbox: Mailbox) -> dict[str, str]:
    """Return the version of each store file and of each ref that the vault writes. Raises `OSError`."""
    refs = {ref: commit for ref, commit in mailbox.listed.items() if not ref.startswith(CONFIRMS)}
    files = _file_versions(str(store)) if store.is_dir() else ()
    return {"release": __version__, "mailbox": mailbox.url, **refs, **dict(files)}


def _file_versions(folder: str) -> Iterator[tuple[str, str]]:
    for entry in os.scandir(folder):
        if entry.is_dir(follow_symlinks=False):
            yield from _file_versions(entry.path)
        else:
            found = entry.stat(follow_symlinks=False)
            yield entry.path, f"{found.st_ino} {found.st_ctime_ns}"
