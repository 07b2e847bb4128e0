"""`gitmesh audit`: rebuild a deployment and compare it byte for byte."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.origin import open_origin
from gitmesh.cli.options import credentials_option, format_option, repo_option
from gitmesh.cli.output.approval import describe_keys, key_ids
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.core.model.mesh import Json
from gitmesh.deploy.audit import NEWEST, AuditResult
from gitmesh.deploy.audit import audit as audited
from gitmesh.text.safe import safe
from gitmesh.trust.errors import VerificationError


def _complete_deploy(_: click.Context, __: click.Parameter, incomplete: str) -> list[str]:
    """Complete `newest`, the only non-numeric value of the deployment argument."""
    return ["newest"] if "newest".startswith(incomplete) else []


@click.command(epilog="Example: gitmesh audit newest --repo ~/hellas --format json")
@click.argument("deploy", metavar="[NUMBER|newest]", default="newest", shell_complete=_complete_deploy)
@repo_option
@click.option("--origin", help="URL of the mesh repository. Default: the clone's remote `origin`.")
@credentials_option
@click.option(
    "--restored",
    is_flag=True,
    help="Accept an older deployment than the last one seen, because origin was restored from a backup.",
)
@format_option
def audit(
    deploy: str, repo: Path | None, origin: str | None, credentials: Path | None, restored: bool, form: str
) -> None:
    """Verify a deployment against its source commit.

    Rebuilds the deployment from the approved commit and the previous deployment's record, and compares every
    file. Signatures are verified against the trust roots on main.

    Exit codes: 0 the deployment matches; 3 it differs or its signatures are invalid; 1 it could not be read,
    or has a format that this release cannot rebuild.
    """
    if deploy != "newest" and not (deploy.isascii() and deploy.isdigit() and int(deploy) > 0):
        raise UsageError(f"`{deploy}` is not a deploy number", "gitmesh audit newest")
    with report_errors_as(form):
        remote = open_origin(repo, origin, credentials, int(time.time()), restored)
        try:
            result = audited(remote, NEWEST if deploy == "newest" else int(deploy))
        except VerificationError as error:
            document: dict[str, Json] = {"v": 1, "matches": False, "why": str(error)}
            click.echo(
                json.dumps(document) if form == "json" else f"refused: the deploy fails verification: {error}"
            )
            sys.exit(3)
    if form == "json":
        click.echo(json.dumps(_result_json(result)))
    else:
        for line in _result_lines(result):
            click.echo(line)
    if result.differs != ():
        sys.exit(3 if result.differs else 1)


def _result_lines(result: AuditResult) -> Iterator[str]:
    head = result.head
    source = head.approval.source.commit
    yield f"deploy {head.deploy.seq}: approval {head.approval.seq} of commit {source}"
    yield f"signed by {describe_keys(result.signers, result.people)} (trust root {head.trusted.root.version})"
    if result.differs is None:
        yield "the signatures and the chain of deploys are valid, but the files were not compared"
        yield "  this deploy has an old format, which only the release that published it can rebuild"
        yield "  to publish the current format, run: gitmesh upgrade"
        return
    if result.own_record:
        yield "the previous deploy is no longer stored, so this deploy was rebuilt with its own record"
    if not result.differs:
        yield "every file matches the source commit"
        return
    yield "these files do not match the source commit:"
    yield from (f"  {safe(path)}" for path in result.differs)


def _result_json(result: AuditResult) -> dict[str, Json]:
    head = result.head
    return {
        "v": 1,
        "matches": result.differs == (),
        "rebuilt": result.differs is not None,
        "deploy": head.deploy.seq,
        "approval": head.approval.seq,
        "commit": head.approval.source.commit,
        "root": head.trusted.root.version,
        "signed": key_ids(result.signers),
        "record": "own" if result.own_record else "before",
        "differs": list(result.differs or ()),
    }
