"""Read strict YAML into JSON values, and map key paths back to lines and columns.

The slow reader, `repo.yaml.parse`, defines the result and locates problems. The fast reader,
`repo.yaml.fast_path`, handles ordinary valid files. Each is imported when it is first needed.
"""

from __future__ import annotations

import re
import unicodedata
from functools import lru_cache
from typing import TYPE_CHECKING

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import (
    At,
    Code,
    Cost,
    Fix,
    Overwrite,
    Quote,
    Refusal,
    RelatedPlace,
    Respell,
    Span,
    as_fixes,
)
from gitmesh.repo.yaml.git_artifacts import artifact_refusal
from gitmesh.repo.yaml.strict import (
    CAPITALISED,
    INTEGER,
    MAX_BYTES,
    MAX_EVENTS,
    MAX_INTEGER,
    MAX_PROBLEMS,
    WORDS,
    ambiguous,
    format_keys,
    holds_text,
)
from gitmesh.repo.yaml.validate import check

__all__ = ["check", "locate", "read"]

if TYPE_CHECKING:
    from gitmesh.repo.yaml.parse import Document, YamlNode, YamlProblem

    _Entry = tuple[YamlNode, YamlNode]


def read(file: str, blob: bytes) -> tuple[Json, list[Refusal]]:
    """Return a YAML file's value (None if empty or refused) and all refusals of one pass (S24, S25, S26)."""
    if len(blob) > MAX_BYTES:
        return None, [
            _too_large_refusal(file, f"the file has {len(blob):,} bytes, but the limit is {MAX_BYTES:,}")
        ]
    if (left_by_git := artifact_refusal(file, blob)) is not None:
        return None, [left_by_git]
    try:
        text = blob.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        return None, [_invalid_utf8_refusal(file, error.object, error.start)]
    from gitmesh.repo.yaml import fast_path

    try:
        return fast_path.read_quickly(text), []
    except fast_path.TooManyNodesError:
        return None, [_too_large_refusal(file, f"the file has more than {MAX_EVENTS:,} keys and values")]
    except fast_path.NeedsSlowReaderError:
        return _read_slowly(file, text)


# --- slow reader ---


@lru_cache(maxsize=16)
def _parse_document(text: str) -> Document:
    from gitmesh.repo.yaml.ambiguities import find_ambiguities
    from gitmesh.repo.yaml.parse import parse
    from gitmesh.repo.yaml.typography import with_typography_problems

    document = with_typography_problems(text, parse(text))
    if document.root is not None and not document.problems:
        document.problems += find_ambiguities(text, document.root)
    return document


def _read_slowly(file: str, text: str) -> tuple[Json, list[Refusal]]:
    document = _parse_document(text)
    reading = _ValueBuilder(file, text)
    refusals = reading.refusals
    for problem in document.problems:
        reading.problem(problem)
    value = None if document.root is None else reading.value(document.root, ())
    return (None, refusals) if refusals else (value, [])


