"""Publish the node's answers, confirmations and report, each in its own mailbox ref.

A document is pushed with a higher sequence number when it changes, and again every hour, so a deleted or
overwritten document is restored automatically (S60). Each ref is one force-pushed commit: history is not
needed, and counters make replays harmless.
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
"""The outbox for documents sent while the disk was full."""


class SentDocument(Struct, frozen=True):
    """The last document for one ref: its sequence number, Unix time and content (`said`).

    `pushed` is False until the push is confirmed. An unconfirmed push may have succeeded, so a retry uses a
    new number.
    """

    seq: int = 0
    when: int = 0
    said: Json = None
    pushed: bool = False


class Outbox(Struct, frozen=True):
    """The last document sent to each ref."""

    refs: Mapping[str, SentDocument] = field(default_factory=dict)

    def last_sent(self, ref: str) -> SentDocument:
        """Return the last document sent to `ref`, or an empty record."""
        return self.refs.get(ref, SentDocument())

    def sent_as(self, node: str) -> list[SentDocument]:
        """Return the documents sent under the name `node`. Those of former names are never resent."""
        return [each for ref, each in self.refs.items() if each.said and node in ref.split("/")[3:4]]


def load_outbox(root: RootDir) -> Outbox:
    """Load the outbox, including newer in-memory entries. Raises `DamagedStateError`."""
    kept = _read_outbox_file(root, ON_DISK)
    later = {
        ref: each
        for ref, each in _read_outbox_file(root, IN_MEMORY).refs.items()
        if each.seq > kept.last_sent(ref).seq
    }
    return Outbox({**kept.refs, **later})


def _read_outbox_file(root: RootDir, path: str) -> Outbox:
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
    """Save the outbox. Call this before pushing, so that no sequence number is reused."""
    root.write(path, json.dumps(codec.encode(outbox), sort_keys=True).encode(), 0o600)


def is_due(sent: SentDocument, content: Json, now: int, resend_at: Callable[[int], int]) -> bool:
    """Return whether to push `content`: it changed, or the last push failed, is old or is post-dated."""
    if not content and not sent.said:
        return False
    return sent.said != content or not sent.pushed or not sent.when <= now < resend_at(sent.when)


def commit_files(cache: Path, ref: str, files: Mapping[str, bytes], node: str, now: int) -> str:
    """Write `files` as a parentless commit and return its id. Raises `RepoError`."""
    return write_commit(cache, files, (), message=ref.rpartition("/")[2], when=now, author=node)


def send(
    cache: Path,
    mailbox: str,
    files: Mapping[str, Mapping[str, bytes]],
    *,
    node: str,
    now: int,
    access: Access | None = None,
) -> None:
    """Force-push each ref's files as one commit without history. Raises `RepoError`."""
    updates = [
        Update(ref, commit_files(cache, ref, content, node, now), None, force=True)
        for ref, content in sorted(files.items())
    ]
    if updates:
        push(cache, mailbox, updates, access=access)


def mailbox_ref(kind: str, node: str) -> str:
    return f"refs/gitmesh/{kind}/{node}"


def reported_names(outbox: Outbox) -> set[str]:
    """Return every node name under which this machine may have reported."""
    reports = mailbox_ref("report", "")
    return {ref.removeprefix(reports) for ref in outbox.refs if ref.startswith(reports)}


def last_confirms(outbox: Outbox, node: str, vault: str) -> dict[str, Confirm]:
    """Return the node's last confirmations by secret id, for the vault with sealing key `vault`.

    A value issued to a different vault is omitted and counts as never issued, because that vault could
    decrypt it.
    """
    content = outbox.last_sent(mailbox_ref("confirms", node)).said or {}
    try:
        confirms = {secret: codec.decode(Confirm, each) for secret, each in content["confirms"].items()}
    except (codec.DecodeError, KeyError):
        return {}
    if content.get("to") == vault:
        return confirms
    return {secret: each for secret, each in confirms.items() if each.issued is None}
