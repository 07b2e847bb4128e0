"""The public errors, and their conversion from internal errors."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from gitmesh.api.results import (
    Diagnostic,
    to_diagnostics,
)
from gitmesh.app import errors
from gitmesh.app.checks.plan import UnresolvedCommitError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.refusal import Refusal


class GitmeshError(Exception):
    """An operation failed. `command` is a shell command that may fix the problem."""

    def __init__(self, message: str, command: str | None = None) -> None:
        super().__init__(message)
        self.command = command


class InvalidArgumentError(GitmeshError):
    """A name is unknown or an argument has the wrong type or value."""


class ChangeRefusedError(GitmeshError):
    """The mesh does not resolve, or its rules forbid the edit. `refusals` may be empty."""

    def __init__(
        self, message: str, command: str | None = None, refusals: tuple[Diagnostic, ...] = ()
    ) -> None:
        super().__init__(message, command)
        self.refusals = refusals


class SaveConflictError(GitmeshError):
    """An edited file changed on disk after it was read. Nothing was written."""


@contextmanager
def public_errors() -> Iterator[None]:
    """Convert the application layer's errors to this module's."""
    try:
        with errors.expected_errors():
            yield
    except errors.UsageError as error:
        raise InvalidArgumentError(error.message, error.command) from None
    except errors.RefusedError as error:
        raise ChangeRefusedError(error.message, error.command) from None
    except errors.MeshNotFoundError as error:
        raise GitmeshError(error.message) from None  # its suggestion is a command-line option
    except errors.CommandError as error:
        raise GitmeshError(error.message, error.command) from None
    except errors.ConcurrentEditError as error:
        raise SaveConflictError(f"{error} changed after it was read; nothing was written") from None
    except UnresolvedCommitError as error:
        raise unresolved_error(f"the {error.side} of the plan", error.refusals, error.checkout) from None


def unresolved_error(subject: str, refusals: Iterable[Refusal], checkout: Checkout) -> ChangeRefusedError:
    """Return an error that lists and carries `refusals`."""
    diagnostics = to_diagnostics(refusals, checkout)
    lines = "".join(f"\n  {each}" for each in diagnostics)
    return ChangeRefusedError(f"{subject} does not resolve:{lines}", refusals=diagnostics)
