"""Generate the values of shared secrets. No other module does (C1).

Lengths count characters. A `hex` value decodes to whole bytes if its length is even. A `base64` or
`base64url` value is unpadded and encodes as many bytes as fit: 43 characters are 32 bytes, and appending `=`
gives the padded form. A length of 4n+1 is not valid base64.
"""

from __future__ import annotations

import secrets
import string
from base64 import b64encode, urlsafe_b64encode
from collections.abc import Callable

from gitmesh.core.contract.values import ALPHABETS, DEFAULT_SECRET_LENGTH, check_value, generated_length
from gitmesh.core.model.mesh import Schema
from gitmesh.trust.secret import Secret

_MAX_ATTEMPTS = 10_000
"""If one value in a hundred matches a pattern, generation fails about once in 10^43 times."""


class CannotMakeError(Exception):
    """No value of this form fits. The message quotes no value. `gitmesh check` refuses such commits."""


def generate_secret(form: str, length: int | None, schema: Schema) -> Secret:
    """Generate a random value of `form` that matches `schema`. Raises `CannotMakeError`.

    The `length` (default: 43) is clamped to the schema's minLength and maxLength.
    """
    if form not in ALPHABETS:
        raise CannotMakeError(f"unknown secret form `{form}`; the vault can generate {', '.join(ALPHABETS)}")
    characters = generated_length(schema, DEFAULT_SECRET_LENGTH if length is None else length)
    if characters < 1:
        raise CannotMakeError("a generated value must have at least one character")
    if form == "mixed" and characters < len(_CHARACTER_CLASSES):
        raise CannotMakeError(f"a mixed value must have at least {len(_CHARACTER_CLASSES)} characters")
    problem: str | None = None
    for _ in range(_MAX_ATTEMPTS):
        value = Secret(_GENERATORS[form](characters))
        problem = check_value(schema, value.text())
        if problem is None:
            return value
    raise CannotMakeError(f"no generated value of form `{form}` matches the schema: {problem}")


_CHARACTER_CLASSES = (
    frozenset(string.ascii_lowercase),
    frozenset(string.ascii_uppercase),
    frozenset(string.digits),
    frozenset(ALPHABETS["mixed"]) - frozenset(string.ascii_letters + string.digits),
)
"""A `mixed` value has at least one character from each class."""


def _alphabet_generator(form: str) -> Callable[[int], str]:
    return lambda characters: "".join(secrets.choice(ALPHABETS[form]) for _ in range(characters))


def _generate_mixed(characters: int) -> str:
    """Draw random values until one has every character class, so that no position is biased."""
    while True:
        value = _alphabet_generator("mixed")(characters)
        if all(each & set(value) for each in _CHARACTER_CLASSES):
            return value


def _base64_generator(form: str, encode: Callable[[bytes], bytes]) -> Callable[[int], str]:
    """Return a generator that encodes random bytes, because strict decoders reject non-zero spare bits."""

    def maker(characters: int) -> str:
        value = encode(secrets.token_bytes(characters * 6 // 8)).decode().rstrip("=")
        return value + _alphabet_generator(form)(characters - len(value))

    return maker


_GENERATORS: dict[str, Callable[[int], str]] = {
    "alnum": _alphabet_generator("alnum"),
    "hex": _alphabet_generator("hex"),
    "base64": _base64_generator("base64", b64encode),
    "base64url": _base64_generator("base64url", urlsafe_b64encode),
    "mixed": _generate_mixed,
}
