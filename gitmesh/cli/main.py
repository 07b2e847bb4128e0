"""The root command group.

A node runs `gitmesh pull` every minute, so startup must be fast: Click is the only library imported here, and
each command's module is imported on use.
"""

from __future__ import annotations

import gc
import importlib
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, NoReturn

import click

from gitmesh import __version__
from gitmesh.app.errors import CommandError, ConcurrentEditError, DeclinedError, UsageError
from gitmesh.cli.exits import EXIT_INTERRUPTED, exit_broken_pipe, exit_interrupted
from gitmesh.cli.output.terminal import (
    CommandFailure,
    command_errors,
    command_for_reader,
    print_error,
    printing_warnings,
)

COMMANDS = {
    "Get started": {
        "start": "gitmesh.cli.commands.start:start",
        "add": "gitmesh.cli.commands.add:add",
        "release": "gitmesh.cli.commands.release:release",
        "import": "gitmesh.cli.commands.import_:import_",
        "init": "gitmesh.cli.commands.init:init",
        "forge": "gitmesh.cli.commands.forge:forge",
        "demo": "gitmesh.cli.commands.demo:demo",
    },
    "Inspect and troubleshoot": {
        "status": "gitmesh.cli.commands.status:status",
        "list": "gitmesh.cli.commands.list:list_services",
        "history": "gitmesh.cli.commands.history:history",
        "overview": "gitmesh.cli.commands.overview:overview",
        "logs": "gitmesh.cli.commands.logs:logs",
        "top": "gitmesh.cli.commands.top:top",
        "show": "gitmesh.cli.commands.show:show",
        "explain": "gitmesh.cli.commands.explain:explain",
        "graph": "gitmesh.cli.commands.graph:graph",
        "what-if": "gitmesh.cli.commands.what_if:what_if",
        "doctor": "gitmesh.cli.commands.doctor:doctor",
    },
    "Configure services": {
        "assign": "gitmesh.cli.commands.assign:assign",
        "remove": "gitmesh.cli.commands.remove:remove",
        "set": "gitmesh.cli.commands.set:set_value",
        "pin": "gitmesh.cli.commands.pin:pin",
        "choose": "gitmesh.cli.commands.choose:choose",
        "place": "gitmesh.cli.commands.place:place",
        "image": "gitmesh.cli.commands.image:image",
    },
    "Review and deploy": {
        "check": "gitmesh.cli.commands.check:check",
        "plan": "gitmesh.cli.commands.plan:plan",
        "approve": "gitmesh.cli.commands.approve:approve",
        "sync": "gitmesh.cli.commands.sync:sync",
        "preview": "gitmesh.cli.commands.preview:preview",
        "rollback": "gitmesh.cli.commands.rollback:rollback",
        "deploy": "gitmesh.cli.commands.deploy:deploy",
        "audit": "gitmesh.cli.commands.audit:audit",
    },
    "Operate services and data": {
        "exec": "gitmesh.cli.commands.exec:exec_",
        "restart": "gitmesh.cli.commands.restart:restart",
        "stop": "gitmesh.cli.commands.stop:stop",
        "resume": "gitmesh.cli.commands.resume:resume",
        "move": "gitmesh.cli.commands.move:move",
        "backup": "gitmesh.cli.commands.backup:backup",
        "restore": "gitmesh.cli.commands.restore:restore",
        "recover": "gitmesh.cli.commands.recover:recover",
        "purge": "gitmesh.cli.commands.purge:purge",
    },
    "Secrets": {
        "hand": "gitmesh.cli.commands.hand:hand",
        "reveal": "gitmesh.cli.commands.reveal:reveal",
        "rotate": "gitmesh.cli.commands.rotate:rotate",
        "vault": "gitmesh.cli.commands.vault:vault",
    },
    "Nodes and trust": {
        "node": "gitmesh.cli.commands.node:node",
        "upgrade": "gitmesh.cli.commands.upgrade:upgrade",
        "trust": "gitmesh.cli.commands.trust:trust",
        "genesis": "gitmesh.cli.commands.genesis:genesis",
    },
    "Run on a node": {
        "enrol": "gitmesh.cli.commands.enrol:enrol",
        "pull": "gitmesh.cli.commands.pull:pull",
        "boot": "gitmesh.cli.commands.boot:boot",
        "leave": "gitmesh.cli.commands.leave:leave",
    },
    "Tools": {
        "catalogue": "gitmesh.cli.commands.catalogue:catalogue",
        "schema": "gitmesh.cli.commands.schema:schema",
        "completion": "gitmesh.cli.commands.completion:completion",
        "help": "gitmesh.cli.commands.help:help_",
    },
}
"""Each command's import path, grouped by task in the order of `gitmesh help --all`."""

