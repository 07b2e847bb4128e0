"""`gitmesh help`: a command's help, a page of the manual, the list of either, or a search."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from io import StringIO
from itertools import groupby
from shutil import get_terminal_size

import click

from gitmesh.app.errors import UsageError, did_you_mean
from gitmesh.cli.main import COMMANDS, HINTS, Commands, suggest_command
from gitmesh.cli.output.terminal import supports_colour
from gitmesh.explain.manual import GUIDE_SUFFIX, HelpTopic, anchor_of, find_topic, topics
from gitmesh.explain.search import SectionMatch, search_manual, search_partially
from gitmesh.report.explain import page

_LIST = "topics"
_MAX_MATCHES, _MAX_PARTIAL = 8, 5


def _complete(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete commands and topics, and then their subcommands or sections."""
    root, typed = ctx.find_root(), ctx.params.get("names") or ()
    if typed and (found := find_topic(typed[0])):
        words = [] if typed[1:] else list(found[0].sections())
    else:
        command: click.Command | None = root.command
        for name in typed:
            command = command.get_command(root, name) if isinstance(command, click.Group) else None
        words = []
        if isinstance(command, click.Group):
            words = [each.value for each in command.shell_complete(click.Context(command), "")]
        words += [] if typed else [_LIST, *topics()]
    return [each for each in words if each.startswith(incomplete)]


@click.command("help", epilog="Example: gitmesh help tls without-open-ports")
@click.argument("names", nargs=-1, metavar="[COMMAND… | TOPIC [SECTION] | WORDS…]", shell_complete=_complete)
@click.option("--all", "show_all", is_flag=True, help="List every command, grouped by task.")
def help_(names: tuple[str, ...], show_all: bool) -> None:
    """Show the help for a command, or a page of the manual.

    `gitmesh help topics` lists the pages. A SECTION is one of the page's headings, with spaces or hyphens.
    If a page is named like a command, its topic ends in `-guide`.

    Other WORDS, such as `zero downtime`, search the manual for the sections that contain them all. If there
    is none, the command lists the closest sections and exits with 2.

    A page is formatted in a terminal, where a long one opens in $PAGER. In a pipe, it is plain Markdown.
    """
    try:
        _print_named(names, show_all)
    except UsageError:
        if _has_better_hint(names):
            raise
        matches = search_manual(" ".join(names))
        if not matches:
            raise _failed_search(names) from None
        click.echo(_format_matches(matches[:_MAX_MATCHES]))
        if rest := matches[_MAX_MATCHES:]:
            click.echo(f"and {len(rest)} more; add a word to narrow the search")


def _has_better_hint(names: Sequence[str]) -> bool:
    """Return whether `names` look like a misspelt name or another tool's command, whose error says more."""
    if found := find_topic(names[0]):
        return bool(suggest_command(anchor_of(" ".join(names[1:])) or found[1], list(found[0].sections())))
    ctx = click.get_current_context().find_root()
    assert isinstance(ctx.command, Commands)
    group = ctx.command.get_command(ctx, names[0])
    if isinstance(group, click.Group) and len(names) == 2 and not search_manual(" ".join(names)):
        return bool(suggest_command(names[1], list(group.commands)))
    if len(names) == 1 and names[0] in HINTS:  # a heading may name the other tool's term in parentheses
        return not any(f"({names[0]})" in each.heading for each in search_manual(names[0]))
    return len(names) == 1 and bool(_suggest_name(names[0]))


def _suggest_name(name: str) -> str:
    ctx = click.get_current_context().find_root()
    assert isinstance(ctx.command, Commands)
    return suggest_command(name, [*ctx.command.list_commands(ctx), _LIST, *topics()])


def _failed_search(names: Sequence[str]) -> UsageError:
    """Return the error for words that no section has together, with the sections that come closest."""
    query = " ".join(names)
    if closest := search_partially(query)[:_MAX_PARTIAL]:
        message = (
            f"no section of the manual has all of `{query}`; partial matches:\n{_format_matches(closest)}"
        )
    else:
        message = f"found nothing for `{query}` in the commands or the manual"
    if any(names[0] in commands for commands in COMMANDS.values()):
        return UsageError(message, f"gitmesh {names[0]} --help")
    return UsageError(message, f"gitmesh help {names[0] if find_topic(names[0]) else _LIST}")


def _format_matches(matches: Sequence[SectionMatch]) -> str:
    entries = []
    for each in matches:
        title = f"{each.topic.title}: {each.heading}" if each.anchor else each.topic.title
        entries.append(f"{title}\n  gitmesh help {each.topic.name} {each.anchor}".rstrip())
    return "\n".join(entries)


def _print_named(names: tuple[str, ...], show_all: bool) -> None:
    if names == (_LIST,):
        _print_paged(_list_topics())
    elif names and (found := find_topic(names[0])):
        topic, section = found
        _print_topic(topic, anchor_of(" ".join(names[1:])) or section)
    else:
        _print_command_help(names, show_all)


def _print_command_help(names: Sequence[str], show_all: bool) -> None:
    ctx = click.get_current_context().find_root()
    assert isinstance(ctx.command, Commands)
    commands = ctx.command.list_commands(ctx)
    if names and names[0] not in (*commands, *HINTS):
        hint = _suggest_name(names[0])
        message = f"unknown command or topic `{names[0]}`{hint}\nto list the topics: gitmesh help {_LIST}"
        raise UsageError(message, "gitmesh help --all")
    for name in names:
        if not isinstance(ctx.command, click.Group):
            raise UsageError(f"`{ctx.command_path}` has no subcommands", f"{ctx.command_path} --help")
        _, command, _ = ctx.command.resolve_command(ctx, [name])
        assert command is not None
        ctx = command.context_class(command, parent=ctx, info_name=name, **command.context_settings)
    if show_all and isinstance(ctx.command, Commands):
        click.echo(ctx.command.get_full_help(ctx))
    else:
        click.echo(ctx.get_help())
    if len(names) == 1 and (guide := names[0] + GUIDE_SUFFIX) in topics():
        click.echo(f"\nFor the guide, run `gitmesh help {guide}`.", err=True)


def _list_topics() -> str:
    formatter = click.get_current_context().make_formatter()
    width = max(map(len, topics()))
    formatter.write("Run `gitmesh help TOPIC [SECTION]` to read a page, or `gitmesh help WORDS` to search.\n")
    for group, members in groupby(topics().values(), lambda each: each.group):
        with formatter.section(group):
            formatter.write_dl([(each.name.ljust(width), each.title) for each in members])
    return formatter.getvalue()


def _print_topic(topic: HelpTopic, section: str) -> None:
    if section and section not in (sections := list(topic.sections())):
        hint = did_you_mean(section, sections)
        raise UsageError(f"`{topic.name}` has no section `{section}`{hint}", f"gitmesh help {topic.name}")
    text = topic.read(section)
    if supports_colour(sys.stdout):
        formatted = StringIO()
        page.show(text, formatted, get_terminal_size().columns)
        text = formatted.getvalue()
    _print_paged(text)


def _print_paged(text: str) -> None:
    if sys.stdout.isatty() and text.count("\n") >= get_terminal_size().lines:
        click.echo_via_pager(text.rstrip("\n"))
    else:
        click.echo(text, nl=False)
