"""`gitmesh doctor`: diagnose problems on a workstation, or those that prevent a node from pulling."""

from __future__ import annotations

import sys
import time
from pathlib import Path

import click
from click.core import ParameterSource

from gitmesh.app.errors import CommandError
from gitmesh.cli.node_options import root_option
from gitmesh.cli.options import format_option


@click.command(epilog="Example: gitmesh doctor --format json")
@root_option
@format_option
def doctor(root: Path, form: str) -> None:
    """Diagnose problems on this machine and suggest fixes.

    On a workstation, checks git, SSH, your keys, the current clone and its origin, and a build engine.

    On a node, checks everything that a pull needs. The same applies with --root, and on a server that is not
    enrolled yet, with sudo or as root outside a clone. If --root is not /, only the node's own files and
    remotes are checked.

    Changes nothing, and exits with 1 if a check fails. A `doubtful` result does not prevent pulls or change
    the exit code.
    """
    try:
        from gitmesh.app.doctor.workstation import is_workstation, workstation_checks
        from gitmesh.host.doctor import machine_checks, node_checks
        from gitmesh.host.doctor.examine import DoctorContext, Verdict, as_json, as_text, examine
    except ImportError as broken:
        raise CommandError(
            f"the gitmesh installation is broken: {broken}",
            f"in a clone of gitmesh: {sys.executable} -m pip install --force-reinstall .",
        ) from None
    from gitmesh.text.safe import safe

    has_root = click.get_current_context().get_parameter_source("root") is not ParameterSource.DEFAULT
    if not has_root and is_workstation():
        checks = workstation_checks(_find_engine)
    else:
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


def _find_engine() -> str:
    from gitmesh.app.release.engine import find_engine

    return find_engine(None).name
