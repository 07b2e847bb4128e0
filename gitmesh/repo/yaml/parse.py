"""The slow reader: parse YAML into nodes with source positions, and collect its problems.

It uses ruamel's events, never its constructor, so input is refused before values are built. A few hundred
bytes of aliases can expand to millions of values, and `%YAML 1.1` would turn `no` into false.
`repo.yaml.document` uses it only for text that is unsafe for the fast reader.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from msgspec import Struct, field
from ruamel.yaml import YAML
from ruamel.yaml.error import MarkedYAMLError, YAMLError, YAMLStreamError
from ruamel.yaml.events import (
    AliasEvent,
    DocumentEndEvent,
    DocumentStartEvent,
    Event,
    MappingEndEvent,
    MappingStartEvent,
    ScalarEvent,
    SequenceEndEvent,
    SequenceStartEvent,
)

from gitmesh.core.model.refusal import Fix, Overwrite, Span
from gitmesh.repo.yaml.strict import MAX_DEPTH, MAX_EVENTS, MAX_PROBLEMS

INVISIBLE = re.compile(
    "[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069"
    "\ud800-\udfff\ufeff\ufffe\uffff]|\r(?!\n)"
)
"""Control characters, line breaks that parsers disagree on, and bidirectional text controls."""


class YamlProblem(Struct, frozen=True):
    """An error in a document, between the text offsets `start` and `end`."""

    kind: str
    """`syntax`, `feature` or `size`"""
    text: str
    start: int
    end: int
    answer: str | Fix = ""


class YamlNode(Struct):
    """A scalar, map or list. `start` and `end` are indexes into the text, the end excluded."""

    kind: str
    """`scalar`, `map` or `list`"""
    start: int
    end: int
    value: str = ""
    plain: bool = False
    style: str = ""
    """A scalar's quote or block indicator, if it has one."""
    flow: bool = False
    entries: list[tuple[YamlNode, YamlNode]] = field(default_factory=list)
    items: list[YamlNode] = field(default_factory=list)

    @property
    def empty(self) -> bool:
        """Return whether the value was omitted entirely."""
        return self.kind == "scalar" and self.plain and self.start == self.end

    def children(self) -> Iterator[YamlNode]:
        """Yield the direct children, including map keys."""
        for key, value in self.entries:
            yield key
            yield value
        yield from self.items


class Document(Struct):
    """A parsed document's root node (None if empty or unreadable) and problems."""

    root: YamlNode | None = None
    problems: list[YamlProblem] = field(default_factory=list)

    def nodes(self) -> Iterator[YamlNode]:
        """Yield all nodes, parents first."""
        todo = [] if self.root is None else [self.root]
        while todo:
            node = todo.pop()
            yield node
            todo += node.children()


def parse(text: str) -> Document:
    """Parse `text`, which must have no BOM. Invalid input is reported in `problems`, never raised."""
    document = Document()
    readable = _blank_invisible(text, document)
    readable = _blank_directives(readable, document)
    builder = _YamlTreeBuilder(document, readable)
    try:
        for count, event in enumerate(YAML(typ="safe", pure=True).parse(readable)):
            if count >= MAX_EVENTS:
                where = event.start_mark.index
                document.problems.append(
                    YamlProblem(
                        "size", f"the file has more than {MAX_EVENTS:,} keys and values", where, where
                    )
                )
                break
            if not builder.take(event) or len(document.problems) >= MAX_PROBLEMS:
                break
    except MarkedYAMLError as error:
        document.problems.append(_syntax_problem(error, readable))
    # ruamel's scanner raises built-in exceptions for some malformed escapes and indicators.
    except (YAMLError, YAMLStreamError, ValueError, OverflowError, LookupError, TypeError, AttributeError):
        end = builder.position
        document.problems.append(YamlProblem("syntax", "invalid YAML starts here", end, end))
    return document


