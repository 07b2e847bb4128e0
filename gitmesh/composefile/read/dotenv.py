"""Parse `.env` and `env_file` files as Compose does."""

from __future__ import annotations

import re
from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.composefile.common.value import (
    ComposeLine,
    ComposeProblem,
    ComposeSyntaxError,
    ComposeValue,
    Variables,
)
from gitmesh.composefile.read.interpolate import (
    ExpansionLimitError,
    InterpolationError,
    substitute,
    without_stray_dollars,
)
from gitmesh.composefile.read.yaml import CONFLICT, OPEN_MERGE

_LINE = re.compile(r"[ \t]*(?:export[ \t]+)?([^\s=:#'\"][^\n=:]*?)[ \t]*(?:([=:])[ \t]*|(?=\r?\n|$))")
_NAME = re.compile(r"[\w.\-\[\]]+")
_LONG_FRAGMENT = 12
_MAX_COMMAND_LENGTH = 1000
_USE_QUOTES = "put the value in single quotes"
_USE_UNDERSCORES = "write `__` instead, which .NET reads as `:`"
KEEP_LITERAL = f"{_USE_QUOTES} to keep it literal"
_QUOTED = re.compile(r"""\s*(["'])((?:\\.|(?!\1)[^\\])*)\1[ \t;]*(?:#[^\n]*)?\s*""", re.DOTALL)
_NESTED_NAME = re.compile(r":(?!\w{14,}==?\s*$)[\w.:-]+[ \t]*=.*")
"""The rest of a line such as .NET's `Logging:Level=Warning`, unless it is a value in Base64."""
_COMMAND = re.compile(r"\S*(?<!\\)\$\( *(?:[\w./-]+|<) .*\)\S*")
"""A word that a shell would build from a command's output. A script or a random `$(` is only text."""
_MAYBE_COMMAND = re.compile(r"`.*`|\S*(?<!\\)\$\(<?[\w./-]+\)\S*")
"""A command, a value in another tool's quotes, or a generated password."""
_ESCAPE = re.compile(r'\\(?:([abcfnrtv$"\\])|0([0-7]{0,3}))')
_ESCAPED = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "$": "$$"}


def read_variables(
    text: str,
    file: str,
    known: Variables,
    problems: list[ComposeProblem],
    *,
    raw: bool = False,
    portable: bool = False,
    doubts: list[ComposeProblem] | None = None,
) -> dict[str, ComposeValue]:
    """Parse a file's variables. During interpolation, `known` variables take precedence over the file's.

    `raw` disables quoting and interpolation. Invalid lines are added to `problems` without their text.
    `portable` is for a file that may not be written for Compose, and rejects ambiguous values.
    It adds those that it keeps as written to `doubts`.
    """
    if raw:
        return _parse_raw(text, file)
    found: dict[str, ComposeValue] = {}
    bad: list[ComposeProblem] = []
    start, position, line = 0, 0, 1
    while position < len(text):
        line += text.count("\n", start, position)
        start, end = position, _line_end(text, position)
        position = end + 1
        stripped = text[start:end].strip()
        at = ComposeLine(file, line)
        if "\r" in stripped:
            why = "a carriage return (CR) alone does not end a line, so the variables here are not read"
            bad.append(ComposeProblem(at, why, "save the file with LF or CRLF line endings"))
            continue
        if not stripped or stripped.startswith("#"):
            continue
        head = _LINE.match(text, start)
        if head is None or _NAME.fullmatch(head[1]) is None:
            bad.append(_unreadable_line(stripped, at))
            continue
        if head[2] is None:
            if head[1] in known:
                found[head[1]] = ComposeValue(known[head[1]], at)
            elif portable:  # it may continue the value of the previous line
                bad.append(_not_an_assignment(at))
            continue
        value, position = _parse_value(text, head.end(), end)
        if value is None:
            bad.append(ComposeProblem(at, "a quote is never closed"))
            continue
        try:
            if portable:
                if _NESTED_NAME.fullmatch(text, head.start(2), end):
                    raise ComposeSyntaxError(at, "a variable's name cannot contain `:`", _USE_UNDERSCORES)
                value = _portable_value(text[head.end(2) : position], value, at, doubts)
            if not text.startswith("'", head.end()):
                value = _interpolate_value(value, at, known, found, problems)
            found[head[1]] = ComposeValue(value, at)
        except ComposeSyntaxError as error:
            bad.append(error.problem)
    fragments = _base64_fragments(found)
    if bad or (portable and any(found[name].text or len(name) >= _LONG_FRAGMENT for name in fragments)):
        bad += [_not_an_assignment(found.pop(name).at) for name in fragments]
        problems += (replace(each, hides_value=True) for each in bad)
    return found


