"""`gitmesh approve`: list, review and sign pending approvals."""

from __future__ import annotations

import contextlib
import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.app.keys.approval_review import included_commits, review_text
from gitmesh.app.keys.approvals import (
    list_approvals,
    load_approval_signer,
    people_on_main,
    sign_approvals,
    trust_root_notices,
    wait_for_nodes,
)
from gitmesh.app.workspace.git_advice import PULL
from gitmesh.app.workspace.origin import open_origin
from gitmesh.cli.options import credentials_option, format_option, repo_option, restored_option
from gitmesh.cli.output.approval import describe_keys, key_ids, key_texts
from gitmesh.cli.output.progress import progress_line
from gitmesh.cli.output.prompts import confirm
from gitmesh.cli.output.refusals import exit_refused
from gitmesh.core.model.mesh import Json
from gitmesh.deploy.agenda import Proposal, UnresolvedMainError
from gitmesh.deploy.approve import Operator
from gitmesh.deploy.pending import PendingApproval
from gitmesh.deploy.remote_state import Origin
from gitmesh.deploy.reports import Acknowledgements
from gitmesh.text.safe import safe
from gitmesh.text.wording import in_utc
from gitmesh.trust.people import People

_DEFAULT_WAIT_MINUTES = 15
"""Long enough for a deployment and a few pulls."""
_MAX_LISTED_COMMITS = 5


@click.command(epilog="Example: gitmesh approve --key ~/.ssh/id_ed25519 --wait 5")
@repo_option
@click.option("--origin", help="URL of the mesh repository. Default: the clone's remote `origin`.")
@click.option(
    "--key",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Your OpenSSH private key, or its .pub file if the key is in an agent or hardware token. "
    "Without this option, pending approvals are only listed.",
)
@click.option(
    "--renew",
    is_flag=True,
    help="Sign the current approval again to extend its validity. Ignores changes on main.",
)
@click.option(
    "--anew",
    is_flag=True,
    help="Replace all pending approvals with one for the latest main (with --renew: for the current "
    "deployment).",
)
@click.option("--yes", "-y", is_flag=True, help="Sign without asking for confirmation.")
@click.option(
    "--wait",
    type=click.IntRange(min=0),
    metavar="MINUTES",
    help="Wait up to MINUTES for the deployment to be published and reported by every node. Default: "
    "15 in a terminal without --yes, otherwise no waiting.",
)
@credentials_option
@restored_option
@format_option
def approve(
    repo: Path | None,
    origin: str | None,
    key: Path | None,
    renew: bool,
    anew: bool,
    yes: bool,
    wait: int | None,
    credentials: Path | None,
    restored: bool,
    form: str,
) -> None:
    """List, review and sign pending approvals.

    Without --key, lists the pending approvals. With --key, shows what each one will change and asks you to
    sign it.

    If several signatures are required, each operator runs this command at any time. A signature is added only
    if the commit resolves to the same digests on that operator's machine. The controller publishes the
    approval once it has enough signatures. Later commits on main form the next approval, which is offered in
    the same run.

    Exit codes: 0 signed or listed; 3 main is invalid, or a pending approval cannot be signed; 1 the
    repository could not be read or written, or --wait timed out.
    """
    if form == "json" and not yes and key is not None:
        raise UsageError("signing with --format json requires --yes", "gitmesh approve --yes --format json")
    signer = None if key is None else load_approval_signer(key)
    remote = open_origin(repo, origin, credentials, int(time.time()), restored)
    if signer is None:
        _print_pending_approvals(remote, form)
        return
    signed, is_approved = _review_and_sign(Operator(remote, signer, renew, anew), yes, form)
    if form != "json":
        # Report the signature first, because the wait may be interrupted.
        for line in _result_lines(signed, is_approved, people_on_main(remote)):
            click.echo(line)
        _print_root_notices(remote)
    minutes = minutes_to_wait(wait, attended=not yes and sys.stdout.isatty())
    complete = [each for each in signed if each.complete]
    if minutes and complete and form != "json":
        # An operator who deploys manually would otherwise wait for nothing.
        notice = (
            f"waiting up to {minutes} min for the controller's `gitmesh deploy` and the nodes; your "
            "signature is kept if you press Ctrl-C"
        )
        click.echo(notice, err=True)
    acknowledgements = (
        None if minutes is None or not complete else _wait_with_progress(remote, complete[-1], minutes)
    )
    if form == "json":
        click.echo(json.dumps(_result_json(signed, acknowledgements)))
    elif acknowledgements is not None:
        for line in _node_report_lines(acknowledgements):
            click.echo(line)
    if acknowledgements is not None and (not acknowledgements.seq or acknowledgements.missing):
        sys.exit(1)


def minutes_to_wait(minutes: int | None, *, attended: bool) -> int | None:
    """Return how long to wait for node reports, or None to skip them.

    An attended run waits by default, so that the operator notices if updates are withheld from nodes (S5).
    """
    return _DEFAULT_WAIT_MINUTES if minutes is None and attended else minutes


def _review_and_sign(operator: Operator, yes: bool, form: str) -> tuple[tuple[PendingApproval, ...], bool]:
    """Show, confirm and sign each proposal. Return (approvals, whether main was already approved)."""

    def confirm_proposal(proposal: Proposal) -> bool:
        if form != "json":
            click.echo(review_text(proposal), nl=False)
        return yes or _confirm_signing(proposal.approval.seq)

    with _exit_if_unresolved(form):
        return sign_approvals(operator, confirm_proposal)


@contextlib.contextmanager
def _exit_if_unresolved(form: str) -> Iterator[None]:
    """Print the refusals and exit with code 3 if the block finds that main is invalid."""
    try:
        yield
    except UnresolvedMainError as error:
        exit_refused(error.refusals, error.files, form, "nothing is signed", record="origin's")


