"""`gitmesh reveal`: a person asks in git to be shown a secret, and opens what the vault sealed to them."""

from __future__ import annotations

import os
import sys
import syslog
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from gitmesh.app.errors import CommandError, UsageError, did_you_mean
from gitmesh.app.nodes.ssh_forward import (
    HERE,
    Route,
    in_a_clone,
    node_errors,
    route_to,
    run_remote,
    this_node,
)
from gitmesh.cli import completers
from gitmesh.cli.node_options import hidden_root_option, on_option
from gitmesh.cli.options import credentials_option, format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as

if TYPE_CHECKING:
    from gitmesh.trust.reveals import RevealedValue
    from gitmesh.trust.secret import Secret


@click.command(epilog="Example: gitmesh reveal gitea@athens.admin --now")
@click.argument("name", shell_complete=completers.secrets)
@click.option(
    "--now",
    is_flag=True,
    help="Show the secret immediately. Requires root access to the vault's node, locally or over SSH.",
)
@click.option(
    "--back",
    type=click.IntRange(0),
    default=0,
    metavar="N",
    help="With --now: show the Nth previous value of a key that was replaced.",
)
@on_option
@hidden_root_option
@click.option(
    "--to",
    metavar="KEY",
    help="Encrypt the secret to this approver's ssh-ed25519 key or recovery key (a file or a public key).",
)
@click.option("--done", is_flag=True, help="Remove the request after reading the secret.")
@click.option(
    "--open", "opens", is_flag=True, help="Decrypt the revealed secret and show it in this terminal."
)
@click.option(
    "--key",
    "key_file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="With --open: the private key file, which must not have a passphrase.",
)
@click.option("--stdout", is_flag=True, help="Print the value even if standard output is not a terminal.")
@click.option(
    "--save",
    type=click.Path(path_type=Path, dir_okay=False),
    help="With --open: save the encrypted value to this file. Decrypt it with `age -d -i KEY`, "
    "which supports passphrases.",
)
@click.option(
    "--mailbox", metavar="URL", help="With --open: the mailbox URL. Default: the mailbox in mesh.yaml."
)
@credentials_option
@repo_option
@format_option
def reveal(
    name: str,
    now: bool,
    back: int,
    on: str | None,
    root: Path,
    to: str | None,
    done: bool,
    opens: bool,
    key_file: Path | None,
    stdout: bool,
    save: Path | None,
    mailbox: str | None,
    credentials: Path | None,
    repo: Path | None,
    form: str,
) -> None:
    """Show the value of a secret.

    NAME is a secret, such as gitea@athens.admin. If you have root access to the vault's node, pass --now. The
    access is logged in that node's journal.

    Otherwise, request the secret through git with --to and a key that is listed in the trust root. Once that
    commit is approved and deployed, the vault encrypts the value to the key. Read it with --open, then remove
    the request with --done.
    """
    from gitmesh.app.workspace.behind_main import open_to_edit
    from gitmesh.app.workspace.checkout import open_mesh

    with report_errors_as(form):
        if now and (to or done or opens or key_file or save or mailbox):
            raise UsageError("--now cannot be combined with --to, --done, --open, --key, --save or --mailbox")
        if now:
            _at_once(name, back, on, root, repo, credentials, stdout)
            return
        if on or back:
            raise UsageError(f"{'--on' if on else '--back'} requires --now")
        if sum((to is not None, done, opens)) > 1:
            raise UsageError("--to, --done and --open cannot be combined")
        if not opens and (key_file or stdout or save or mailbox or credentials):
            raise UsageError("--key, --stdout, --save, --mailbox and --credentials require --open")
        from gitmesh.cli.commands.reveal_request import ask, fetch_revealed, take_out

        if opens:
            read = partial(fetch_revealed, open_mesh(repo), name, mailbox, credentials)
            _open(name, read, key_file, stdout, save)
        elif done:
            take_out(open_to_edit(repo), name, form)
        else:
            ask(open_to_edit(repo), name, to, form)


# --- at once -------------------------------------------------------------------------------------------


