"""The node's stored trust root, and the highest sequence numbers that it has seen."""

from __future__ import annotations

import json
from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.model.codec import DecodeError, decode_document, encode_document
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import COUNTERS, HOME
from gitmesh.host.node.state import ACCEPTED
from gitmesh.host.pull.pull_result import Notes
from gitmesh.trust.counters import Counters
from gitmesh.trust.documents import ApplyFailure
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.root import TrustedRoot, open_root, pinned_root
from gitmesh.trust.verify import Bundle, walk_roots

ROOT_FILE = f"{HOME}/trust/root.json"


def trusted_root(root: RootDir) -> TrustedRoot:
    """Load the trust root. Raises `VerificationError`, and FileNotFoundError before the first pull."""
    return open_root(root.read(ROOT_FILE))


def follow_roots(root: RootDir, files: Mapping[str, bytes], pinned: str, notes: Notes) -> TrustedRoot:
    """Follow the chain of trust roots in `files`, then store and return the newest.

    The chain starts at the node's current root, or at the first root, whose SHA-256 is `pinned`. Raises
    `VerificationError`.
    """
    roots, before = Bundle.from_files(files).roots, load_counters(root)
    lost = not root.exists(COUNTERS) and root.exists(ACCEPTED)
    try:
        trusted = trusted_root(root)
    except FileNotFoundError:
        if 1 not in roots:
            raise VerificationError(
                VerificationReason.MISSING,
                "origin has no trust root because nothing has been deployed yet; "
                "run gitmesh deploy on the controller",
            ) from None
        trusted = pinned_root(roots[1], pinned)
        save_counters(root, before)
        root.write(ROOT_FILE, trusted.blob, 0o600)
    if lost:
        notes.remarks.append(
            "the stored sequence numbers were lost, so this pull could accept any unexpired deploy"
        )
    if roots.get(trusted.root.version, trusted.blob) != trusted.blob:
        # Deploys may still verify through a shared key, while this node keeps trusting lost keys.
        why = (
            f"trust root {trusted.root.version} on origin is not the one that this node trusts; if the "
            "mesh's trust was reset, reset it on this node too (see `gitmesh help lost-keys`)"
        )
        notes.failed.append(ApplyFailure("root", why))
    trusted, counters, accepted = walk_roots(trusted, roots, before)
    if accepted:
        # Removing a key resets its counter. The version is raised last, so a crash between these writes only
        # repeats that reset.
        save_counters(root, replace(counters, root_version=before.root_version))
        root.write(ROOT_FILE, trusted.blob, 0o600)
        save_counters(root, counters)
    return trusted


def load_counters(root: RootDir) -> Counters:
    """Load the highest sequence numbers seen. A damaged file is deleted, which resets them (S42)."""
    try:
        return decode_document(Counters, json.loads(root.read(COUNTERS)), "counters", strict=True)
    except FileNotFoundError:
        return Counters(root_version=1)
    except (ValueError, DecodeError):
        root.remove(COUNTERS)
        return Counters(root_version=1)


def save_counters(root: RootDir, counters: Counters) -> None:
    blob = json.dumps(encode_document(counters, strict=True), sort_keys=True).encode()
    root.update(COUNTERS, blob, 0o600)
