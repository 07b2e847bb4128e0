"""Renders refusals for a pull request comment or a job summary."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from gitmesh.core.model.refusal import Refusal
from gitmesh.report.refusals.terminal import render as as_text
from gitmesh.report.refusals.terminal import summary
from gitmesh.text.safe import safe

MAX_COMMENT_CHARS = 60_000
"""The limit for refusals or a plan. GitHub rejects comments over 65,536 characters."""
_PLAIN_WORD = re.compile(r"[A-Za-z]+(?:['-][A-Za-z]+)*|v?[0-9]{1,6}")
_OPENING, _CLOSING = "(\"'", "\"'),.:;!?"
_COMMAND = r"gitmesh [^;`]*[^;`\s]"
_PIECE = re.compile(rf"(?<=: ){_COMMAND}(?:;(?= )|$)|[{_OPENING}]*`[^`\s][^`]*`[{_CLOSING}]*(?!\S)|\S+")
"""A command that follows its purpose, a phrase that the message quotes as code, or a word."""
_PUNCTUATION = re.compile(r"[-–—…(),.:;!?]+")


def render(refusals: Iterable[Refusal], files: Mapping[str, bytes]) -> str:
    """Return the terminal rendering in a code block, or "" if there are no refusals.

    `files` is the checked content. Repository text cannot close the block, so its links and mentions stay
    inert (F6). Refusals that do not fit are counted.
    """
    refusals = tuple(refusals)
    if not refusals:
        return ""
    text, _, _ = as_text(refusals, files, colour=False, verbose=True).rpartition("\n\n")
    body, omitted = _truncate(text)
    fence = fence_for(body)
    codes = dict.fromkeys(each.code.value for each in refusals)
    more = ", ".join(f"`gitmesh explain {code}`" for code in codes)
    heading = summary(refusals)
    rest = f"{omitted} more; run `gitmesh check` to see them\n\n" if omitted else ""
    return f"**gitmesh:** {heading}\n\n{fence}text\n{body}\n{fence}\n\n{rest}More: {more}\n"


def code(text: str) -> str:
    """Return `text` as inline code, in which links, mentions and HTML are inert (F6)."""
    line = safe(text)
    fence = "`" * (_longest_backtick_run(line) + 1)
    # A space separates a backtick from the fence and is not rendered.
    pad = " " if "`" in line else ""
    return f"{fence}{pad}{line}{pad}{fence}"


def prose(text: str) -> str:
    """Return `text` as a line that wraps, with everything but plain words as inline code (F6).

    Backslashes would not do, because forges find mentions and references after they have removed them.
    """
    pieces = _PIECE.findall(safe(text).strip())
    # At the start of a line, even punctuation may be markup.
    return " ".join(
        each if index and _PUNCTUATION.fullmatch(each) else _inert_piece(each)
        for index, each in enumerate(pieces)
    )


def _inert_piece(piece: str) -> str:
    core = piece.lstrip(_OPENING).rstrip(_CLOSING)
    if command := re.fullmatch(f"({_COMMAND})(;?)", piece):
        return code(command[1]) + command[2]
    if not core:
        return code(piece)
    if _PLAIN_WORD.fullmatch(core):
        return piece
    opening, _, closing = piece.partition(core)
    quoted = re.fullmatch("`([^`]+)`", core)
    return f"{opening}{code(quoted[1] if quoted else core)}{closing}"


def fence_for(text: str) -> str:
    """Return a code fence that `text` cannot close."""
    return "`" * max(3, _longest_backtick_run(text) + 1)


def _longest_backtick_run(text: str) -> int:
    return max(map(len, re.findall("`+", text)), default=0)


def _truncate(text: str) -> tuple[str, int]:
    """Return the refusals that fit and the number omitted. An oversized first refusal is cut short."""
    if len(text) <= MAX_COMMENT_CHARS:
        return text, 0
    blocks = text.split("\n\n")
    kept = (
        text[: text.rfind("\n\n", 0, MAX_COMMENT_CHARS)]
        if len(blocks[0]) < MAX_COMMENT_CHARS
        else text[:MAX_COMMENT_CHARS]
    )
    return kept, len(blocks) - kept.count("\n\n") - 1
