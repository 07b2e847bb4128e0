"""Cheap, conservative checks for whether text is safe for the fast YAML reader."""

from __future__ import annotations

import re
from functools import lru_cache

from gitmesh.repo.yaml.strict import AMBIGUOUS_FORMS, INTEGER, PASTED, ambiguous

_MAX_BRACKETS = 1_000
"""ryaml's time grows with the square of flow nesting, so text with more is read by the slow reader first."""
_CLOSED_PAIR = r"""\[[^][{}'"#!\n]*\]|\{[^][{}'"#!\n]*\}"""
"""Brackets with no quote, comment or tag between them that could hide the closing one. Any number of these
adds only one level of nesting."""

_ANY_FORM = "|".join(form for _, form in AMBIGUOUS_FORMS)
_DOUBTFUL = (
    "(?m)"
    # At the start of a node: an anchor, alias, tag, `?`, lone `-` or non-JSON number, multi-line quoted text,
    # or a quoted key with no space after its colon.
    r"(?:^|[\[{,]|[-:?][ \t]|[\"'\]}][ \t\r\n]*:)[ \t]*(?:[&*!?]|-[,\]}:]|\"[^\"\n]*(?:\":[^\s]|$)|"
    r"'[^'\n]*(?:':[^\s]|$)|"
    rf"(?!(?:0|-?[1-9][0-9]*)(?::?(?:[\s,\]}}]|\Z)))(?:{_ANY_FORM}):?(?:[\s,\]}}]|\Z))"
    # A directive, or a document marker other than a bare `---`.
    r"|^%|^\.\.\.|^---[ \t]*[^\s]|^\ufeff"
    # An unspaced comment, whitespace at the start of a block scalar or the end of the file, or a tab.
    r"|:[\]},]|[\[{\]},\"']#|[|>][-+0-9]*#"
    r"|[|>][-+0-9]*[ \t]*(?:#.*)?\r?\n[ \t]*\r?$|[ ]\Z|\t"
    # An escaped NUL or surrogate, or a control character.
    r"|\\(?:0|x00|u0000|U00000000|[uU](?:0000)?[dD][89a-fA-F])|[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]|\r(?!\n)"
)
"""An exact pattern that is slow to compile and run. The patterns below are a prefilter: each starts with
characters that `re` finds quickly. They cover all its matches, and most files match none."""

_BEGINS = r"(?<![^\s\[{,:].)"
_SUSPICIOUS = tuple(
    re.compile(pattern, re.MULTILINE | re.DOTALL)
    for pattern in (
        rf"[&*!?%]{_BEGINS}",
        r"[\\\x00-\x09\x0b-\x1f\x7f]",
        r"-[,\]}:]",
        rf"\"{_BEGINS}[^\"\n]*$",
        rf"'{_BEGINS}[^'\n]*$",
        r":[\]},]",
        r"[\"']:[^\s]",
        r"#(?<=[\[{\]},\"'|>+0-9-].)",
        r"[|>][-+0-9]*[ \t]*(?:#[^\n]*)?\r?\n[ \t]*\r?$",
    )
)
_ANY_SIGN = re.compile(r"""[&*!?%"'#|>\\\x00-\x09\x0b-\x1f\x7f]|[-:][,\]}:]""")
"""A prefilter for `_SUSPICIOUS` that most assignment and node files do not match."""
_NUMBERS = re.compile(rf"[-+.0-9]{_BEGINS}[^\s,\[\]{{}}\"']*", re.DOTALL)
_FLOW = re.compile(r"[\[{].*")
_QUOTED = re.compile(r"(?<=[\s\[{,:])(?:'(?:[^'\n]|'')*'|\"(?:[^\"\\\n]|\\.)*\")")
_BLOCK_SCALAR = re.compile(r"^( *)(?:-|[\w./-]+:) [|>][-+]?\n(?:\1 .*\n|\n)*", re.MULTILINE)
"""A block scalar and its lines, in which brackets do not start a collection."""
_QUOTED_VALUE = re.compile(r"^( *[\w-]+: ')[ -&(-~]*'$", re.MULTILINE)
"""A single-quoted value that ends its line. The closing quote of `'a:'` looks like an opening one."""
_INVISIBLE = "[\x80-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff\ufffe\uffff]"

_SPACES = "".join(each for each, plain in PASTED.items() if plain == " ")
_MARKS = "".join(each for each in PASTED if each not in _SPACES)
_PASTED = rf"(?m)(?:^|[\[{{,:?-])[ \t]*[{_MARKS}]|[{_SPACES}]|[ \t][{_MARKS}][^ \t\r\n]"
"""Typographic characters in positions of YAML syntax. Most in prose do not need the slow reader."""


@lru_cache(maxsize=256)  # an edit loads the same definitions several times
def is_safe_for_fast_reader(text: str) -> bool:
    """Return whether both readers treat `text` identically and ryaml reads it in linear time."""
    return (
        not _may_nest_deeply(text)
        and not (_may_be_ambiguous(text) and re.search(_DOUBTFUL, _QUOTED_VALUE.sub(r"\1'", text)))
        and not (_has_open_flow(text) and _has_open_flow(_BLOCK_SCALAR.sub("", text)))
        and (text.isascii() or not (re.search(_INVISIBLE, text) or re.search(_PASTED, text)))
    )


def _may_nest_deeply(text: str) -> bool:
    excess = text.count("[") + text.count("{") - _MAX_BRACKETS
    return excess > 0 and excess > len(re.findall(_CLOSED_PAIR, text))


def _may_be_ambiguous(text: str) -> bool:
    return (
        text.endswith(" ")
        or "---" in text
        or "..." in text
        or "\ufeff" in text
        or (_ANY_SIGN.search(text) is not None and any(pattern.search(text) for pattern in _SUSPICIOUS))
        or any(map(_is_ambiguous_number, _NUMBERS.findall(text)))
    )


def _has_open_flow(text: str) -> bool:
    """Return whether any line leaves a `[` or `{` unclosed."""
    return any(map(_has_unclosed_bracket, _FLOW.findall(text)))


@lru_cache(maxsize=4096)
def _has_unclosed_bracket(line: str) -> bool:
    """Return whether `line` leaves a flow collection open, ignoring quoted text."""
    if "'" in line or '"' in line:
        line = _QUOTED.sub("", line)
    code, comment, _ = line.partition(" #")
    if comment and _has_unclosed_bracket(code):
        return True
    return line.count("[") + line.count("{") > line.count("]") + line.count("}")


@lru_cache(maxsize=4096)
def _is_ambiguous_number(token: str) -> bool:
    token = token.removesuffix(":")
    return ambiguous(token) is not None and INTEGER.fullmatch(token) is None
