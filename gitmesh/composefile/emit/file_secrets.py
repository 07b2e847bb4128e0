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
from gitmesh.composefile.emit.builder import ModuleBuilder
from gitmesh.composefile.secrets.collect import Secrets
from gitmesh.composefile.secrets.literals import (
    Syntax,
    is_comment,
    is_secret_lookup,
    literal_end,
    plain_view,
    syntax_of,
)
from gitmesh.composefile.secrets.secret import ComposeSecret
from gitmesh.core.model.reference import Ref, Text
from gitmesh.credentials.patterns import SQL_LOGIN, SQL_WORD
from gitmesh.credentials.words import ends_as_secret, is_reference, is_secret, random_words

_KEY = re.compile(
    r"(?P<head>(?:^|[\s,{;&?\"'])(?P<name>[A-Za-z_][\w.-]*)(?! :')[\"']?[ \t]*[:=](?!>)[ \t]*[\"']?)"
    r"(?P<value>(?![|>][+-]?(?:\s|$))[^\s\"'#,;{}\[\]]+)",
    re.MULTILINE,
)
"""`password: x`, `"secret" = "x"` or `token=x`, in whatever format a file has."""
_ASSIGNED = re.compile(r"(?m)^[ \t]*\$+\w+(?= += )")
"""The variable name in a PHP assignment, which is never a secret even if it looks random."""
_INSERT = re.compile(r"(?i)\bINSERT\s+INTO\s+\S+\s*\((?P<columns>[^()]*)\)\s*VALUES\s*\([^;]*")
_PLACEHOLDER = re.compile(r"""[\\"']*(?:\$(?!\w*\$)|[:%?@`{<]|$)""")
"""The start of a shell, psql or template variable, or an empty string."""
_OLD_PASSWORD_COMMENT = re.compile(
    r"""["']?[,;]?[ \t]+(?:#|;|//).*?(?<!\w)(?=\w*[0-9])(?=\w*[A-Za-z])\w{6,}"""
)
"""A comment after a password that may contain the previous password."""
_MOST_LINES = 12


class _SearchCopy(Secrets):
    """A scratch copy for searching, so that rejected candidates do not become secrets of the project."""

    def reference(self, secret: ComposeSecret) -> Text:
        return (Ref(secret.name, "value"),)


def replace_file_secrets(
    builder: ModuleBuilder, file: ComposeValue, about: str, target: str, source: str = ""
) -> Text:
    """Return a file's text with references for its secrets, and ask the user to review doubtful lines.

    The paths `target` and `source` determine the syntax.
    """
    text, secrets = file.text, builder.secrets
    syntax = syntax_of(text, target, source)
    pieces: list[str | Ref] = []
    doubted: set[int] = set()
    position = 0
    for start, found, secret, view in _all_candidates(builder, file, syntax):
        if start < position or secrets.is_public(secret.value):
            continue
        if is_comment(text, start, syntax):  # a literal in a comment ends with the line
            view = view[:found] + view[found:].partition("\n")[0]
        end = found if secrets.is_certain(text[start:found]) else literal_end(view, start, found, syntax)
        if end is None:
            if not is_secret_lookup(view, start, syntax):
                doubted.add(text.count("\n", 0, start) + 1)
            continue
        pieces += [
            text[position:start],
            *_replacement(builder, file, start, end=end, found=secret, syntax=syntax),
        ]
        position = end
        if _OLD_PASSWORD_COMMENT.match(text, end):
            doubted.add(text.count("\n", 0, end) + 1)
    hidden = secrets.replace_certain(join_literals([*pieces, text[position:]]), file.at)
    remaining = random_words(_ASSIGNED.sub("", format_text(hidden)))
    random_looking = {word for word in remaining if not secrets.is_public(word)}
    doubted |= {
        number for number, line in enumerate(text.split("\n"), 1) if random_looking & {*random_words(line)}
    }
    doubted |= _sql_password_lines(text, hidden, syntax)
    if doubted:
        lines = ", ".join(map(str, sorted(doubted)[:_MOST_LINES])) + (" …" * (len(doubted) > _MOST_LINES))
        why = (
            f"line {lines} of {target} may contain a secret and is written in plain text; if it is a "
            "secret, make the file read it from an environment variable and import again"
        )
        builder.ledger.ask(file.at, about, why)
    return hidden