class _ValueBuilder:
    """A converter from YAML nodes to JSON that collects refusals. The parser bounds the depth."""

    def __init__(self, file: str, text: str) -> None:
        self.file = file
        self.text = text
        self.refusals: list[Refusal] = []

    def value(self, node: YamlNode, keys: tuple[str | int, ...]) -> Json:
        """Return the JSON value of `node`, whose key path is `keys`."""
        if node.kind == "map":
            return self._build_mapping(node, keys)
        if node.kind == "list":
            return [self.value(each, (*keys, index)) for index, each in enumerate(node.items)]
        return self._build_scalar(node, keys, is_key=False)

    def _build_mapping(self, node: YamlNode, keys: tuple[str | int, ...]) -> dict[str, Json]:
        result: dict[str, Json] = {}
        seen: dict[str, _Entry] = {}
        for key_node, value_node in node.entries:
            key = self._build_key(key_node, keys)
            if key is None:
                self.value(value_node, keys)
                continue
            composed = unicodedata.normalize("NFC", key)
            if composed in seen:
                self._refuse_duplicate_key(key, seen[composed], (key_node, value_node), keys)
            elif composed != key:
                self.refuse(
                    Code.YAML_SCALAR,
                    f"`{format_keys((*keys, key))}`: the key is not in Unicode's normal form C",
                    key_node,
                    keys=(*keys, key),
                    answer="write its accented characters as single characters",
                )
            seen.setdefault(composed, (key_node, value_node))
            result[key] = self.value(value_node, (*keys, key))
        return result

    def _build_key(self, node: YamlNode, keys: tuple[str | int, ...]) -> str | None:
        """Return the text of a map key, or record a refusal and return None."""
        where = f"in `{format_keys(keys)}`" if keys else "at the top level"
        if node.kind != "scalar":
            self.refuse(
                Code.YAML_FEATURE,
                f"a {node.kind} cannot be used as a key {where}",
                node,
                keys=keys,
                answer="use text as a key",
            )
            return None
        if node.plain and node.value == "<<":
            message = f"a merge key (`<<`) is not supported {where}"
            self.refuse(Code.YAML_FEATURE, message, node, keys=keys, answer="write the merged keys out")
            return None
        value = self._build_scalar(node, keys, is_key=True)
        if isinstance(value, str):
            return value
        if value is not _REFUSED:
            self._refuse_unquoted(node, keys, f"a key {where} is not text", is_key=True)
        return None

    def _refuse_duplicate_key(
        self, key: str, first: _Entry, second: _Entry, keys: tuple[str | int, ...]
    ) -> None:
        if len(self.refusals) >= MAX_PROBLEMS:
            return
        second_span, first_span = self._span(second[0]), self._span(first[0])
        self.refusals.append(
            Refusal(
                Code.YAML_DUPLICATE_KEY,
                self.file,
                f"`{format_keys((*keys, key))}` is defined on line {first_span.line} and again on "
                f"line {second_span.line}",
                At(self.file, (*keys, key), span=second_span),
                label="again here",
                related=(RelatedPlace(At(self.file, (*keys, key), span=first_span), "first here"),),
                answers=(
                    self._remove_entry_fix(second, "keep the first"),
                    self._remove_entry_fix(first, "or keep the second"),
                ),
            )
        )

    def _remove_entry_fix(self, entry: _Entry, text: str) -> Fix:
        """Return a fix that removes `entry`. It has an edit only if the entry is on its own lines."""
        start = self.text.rfind("\n", 0, entry[0].start) + 1
        rest = re.compile(r"[ \t]*(#.*)?\r?(\n|\Z)").match(self.text, entry[1].end)
        if rest is None or self.text[start : entry[0].start].strip():
            return Fix(text)
        return Fix(text, edits=(Overwrite(((start, rest.end(), ""),)),), cost=Cost.DISCARDS_TEXT)

    def _build_scalar(self, node: YamlNode, keys: tuple[str | int, ...], *, is_key: bool) -> Json:
        """Return a scalar's value. If it is ambiguous or invalid, record a refusal and return `_REFUSED`."""
        text = node.value
        if "\0" in text or any("\ud800" <= each <= "\udfff" for each in text):
            message = f"`{format_keys(keys)}`: the text contains an escaped NUL or a Unicode surrogate"
            self.refuse(
                Code.YAML_SCALAR,
                message,
                node,
                keys=keys,
                answer="remove the escape sequence",
                value=not is_key,
            )
            return _REFUSED
        if not node.plain or (text in CAPITALISED and not is_key and holds_text(keys)):
            return text
        if text in WORDS:
            return WORDS[text]
        if INTEGER.fullmatch(text):
            if len(text) <= 17 and abs(int(text)) <= MAX_INTEGER:
                return int(text)
            self._refuse_unquoted(
                node,
                keys,
                f"`{format_keys(keys)}`: the number is too large (the limit is 2^53)",
                is_key=is_key,
            )
            return _REFUSED
        looks_like = ambiguous(text)
        if looks_like:
            self._refuse_unquoted(
                node, keys, f"`{format_keys(keys)}`: {looks_like} is ambiguous without quotes", is_key=is_key
            )
            return _REFUSED
        return text

    def _refuse_unquoted(
        self, node: YamlNode, keys: tuple[str | int, ...], message: str, *, is_key: bool
    ) -> None:
        short = len(node.value) <= 40 and node.kind == "scalar"
        text = f"if it is text, quote it: '{node.value}'" if short else "if it is text, quote it"
        answer = Fix(text, edits=(Quote(),))
        if keys[-1:] == ("mode",) and re.fullmatch("0o[0-7]{3,4}", node.value):
            mode = f"'{node.value[2:]:0>4}'"
            answer = Fix(
                f"a file mode is four octal digits in quotes: {mode}", edits=(Respell(node.value, mode),)
            )
        self.refuse(Code.YAML_SCALAR, message, node, keys=keys, answer=answer, value=not is_key)

    def problem(self, problem: YamlProblem) -> None:
        """Record a parser problem as a refusal."""
        codes = {"syntax": Code.YAML_SYNTAX, "feature": Code.YAML_FEATURE, "size": Code.FILE_TOO_LARGE}
        at = At(self.file, span=self._span(problem))
        answers = as_fixes([problem.answer]) if problem.answer else ()
        self.refusals.append(Refusal(codes[problem.kind], self.file, problem.text, at, answers=answers))

    def refuse(
        self,
        code: Code,
        message: str,
        node: YamlNode,
        *,
        keys: tuple[str | int, ...],
        answer: str | Fix,
        value: bool = False,
    ) -> None:
        """Add a refusal at `node`, up to `MAX_PROBLEMS`."""
        if len(self.refusals) >= MAX_PROBLEMS:
            return
        at = At(self.file, keys, value, self._span(node))
        self.refusals.append(Refusal(code, self.file, message, at, answers=as_fixes([answer])))

    def _span(self, of: YamlNode | YamlProblem) -> Span:
        from gitmesh.repo.yaml import parse as nodes

        return nodes.span(self.text, of.start, of.end)


