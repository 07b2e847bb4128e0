"""The file of a public key, as people send it."""

from __future__ import annotations

from pathlib import Path

from gitmesh.app.errors import UsageError
from gitmesh.app.log import logger
from gitmesh.trust.keys import InvalidKeyError, raw_sign
from gitmesh.trust.people import canonical_key
from gitmesh.trust.sshsig import SshKey


def check_public(*texts: str) -> None:
    """Raise UsageError, without quoting it, where a private key was typed in the place of a public one."""
    if any("AGE-SECRET-KEY-" in each.upper() or "PRIVATE KEY" in each for each in texts):
        raise UsageError(
            "this is a private key, and it is now in your shell history\npass the public key instead",
            "age-keygen -y FILE",
        )


def key_text(path: Path, *, only: bool = False) -> str:
    """What the file says. That it holds more keys than its first is said, or refused where that is to be the
    `only` one. Raises UsageError."""
    try:
        text = path.read_text("utf-8-sig").strip()
    except OSError as wrong:
        raise UsageError(f"{path}: {wrong.strerror}") from None
    except UnicodeDecodeError:
        raise UsageError(f"{path}: not UTF-8 text\nif the file is a public key, save it as UTF-8") from None
    count = len({key for line in text.splitlines() if (key := canonical_key(line.strip()))})
    if count > 1:
        if only:
            raise UsageError(
                f"{path} contains {count} keys\n"
                "pass each intended key as a quoted argument instead of the file"
            )
        logger.warning("%s contains %d keys; using only the first", path, count)
    return text


def read_public_key(path: Path, *, only: bool = False) -> str:
    """The first public key in a file, or its `only` one: a person's, or what `gitmesh trust key` printed.
    Raises UsageError."""
    text = key_text(path, only=only)
    try:
        if text.startswith("ed25519:"):
            raw_sign(text)
            return text
        return str(SshKey.parse(text))
    except InvalidKeyError as wrong:
        raise UsageError(f"{path}: {wrong.message}", wrong.fix) from None
