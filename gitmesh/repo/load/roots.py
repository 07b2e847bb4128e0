"""Verify a commit's chain of trust roots as nodes will."""

from __future__ import annotations

import json
import re
from base64 import b64decode
from collections.abc import Mapping
from hashlib import sha256

from gitmesh.core.model.refusal import At, Code, Fix, Refusal
from gitmesh.repo.yaml.cache import Cache
from gitmesh.repo.yaml.git_artifacts import root_conflict_fix

_FOLDER = "trust/"
_ROOT = re.compile(r"trust/([1-9][0-9]{0,8})\.root\.json", re.ASCII)
_KIND = "roots"
PENDING_ROOT_PATH = "trust/next.root.json"
"""The path of a trust root that still needs signatures."""


def check_roots(files: Mapping[str, bytes], mesh: str, cache: Cache) -> list[Refusal]:
    """Return refusals for trust roots that nodes would reject, which would block all updates.

    `mesh` is the mesh id, or empty. Expiry is not checked, so the result does not depend on the date.
    """
    roots = {path: blob for path, blob in files.items() if path.startswith(_FOLDER)}
    if not roots or not mesh:
        return []
    # Cache the result: the signature libraries take longer to load than most checks take to run.
    digests = {path: sha256(blob).hexdigest() for path, blob in roots.items()}
    key = json.dumps([mesh, digests], sort_keys=True).encode()
    if cache.find(_KIND, key)[0]:
        return []
    from gitmesh.trust.root_chain import check_chain

    refusals = [_bad_root_refusal(*each) for each in check_chain(roots, mesh)]
    if not refusals:
        cache.add(_KIND, key, None)
    return refusals


def newest_root_blob(files: Mapping[str, bytes]) -> bytes | None:
    """Return the highest-numbered trust root without verifying it, or None."""
    numbered = [(int(found[1]), blob) for path, blob in files.items() if (found := _ROOT.fullmatch(path))]
    return max(numbered, default=(0, None))[1]


def vault_node(root: bytes | None) -> str | None:
    """Return the vault's node in a trust root that passed `check_roots`, or None."""
    try:
        payload = json.loads(b64decode(json.loads(root or b"")["payload"]))
        node = payload["roles"]["vault"]["node"]
    except (ValueError, KeyError, TypeError, RecursionError):
        return None
    return node if isinstance(node, str) else None


def _bad_root_refusal(path: str, message: str) -> Refusal:
    answers = (root_conflict_fix(), Fix("or remove the file and create the trust root again", f"rm {path}"))
    return Refusal(Code.ROOT_BAD, path, message, At(path), answers=answers)
