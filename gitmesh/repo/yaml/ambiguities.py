"""Detect invalid or ambiguous YAML 1.2 that ruamel accepts.

This covers invalid cases of the YAML test suite, and syntax that parsers derived from libyaml reject.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from gitmesh.repo.yaml.headings import column
from gitmesh.repo.yaml.parse import YamlNode, YamlProblem

_HEADER_COMMENT = re.compile(r"[|>][-+0-9]*#")
_TAB_INDENT = re.compile(r"^ *\t[ \t]*(?=[^\s])", re.MULTILINE)
_FLOW_COLON = re.compile(r":[,?\[\]{}]")
_BLOCK_STARTS_WITH_TAB = re.compile(r"[|>][-+]?(?: .*)?\r?\n(?: *\r?\n)* *\t")
_UNINDENTED_LINE = re.compile(r"\n[^ \r\n]")
_CLOSING = re.compile(r"[\]}]+,?[ \t\r]*(?:#.*)?")


def find_ambiguities(text: str, root: YamlNode) -> Iterator[YamlProblem]:
    """Yield problems for invalid or ambiguous syntax that the parsers accept, such as tab indentation."""
    blocks: list[YamlNode] = []
    todo: list[tuple[YamlNode, int]] = [(root, -1)]
    while todo:
        node, indent = todo.pop()
        yield from _check_node(text, node, indent)
        if node.style in ("|", ">"):
            blocks.append(node)
        if not node.flow:
            indent = column(text, node.start)
        yield from _check_gaps(text, node)
        todo += [(child, indent if not node.flow else -1) for child in node.children()]
    yield from _check_tab_indentation(text, blocks)


def _check_node(text: str, node: YamlNode, indent: int) -> Iterator[YamlProblem]:
    """Yield a node's problems with unspaced comments, indentation, bare `-` or `?`, and block scalars."""
    quoted = node.style in ("'", '"')
    if (quoted or node.flow) and text.startswith("#", node.end):
        yield _unspaced_comment_problem(node.end)
    if (quoted or node.flow) and indent >= 0:
        yield from _check_continuation_lines(text, node, indent)
    if node.plain and (node.value == "-" or node.value.startswith("?")):
        yield YamlProblem("syntax", "this text looks like a YAML indicator", node.start, node.end, "quote it")
    if node.style in ("|", ">"):
        yield from _check_block_scalar(text, node)
    if node.flow:
        yield from _check_flow_colons(text, node)


def _check_flow_colons(text: str, collection: YamlNode) -> Iterator[YamlProblem]:
    """Yield problems for colons in brackets that could be text or end a key, as in `[::1]` and `{a:}`."""
    for child in collection.children():
        if not child.plain or child.empty:
            continue
        colon = _FLOW_COLON.search(text, child.start, child.end + 2)
        if child.value.startswith(":") or (colon and colon.start() <= child.end):
            answer = "quote the text, or add a space after a colon that ends a key"
            yield YamlProblem("syntax", "this colon is ambiguous in brackets", child.start, child.end, answer)


def _check_continuation_lines(text: str, node: YamlNode, indent: int) -> Iterator[YamlProblem]:
    """Yield a problem if quoted text or a flow collection continues without deeper indentation."""
    position = text.find("\n", node.start, node.end) + 1
    while position:
        line = text[position : text.find("\n", position) if "\n" in text[position:] else len(text)]
        depth = len(line) - len(line.lstrip(" "))
        if line.strip() and depth <= indent and not _CLOSING.fullmatch(line, depth):
            yield YamlProblem(
                "syntax", "this continuation line is not indented", position, position + 1, "indent it"
            )
            return
        position = text.find("\n", position, node.end) + 1


def _check_block_scalar(text: str, node: YamlNode) -> Iterator[YamlProblem]:
    """Yield problems for an unspaced header comment, over-indented blank lines, or spaces at end of file."""
    if _HEADER_COMMENT.match(text, node.start):
        yield _unspaced_comment_problem(text.index("#", node.start))
    if tab := _BLOCK_STARTS_WITH_TAB.match(text, node.start):
        yield YamlProblem("syntax", "a block cannot start with a tab", tab.end() - 1, tab.end(), "use spaces")
    if unindented := _UNINDENTED_LINE.search(text, node.start, node.end):
        end = unindented.end()
        yield YamlProblem("syntax", "the block's text is not indented", end - 1, end, "indent it")
    deepest = 0
    position = text.find("\n", node.start) + 1
    for line in text[position:].split("\n") if position else ():
        depth = len(line) - len(line.lstrip(" "))
        if line.strip():
            if depth < deepest:
                yield YamlProblem(
                    "syntax",
                    "a leading blank line is indented more than the block's text",
                    position,
                    position,
                    "remove the spaces from the blank line",
                )
            break
        deepest = max(deepest, depth)
        position += len(line) + 1
    if text.endswith((" ", "\t")) and not text[node.end :].strip():
        end = len(text)
        yield YamlProblem(
            "syntax", "the file ends with trailing whitespace", end - 1, end, "remove the whitespace"
        )


def _check_gaps(text: str, node: YamlNode) -> Iterator[YamlProblem]:
    """Yield problems for unspaced comments and explicit `?` keys between a collection's children."""
    end = node.start
    for child in node.children():
        yield from _check_gap(text, end, child.start)
        end = max(end, child.end)
    if node.flow:
        yield from _check_gap(text, end, node.end)


def _check_gap(text: str, start: int, end: int) -> Iterator[YamlProblem]:
    """Yield problems for unspaced comments and explicit keys in `text[start:end]`."""
    position = start
    for line in text[start:end].split("\n"):
        code, mark, _ = line.partition("#")
        if mark and code and code[-1] not in " \t":
            yield _unspaced_comment_problem(position + len(code))
        if "?" in code:
            where = position + code.index("?")
            yield YamlProblem(
                "feature", "explicit keys (`?`) are not supported", where, where + 1, "write `key: value`"
            )
        position += len(line) + 1


def _check_tab_indentation(text: str, blocks: list[YamlNode]) -> Iterator[YamlProblem]:
    """Yield one problem for all tab-indented lines, since they share a cause."""
    found = [
        match
        for match in _TAB_INDENT.finditer(text)
        if text[match.end()] != "#" and not any(block.start < match.end() < block.end for block in blocks)
    ]
    if found:
        more = f" ({len(found)} lines, starting here)" if len(found) > 1 else ""
        at = text.index("\t", found[0].start())
        yield YamlProblem(
            "syntax", f"a tab is not allowed in indentation{more}", at, found[0].end(), "use spaces"
        )


def _unspaced_comment_problem(where: int) -> YamlProblem:
    return YamlProblem(
        "syntax", "a comment needs a space before `#`", where, where + 1, "add a space before `#`"
    )
