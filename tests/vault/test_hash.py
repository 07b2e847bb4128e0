"""Password hashes match published test vectors and are salted."""

from __future__ import annotations

import traceback
from collections.abc import Callable

import argon2
import bcrypt
import pytest
from passlib.hash import sha512_crypt

from gitmesh.core.contract.hashes import EXAMPLE_HASHES, hash_fits
from gitmesh.trust.secret import Secret
from gitmesh.vault.generate import CannotMakeError
from gitmesh.vault.hash import make_hash

CANARY = "GMCANARY"
VALUE = Secret(f"{CANARY}0123456789abcdefghijklmnopqrstuvwxy")


def verify_argon2id(value: bytes, hashed: str) -> bool:
    try:
        return argon2.PasswordHasher().verify(hashed, value)
    except argon2.exceptions.VerifyMismatchError:
        return False


VERIFIES: dict[str, Callable[[bytes, str], bool]] = {
    "bcrypt": lambda value, hashed: bcrypt.checkpw(value, hashed.encode()),
    "argon2id": verify_argon2id,
    "sha512-crypt": sha512_crypt.verify,
}
KNOWN = [
    # Openwall's crypt_blowfish, wrapper.c
    ("bcrypt", b"U*U", "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW"),
    ("bcrypt", b"U*U*", "$2a$05$CCCCCCCCCCCCCCCCCCCCC.VGOzA784oUp/Z0DY336zx7pLYAy0lwK"),
    # The reference implementation of Argon2, test.c
    (
        "argon2id",
        b"password",
        "$argon2id$v=19$m=65536,t=2,p=1$c29tZXNhbHQ$CTFhFdXPJO1aFaMaO6Mm5c8y7cJHAph8ArZWb2GRPPc",
    ),
    # Drepper's "Unix crypt using SHA-256 and SHA-512"
    (
        "sha512-crypt",
        b"Hello world!",
        "$6$saltstring$svn8UoSVapNtMuq1ukKS4tPQd8iKwSMHWjl/O817G3uBnIFNjnQJuesI68u4OTLiBFdcbYEdFCoEOfaS35inz1",
    ),
]


def test_every_hash_algorithm_has_a_verifier() -> None:
    assert VERIFIES.keys() == EXAMPLE_HASHES.keys()


@pytest.mark.parametrize(("by", "value", "hashed"), KNOWN)
def test_verifiers_accept_published_vectors(by: str, value: bytes, hashed: str) -> None:
    assert VERIFIES[by](value, hashed)
    assert not VERIFIES[by](value + b"x", hashed)


@pytest.mark.integration
@pytest.mark.parametrize("by", sorted(EXAMPLE_HASHES))
@pytest.mark.rule("C1")
def test_hash_is_salted_and_matches_only_its_value(by: str) -> None:
    first, second = make_hash(by, VALUE).text(), make_hash(by, VALUE).text()
    assert first != second
    assert all(VERIFIES[by](VALUE.reveal(), each) for each in (first, second))
    assert not VERIFIES[by](VALUE.reveal() + b"x", first)
    assert VALUE.text() not in first


@pytest.mark.parametrize("by", sorted(EXAMPLE_HASHES))
def test_example_hash_has_the_shape_of_a_real_one(by: str) -> None:
    made, example = make_hash(by, VALUE).text(), EXAMPLE_HASHES[by]
    assert (len(made), made.split("$")[1]) == (len(example), example.split("$")[1])
    exactly = {"type": "string", "minLength": len(made), "maxLength": len(made)}
    assert hash_fits(exactly, by)
    assert not hash_fits({**exactly, "type": "integer"}, by)


@pytest.mark.parametrize(
    ("by", "value"),
    [
        ("bcrypt", Secret(CANARY * 10)),
        ("bcrypt", Secret(f"{CANARY}\0")),
        ("sha512-crypt", Secret(f"{CANARY}\0")),
        ("md5", VALUE),
    ],
)
@pytest.mark.rule("C10")
def test_hashing_error_does_not_leak_the_value(by: str, value: Secret) -> None:
    with pytest.raises(CannotMakeError) as caught:
        make_hash(by, value)
    said = traceback.TracebackException.from_exception(caught.value, capture_locals=True).format()
    assert CANARY not in "".join(said)
