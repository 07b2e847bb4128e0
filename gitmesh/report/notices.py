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
from gitmesh.report.overview import Overview, describe_cause
from gitmesh.report.safe import safe
from gitmesh.report.wording import in_utc

_EXPIRES = "expires: "
NOTICE_TIMING = NoticeTiming(again=86400, over=600, once=_EXPIRES)
"""A problem counts as resolved only after ten minutes, so a flapping problem sends one message."""
_MAX_LINES = 30
_MAX_LINE_CHARS = 300
_GROUP_MENTION = re.compile(r"@(?=(?:all|channel|everyone|here)\b)", re.IGNORECASE)


class OpenProblems(Struct, frozen=True):
    """The ongoing problems that need attention, by a key that is stable while the problem lasts.

    A key starts with a node name, or with a word and a colon. Problems whose key starts with an entry of
    `unknown` cannot be assessed now and keep their previous state.
    """

    causes: Mapping[str, str]
    unknown: tuple[str, ...] = ()


def status_unavailable(why: str) -> OpenProblems:
    """Return the problem to report if the mesh's status cannot be read at all."""
    return OpenProblems({"status": why}, unknown=("",))


def problems_in(overview: Overview) -> OpenProblems:
    """Return the failures and upcoming expiries. Revoked nodes are skipped as intentional."""
    status = overview.status
    found = {
        f"{_EXPIRES}{each.what}, {stage // 86400} days": str(each)
        for each in status.expiries
        for stage in each.reached_stages(status.now)
    }
    for cause in overview.causes:
        if cause.condition.severity.needs_attention and cause.condition.reason is not Reason.NODE_REVOKED:
            key = _problem_key(cause.condition)
            found[key] = "; ".join(filter(None, (found.get(key), describe_cause(cause))))
    # A problem is not resolved if it became a wait, now has another cause, or its node is not reporting.
    hidden = [_problem_key(each) for cause in overview.causes for each in (cause.condition, *cause.follow)]
    return OpenProblems(
        found, (*hidden, *(f"{node.node} " for node in status.nodes if node.note or node.silent))
    )


def _problem_key(condition: Condition) -> str:
    """Return an ID that deduplicates notices. An assignment's ID omits the reason, which may change."""
    subject = condition.subject
    if condition.reason is Reason.EXPIRED:
        return "expired: "
    if "@" in subject:
        return f"{subject_node(subject)} failed {subject}"
    return f"{subject} {_KEY_WORDS.get(condition.reason, condition.reason)}"


_KEY_WORDS = {Reason.NODE_SILENT: "silent", Reason.AWAITS_PULL: "silent", Reason.DEPLOY_REFUSED: "alarm"}
"""A node that has not pulled is later found silent. The shared key prevents a second notification."""


def webhook_payload(mesh: str, news: DueNotices) -> dict[str, Json]:
    """Return the webhook body: `text` for chat tools, and the notices as structured data."""
    lines = [
        *(each.text for each in news.new.values()),
        *(f"ongoing since {in_utc(each.since)}: {each.text}" for each in news.again.values()),
        *(f"resolved: {each.text}" for each in news.over.values()),
    ]
    lines = list(dict.fromkeys(lines))  # all stages of one expiry have the same text
    more = [f"and {len(lines) - _MAX_LINES} more: gitmesh status"] if len(lines) > _MAX_LINES else []
    text = "\n".join([f"{mesh}:", *map(_escape_for_chat, lines[:_MAX_LINES]), *more])
    return {
        "v": 1,
        "mesh": mesh,
        "text": text,
        "new": _histories_json(news.new),
        "again": _histories_json(news.again),
        "over": _histories_json(news.over),
    }


def _escape_for_chat(line: str) -> str:
    """Truncate a line and disable mentions and links, because node output reaches a trusted chat."""
    return _GROUP_MENTION.sub("@\u2060", safe(line[:_MAX_LINE_CHARS]).replace("<", "‹").replace(">", "›"))


def _histories_json(histories: Mapping[str, NoticeHistory]) -> list[Json]:
    return [{"cause": key, "text": safe(each.text), "since": each.since} for key, each in histories.items()]
