"""The strict YAML rules shared by the readers and the editor (docs/reference/repository.md#yaml-rules)."""

from __future__ import annotations

import re
from collections.abc import Iterable

from gitmesh.core.model.mesh import Json

MAX_BYTES = 256 * 1024
"""Larger files are refused unparsed. Equal to `repo.git.path_grammar.DOCUMENT_LIMIT`."""
MAX_INTEGER = 2**53 - 1
"""The largest integer in canonical JSON."""
MAX_DEPTH = 32
"""The nesting limit. Parsers recurse, so a few hundred levels would exhaust the stack."""
MAX_EVENTS = 20_000
"""The limit on ruamel events. It bounds the slow reader, which takes seconds for 20,000 keys."""
MAX_PROBLEMS = 100
"""The maximum number of refusals per file."""

AMBIGUOUS_FORMS = (
    ("a number with a leading zero", r"[-+]?0[0-9_]+|[-+]0"),
    ("an octal, hexadecimal or binary number", r"[-+]?0(?:o[0-7_]+|x[0-9a-fA-F_]+|b[01_]+)"),
    ("a number with `_`", r"[-+]?[0-9][0-9]*_[0-9_]*(?:\.[0-9_]*)?"),
    ("a number with a plus sign", r"\+[0-9]+"),
    ("a date", r"[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}(?:(?:[Tt]|[ \t]+)[0-9][0-9:.]*[ \t]*(?:Z|[-+][0-9:]+)?)?"),
    ("a base-60 number (digits with colons)", r"[-+]?[0-9][0-9_]*(?::[0-5]?[0-9])+(?:\.[0-9_]*)?"),
    (
        "a number with a decimal point or an exponent",
        r"[-+]?(?:[0-9][0-9_]*\.?[0-9_]*|\.[0-9_]+)(?:[eE][-+]?[0-9]+)?",
    ),
    ("infinity", r"[-+]?\.(?:inf|Inf|INF)"),
    ("not-a-number", r"\.(?:nan|NaN|NAN)"),
)
INTEGER = re.compile(r"0|-?[1-9][0-9]*")
_AMBIGUOUS = tuple((said, re.compile(form)) for said, form in AMBIGUOUS_FORMS)
WORDS: dict[str, Json] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}
CAPITALISED = ("True", "TRUE", "False", "FALSE")
"""The booleans that keep their spelling at a key that `holds_text`."""

PASTED = {
    **dict.fromkeys("\u201c\u201d\u201e\u201f", '"'),
    **dict.fromkeys("\u2018\u2019\u201a\u201b", "'"),
    **dict.fromkeys("\u2010\u2011\u2012\u2013\u2014\u2015\u2212", "-"),
    **dict.fromkeys("\u00a0\u2002\u2003\u2007\u2009\u200b\u202f\u2060", " "),
}
"""The ASCII originals of characters that word processors and chat programs substitute."""


def ambiguous(text: str) -> str | None:
    """Return how some parsers could misread an unquoted scalar, such as "a date", or None (S26)."""
    if not text or not (text[0].isdigit() or text[0] in "+-."):
        return None
    return next((meaning for meaning, form in _AMBIGUOUS if form.fullmatch(text)), None)


def holds_text(keys: tuple[str | int, ...]) -> bool:
    """Return whether a service receives the scalar at `keys` as text, in a module or under `values`."""
    match keys:
        case ("containers" | "jobs", _, "when", _, *rest) | ("containers" | "jobs", _, *rest):
            return _holds_container_text(rest)
        case ("provides", _, "provisioner", "command", _):
            return True
        case ("values" | "mesh", str(key)) | ("labels" | "environments", _, str(key)):
            return re.match(r"(?:[^.]+\.)?env\.", key) is not None
    return False


def _holds_container_text(keys: list[str | int]) -> bool:
    match keys:
        case ["hostname"] | ["env" | "env-file" | "entrypoint" | "command" | "host", *_]:
            return True
        case ["health" | "reload", "command", _]:
            return True
        case ["files", _] | ["files", _, "text" | "env" | "properties" | "ini", *_]:
            return True
    return False


def is_plain_text(text: str) -> bool:
    """Return whether unquoted `text` is a string, not a keyword, integer or ambiguous value."""
    return text not in WORDS and not INTEGER.fullmatch(text) and not ambiguous(text)


def strictly_equal(one: Json, other: Json) -> bool:
    """Return whether two values are equal with identical types throughout, unlike `True == 1`."""
    if type(one) is not type(other):
        return False
    if isinstance(one, dict):
        return one.keys() == other.keys() and all(
            strictly_equal(value, other[key]) for key, value in one.items()
        )
    if isinstance(one, list):
        return len(one) == len(other) and all(map(strictly_equal, one, other))
    return bool(one == other)


def value_at(value: Json, keys: Iterable[str | int]) -> Json:
    """Return the nested value at `keys`, which must exist."""
    for key in keys:
        value = value[key]
    return value


def format_keys(keys: tuple[str | int, ...]) -> str:
    """Format a printable key path, such as `requires.database.narrow` or `command[2]`."""
    path = ""
    for key in keys:
        if isinstance(key, int):
            path += f"[{key}]"
        else:
            path += ("." if path else "") + printable_name(key)
    return path or "(top level)"


def printable_name(text: str) -> str:
    """Return `text` with unprintable characters replaced, truncated to 60 characters."""
    shown = "".join(each if each.isprintable() else "\ufffd" for each in text)
    return shown if len(shown) <= 60 else f"{shown[:57]}..."