def split_assignment(line: str) -> tuple[str, str] | None:
    """Return the name in a `NAME=value` line and all the text after `=`, or None for any other line.

    This suits files of credentials, in which `$` and backslashes are part of a password.
    """
    head = _LINE.match(line)
    if head is None or head[2] != "=" or _NAME.fullmatch(head[1]) is None:
        return None
    return head[1], line[head.end(2) :]


def _line_end(text: str, position: int) -> int:
    end = text.find("\n", position)
    return len(text) if end < 0 else end


def _unreadable_line(line: str, at: ComposeLine) -> ComposeProblem:
    if CONFLICT.match(line):
        return ComposeProblem(at, OPEN_MERGE)
    if line.startswith("=== "):
        return ComposeProblem(at, "this line is a heading", "on Heroku, export with `heroku config -s`")
    return _not_an_assignment(at)


def _not_an_assignment(at: ComposeLine) -> ComposeProblem:
    return ComposeProblem(at, "this line is not a variable assignment", "write `NAME=value`")


def _base64_fragments(found: Mapping[str, ComposeValue]) -> list[str]:
    """Return the names that may be the last line of a pasted key, whose padding parses as `NAME=`."""
    return [
        name
        for name, each in found.items()
        if each.text in ("", "=") and name.isalnum() and not name.isupper()
    ]


def _parse_value(text: str, start: int, end: int) -> tuple[str | None, int]:
    """Return the value at `start` (None if its quote is unclosed) and the offset of the next line."""
    quote = text[start : start + 1]
    if quote not in ("'", '"') or start >= end:
        bare = text[min(start, end) : end].split(" #", 1)[0].rstrip()
        return bare, end + 1
    inside, position = [], start + 1
    while position < len(text) and text[position] != quote:
        if text[position] == "\\" and text[position + 1 : position + 2] == quote:
            position += 1
        elif text[position] == "\\":
            inside.append("\\")
            position += 1
        inside.append(text[position : position + 1])
        position += 1
    if position >= len(text):
        return None, end + 1
    content = "".join(inside)
    if quote == '"':
        content = _ESCAPE.sub(_decode_escape, content)
    return content, _line_end(text, position) + 1


def _portable_value(source: str, value: str, at: ComposeLine, doubts: list[ComposeProblem] | None) -> str:
    """Return the `value` of `source` without a comment. Raises ComposeSyntaxError if it is ambiguous."""
    if source.lstrip().startswith(("'", '"')):
        quoted = _QUOTED.fullmatch(source)
        if quoted is None:
            fix = "close the quote, or enclose the value in the other kind of quotes"
            raise ComposeSyntaxError(at, "text follows the closing quote", fix)
        written = quoted[2] if quoted[1] == '"' else ""
    else:
        written = value = re.split(r"[ \t]#", source)[0].strip()
    if "$$" in written:
        raise ComposeSyntaxError(at, "`$$` may mean one dollar sign or two", KEEP_LITERAL)
    if len(written) > _MAX_COMMAND_LENGTH:
        return value
    if _COMMAND.fullmatch(written):
        fix = f"write the command's output instead, or {KEEP_LITERAL}"
        raise ComposeSyntaxError(at, "the command in `$(…)` is not run", fix)
    if doubts is not None and _MAYBE_COMMAND.fullmatch(written):
        message = "the backticks or `$(…)` are kept as part of the value"
        doubts.append(ComposeProblem(at, message, f"if that is intended, {_USE_QUOTES}"))
    return value


def _decode_escape(found: re.Match[str]) -> str:
    if found[1]:
        return _ESCAPED.get(found[1], found[1])
    return chr(int(found[2] or "0", 8) & 0xFF)


def _interpolate_value(
    text: str,
    at: ComposeLine,
    known: Variables,
    before: Mapping[str, ComposeValue],
    problems: list[ComposeProblem],
) -> str:
    """Substitute `known` variables and those defined `before` this line. Raises ComposeSyntaxError."""
    if "$" not in text:
        return text
    variables = {**{name: each.text for name, each in before.items()}, **known}
    try:
        return substitute(without_stray_dollars(text, variables, at, _USE_QUOTES, problems), variables, [])
    except ExpansionLimitError as error:
        raise ComposeSyntaxError(at, str(error), error.answer) from None
    except InterpolationError:
        raise ComposeSyntaxError(at, "invalid `${` interpolation", KEEP_LITERAL) from None


def _parse_raw(text: str, file: str) -> dict[str, ComposeValue]:
    found = {}
    for number, line in enumerate(text.splitlines(), 1):
        name, equals, value = line.partition("=")
        if equals and not name.lstrip().startswith("#"):
            found[name.strip()] = ComposeValue(value, ComposeLine(file, number))
    return found