_REFUSED = object()
"""A sentinel for a refused scalar, which prevents a second refusal."""


def _too_large_refusal(file: str, message: str) -> Refusal:
    at = At(file, span=Span(1, 1, 1, 1))
    return Refusal(
        Code.FILE_TOO_LARGE, file, message, at, answers=(Fix("split the file, or store it elsewhere"),)
    )


def _invalid_utf8_refusal(file: str, blob: bytes, position: int) -> Refusal:
    line = blob.count(b"\n", 0, position) + 1
    start = blob.rfind(b"\n", 0, position) + 1
    column = len(blob[start:position].decode("utf-8", "replace")) + 1
    return Refusal(
        Code.YAML_SYNTAX,
        file,
        "the file contains a byte that is not valid UTF-8",
        At(file, span=Span(line, column, line, column + 1)),
        answers=(Fix("save the file as UTF-8"),),
    )


# --- source locations ---


def locate(blob: bytes, at: At) -> Span:
    """Return `at.span` if set, otherwise the span of the key or value that `at` refers to.

    Falls back to the nearest existing parent, or to 1:1 for an empty or unreadable file.
    """
    if at.span is not None:
        return at.span
    from gitmesh.repo.yaml import parse as nodes

    text = blob[:MAX_BYTES].decode("utf-8-sig", "replace")
    node = _parse_document(text).root
    if node is None:
        return Span(1, 1, 1, 1)
    key_node: YamlNode | None = None
    for index, key in enumerate(at.keys):
        found = _find_child(node, key)
        if found is None:
            at = At(at.file, at.keys[:index])
            break
        key_node, node = found
    if key_node is None and not at.keys:
        return nodes.span(text, node.start, min(node.start + 1, node.end))
    if at.text_line and (blocks := [each for each in (node, *node.children()) if each.style == "|"]):
        line = nodes.line_and_column(text, blocks[0].start)[0] + at.text_line
        return Span(line, 1, line, 1)
    chosen = node if key_node is None or (at.value and not node.empty) else key_node
    return nodes.span(text, chosen.start, chosen.end)


def _find_child(node: YamlNode, key: str | int) -> tuple[YamlNode | None, YamlNode] | None:
    """Return (key node, value node) for `key`, or None if absent. List items have no key node."""
    if node.kind == "list":
        if isinstance(key, int) and 0 <= key < len(node.items):
            return None, node.items[key]
        return None
    for key_node, value in node.entries:
        if key_node.kind == "scalar" and key_node.value == key:
            return key_node, value
    return None
