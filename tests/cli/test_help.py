"""The command list, `gitmesh help`, and hints for other tools' command names."""

from __future__ import annotations

import inspect
import re

import click
import pytest
from click.testing import CliRunner, Result

from gitmesh.cli.help_layouts import LAYOUTS, SHARED_COMMON, SHARED_GROUPS
from gitmesh.cli.main import DESTRUCTIVE, EVERYDAY, HINTS, cli
from tests.cli.test_help_examples import TOP_COMMANDS, command_names, find_command
from tests.docs.test_mentioned_commands import command_error
from tests.real import PROJECT


def gitmesh(*words: str) -> Result:
    # Click uses 78 columns of an 80-column terminal.
    return CliRunner().invoke(cli, words, prog_name="gitmesh", terminal_width=78)


@pytest.mark.parametrize("name", command_names())
def test_summary_is_complete_on_one_line_at_80_columns(name: str) -> None:
    *parent, last = name.split()
    summary = inspect.cleandoc(find_command(name.split())[0].help or "").partition("\n\n")[0]
    assert len(summary) <= 55 and summary.endswith(".")
    page = gitmesh("help", "--all", *parent).output
    assert [last, summary] in [line.split(None, 1) for line in page.splitlines()]


def test_default_help_lists_the_everyday_commands() -> None:
    lines = gitmesh("--help").output.splitlines()
    assert len(lines) <= 35 and max(map(len, lines)) <= 80
    listed, examples = lines[: lines.index("Examples:")], lines[lines.index("Examples:") + 1 : -2]
    assert [line.split()[0] for line in listed if line.startswith("  ")] == list(EVERYDAY)
    assert examples and not any(map(command_error, examples))
    assert gitmesh("-h").output.splitlines() == lines
    assert "gitmesh help --all" in lines[-1]
    assert {"check", "plan", "deploy", "history"} <= EVERYDAY.keys()


@pytest.mark.parametrize("name", EVERYDAY)
def test_default_help_repeats_the_summary_of_the_command(name: str) -> None:
    assert EVERYDAY[name] == find_command([name])[0].get_short_help_str(80)


def option_names(name: str) -> list[str]:
    params = find_command(name.split())[0].params
    return [max(each.opts, key=len) for each in params if isinstance(each, click.Option) and not each.hidden]


def listed_options(page: str) -> list[str]:
    return re.findall(r"(?m)^  (?:-\w, )?(--[\w-]+)", page)


@pytest.mark.parametrize("name", command_names())
def test_brief_help_fits_35_lines_and_points_to_what_it_omits(name: str) -> None:
    done, full = gitmesh(*name.split(), "-h"), gitmesh(*name.split(), "--help").stdout
    lines = done.stdout.splitlines()
    assert done.exit_code == 0 and len(lines) <= 35 and max(map(len, lines)) <= 80
    assert find_command(name.split())[0].get_short_help_str(80) in done.stdout
    assert re.search(rf"(?m)^  (Example: )?gitmesh {name}\b", done.stdout)
    omitted = set(re.sub(r"(?m)^(\S.*:|  -h, --help .*)$", "", full).split()) - set(done.stdout.split())
    assert not omitted or f"`gitmesh {name} --help`" in lines[-1]


@pytest.mark.parametrize("name", command_names())
def test_full_help_has_the_description_and_every_option_once_in_small_groups(name: str) -> None:
    page = gitmesh(*name.split(), "--help").stdout
    assert "".join((find_command(name.split())[0].help or "").replace("\b", "").split()) in "".join(
        page.split()
    )
    groups = [listed_options(each) for each in page.split("\n\n") if re.match(r"\S.*:\n", each)]
    assert sorted(each for group in groups for each in group) == sorted([*option_names(name), "--help"])
    assert max(map(len, groups)) <= 10


@pytest.mark.parametrize("name", LAYOUTS)
def test_layout_names_existing_options(name: str) -> None:
    layout = LAYOUTS[name]
    assert set(" ".join((layout.common or "", *layout.groups.values())).split()) <= set(option_names(name))
    for example in layout.examples:
        assert example.startswith(f"gitmesh {name} ") and command_error(example) is None
        assert all(example in gitmesh(name, option).stdout for option in ("-h", "--help"))


