"""Salted password hashes for software that expects them, each computed by its own library.

The input is a generated value, whose length and alphabet make extra rounds pointless. The costs are therefore
the libraries' defaults; sha512-crypt uses crypt(3)'s default, which every implementation can read.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from gitmesh.trust.secret import Secret
from gitmesh.vault.generate import CannotMakeError

_CRYPT_ROUNDS = 5000
"""The number of rounds that sha512-crypt assumes if a hash specifies none."""


def make_hash(algorithm: str, value: Secret) -> Secret:
    """Hash `value` with bcrypt, argon2id or sha512-crypt and a new salt. Raises `CannotMakeError`."""
    if algorithm not in _HASHES:
        raise CannotMakeError(
            f"unknown hash algorithm `{algorithm}`; the vault supports {', '.join(_HASHES)}"
        )
    try:
        return Secret(_HASHES[algorithm](value.reveal()))
    except ValueError:
        failure = CannotMakeError(
            f"{algorithm} cannot hash this value because it is too long or contains a NUL character"
        )
    raise failure  # outside the handler, to drop frames whose locals hold the value (S53)


def _bcrypt(value: bytes) -> bytes:
    import bcrypt  # hash libraries are imported lazily, because most vault runs hash nothing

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
