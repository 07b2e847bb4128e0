"""Parse Compose YAML with line numbers. Unlike mesh files, it may use anchors, aliases and merge keys."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise
from math import isfinite
from typing import Any
from warnings import catch_warnings, simplefilter

from msgspec import Struct
from ruamel.yaml import YAML
from ruamel.yaml.error import MarkedYAMLError, YAMLError
from ruamel.yaml.events import AliasEvent, NodeEvent
from ruamel.yaml.nodes import MappingNode, ScalarNode, SequenceNode
from ruamel.yaml.reader import ReaderError
from ruamel.yaml.scanner import Scanner

from gitmesh.composefile.common.quoting import redact_key
from gitmesh.composefile.common.value import (
    ComposeLine,
    ComposeProblem,
    ComposeSyntaxError,
    ComposeValue,
    Scalar,
)
from gitmesh.repo.yaml.strict import PASTED

_MAX_VALUES = 100_000
"""The limit on values after alias expansion, as in Compose."""
_MAX_DEPTH = 100
_TAG = "tag:yaml.org,2002:"
_OCTAL = re.compile(r"[-+]?0[0-7]+")
_MERGE = "<<"
_SECTION = re.compile(r"(services|volumes|networks|configs|secrets|include|name|version|x-[\w.-]*):")
_SERVICE = re.compile(r"""( +)["']?([\w.-]+)["']?:\s*(?:$|[#&*{])""")
_KEY = re.compile(r"([ \t]+)([a-z_]+|x-[\w.-]*|<<):(?:\s|$)")
_IMAGE = re.compile(r""" +image: +(["']?)\w[\w./:@-]*\w\1(?:\s+#.*)?\s*""")
_NEXT_ITEM = re.compile(r"\n\s*[-\u2013\u2014\u2022][ \t]")
_FALSE_SPACES = "".join(each for each, meant in PASTED.items() if meant == " ")
_FALSE_SPACE = re.compile(rf"""(?: *-)? *(?:["']?[\w.-]+["']?:)?([{_FALSE_SPACES}])""")
"""A character that only looks like a space, used as indentation or after a `-` or a key."""
_TOO_DEEP = f"the file is nested more than {_MAX_DEPTH} levels deep"
CONFLICT = re.compile(r"<{7} |={7}\s*$|>{7} ")
OPEN_MERGE = "unresolved git merge conflict; finish the merge"


def parse_documents(text: str, file: str, problems: list[ComposeProblem]) -> Iterator[ComposeValue]:
    """Yield each YAML document in `text`. Raises ComposeSyntaxError."""
    try:
        for node in _parse_with_recovery(text, file, problems):
            if node is not None:
                yield _NodeConverter(file, problems).convert(node, _node_line(node), 0)
    except MarkedYAMLError as error:
        raise ComposeSyntaxError(*_diagnose(error, text.split("\n"), file)) from None
    except RecursionError:
        raise ComposeSyntaxError(ComposeLine(file, 1), _TOO_DEEP) from None
    except ReaderError as error:
        at = ComposeLine(file, text.count("\n", 0, error.position) + 1)
        raise ComposeSyntaxError(
            at, f"YAML does not allow the character U+{error.character:04X}", "remove it"
        ) from None
    except (YAMLError, ValueError, LookupError, TypeError, AttributeError):
        raise ComposeSyntaxError(ComposeLine(file, 1), "invalid YAML") from None


def false_space_problem(line: str) -> str:
    """Describe a pasted character at a place in `line` that needs a space. Return "" if there is none."""
    found = _FALSE_SPACE.match(line)
    return (
        f"U+{ord(found[1]):04X} ({unicodedata.name(found[1]).lower()}) must be replaced with a plain space"
        if found
        else ""
    )


class _TabScanner(Scanner):
    """A scanner that accepts tabs outside indentation, as YAML and Compose do but ruamel does not."""

    def scan_to_next_token(self) -> None:
        super().scan_to_next_token()
        while self.reader.peek() == "\t" and not self.allow_simple_key:
            self.reader.forward()
            super().scan_to_next_token()

    def scan_plain_spaces(self, indent: Any, start_mark: Any) -> Any:
        """Scan the spaces and tabs between two words of a plain scalar."""
        length = 0
        while self.reader.peek(length) in " \t":
            length += 1
        blanks = self.reader.prefix(length)
        self.reader.forward(length)
        return super().scan_plain_spaces(indent, start_mark) if self._ends_line() or not blanks else [blanks]

    def _ends_line(self) -> bool:
        return self.reader.peek() in "\r\n\x85\u2028\u2029"


def _parser() -> YAML:
    parser = YAML(typ="safe", pure=True)
    parser.Scanner = _TabScanner
    return parser


def _parse_nodes(text: str) -> list[Any]:
    with catch_warnings():
        simplefilter("ignore")  # anchors may be redefined, and the warning would quote the file
        return list(_parser().compose_all(text))


def _parse_with_recovery(text: str, file: str, problems: list[ComposeProblem]) -> list[Any]:
    """Parse the documents, dropping and reporting each service key or section with invalid YAML.

    The whole key is dropped because the lines around an error are ambiguous. Raises MarkedYAMLError if no
    service remains.
    """
    try:
        return _parse_nodes(text)
    except MarkedYAMLError:
        # Markdown code fences are often pasted along with the file.
        lines = ["" if each.startswith("```") else each for each in text.split("\n")]
        anchors: set[str] = set()
        has_service = False
        for (start, name), (end, _) in pairwise((*_block_starts(lines), (len(lines), ""))):
            is_service = lines[start].startswith(" ")
            try:
                anchors |= _collect_anchors("\n".join(lines[start:end]).rstrip(), anchors)
            except MarkedYAMLError as error:
                if name == "services":
                    has_service = False
                    break
                broken = lines[start:end]
                repaired = _drop_broken_keys(broken, name, anchors) if is_service else None
                lines[start:end], faults = repaired or (
                    [""] * (end - start),
                    {f"all of `{redact_key(name)}`": error},
                )
                problems += [
                    ComposeProblem(
                        *_diagnose(each, broken, file, start), f"{what} is left out", is_syntax=True
                    )
                    for what, each in faults.items()
                ]
            has_service |= is_service and bool(lines[start])
        if not has_service:
            raise
    return _parse_nodes("\n".join(lines))


def _drop_broken_keys(
    lines: list[str], name: str, anchors: set[str]
) -> tuple[list[str], dict[str, MarkedYAMLError]] | None:
    """Return a service's lines without its invalid keys, and their errors. Valid anchors join `anchors`.

    Return None if the service is unrecoverable, because its image is affected or it has a merge conflict.
    """
    keys = [(index, found) for index, line in enumerate(lines) if index and (found := _KEY.match(line))]
    if not keys or any(map(CONFLICT.match, lines)):
        return None
    indent = next((len(found[1]) for _, found in keys if "\t" not in found[1]), 0)
    heads = [(index, found[2]) for index, found in keys if len(found[1]) <= indent]
    if heads and false_space_problem(lines[heads[0][0]]):
        return None  # YAML reads the whole service as one string
    kept, faults, known = lines[:1], {}, anchors
    for (start, key), (end, _) in pairwise(((1, ""), *heads, (len(lines), ""))):
        try:
            known = _collect_anchors("\n".join((*kept, *lines[start:end])).rstrip(), anchors)
            kept += lines[start:end]
        except MarkedYAMLError as error:
            # An image is one word, so the text below it is the next key, indented too far.
            stays = [lines[start]] if _IMAGE.fullmatch(lines[start]) else []
            if key in ("", "image", "extends", "<<") and not stays:
                return None
            faults[
                f"the text nested under `{name}.image`"
                if stays
                else f"all of `{redact_key(name)}.{redact_key(key)}`"
            ] = error
            kept += stays + [""] * (end - start - len(stays))
    anchors |= known
    return (kept, faults) if any(each.strip() for each in kept[1:]) else None


def _block_starts(lines: list[str]) -> Iterator[tuple[int, str]]:
    """Yield the index and name of each line that starts a section or a service."""
    section = indent = ""
    for index, line in enumerate(lines):
        if found := _SECTION.match(line):
            section = found[1]
            yield index, section
        elif section == "services" and (found := _SERVICE.match(line)):
            indent = indent or found[1]
            if found[1] == indent:
                yield index, found[2]


def _collect_anchors(text: str, known: set[str]) -> set[str]:
    """Parse `text`, and return its anchors together with the `known` ones. Raises MarkedYAMLError."""
    found = set(known)
    for event in _parser().parse(text):
        if isinstance(event, AliasEvent) and event.anchor not in found:
            raise MarkedYAMLError(problem="undefined alias", problem_mark=event.start_mark)
        if isinstance(event, NodeEvent) and event.anchor:
            found.add(event.anchor)
    return found


def _diagnose(
    error: MarkedYAMLError, lines: list[str], file: str, before: int = 0
) -> tuple[ComposeLine, str]:
    """Return the location and cause of an error in `lines`, which start after line `before`."""
    for number, line in enumerate(lines, before + 1):
        if CONFLICT.match(line):
            return ComposeLine(file, number), OPEN_MERGE
        if problem := false_space_problem(line):
            return ComposeLine(file, number), problem
        if re.match(r" *[\u2013\u2014\u2022] ", line):
            return ComposeLine(file, number), "a list item must start with `-`, not a long dash or a bullet"
    return ComposeLine(file, before + _error_line(error)), _error_message(error)


def _error_line(error: MarkedYAMLError) -> int:
    mark = error.context_mark if "quoted" in str(error.context) else error.problem_mark or error.context_mark
    return mark.line + 1 if mark else 1


def _error_message(error: MarkedYAMLError) -> str:
    """Describe `error` without the parser's message, which may quote a password."""
    problem = str(error.problem or error.context or "")
    for part, message in (
        ("mapping values are not allowed", "unexpected `: `; quote the text that contains it"),
        ("'\\t'", "a tab is not allowed here; use spaces"),
        ("undefined alias", "an alias (`*`) has no earlier anchor (`&`)"),
        ("expected <block end>", "the indentation does not match any line above"),
        ("expected '<document start>'", "the indentation does not match any line above"),
        ("could not find expected ':'", "expected `key: value`"),
        ("unexpected end of stream", "a quote is never closed"),
    ):
        if part in problem:
            return message
    return "invalid YAML on this line or the line above"


class _NodeConverter(Struct):
    """A converter from YAML nodes to values. It counts them, since aliases can expand to millions."""

    file: str
    problems: list[ComposeProblem]
    count: int = 0

    def convert(self, node: Any, line: int, depth: int) -> ComposeValue:
        """Convert `node`, which is defined or referenced by an alias on `line`."""
        self.count += 1
        at = ComposeLine(self.file, line)
        if depth > _MAX_DEPTH:
            raise ComposeSyntaxError(at, _TOO_DEEP)
        if self.count > _MAX_VALUES:
            raise ComposeSyntaxError(
                at, f"the file has more than {_MAX_VALUES:,} values once its aliases are expanded"
            )
        tag = node.tag[1:] if node.tag in ("!reset", "!override") else ""
        if isinstance(node, ScalarNode):
            return ComposeValue(None if tag == "reset" else _convert_scalar(node), at, tag)
        if isinstance(node, SequenceNode):
            items = (each for each in node.value if not self._report_joined_item(each))
            return ComposeValue([self.convert(each, _node_line(each), depth + 1) for each in items], at, tag)
        assert isinstance(node, MappingNode)
        return ComposeValue(self._convert_mapping(node, depth), at, tag)

    def _report_joined_item(self, item: Any) -> bool:
        """Report an item that absorbed the next, over-indented item, and return whether it did."""
        if not isinstance(item, ScalarNode) or item.style:
            return False
        written = item.start_mark.buffer[item.start_mark.pointer : item.end_mark.pointer]
        found = _NEXT_ITEM.search(written)
        if found:
            at = ComposeLine(self.file, _node_line(item) + written.count("\n", 0, found.end()))
            why = (
                f"this item is indented further than line {_node_line(item)}, "
                "so YAML joins the two and both are left out"
            )
            how = "align the `-` with the item above"
            self.problems.append(ComposeProblem(at, why, how, hides_settings="=" in written))
        return found is not None

    def _convert_mapping(self, node: Any, depth: int) -> dict[str, ComposeValue]:
        own: dict[str, ComposeValue] = {}
        merged: dict[str, ComposeValue] = {}
        for key, value in node.value:
            line = _node_line(key)
            name = key.value if isinstance(key, ScalarNode) else None
            if name is None:
                raise ComposeSyntaxError(ComposeLine(self.file, line), "a key must be a string")
            if name == _MERGE and not key.style:
                self._apply_merge_key(merged, self.convert(value, line, depth + 1))
            elif name in own:
                message = f"duplicate key `{redact_key(name)}`, so the value on line "
                message += f"{own[name].at.line} is used"
                self.problems.append(
                    ComposeProblem(ComposeLine(self.file, line), message, "merge the two keys or rename one")
                )
            else:
                own[name] = self.convert(value, line, depth + 1)
        return {**merged, **own}

    def _apply_merge_key(self, into: dict[str, ComposeValue], value: ComposeValue) -> None:
        for each in value.items or [value]:
            if not isinstance(each.content, dict):
                raise ComposeSyntaxError(value.at, "`<<` must be a mapping or a list of mappings")
            for key, inner in each.content.items():
                into.setdefault(key, inner)


def _node_line(node: Any) -> int:
    line: int = node.start_mark.line + 1
    return line


def _convert_scalar(node: Any) -> Scalar:
    text: str = node.value
    match node.tag.removeprefix(_TAG):
        case "null":
            return None
        case "bool":
            return text.lower() == "true"
        case "int" | "float":
            return _parse_number(text)
        case _:
            return text


def _parse_number(text: str) -> Scalar:
    """Parse a number as Compose does: `010` is octal, `08` is 8.0, and anything invalid stays a string."""
    plain = text.replace("_", "")
    with suppress(ValueError):
        return int(plain, 8 if _OCTAL.fullmatch(plain) else 0)
    with suppress(ValueError):
        if isfinite(number := float(plain)):
            return number
    return text