def _confirm_signing(seq: int) -> bool:
    """Ask whether to sign approval `seq`. Raise UsageError if there is no input."""
    unanswered = UsageError(
        f"approval {seq} was not signed because there is no terminal for confirmation\n"
        "run the command in a terminal (ssh -t), or pass --yes"
    )
    return confirm(f"Sign approval {seq}?", unanswered)


def _print_pending_approvals(origin: Origin, form: str) -> None:
    """Print each pending approval with its commits, age and missing signers."""
    with _exit_if_unresolved(form):
        agenda = list_approvals(origin)
    if form == "json":
        click.echo(json.dumps({"v": 1, "waits": [_proposal_json(each) for each in agenda.all]}))
        return
    if agenda.stale_reason:
        click.echo(f"{agenda.stale_reason}; its signatures are ignored")
    root = _print_root_notices(origin)
    if not agenda.all:
        if not root:
            click.echo("no pending approvals: main is already approved")
        return
    people = people_on_main(origin)
    for each in agenda.all:
        for line in _proposal_lines(each, people):
            click.echo(line)
    click.echo("  try: gitmesh approve --key FILE")


def _print_root_notices(origin: Origin) -> bool:
    """Report an expired or pending trust root, which approving cannot fix. Return whether there is one."""
    lines, is_pending = trust_root_notices(origin)
    if lines:
        click.echo("\n".join(lines))
        click.echo(f"  try: {PULL} && gitmesh trust {'sign' if is_pending else 'renew'} --key FILE")
    return bool(lines)


def _proposal_lines(proposal: Proposal, people: People) -> Iterator[str]:
    commits = included_commits(proposal)
    signed = describe_keys(() if proposal.pending is None else proposal.pending.signers, people)
    waits_for = (
        f"{proposal.signatures_needed} more of {describe_keys(proposal.missing, people)}"
        if proposal.signatures_needed
        else "the controller"
    )
    by = f"signed by {signed}, waiting for {waits_for}" if signed else f"waiting for {waits_for}"
    first = in_utc(min([proposal.approval.issued, *(commit.when for commit in commits)]))
    yield (
        f"approval {proposal.approval.seq} of commit {proposal.approval.source.commit[:12]}, since {first}: "
        f"{by}"
    )
    yield from (
        f"  {one.id[:12]} {safe(one.author)}: {safe(one.subject)}" for one in commits[:_MAX_LISTED_COMMITS]
    )
    if len(commits) > _MAX_LISTED_COMMITS:
        yield f"  and {len(commits) - _MAX_LISTED_COMMITS} more"


def _proposal_json(proposal: Proposal) -> dict[str, Json]:
    return {
        "approval": proposal.approval.seq,
        "commit": proposal.approval.source.commit,
        "commits": [one.id for one in included_commits(proposal)],
        "since": min([proposal.approval.issued, *(one.when for one in included_commits(proposal))]),
        "signed": key_ids(() if proposal.pending is None else proposal.pending.signers),
        "wanting": proposal.signatures_needed,
        "may-sign": key_ids(proposal.missing),
    }


def _result_lines(signed: tuple[PendingApproval, ...], is_approved: bool, people: People) -> Iterator[str]:
    """Yield each approval's signers and what must happen before it is deployed."""
    for each in signed:
        number, count = each.approval.seq, f"{len(each.signers)} of {each.role.threshold}"
        yield f"approval {number} is signed by {count}: {describe_keys(each.signers, people)}"
        if is_approved:
            yield (
                "this approval is already deployed, so there is nothing to sign\n"
                "merge a change first, or extend the approval with --renew"
            )
        elif each.complete:
            until = in_utc(each.approval.expires)
            yield f"the approval is valid until {until}; the controller publishes it on its next run"
        else:
            yield (
                f"{each.signatures_needed} more of these operators must sign with `gitmesh approve --key "
                "FILE`:"
            )
            yield from (f"  {people.describe(name)}" for name in key_texts(each.missing))


def _result_json(
    signed: tuple[PendingApproval, ...], acknowledgements: Acknowledgements | None
) -> dict[str, Json]:
    """Return the JSON for the newest approval, earlier pending approvals and any node reports."""
    document: dict[str, Json] = {"v": 1, **_pending_json(signed[-1])}
    document["before"] = [_pending_json(each) for each in signed[:-1]]
    if acknowledgements is not None:
        document |= {"deploy": acknowledgements.seq, "missing": dict(acknowledgements.missing)}
    return document


def _pending_json(pending: PendingApproval) -> dict[str, Json]:
    return {
        "approval": pending.approval.seq,
        "sha256": pending.digest,
        "commit": pending.approval.source.commit,
        "expires": pending.approval.expires,
        "signed": key_ids(pending.signers),
        "wanting": pending.signatures_needed,
        "may-sign": key_ids(pending.missing),
    }


def _wait_with_progress(origin: Origin, signed: PendingApproval, minutes: int) -> Acknowledgements:
    with progress_line() as show:

        def show_missing(reports: Acknowledgements) -> None:
            show(f"waiting for {', '.join(reports.missing) or 'the controller'}")

        return wait_for_nodes(origin, signed, minutes, show_missing)


def _node_report_lines(reports: Acknowledgements) -> Iterator[str]:
    if not reports.seq:
        yield "alarm: the approval has not been published"
    elif not reports.missing:
        yield f"every node has reported deploy {reports.seq}"
    for node, reason in reports.missing.items():
        yield f"alarm: {node} has not reported deploy {reports.seq}: it {reason}"