def _at_once(
    name: str,
    back: int,
    on: str | None,
    root: Path,
    repo: Path | None,
    credentials: Path | None,
    stdout: bool,
) -> None:
    from gitmesh.fsops import RootDir
    from gitmesh.host.node.state import StateStore
    from gitmesh.vault.local_reveal import UnknownSecretError, value_in_use
    from gitmesh.vault.sops import SopsEncryptError, SopsReadError

    options = ["--now", *(["--back", str(back)] if back else [])]
    typed = f"gitmesh reveal {name} {' '.join(options)}"
    if not (stdout or sys.stdout.isatty()):
        raise UsageError(
            "the secret was not shown because standard output is not a terminal", f"{typed} --stdout"
        )
    route = Route(on or HERE)
    # Without a clone to say where the vault is, it can only be meant to be here.
    if on is None and root == Path("/") and (repo or in_a_clone() or not this_node(root)):
        from gitmesh.app.nodes.mesh_status import fetch_published

        route = route_to(fetch_published(repo, credentials).head.trusted.root.roles.vault.node, repo)
    if route.host != HERE:
        sys.exit(run_remote(route, ["reveal", *options, *["--stdout"] * stdout, "--", name]))
    try:
        with node_errors("reveal"), RootDir(root) as files:
            value = value_in_use(root, StateStore(files).accepted() or {}, name, back)
    except UnknownSecretError as wrong:
        raise UsageError(f"{wrong}{did_you_mean(name, wrong.known)}", "sudo gitmesh vault status") from None
    except (SopsReadError, SopsEncryptError) as wrong:
        raise CommandError(f"cannot read the vault's store: {wrong}", "sudo gitmesh doctor") from None
    syslog.openlog("gitmesh", facility=syslog.LOG_AUTHPRIV)
    syslog.syslog(syslog.LOG_NOTICE, f"revealed {name} to {os.environ.get('SUDO_USER', 'root')}")
    _show(value, stdout, typed)


# --- opening -------------------------------------------------------------------------------------------


def _open(
    name: str, read: Callable[[], RevealedValue], key_file: Path | None, stdout: bool, save: Path | None
) -> None:
    """Open what `read` gives, or save it as it is."""
    from gitmesh import fsops
    from gitmesh.trust import canonical
    from gitmesh.trust.errors import VerificationError
    from gitmesh.trust.keys import InvalidKeyError
    from gitmesh.trust.reveals import open_revealed

    if save is None and key_file is None:
        raise UsageError("--open needs a private key\n  pass --key FILE")
    if save is None and not (stdout or sys.stdout.isatty()):
        raise UsageError(
            "the secret was not shown because standard output is not a terminal",
            f"gitmesh reveal {name} --open --key FILE --stdout",
        )
    document = read()
    if save is not None:
        fsops.write(save.absolute(), canonical.from_base64(document.ct), 0o600)
        click.echo(f"wrote {save}; next: age -d -i KEY {save}", err=True)
        return
    assert key_file is not None
    try:
        value = open_revealed(document, key_file)
    except InvalidKeyError as wrong:
        fix = wrong.fix or f"gitmesh reveal {name} --open --save {name}.age"
        raise CommandError(wrong.message, fix) from None
    except FileNotFoundError:
        raise UsageError(f"{key_file} does not exist") from None
    except VerificationError as wrong:
        raise CommandError(f"{wrong.message}; the secret was revealed to {document.to}") from None
    _show(value, stdout, f"gitmesh reveal {name} --open")
    if not stdout:
        click.echo(f"next: gitmesh reveal {name} --done", err=True)


def _show(value: Secret, stdout: bool, typed: str) -> None:
    raw = value.reveal()
    if stdout:
        sys.stdout.buffer.write(raw)
        return
    controls = any(each < 32 and each not in b"\t\n" for each in raw) or b"\x7f" in raw
    try:
        text = value.text()
    except ValueError:
        controls, text = True, ""
    if controls:
        raise CommandError(
            "the secret contains bytes that a terminal cannot display", f"{typed} --stdout > FILE"
        )
    click.echo(text, nl=not text.endswith("\n"))
