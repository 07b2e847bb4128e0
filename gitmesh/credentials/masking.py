"""Hide whatever looks like a credential in text from the repository, before it is shown to others (C10).

Vault secrets never reach this code. It covers credentials that someone wrote in plain text by mistake, so it
prefers hiding too much. The patterns are those with which the Compose importer finds secrets.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import filterfalse
from urllib.parse import quote

from gitmesh.core.model.literal_text import label_false_holes, label_false_references, without_label_ends
from gitmesh.credentials import patterns
from gitmesh.credentials.words import BASIC_LOGIN, URL_CREDENTIAL, is_made_of_words, is_secret, random_words

HIDDEN = "********"
_MAX_LINE = 1000
"""Longer lines are hidden whole, because several patterns take quadratic time."""
_MIN_KNOWN = 4
_HOLE = re.compile(r"\$\{[\w-]+@[\w.-]+(?: [\w@. -]+)?\}")
_PLACEHOLDER = re.compile(r"""["']?(?:\0+|\$+\{\w+\}|\$+(?:[A-Z0-9_]+|[a-z_]+)|\$+\(.*)["']?""")
"""A hole, or a variable or command that a shell expands."""
_SHELL_WORD = re.compile(r"""'((?>(?:[^']|'"'"')*))'""")
_NAME = r"(?P<name>[A-Za-z_][\w.-]*+)"
_NAMED = (
    *patterns.DELIMITED_SETTINGS,
    *patterns.BLOCK_SETTINGS,
    *patterns.WORD_SETTINGS,
    re.compile(rf"""(?<![\w-])--?{_NAME}(?=['"]? +(?P<value>'[^']*'|"[^"]*"|[^\s-]\S*))"""),
    re.compile(rf"""(?<![\w.-]){_NAME}(?=["']?:-? *(?P<value>[^\s,}}]+))"""),
    re.compile(rf"(?m)^[ \t]*{_NAME}[ \t]+(?P<value>[^\s=:{{]\S*)[ \t]*$"),
)
"""Settings, options, defaults of variables and directives. Their name decides whether they are hidden."""
_UNNAMED = (
    *patterns.LOGINS,
    *(each for _, each in patterns.ISSUED),
    re.compile(rf"://[^:/@\s]*:(?P<value>{URL_CREDENTIAL})@"),
    re.compile(r"://[^:/@\s]*:(?![0-9]+[/?,])(?P<value>\S+)@"),  # a password with unescaped delimiters
    re.compile(BASIC_LOGIN),
    re.compile(r"\bldap[a-z]+\b[^|;&\n]* -w ?(?P<value>'[^']*'|\S+)"),
    re.compile(r"\b(?:machine|login)\s+\S+\s+password\s+(?P<value>\S+)"),  # .netrc
    re.compile(r"(?i)\b(?:Bearer|Basic) +(?P<value>[\w.+/=~-]{8,})"),
    re.compile(r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----\n?(?P<value>.*?)(?:\n?-----END|\Z)"),
)
_LOGIN_NAME = re.compile(r"(?i)(?:auth|users?|logins?|accounts?|credentials?)$")
_LOGIN_PAIR = re.compile(r"""["']?(?![0-9]+:[0-9]+$)[\w.@-]+[:/][^\s/\0$]""")
"""`user:password` or `user/password`, but neither a URL nor `UID:GID`."""
_Span = tuple[int, int]


def looks_secret(name: str, value: str) -> bool:
    """Return whether `name` says that `value` is a credential."""
    if _LOGIN_NAME.search(name) and _LOGIN_PAIR.match(value):
        return True
    return not _HOLE.fullmatch(value) and is_secret(re.sub(r"\W", "_", name), value)


def spellings_of(value: str) -> set[str]:
    """Return the forms that a value takes in structured files, commands and URLs."""
    in_json = json.dumps(value, ensure_ascii=False)[1:-1]
    labelled = {value, label_false_holes(value), label_false_references(value)}
    in_commands = {each.replace("'", "'\"'\"'") for each in labelled}
    return {*labelled, *in_commands, in_json, quote(value, safe="")}


def mask_address(url: str) -> str:
    """Hide all of a URL but its host, for a webhook, whose path is usually its credential."""
    found = re.fullmatch(r"(\w+://)(?:[^/]*@)?([^/?#]*).*", url, re.DOTALL)
    return f"{found[1]}{found[2]}/{HIDDEN}" if found else url


@lru_cache(maxsize=4096)
def mask_credentials(
    text: str, known: frozenset[str] = frozenset(), public: frozenset[str] = frozenset()
) -> str:
    """Return `text` with the same lines, but without the `known` values and anything like a credential.

    A credential stays if it is a whole part of a `public` text, and not one of the `known` values.
    """
    lines = [each if len(each) <= _MAX_LINE else HIDDEN for each in text.split("\n")]
    shortened = "\n".join(lines)
    scanned = _blank_holes(shortened)
    readings = {scanned, without_label_ends(scanned)}
    spans = (
        span for each in readings for span in _find_credentials(each, {*known, *_quoted_credentials(each)})
    )
    shown = _public_parts(public) - known
    return _hide_spans(
        shortened, (each for each in spans if shortened[slice(*each)].strip("'\"") not in shown)
    )


@lru_cache(maxsize=4)
def _public_parts(public: frozenset[str]) -> frozenset[str]:
    """Return the public texts, and the parts of them that would be hidden."""
    short = (text for text in public if all(len(each) <= _MAX_LINE for each in text.split("\n")))
    parts = (text[start:end] for text in short for start, end in _find_credentials(text, ()))
    return public | {each.strip("'\"") for each in parts}


def _quoted_credentials(text: str) -> Iterator[str]:
    """Yield the credentials inside quoted shell words, such as scripts, whose quotes hide their syntax."""
    for quoted in _SHELL_WORD.findall(text):
        if " " in (word := quoted.replace("'\"'\"'", "'")):
            for start, end in _find_credentials(word, ()):
                yield from word[start:end].split("'")


def _blank_holes(text: str) -> str:
    """Overwrite the holes, whose IDs contain `@` and would confuse the patterns."""
    return _HOLE.sub(lambda found: "\0" * len(found[0]), text)


def _find_credentials(text: str, known: Iterable[str]) -> Iterator[_Span]:
    for pattern in _NAMED:
        for found in pattern.finditer(text):
            # A URL is hidden only in part, by the other patterns.
            is_literal = "://" not in found["value"] and not _PLACEHOLDER.fullmatch(found["value"])
            if is_literal and looks_secret(found["name"], found["value"]):
                yield found.span("value")
    for pattern in _UNNAMED:
        for found in pattern.finditer(text):
            if not _PLACEHOLDER.fullmatch(found["value"]):
                yield found.span("value")
    tokens = filterfalse(is_made_of_words, random_words(text))
    for word in {*tokens, *(each for each in known if len(each) >= _MIN_KNOWN and each in text)}:
        yield from (found.span() for found in re.finditer(re.escape(word), text))


def _hide_spans(text: str, spans: Iterable[_Span]) -> str:
    merged: list[list[int]] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            merged[-1][1] = max(merged[-1][1], end)
        else:
            merged.append([start, end])
    pieces, position = [], 0
    for start, end in merged:
        pieces += [text[position:start], "\n".join([HIDDEN] * (text.count("\n", start, end) + 1))]
        position = end
    return "".join([*pieces, text[position:]])
