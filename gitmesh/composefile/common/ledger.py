"""The record of what happened to every Compose setting, so that none is dropped silently."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import Enum, StrEnum, auto
from shlex import quote
from typing import Literal

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.composefile.common.value import ComposeLine, ComposeProblem


def plaintext_warning(module: str, files: Iterable[str]) -> str:
    """Return the reminder to review the written `files`, since secret detection can miss values."""
    return (
        "values that were not recognised as secrets are written in plain text; before you commit, review "
        f"{', '.join(files)} in modules/{module}"
    )


class UnsupportedValueError(Exception):
    """A Compose value that a module cannot express."""


class Disposition(StrEnum):
    """The outcome of a setting. Each value is a heading in the command's output."""

    TAKEN = "imported"
    ASKS = "needs review"
    LEFT = "left out"


class Topic(Enum):
    """Identifies the entries that other code looks for."""

    ROUTE = auto()
    INVALID_PORT = auto()
    NEEDS_SHELL = auto()
    LOST_HOSTNAME = auto()
    DOCKER_ONLY = auto()
    NEWLY_PUBLIC = auto()
    GENERATED_SECRET = auto()
    LIKELY_SETTING = auto()
    UNCHANGED_VARIABLE = auto()
    UNSET_VARIABLE = auto()


class ImportAnswer(Struct, frozen=True):
    """A `gitmesh assign` option or `hand` command that answers a question. The user picks a None `value`."""

    action: Literal["use", "set", "place", "grant", "hand"]
    name: str
    value: str | None = None

    @property
    def requirement(self) -> str:
        """Return the requirement that `name` refers to, as in `web.name` or `device:gpu`."""
        return self.name.rpartition(":")[2].partition(".")[0]

    def __str__(self) -> str:
        if self.action == "hand":
            return f"gitmesh hand MODULE@NODE.{self.name}"
        if self.action in ("use", "grant"):
            return f"--{self.action} {self.name}"
        placeholder = "PATH" if self.action == "place" else "NAME" if self.name.endswith(".name") else "VALUE"
        return f"--{self.action} {quote(f'{self.name}={self.value or placeholder}')}"


class DraftedAs(Struct, frozen=True, kw_only=True):
    """The parts of the module that implement a setting. A repeated import checks that they survive."""

    reads: tuple[str, ...] = ()
    """Names of requirements."""
    keys: tuple[tuple[str, ...], ...] = ()
    """Key paths in the container, such as `("limits", "memory")`."""
    target: str = ""
    """The path of a mount or file inside the container."""
    copy: str = ""
    """The name of a file that is copied into the module's folder."""


_NOTHING = DraftedAs()


class LedgerEntry(Struct, frozen=True):
    """The outcome for one key of a compose file; `about` is its path, such as `web.ports`.

    `message` and `command` are only displayed. Code reads `topic`, `answers` and `drafted`.
    """

    outcome: Disposition
    at: ComposeLine
    about: str
    message: str
    command: str | None = None
    topic: Topic | None = None
    answers: tuple[ImportAnswer, ...] = ()
    drafted: DraftedAs = _NOTHING


class Ledger(Struct):
    """An ordered set of ledger entries."""

    entries: dict[LedgerEntry, None] = field(default_factory=dict)

    def imported(
        self,
        at: ComposeLine,
        about: str,
        message: str,
        drafted: DraftedAs = _NOTHING,
        *,
        topic: Topic | None = None,
    ) -> None:
        """Record a setting that the module implements or does not need."""
        self.entries[LedgerEntry(Disposition.TAKEN, at, about, message, topic=topic, drafted=drafted)] = None

    def ask(
        self,
        at: ComposeLine,
        about: str,
        message: str,
        command: str | None = None,
        *,
        topic: Topic | None = None,
    ) -> None:
        """Record a question for the user."""
        self.entries[LedgerEntry(Disposition.ASKS, at, about, message, command, topic=topic)] = None

    def ask_for(
        self, at: ComposeLine, about: str, message: str, *answers: ImportAnswer, topic: Topic | None = None
    ) -> None:
        """Record a question that is settled once the mesh contains the `answers`."""
        command = " ".join(map(str, answers)) or None
        self.entries[
            LedgerEntry(Disposition.ASKS, at, about, message, command, topic=topic, answers=answers)
        ] = None

    def left_out(self, at: ComposeLine, about: str, message: str, *, topic: Topic | None = None) -> None:
        """Record a setting that is not imported, so the service may behave differently."""
        self.entries[LedgerEntry(Disposition.LEFT, at, about, message, topic=topic)] = None

    def record_problems(self, problems: Iterable[ComposeProblem]) -> None:
        """Record each unreadable setting as left out."""
        for each in problems:
            self.left_out(each.at, "", f"{each.message}; {each.fix}" if each.fix else each.message)

    def map_text(self, by: Callable[[str], str]) -> Ledger:
        """Return a copy with `by` applied to all displayed text."""
        entries = (
            replace(e, about=by(e.about), message=by(e.message), command=e.command and by(e.command))
            for e in self.entries
        )
        return Ledger(dict.fromkeys(entries))

    def with_outcome(self, outcome: Disposition) -> list[LedgerEntry]:
        """Return the entries with `outcome`, sorted by file and line."""
        found = [each for each in self.entries if each.outcome is outcome]
        return sorted(found, key=lambda each: (each.at.file, each.at.line))
