"""Run the checks of `gitmesh doctor` on a node that may be partly broken.

A check that raises an error becomes a finding and does not stop the other checks.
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

QUERY_TIMEOUT_SECONDS = 20


class Verdict(StrEnum):
    """The severity of a finding. `DOUBTFUL` does not prevent pulls."""

    OK = "ok"
    DOUBTFUL = "doubtful"
    WRONG = "wrong"


class Finding(Struct, frozen=True):
    """The result of a check, with a command that fixes the problem or shows details."""

    subject: str
    verdict: Verdict
    message: str
    command: str = ""


def ok(subject: str, message: str) -> Finding:
    return Finding(subject, Verdict.OK, message)


def warning_finding(subject: str, message: str, command: str = "") -> Finding:
    """Return a warning about a problem that does not prevent pulls."""
    return Finding(subject, Verdict.DOUBTFUL, message, command)


def problem_finding(subject: str, message: str, command: str = "") -> Finding:
    return Finding(subject, Verdict.WRONG, message, command)


class ProgramOutput(Struct, frozen=True):
    """A program's output. `code` is None if the program is missing or timed out."""

    code: int | None
    out: str
    error: str = ""


class DoctorContext(Struct, frozen=True):
    """The root directory of the node to check, and the current time in seconds."""

    root: Path
    now: int

    def accepted(self) -> Mapping[str, bytes]:
        """Return the accepted documents, if any. Raises `DamagedStateError` and OSError."""
        with RootDir(self.root) as files:
            return StateStore(files).accepted() or {}

    def declaration(self) -> Declaration | None:
        """Return the accepted declaration, or None if unavailable (another check reports that)."""
        try:
            files = self.accepted()
            return read_declaration(files["declaration.json"], files) if files else None
        except (DamagedStateError, OSError, VerificationError):
            return None


Check = Callable[[DoctorContext], Iterable[Finding]]


def examine(context: DoctorContext, checks: Mapping[str, Check]) -> Iterator[Finding]:
    """Run `checks`, which are keyed by subject, and yield their findings without repeating a message."""
    printed = set()
    for subject, check in checks.items():
        for finding in _run_check(subject, check, context):
            if finding.message not in printed:
                yield finding
            printed.add(finding.message)


def _run_check(subject: str, check: Check, context: DoctorContext) -> Iterator[Finding]:
    """Yield the check's findings, converting any exception to a finding."""
    try:
        yield from check(context)
    except NotEnrolledError as why:
        yield problem_finding(subject, str(why), "gitmesh enrol NODE --origin URL --root-sha256 HEX")
    except InvalidKeyError as why:
        yield problem_finding(subject, why.message, why.fix or "")
    except DamagedStateError as why:
        yield problem_finding(subject, f"{why}; {why.fix}")
    except RepoError as why:
        yield problem_finding(subject, why.message, why.command or "")
    except VerificationError as why:
        yield problem_finding(subject, str(why), "gitmesh pull")
    except PermissionError as why:
        yield warning_finding(
            subject, f"{why.filename}: only the root user has access", "sudo gitmesh doctor"
        )
    except OSError as why:
        yield problem_finding(subject, f"{why.filename or 'the machine'}: {why.strerror or why}")
    except Exception as why:  # the remaining checks must still run
        yield problem_finding(subject, f"could not be checked: {type(why).__name__}: {why}")


def run_query(*arguments: str) -> ProgramOutput:
    """Run a read-only command with a timeout and capture its output."""
    try:
        done = subprocess.run(
            arguments,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=QUERY_TIMEOUT_SECONDS,
            env={**os.environ, "LC_ALL": "C.UTF-8"},
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as why:
        return ProgramOutput(None, "", str(why))
    return ProgramOutput(done.returncode, done.stdout.strip(), done.stderr.strip())


def as_text(finding: Finding) -> list[str]:
    """Format a finding as one line, plus a second line for its command."""
    line = f"{finding.verdict:<8}  {finding.subject}: {finding.message}"
    return [line, f"{'':<8}    try: {finding.command}"] if finding.command else [line]


def as_json(findings: Iterable[Finding]) -> str:
    """Format findings as version 1 of schemas/doctor.json."""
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
