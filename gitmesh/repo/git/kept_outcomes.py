"""The outcomes that the controller copies from reports into the deploy branch's commit messages (G6).

No node parses these lines, so a compromised node cannot use its report to break the deploy that revokes it.
"""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from gitmesh.repo.git.run import query_git

_LINE = re.compile(
    r"(?m)^Outcome: (\S+) ([0-9]{1,16})-([0-9]{1,16}) (\w+) ([0-9]{1,16})"
    r"(?: ([^\s=]+))?(?: secrets=([0-9]{1,16}))?$"
)


def outcome_line(id_: str, outcome: ConfigOutcome) -> str:
    reason = f" {outcome.reason}" if outcome.reason else ""
    secrets = "" if outcome.with_secrets is None else f" secrets={outcome.with_secrets}"
    return f"Outcome: {id_} {outcome.first}-{outcome.last} {outcome.result} {outcome.since}{reason}{secrets}"


def kept_outcomes(repo: Path, tip: str) -> dict[str, list[ConfigOutcome]]:
    """Return the outcomes by assignment, oldest first. Like past approvals, they are not verified."""
    log = query_git(repo, "log", "--first-parent", "--reverse", "--grep=^Outcome: ", "--format=%b", tip, "--")
    found: dict[str, list[ConfigOutcome]] = {}
    lines = _LINE.findall(log.stdout.decode(errors="replace"))
    for id_, first, last, result, since, reason, secrets in lines:
        with suppress(ValueError):  # a later release may have other results and reasons
            why = Reason(reason) if reason else None
            outcome = ConfigOutcome(int(first), int(last), ConfigResult(result), int(since), why)
            found.setdefault(id_, []).append(replace(outcome, with_secrets=int(secrets) if secrets else None))
    return found