EVERYDAY = {
    "demo": "Run a three-node example mesh on this machine.",
    "start": "Set up a new mesh on a Debian or Ubuntu server.",
    "add": "Deploy a service, or list the available ones.",
    "release": "Build a Dockerfile, push its image and deploy it.",
    "status": "Show the mesh's health, problems and suggested fixes.",
    "list": "List services with their state, URL and version.",
    "logs": "Show a service's logs or requests.",
    "exec": "Open a shell or database client, or run a command.",
    "restart": "Restart a service and wait until it is healthy.",
    "set": "Set a service's values, variables and secrets.",
    "image": "Pin and update container images.",
    "check": "Validate the mesh and report every problem.",
    "plan": "Preview what a change will do to each service.",
    "deploy": "Show the plan of your edits, ask, and deploy them.",
    "sync": "Deploy main now and wait until it is healthy.",
    "history": "List deployments with their version and outcome.",
    "rollback": "Return a service to its last healthy configuration.",
    "stop": "Stop a service, keeping its data.",
    "resume": "Start a stopped or paused service.",
    "move": "Move a service to another node, or rename a module.",
    "remove": "Remove a service from the mesh.",
    "backup": "Enable, take and list encrypted backups.",
    "restore": "Restore a service from a backup or a dump.",
    "node": "List, add, rename, pause, replace and revoke nodes.",
}
"""The default help, which has at most 35 lines. Repeating the summaries avoids importing the commands."""

_FIRST_STEPS = """
Examples:
  gitmesh start example.org root@203.0.113.7
  gitmesh add miniflux
  gitmesh set miniflux env.TZ=UTC --sync

More: `gitmesh COMMAND --help`, `gitmesh help --all`, `gitmesh help topics`.
"""
_IS_BRIEF = "gitmesh.is_brief_help"

KEEP_PRIVATE = frozenset(
    (
        "forge",
        "genesis",
        "recover",
        "init",
        "enrol",
        "pull",
        "boot",
        "leave",
        "doctor",
        "vault",
        "deploy",
        "approve",
        "trust",
        "hand",
        "reveal",
        "add",
        "release",
        "show",
        "top",
        "exec",
        "restart",
        "backup",
        "node",
        "upgrade",
    )
)
"""The commands that handle private keys or secrets, and therefore protect their memory (C10)."""

_IMPORT_PATHS = {name: where for commands in COMMANDS.values() for name, where in commands.items()}


