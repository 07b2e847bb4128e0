"""`gitmesh node`: manage a node from enrolment to revocation (G14)."""

from __future__ import annotations

import json
import sys
from contextlib import nullcontext, redirect_stdout
from pathlib import Path
from typing import Any

import click
from msgspec import to_builtins

from gitmesh.app.edits.replica_edits import watch_from_second_node
from gitmesh.app.edits.save_edits import file_actions, next_step, stop_if_dry_run, write_changes
from gitmesh.app.errors import CommandError, DeclinedError, RefusedError, UsageError
from gitmesh.app.keys.accept_node import accept_keys, fetch_enrolment, verify_enrolment
from gitmesh.app.keys.deploy_keys import deployed_controller, update_node_keys, uses_deploy_keys
from gitmesh.app.keys.node_token import NodeFile, check_node_name, issue_token
from gitmesh.app.nodes.lifecycle import (
    REVOKE_COMMAND,
    draft_node_file,
    draft_replacement,
    parse_pause_end,
    pause_node,
    pause_service,
    pause_this_node,
    report_pause,
    resume_node,
    resume_service,
    resume_this_node,
    revoke_node,
    settle_pause_end,
    upgrade_node,
    withdraw_pending_vault,
)
from gitmesh.app.nodes.remote_enrol import enrol_on
from gitmesh.app.publish.base import prepare_clone
from gitmesh.app.publish.publisher import MeshChange, files_on_disk, publish
from gitmesh.app.remote.access import Target, names_service
from gitmesh.app.roles.new_address import NewAddress, are_different_addresses, change_address
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import git_output, is_in_sync_with_origin, stage_with_rotations
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.app.workspace.old_mesh import require_upgraded
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.hint import new_address_command
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.commands.node_adopt import adopt_node
from gitmesh.cli.commands.node_list import list_nodes
from gitmesh.cli.commands.node_remove import remove_node
from gitmesh.cli.commands.node_rename import rename_node
from gitmesh.cli.forwarding import forward_if_remote
from gitmesh.cli.node_options import on_option, root_option
from gitmesh.cli.options import credentials_option
from gitmesh.cli.output.commit_hints import PAUSING, is_proposing, print_commit_hint
from gitmesh.cli.output.edits import print_staged, save_and_print
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.node_setup import offer_ufw_rules, print_enrolment, print_step
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.report.results.edit_result import edit_result_json
from gitmesh.text.safe import safe
from gitmesh.trust.enrolment import LIMIT, enrolment_from_line
from gitmesh.trust.enrolment import fingerprint as fingerprint_of

_NODE_FILE = "nodes/{name}.yaml"
_DRY_ENROLMENT = "the node's keys are missing from this plan, because the machine generates them"
_token_file_option = click.option(
    "--token-file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Write the token to this new file (mode 0600) instead of standard output.",
)
_enrol_on_option = click.option(
    "--on",
    "host",
    metavar="[USER@]HOST",
    help="Enrol this host now over SSH, as root or with sudo. Use `.` for the local machine.",
)


def _changes_address(arguments: dict[str, Any]) -> bool:
    """Return whether `node add` was given only the new address of an enrolled node."""
    has_others = any(arguments[each] for each in ("address", "ports", "labels", "token_file"))
    if has_others or not (arguments["host"] and arguments["public"]):
        return False
    with report_errors_as(change_options().form):
        existing = open_mesh(arguments["repo"], quiet=True).mesh.nodes.get(arguments["name"])
    return existing is not None and existing.keys is not None and existing.is_member


@click.group(epilog="Example: gitmesh node add athens --address 10.7.0.11")
def node() -> None:
    """List, add, rename, pause, replace and revoke nodes."""