def test_shared_groups_name_existing_options() -> None:
    known = {each for name in command_names() for each in option_names(name)}
    assert set(SHARED_COMMON) <= set(" ".join(SHARED_GROUPS.values()).split()) <= known


def test_brief_help_of_set_shows_a_variable_and_a_secret() -> None:
    page = gitmesh("set", "notes", "-h").stdout
    assert re.search(r"env\.\w+=", page) and re.search(r"env\.\w+ --secret", page) and "--label" not in page


def test_completion_offers_every_command() -> None:
    assert [each.value for each in cli.shell_complete(click.Context(cli), "")] == list(TOP_COMMANDS)


def test_everyday_commands_are_listed_first() -> None:
    page = gitmesh("help", "--all").output
    positions = [page.index(f"\n  {name}  ") for name in ("start", "status", "assign", "trust", "boot")]
    assert positions == sorted(positions)


@pytest.mark.parametrize("name", ["", *command_names()])
def test_help_command_prints_the_same_page_as_the_option(name: str) -> None:
    done = gitmesh("help", *name.split())
    assert (done.exit_code, done.stdout) == (0, gitmesh(*name.split(), "--help").stdout)


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        ("uninstall", "gitmesh leave"),
        ("secret set", "env.KEY --secret"),
        ("config:set A=b", "gitmesh set"),
        ("validate", "gitmesh check"),
        ("lsit", "`list`"),
        ("deploy gitea", "gitmesh sync --commit"),
        ("list --json", "gitmesh list --format json"),
        ("update", "gitmesh image update"),
        *((word, "gitmesh release") for word in ("build", "push", "up", "apps:create", "deploy shop")),
        ("run nginx", "gitmesh add IMAGE:TAG"),
        ("setup", "gitmesh help start"),
        ("compose up", "gitmesh import compose"),
        ("domains:add", "web.name="),
        ("set notes ../.env", "--from-file"),
        ("set notes --env-file .env", "--from-file"),
        ("set notes --env-file=.env", "--from-file"),
        ("rm", "gitmesh remove"),
        ("pause gitea", "gitmesh node pause"),
        ("unpause gitea", "gitmesh resume"),
        ("help uninstall", "gitmesh leave"),
        ("help chekc", "did you mean `check`"),
        ("help node lsit", "did you mean `list`"),
        ("help node nothing", "gitmesh node -"),
        ("help check xylophone", "gitmesh check --help"),
    ],
)
def test_unknown_command_is_a_usage_error_with_a_hint(words: str, hint: str) -> None:
    done = gitmesh(*words.split())
    assert (done.exit_code, done.stdout) == (2, "")
    assert hint in done.stderr


@pytest.mark.parametrize(
    "words", ["leaves", "remvoe", "stpo", "route", "store", "help purg", "node remote", "node invoke"]
)
def test_no_command_is_guessed_if_the_closest_is_destructive(words: str) -> None:
    done = gitmesh(*words.split())
    assert done.exit_code == 2 and "?" not in done.stderr
    assert DESTRUCTIVE.isdisjoint(re.findall(r"\w+", done.stderr))


def test_destructive_commands_exist() -> None:
    assert {name.split()[-1] for name in command_names()} >= DESTRUCTIVE


@pytest.mark.parametrize("word", HINTS)
def test_hints_name_existing_commands_and_pages(word: str) -> None:
    assert word not in TOP_COMMANDS
    for _, how in HINTS[word]:
        if how.startswith("see "):
            assert (PROJECT / how.removeprefix("see ")).is_file()
        else:
            assert command_error(how) is None


def test_yes_has_its_short_form_in_every_command() -> None:
    options = (each.opts for name in command_names() for each in find_command(name.split())[0].params)
    assert {tuple(each) for each in options if "--yes" in each} == {("--yes", "-y")}
