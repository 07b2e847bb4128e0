"""Run age's test vectors against the library that protects supplied secrets and the vault."""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Iterator
from dataclasses import dataclass

import pyrage
import pytest

from gitmesh.trust.keys import AgeKey, InvalidKeyError
from tests.real import shared

DIFFERENT = {
    "armor_whitespace_outside": "blanks around the armour are refused, and age skips them",
    "stanza_missing_body": "a stanza of another recipient without its last line is passed over: documented",
    "stanza_missing_final_line": "the same",
}
"""Known differences from the suite. None accepts data that was not encrypted to the identity."""


@dataclass(frozen=True, slots=True)
class Vector:
    """A test vector: the expected result, the identity and the age file."""

    name: str
    expect: str
    payload: str
    identity: str
    body: bytes


def vectors() -> Iterator[Vector]:
    """Yield the X25519 vectors. gitmesh uses neither passphrases nor post-quantum identities."""
    for file in sorted(shared("vectors/age/testdata").iterdir()):
        head, _, body = file.read_bytes().partition(b"\n\n")
        said = dict(line.split(": ", 1) for line in head.decode().splitlines())
        if "passphrase" in said or not said.get("identity", "").startswith("AGE-SECRET-KEY-1"):
            continue
        if said.get("compressed") == "zlib":
            body = zlib.decompress(body)
        yield Vector(file.name, said["expect"], said.get("payload", ""), said["identity"], body)


def test_decryption_matches_age_vectors() -> None:
    wrong = {}
    count = 0
    for each in vectors():
        count += 1
        try:
            identity = pyrage.x25519.Identity.from_str(each.identity)
            found = hashlib.sha256(pyrage.decrypt(each.body, [identity])).hexdigest()
        except (pyrage.DecryptError, pyrage.IdentityError):
            found = "refused"
        right = each.payload if each.expect == "success" else "refused"
        if found != right:
            wrong[each.name] = (each.expect, found == "refused")
    assert count > 60
    assert wrong.keys() <= DIFFERENT.keys(), wrong


@pytest.mark.rule("C3")
def test_key_file_must_contain_one_valid_identity() -> None:
    key = AgeKey.generate()
    assert AgeKey.from_file(key.to_file().decode()).public_text == key.public_text
    for text in ("", "AGE-SECRET-KEY-1QQQ", key.public_text, key.identity() * 2, f"{key.identity()}\n" * 2):
        with pytest.raises(InvalidKeyError) as caught:
            AgeKey.from_file(text)
        assert key.identity() not in str(caught.value)
