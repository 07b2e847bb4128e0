"""The application layer's errors, which carry a message, a suggested command and an exit code."""

from __future__ import annotations

import re
import sys
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager

_PRIVATE_KEY = (
    r"(?s)AGE-SECRET-KEY-1\w{20,}|(?:ed|x)25519-private:[\w+/=]+|gitmesh-enrol-[12]:[\w-]+:[\w+/=]+"
    r"|-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\Z)"
)


def hide_private_keys(text: str) -> str:
    """Redact private keys and tokens, which users sometimes pass instead of a file path (C10)."""
    return re.sub(_PRIVATE_KEY, "[private key or token hidden; pass the path of its file instead]", text)


def install_command(package: str) -> str:
    """Return the command that installs a package with the same name in Debian and Homebrew."""
    return f"{'brew' if sys.platform == 'darwin' else 'sudo apt-get'} install {package}"


class CommandError(Exception):
    """An expected failure. `command` is a shell command that may fix it."""

    exit_code = 1
    word = "error"

    def __init__(self, message: str, command: str | None = None) -> None:
        self.message = hide_private_keys(message)
        super().__init__(self.message)
        self.command = command and hide_private_keys(command)


class UsageError(CommandError):
    """An argument is invalid or names something that does not exist. Nothing was done."""

    exit_code = 2


class RefusedError(CommandError):
    """The mesh's rules forbid the change. Nothing was written."""

    exit_code = 3
    word = "refused"


class DeclinedError(CommandError):
    """The operator answered no. That is no fault, but a script must be able to tell it from success."""

    word = "cancelled"


class MeshNotFoundError(CommandError):
    """No mesh.yaml was found."""


class ConcurrentEditError(Exception):
    """A file changed after it was read. Nothing was written, so the edit can be retried."""


@contextmanager
def expected_errors(*passthrough: type[Exception]) -> Iterator[None]:
    """Convert repository, key and node state errors to CommandError.

    Errors of the `passthrough` types are raised again without the slow imports that the conversion needs.
    """
    try:
        yield
    except Exception as error:
        if isinstance(error, (CommandError, *passthrough)):
            raise
        # Imported late to keep startup fast.
        from gitmesh.host.node.home import DamagedStateError
        from gitmesh.repo.git.run import RepoError
        from gitmesh.trust.keys import InvalidKeyError

        if isinstance(error, RepoError):
            raise CommandError(error.message, error.command) from None
        if isinstance(error, InvalidKeyError):
            raise CommandError(error.message, error.fix) from None
        if isinstance(error, DamagedStateError):
            raise CommandError(f"{error}\n{error.fix}") from None
        raise


def did_you_mean(word: str, known: Sequence[str]) -> str:
    """Return a "did you mean" suffix with the closest match to `word`, or "" if none is close."""
    from gitmesh.core.model.wording import closest_match  # imported late to keep startup fast

    near = closest_match(word, known)
    return f"; did you mean `{near}`?" if near else ""


def not_found_error(message: str, refused: Collection[object], command: str | None = None) -> UsageError:
    """Return a UsageError for a missing object, suggesting `gitmesh check` if anything is `refused`."""
    if not refused:
        return UsageError(message, command)
    return UsageError(f"{message}\nthe mesh does not resolve, which may be the cause", "gitmesh check")


def unknown_name_error(kind: str, name: str, known: Iterable[str], refused: Collection[object]) -> UsageError:
    """Return a `not_found_error` for `name`, with the closest of the `known` names."""
    return not_found_error(f"unknown {kind} `{name}`{did_you_mean(name, list(known))}", refused)
