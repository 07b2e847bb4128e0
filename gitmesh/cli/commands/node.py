"""`gitmesh node`: a node's life in the mesh repo, from its token to its end (G14)."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.keys.first_keys import root_digest
from gitmesh.app.keys.node_token import (
    NodeFile,
    check_keys_are_new,
    check_name,
    enrol_line,
    enrol_on_option,
    issue_token,
    token_file_option,
)
from gitmesh.app.nodes.bare_machine import Survey, upgrade
from gitmesh.app.nodes.private_network import joins_wireguard, public_entry, wireguard_entries
from gitmesh.app.nodes.remote_enrol import enrol_on
from gitmesh.app.nodes.shell_steps import ShellStep, run_steps
from gitmesh.app.workspace.assignment_draft import readable_node
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.clone import access_from, scratch_repo
from gitmesh.app.workspace.own_commit import is_level_with_origin
from gitmesh.app.workspace.save_edits import write
from gitmesh.cli import completers
from gitmesh.cli.commands.node_adopt import adopt_node
from gitmesh.cli.commands.node_rename import rename_node
from gitmesh.cli.commands.node_state import pause, replace, resume, revoke
from gitmesh.cli.options import credentials_option, repo_option
from gitmesh.cli.output.node_setup import print_enrolment, print_step
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.core.model.mesh import Json, Node
from gitmesh.repo.git.objects import MalformedCommitError, read_file
from gitmesh.repo.git.transport import ResourceLimits, fetch
from gitmesh.trust.enrolment import FILE, LIMIT, from_line, next_epoch, open_enrolment
from gitmesh.trust.enrolment import fingerprint as spoken
from gitmesh.trust.errors import VerificationError, VerificationReason


@click.group(epilog="Example: gitmesh node add athens --address 10.7.0.11")
def node() -> None:
    """Add, rename, pause, replace and revoke nodes."""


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
@enrol_on_option
@token_file_option
@repo_option
def add(
    name: str,
    address: str | None,
    public: str | None,
    ports: str | None,
    labels: tuple[str, ...],
    host: str | None,
    token_file: Path | None,
    repo: Path | None,
) -> None:
    """Add a node to the mesh.

    With `--on`, enrols the machine as NAME over SSH and writes its public keys to the mesh repository. In a
    terminal, offers to commit and push. Run it again to install this version of gitmesh on the node.

    Without `--on`, prints a one-time enrolment token, alone on standard output. Only the token's public key
    is stored. If the node exists but has no keys yet, a new token replaces the previous one.

    The first node added without `--address` creates a private WireGuard network, and later nodes join it.
    """
    if host is not None and token_file is not None:
        raise UsageError("--token-file cannot be used with --on, because --on sends the token over SSH")
    checkout = open_mesh(repo)
    check_name(checkout, name)
    there = checkout.mesh.nodes.get(name)
    if there is not None and there.keys is not None:
        if host is None or address or public or ports or labels or not _upgraded(checkout, name, host):
            raise CommandError(f"`{name}` already has keys", f"gitmesh node replace {name}")
        return
    entries: dict[str, Json] = {} if address is None else {"address": address}
    entries |= {} if public is None else {"public": public}
    entries |= {} if ports is None else {"ports": _ports(ports)}
    entries |= {"labels": list(labels)} if labels else {}
    if joins_wireguard(checkout.mesh, name, address):
        entries = wireguard_entries(checkout.mesh, name, host, address, public) | entries
    if public is None:
        entries |= public_entry(checkout.mesh, name, host)
    blob = checkout.files.get(f"nodes/{name}.yaml", b"")
    file = NodeFile(name, blob).put(entries)
    if host is None:
        issue_token(checkout, file, token_file)
        return
    print_enrolment(enrol_on(checkout, file, host, print_step))
    _offer_push(checkout.folder.resolve(), file)


def _upgraded(checkout: Checkout, name: str, host: str) -> bool:
    """Bring this gitmesh to `host`; False, and nothing is changed, where that is not the node's machine."""
    survey = Survey.of(host)
    if (survey.one("node"), survey.one("root")) != (name, root_digest(checkout.folder)):
        return False
    upgrade(survey, print_step)
    click.echo(f"{name} is already a node and now has this version of gitmesh")
    return True


def _offer_push(folder: Path, file: NodeFile) -> None:
    """Commit the node's file alone and push it, if a person agrees; a script commits for itself."""
    lines = f"git add {file.path} && git commit -qm 'Add the node {file.name}' {file.path} && git push -q"
    if is_interactive() and is_level_with_origin(folder) and click.confirm("Commit and push?", default=True):
        run_steps([ShellStep(folder, lines)], print_step)
        click.echo(f"next: gitmesh add MODULE --node {file.name}")
    else:
        click.echo(f"next: {lines}")


