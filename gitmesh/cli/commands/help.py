"""`gitmesh help`: the same page as `gitmesh COMMAND --help`, or the list of all commands."""

from __future__ import annotations

import click

from gitmesh.app.errors import UsageError
from gitmesh.cli.main import Commands


@click.command("help", epilog="Example: gitmesh help node add")
@click.argument("names", nargs=-1, metavar="[COMMAND]…")
@click.option("--all", "show_all", is_flag=True, help="List every command, grouped by task.")
def help_(names: tuple[str, ...], show_all: bool) -> None:
    """Show the help for a command, or list all commands."""
    ctx = click.get_current_context().find_root()
    for name in names:
        if not isinstance(ctx.command, click.Group):
            raise UsageError(f"`{ctx.command_path}` has no subcommands", f"{ctx.command_path} --help")
        _, command, _ = ctx.command.resolve_command(ctx, [name])
        assert command is not None
        ctx = click.Context(command, parent=ctx, info_name=name, **command.context_settings)
    if show_all and isinstance(ctx.command, Commands):
        click.echo(ctx.command.get_full_help(ctx))
    else:
        click.echo(ctx.get_help())
