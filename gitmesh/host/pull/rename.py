"""The machine goes on as the node that the mesh calls it now, with the keys that it has (G8)."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.codec import DecodeError, decode_document, encode_document
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import COUNTERS, HOME
from gitmesh.host.node.installation import NODE_FILE, Installation, read_installation
from gitmesh.host.node.outbox import Outbox, SentDocument, load_outbox, ref_of, save_outbox
from gitmesh.host.node.own_keys import OwnKeyPairs
from gitmesh.host.node.state import StateStore
from gitmesh.repo.git.objects import MalformedCommitError, read_files
from gitmesh.repo.git.transport import fetch
from gitmesh.trust.counters import NEVER, Counters
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import node_ref
from gitmesh.trust.errors import VerificationError

_NODES = node_ref("")


def rename_here(root: Path, node: str) -> str:
    """Let the machine whose files are below `root` be `node`; returns what it was.

    The vault numbers what it writes for each node by itself, and so begins anew. A pull that is at work is
    waited for. Raises `NotEnrolledError`, `DamagedStateError` and OSError.
    """
    from gitmesh.repo.yaml.edit import put  # it brings the slow reader, which no other pull needs

    before = read_installation(root).node
    fsops.make_directory(root / HOME, 0o755)
    with fsops.exclusive_lock(root / HOME):
        if before != node:
            _forget_vault(root / COUNTERS)
            with RootDir(root) as files:
                StateStore(files).rename_node(before, node)
                # A machine that lost its memory finds that out by its last report, which has the old name.
                refs = {ref_of("report", before): SentDocument(), **load_outbox(files).refs}
                save_outbox(files, Outbox(refs))
            path = root / NODE_FILE
            fsops.write(path, put(path.read_bytes(), ["node"], node), 0o600)
    return before


def _forget_vault(path: Path) -> None:
    try:
        counters = decode_document(Counters, json.loads(path.read_bytes()), "counters", strict=True)
    except (FileNotFoundError, ValueError, DecodeError):
        return  # the next pull says what it makes of it
    text = json.dumps(encode_document(replace(counters, vault=NEVER), strict=True), sort_keys=True)
    fsops.write(path, text.encode(), 0o600)


def other_name_hint(accepted: Mapping[str, bytes], name: str) -> tuple[str, str]:
    """What to say to a machine whose keys are those of the node `name`, and the command that makes it that.
    One that `accepted` its last deploy under that name was not renamed by the mesh, and may be a clone."""
    command = f"sudo gitmesh enrol {name} --renamed"
    with suppress(VerificationError):
        if read_slice(accepted.get("slice.json", b"")).node != name:
            return f"this node was renamed to `{name}`", command
    clone = "If it is a cloned machine, run `sudo gitmesh leave` and enrol again"
    return (
        f"this machine has the keys of `{name}`. {clone}. Rename it only if no other machine is {name}"
    ), command


def current_node_name(cache: Path, installation: Installation) -> str | None:
    """What the mesh calls the machine with these keys now, by the newest on origin; None where no node has
    them. `cache` takes what is fetched. Raises RepoError, and `InvalidKeyError`.

    Nothing of it is verified: a person acts on it, and the next pull verifies that.
    """
    mine = {each.public_text for each in OwnKeyPairs.read(installation.root).signs}
    # Nearly always it is called as it was, and in a large mesh all others are many.
    for asked in (f"{_NODES}{installation.node}", f"{_NODES}*:refs/called/*"):
        refs = fetch(cache, installation.origin, [asked], access=installation.access(), newest=True)
        for commit in refs.values():
            with suppress(MalformedCommitError, VerificationError):
                slice_ = read_slice(read_files(cache, commit).get("slice.json", b""))
                if slice_.sign in mine:
                    return slice_.node
    return None
