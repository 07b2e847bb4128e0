"""`gitmesh exec`: run a shell, a command or a database client for a service."""

from __future__ import annotations

import sys
from itertools import pairwise, takewhile
from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.app.remote.access import HERE, Target
from gitmesh.app.remote.ssh import run_over_ssh
from gitmesh.cli import completers
from gitmesh.cli.node_options import assignment_options
from gitmesh.cli.output.prompts import is_interactive


class _StopsAtCommand(click.Command):
    """A command that leaves options such as the `-u` in `exec gitea ps -u git` to the program it runs."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert an omitted `--` before the second positional argument or a database client's option."""
        options = [each for each in self.get_params(ctx) if isinstance(each, click.Option)]
        # After --db, a separate -i or -t is an option of the database client.
        own = ({name for each in options for name in each.opts} - {"-i", "-t"}) | {"-it", "-ti"}
        with_value = {name for each in options if not each.is_flag for name in each.opts}
        pairs = enumerate(pairwise(["", *takewhile(lambda each: each != "--", args)]))
        words = [
            at
            for at, (before, each) in pairs
            if not each.startswith("-") or ("--db" in args[:at] and each.partition("=")[0] not in own)
            if before not in with_value
        ]
        if len(words) > 1:
            args = [*args[: words[1]], "--", *args[words[1] :]]
        return super().parse_args(ctx, args)


@click.command("exec", cls=_StopsAtCommand, epilog="Example: gitmesh exec gitea -- gitea admin user list")
@assignment_options
@click.argument("command", nargs=-1, metavar="[-- COMMAND]")
@click.option("--db", is_flag=True, help="Open the service's PostgreSQL, MariaDB or Redis client.")
@click.option("--kept", metavar="DATABASE", help="With --db, read this unused database of the server NAME.")
@click.option("--new", is_flag=True, help="Use a disposable container, also while the service is down.")
@click.option(
    "--job", metavar="JOB", shell_complete=completers.scheduled_jobs, help="Run this scheduled job now."
)
@click.option(
    "--forward",
    metavar="[LOCAL:]PORT",
    help="Forward a port of 127.0.0.1 to the container's PORT, or with --db to the database.",
)
@click.option("--locate", is_flag=True, hidden=True, help="Print the destination of --forward as JSON.")
@click.option("--user", "-u", metavar="USER", help="Run as this user or UID. Default: the container's user.")
@click.option(
    "--interactive", "-i", is_flag=True, expose_value=False, help="Pass on standard input (the default)."
)
@click.option(
    "--tty", "-t", is_flag=True, expose_value=False, help="Use a terminal if there is one (the default)."
)
def exec_(
    name: str,
    command: tuple[str, ...],
    container: str | None,
    on: str | None,
    repo: Path | None,
    credentials: Path | None,
    root: Path,
    db: bool,
    kept: str | None,
    new: bool,
    job: str | None,
    forward: str | None,
    locate: bool,
    user: str | None,
) -> None:
    """Open a shell or database client, or run a command.

    NAME is a module or assignment. Without COMMAND, starts bash or sh in its container. From another machine,
    connects to the node with your SSH login. Standard input is passed on, and the command gets a terminal if
    both input and output are terminals.

    With --db, signs in to the service's database with the service's own login, on the node of the database
    server. Arguments after `--` go to psql, mariadb or redis-cli. If the service has several databases, add
    the requirement to NAME, as in `nextcloud.cache`.

    `gitmesh exec gitea.database:replaced --db` opens the database that the last restore replaced, and
    `gitmesh exec o3 --db` one that `gitmesh purge` lists. MariaDB keeps replaced data as a dump, which the
    command prints.

    `gitmesh exec notes --job cleanup` runs a scheduled job as its timer would, after any run in progress, and
    prints its output. Ctrl-C leaves the job running.

    `gitmesh exec notes --forward 8080:80` makes the container's port 80 available at 127.0.0.1:8080 until
    Ctrl-C. `gitmesh exec notes --db --forward 5433` does so for its database, and prints how to sign in.

    Exits with the exit code of the command or job, or 255 if SSH fails.
    """
    from gitmesh.app.remote.orphan_access import find_orphan, route_to_orphan, wrong_command_error
    from gitmesh.app.services.exec import exec_in_copy, exec_in_service, locate_database_server, open_database
    from gitmesh.core.data.orphans import SQL_CONTRACTS

    if db and (container or user or new):
        raise UsageError("--db cannot be combined with --container, --user or --new")
    if job is not None and (command or container or user or new or db or forward is not None):
        raise UsageError("--job runs the job as its module defines it; omit COMMAND and the other options")
    if forward is not None and (command or user or new):
        raise UsageError("--forward cannot be combined with COMMAND, --user or --new")
    if kept is not None and (not db or forward is not None):
        raise UsageError("--kept needs --db, and cannot be combined with --forward")
    if kept is not None:
        sys.exit(_read_kept(Target.of(name, on, root, repo, credentials), root, kept, command))
    if orphan := find_orphan(name, repo, credentials):
        if not db or forward is not None or orphan.contract not in SQL_CONTRACTS:
            raise wrong_command_error(name, orphan)
        server = Target(orphan.where, route_to_orphan(orphan, on, root, repo))
        sys.exit(_read_kept(server, root, orphan.name or orphan.as_, command))
    target = (locate_database_server if db else Target.of)(name, on, root, repo, credentials)
    if job is not None:
        sys.exit(_run_job(target, root, job))
    if forward is not None:
        _forward_port(target, root, forward, container, db=db, locate=locate)
        return
    if target.route.host != HERE:
        options = (
            "--db" * db,
            "--new" * new,
            container and f"--container={container}",
            user and f"--user={user}",
        )
        sys.exit(run_over_ssh(target.route, ["exec", *filter(None, options), "--", target.name, *command]))
    if db:
        sys.exit(open_database(root, target.name, command, terminal=is_interactive()))
    run = exec_in_copy if new else exec_in_service
    sys.exit(run(root, target.name, command, container=container, user=user, terminal=is_interactive()))


def _read_kept(server: Target, root: Path, database: str, arguments: tuple[str, ...]) -> int:
    if server.route.host != HERE:
        return run_over_ssh(
            server.route, ["exec", "--db", f"--kept={database}", "--", server.name, *arguments]
        )
    from gitmesh.app.services.kept_database import open_kept_database

    return open_kept_database(root, server.name, database, arguments, terminal=is_interactive())


def _run_job(target: Target, root: Path, job: str) -> int:
    from gitmesh.app.services.run_job import run_job
    from gitmesh.text.safe import safe

    if target.route.host == HERE:
        return run_job(root, target.name, job, lambda line: click.echo(safe(line.expandtabs())))
    return run_over_ssh(target.route, ["exec", f"--job={job}", "--", target.name])


def _forward_port(
    target: Target, root: Path, ports: str, container: str | None, *, db: bool, locate: bool
) -> None:
    from msgspec import json

    from gitmesh.app.services.port_forward import ForwardRequest, forward_port, locate_port
    from gitmesh.text.safe import safe

    request = ForwardRequest.parse(ports, container, db=db)
    if locate:
        click.echo(json.encode(locate_port(root, target.name, request)))
    else:
        forward_port(target, root, request, lambda line: click.echo(safe(line)))
