"""`gitmesh reveal`: show a secret, directly from the vault's node or by a request in git."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.remote.access import HERE
from gitmesh.app.remote.ssh import run_remote
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.node_options import hidden_root_option, on_option
from gitmesh.cli.options import credentials_option
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as

if TYPE_CHECKING:
    from gitmesh.trust.reveals import RevealedValue
    from gitmesh.trust.secret import Secret


@click.command(epilog="Example: gitmesh reveal gitea.admin --now")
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
@edit_options()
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
        if now or opens:
            change_options().refuse({"--dry-run": "--now and --open show the secret, and edit nothing"})
        if now:
            _reveal_now(name, back, on, root=root, repo=repo, credentials=credentials, stdout=stdout)
            return
        if on or back:
            raise UsageError(f"{'--on' if on else '--back'} requires --now")
        if sum((to is not None, done, opens)) > 1:
            raise UsageError("--to, --done and --open cannot be combined")
        if not opens and (key_file or save or mailbox or credentials):
            raise UsageError("--key, --save, --mailbox and --credentials require --open")
        if not opens and stdout:
            raise UsageError("--stdout requires --now or --open", f"gitmesh reveal {name} --now --stdout")
        from gitmesh.app.keys.reveal import cancel_reveal, fetch_revealed, request_reveal
        from gitmesh.cli.output.edits import save_and_print

        if opens:
            read = partial(fetch_revealed, open_mesh(repo), name, mailbox, credentials)
            _open_revealed(name, read, key_file, stdout, save)
        elif done:
            save_and_print(cancel_reveal(open_to_edit(repo), name), form)
        else:
            save_and_print(request_reveal(open_to_edit(repo), name, to), form)


def _reveal_now(
    name: str,
    back: int,
    on: str | None,
    *,
    root: Path,
    repo: Path | None,
    credentials: Path | None,
    stdout: bool,
) -> None:
    """Print a secret from the vault's store, forwarding the command over SSH if the vault is remote."""
    from gitmesh.app.secrets.reveal_now import read_local_secret, route_to_vault

    options = ["--now", *(["--back", str(back)] if back else [])]
    command = f"gitmesh reveal {name} {' '.join(options)}"
    if not (stdout or sys.stdout.isatty()):
        raise UsageError(
            "the secret was not shown because standard output is not a terminal", f"{command} --stdout"
        )
    route = route_to_vault(on, root, repo, credentials)
    if route.host != HERE:
        sys.exit(run_remote(route, ["reveal", *options, *["--stdout"] * stdout, "--", name]))
    value = read_local_secret(root, name, back)
    _print_secret(value, stdout, command)


def _open_revealed(
    name: str, read: Callable[[], RevealedValue], key_file: Path | None, stdout: bool, save: Path | None
) -> None:
    """Fetch a revealed secret with `read`, then decrypt and print it, or `save` it encrypted."""
    from gitmesh.app.keys.reveal import decrypt_revealed, save_revealed

    if save is None and key_file is None:
        raise UsageError("--open needs a private key\n  pass --key FILE")
    if save is None and not (stdout or sys.stdout.isatty()):
        raise UsageError(
            "the secret was not shown because standard output is not a terminal",
            f"gitmesh reveal {name} --open --key FILE --stdout",
        )
    document = read()
    if save is not None:
        save_revealed(document, save)
        click.echo(f"wrote {save}; next: age -d -i KEY {save}", err=True)
        return
    assert key_file is not None
    value = decrypt_revealed(document, key_file)
    _print_secret(value, stdout, f"gitmesh reveal {name} --open")
    if not stdout:
        click.echo(f"next: gitmesh reveal {name} --done", err=True)


def _print_secret(value: Secret, stdout: bool, command: str) -> None:
    """Print a secret. Unless `stdout` asks for raw bytes, raise CommandError if it is not printable."""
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
            "the secret contains bytes that a terminal cannot display", f"{command} --stdout > FILE"
        )
    click.echo(text, nl=not text.endswith("\n"))
