"""Render each node's services, with their states and remarks, for a detailed status. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from gitmesh.assess.message_layout import collapse_remarks
from gitmesh.assess.status import FAILED, ROLLED_BACK, MeshStatus, NodeStatus, format_age
from gitmesh.report.screen import PIPE, Screen
from gitmesh.report.status.ssh_commands import Ssh, with_ssh

_DETAIL_INDENT = 6


def node_lines(
    status: MeshStatus, states: Mapping[str, str], ssh: Ssh | None = None, screen: Screen = PIPE
) -> Iterator[str]:
    """Yield a heading for each node, followed by its assignments' states and its notes."""
    for node in status.nodes:
        yield from screen.wrap(_node_heading(status, node), f"{node.node}: ")
        if node.alarm:
            yield from screen.wrap(node.alarm, "  alarm: ")
        width = max(map(len, node.assignments), default=0)
        for id_ in node.assignments:
            for why in _collapse_waits(node.why.get(id_, ()), node.waits_on) or [""]:
                rest = why.removeprefix(f"{states[id_]} ")
                # Other explanations continue their state, as in `waiting on postgres@sparta`.
                is_own_sentence = why and rest == why and states[id_] in (FAILED, ROLLED_BACK)
                prefix = f"  {id_:<{width}}  {states[id_]}{':' if is_own_sentence else ''} "
                text = with_ssh(rest, node.node, ssh)
                yield from screen.for_message(why).wrap(text, prefix, states[id_], _DETAIL_INDENT)
            for remark in collapse_remarks(node.remarks.get(id_, ())):
                text = with_ssh(remark, node.node, ssh)
                yield from screen.for_message(remark).wrap(text, " " * _DETAIL_INDENT)
        for note in collapse_remarks(node.all_notes):
            yield from screen.for_message(note).wrap(note, "  ")


def _collapse_waits(why: Sequence[str], waits_on: Mapping[str, str]) -> list[str]:
    """Merge the waits on each provider into one line. The JSON output lists all of them."""
    by: dict[str, list[str]] = {}
    for each in why:
        by.setdefault(waits_on.get(each, each), []).append(each)
    return [alike[0] if len(alike) == 1 else f"{alike[0]} and {len(alike) - 1} more" for alike in by.values()]


def _node_heading(status: MeshStatus, node: NodeStatus) -> str:
    if node.note:
        return node.note
    behind = "" if node.has_accepted(status.seq) else f", still at deploy {node.seq}"
    paused = f"{node.paused}; " if node.paused else ""
    return f"{paused}reported {format_age(node.age or 0)} ago{behind}"
