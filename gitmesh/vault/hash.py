"""Hashes of secrets, for software that keeps a password so; each by its library, with a salt of its own.

What is hashed has the length and the alphabet of a made value, which no number of rounds protects better:
the costs are the libraries' own, and for sha512-crypt that of crypt(3), whose form every reader knows.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from gitmesh.trust.secret import Secret
from gitmesh.vault.make import CannotMakeError

_CRYPT_ROUNDS = 5000
"""What sha512-crypt takes where a hash names no rounds."""


def make_hash(by: str, value: Secret) -> Secret:
    """A new hash of `value`: by bcrypt, argon2id or sha512-crypt. Raises `CannotMakeError`."""
    if by not in _HASHES:
        raise CannotMakeError(f"unknown hash algorithm `{by}`; the vault supports {', '.join(_HASHES)}")
    try:
        return Secret(_HASHES[by](value.reveal()))
    except ValueError:
        failure = CannotMakeError(
            f"{by} cannot hash this value because it is too long or contains a NUL character"
        )
    raise failure  # out here it carries no frames, whose locals hold the value (S53)


def _bcrypt(value: bytes) -> bytes:
    import bcrypt  # here and below: most pulls of the vault make no hash

    if b"\0" in value:
        raise ValueError("many bcrypt implementations truncate at a NUL character")
    return bcrypt.hashpw(value, bcrypt.gensalt())


def _argon2id(value: bytes) -> str:
    import argon2

    return argon2.PasswordHasher(type=argon2.Type.ID).hash(value)


def _sha512_crypt(value: bytes) -> str:
    from passlib.hash import sha512_crypt

    hashed: str = sha512_crypt.using(rounds=_CRYPT_ROUNDS).hash(value)
    return hashed


_HASHES: Mapping[str, Callable[[bytes], str | bytes]] = {
    "bcrypt": _bcrypt,
    "argon2id": _argon2id,
    "sha512-crypt": _sha512_crypt,
}
