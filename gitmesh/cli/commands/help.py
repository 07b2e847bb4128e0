"""`gitmesh help COMMAND`: the same page as `gitmesh COMMAND --help`."""

from __future__ import annotations

import click

from gitmesh.app.errors import UsageError


@click.command("help", epilog="Example: gitmesh help node add")
@click.argument("names", nargs=-1, metavar="[COMMAND]…")
def help_(names: tuple[str, ...]) -> None:
    """Show the help for a command."""
    ctx = click.get_current_context().find_root()
    for name in names:
        if not isinstance(ctx.command, click.Group):
            raise UsageError(f"`{ctx.command_path}` has no subcommands", f"{ctx.command_path} --help")
        _, command, _ = ctx.command.resolve_command(ctx, [name])
        assert command is not None
        ctx = click.Context(command, parent=ctx, info_name=name, **command.context_settings)
    click.echo(ctx.get_help())