_DATABASE = ("to open a service's database", "gitmesh exec NAME --db")
_ADD = (
    ("to deploy a new service", "gitmesh add NAME"),
    ("to run an image", "gitmesh add IMAGE:TAG"),
)
_RELEASE = ("to build a Dockerfile, push its image and deploy it", "gitmesh release NAME DIRECTORY")
_EDITS = ("to deploy your edits", "gitmesh sync --commit")
_DEPLOY = (
    _EDITS,
    _RELEASE,
    *_ADD,
    ("to deploy another version of an image", "gitmesh image set NAME TAG --sync"),
)
_SYNC_OPTIONS = frozenset({"--yes", "-y", "--dry-run", "--pr", "--repo"})
_URLS = ("to list the services' URLs", "gitmesh list")
_DOMAINS = (_URLS, ("to change a service's domain", "gitmesh set NAME web.name=DOMAIN"))
_FORWARD = (
    ("to forward a local port to a service", "gitmesh exec NAME --forward PORT"),
    ("to forward a local port to its database", "gitmesh exec NAME --db --forward PORT"),
)
_HISTORY = ("to list deployments", "gitmesh history NAME")
_JOB = ("to run a scheduled job now", "gitmesh exec NAME --job JOB")
_LIST = ("to list services", "gitmesh list")
_REMOVE = ("to remove a service", "gitmesh remove NAME")
_SECRETS = (
    ("to set a password or API key", "gitmesh set NAME env.KEY --secret"),
    ("to load a .env file", "gitmesh set NAME --from-file .env"),
    ("to supply a secret that a module declares", "gitmesh hand SECRET"),
    ("to list a service's secrets", "gitmesh show NAME"),
    ("to read a secret", "gitmesh reveal SECRET --now"),
    ("to replace a generated secret", "gitmesh rotate SECRET"),
)
_SETUP = ("to set up a server", "gitmesh help start")
_SHELL = ("to open a shell in a container", "gitmesh exec NAME")
_SHOW = ("to show the settings that a service runs with", "gitmesh show NAME")
_VARIABLES = (
    ("to list a service's settings", "gitmesh set NAME"),
    ("to set an environment variable", "gitmesh set NAME env.KEY VALUE"),
    *_SECRETS[:2],
    _SHOW,
)
HINTS: dict[str, Sequence[tuple[str, str]]] = {
    "app": [_LIST, *_ADD, _RELEASE],
    "apply": _DEPLOY,
    "apps": [_LIST, *_ADD, _RELEASE],
    "build": [_RELEASE],
    "compose": [("to convert a Compose project", "gitmesh import compose FILE")],
    "config": _VARIABLES,
    "console": [_SHELL, _DATABASE],
    "create": [*_ADD, _RELEASE],
    "cron": [_JOB],
    "dashboard": [("to open the web overview", "gitmesh overview")],
    "delete": [_REMOVE],
    "describe": [_SHOW],
    "diff": [("to show what your edits would change", "gitmesh plan")],
    "domain": _DOMAINS,
    "domains": _DOMAINS,
    "down": [("to stop a service and keep its data", "gitmesh stop NAME")],
    "env": _VARIABLES,
    "events": [_HISTORY],
    "forward": _FORWARD,
    "inspect": [_SHOW, ("to show where its values come from", "gitmesh explain NAME")],
    "install": [*_ADD, _SETUP],
    "job": [_JOB],
    "jobs": [_JOB, _SHOW],
    "launch": [_RELEASE, *_ADD],
    "lint": [("to validate the mesh", "gitmesh check")],
    "login": [
        ("to push to the mesh's registry, which needs no login", "gitmesh release NAME DIRECTORY"),
        ("to give nodes a login for another registry", "gitmesh help update-images"),
    ],
    "ls": [_LIST],
    "mysql": [_DATABASE],
    "open": [_URLS, ("to open the web overview", "gitmesh overview")],
    "pause": [
        ("to stop a service", "gitmesh stop NAME"),
        ("to pause changes to a node or service", "gitmesh node pause NAME --reason TEXT --until DATE"),
    ],
    "port-forward": _FORWARD,
    "promote": [("to deploy the image of staging", "gitmesh image set NAME --from NAME-staging --sync")],
    "proxy": _FORWARD,
    "ps": [_LIST],
    "psql": [_DATABASE],
    "push": [_RELEASE, _EDITS],
    "redeploy": _DEPLOY,
    "releases": [_HISTORY],
    "rm": [_REMOVE],
    "run": [
        *_ADD,
        ("to run a command in a disposable container", "gitmesh exec NAME --new -- COMMAND"),
        _JOB,
    ],
    "scale": [
        ("to change a service's limits", "gitmesh set NAME limits.memory=1g limits.cpus=2"),
        ("to run more copies on other nodes", "gitmesh set NAME replicas NODE,NODE"),
    ],
    "secret": _SECRETS,
    "secrets": _SECRETS,
    "setup": [_SETUP],
    "shell": [_SHELL],
    "ssh": [_SHELL],
    "stats": [("to show CPU, memory and database connections", "gitmesh top")],
    "tunnel": _FORWARD,
    "unassign": [_REMOVE],
    "uninstall": [_REMOVE, ("to uninstall gitmesh, run on the node", "gitmesh leave")],
    "unpause": [("to end a pause", "gitmesh resume NAME")],
    "up": _DEPLOY,
    "update": [
        ("to update container images", "gitmesh image update"),
        ("to upgrade gitmesh", "gitmesh upgrade"),
    ],
    "validate": [("to validate the mesh", "gitmesh check")],
    "version": [("to print the version", "gitmesh --version")],
}
"""Tasks and how to do them, for command names from other tools. The closest spelling would mislead."""

