"""Format the keys that sign approvals."""

from __future__ import annotations

from collections.abc import Iterable

from gitmesh.trust.keys import Algorithm, PublicKey
from gitmesh.trust.people import People, display_key
from gitmesh.trust.sshsig import VerifyingKey


def key_ids(keys: Iterable[VerifyingKey]) -> list[str]:
    """Return the identifiers of `keys` for JSON output."""
    return [display_key(each) for each in key_texts(keys)]


def describe_keys(keys: Iterable[VerifyingKey], people: People) -> str:
    """Return a comma-separated list of `keys` with their owners, for text output."""
    return ", ".join(map(people.describe, key_texts(keys)))


def key_texts(keys: Iterable[VerifyingKey]) -> list[str]:
    """Return the public `keys` in the text form that a trust root uses."""
    return [
        str(PublicKey(Algorithm.ED25519, each)) if isinstance(each, bytes) else str(each) for each in keys
    ]
