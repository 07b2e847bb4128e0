"""What becomes of a node: paused, resumed, revoked, or replaced by another machine (G14)."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import click

from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.keys.exposure import was_node
from gitmesh.app.keys.forced_rotations import Exposure, manual_steps, received_by_node, request_rotations
from gitmesh.app.keys.next_root import without_vault_on
from gitmesh.app.keys.node_token import NodeFile, enrol_on_option, issue_token, token_file_option
from gitmesh.app.nodes.private_network import public_entry, wireguard_entries
from gitmesh.app.nodes.remote_enrol import enrol_on
from gitmesh.app.nodes.ssh_forward import Target, local_assignment, node_errors
from gitmesh.app.nodes.this_machine import needs_root_error
from gitmesh.app.workspace.assignment_draft import readable_node
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.clone import stage_with_rotations
from gitmesh.app.workspace.save_edits import Edit, write
from gitmesh.cli import completers
from gitmesh.cli.forwarding import forward_if_remote
from gitmesh.cli.node_options import on_option, root_option
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.edits import print_staged, save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.node_setup import print_enrolment, print_step
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Node
from gitmesh.fsops import RootDir
from gitmesh.host.node.installation import NotEnrolledError, read_installation
from gitmesh.host.node.pause import pause_assignment, pause_here, resume_here
from gitmesh.host.pull.restart import resume as resume_assignment
from gitmesh.repo.git.transport import RepoError
from gitmesh.repo.load.nodes import parse_time
from gitmesh.trust.documents import ReportedPause
from gitmesh.trust.errors import VerificationError

REVOKE = "gitmesh node revoke"


def _standing(checkout: Checkout, name: str) -> tuple[Node, NodeFile]:
    """The node and its file. Raises UsageError, and CommandError where its file is refused."""
    return readable_node(checkout.mesh, name), NodeFile(name, checkout.files[f"nodes/{name}.yaml"])


@click.command(epilog="Example: gitmesh node pause athens --reason repair --until 2027-01-31")
@click.argument("name", required=False, shell_complete=completers.nodes)
@click.option("--reason", required=True, help="The reason for the pause, shown to other operators.")
@click.option(
    "--until",
    required=True,
    metavar="DATE",
    help="When the pause ends: a date, or a UTC time such as 2027-01-31T18:00:00Z.",
)
@on_option
@root_option
@repo_option
@format_option
def pause(
    name: str | None, reason: str, until: str, on: str | None, root: Path, repo: Path | None, form: str
) -> None:
    """Pause changes and repairs on a node or service.

    If NAME is a node, writes the pause to the mesh repository. Without NAME, pauses this machine immediately,
    regardless of the repository.

    If NAME is an assignment, such as gitea@athens, pauses only that service, immediately. From another
    machine, connects to the node with your SSH login.

    The pause ends at --until, or when you run `gitmesh node resume`.
    """
    if name is not None and "@" in name:
        ends = _end(until)
        forward_if_remote(
            Target.of(name, on, root, repo, None), "node pause", f"--reason={reason}", f"--until={until}"
        )
        with node_errors("node pause"), RootDir(root) as files:
            id_ = local_assignment(root, name)[1]
            pause_assignment(files, id_, ReportedPause(reason, ends, here=True), int(time.time()))
        click.echo(f"{id_} is paused until {until}: {reason}")
        return
    if name is None:
        with _here(root) as files:
            pause_here(files, reason, _end(until))
        click.echo(f"paused until {until}: {reason}")
        return
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        node, file = _standing(checkout, name)
        if node.state == "revoked":
            raise RefusedError(f"`{name}` is revoked", f"gitmesh node replace {name}")
        file = file.put({"state": {"paused": {"reason": reason, "until": until}}})
        file.check(checkout)
        over = (
            [f"{until} is in the past, so this pause has no effect"]
            if parse_time(until) <= time.time()
            else []
        )
        save_and_print(Edit(checkout, {file.path: file.blob}, [], over), form)


def _end(until: str) -> int:
    try:
        ends = parse_time(until)
    except ValueError:
        raise UsageError(
            "--until takes a date or a UTC time, such as 2027-01-31 or 2027-01-31T18:00:00Z"
        ) from None
    if ends <= time.time():
        raise UsageError(f"{until} is in the past")
    return ends


@contextmanager
def _here(root: Path) -> Iterator[RootDir]:
    """This machine's files, where it is a node."""
    try:
        read_installation(root)
        with RootDir(root) as files:
            yield files
    except NotEnrolledError as wrong:
        raise CommandError(f"no node was specified, and {wrong}", "gitmesh node pause NAME") from None
    except PermissionError as wrong:
        raise needs_root_error(wrong, "gitmesh node pause") from None


