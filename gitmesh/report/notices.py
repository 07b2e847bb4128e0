"""Selects the problems in node reports that operators are notified of, and builds the message.

Each cause is reported once, however many services it blocks. A wait is reported only if it is overdue.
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
"""A problem counts as resolved only after ten minutes, so a flapping problem sends one message."""
_MOST = 30
_LONGEST = 300
_CALL = re.compile(r"@(?=(?:all|channel|everyone|here)\b)", re.IGNORECASE)


class OpenProblems(Struct, frozen=True):
    """The ongoing problems that need attention, by a key that is stable while the problem lasts.

    A key starts with a node name, or with a word and a colon. Problems whose key starts with an entry of
    `unknown` cannot be assessed now and keep their previous state.
    """

    causes: Mapping[str, str]
    unknown: tuple[str, ...] = ()


def unreadable(why: str) -> OpenProblems:
    """Return the problem to report if the mesh's status cannot be read at all."""
    return OpenProblems({"status": why}, unknown=("",))


def problems_in(overview: Overview) -> OpenProblems:
    """Return the failures and upcoming expiries. Revoked nodes are skipped as intentional."""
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
    # A problem is not resolved if it became a wait, now has another cause, or its node is not reporting.
    hidden = [_key(each) for cause in overview.causes for each in (cause.condition, *cause.follow)]
    return OpenProblems(
        found, (*hidden, *(f"{node.node} " for node in status.nodes if node.note or node.silent))
    )


def _key(condition: Condition) -> str:
    """Return a condition's key. An assignment has one key, as its reason may change during an outage."""
    subject = condition.subject
    if condition.reason is Reason.EXPIRED:
        return "expired: "
    if "@" in subject:
        return f"{subject_node(subject)} failed {subject}"
    return f"{subject} {_WORDS.get(condition.reason, condition.reason)}"


_WORDS = {Reason.NODE_SILENT: "silent", Reason.AWAITS_PULL: "silent", Reason.DEPLOY_REFUSED: "alarm"}
"""A node that has not pulled is later found silent. The shared key prevents a second notification."""


def message(mesh: str, news: DueNotices) -> dict[str, Json]:
    """Return the webhook body: `text` for chat tools, and the notices as structured data."""
    lines = [
        *(each.text for each in news.new.values()),
        *(f"ongoing since {in_utc(each.since)}: {each.text}" for each in news.again.values()),
        *(f"resolved: {each.text}" for each in news.over.values()),
    ]
    lines = list(dict.fromkeys(lines))  # all stages of one expiry have the same text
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
    """Truncate a line and disable mentions and links, because node output reaches a trusted chat."""
    return _CALL.sub("@\u2060", safe(line[:_LONGEST]).replace("<", "‹").replace(">", "›"))


def _as_json(histories: Mapping[str, NoticeHistory]) -> list[Json]:
    return [{"cause": key, "text": safe(each.text), "since": each.since} for key, each in histories.items()]
