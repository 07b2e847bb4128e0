"""Decide whether a span of a file is a complete literal in that file's syntax. Pure.

A secret's name precedes code as often as a value, so uncertain spans do not count as literals.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from pathlib import PurePosixPath

from gitmesh.credentials.patterns import BYTES
from gitmesh.credentials.words import is_secret


class Syntax(Enum):
    """A file's string syntax. In `CODE` and `SQL`, strings are quoted and bare words are identifiers."""

    CODE = auto()
    SQL = auto()
    SHELL = auto()
    YAML = auto()
    INI = auto()
    UNKNOWN = auto()


_SUFFIXES = {
    Syntax.CODE: "py js mjs cjs ts php rb lua pl go exs groovy java json toml hcl tf alloy vcl nix html",
    Syntax.SQL: "sql psql pgsql",
    Syntax.SHELL: "sh bash zsh envsh env",
    Syntax.YAML: "yaml yml",
    Syntax.INI: "ini cnf properties",
}
_PLACEHOLDER = re.compile(
    r"\$[{(]|\{[{%]|#\{|<%|%\(\w+\)|^%\w+%?$|^\{[\w.$]*\}$|`.*`|^(?:env|file|vault):|^os\.environ"
)
"""A placeholder that a template or program expands, in any syntax."""
_LOOKUP = re.compile(
    r"(?:!(?:secret|env_var|ENV|include) +[\w./-]+|os\.environ/\w+|process\.env\.\w+"
    r"""|(?:os\.(?:environ(?:\.get)?|getenv)|ENV(?:\.fetch)?|env|getenv)"""
    r"""[\[(](["'])\w+\1(?:, *(?:""|''))?[\])])"""
    r"[,;]?\s*"
)
_IN_BRACES = re.compile(r"\$\{[^}]*$|\{\{(?:(?!\}\}).)*$")
_SETTING = re.compile(r"""[\s#;]*(?:- +)?["']?[\w.-]+["']?[ \t]*[:=][ \t]*""")
_LINE_ENDS = re.compile(r"[,;]?(?:\s+(?:#|//|;).*)?\s*")
_CONTINUES = re.compile(r"""[\w"'$]|\s*(?:[+%*]|\.(?:\.|\s*[\w$"']))""")
_PLAIN = str.maketrans("\ufeff\u00a0\u201c\u201d\u201e\u2018\u2019", '  """\'\'')
_NAME = re.compile(r"[A-Z]+(?:_[A-Z]+)+")
_MEMBER = re.compile(r"[A-Za-z_]\w*(?:(?:\.|::|->)[A-Za-z_]\w*)+")


def syntax_of(text: str, *paths: str) -> Syntax:
    """Detect a file's syntax from its first line or any of its suffixes: `a.yml.template` is YAML."""
    if text.startswith("#!"):
        return Syntax.SHELL if re.match(r"#!.*sh\b", text) else Syntax.CODE
    endings = (each for path in paths for each in reversed(PurePosixPath(path).name.lower().split(".")[1:]))
    found = (syntax for each in endings for syntax, suffixes in _SUFFIXES.items() if each in suffixes.split())
    return next(found, Syntax.CODE if text.startswith("<?php") else Syntax.UNKNOWN)


def _line_context(text: str, start: int, end: int) -> tuple[str, str]:
    """Return the text before and after a span on its first and last line."""
    return text[text.rfind("\n", 0, start) + 1 : start], text[end:].partition("\n")[0].rstrip("\r")


def is_comment(text: str, start: int, syntax: Syntax) -> bool:
    """Return whether the line that contains offset `start` is a comment."""
    before = _line_context(text, start, start)[0].removeprefix("\ufeff").lstrip()
    own = {Syntax.INI: ";", Syntax.SQL: "--"}.get(syntax)
    return bool(re.match(r"#(?!!|define)", before)) or (own is not None and before.startswith(own))


def plain_view(text: str, syntax: Syntax) -> str:
    """Blank comment markers and byte-order marks, and normalise pasted quotes and spaces, keeping offsets."""
    signs = "#;" if syntax is Syntax.INI else "#"
    text = text.translate(_PLAIN)
    return re.sub(rf"(?m)^[ \t]*[{signs}]+(?!!|define)", lambda found: " " * len(found[0]), text)


def is_secret_lookup(text: str, start: int, syntax: Syntax) -> bool:
    """Return whether the expression at `start` only looks up a secret and cannot contain one."""
    before, rest = _line_context(text, start, start)
    if syntax is Syntax.SQL and not _has_open_quote(before, "'") and not _has_open_quote(before, '"'):
        return True
    if re.search(r"\$\{\w+:$", before):
        return re.match(r"[-=]?\}|[?+]|[-=]\$\{?\w+\}", rest) is not None
    return _LOOKUP.fullmatch(rest) is not None


