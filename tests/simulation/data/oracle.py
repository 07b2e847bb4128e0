"""What the applications have read and written, what gitmesh has announced, and the checks between them.

This module imports nothing from gitmesh. A write is identified by its second, and no command or upload
shares a second with a write.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from tests.simulation.oracle.ledger import Falsehood, Violation

Writes = frozenset[int]


class DataCheck(StrEnum):
    LOSS = "loss"
    RESTORE = "restore"
    WRITERS = "writers"
    REPAIR = "repair"
    NEXT_COMMAND = "next-command"


class Part(NamedTuple):
    """A service's `database` or `files`."""

    service: str
    name: str

    def __str__(self) -> str:
        return f"{self.service}.{self.name}"


@dataclass
class Content:
    """What a part may have held from `since` to `until`. Periods overlap around a replacement."""

    writes: Writes
    since: float
    read: int
    """The second at which an application first saw it."""
    until: float = math.inf


def _first_contents() -> list[Content]:
    """Every part has the write 0 before its first backup."""
    return [Content(Writes({0}), 0, 0)]


@dataclass
class Return:
    """A command that began at `requested` has announced that `part` returns to `time`, or starts empty.

    A restore `is_exact`. The repair of a lost node may keep later writes.
    """

    part: Part
    requested: int
    time: int | None
    is_exact: bool
    is_used: bool = False
    is_seen: bool = False
    """Whether the part has had this content since, even without a change."""


class Risk(NamedTuple):
    """Status has said that a part can lose only the writes after `safe_until`. It then had `writes`."""

    part: Part
    safe_until: int
    writes: Writes


@dataclass
class DataLedger:
    """Call `review` once the running command's announcements are known."""

    applied: Counter[DataCheck] = field(default_factory=Counter)
    violations: list[Violation] = field(default_factory=list)
    returns: list[Return] = field(default_factory=list)
    _contents: dict[Part, list[Content]] = field(default_factory=lambda: defaultdict(_first_contents))
    _last_read: dict[Part, int] = field(default_factory=dict)
    _unreviewed: list[tuple[Part, int, Writes, Writes]] = field(default_factory=list)

    def judge(self, check: DataCheck, claim: str, falsehoods: Iterable[Falsehood]) -> None:
        self.applied[check] += 1
        for kind, detail in falsehoods:
            if (violation := Violation(check, kind, f"{claim}, but {detail}")) not in self.violations:
                self.violations.append(violation)

    # --- What really happens ---

    def current(self, part: Part) -> Writes:
        return self._contents[part][-1].writes

    def use(self, part: Part, now: int, found: Mapping[str, Writes], *, may_share: bool = False) -> None:
        """Record what each copy of the application has `found`, before its acknowledged write at `now`.

        Copies that `may_share` a database must still write to the same one, and so see each other's write.
        """
        if not found:
            return
        before, (writes, *others) = self.current(part), found.values()
        is_one = all(may_share and each == writes | {now} for each in others)
        several = [Falsehood("two", f"{' and '.join(found)} wrote to it")] * (not is_one)
        self.judge(DataCheck.WRITERS, f"{part} has one writer", several)
        self._unreviewed.append((part, now, before, writes))
        if writes != before:
            self._begin(part, Content(writes, self._last_read.get(part, 0) + 1, now))
        self._begin(part, Content(writes | {now}, now, now))
        self._last_read[part] = now

    def _begin(self, part: Part, content: Content) -> None:
        self._contents[part][-1].until = content.read - 1
        self._contents[part].append(content)

    # --- Checks ---

    def review(self) -> None:
        """Data changes only by writes, and in the ways that commands have announced."""
        for part, now, before, found in self._unreviewed:
            waiting = [each for each in self.returns if each.part == part and each.requested < now]
            waiting = [each for each in waiting if not each.is_used]
            matching = [each for each in waiting if found in self._outcomes(each, now)]
            for each in matching:
                each.is_seen = True
            if found == before:
                continue
            cause = matching[0] if matching else waiting[-1] if waiting else None
            self._judge_replacement(part, cause, [] if matching else [_difference(before, found)])
            if cause:
                cause.is_used = cause.is_seen = True
        self._unreviewed.clear()

    def _outcomes(self, announced: Return, now: int) -> set[Writes]:
        if announced.time is None:
            return {Writes()}
        first, last = announced.time, announced.time if announced.is_exact else now
        earlier = (each for each in self._contents[announced.part] if each.read < now)
        return {each.writes for each in earlier if each.since <= last and first <= each.until}

    def _judge_replacement(self, part: Part, cause: Return | None, differences: list[str]) -> None:
        if cause is None:
            check, kind, claim = DataCheck.LOSS, "unannounced", f"no command has announced a change of {part}"
        elif cause.is_exact:
            check, kind, claim = DataCheck.RESTORE, "wrong-rows", f"{part} was to return to {cause.time}"
        else:
            check, kind, claim = DataCheck.LOSS, "beyond-plan", f"{part} was to keep all until {cause.time}"
        self.judge(check, claim, (Falsehood(kind, each) for each in differences))

    def judge_restored(self, restores: Iterable[Return], kind: str, claim: str) -> None:
        """A restore that was accepted takes effect."""
        self.review()
        for each in restores:
            missing = [Falsehood(kind, f"{each.part} has not returned to {each.time}")] * (not each.is_seen)
            self.judge(DataCheck.RESTORE, claim, missing)

    def judge_risks(self, risks: Iterable[Risk], offered: Mapping[Part, int]) -> None:
        """After a repair, a part has the writes that status called safe, or the plan has `offered` them."""
        for part, safe_until, writes in risks:
            lost = {each for each in writes - self.current(part) if offered.get(part, 0) < each <= safe_until}
            beyond = [Falsehood("beyond-status", f"it lost {describe(lost)}")] * bool(lost)
            self.judge(DataCheck.LOSS, f"status said that {part} was safe until {safe_until}", beyond)

    def judge_next_command(self, after: str, refusals: Collection[str]) -> None:
        """A finished move or repair is in no command's way. `refusals` are the next one's codes."""
        refused = [Falsehood("refused", "the next command waits for it")] * ("transfer-pending" in refusals)
        refused += [Falsehood("old-copy", "its own old copy blocks a move")] * ("orphan-found" in refusals)
        self.judge(DataCheck.NEXT_COMMAND, f"{after} has reported success", refused)

    def judge_services(self, parts: Collection[Part], now: int, problems: Iterable[str]) -> None:
        """After the printed commands, all `parts` have taken the write of `now`, and status agrees."""
        down = [Falsehood("down", f"{each} is down") for each in parts if self._last_read.get(each) != now]
        reported = [Falsehood("unhealthy", f"status says: {each}") for each in problems]
        self.judge(DataCheck.REPAIR, "the operator has run every printed command", [*down, *reported])


def _difference(before: Writes, found: Writes) -> str:
    return f"it lost {describe(before - found)}, and gained {describe(found - before)}"


def describe(writes: Collection[int]) -> str:
    return f"{len(writes)} writes from {min(writes)} to {max(writes)}" if writes else "nothing"