@node.command(epilog="Example: gitmesh node add athens --on root@198.51.100.4")
@click.argument("name", shell_complete=completers.nodes)
@click.option(
    "--address", help="The node's address in your private network. Default: a new WireGuard address."
)
@click.option("--public", help="The node's public host name or address. Default: the host in --on.")
@click.option(
    "--ports", metavar="FROM-TO", help="The range of ports to allocate on the node. Default: 31000-31999."
)
@click.option("--label", "labels", multiple=True, help="Add a label to the node. Can be repeated.")
@_enrol_on_option
@_token_file_option
@edit_options(
    enrols=_NODE_FILE,
    helps={"yes": "With --on, add ufw rules, commit and push without asking."},
    is_operation=_changes_address,
)
def add(
    name: str,
    address: str | None,
    public: str | None,
    ports: str | None,
    labels: tuple[str, ...],
    host: str | None,
    token_file: Path | None,
    yes: bool,
    repo: Path | None,
) -> None:
    """Add a node to the mesh.

    With `--on`, enrols the machine as NAME over SSH and writes its public keys to the mesh repository. In a
    terminal, offers to commit and push. Run it again to install this version of gitmesh on the node.

    If a node's address has changed, pass the new one in both `--on` and `--public`. This pushes the change,
    and reconnects this clone and the other nodes.

    Without `--on`, prints a one-time enrolment token, alone on standard output. Only the token's public key
    is stored. If the node exists but has no keys yet, a new token replaces the previous one.

    The first node added without `--address` creates a private WireGuard network, and later nodes join it.
    """
    if host and public and _changes_address(click.get_current_context().params):
        _change_address(repo, NewAddress(name, host, public))
        return
    if host is None and is_proposing():
        raise UsageError(
            "--sync and --pr need --on, because the node has no keys yet\n"
            "omit the flag here, and pass it to `gitmesh node accept`"
        )
    _check_token_options(host, token_file)
    checkout = open_mesh(repo)
    check_node_name(checkout, name)
    existing = checkout.mesh.nodes.get(name)
    if existing is not None and existing.keys is not None:
        has_settings = address or public or ports or labels
        if host is not None:
            change_options().refuse({"--dry-run": f"{name} is already a node, so this only installs gitmesh"})
        if host is None or has_settings or not upgrade_node(checkout, name, host, print_step):
            raise CommandError(
                f"`{name}` already has keys\nif its address has changed: {new_address_command(name)}\n"
                "to replace its machine, revoke those keys",
                f"gitmesh node replace {name}",
            )
        click.echo(f"{name} is already a node and now has this version of gitmesh")
        if existing.public and are_different_addresses(host.rpartition("@")[2], existing.public):
            moved = new_address_command(name)
            click.echo(f"its public address is still {existing.public}; if that has changed: {moved}")
        return
    require_upgraded(checkout)
    file = draft_node_file(
        checkout, name, host=host, address=address, public=public, ports=ports, labels=labels
    )
    stop_if_dry_run(checkout, {file.path: file.blob}, [_DRY_ENROLMENT])
    if host is None:
        _issue_and_print_token(checkout, file, token_file)
        return
    _enrol_machine(checkout, file, host, yes=yes)
    _update_forge(checkout, name)
    watching = _add_watcher(checkout, name)
    options = change_options()
    if options.sync is None and not (options.pr or options.reviews):
        _offer_push(checkout, file, watching, yes=yes)
    else:
        _print_next_step(checkout, file)


def _change_address(repo: Path | None, new: NewAddress) -> None:
    """Publish the address. Sites cannot be verified until DNS follows, so only --sync waits for them."""
    from gitmesh.cli.output.sync import sync_with_progress

    options = change_options()
    is_json = options.form == "json"
    with report_errors_as(options.form), redirect_stdout(sys.stderr) if is_json else nullcontext():
        checkout = open_mesh(repo)
        files, proposal = change_address(checkout, new, print_step)
        if proposal:
            click.echo("\n".join(map(safe, proposal.describe().splitlines())))
            click.echo("after the merge, repeat this command")
        else:
            click.echo(f"main has the address {new.public} for {new.name}; update its DNS records")
        synced = sync_with_progress(repo, (), options.wait) if options.sync and not proposal else None
        click.echo(synced.text if synced else "next: gitmesh sync")
    if is_json:
        result = edit_result_json(file_actions(checkout, files), (), {}) | {
            "pull_request": to_builtins(proposal)
        }
        click.echo(json.dumps(synced.document if synced else result))
    if synced:
        sys.exit(synced.exit_code)


def _add_watcher(before: Checkout, name: str) -> list[str]:
    """Let a mesh's second node watch the alerting node, and return the paths that are safe to publish."""
    if name in before.mesh.nodes and before.mesh.nodes[name].keys:
        return []
    enrolled = open_mesh(before.folder, quiet=True)
    changes = watch_from_second_node(enrolled, name)
    if not changes or git_output(before.folder, "status", "--porcelain", "--", *changes):
        return []  # the operator's own edits of that file must not be published; status offers the watcher
    write_changes(enrolled, changes)
    click.echo(f"wrote {', '.join(changes)}: {name} will report the loss of the alerting node")
    return list(changes)


def _print_next_step(checkout: Checkout, file: NodeFile) -> None:
    print_commit_hint(next_step(open_mesh(checkout.folder, quiet=True), [(file.path, "added")]))


def _enrol_machine(checkout: Checkout, file: NodeFile, host: str, *, yes: bool) -> None:
    enrolment = enrol_on(checkout, file, host, print_step)
    print_enrolment(enrolment)
    offer_ufw_rules(host, enrolment.node, yes=yes)