@click.command(epilog="Example: gitmesh node resume athens")
@click.argument("name", required=False, shell_complete=completers.nodes)
@on_option
@root_option
@repo_option
@format_option
def resume(name: str | None, on: str | None, root: Path, repo: Path | None, form: str) -> None:
    """Resume a paused node or service.

    If NAME is a node, removes its pause from the mesh repository. Without NAME, ends a pause that was set
    locally on this machine.

    If NAME is an assignment, such as gitea@athens, resumes that service, even if it was stopped with
    systemctl.
    """
    if name is not None and "@" in name:
        forward_if_remote(Target.of(name, on, root, repo, None), "node resume")
        with node_errors("node resume"):
            declaration, id_ = local_assignment(root, name)
            if why := resume_assignment(read_installation(root), declaration, id_, int(time.time())):
                raise CommandError(f"{id_} still cannot start on its node: {why}")
        click.echo(f"{id_} resumes at the next pull")
        return
    if name is None:
        with _here(root) as files:
            ended = resume_here(files)
        click.echo("this node resumes at the next pull" if ended else "this node was not paused locally")
        return
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        node, file = _standing(checkout, name)
        if node.state == "revoked":
            raise RefusedError(f"`{name}` is revoked and needs new keys", f"gitmesh node replace {name}")
        file = file.drop("state")
        save_and_print(Edit(checkout, {file.path: file.blob}), form)
        if node.state != "paused" and form != "json":
            click.echo(f"if the node was paused locally, run: sudo gitmesh node resume  # on {name}")


# --- the end -------------------------------------------------------------------------------------------


