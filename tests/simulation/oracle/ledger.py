"""The checks, how often each has applied, and their violations."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from tests.simulation.oracle.intent import Main
from tests.simulation.oracle.truth import Truth


class Check(StrEnum):
    """Each value names a rule. The function that applies it states the rule."""

    NO_TRACEBACK = "no-traceback"
    EDIT = "edit"
    COMMAND_SUCCESS = "command-success"
    COMMAND_FAILURE = "command-failure"
    COMMAND_FACTS = "command-facts"
    RESTART = "restart"
    GREEN_COMMENT = "green-comment"
    RED_COMMENT = "red-comment"
    SUPERSEDED_COMMENT = "superseded-comment"
    COMMENT_FACTS = "comment-facts"
    STATUS_HEALTHY = "status-healthy"
    STATUS_FACTS = "status-facts"
    STATUS_FAILURE = "status-failure"
    HISTORY_OUTCOME = "history-outcome"
    HISTORY_COMPLETE = "history-complete"
    PLAN = "plan"
    PLANNED_START = "planned-start"
    PAUSE = "pause"
    ROLLOUT = "rollout"
    ROLLBACK = "rollback"
    ROLLBACK_REFUSAL = "rollback-refusal"
    ADVICE_SYNTAX = "advice-syntax"
    ERROR_ADVICE = "error-advice"
    STATUS_ADVICE = "status-advice"
    REVERT_ADVICE = "revert-advice"
    CONVERGENCE = "convergence"


class Falsehood(NamedTuple):
    """`kind` is one of a few words that tell faults apart, and `detail` is for the reader."""

    kind: str
    detail: str


@dataclass(frozen=True)
class Violation:
    check: Check
    kind: str
    detail: str

    @property
    def name(self) -> str:
        """Return what stays the same while a schedule shrinks."""
        return f"{self.check}.{self.kind}"

    def __str__(self) -> str:
        return f"{self.name}: {self.detail}"


@dataclass
class Ledger:
    """Everything that the checks know about one history."""

    truth: Truth
    main: Main
    applied: Counter[Check] = field(default_factory=Counter)
    violations: list[Violation] = field(default_factory=list)
    confirmed: dict[int, int] = field(default_factory=dict)
    """For each commit that a comment has called good, the number of main's tip at that time."""

    def judge(self, check: Check, claim: str, falsehoods: Iterable[Falsehood]) -> None:
        """Record that `check` has applied to a claim, and what is false about it."""
        self.applied[check] += 1
        for kind, detail in falsehoods:
            if (violation := Violation(check, kind, f"{claim}, but {detail}")) not in self.violations:
                self.violations.append(violation)
