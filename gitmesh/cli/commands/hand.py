"""`gitmesh hand`: supply a secret to the vault as an encrypted file in git (C4)."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.prompts import read_secret_input


@click.command(
    # Click's error would repeat an unknown argument, which may be the secret.
    context_settings={"allow_extra_args": True, "ignore_unknown_options": True},
    epilog="Example: gitmesh hand gitea.smtp --file password.txt",
)
@click.argument("name", shell_complete=completers.handed_secrets)
@click.option(
    "--file",
    "file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Read the value from this file, byte for byte.",
)
@click.option("--stdin", is_flag=True, help="Read the value from standard input, byte for byte.")
@click.option(
    "--keep-newline/--strip-newline",
    "keep",
    default=None,
    help="Keep or remove a trailing newline. Default: ask in a terminal, otherwise keep it.",
)
@click.option("--new", is_flag=True, help="Supply a secret that nothing in the mesh requires yet.")
@click.option(
    "--shared/--no-shared",
    default=None,
    help="Let every environment read a secret that is already supplied. Reads no value.",
)
@edit_options()
def hand(
    name: str,
    file: Path | None,
    stdin: bool,
    keep: bool | None,
    new: bool,
    shared: bool | None,
    repo: Path | None,
    form: str,
) -> None:
    """Supply a secret that a module declares.

    To put a password or API key in an environment variable, use `gitmesh set NAME env.KEY --secret` instead.

    NAME is a secret ID, such as gitea@athens.smtp, or a name shared by several secrets. Type the value twice
    at a hidden prompt, pass --file, or pipe it to standard input. The value is never accepted on the command
    line.

    The value is encrypted and written to handed/NAME.yaml. Only the vault and the recovery keys in the newest
    trust root can decrypt it. Keys that a pending trust root removes are excluded.

    Exits with 3 if the value violates its contract or the vault node is revoked.
    """
    from gitmesh.app.edits.assignment_edits import share_secret
    from gitmesh.app.keys.hand import hand_secret
    from gitmesh.app.workspace.behind_main import open_to_edit
    from gitmesh.cli.output.edits import save_and_print

    with report_errors_as(form):
        if click.get_current_context().args or "=" in name:
            message = "unexpected argument or option; a secret value cannot be passed on the command line"
            raise UsageError(
                f"{message}\npass only NAME, and enter the value at the prompt", "gitmesh hand NAME"
            )
        if file is not None and stdin:
            raise UsageError("--file and --stdin cannot be used together")
        if shared is not None:
            if file or stdin or new or keep is not None:
                raise UsageError(
                    "--shared and --no-shared read no value\nsupply the secret in a separate command"
                )
            save_and_print(share_secret(open_to_edit(repo), name, shared=shared), form)
            return
        edit = hand_secret(
            open_to_edit(repo), name, lambda: read_secret_input(name, file, stdin, keep), new=new, file=file
        )
        save_and_print(edit, form)
