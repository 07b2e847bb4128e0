"""Which text the fast reader may be trusted with: cheap checks, wrong only on the side of doubt."""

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
    # Where a node can begin, stands an anchor, alias, tag, `?`, a lone `-`, a number not as JSON has it, or
    # quoted text that goes on in the next line or is a key with its value right behind the colon.
    r"(?:^|[\[{,]|[-:?][ \t]|[\"'\]}][ \t\r\n]*:)[ \t]*(?:[&*!?]|-[,\]}:]|\"[^\"\n]*(?:\":[^\s]|$)|"
    r"'[^'\n]*(?:':[^\s]|$)|"
    rf"(?!(?:0|-?[1-9][0-9]*)(?::?(?:[\s,\]}}]|\Z)))(?:{_ANY_FORM}):?(?:[\s,\]}}]|\Z))"
    # A directive, a marker that is not the one bare `---` of a file.
    r"|^%|^\.\.\.|^---[ \t]*[^\s]|^\ufeff"
    # A comment that begins without a space, blanks where a block scalar begins or a file ends, a tab.
    r"|:[\]},]|[\[{\]},\"']#|[|>][-+0-9]*#"
    r"|[|>][-+0-9]*[ \t]*(?:#.*)?\r?\n[ \t]*\r?$|[ ]\Z|\t"
    # An escaped NUL or half of a character, and what can't be seen.
    r"|\\(?:0|x00|u0000|U00000000|[uU](?:0000)?[dD][89a-fA-F])|[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]|\r(?!\n)"
)
"""Exact but slow, also to compile: it tries every place. The patterns below each begin with a set of
characters that `re` looks for quickly; together they match wherever this one does, and in most files
nowhere."""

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
"""None of those matches without this, which most files of assignments and nodes lack."""
_NUMBERS = re.compile(rf"[-+.0-9]{_BEGINS}[^\s,\[\]{{}}\"']*", re.DOTALL)
_FLOW = re.compile(r"[\[{].*")
_QUOTED = re.compile(r"(?<=[\s\[{,:])(?:'(?:[^'\n]|'')*'|\"(?:[^\"\\\n]|\\.)*\")")
_BLOCK_SCALAR = re.compile(r"^( *)(?:-|[\w./-]+:) [|>][-+]?\n(?:\1 .*\n|\n)*", re.MULTILINE)
"""With its lines, in which a script's or a configuration's brackets begin no collection."""
_QUOTED_VALUE = re.compile(r"^( *[\w-]+: ')[ -&(-~]*'$", re.MULTILINE)
"""In single quotes that end with its line. The last quote of `'a:'` looks like the first of another."""
_INVISIBLE = "[\x80-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff\ufffe\uffff]"

_SPACES = "".join(each for each, plain in PASTED.items() if plain == " ")
_MARKS = "".join(each for each in PASTED if each not in _SPACES)
_PASTED = rf"(?m)(?:^|[\[{{,:?-])[ \t]*[{_MARKS}]|[{_SPACES}]|[ \t][{_MARKS}][^ \t\r\n]"
"""Where one of them may stand for YAML's own. In prose most don't, and the slow reader need not look."""


@lru_cache(maxsize=1024)  # an editing command loads the mesh several times
def is_safe_for_fast_reader(text: str) -> bool:
    """Whether both readers read this text alike, whatever they make of it, and ryaml in linear time."""
    return (
        not _may_nest_deeply(text)
        and not (_suspicious(text) and re.search(_DOUBTFUL, _QUOTED_VALUE.sub(r"\1'", text)))
        and not (_has_open_flow(text) and _has_open_flow(_BLOCK_SCALAR.sub("", text)))
        and (text.isascii() or not (re.search(_INVISIBLE, text) or re.search(_PASTED, text)))
    )


def _may_nest_deeply(text: str) -> bool:
    excess = text.count("[") + text.count("{") - _MAX_BRACKETS
    return excess > 0 and excess > len(re.findall(_CLOSED_PAIR, text))


def _suspicious(text: str) -> bool:
    return (
        text.endswith(" ")
        or "---" in text
        or "..." in text
        or "\ufeff" in text
        or (_ANY_SIGN.search(text) is not None and any(pattern.search(text) for pattern in _SUSPICIOUS))
        or any(map(_is_odd_number, _NUMBERS.findall(text)))
    )


def _has_open_flow(text: str) -> bool:
    return any(map(_goes_on, _FLOW.findall(text)))


@lru_cache(maxsize=4096)
def _goes_on(line: str) -> bool:
    """Whether a flow collection that begins in a line goes on in the next one; its quoted text aside."""
    if "'" in line or '"' in line:
        line = _QUOTED.sub("", line)
    return line.count("[") + line.count("{") > line.count("]") + line.count("}")


@lru_cache(maxsize=4096)
def _is_odd_number(token: str) -> bool:
    token = token.removesuffix(":")
    return ambiguous(token) is not None and INTEGER.fullmatch(token) is None