def _update_forge(checkout: Checkout, name: str, *, revoke: bool = False) -> None:
    for line in update_node_keys(checkout.folder, name, revoke=revoke):
        click.echo(safe(line), err=True)  # standard output may have a token or JSON


def _check_token_options(host: str | None, token_file: Path | None) -> None:
    """Raise UsageError if both --on and --token-file were passed."""
    if host is not None and token_file is not None:
        raise UsageError("--token-file cannot be used with --on, because --on sends the token over SSH")


def _issue_and_print_token(checkout: Checkout, file: NodeFile, token_file: Path | None) -> None:
    issued = issue_token(checkout, file, token_file)
    options = change_options()
    options.reviews = False  # the change is incomplete until `node accept`
    options.extra_json["command"] = issued.command
    # The token is not stored. It is alone on standard output so that it can be piped to the machine.
    if token_file is None and options.form == "json":
        options.extra_json["token"] = issued.token.text.text()
    elif token_file is None:
        click.echo(issued.token.text.text())
    to_stderr = token_file is None
    click.echo(f"wrote {file.path}; commit it after `gitmesh node accept`", err=to_stderr)
    click.echo(f"run as root on the machine that will be {file.name}, and enter the token:", err=to_stderr)
    click.echo(f"  {issued.command}", err=to_stderr)
    click.echo(
        f"next: compare the fingerprint that the machine prints: gitmesh node accept {file.name}",
        err=to_stderr,
    )


def _may_publish(folder: Path, question: str, *, yes: bool) -> bool:
    """Return whether the operator agrees, and publishing would include none of their other commits."""
    if is_in_sync_with_origin(folder):
        return yes or (is_interactive() and click.confirm(question, default=True))
    if yes:
        raise CommandError(
            "the node is enrolled, but nothing was pushed, because this clone differs from origin's main\n"
            "commit and push the node's file yourself",
            "git status",
        )
    return False


def _offer_push(checkout: Checkout, file: NodeFile, watching: list[str], *, yes: bool) -> None:
    """Offer to publish only the node's file and the files `watching`. Otherwise, print the next step."""
    clone = OperatorClone(checkout.folder)
    has_forge = reviewed_forge(clone.folder) is not None
    if not _may_publish(clone.folder, "Open a pull request?" if has_forge else "Commit and push?", yes=yes):
        _print_next_step(checkout, file)
        return
    # The machine is already enrolled, so a refusal elsewhere in the mesh must not hold back its keys.
    files = files_on_disk(clone.folder, [file.path, *watching])
    change = MeshChange(f"Add the node {file.name}", files, must_resolve=False, pull_request=has_forge)
    proposal = publish(prepare_clone(clone), change)
    change_options().extra_json["pull_request"] = to_builtins(proposal)
    result = proposal.describe() if proposal else f"next: gitmesh add MODULE --node {file.name}"
    click.echo("\n".join(map(safe, result.splitlines())))


@node.command(epilog="Example: gitmesh node accept athens")
@click.argument("name", shell_complete=completers.nodes)
@click.option("--fingerprint", help="The fingerprint printed on the node. Default: ask you to compare it.")
@click.option(
    "--document",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    help="Read the enrolment from this file instead of the mailbox. Pass `-` to paste the line "
    "that the node printed.",
)
@credentials_option
@edit_options(enrols=_NODE_FILE)
def accept(
    name: str, fingerprint: str | None, document: Path | None, credentials: Path | None, repo: Path | None
) -> None:
    """Accept the keys of a newly enrolled node.

    Reads the public keys of NAME from the mailbox or from --document. They must be signed with the node's
    one-time token or its previous keys. Compare the fingerprint with the one printed on the node, to confirm
    that nobody else used the token first.
    """
    checkout = open_mesh(repo)

    def read_enrolment() -> bytes:
        return (
            fetch_enrolment(checkout, name, credentials)
            if document is None
            else _read_enrolment_file(document)
        )

    keys, arch = verify_enrolment(checkout, name, read_enrolment)
    shown = fingerprint_of(checkout.mesh.id, name, keys)
    click.echo(f"the enrolment of {name} has this fingerprint:\n  {shown}")
    _confirm_fingerprint(name, shown, fingerprint, can_prompt=document != Path("-"))
    file = accept_keys(checkout, name, keys, arch)
    click.echo(f"wrote {file.path}: node keys, epoch {keys.epoch}")
    _add_watcher(checkout, name)
    if checkout.mesh.forge and checkout.mesh.forge.host_keys:
        _update_forge(checkout, name)
    elif keys.git is not None and "mesh-git" not in checkout.resolve()[0].holders:
        # Nothing manages git accounts, so an operator must grant access (C6).
        click.echo(
            "no assignment holds mesh-git; on your git host, let this key read origin "
            "and write to the mailbox:"
        )
        click.echo(f"  {keys.git}")
    _print_next_step(checkout, file)


