"""Detect pasted typographic quotes, dashes and spaces in place of YAML syntax.

YAML reads them as text: a value keeps its quotes, and a line indented with such a space continues the
previous value. They are allowed in quoted strings, block scalars, comments and mid-sentence.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Iterator, Mapping

from gitmesh.core.model.refusal import Fix, Overwrite
from gitmesh.core.model.wording import first_and_more
from gitmesh.repo.yaml.parse import Document, YamlNode, YamlProblem, line_and_column, parse
from gitmesh.repo.yaml.strict import PASTED

_PLAIN = str.maketrans(PASTED)
_ANY = re.compile(f"[{''.join(PASTED)}]")
_NO_WIDTH = "\u200b\u2060"
_BLANK = " \t\r\n"
_MAX_LINES_SHOWN = 5
_MAX_EDITS_PER_FIX = 100


def with_typography_problems(text: str, document: Document) -> Document:
    """Return `document` with problems added for misplaced typographic characters in `text`.

    If the text only parses with ASCII replacements, that parse is used instead.
    """
    if _ANY.search(text) is None:
        return document
    original = document
    if document.problems:
        meant = parse(text.translate(_PLAIN))
        if meant.problems:
            return document
        document = meant
    found: dict[str, list[int]] = {}
    for index in _misplaced_offsets(text, document):
        found.setdefault(PASTED[text[index]], []).append(index)
    if not found:
        return original  # the replacements do not explain its problems, if it has any
    ends = {node.start: node.end - 1 for node in _nonempty_scalars(document)}
    document.problems += [_typography_problem(text, indexes, ends) for indexes in found.values()]
    return document


def _misplaced_offsets(text: str, document: Document) -> Iterator[int]:
    """Yield the offsets of typographic characters that were meant as syntax."""
    scalars = sorted(_nonempty_scalars(document), key=lambda node: node.start)
    starts = [node.start for node in scalars]
    for match in _ANY.finditer(text):
        index = match.start()
        number = bisect_right(starts, index) - 1
        end = 0 if number < 0 else scalars[number].end
        if index < end:
            if _replaces_syntax(text, index, scalars[number]):
                yield index
        elif "#" not in text[max(end, text.rfind("\n", 0, index)) : index]:
            yield index


def _nonempty_scalars(document: Document) -> Iterator[YamlNode]:
    return (node for node in document.nodes() if node.kind == "scalar" and not node.empty)


def _replaces_syntax(text: str, index: int, node: YamlNode) -> bool:
    """Return whether the character at `index` in a scalar was meant as YAML syntax."""
    begins, plain = index == node.start, PASTED[text[index]]
    if begins and node.plain and plain in "'\"":
        return PASTED.get(text[node.end - 1]) == plain  # allows text such as: “Welcome” to our forge
    if begins or not node.plain:
        return begins
    match plain:
        case "-":
            return text[index - 1] in _BLANK and text[index + 1 : index + 2] not in _BLANK
        case " ":
            ends = not text[index : node.end].strip()
            return ends or text[index - 1] == ":" or text[index] in _NO_WIDTH
        case _:
            return False


def _ascii_replacement(text: str, index: int) -> str:
    if text[index] == "\u2014" and not text[index + 1 : index + 2].isspace():
        return "--"
    return "" if text[index] in _NO_WIDTH else PASTED[text[index]]


def _typography_problem(text: str, indexes: list[int], ends: Mapping[int, int]) -> YamlProblem:
    """Return one problem for similar characters at `indexes`, located at the first.

    `ends` maps each scalar's first offset to its last.
    """
    index = indexes[0]
    char, plain = text[index], PASTED[text[index]]
    if plain == " ":
        message = f"YAML does not treat U+{ord(char):04X} as a space (it often comes from pasted text)"
        answer = "remove it" if char in _NO_WIDTH else "write a plain space"
    else:
        plain = _ascii_replacement(text, index)
        message = f"found a typographic `{char}` instead of `{plain}` (it often comes from pasted text)"
        answer = f"write `{plain}`, or put the whole text in plain quotes if the character is intended"
    lines = sorted({line_and_column(text, each)[0] for each in indexes} - {line_and_column(text, index)[0]})
    if lines:
        message += f"; also on line {first_and_more([str(each) for each in lines], _MAX_LINES_SHOWN)}"
    quoted = [(each, ends.get(each, each)) for each in indexes[:_MAX_EDITS_PER_FIX] if plain in "'\""]
    offsets = {*indexes[:_MAX_EDITS_PER_FIX], *(end for _, end in quoted if text[end] in PASTED)}
    edit = Overwrite(tuple((each, each + 1, _ascii_replacement(text, each)) for each in sorted(offsets)))
    # In plain quotes a backslash would begin an escape, and two apostrophes would be one.
    is_same = not any(re.search(r"\\|''", text[start:end]) for start, end in quoted)
    return YamlProblem("syntax", message, index, index + 1, Fix(answer, edits=(edit,) if is_same else ()))
