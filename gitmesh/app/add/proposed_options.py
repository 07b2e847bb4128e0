"""Remember the options with which this clone proposed a service, to tell a repetition from a correction.

The pull request's files cannot show that: they include answers to prompts, and encrypted secrets.
"""

from __future__ import annotations

import hashlib
import shlex
import time
from collections.abc import Collection, Mapping
from pathlib import Path

from msgspec import Struct

from gitmesh.app.workspace.local_git import git_output
from gitmesh.trust.secret import Secret


class ProposedOptions(Struct, frozen=True):
    """The `digest` of the options, and the operator's uncommitted files that moved to the branch."""

    digest: str = ""
    drafts: Collection[str] = ()


def digest_options(name: str, options: object, secrets: Mapping[str, Secret], file: Path | None) -> str:
    """Return a digest that is slow to guess secrets from. A pipe cannot be read twice, so never matches."""
    content = file and (file.read_bytes() if file.is_file() else time.time_ns())
    values = sorted((key, each.reveal()) for key, each in secrets.items())
    rounds = 600_000 if secrets or file else 1
    return hashlib.pbkdf2_hmac(
        "sha256", repr((options, values, content)).encode(), name.encode(), rounds
    ).hex()


def remember_options(folder: Path, branch: str, options: ProposedOptions) -> None:
    """Store the options in the local branch's configuration, which git deletes with the branch."""
    git_output(folder, "config", "--local", _key(branch), shlex.join((options.digest, *options.drafts)))


def proposed_options(folder: Path, branch: str) -> ProposedOptions:
    digest, *drafts = shlex.split(git_output(folder, "config", "--local", "--get", _key(branch)) or "''")
    return ProposedOptions(digest, drafts)


def _key(branch: str) -> str:
    return f"branch.{branch}.gitmeshOptions"
