"""What people are told of without asking: causes from the nodes' own reports, and the message that says them.

One cause is one message, however many wait for it: waiting is none (T35), and a machine that is dead is known
by its silence.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass

from gitmesh.core.model import Json
from gitmesh.core.notices import News, Pace, Told
from gitmesh.report.safe import safe
from gitmesh.report.status import FAILED, FAILED_NOTE, MeshStatus, NodeStatus, in_utc

SILENT = 3 * 3600
"""Seconds without a report: a node says something at least once an hour."""
_EXPIRES = "expires: "
PACE = Pace(again=86400, over=600, once=_EXPIRES)
_MOST = 30
"""So many lines of one message; the others are counted."""
_LONGEST = 300
_CALL = re.compile(r"@(?=(?:all|channel|everyone|here)\b)", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Seen:
    """What stands that somebody has to look into, by a key that stays the same while it does.

    Each key begins with its node's name, or with a word and a colon. Of what begins with one of `unknown`
    nothing is known now: what was told of it stands.
    """

    causes: Mapping[str, str]
    unknown: tuple[str, ...] = ()


def unreadable(why: str) -> Seen:
    """Where the mesh's status can't be had at all."""
    return Seen({"status": why}, unknown=("",))


def seen_in(status: MeshStatus, revoked: Container[str] = ()) -> Seen:
    """The causes in a status; a revoked node owes nobody a report."""
    nodes = [node for node in status.nodes if node.node not in revoked]
    found = {
        f"{_EXPIRES}{each.what}, {stage // 86400} days": str(each)
        for each in status.expiries
        for stage in each.reached(status.now)
    }
    if status.stale:
        found["expired: "] = status.stale
    for node in nodes:
        found |= {f"{node.node} {key}": f"{node.node}: {text}" for key, text in _of_node(node)}
    return Seen(found, tuple(f"{node.node} " for node in nodes if node.note))


def _of_node(node: NodeStatus) -> Iterator[tuple[str, str]]:
    if node.alarm:
        yield "alarm", node.alarm
    if node.age is not None and node.age >= SILENT:
        yield "silent", f"no report for {node.age // 3600} h"
    for assignment, state in node.assignments.items():
        if state == FAILED:
            yield (
                f"failed {assignment}",
                f"{assignment}: {'; '.join(node.why.get(assignment, ())) or 'failed'}",
            )
    for note in node.notes:
        subject, failed, why = note.partition(FAILED_NOTE)
        if failed:
            yield f"failed {subject}", f"{subject}: {why}"


def message(mesh: str, news: News) -> dict[str, Json]:
    """What a webhook is sent: `text` for a chat, and the same for programs."""
    lines = [
        *(each.text for each in news.new.values()),
        *(f"still, since {in_utc(each.since)}: {each.text}" for each in news.again.values()),
        *(f"over: {each.text}" for each in news.over.values()),
    ]
    lines = list(dict.fromkeys(lines))  # all that is told of one thing that expires says the same
    more = [f"and {len(lines) - _MOST} more: gitmesh status"] if len(lines) > _MOST else []
    text = "\n".join([f"{mesh}:", *map(_quiet, lines[:_MOST]), *more])
    return {
        "v": 1,
        "mesh": mesh,
        "text": text,
        "new": _said(news.new),
        "again": _said(news.again),
        "over": _said(news.over),
    }


def _quiet(line: str) -> str:
    """What a node says calls nobody and links nowhere: its words end in a chat that people trust."""
    return _CALL.sub("@\u2060", safe(line[:_LONGEST]).replace("<", "‹").replace(">", "›"))


def _said(told: Mapping[str, Told]) -> list[Json]:
    return [{"cause": key, "text": safe(each.text), "since": each.since} for key, each in told.items()]
