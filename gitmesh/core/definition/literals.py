"""Find hard-coded domain, node and mesh names in a module (A2). Lint refuses them; `check` warns.

A URL's host always counts as a domain name. Other words count only if they end in one of `DOMAIN_SUFFIXES`,
because names such as `app.ini` and `run.sh` would cause too many false alarms.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping

from msgspec import Struct

from gitmesh.core.model.mesh import Json, Module
from gitmesh.core.model.reference import Text, with_placeholders
from gitmesh.core.model.refusal import At

_LABEL = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_DOMAIN = rf"(?:{_LABEL}\.)+[a-z](?:[a-z0-9-]{{0,61}}[a-z0-9])"
_IN_URL = re.compile(rf"[a-z][a-z0-9+.-]*://(?:[^\s/@]*@)?({_DOMAIN})(?![\w.-])", re.ASCII | re.IGNORECASE)
_BARE_DOMAIN = re.compile(rf"(?:[a-z0-9._%+-]+@)?({_DOMAIN})(?::[0-9]+)?", re.ASCII | re.IGNORECASE)
_TOKENS = re.compile(r"[^\s,;=\"'()\[\]]+")

DOMAIN_SUFFIXES = frozenset([
    "arpa", "biz", "ca", "ch", "cloud", "com", "de", "dev", "edu", "eu", "example", "fr", "gov",
    "home", "info", "internal", "invalid", "io", "lan", "local", "localdomain", "net",
    "network", "nl", "onion", "org", "se", "test", "uk", "us",
])  # fmt: skip
"""Top-level labels that mark a word as a domain name. None is a common file extension."""


class HardcodedName(Struct, frozen=True):
    """A hard-coded name and its source location."""

    name: str
    at: At


def find_hardcoded_names(module: Module, names: Collection[str] = ()) -> list[HardcodedName]:
    """Return the domain names and `names` that the module hard-codes, except its `exceptions`.

    `image`, `about`, reasons and the module's source files are not searched.
    """
    return [
        HardcodedName(name, at)
        for text, at in _searchable_texts(module)
        for name in dict.fromkeys(_find_names(text, names))
        if name not in module.exceptions
    ]


def literal_text(text: Text) -> str:
    """Return `text` with references replaced by `$`, so partly resolved names do not match as domains."""
    return with_placeholders(text, "$")


def _searchable_texts(module: Module) -> Iterator[tuple[str, At]]:
    for usage in module.texts:
        yield literal_text(usage.text), usage.at
    for requirement in module.requires.values():
        for text in _nested_strings(requirement.default):
            yield text, requirement.at.child("default")


def _nested_strings(value: Json) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, Mapping):
        for each in value.values():
            yield from _nested_strings(each)
    elif isinstance(value, list):
        for each in value:
            yield from _nested_strings(each)


def _find_names(text: str, names: Collection[str]) -> Iterator[str]:
    """Yield the domain names in `text`, and the words of `text` that are in `names`."""
    for match in _IN_URL.finditer(text) if "://" in text else ():
        yield match.group(1).lower()
    for token in _TOKENS.findall(text):
        if token in names:
            yield token
        alone = _BARE_DOMAIN.fullmatch(token) if "." in token else None
        if alone is not None and alone.group(1).lower().rpartition(".")[2] in DOMAIN_SUFFIXES:
            yield alone.group(1).lower()