def _read_enrolment_file(path: Path) -> bytes:
    """Read an enrolment document from `path`, or from standard input if it is `-`."""
    if path == Path("-"):
        return enrolment_from_line(sys.stdin.buffer.read(2 * LIMIT))
    with path.open("rb") as file:
        return enrolment_from_line(file.read(2 * LIMIT))


def _confirm_fingerprint(name: str, shown: str, given: str | None, can_prompt: bool) -> None:
    """Compare the `shown` fingerprint with the `given` one, or ask the operator to compare it.

    Raise RefusedError if they differ, and UsageError if prompting is impossible.
    """
    if given is not None:
        if given.strip().lower() != shown:
            raise RefusedError(
                f"the fingerprint of {name} does not match, so someone else may have used its token"
            )
    elif can_prompt and sys.stdin.isatty():
        if not click.confirm("Does the node show the same fingerprint?"):
            raise RefusedError(
                "the fingerprint was not confirmed, so nothing was written\n  issue a new token",
                f"gitmesh node add {name}",
            )
    else:
        raise UsageError(
            "cannot ask you to compare fingerprints without terminal input\n"
            "  pass the fingerprint printed on the node",
            f"gitmesh node accept {name} --fingerprint FINGERPRINT",
        )


@node.command(epilog="Example: gitmesh node pause athens --reason repair --until 2027-01-31")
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
@edit_options()
def pause(
    name: str | None, reason: str, until: str, on: str | None, root: Path, repo: Path | None, form: str
) -> None:
    """Pause changes and repairs on a node or service.

    If NAME is a node, writes the pause to the mesh repository. Without NAME, pauses this machine immediately,
    regardless of the repository.

    If NAME is a service, such as gitea, pauses only that service, immediately. From another
    machine, connects to the node with your SSH login.

    The pause ends at --until, or when you run `gitmesh node resume`.
    """
    until = settle_pause_end(until)
    if name is not None and names_service(name, root, repo):
        change_options().refuse_immediate("a service is paused")
        ends = parse_pause_end(until)
        forward_if_remote(
            Target.of(name, on, root, repo, None), "node pause", f"--reason={reason}", f"--until={until}"
        )
        id_ = pause_service(root, name, reason, ends)
        click.echo(f"{id_} is paused until {until}: {reason}")
        report_pause(root)
        return
    if name is None:
        change_options().refuse_immediate("this machine is paused")
        pause_this_node(root, reason, until)
        click.echo(f"paused until {until}: {reason}")
        report_pause(root)
        return
    with report_errors_as(form):
        save_and_print(pause_node(open_to_edit(repo), name, reason, until), form)
    click.get_current_context().meta[PAUSING] = name


@node.command(epilog="Example: gitmesh node resume athens")
@click.argument("name", required=False, shell_complete=completers.nodes)
@on_option
@root_option
@edit_options()
def resume(name: str | None, on: str | None, root: Path, repo: Path | None, form: str) -> None:
    """Resume a paused node or service.

    If NAME is a node, removes its pause from the mesh repository. Without NAME, ends a pause that was set
    locally on this machine.

    If NAME is a service, such as gitea, resumes that service, even if it was stopped with
    systemctl.
    """
    if name is not None and names_service(name, root, repo):
        change_options().refuse_immediate("a service is resumed")
        forward_if_remote(Target.of(name, on, root, repo, None), "node resume")
        id_ = resume_service(root, name)
        click.echo(f"{id_} resumes at the next pull")
        return
    if name is None:
        change_options().refuse_immediate("this machine is resumed")
        ended = resume_this_node(root)
        click.echo("this node resumes at the next pull" if ended else "this node was not paused locally")
        return
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        save_and_print(resume_node(checkout, name), form)
        if checkout.mesh.nodes[name].state != "paused" and form != "json":
            click.echo(f"if the node was paused locally, run: sudo gitmesh node resume  # on {name}")


