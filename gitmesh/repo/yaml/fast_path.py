"""The fast reader: build JSON values from the events of libyaml, through PyYAML's C parser.

Only the parser runs, so PyYAML's YAML 1.1 types never apply. This reader explains nothing: it leaves every
mistake, and all syntax on which parsers disagree, to the slow reader.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from yaml import MappingEndEvent, ScalarEvent, SequenceEndEvent, StreamEndEvent, YAMLError
from yaml.cyaml import CParser  # type: ignore[attr-defined]  # the stubs omit this export

from gitmesh.core.model.mesh import Json
from gitmesh.repo.yaml.strict import (
    CAPITALISED,
    INTEGER,
    MAX_DEPTH,
    MAX_EVENTS,
    MAX_INTEGER,
    PASTED,
    WORDS,
    ambiguous,
)

_DISPUTED = tuple(
    re.compile(pattern, re.MULTILINE)
    for pattern in (
        r"[\x00-\x09\x0b\x0c\x0e-\x1f\x7f]",  # a control character or a tab
        r"\r(?!\n)",
        r"#(?<=[\[{\]},\"'|>+0-9-]#)",  # a comment without a space before it
        r"\?(?<![^\s\[{,:]\?)",  # an explicit key
        r":[\]},]",
        r"[|>][-+0-9]*[ ]*(?:#.*)?\r?\n[ ]*\r?$",  # a block scalar that starts with a blank line
    )
)
"""Syntax that the events do not reveal. Each pattern starts with characters that `re` finds quickly."""
_ANY_SIGN = re.compile(r"[\x00-\x09\x0b-\x1f\x7f#?|>]|:[\]},]")
"""A prefilter for `_DISPUTED` that most assignment and node files do not match."""
_INVISIBLE = "[\x80-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff\ufffe\uffff]"
_SPACES = "".join(each for each, plain in PASTED.items() if plain == " ")
_MARKS = "".join(each for each in PASTED if each not in _SPACES)
_PASTED = rf"(?m)(?:^|[\[{{,:?-])[ \t]*[{_MARKS}]|[{_SPACES}]|[ \t][{_MARKS}][^ \t\r\n]"
"""Typographic characters in positions of YAML syntax. Most in prose do not need the slow reader."""
_ENDS = (MappingEndEvent, SequenceEndEvent)
_OUTER_EVENTS = 4
"""The start and end of the stream and of its document."""


class NeedsSlowReaderError(Exception):
    """The text has something that only the slow reader can judge."""


class TooManyNodesError(Exception):
    """The text has more keys and values than a file may have."""


def read_quickly(text: str) -> Json:
    """Return the value that the slow reader would. Raises `NeedsSlowReaderError` or `TooManyNodesError`."""
    if _has_disputed_syntax(text):
        raise NeedsSlowReaderError
    try:
        return _EventReader(text).read_document()
    except YAMLError:
        raise NeedsSlowReaderError from None


@lru_cache(maxsize=256)  # an edit loads the same definitions several times
def _has_disputed_syntax(text: str) -> bool:
    if text.endswith(" ") or _has_marker(text):
        return True
    if _ANY_SIGN.search(text) and any(pattern.search(text) for pattern in _DISPUTED):
        return True
    return not text.isascii() and bool(re.search(_INVISIBLE, text) or re.search(_PASTED, text))


def _has_marker(text: str) -> bool:
    """Return whether a line starts with a directive, or with a document marker other than a bare `---`."""
    may_have = "%" in text or "---" in text or "..." in text
    return may_have and re.search(r"(?m)^(?:%|\.\.\.|--- *[^\s])", text) is not None


class _EventReader:
    """A builder of one document's value. It stops at the limits, so the parser never reads past them."""

    def __init__(self, text: str) -> None:
        self.lines = [*text.split("\n"), ""]  # libyaml puts the end of the file on a line of its own
        self.next_event: Callable[[], Any] = CParser(text).get_event
        self.events = _OUTER_EVENTS

    def read_document(self) -> Json:
        self.next_event()  # the start of the stream
        document = self.next_event()
        if type(document) is StreamEndEvent:
            return None
        root = self.next_event()
        if type(root) is ScalarEvent:
            raise NeedsSlowReaderError
        value = self._read_value(root, document, depth=0)
        self.next_event()  # the end of the document
        if type(self.next_event()) is not StreamEndEvent:
            raise NeedsSlowReaderError
        return value

    def _read_value(self, event: Any, parent: Any, depth: int) -> Json:
        """Return the value that starts with `event`, in the collection that started with `parent`."""
        self.events += 1
        if self.events > MAX_EVENTS:
            raise TooManyNodesError
        if event.anchor is not None or event.tag is not None:  # an alias has an anchor too
            raise NeedsSlowReaderError
        if depth and parent.flow_style and self._follows_colon(event):
            raise NeedsSlowReaderError
        if type(event) is not ScalarEvent:
            return self._read_collection(event, parent, depth + 1)
        if not event.style:
            return _plain_value(event.value, parent.flow_style)
        if "\0" in event.value:
            raise NeedsSlowReaderError
        if event.style in ("'", '"'):
            self._require_indented(event, event, parent)
        return event.value

    def _read_collection(self, start: Any, parent: Any, depth: int) -> Json:
        if depth > MAX_DEPTH:
            raise NeedsSlowReaderError
        self.events += 1
        children = []
        while type(event := self.next_event()) not in _ENDS:
            children.append(self._read_value(event, start, depth))
        if start.flow_style and depth > 1:
            self._require_indented(start, event, parent)
        return children if type(event) is SequenceEndEvent else _pair_up(children)

    def _follows_colon(self, event: Any) -> bool:
        """Return whether no space separates a value from its key's colon, which only some parsers allow."""
        line: str = self.lines[event.start_mark.line]
        return line.endswith(":", 0, event.start_mark.column)

    def _require_indented(self, first: Any, last: Any, parent: Any) -> None:
        """Check the continuation lines of quoted text or brackets, whose indentation libyaml ignores."""
        if parent.flow_style:
            return
        for line in self.lines[first.start_mark.line + 1 : last.end_mark.line + 1]:
            if line[: parent.start_mark.column + 1].strip():
                raise NeedsSlowReaderError


def _pair_up(children: list[Json]) -> dict[str, Json]:
    """Return the map whose keys and values alternate in `children`."""
    keys = children[::2]
    for key in keys:
        if type(key) is not str or key == "<<" or not unicodedata.is_normalized("NFC", key):
            raise NeedsSlowReaderError
    entries = dict(zip(keys, children[1::2], strict=True))
    if len(entries) < len(keys):
        raise NeedsSlowReaderError
    return entries


@lru_cache(maxsize=8192)
def _plain_value(text: str, in_flow: bool) -> Json:
    """Return the value of an unquoted scalar."""
    if text in CAPITALISED:
        raise NeedsSlowReaderError
    if text in WORDS:
        return WORDS[text]
    if INTEGER.fullmatch(text) and len(text) <= len(str(-MAX_INTEGER)) and abs(int(text)) <= MAX_INTEGER:
        return int(text)
    has_disputed_colon = in_flow and (text[0] == ":" or text[-1] == ":" or ":?" in text)
    if text == "-" or has_disputed_colon or ambiguous(text):
        raise NeedsSlowReaderError
    return text