def _sql_password_lines(text: str, hidden: Text, syntax: Syntax) -> set[int]:
    """Return the lines where SQL sets a password or fills a secret column and nothing was replaced."""
    clear = "".join(each for each in hidden if isinstance(each, str))
    logins = (
        each
        for each in SQL_LOGIN.finditer(text)
        if not (SQL_WORD.fullmatch(each["value"]) or _PLACEHOLDER.match(each["value"]))
    )
    rows = (
        each
        for each in _INSERT.finditer(text if syntax is Syntax.SQL else "")
        if any(map(ends_as_secret, re.findall(r"\w+", each["columns"])))
    )
    return {text.count("\n", 0, each.start()) + 1 for each in (*logins, *rows) if each[0] in clear}


def _replacement(
    builder: ModuleBuilder, file: ComposeValue, start: int, *, end: int, found: ComposeSecret, syntax: Syntax
) -> Text:
    """Register the secret from `start` to `end` and return its reference; "..." if only a comment has it."""
    value, secrets = file.text[start:end], builder.secrets
    if value not in secrets.by_value and is_comment(file.text, start, syntax):
        # Nothing reads a comment, so its secret needs no requirement.
        return ("...",)
    secret = secrets.by_value.get(value)
    if secret is None:
        secret = secrets.add(found.variable, value, file.at, found.kind)
        # A bare `password` does not identify its owner, and no other service receives this value.
        secret.is_own = False
        secrets.mark_supplied(
            secret, "this secret only appears in a mounted file, and other systems may expect the old value"
        )
        secret.is_suspected = found.is_suspected
    secret.aliases |= found.aliases
    return secrets.reference(secret)


def _all_candidates(
    builder: ModuleBuilder, file: ComposeValue, syntax: Syntax
) -> list[tuple[int, int, ComposeSecret, str]]:
    """Return (start, end, secret, searched text) for candidates in the file and in its `plain_view`."""
    view = plain_view(file.text, syntax)
    finds = {start: (start, end, secret, file.text) for start, end, secret in _candidates(builder, file)}
    for start, end, secret in _candidates(builder, file.with_content(view)) if view != file.text else ():
        if "\n" not in view[start:end]:
            finds.setdefault(start, (start, end, secret, view))
    return [finds[start] for start in sorted(finds)]


def _candidates(builder: ModuleBuilder, file: ComposeValue) -> Iterator[tuple[int, int, ComposeSecret]]:
    """Yield the start, end and secret of each possible secret in a file, without registering any."""
    copy = _SearchCopy(
        **deepcopy({each.name: getattr(builder.secrets, each.name) for each in fields(Secrets)})
    )

    def replace_keyed_secret(found: re.Match[str]) -> Text | None:
        value = found["value"]
        is_attribute = found["name"] == "key" and found["head"].endswith(("='", '="'))
        is_elsewhere = value.startswith(("<", "/", "{")) or is_reference(value)
        if is_attribute or is_elsewhere or not is_secret(found["name"], value):
            return None
        return (found["head"], *copy.reference(copy.add(found["name"], value, file.at)))

    position = 0
    for piece in replace_matches(
        copy.replace_all(file, builder.analysis.project.variables), _KEY, replace_keyed_secret
    ):
        if isinstance(piece, str):
            position += len(piece)
            continue
        values = (value for value, each in copy.by_value.items() if each.name == piece.requirement)
        value = max((each for each in values if file.text.startswith(each, position)), key=len)
        yield position, position + len(value), copy.by_value[value]
        position += len(value)
