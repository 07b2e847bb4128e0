"""How a command fails: a message, the command that may mend it, and an exit code."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager

_PRIVATE_KEY = (
    r"(?s)AGE-SECRET-KEY-1\w{20,}|(?:ed|x)25519-private:[\w+/=]+|gitmesh-enrol-1:[\w-]+:[\w+/=]+"
    r"|-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\Z)"
)


def hide_private_keys(text: str) -> str:
    """An error repeats what was typed, and people type a private key in the place of its file (C10)."""
    return re.sub(_PRIVATE_KEY, "[private key or token hidden; pass the path of its file instead]", text)


class CommandError(Exception):
    """What a person has to know and a program ends for: `message`, and the command that may mend it."""

    exit_code = 1
    word = "error"

    def __init__(self, message: str, command: str | None = None) -> None:
        self.message = hide_private_keys(message)
        super().__init__(self.message)
        self.command = command and hide_private_keys(command)


class UsageError(CommandError):
    """A command that was called with what is not there; nothing was done."""

    exit_code = 2


class RefusedError(CommandError):
    """What the mesh's rules forbid; nothing was written."""

    exit_code = 3
    word = "refused"


class MeshNotFoundError(CommandError):
    """No mesh.yaml was found."""


class ConcurrentEditError(Exception):
    """Somebody else changed a file that was to be edited. Nothing was written, and it begins anew."""


@contextmanager
def expected_errors() -> Iterator[None]:
    """Inside, an error that names its own way out is a CommandError. Every command runs inside."""
    try:
        yield
    except CommandError:
        raise
    except Exception as wrong:
        # Here, since importing them would slow every command that needs none.
        from gitmesh.host.node.home import DamagedStateError
        from gitmesh.repo.git.run import RepoError
        from gitmesh.trust.keys import InvalidKeyError

        if isinstance(wrong, RepoError):
            raise CommandError(wrong.message, wrong.command) from None
        if isinstance(wrong, InvalidKeyError):
            raise CommandError(wrong.message, wrong.fix) from None
        if isinstance(wrong, DamagedStateError):
            raise CommandError(f"{wrong}\n{wrong.way_out}") from None
        raise


def did_you_mean(word: str, known: Sequence[str]) -> str:
    """What `word` may have been meant to be, as the end of a message; empty where nothing is near."""
    from gitmesh.core.model.wording import nearest  # here, since a command's start loads only click

    near = nearest(word, known)
    return f"; did you mean `{near}`?" if near else ""


def not_found_error(message: str, refused: Collection[object], command: str | None = None) -> UsageError:
    """That something is not there, as `message` says. Where files or requirements of the mesh are `refused`,
    it may hang on them, and the first thing to do is to mend these."""
    if not refused:
        return UsageError(message, command)
    return UsageError(f"{message}\nthe mesh does not resolve, which may be the cause", "gitmesh check")


def unknown_name_error(kind: str, name: str, known: Iterable[str], refused: Collection[object]) -> UsageError:
    """The same where no `kind` of thing among the `known` is called `name`."""
    return not_found_error(f"unknown {kind} `{name}`{did_you_mean(name, list(known))}", refused)