DESTRUCTIVE = frozenset(
    {"leave", "purge", "remove", "revoke"}
    | {"move", "recover", "replace", "restart", "restore", "rollback", "rotate", "stop"}
)
"""The commands and subcommands that delete, replace or interrupt something, and are never a guess."""


def suggest_command(name: str, known: Sequence[str]) -> str:
    """Return a "did you mean" suffix for a misspelt command, or "" if the closest is destructive or far."""
    from gitmesh.core.model.wording import closest_match  # imported late to keep startup fast

    near = closest_match(name.lower(), known, cutoff=0.75)
    return f"; did you mean `{near}`?" if near and near not in DESTRUCTIVE else ""


def _format_hints(hints: Sequence[tuple[str, str]]) -> str:
    return "".join(f"\n{task}: {command_for_reader(how)}" for task, how in hints)


@contextmanager
def _hinting_at_usage() -> Iterator[None]:
    """Replace Click's guesses for an unknown subcommand and for `--json`."""
    try:
        yield
    except click.UsageError as error:
        ctx, unknown = error.ctx, getattr(error, "command_name", None)  # only newer Clicks guess a command
        if ctx and unknown and isinstance(ctx.command, click.Group):
            hint = suggest_command(unknown, ctx.command.list_commands(ctx))
            raise UsageError(f"unknown command `{unknown}`{hint}", f"{ctx.command_path} --help") from None
        is_json = isinstance(error, click.NoSuchOption) and error.option_name == "--json"
        if ctx and is_json and any("--format" in each.opts for each in ctx.command.params):
            raise UsageError("unknown option `--json`", f"{ctx.command_path} --format json") from None
        raise


class _HelpContext(click.Context):
    """The context of every command below the root. Click asks it for the help."""

    def get_help(self) -> str:
        from gitmesh.cli.help_pages import brief_page, full_page  # imported late to keep startup fast

        return brief_page(self) if self.meta.get(_IS_BRIEF) else full_page(self)


def _use_help_pages(command: click.Command) -> None:
    command.context_class = _HelpContext
    for each in command.commands.values() if isinstance(command, click.Group) else ():
        _use_help_pages(each)


