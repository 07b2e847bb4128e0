"""The shared options with which a command that changes the mesh was called."""

from __future__ import annotations

from collections.abc import Mapping

import click
from msgspec import Struct, field

from gitmesh.app.errors import UsageError
from gitmesh.app.log import if_interrupted
from gitmesh.cli.output import prompts

META_KEY = "gitmesh.change_options"


class ChangeOptions(Struct):
    """The shared options of the running command, and what it has asked so far."""

    sync: bool | None = None
    pr: bool = False
    dry_run: bool = False
    yes: bool = False
    verbose: bool = False
    wait: int = 15
    form: str = "text"
    reviews: bool = False
    """Whether the command shows its plan and asks about it, instead of asking questions of its own."""
    is_patient: bool = False
    """Whether an editing command was given --wait, so that it also waits for nodes that SSH cannot reach."""
    has_concern: bool = False
    """Whether the command has left a confirmation to that question, which --sync then does not answer."""
    extra_json: dict[str, object] = field(default_factory=dict)
    """Further keys for the JSON result of a command that itself prints only text."""

    @property
    def is_pushing(self) -> bool:
        return bool(self.sync or self.pr) and not self.dry_run

    @property
    def plans_later(self) -> bool:
        """Whether the plan or the refusals follow the edit, so that the command prints neither itself."""
        return self.reviews or self.dry_run

    @property
    def can_ask(self) -> bool:
        return self.form == "text" and prompts.is_interactive()

    def needs_confirmation(self) -> bool:
        """Return whether the command must itself ask before a risky change."""
        self.has_concern = True
        return not (self.yes or self.plans_later)

    def refuse_immediate(self, action: str) -> None:
        """Refuse the options that would promise no effect, for an `action` that bypasses the repository."""
        self.refuse(dict.fromkeys(("--dry-run", "--no-sync"), f"{action} at once, without a commit"))
        if_interrupted("the command may already have taken effect; try: gitmesh status")

    def refuse(self, reasons: Mapping[str, str]) -> None:
        """Raise UsageError if any of the flags in `reasons` was passed."""
        given = {"--no-sync": self.sync is False, "--pr": self.pr, "--dry-run": self.dry_run}
        for flag, reason in reasons.items():
            if given[flag]:
                raise UsageError(f"{flag} cannot be used here: {reason}")


def change_options() -> ChangeOptions:
    """Return the options of the running command, or the defaults if it does not change the mesh."""
    context = click.get_current_context(silent=True)
    options: ChangeOptions = (context.meta if context else {}).get(META_KEY) or ChangeOptions()
    return options
