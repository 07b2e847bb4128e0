"""Read and validate the public key files that operators pass to commands."""

from __future__ import annotations

from pathlib import Path

from gitmesh.app.errors import UsageError
from gitmesh.app.log import warn
from gitmesh.app.workspace.input_text import decode_input
from gitmesh.trust.keys import InvalidKeyError, raw_signing_key
from gitmesh.trust.people import canonical_key
from gitmesh.trust.sshsig import SshKey


def check_no_private_keys(*texts: str) -> None:
    """Raise UsageError, without quoting the key, if any of `texts` contains a private key."""
    if any("AGE-SECRET-KEY-" in each.upper() or "PRIVATE KEY" in each for each in texts):
        raise UsageError(
            "this is a private key, and it is now in your shell history\npass the public key instead",
            "age-keygen -y FILE",
        )


def read_key_text(path: Path, *, only: bool = False) -> str:
    """Return a key file's text. If it has several keys, warn, or with `only` raise UsageError."""
    try:
        text = decode_input(path.read_bytes(), path).strip()
    except OSError as error:
        raise UsageError(f"{path}: {error.strerror}") from None
    count = len({key for line in text.splitlines() if (key := canonical_key(line.strip()))})
    if count > 1:
        if only:
            raise UsageError(
                f"{path} contains {count} keys\n"
                "pass each intended key as a quoted argument instead of the file"
            )
        warn(f"{path} contains {count} keys; using only the first")
    return text


def read_public_key(path: Path, *, only: bool = False) -> str:
    """Return the first key in an OpenSSH public key file or in saved `gitmesh trust key` output.

    Raise UsageError if the file is invalid or, with `only`, contains several keys.
    """
    text = read_key_text(path, only=only)
    try:
        if text.startswith("ed25519:"):
            raw_signing_key(text)
            return text
        return str(SshKey.parse(text))
    except InvalidKeyError as error:
        raise UsageError(f"{path}: {error.message}", error.fix) from None