class Commands(click.Group):
    """The group of all commands; a command's module is imported when it is used, or for the full help."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(_IMPORT_PATHS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import and return the command, or None if the name is unknown."""
        if cmd_name not in _IMPORT_PATHS:
            return None
        module, _, attribute = _IMPORT_PATHS[cmd_name].partition(":")
        command = getattr(importlib.import_module(module), attribute)
        assert isinstance(command, click.Command)
        _use_help_pages(command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command, or raise UsageError with a hint or the closest name."""
        name = args[0]
        if name not in _IMPORT_PATHS and not ctx.resilient_parsing and not name.startswith("-"):
            # Heroku and Dokku write `config:set`.
            hints = _format_hints(HINTS.get(name.partition(":")[0], ()))
            hint = hints or suggest_command(name, list(_IMPORT_PATHS))
            raise UsageError(f"unknown command `{name}`{hint}", "gitmesh help --all")
        if name == "deploy" and args[1:] and not args[1].startswith("-") and not ctx.resilient_parsing:
            raise UsageError(f"`deploy` takes no name{_format_hints(_DEPLOY)}")
        if name == "deploy" and not ctx.resilient_parsing and _SYNC_OPTIONS.intersection(args):
            again = shlex.join(["gitmesh", "sync", "--commit", *args[1:]])
            raise UsageError("`deploy` always asks, and runs in the clone; `sync` has these options", again)
        # Click does not tell a command which spelling asked for its help.
        ctx.meta[_IS_BRIEF] = next((each for each in args if each in ("-h", "--help")), None) == "-h"
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command, and pass its warnings and expected errors to Click for printing."""
        try:
            with printing_warnings(), command_errors(), _hinting_at_usage():
                return super().invoke(ctx)
        except CommandError as error:
            raise CommandFailure(error) from None

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the default help, which lists only the everyday commands."""
        self.format_usage(ctx, formatter)
        formatter.write(f"{self.get_short_help_str(sys.maxsize)}\n\n")
        with formatter.indentation():
            formatter.write_dl(list(EVERYDAY.items()))
        formatter.write(_FIRST_STEPS)

    def get_full_help(self, ctx: click.Context) -> str:
        """Return the help with every command, the global options and the exit codes."""
        formatter = ctx.make_formatter()
        super().format_help(ctx, formatter)
        return formatter.getvalue().rstrip("\n")

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands, grouped by task."""
        width = max(map(len, _IMPORT_PATHS))
        for title, commands in COMMANDS.items():
            rows = []
            for name in commands:
                command = self.get_command(ctx, name)
                # No limit: a narrow terminal wraps the summary instead of truncating it.
                rows.append((name.ljust(width), command.get_short_help_str(sys.maxsize) if command else ""))
            with formatter.section(title):
                formatter.write_dl(rows)


@click.command(
    cls=Commands,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    epilog="Example: gitmesh set gitea env.TZ=UTC --sync",
)
@click.version_option(__version__, "--version", prog_name="gitmesh", message="%(prog)s %(version)s")
def cli() -> None:
    """Deploy services to Linux machines from git.

    Run `gitmesh help COMMAND` for the options of a command and an example, or `gitmesh help topics` for the
    manual.

    Exit codes: 0 success, 1 failure, 2 usage error, 3 change refused, 75 stale or rejected deployment, 130
    interrupted.
    """


def main(arguments: Sequence[str] | None = None) -> NoReturn:
    """Run one command and exit. Expected errors print a message instead of a traceback."""
    # Commands are short-lived and keep their data until exit. Garbage collection takes a third of a large
    # check and frees nothing.
    gc.disable()
    if KEEP_PRIVATE.intersection((sys.argv[1:] if arguments is None else arguments)[:1]):
        from gitmesh.host.node.memory import protect_process_memory

        protect_process_memory()
    if sys.platform == "darwin":
        from gitmesh.cli.authorities import use_system_authorities

        use_system_authorities()
    try:
        code = _run_with_retries(arguments)
        sys.stdout.flush()
    except click.ClickException as failure:
        failure.show()
        cause = failure.error if isinstance(failure, CommandFailure) else failure
        if isinstance(cause, click.UsageError | UsageError):
            from gitmesh.cli.output.json_errors import report_usage_error

            report_usage_error(cause, sys.argv[1:] if arguments is None else arguments)
        sys.exit(failure.exit_code)
    except (click.Abort, KeyboardInterrupt) as ended:
        # Click aborts both for Ctrl-C, which is then the context, and for the answer no.
        if isinstance(ended, click.Abort) and ended.__context__ is None:
            print_error(DeclinedError("the mesh is unchanged"))
            sys.exit(EXIT_INTERRUPTED)
        if isinstance(ended, click.Abort) and ended.__cause__ is None and sys.stderr.isatty():
            click.echo(err=True)  # a question has left its line open
        exit_interrupted()
    except BrokenPipeError:
        exit_broken_pipe()
    except OSError as error:
        where = f"{error.filename}: " if error.filename is not None else ""
        print_error(CommandError(f"{where}{error.strerror or error}"))
        sys.exit(CommandError.exit_code)
    sys.exit(code if isinstance(code, int) else 0)


def _run_with_retries(arguments: Sequence[str] | None) -> Any:
    """Run a command, retrying if another process edited the same file first."""
    for _ in range(9):
        with suppress(ConcurrentEditError):
            return cli.main(arguments, prog_name="gitmesh", standalone_mode=False)
    try:
        return cli.main(arguments, prog_name="gitmesh", standalone_mode=False)
    except ConcurrentEditError as overtaken:
        message = f"another process keeps changing {overtaken}; nothing was written"
        raise CommandFailure(CommandError(message)) from None
