"""`gitmesh doctor`: everything that a pull needs, looked at one by one on a machine that may be half broken.

A check that can't be made is a finding like any other, and keeps none of the others from being made.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import StrEnum
from pathlib import Path

from msgspec import Struct

from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.node.installation import NotEnrolledError
from gitmesh.host.node.state import StateStore
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import InvalidKeyError

PATIENCE = 20
"""Seconds that one question to another program may take."""


class Verdict(StrEnum):
    """How it stands. What is doubtful keeps no pull from working."""

    OK = "ok"
    DOUBTFUL = "doubtful"
    WRONG = "wrong"


class Finding(Struct, frozen=True):
    """What was looked at, how it stands, and the command that mends it or shows more."""

    subject: str
    verdict: Verdict
    message: str
    command: str = ""


def ok(subject: str, message: str) -> Finding:
    """All is well."""
    return Finding(subject, Verdict.OK, message)


def doubtful(subject: str, message: str, command: str = "") -> Finding:
    """Pulls work, and something else may not."""
    return Finding(subject, Verdict.DOUBTFUL, message, command)


def wrong(subject: str, message: str, command: str = "") -> Finding:
    """This has to be mended."""
    return Finding(subject, Verdict.WRONG, message, command)


class ProgramOutput(Struct, frozen=True):
    """What another program said; `code` is None where it is not there or did not answer in time."""

    code: int | None
    out: str
    error: str = ""


class DoctorContext(Struct, frozen=True):
    """The node whose files are below `root`, at the time `now` in seconds."""

    root: Path
    now: int

    def accepted(self) -> Mapping[str, bytes]:
        """The documents it goes by; none before its first pull. Raises `DamagedStateError`, OSError."""
        with RootDir(self.root) as files:
            return StateStore(files).accepted() or {}

    def declaration(self) -> Declaration | None:
        """What it is to be; None where that is not known, which another check says."""
        try:
            blob = self.accepted().get("declaration.json")
            return None if blob is None else read_declaration(blob)
        except (DamagedStateError, OSError, VerificationError):
            return None


Check = Callable[[DoctorContext], Iterable[Finding]]


def examine(context: DoctorContext, checks: Mapping[str, Check]) -> Iterator[Finding]:
    """What each check finds, in order; `checks` are named for what they look at. What keeps several of them
    from being made is said once."""
    printed = set()
    for subject, check in checks.items():
        for finding in _made(subject, check, context):
            if finding.message not in printed:
                yield finding
            printed.add(finding.message)


def _made(subject: str, check: Check, context: DoctorContext) -> Iterator[Finding]:
    try:
        yield from check(context)
    except NotEnrolledError as why:
        yield wrong(subject, str(why), "gitmesh enrol NODE --origin URL --root-sha256 HEX")
    except InvalidKeyError as why:
        yield wrong(subject, why.message, why.fix or "")
    except DamagedStateError as why:
        yield wrong(subject, f"{why}; {why.way_out}")
    except RepoError as why:
        yield wrong(subject, why.message, why.command or "")
    except VerificationError as why:
        yield wrong(subject, str(why), "gitmesh pull")
    except PermissionError as why:
        yield doubtful(subject, f"{why.filename}: only the root user has access", "sudo gitmesh doctor")
    except OSError as why:
        yield wrong(subject, f"{why.filename or 'the machine'}: {why.strerror or why}")
    except Exception as why:  # whatever is broken here, the rest is still to be looked at
        yield wrong(subject, f"could not be checked: {type(why).__name__}: {why}")


def run_query(*arguments: str) -> ProgramOutput:
    """Run a program that only answers."""
    try:
        done = subprocess.run(
            arguments,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=PATIENCE,
            env={**os.environ, "LC_ALL": "C.UTF-8"},
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as why:
        return ProgramOutput(None, "", str(why))
    return ProgramOutput(done.returncode, done.stdout.strip(), done.stderr.strip())


def as_text(finding: Finding) -> list[str]:
    """A finding in a line, and its command in another."""
    line = f"{finding.verdict:<8}  {finding.subject}: {finding.message}"
    return [line, f"{'':<8}    try: {finding.command}"] if finding.command else [line]


def as_json(findings: Iterable[Finding]) -> str:
    """The same for programs: version 1 of schemas/doctor.json."""
    entries = [
        {
            "subject": each.subject,
            "state": str(each.verdict),
            "message": each.message,
            "command": each.command,
        }
        for each in findings
    ]
    return json.dumps(
        {"v": 1, "wrong": sum(each["state"] == Verdict.WRONG for each in entries), "findings": entries}
    )
