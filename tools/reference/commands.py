"""The command reference, from the Click commands."""

import inspect
import re
import sys
from collections.abc import Collection, Iterator

import click

from gitmesh.cli.change_options import SHARED_HELP
from gitmesh.cli.help_pages import examples_of
from gitmesh.cli.main import COMMANDS, cli
from tools.reference.markdown import heading_link, table

_WIDTH = 88
_PLAIN_EDIT = "move"
_SHARED = (*SHARED_HELP, "repo", "form")
_FREQUENT = {
    "logs": ("container", "on", "credentials"),
    "pull": ("root", "verbose"),
    "trust renew": ("keys",),
}
"""Further options that many commands have, by a command whose help describes them."""
_SAME_AS = {
    "gitmesh release": "gitmesh add",
    "gitmesh assign": "gitmesh add",
    "gitmesh recover": "gitmesh backup enable",
}
"""Commands that repeat many options of another."""
_CODE_OR_ASTERISK = re.compile(r"(`[^`]*`)|\*")
_PREFORMATTED = "\b\n"
"""Starts a paragraph that Click does not wrap."""


def blocks() -> Iterator[str]:
    """Yield an index and the help of every command, grouped as in `gitmesh help --all`."""
    root = click.Context(cli, info_name="gitmesh", terminal_width=_WIDTH, **cli.context_settings)
    groups = {
        title: [context for name in names for context in _walk(root, name)]
        for title, names in COMMANDS.items()
    }
    yield "# Command reference"
    yield (
        "`gitmesh COMMAND --help` prints the same text, with every option in full. "
        "For scripting, see [exit codes and output formats](exit-codes.md)."
    )
    for title, contexts in groups.items():
        rows = (
            (heading_link(each.command_path), each.command.get_short_help_str(sys.maxsize))
            for each in contexts
            if each.parent is root
        )
        yield table((title, "Purpose"), rows)
    by_path = {each.command_path: each for contexts in groups.values() for each in contexts}
    shared = _option_lines(by_path[f"gitmesh {_PLAIN_EDIT}"], only=_SHARED)
    frequent = [
        line for name, only in _FREQUENT.items() for line in _option_lines(by_path[f"gitmesh {name}"], only)
    ]
    yield "## Shared options"
    rules = "../how-to/deploy-change.md#shared-options"
    yield f"Commands that change the mesh have these. See [their rules]({rules})."
    yield "\n".join(shared)
    yield "Several commands also have these:"
    yield "\n".join(frequent)
    for title, contexts in groups.items():
        yield f"## {title}"
        for context in contexts:
            yield f"### {context.command_path}"
            options = _refer_to_shared(_option_lines(context), shared, frequent)
            if model := _SAME_AS.get(context.command_path):
                options = _refer(options, _option_lines(by_path[model]), heading_link(model))
            yield from _describe(context, options)


def _describe(context: click.Context, options: list[str]) -> Iterator[str]:
    """Yield a command's help as paragraphs and a list, which wrap on a phone, unlike Click's columns."""
    command = context.command
    yield f"```text\n{command.get_usage(context)}\n```"
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        if paragraph.startswith(_PREFORMATTED):
            yield f"```text\n{paragraph.removeprefix(_PREFORMATTED)}\n```"
        else:
            yield _escape(paragraph)
    if options:
        yield "Options:"
        yield "\n".join(options)
    examples = examples_of(context)
    lines = "\n  ".join(("Examples:", *examples)) if examples[1:] else command.epilog
    yield f"```text\n{lines}\n```"


def _refer_to_shared(options: list[str], shared: list[str], frequent: list[str]) -> list[str]:
    """Replace the options that the section "Shared options" describes with links to it."""
    link = "[shared options](#shared-options)"
    if shared[0] not in options:
        return _refer(options, [*shared, *frequent], f"the {link}")
    own = [each for each in options if each not in shared and each not in frequent]
    further = [_name(each) for each in options if each in frequent]
    return [*own, f"- The {link}" + (f", with {', '.join(further)}" if further else "")]


def _refer(options: list[str], described: list[str], link: str) -> list[str]:
    """Replace the options that are described elsewhere with one line, which names them and links there."""
    names = [_name(each) for each in options if each in described]
    own = [each for each in options if each not in described]
    return [*own, f"- {', '.join(names)}: see {link}"] if names else own


def _name(line: str) -> str:
    """Return the long form of a line's option, without its argument."""
    return f"`{re.findall(r'--[a-z0-9-]+', line)[0]}`"


def _option_lines(context: click.Context, only: Collection[str] = ()) -> list[str]:
    options = (each for each in context.command.params if isinstance(each, click.Option))
    records = (each.get_help_record(context) for each in options if not only or each.name in only)
    return [f"- `{name}`: {_escape(text)}" for name, text in filter(None, records)]


def _escape(text: str) -> str:
    """Return the text as one line, with the asterisks outside code escaped."""
    return _CODE_OR_ASTERISK.sub(lambda found: found[1] or r"\*", " ".join(text.split()))


def _walk(parent: click.Context, name: str) -> Iterator[click.Context]:
    """Yield the context of a command, then those of its subcommands."""
    assert isinstance(parent.command, click.Group)
    command = parent.command.get_command(parent, name)
    assert command is not None
    context = click.Context(command, parent, name, **command.context_settings)
    yield context
    if isinstance(command, click.Group):
        for each in command.list_commands(context):
            yield from _walk(context, each)
