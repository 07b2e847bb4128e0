"""Every command's help ends with an example that parses."""

from __future__ import annotations

import shlex

import click
import pytest
from click.testing import CliRunner

from gitmesh.app.errors import CommandError
from gitmesh.cli.main import COMMANDS, cli
from gitmesh.cli.output.terminal import print_error
from tests.cli.context import context_of

TOP_COMMANDS = [name for commands in COMMANDS.values() for name in commands]


def find_command(words: list[str]) -> tuple[click.Command, list[str]]:
    """Return the command named by `words` and its remaining arguments."""
    command: click.Command = cli
    while isinstance(command, click.Group) and words:
        found = command.get_command(click.Context(command), words[0])
        assert found is not None, words[0]
        command, words = found, words[1:]
    return command, words


def command_names() -> list[str]:
    """Return the full name of every command and subcommand."""
    groups = {name: find_command([name])[0] for name in TOP_COMMANDS}
    below = [
        f"{name} {each}"
        for name, group in groups.items()
        if isinstance(group, click.Group)
        for each in group.commands
    ]
    return [*TOP_COMMANDS, *below]


@pytest.mark.parametrize("name", command_names())
def test_each_help_has_an_example_that_parses(name: str) -> None:
    done = CliRunner().invoke(cli, [*name.split(), "--help"])
    assert done.exit_code == 0
    _, found, example = done.output.replace("\\\n", "").splitlines()[-1].partition("gitmesh ")
    assert found, "no example"
    assert f"{example} ".startswith(f"{name} ")
    command, words = find_command(shlex.split(example.partition(" > ")[0].partition(" && ")[0]))
    with context_of(command) as ctx:
        _, rest, _ = command.make_parser(ctx).parse_args(words)
    assert rest == []


@pytest.mark.rule("F6")
def test_errors_escape_control_characters(capsys: pytest.CaptureFixture[str]) -> None:
    print_error(CommandError("refused by \x1b[31mthe hook\nof \x9bthe remote", "git push \x07"))
    output = capsys.readouterr().err
    assert output == "error: refused by \\x1b[31mthe hook\nof \\x9bthe remote\n  try: git push \\x07\n"
