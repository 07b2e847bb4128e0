"""What gitmesh's commands accept, and the commands that it prints as advice."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence

import click

from gitmesh.cli.main import cli
from tests.cli.context import context_of

_PLACEHOLDER = re.compile(r"…|\b[A-Z]{3,}\b")
_SCRIPT_OPTIONS = ("--format=json", "--yes", "--wait=2")


def all_commands(group: click.Group = cli, prefix: str = "") -> Iterator[str]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if isinstance(command, click.Group):
            yield from all_commands(command, f"{prefix}{name} ")
        else:
            yield prefix + name


def find_command(words: Sequence[str]) -> tuple[str, click.Command | None]:
    """Return the name of the command that `words` start with, and the command if it exists."""
    command, depth = cli, 0
    while isinstance(command, click.Group) and depth < len(words):
        command, depth = command.get_command(click.Context(command), words[depth]), depth + 1
    return " ".join(words[:depth]), command


def accepts_option(words: Sequence[str], option: str) -> bool:
    _, command = find_command(words)
    return any(option.partition("=")[0] in each.opts + each.secondary_opts for each in command.params)


def as_in_a_script(words: Sequence[str]) -> tuple[str, ...]:
    """Add the options for JSON, no questions and a short wait, if the command has them."""
    return (*words, *(each for each in _SCRIPT_OPTIONS if accepts_option(words, each)))


def usage_error(words: Sequence[str]) -> str:
    """Return why gitmesh would reject the arguments, or ""."""
    name, command = find_command(words)
    if command is None:
        return f"there is no command `{name}`"
    try:
        command.make_parser(context_of(command)).parse_args(list(words[len(name.split()) :]))
    except click.UsageError as error:
        return error.format_message()
    return ""


def advice_in(document: object) -> Iterator[str]:
    """Yield the commands that a JSON document suggests, at any depth."""
    if isinstance(document, list):
        for each in document:
            yield from advice_in(each)
    elif isinstance(document, dict):
        yield from filter(None, [document.get("command"), *document.get("commands", ())])
        yield from advice_in(list(document.values()))


def split_advice(advice: str) -> list[list[str]]:
    """Return the programs of a line such as `git push && gitmesh sync`, or none if it has a placeholder."""
    command = advice.partition("  #")[0]
    if _PLACEHOLDER.search(command.replace("HEAD", "")):
        return []
    return [shlex.split(each) for each in re.split(" && |; (?=gitmesh )", command)]