def _blank_invisible(text: str, document: Document) -> str:
    """Record invisible characters as problems, and return `text` with them replaced."""
    for match in INVISIBLE.finditer(text):
        if len(document.problems) == 20:
            break
        if match[0] == "\r":
            message, answer = "a carriage return is not followed by a line feed", "end lines with LF or CRLF"
        else:
            message = f"the invisible character U+{ord(match[0]):04X} is not allowed"
            answer = f'remove it, or write "\\u{ord(match[0]):04x}" in double quotes'
        document.problems.append(YamlProblem("syntax", message, match.start(), match.end(), answer))
    return INVISIBLE.sub("\ufffd", text)


def _blank_directives(text: str, document: Document) -> str:
    """Record leading directives as problems and comment them out, so the rest parses as YAML 1.2."""
    position = 0
    for line in text.splitlines(keepends=True):
        if line.startswith("%"):
            end = position + len(line.rstrip())
            document.problems.append(
                YamlProblem("feature", "a YAML directive is not supported", position, end, "remove the line")
            )
            text = f"{text[:position]}#{text[position + 1 :]}"
        elif line.strip() and not line.startswith("#"):
            break
        position += len(line)
    return text


class _YamlTreeBuilder:
    """A builder of the first document's nodes from parser events."""

    def __init__(self, document: Document, text: str) -> None:
        self.document = document
        self.text = text
        self.open: list[YamlNode] = []
        self.keys: list[YamlNode | None] = []
        self.documents = 0
        self.position = 0

    def take(self, event: Event) -> bool:
        """Process one event, and return whether parsing should continue."""
        match event:
            case DocumentStartEvent():
                return self._start_document(event)
            case ScalarEvent():
                self._add_scalar(event)
            case AliasEvent():
                self._refuse(event, "an alias (`*`) is not supported", "replace the alias with its value")
                self._attach_to_parent(self._new_node("scalar", event))
            case MappingStartEvent() | SequenceStartEvent():
                return self._open_collection(event)
            case MappingEndEvent() | SequenceEndEvent():
                self._close_collection(event)
            case DocumentEndEvent() if event.explicit:
                self.position = event.end_mark.index
        return True

    def _start_document(self, event: Any) -> bool:
        """Count a YAML document. For a second one, record a problem and return False to stop parsing."""
        self.documents += 1
        if self.documents > 1:
            self._refuse(
                event, "the file contains a second document", "keep only one YAML document in the file"
            )
        return self.documents == 1

    def _new_node(self, kind: str, event: Any) -> YamlNode:
        self.position = max(self.position, event.end_mark.index)
        return YamlNode(kind, event.start_mark.index, event.end_mark.index)

    def _add_scalar(self, event: Any) -> None:
        self._refuse_anchor_or_tag(event)
        node = self._new_node("scalar", event)
        node.value = event.value
        node.style = event.style or ""
        node.plain = not event.style and not event.tag
        if event.style in ("|", ">"):
            node.end = self._block_scalar_end(node.end)
        self._attach_to_parent(node)

    def _open_collection(self, event: Any) -> bool:
        """Start a map or list. If it is nested too deeply, record a problem and return False."""
        self._refuse_anchor_or_tag(event)
        node = self._new_node("map" if isinstance(event, MappingStartEvent) else "list", event)
        node.flow = bool(event.flow_style)
        if len(self.open) == MAX_DEPTH:
            self._refuse(event, f"the value is nested deeper than {MAX_DEPTH} levels", "flatten it")
            return False
        self._attach_to_parent(node)
        self.open.append(node)
        self.keys.append(None)
        return True

    def _close_collection(self, event: Any) -> None:
        node = self.open.pop()
        self.keys.pop()
        if node.flow:
            node.end = event.end_mark.index
        else:
            node.end = max((child.end for child in node.children()), default=node.end)
        self.position = max(self.position, node.end)

    def _attach_to_parent(self, node: YamlNode) -> None:
        if not self.open:
            self.document.root = node
            return
        parent = self.open[-1]
        if parent.kind == "list":
            parent.items.append(node)
        elif (key := self.keys[-1]) is None:
            self.keys[-1] = node
        else:
            parent.entries.append((key, node))
            self.keys[-1] = None
            if node.empty:  # ruamel reports the next token's position
                colon = self.text.find(":", key.end)
                node.start = node.end = colon + 1 if 0 <= colon < node.start else key.end

    def _block_scalar_end(self, end: int) -> int:
        """Return the end of a block scalar's text, given ruamel's `end` at the next token."""
        return len(self.text[:end].rstrip(" \t\r\n"))

    def _refuse_anchor_or_tag(self, event: Any) -> None:
        if event.anchor is not None:
            found = re.compile(rf"&{re.escape(event.anchor)} *").match(self.text, event.start_mark.index)
            answer = Fix("repeat the value wherever it is needed")
            # Before unquoted text or an empty value, this may be a string that starts with `&`.
            is_text = isinstance(event, ScalarEvent) and not event.style
            if found and not is_text and f"*{event.anchor}" not in self.text:
                answer = Fix("remove the unused anchor", edits=(Overwrite(((*found.span(), ""),)),))
            self._refuse(event, "an anchor (`&`) is not supported", answer)
        if event.tag is not None:
            self._refuse(
                event, "a tag (`!`) is not supported", "remove the tag; a value's syntax determines its type"
            )

    def _refuse(self, event: Any, message: str, answer: str | Fix) -> None:
        start = event.start_mark.index
        end = max(start, min(event.end_mark.index, self._line_end(start)))
        self.document.problems.append(YamlProblem("feature", message, start, end, answer))

    def _line_end(self, start: int) -> int:
        end = self.text.find("\n", start)
        return len(self.text) if end < 0 else end