@click.command(epilog="Example: gitmesh node revoke athens")
@click.argument("name", shell_complete=completers.nodes)
@repo_option
@format_option
def revoke(name: str, repo: Path | None, form: str) -> None:
    """Revoke a node's keys and rotate its secrets.

    Use this if the node NAME is stolen or compromised. Once the change is deployed, its keys are no longer
    trusted and no secrets are sealed to them.

    Lists every secret that the node ever received, wherever it is used now. For the vault's node, that is
    every secret in the mesh. Requests new values in rotations.d/ for generated secrets; you must change the
    others yourself. Old logins are removed without waiting for the services that use them.

    NAME can also be a node whose file was removed, such as a machine that you returned or sold.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo, fetch=True)
        if _is_removed(checkout, name):
            _ask_after(checkout, name, form)
            return
        node, file = _standing(checkout, name)
        exposure = received_by_node(checkout, name)
        if node.state != "revoked":  # a token that was given out since is the next machine's
            file = file.put({"state": "revoked"}).drop("enrol")
        root, notes = without_vault_on(checkout, name)
        changes = {file.path: file.blob, **request_rotations(checkout, exposure), **root}
        save_and_print(Edit(checkout, changes, [], [*_next_steps(checkout, name, exposure), *notes]), form)
        if stage_with_rotations(checkout.folder, changes):
            print_staged(form)


def _is_removed(checkout: Checkout, name: str) -> bool:
    with suppress(CommandError, VerificationError, RepoError):  # then no node is known to be called so
        return f"nodes/{name}.yaml" not in checkout.files and was_node(checkout, name)
    return False


def _ask_after(checkout: Checkout, name: str, form: str) -> None:
    """Ask for new values of what a node had whose file is gone."""
    exposure = received_by_node(checkout, name)
    changes, notes = request_rotations(checkout, exposure), list(manual_steps(exposure))
    if not changes and form == "text":
        click.echo(f"{name} had no secrets that the vault needs to rotate; nothing was written")
        for note in notes:
            click.echo(f"  {note}")
        return
    save_and_print(Edit(checkout, changes, [], notes), form)
    if stage_with_rotations(checkout.folder, changes):
        print_staged(form)


def _next_steps(checkout: Checkout, name: str, exposure: Exposure) -> Iterator[str]:
    """What is left for a person."""
    yield from manual_steps(exposure)
    if exposure.handed and checkout.mesh.vault == name:
        yield (
            "do not run `gitmesh hand` until the trust root names a new vault: the old vault's key "
            "could decrypt the value"
        )
    if exposure.unknown:
        yield f"after fixing that, request the remaining rotations: {REVOKE} {name}"
    for seat, holder in sorted(checkout.resolve()[0].holders.items()):
        if node_of(holder) == name and seat in ("mesh-vault", "mesh-controller", "mesh-git"):
            yield (
                f"the node holds {seat}, so that seat's keys are also compromised: gitmesh "
                "explain seat-break-glass"
            )
    stand = sorted(each.id for each in checkout.mesh.assignments.values() if each.node == name)
    if stand:
        yield f"these assignments remain until you move them or replace the node: {', '.join(stand)}"


@click.command(epilog="Example: gitmesh node replace athens --token-file athens.token")
@click.argument("name", shell_complete=completers.nodes)
@enrol_on_option
@token_file_option
@repo_option
def replace(name: str, host: str | None, token_file: Path | None, repo: Path | None) -> None:
    """Replace a lost node with a new machine.

    Issues an enrolment token for the next key epoch of NAME. With `--on`, enrols the new machine immediately
    over SSH.

    The old keys are no longer trusted from the next deployment. Once the new keys are accepted and approved,
    the node receives the same secrets and its providers recreate their consumers' logins.

    If someone else may have the old machine, run `gitmesh node revoke` first.
    """
    if host is not None and token_file is not None:
        raise UsageError("--token-file cannot be used with --on, because --on sends the token over SSH")
    checkout = open_mesh(repo)
    node, file = _standing(checkout, name)
    if node.keys is None:
        raise CommandError(f"`{name}` has no keys to replace yet", f"gitmesh node add {name}")
    if any(each.node == name and "mesh-git" in each.holds for each in checkout.mesh.assignments.values()):
        click.echo(
            f"warning: {name} hosts the mesh repository; if that is lost too, you cannot push this "
            "change\n  in that case, restore the node's backup on a new machine instead: "
            "docs/how-to/disaster-recovery.md#restore-the-first-node",
            err=True,
        )
    # Its epoch stands in `keys`, which stay for that until the new ones come: revoked, they count for nobody.
    file = file.put({"state": "revoked"})
    if host is None:
        issue_token(checkout, file, token_file)
    else:
        entries = wireguard_entries(checkout.mesh, name, host) if node.wireguard else {}
        print_enrolment(
            enrol_on(checkout, file.put(entries | public_entry(checkout.mesh, name, host)), host, print_step)
        )
        click.echo("next: commit and push this change")
    aside = host is None and token_file is None  # standard output has the token
    if node.state != "revoked":
        root, notes = without_vault_on(checkout, name)
        if root:
            write(checkout, root)
            notes.append("commit all the changes: git add -A")
        for note in notes:
            click.echo(note, err=aside)
        when = "before you accept the new machine" if host is None else "first, instead of this change"
        click.echo(
            f"if someone else may have the old machine, rotate its secrets {when}: {REVOKE} {name}", err=aside
        )
