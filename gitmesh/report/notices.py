"""What people are told of without asking: causes from the nodes' own reports, and the message that says them.

One cause is one message, however many wait for it: waiting is none, unless it is overdue.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from msgspec import Struct

from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.notices import DueNotices, NoticeHistory, NoticeTiming
from gitmesh.report.causes import subject_node
from gitmesh.report.overview import Overview, sentence
from gitmesh.report.safe import safe
from gitmesh.report.wording import in_utc

_EXPIRES = "expires: "
PACE = NoticeTiming(again=86400, over=600, once=_EXPIRES)
"""Over only after ten minutes, so that what comes and goes is one message."""
_MOST = 30
"""So many lines of one message; the others are counted."""
_LONGEST = 300
_CALL = re.compile(r"@(?=(?:all|channel|everyone|here)\b)", re.IGNORECASE)


class OpenProblems(Struct, frozen=True):
    """What stands that somebody has to look into, by a key that stays the same while it does.

    Each key begins with its node's name, or with a word and a colon. Of what begins with one of `unknown`
    nothing is known now: what was told of it stands.
    """

    causes: Mapping[str, str]
    unknown: tuple[str, ...] = ()


def unreadable(why: str) -> OpenProblems:
    """Where the mesh's status can't be had at all."""
    return OpenProblems({"status": why}, unknown=("",))


def problems_in(overview: Overview) -> OpenProblems:
    """The causes in a status. A revoked node is none: whoever revoked it knows."""
    status = overview.status
    found = {
        f"{_EXPIRES}{each.what}, {stage // 86400} days": str(each)
        for each in status.expiries
        for stage in each.reached(status.now)
    }
    for cause in overview.causes:
        if cause.condition.severity.wrong and cause.condition.reason is not Reason.NODE_REVOKED:
            key = _key(cause.condition)
            found[key] = "; ".join(filter(None, (found.get(key), sentence(cause))))
    # What only waits now, follows from another cause, or stands on a node that says nothing, is not over.
    hidden = [_key(each) for cause in overview.causes for each in (cause.condition, *cause.follow)]
    return OpenProblems(
        found, (*hidden, *(f"{node.node} " for node in status.nodes if node.note or node.silent))
    )


def _key(condition: Condition) -> str:
    """One for an assignment, whose reason may change while it does not work."""
    subject = condition.subject
    if condition.reason is Reason.EXPIRED:
        return "expired: "
    if "@" in subject:
        return f"{subject_node(subject)} failed {subject}"
    return f"{subject} {_WORDS.get(condition.reason, condition.reason)}"


_WORDS = {Reason.NODE_SILENT: "silent", Reason.AWAITS_PULL: "silent", Reason.DEPLOY_REFUSED: "alarm"}
"""A node that has not pulled is found silent later, and is told of once."""


def message(mesh: str, news: DueNotices) -> dict[str, Json]:
    """What a webhook is sent: `text` for a chat, and the same for programs."""
    lines = [
        *(each.text for each in news.new.values()),
        *(f"ongoing since {in_utc(each.since)}: {each.text}" for each in news.again.values()),
        *(f"resolved: {each.text}" for each in news.over.values()),
    ]
    lines = list(dict.fromkeys(lines))  # all that is told of one thing that expires says the same
    more = [f"and {len(lines) - _MOST} more: gitmesh status"] if len(lines) > _MOST else []
    text = "\n".join([f"{mesh}:", *map(_quiet, lines[:_MOST]), *more])
    return {
        "v": 1,
        "mesh": mesh,
        "text": text,
        "new": _as_json(news.new),
        "again": _as_json(news.again),
        "over": _as_json(news.over),
    }


def _quiet(line: str) -> str:
    """What a node says calls nobody and links nowhere: its words end in a chat that people trust."""
    return _CALL.sub("@\u2060", safe(line[:_LONGEST]).replace("<", "‹").replace(">", "›"))


def _as_json(histories: Mapping[str, NoticeHistory]) -> list[Json]:
    return [{"cause": key, "text": safe(each.text), "since": each.since} for key, each in histories.items()]