_SYNTAX_MESSAGES = (
    (
        "mapping values are not allowed",
        "unexpected `: ` where a key is not allowed",
        "quote the text that contains `: `",
    ),
    (
        "could not find expected ':'",
        "this line is not part of a `key: value` pair",
        "write `key: value`",
    ),
    ("found character '\\t'", "a tab is not allowed here", "use spaces"),
    ("found duplicate", "duplicate key", "keep one of them"),
    ("found unexpected end of stream", "the quoted text is not closed", "close the quote"),
    ("expected ',' or ']'", "the list is not closed", "close the list with `]`, or add a comma"),
    ("expected ',' or '}'", "the map is not closed", "close the map with `}`, or add a comma"),
    (
        "expected <block end>",
        "this line's indentation does not match any line above",
        "align it with its siblings",
    ),
    ("did not find expected <document start>", "unexpected text after the end of the document", "remove it"),
    (
        "found unknown escape",
        "unknown escape sequence in double quotes",
        "use single quotes, or double the backslash",
    ),
    ("found undefined alias", "an alias (`*`) is not supported", "replace the alias with its value"),
    ("cannot start any token", "an unquoted value cannot start with this character", "quote the value"),
    ("expected the node content", "a value is missing", "write a value"),
)


def _syntax_problem(error: MarkedYAMLError, text: str) -> YamlProblem:
    """Translate a ruamel error, whose own message could quote the file's content."""
    mark = error.problem_mark or error.context_mark
    where = min(mark.index, len(text)) if mark else 0
    if text.startswith("```", where):
        message = "the file contains the fence of a Markdown code block"
        return YamlProblem(
            "syntax", message, where, where + 3, "remove the lines that begin with three backticks"
        )
    problem = str(error.problem or error.context or "")
    for part, message, answer in _SYNTAX_MESSAGES:
        if part in problem:
            return YamlProblem("syntax", message, where, where + 1, answer)
    return YamlProblem("syntax", "invalid YAML", where, where + 1, "check this line and the line above")


def span(text: str, start: int, end: int) -> Span:
    line, column = line_and_column(text, start)
    end_line, end_column = line_and_column(text, max(start, end))
    return Span(line, column, end_line, end_column)


def line_and_column(text: str, index: int) -> tuple[int, int]:
    """Return the one-based (line, column) of a text offset."""
    return text.count("\n", 0, index) + 1, index - text.rfind("\n", 0, index)