@node.command(epilog="Example: gitmesh node revoke athens")
@click.argument("name", shell_complete=completers.nodes)
@click.option(
    "--lost", is_flag=True, help="The node is dead, not compromised: let replicas switch to new logins first."
)
@edit_options()
def revoke(name: str, lost: bool, repo: Path | None, form: str) -> None:
    """Revoke a node's keys and rotate its secrets.

    Use this if the node NAME is stolen or compromised, and with --lost if it is dead. Once the change is
    deployed, its keys are no longer trusted and no secrets are sealed to them. On a forge, its deploy keys
    are removed immediately. For the controller's node, that stops all deployments, so the command asks first
    if it runs in a terminal.

    Lists every secret that the node ever received, wherever it is used now. For the vault's node, that is
    every secret in the mesh. Requests new values in rotations.d/ for generated secrets; you must change the
    others yourself. Old logins are removed without waiting for the services that use them. With --lost, a
    login that the node shared with copies on other nodes works until they all have the new one.

    NAME can also be a node whose file was removed, such as a machine that you returned or sold.
    """
    with report_errors_as(form):
        edit = revoke_node(open_to_edit(repo, fetch=True), name, lost=lost)
        on_forge = uses_deploy_keys(edit.checkout.folder)
        if name == deployed_controller(edit.checkout.record):
            _confirm_stopping_deployments(name, on_forge=on_forge)
        stop_if_dry_run(edit.checkout, edit.final_changes(), edit.notes)
        if not edit.changes and form == "text":
            click.echo(f"{name} had no secrets that the vault needs to rotate; nothing was written")
            for note in edit.notes:
                click.echo(f"  {note}")
        else:
            save_and_print(edit, form)
            if stage_with_rotations(edit.checkout.folder, edit.changes):
                print_staged(form, with_undo=not on_forge)
        _update_forge(edit.checkout, name, revoke=True)
        if on_forge and edit.changes:
            first = "close the pull request, then run on main:" if is_proposing() else "run: git stash &&"
            click.echo(f"to undo this before it is merged, {first} gitmesh forge setup", err=True)
        elif name == deployed_controller(edit.checkout.record):
            click.echo(
                f"to undo this after a deploy, revert the commit, add 1 to `epoch` in nodes/{name}.yaml,\n"
                f"  deploy that, and run on {name}: sudo gitmesh pull",
                err=True,
            )


def _confirm_stopping_deployments(name: str, *, on_forge: bool) -> None:
    """Warn, and ask in a terminal. A script continues, because it may be responding to a theft."""
    effect = "and a revoked node receives no more updates\n  you must then replace the controller"
    if on_forge:
        effect = (
            "and this removes it from the forge immediately\n"
            "  nothing is deployed, not even this revocation, until the controller is replaced"
        )
    click.echo(
        f"warning: {name} has the only key that can deploy, {effect}: gitmesh recover\n"
        f"  to replace a working server instead: gitmesh node remove {name} --to NODE",
        err=True,
    )
    options = change_options()
    # The forge's keys are removed before any question about the plan.
    must_ask = not (options.yes or options.dry_run) if on_forge else options.needs_confirmation()
    if must_ask and is_interactive() and not click.confirm(f"Revoke {name}?", err=True):
        raise DeclinedError("nothing was changed")


@node.command(epilog="Example: gitmesh node replace athens --token-file athens.token")
@click.argument("name", shell_complete=completers.nodes)
@_enrol_on_option
@_token_file_option
@edit_options(enrols=_NODE_FILE)
def replace(name: str, host: str | None, token_file: Path | None, yes: bool, repo: Path | None) -> None:
    """Replace a lost node with a new machine.

    Issues an enrolment token for the next key epoch of NAME. With `--on`, enrols the new machine immediately
    over SSH.

    The old keys are no longer trusted from the next deployment. Once the new keys are accepted and approved,
    the node receives the same secrets and its providers recreate their consumers' logins.

    If someone else may have the old machine, run `gitmesh node revoke` first.
    """
    _check_token_options(host, token_file)
    checkout = open_mesh(repo)
    file = draft_replacement(checkout, name, host)
    stop_if_dry_run(checkout, {file.path: file.blob}, [_DRY_ENROLMENT])
    if host is None:
        _issue_and_print_token(checkout, file, token_file)
    else:
        _enrol_machine(checkout, file, host, yes=yes)
        _print_next_step(checkout, file)
    _update_forge(checkout, name)
    to_stderr = host is None and token_file is None  # standard output has the token
    if checkout.mesh.nodes[name].state != "revoked":
        for note in withdraw_pending_vault(checkout, name):
            click.echo(note, err=to_stderr)
        when = "before you accept the new machine" if host is None else "first, instead of this change"
        click.echo(
            f"if someone else may have the old machine, rotate its secrets {when}: {REVOKE_COMMAND} {name}",
            err=to_stderr,
        )


node.add_command(adopt_node)
node.add_command(list_nodes)
node.add_command(remove_node)
node.add_command(rename_node)
