"""What a node writes for others, each in a ref of its own: answers, confirms, its report.

A document is pushed when what it says changes, and again once an hour: its number rises then. So what another
took out of the mailbox, or overwrote, comes back by itself (S60).

Each ref is one commit, replaced by force: nobody needs the history, and counters make an old one harmless.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from pathlib import Path

from msgspec import Struct, field

from gitmesh.core.model import codec
from gitmesh.core.model.mesh import Json
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME, DamagedStateError
from gitmesh.repo.git.objects import write_commit
from gitmesh.repo.git.transport import Access, Update, push
from gitmesh.trust.documents import Confirm

ON_DISK = f"{HOME}/mailbox.json"
IN_MEMORY = "run/gitmesh/mailbox.json"
"""What was said while the disk was full."""


class SentDocument(Struct, frozen=True):
    """What was said last in one ref: its number, when (seconds), and what, without either.

    `pushed` is False until the push is known to have worked: it may have, so the next one has a new number.
    """

    seq: int = 0
    when: int = 0
    said: Json = None
    pushed: bool = False


class Outbox(Struct, frozen=True):
    """What was said last, by ref."""

    refs: Mapping[str, SentDocument] = field(default_factory=dict)

    def of(self, ref: str) -> SentDocument:
        """What was said last in `ref`."""
        return self.refs.get(ref, SentDocument())

    def sent_as(self, node: str) -> list[SentDocument]:
        """What stands under this name. What the machine said under an earlier one is never said again."""
        return [each for ref, each in self.refs.items() if each.said and node in ref.split("/")[3:4]]


def load_outbox(root: RootDir) -> Outbox:
    """What this node said last; nothing on a new one. Raises `DamagedStateError`."""
    kept = _load(root, ON_DISK)
    later = {ref: each for ref, each in _load(root, IN_MEMORY).refs.items() if each.seq > kept.of(ref).seq}
    return Outbox({**kept.refs, **later})


def _load(root: RootDir, path: str) -> Outbox:
    try:
        return codec.decode(Outbox, json.loads(root.read(path)))
    except FileNotFoundError:
        return Outbox()
    except (ValueError, codec.DecodeError):
        raise DamagedStateError(
            root.shown(path),
            "is damaged",
            "restore it from a backup or enrol this node again, because its sequence numbers must not "
            "decrease",
        ) from None


def save_outbox(root: RootDir, outbox: Outbox, path: str = ON_DISK) -> None:
    """Keep what is said, before it is pushed: a number is never used twice."""
    root.write(path, json.dumps(codec.encode(outbox), sort_keys=True).encode(), 0o600)


def is_due(sent: SentDocument, content: Json, now: int, again: Callable[[int], int]) -> bool:
    """Whether `content` is to be said now: it is new, was not pushed or was said by a clock that ran ahead,
    or the time has come that `again` tells for what was said then."""
    if not content and not sent.said:
        return False
    return sent.said != content or not sent.pushed or not sent.when <= now < again(sent.when)


def commit_files(cache: Path, ref: str, files: Mapping[str, bytes], node: str, now: int) -> str:
    """A ref's files as one commit without history. Raises `RepoError`."""
    return write_commit(cache, files, (), ref.rpartition("/")[2], now, node)


def send(
    cache: Path,
    mailbox: str,
    files: Mapping[str, Mapping[str, bytes]],
    node: str,
    now: int,
    access: Access | None = None,
) -> None:
    """Push each ref's files as one commit without history. Raises `RepoError`."""
    updates = [
        Update(ref, commit_files(cache, ref, content, node, now), None, force=True)
        for ref, content in sorted(files.items())
    ]
    if updates:
        push(cache, mailbox, updates, access=access)


def ref_of(kind: str, node: str) -> str:
    """A ref of the node's own in the mailbox."""
    return f"refs/gitmesh/{kind}/{node}"


def reported_as(outbox: Outbox) -> set[str]:
    """Each name under which the machine may have reported."""
    reports = ref_of("report", "")
    return {ref.removeprefix(reports) for ref in outbox.refs if ref.startswith(reports)}


def last_confirms(outbox: Outbox, node: str, vault: str) -> dict[str, Confirm]:
    """What this node confirmed last, to a vault with the sealing key `vault`.

    What was delivered to another vault, that one could open: it counts as never issued.
    """
    content = outbox.of(ref_of("confirms", node)).said or {}
    try:
        confirms = {secret: codec.decode(Confirm, each) for secret, each in content["confirms"].items()}
    except (codec.DecodeError, KeyError):
        return {}
    if content.get("to") == vault:
        return confirms
    return {secret: each for secret, each in confirms.items() if each.issued is None}
