"""What is said of who signed an approval, and of one that does not count."""

from __future__ import annotations

from collections.abc import Iterable

from gitmesh.trust.keys import Algorithm, PublicKey
from gitmesh.trust.people import People, display_key
from gitmesh.trust.sshsig import VerifyingKey


def key_ids(keys: Iterable[VerifyingKey]) -> list[str]:
    """Keys as programs compare them."""
    return [display_key(each) for each in spelled_keys(keys)]


def describe_keys(keys: Iterable[VerifyingKey], people: People) -> str:
    """Keys as people compare them, and whose they are."""
    return ", ".join(map(people.describe, spelled_keys(keys)))


def spelled_keys(keys: Iterable[VerifyingKey]) -> list[str]:
    """Keys as a root spells them."""
    return [
        str(PublicKey(Algorithm.ED25519, each)) if isinstance(each, bytes) else str(each) for each in keys
    ]
