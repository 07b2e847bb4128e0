"""The options that every command which changes the mesh shares."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import wraps
from typing import Any

import click
from click.core import ParameterSource

from gitmesh.app.log import if_interrupted
from gitmesh.app.publish.stranded_branches import recording_stranded_branches
from gitmesh.cli.options import SHOWS_COMMANDS, Command, format_option, repo_option
from gitmesh.cli.output.given_options import META_KEY, ChangeOptions, change_options

_ALWAYS_DEPLOYS = "this command waits for its own deployment, so it cannot leave its change uncommitted"
_PROPOSED_EXIT_CODES = (0, 75)
"""The codes from which a script concludes that a pull request awaits its merge."""

SHARED_HELP = {
    "sync": "Commit, push and wait for the deployment, or only edit the files. If main is protected, --sync "
    "opens a pull request. Default: ask in a terminal if mesh.yaml sets `ask-to-deploy`, or else only edit.",
    "pr": "Commit the change on a branch and open a pull request.",
    "dry_run": "Show the plan, and change nothing.",
    "yes": "Ask no questions. This only edits the files; to deploy too, add --sync.",
    "wait": "Wait up to MINUTES for the deployment.",
    "verbose": "Also show the plan's steps and defaults, and any shell commands that set up a machine.",
}


def edit_options(
    *,
    enrols: str = "",
    helps: Mapping[str, str] = {},
    form: Callable[[Command], Command] = format_option,
    is_operation: Callable[[dict[str, Any]], bool] = lambda _: False,
) -> Callable[[Command], Command]:
    """Add the shared options and --repo to a command that saves its edit with `write_changes`.

    `enrols` is the file of the node that the command enrols, in which `{name}` stands for that parameter.
    `is_operation` recognises the arguments with which the command publishes its own change instead.
    """

    def run(command: Command, arguments: dict[str, Any]) -> None:
        from gitmesh.cli.edit_command import EditCommand  # imported late to keep --help fast

        source = click.get_current_context().get_parameter_source("wait")
        change_options().is_patient = source is ParameterSource.COMMANDLINE
        if is_operation(arguments):
            from gitmesh.cli.output.review import run_operation

            run_operation(command, arguments, {"--no-sync": _ALWAYS_DEPLOYS}, is_staged=False)
            return
        EditCommand(command, arguments, enrols.format_map(arguments), change_options()).start()

    wait = _wait_option(SHARED_HELP["wait"], 15, 1)
    return lambda command: _declare(run, repo_option(form(command)), {**SHARED_HELP, **helps}, wait)


def operation_options(
    awaited: str,
    *,
    wait: int | None = 15,
    min_wait: int = 0,
    helps: Mapping[str, str] = {},
    refuses: Mapping[str, str] = {},
    is_staged: bool = False,
) -> Callable[[Command], Command]:
    """Add the shared options to a command that publishes its own change, and then waits for `awaited`.

    `refuses` has the reason for each flag that it cannot honour. A command that `is_staged` describes and
    confirms all of its stages at once, instead of the plan of each commit.
    """
    refused = {"--no-sync": _ALWAYS_DEPLOYS, **refuses}

    def run(command: Command, arguments: dict[str, Any]) -> None:
        from gitmesh.cli.output.review import run_operation  # imported late to keep --help fast

        if_interrupted("")  # some operations change machines without a push, so only they can tell
        run_operation(command, arguments, refused, is_staged=is_staged)

    texts = {
        **SHARED_HELP,
        "sync": "" if is_staged else "Deploy without asking whether to open a pull request instead.",
        "yes": "Do not ask for confirmation.",
        **{flag[2:].replace("-", "_"): "" for flag in refuses if flag != "--no-sync"},
        **helps,
    }
    waits = f"Wait up to MINUTES for {awaited}." + " Default: while there is progress." * (wait is None)
    return lambda command: _declare(run, format_option(command), texts, _wait_option(waits, wait, min_wait))


def _wait_option(text: str, default: int | None, minimum: int) -> Callable[[Command], Command]:
    limits = click.IntRange(minimum)
    return click.option(
        "--wait", type=limits, default=default, show_default=True, metavar="MINUTES", help=text
    )


def _choose_sync(context: click.Context, _: click.Parameter, given: tuple[bool, ...]) -> bool | None:
    if len(set(given)) > 1 and not context.resilient_parsing:
        context.fail("pass either --sync or --no-sync, not both")
    return given[0] if given else None


def _declare(
    run: Callable[[Command, dict[str, Any]], None],
    command: Command,
    helps: Mapping[str, str],
    wait_option: Callable[[Command], Command],
) -> Command:
    """Declare the options, hiding those without help. `command` receives those that are its parameters."""

    def flag(name: str, *spellings: str, **more: Any) -> Callable[[Command], Command]:
        text = helps[name]
        return click.option(*spellings, name, is_flag=True, help=text, hidden=not text, **more)

    @flag("sync", "--sync/--no-sync", multiple=True, callback=_choose_sync)
    @flag("pr", "--pr")
    @flag("dry_run", "--dry-run")
    @flag("yes", "--yes", "-y")
    @flag("verbose", "--verbose")
    @wait_option
    @wraps(command)
    def with_options(**arguments: Any) -> None:
        shared = {name: arguments.pop(name) for name in (*SHARED_HELP, "form")}
        meta = click.get_current_context().meta
        meta[META_KEY], meta[SHOWS_COMMANDS] = ChangeOptions(**shared), shared["verbose"]
        wanted = inspect.signature(command).parameters
        with _requiring_pull_request():
            run(command, arguments | {name: value for name, value in shared.items() if name in wanted})

    return with_options


@contextmanager
def _requiring_pull_request() -> Iterator[None]:
    """Exit with 1 if the block was to open a pull request, and has only pushed its branch."""
    with recording_stranded_branches() as stranded:
        try:
            yield
        except SystemExit as ended:
            if not (stranded and change_options().pr and ended.code in _PROPOSED_EXIT_CODES):
                raise
    if stranded and change_options().pr:
        sys.exit(1)
