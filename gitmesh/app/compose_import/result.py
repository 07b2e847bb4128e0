"""The outcomes of an import."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.composefile.common.ledger import Disposition, Ledger
from gitmesh.composefile.reconcile.merge_edits import ComposeChange


class ImportResult(Struct, frozen=True, kw_only=True):
    """The files that an import wrote or would write, and the outcome of every Compose setting."""

    checkout: Checkout
    """The mesh before the import."""
    changes: dict[str, bytes | None]
    module: str
    project: str
    node: str | None
    ledger: Ledger
    differences: Sequence[ComposeChange]
    """The changes in the Compose files since the previous import."""
    edits: Sequence[str]
    """The other places in which the user's edits override the Compose files."""
    warnings: Sequence[str]
    dry_run: bool
    needs_confirmation: bool
    """Whether nothing was written because `differences` were not confirmed."""

    @property
    def is_new(self) -> bool:
        """Return whether the checkout does not contain this module yet."""
        return f"modules/{self.module}/module.yaml" not in self.checkout.files


class NothingImportedError(CommandError):
    """No module was written. `ledger` has the outcomes that are safe to show."""

    def __init__(self, message: str, ledger: Ledger, module: str = "") -> None:
        super().__init__(message)
        self.ledger = ledger
        self.module = module


def no_services_error(ledger: Ledger) -> NothingImportedError:
    """Return the error for an import without services. An empty module would obstruct the next attempt."""
    left_out = Ledger(dict.fromkeys(ledger.with_outcome(Disposition.LEFT)))
    return NothingImportedError("no service could be imported; nothing was written", left_out)