def _ports(text: str) -> dict[str, int]:
    first, _, last = text.partition("-")
    if not all(each.isascii() and each.isdigit() and len(each) < 6 for each in (first, last)):
        raise UsageError("--ports takes FROM-TO, such as 31000-31999")
    return {"from": int(first), "to": int(last)}


# --- accepting -----------------------------------------------------------------------------------------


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
@repo_option
def accept(
    name: str, fingerprint: str | None, document: Path | None, credentials: Path | None, repo: Path | None
) -> None:
    """Accept the keys of a newly enrolled node.

    Reads the public keys of NAME from the mailbox or from --document. They must be signed with the node's
    one-time token or its previous keys. Compare the fingerprint with the one printed on the node, to confirm
    that nobody else used the token first.
    """
    checkout = open_mesh(repo)
    standing = readable_node(checkout.mesh, name)
    vouching = _vouching(standing)
    blob = _mailed(checkout, name, credentials) if document is None else _handed(document)
    try:
        keys = open_enrolment(blob, checkout.mesh.id, name, vouching, next_epoch(standing.keys))
    except VerificationError as wrong:
        message = f"the enrolment of {name} failed verification: {wrong.message}"
        if wrong.why is not VerificationReason.EPOCH:
            raise RefusedError(message) from None
        again = enrol_line(checkout, name, root_digest(checkout.folder))
        raise RefusedError(
            f"{message}\n  enrol again on the node with the same token", f"sudo {again}"
        ) from None
    check_keys_are_new(standing, keys)
    shown = spoken(checkout.mesh.id, name, keys)
    click.echo(f"the enrolment of {name} has this fingerprint:\n  {shown}")
    _compare(name, shown, fingerprint, asks=document != Path("-"))
    file = NodeFile(name, checkout.files[f"nodes/{name}.yaml"]).with_keys(keys, standing)
    file.check(checkout)
    write(checkout, {file.path: file.blob})
    click.echo(f"wrote {file.path}: node keys, epoch {keys.epoch}")
    if keys.git is not None and "mesh-git" not in checkout.resolve()[0].holders:
        # At a forge no module grants accounts: a person does (C6).
        click.echo(
            "no assignment holds mesh-git; on your git host, let this key read origin "
            "and write to the mailbox:"
        )
        click.echo(f"  {keys.git}")
    click.echo("next: commit and deploy this change")


def _vouching(standing: Node) -> str:
    """The public key that has to have signed: the token's, else the one that the node has now."""
    name = standing.name
    if standing.enrol is not None:
        return standing.enrol
    if standing.keys is None:
        raise CommandError(f"no enrolment token was issued for `{name}`", f"gitmesh node add {name}")
    if standing.state == "revoked":
        # Whoever has the machine has its key, and must not come back with it.
        raise CommandError(
            f"`{name}` is revoked, so its signatures are no longer trusted", f"gitmesh node replace {name}"
        )
    return standing.keys.sign


def _mailed(checkout: Checkout, name: str, credentials: Path | None) -> bytes:
    ref = f"refs/gitmesh/enrol/{name}"
    with scratch_repo() as cache:
        limits = ResourceLimits(seconds=60, file=16 << 20)
        url, access = checkout.mesh.mailbox or checkout.mesh.origin, access_from(checkout.folder, credentials)
        commit = fetch(cache, url, [ref], limits, access).get(ref)
        try:
            blob = None if commit is None else read_file(cache, commit, FILE, LIMIT)
        except MalformedCommitError as wrong:
            raise RefusedError(f"the enrolment of {name} failed verification: {wrong.message}") from None
    if blob is None:
        raise CommandError(
            f"the mailbox has no enrolment for `{name}`", f"gitmesh node accept {name} --document -"
        )
    return blob


def _handed(path: Path) -> bytes:
    if path == Path("-"):
        return from_line(sys.stdin.buffer.read(2 * LIMIT))
    with path.open("rb") as file:
        return from_line(file.read(2 * LIMIT))


def _compare(name: str, shown: str, given: str | None, asks: bool) -> None:
    """Let a person compare the fingerprints. Raises RefusedError where they differ, UsageError where nobody
    can."""
    if given is not None:
        if given.strip().lower() != shown:
            raise RefusedError(
                f"the fingerprint of {name} does not match, so someone else may have used its token"
            )
    elif asks and sys.stdin.isatty():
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


for each in (adopt_node, pause, rename_node, resume, revoke, replace):
    node.add_command(each)