def literal_end(text: str, start: int, end: int, syntax: Syntax) -> int | None:
    """Return the end of the literal matched from `start` to `end`, or None if it is not a whole literal."""
    before, after = _line_context(text, start, end)
    if syntax is Syntax.INI and _SETTING.fullmatch(before) and re.fullmatch(r"(?: +[^\s#;]+)+ *", after):
        end, after = end + len(after.rstrip()), ""
    value = text[start:end]
    if (
        _IN_BRACES.search(before)
        or _PLACEHOLDER.search(value)
        or (_NAME.fullmatch(value) and is_secret(value, "x"))
    ):
        return None
    if re.match(r"\s*(?:\"{3}|'{3})", text[end:]) and text[:start].rstrip().endswith(('"""', "'''")):
        return end
    if syntax is Syntax.SQL and (tag := re.search(r"\$\w*\$$", before)):  # PostgreSQL's dollar quotes
        is_whole = after.startswith(tag[0])
    elif before.endswith(("'", '"')):
        is_whole = _is_quoted_literal(before, value, after, syntax)
    else:
        is_whole = _is_bare_literal(before, value, after, syntax)
        if syntax is Syntax.YAML and _SETTING.fullmatch(before) and not after:
            # A plain scalar continues if the next line is indented further.
            indent = len(before) - len(before.lstrip(" -"))
            is_whole = is_whole and not re.match(rf"\r?\n {{{indent + 1},}}[^\s#]", text[end:])
    return end if is_whole else None


def _has_open_quote(before: str, quote: str) -> bool:
    return before.count(quote) % 2 == 1


def _is_interpolated(before: str, value: str, syntax: Syntax) -> bool:
    """Return whether the language substitutes variables or commands in `value`."""
    if syntax is Syntax.CODE and "{" in value and re.search(r"""\b[fF]r?["']""", before):
        return True
    in_single = _has_open_quote(before, "'") and not _has_open_quote(before, '"')
    return syntax in (Syntax.SHELL, Syntax.CODE) and not in_single and bool(re.search(r"\$[\w@]|`", value))


def _is_quoted_literal(before: str, value: str, after: str, syntax: Syntax) -> bool:
    quote, after = before[-1], after.removeprefix("\\")
    is_closed = _has_open_quote(before, quote) and after.startswith(quote)
    rest = after[1:]
    if _has_open_quote(before, other := "'" if quote == '"' else '"'):
        rest = rest.partition(other)[0]  # nested in a longer string, which may end here
    return is_closed and not _CONTINUES.match(rest) and not _is_interpolated(before, value, syntax)


def _is_bare_literal(before: str, value: str, after: str, syntax: Syntax) -> bool:
    in_text = _has_open_quote(before, '"') or _has_open_quote(before, "'")
    begins_line = _SETTING.fullmatch(before) is not None
    if before.endswith("[") and BYTES.fullmatch(value):
        return True
    if (syntax in (Syntax.CODE, Syntax.SQL) and not in_text) or _is_interpolated(before, value, syntax):
        return False
    if before.endswith(">") and after.startswith("</"):
        return True
    if begins_line and syntax in (Syntax.YAML, Syntax.INI):
        has_sign = syntax is Syntax.YAML and value.startswith(("!", "&", "*"))
        return not has_sign and _LINE_ENDS.fullmatch(after) is not None
    if re.search(r"^[!*&=`(]|[\w.][(\[]", value) or after.startswith(("(", "[", "{")):
        return False
    if syntax is Syntax.UNKNOWN and _MEMBER.fullmatch(value) and is_secret(value, "x"):
        return False
    if re.search(r"[:=][ \t]+$", before):
        if in_text and syntax in (Syntax.CODE, Syntax.SHELL):  # a message, unless it is a header
            return bool(re.search(r"""["'][Xx]-[\w-]+: $""", before)) and after.startswith(("'", '"'))
        return bool(_LINE_ENDS.fullmatch(after) or (not begins_line and re.match(r"""\s*[,;}\]"']""", after)))
    if begins_line and syntax is Syntax.UNKNOWN:
        return bool(_LINE_ENDS.fullmatch(after) or re.match(r"[;&, ][\w ]+=", after))
    if after.startswith(("'", '"')):
        return _has_open_quote(before, after[0])
    return not after or after[0] in " \t;&,@)|}]<\\"
