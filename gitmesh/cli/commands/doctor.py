"""`gitmesh doctor`: diagnose problems that prevent this node from pulling."""

from __future__ import annotations

import sys
import time
from pathlib import Path

import click

from gitmesh.app.errors import CommandError
from gitmesh.cli.node_options import root_option
from gitmesh.cli.options import format_option


@click.command(epilog="Example: gitmesh doctor --format json")
@root_option
@format_option
def doctor(root: Path, form: str) -> None:
    """Diagnose problems on this node and suggest fixes.

    Checks everything that a pull needs, and changes nothing. If --root is not /, only the node's own files
    and remotes are checked.

    Exits with 1 if a check fails. A `doubtful` result does not prevent pulls or change the exit code.
    """
    try:
        from gitmesh.host.doctor import machine_checks, node_checks
        from gitmesh.host.doctor.examine import DoctorContext, Verdict, as_json, as_text, examine
    except ImportError as broken:
        raise CommandError(
            f"the gitmesh installation is broken: {broken}",
            f"in a clone of gitmesh: {sys.executable} -m pip install --force-reinstall .",
        ) from None
    from gitmesh.report.safe import safe

    whole = root.resolve() == Path("/")
    checks = {**node_checks.CHECKS, **(machine_checks.CHECKS if whole else {})}
    found = []
    findings = examine(DoctorContext(root, int(time.time())), checks)
    for finding in map(machine_checks.with_usable_command, findings):
        found.append(finding)
        if form == "text":
            click.echo("\n".join(map(safe, as_text(finding))))
    if form == "json":
        click.echo(as_json(found))
    if any(each.verdict is Verdict.WRONG for each in found):
        sys.exit(1)
