"""Replace the secrets in a mounted file with references.

Patterns only propose candidates. A candidate is replaced if it is a whole literal or is secret in any
context. Otherwise it stays, and the user is asked to review its line.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import fields

from gitmesh.composefile.common.texts import format_text, join_literals, replace_matches
from gitmesh.composefile.common.value import ComposeValue
from gitmesh.composefile.common.words import drawn_words, ends_as_secret, is_reference, is_secret
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.secrets.collect import Secrets
from gitmesh.composefile.secrets.literals import (
    Syntax,
    is_comment,
    literal_end,
    only_refers,
    plain_view,
    syntax_of,
)
from gitmesh.composefile.secrets.patterns import SQL_LOGIN, SQL_WORD
from gitmesh.composefile.secrets.secret import ComposeSecret
from gitmesh.core.model.reference import Ref, Text

_KEY = re.compile(
    r"(?P<head>(?:^|[\s,{;&?\"'])(?P<name>[A-Za-z_][\w.-]*)(?! :')[\"']?[ \t]*[:=](?!>)[ \t]*[\"']?)"
    r"(?P<value>(?![|>][+-]?(?:\s|$))[^\s\"'#,;{}\[\]]+)",
    re.MULTILINE,
)
"""`password: x`, `"secret" = "x"` or `token=x`, in whatever format a file has."""
_ASSIGNED = re.compile(r"(?m)^[ \t]*\$+\w+(?= += )")
"""The variable name in a PHP assignment, which is never a secret even if it looks random."""
_INSERT = re.compile(r"(?i)\bINSERT\s+INTO\s+\S+\s*\((?P<columns>[^()]*)\)\s*VALUES\s*\([^;]*")
_FILLED_IN = re.compile(r"""[\\"']*(?:\$(?!\w*\$)|[:%?@`{<]|$)""")
"""The start of a shell, psql or template variable, or an empty string."""
_EARLIER = re.compile(r"""["']?[,;]?[ \t]+(?:#|;|//).*?(?<!\w)(?=\w*[0-9])(?=\w*[A-Za-z])\w{6,}""")
"""A comment after a password that may contain the previous password."""
_MOST_LINES = 12


class _SearchCopy(Secrets):
    """A scratch copy for searching, so that rejected candidates do not become secrets of the project."""

    def read(self, secret: ComposeSecret) -> Text:
        return (Ref(secret.name, "value"),)


def without_secrets(
    builder: ModuleBuilder, whole: ComposeValue, about: str, target: str, source: str = ""
) -> Text:
    """Return a file's text with references for its secrets. `target` and `source` determine its syntax."""
    text, secrets = whole.text, builder.secrets
    syntax = syntax_of(text, target, source)
    pieces: list[str | Ref] = []
    doubted: set[int] = set()
    position = 0
    for start, found, secret, view in _finds_in_views(builder, whole, syntax):
        if start < position:
            continue
        if is_comment(text, start, syntax):  # a literal in a comment ends with the line
            view = view[:found] + view[found:].partition("\n")[0]
        end = found if secrets.is_sure(text[start:found]) else literal_end(view, start, found, syntax)
        if end is None:
            if not only_refers(view, start, syntax):
                doubted.add(text.count("\n", 0, start) + 1)
            continue
        pieces += [text[position:start], *_answer(builder, whole, start, end, secret, syntax)]
        position = end
        if _EARLIER.match(text, end):
            doubted.add(text.count("\n", 0, end) + 1)
    hidden = secrets.without_sure(join_literals([*pieces, text[position:]]), whole.at)
    drawn = set(drawn_words(_ASSIGNED.sub("", format_text(hidden))))
    doubted |= {number for number, line in enumerate(text.split("\n"), 1) if drawn & {*drawn_words(line)}}
    doubted |= _passwords_of_sql(text, hidden, syntax)
    if doubted:
        lines = ", ".join(map(str, sorted(doubted)[:_MOST_LINES])) + (" …" * (len(doubted) > _MOST_LINES))
        why = (
            f"line {lines} of {target} may contain a secret and is written in plain text; if it is a "
            "secret, make the file read it from an environment variable and import again"
        )
        builder.ledger.ask(whole.at, about, why)
    return hidden


def _passwords_of_sql(text: str, hidden: Text, syntax: Syntax) -> set[int]:
    """Return the lines where SQL sets a password or fills a secret column and nothing was replaced."""
    clear = "".join(each for each in hidden if isinstance(each, str))
    logins = (
        each
        for each in SQL_LOGIN.finditer(text)
        if not (SQL_WORD.fullmatch(each["value"]) or _FILLED_IN.match(each["value"]))
    )
    rows = (
        each
        for each in _INSERT.finditer(text if syntax is Syntax.SQL else "")
        if any(map(ends_as_secret, re.findall(r"\w+", each["columns"])))
    )
    return {text.count("\n", 0, each.start()) + 1 for each in (*logins, *rows) if each[0] in clear}


def _answer(
    builder: ModuleBuilder, whole: ComposeValue, start: int, end: int, found: ComposeSecret, syntax: Syntax
) -> Text:
    """Register the secret between `start` and `end`, and return the text that replaces it."""
    value, secrets = whole.text[start:end], builder.secrets
    if value not in secrets.by_value and is_comment(whole.text, start, syntax):
        # Nothing reads a comment, so its secret needs no requirement.
        return ("...",)
    secret = secrets.by_value.get(value)
    if secret is None:
        secret = secrets.add(found.variable, value, whole.at, found.kind)
        # A bare `password` does not identify its owner, and no other service receives this value.
        secret.is_own = False
        secrets.hand_over(
            secret, "this secret only appears in a mounted file, and other systems may expect the old value"
        )
        secret.in_doubt = found.in_doubt
    secret.aliases |= found.aliases
    return secrets.read(secret)


def _finds_in_views(
    builder: ModuleBuilder, whole: ComposeValue, syntax: Syntax
) -> list[tuple[int, int, ComposeSecret, str]]:
    """Return (start, end, secret, searched text) for candidates in the file and in its `plain_view`."""
    view = plain_view(whole.text, syntax)
    finds = {start: (start, end, secret, whole.text) for start, end, secret in _finds(builder, whole)}
    for start, end, secret in _finds(builder, whole.of(view)) if view != whole.text else ():
        if "\n" not in view[start:end]:
            finds.setdefault(start, (start, end, secret, view))
    return [finds[start] for start in sorted(finds)]


def _finds(builder: ModuleBuilder, whole: ComposeValue) -> Iterator[tuple[int, int, ComposeSecret]]:
    """Yield the start, end and secret of each pattern match, in text order."""
    copy = _SearchCopy(
        **deepcopy({each.name: getattr(builder.secrets, each.name) for each in fields(Secrets)})
    )

    def keyed(found: re.Match[str]) -> Text | None:
        value = found["value"]
        is_attribute = found["name"] == "key" and found["head"].endswith(("='", '="'))
        is_elsewhere = value.startswith(("<", "/", "{")) or is_reference(value)
        if is_attribute or is_elsewhere or not is_secret(found["name"], value):
            return None
        return (found["head"], *copy.read(copy.add(found["name"], value, whole.at)))

    position = 0
    for piece in replace_matches(copy.hidden(whole, builder.analysis.project.variables), _KEY, keyed):
        if isinstance(piece, str):
            position += len(piece)
            continue
        values = (value for value, each in copy.by_value.items() if each.name == piece.requirement)
        value = max((each for each in values if whole.text.startswith(each, position)), key=len)
        yield position, position + len(value), copy.by_value[value]
        position += len(value)
