"""Arrange messages and remarks for display. Nothing here decides a state, a cause or an exit code. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence

from gitmesh.assess.hint import Hint
from gitmesh.core.data.command_guard import GUARDED
from gitmesh.core.model.condition import Condition, retry_advice
from gitmesh.core.model.frozen_text import has_command_for_node, split_remark

_CLOSING_COMMAND = re.compile(r"; ([^;:]+): (gitmesh (?:(?:restart|set) [\w@.= -]+|hand [\w@.-]+ --sync))$")
"""The purpose and the command at the end of a node's message. Commands that may lose data stay in context."""


def without_node(text: str, node: str) -> str:
    """Return `text` without the node's name, for comparing messages across nodes."""
    return re.sub(rf"\b{re.escape(node)}\b", "", text) if node in text else text


def comparable_message(condition: Condition, node: str) -> str:
    """Return a text that is equal for the messages that one line can show for several nodes."""
    if GUARDED.search(condition.message) or has_command_for_node(condition.message, node):
        return f"{condition.subject}: {condition.message}"
    return re.sub(r"\b[\d.:-]{5,}\b", "", without_node(condition.message, node))


def split_off_commands(condition: Condition, node: str) -> tuple[str, list[Hint]]:
    """Return the message without its closing commands, and those commands except for a retry."""
    message, fixes = condition.message.removesuffix(retry_advice(node)), list[Hint]()
    while condition.severity.needs_attention and (found := _CLOSING_COMMAND.search(message)):
        message = message[: found.start()]
        fixes.insert(0, Hint(found[2], remark=found[1]))
    return message, fixes


def ends_with_retry(condition: Condition, node: str) -> bool:
    """Return whether `split_off_commands` removes the advice to retry."""
    return condition.message.endswith(retry_advice(node))


def is_already_shown(command: str, conditions: Iterable[Condition]) -> bool:
    """Return whether a message already shows `command`, so that a warning would repeat it."""
    return any(command in each.message for each in conditions)


def group_remarks(
    remarks: Sequence[str], assignments: Collection[str]
) -> tuple[dict[str, list[str]], list[str]]:
    """Return the distinct remarks by the assignment in their prefix, and the remaining remarks."""
    found: dict[str, list[str]] = {}
    rest: list[str] = []
    for remark in dict.fromkeys(remarks):
        subject, text = split_remark(remark)
        if text and subject in assignments:
            found.setdefault(subject, []).append(text)
        else:
            rest.append(remark)
    return {subject: _deduplicate_remarks(texts) for subject, texts in found.items()}, rest


def _deduplicate_remarks(texts: Sequence[str]) -> list[str]:
    """Drop remarks that end another remark: `a job` duplicates `skipped: a job`."""
    return [
        text
        for text in dict.fromkeys(texts)
        if not any(other != text and other.endswith(f": {text}") for other in texts)
    ]


def collapse_remarks(remarks: Sequence[str]) -> list[str]:
    """Merge three or more remarks with the same prefix into one line. The JSON output lists all."""
    kinds: dict[str, list[str]] = {}
    for remark in remarks:
        kinds.setdefault(split_remark(remark)[0], []).append(remark)
    lines: list[str] = []
    for alike in kinds.values():
        lines += alike if len(alike) < 3 else [f"{alike[0]}, and {len(alike) - 1} more"]
    return lines
