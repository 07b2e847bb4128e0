"""`gitmesh restore`: return a service to a restore point, or replace its database with a dump."""

from __future__ import annotations

import json
import os
import re
import shlex
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import IO, TYPE_CHECKING

import click
from msgspec.structs import replace

from gitmesh.app.backup.restore_dump import (
    locate_database,
    repeat_command,
    repeat_release_jobs,
    restore_database,
)
from gitmesh.app.errors import CommandError, DeclinedError, UsageError
from gitmesh.app.remote import access
from gitmesh.app.remote.ssh import run_remote
from gitmesh.cli import completers
from gitmesh.cli.change_options import operation_options
from gitmesh.cli.node_options import hidden_root_option, on_option
from gitmesh.cli.options import credentials_option, repo_option
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import command_progress, progress_line
from gitmesh.cli.output.prompts import confirm
from gitmesh.core.model.ids import assignment_of, node_of

if TYPE_CHECKING:
    from gitmesh.app.backup.extract import Extraction, ExtractRequest
    from gitmesh.app.backup.restore_point import PointRestore, RestoreOptions
    from gitmesh.host.backup.saved_items import Contents
    from gitmesh.host.data.drivers.database import Database, Restored


@click.command(
    epilog="Example: gitmesh restore gitea --at 2027-01-31", context_settings={"allow_extra_args": True}
)
@click.argument("name", shell_complete=completers.service_names)
@click.argument("file", type=click.Path(allow_dash=True), required=False)
@click.option(
    "--at",
    metavar="TIME",
    help="Return to the point with this ID, to `latest`, or to a date or time such as 2027-01-31, 18:04Z or "
    "'10 minutes ago'. Default: ask.",
)
@click.option(
    "--from",
    "from_",
    metavar="SERVICE",
    shell_complete=completers.assignments_and_modules,
    help="Copy a restore point of another instance of the module, as test data.",
)
@click.option(
    "--with-key",
    "with_keys",
    metavar="REQUIREMENT",
    multiple=True,
    help="With --from, use that instance's encryption key from now on. Repeatable.",
)
@click.option(
    "--only",
    metavar="REQUIREMENT",
    multiple=True,
    shell_complete=completers.data_requirements,
    help="Restore only this directory, database or bucket, and keep the rest as it is. Repeatable.",
)
@click.option(
    "--place",
    "places",
    metavar="REQUIREMENT=PATH",
    multiple=True,
    help="Restore a directory to a new path, such as on another disk, and use it there. Repeatable.",
)
@click.option(
    "--extract",
    metavar="PATH",
    shell_complete=completers.data_requirements,
    help="Retrieve only this file, folder or dump. Without --to, list it.",
)
@click.option(
    "--to",
    metavar="FOLDER",
    type=click.Path(file_okay=False, path_type=Path),
    help="The folder on this machine to extract into.",
)
@click.option("--send", type=click.Choice(["list", "content"]), hidden=True)  # the node's end of --extract
@click.option("--skip", type=click.IntRange(0), default=0, hidden=True)
@click.option("--folder", hidden=True)
@click.option("--allow-fallback", is_flag=True, help="Accept a point that may be inconsistent.")
@click.option(
    "--trust-dump",
    is_flag=True,
    help="Load a PostgreSQL dump as the superuser, which lets it change anything on its server.",
)
@click.option("--keep-images", is_flag=True, help="Do not return to the images that wrote the restore point.")
@click.option("--database", "source", metavar="NAME", help="The database's name in the dump, if it differs.")
@click.option("--loaded", is_flag=True, hidden=True)  # the service's end of FILE
@on_option
@repo_option
@credentials_option
@hidden_root_option
@operation_options(
    "the restored services to run", wait=None, helps={"yes": "Commit and push without asking."}
)
def restore(
    name: str,
    file: str | None,
    at: str | None,
    from_: str | None,
    with_keys: tuple[str, ...],
    only: tuple[str, ...],
    places: tuple[str, ...],
    extract: str | None,
    to: Path | None,
    send: str | None,
    skip: int,
    folder: str | None,
    allow_fallback: bool,
    trust_dump: bool,
    keep_images: bool,
    yes: bool,
    wait: int | None,
    source: str | None,
    loaded: bool,
    on: str | None,
    repo: Path | None,
    credentials: Path | None,
    root: Path,
    form: str,
) -> None:
    """Restore a service from a backup or a dump.

    NAME is a module or assignment. Without FILE, returns its directories, databases and images to a restore
    point. The request is committed and pushed, as a pull request if main is protected. The service
    keeps running until the point is loaded, and the replaced data is kept until you purge it.

    Without --at, lists the points and asks for one. With --yes or without a terminal, --at is required, and a
    date or time needs `Z` or an offset unless this machine is on UTC.

    With `backup.continuous`, `--at '2027-01-31 18:04:30Z'` returns PostgreSQL databases to the end of that
    second: they have every transaction committed by then. A time with a fraction selects the second before.
    The images return to the last ones that were healthy before it. If the service also has files, add
    `--only database`, which leaves them as they are. In all other cases, including --from and --extract,
    --at selects the last point up to TIME, and --only keeps the current images.

    With --from, as in `gitmesh restore shop-staging --from shop`, NAME gets the other instance's data and
    keeps its own images and logins. NAME cannot be in production.

    With --extract, copies PATH from a restore point over your SSH login, and leaves the service alone. PATH
    starts with a requirement, as in `--extract data/notes.txt --to rescued`. `--extract /` lists them.
    NAME may also be an ID from `gitmesh purge`, or `gitea.data:replaced` for what the last restore replaced.

    With FILE, replaces only the database. FILE is the output of pg_dump, pg_dumpall, mariadb-dump or
    mysqldump, and may be compressed. Pass - to read standard input. If the dump fails to load, nothing
    changes. Otherwise the previous database is kept under another name. From another machine, connects to the
    database server's node with your SSH login.
    """
    with report_errors_as(form):
        _refuse_stray_words(at, file)
        if loaded:
            repeat_release_jobs(root, access.Target(name, access.Route(access.HERE)), _announce_jobs)
            return
        if file is not None or extract is not None:
            reason = "a FILE is loaded, and --extract copies files, at once and without a commit"
            change_options().refuse({"--dry-run": reason, "--pr": reason})
        if with_keys and from_ is None:
            raise UsageError("--with-key needs --from SERVICE")
        if from_ is not None and (file is not None or extract is not None):
            raise UsageError("--from cannot be used with a FILE or --extract")
        if extract is not None:
            if file:
                raise UsageError(f"unexpected argument `{file}`\n--extract takes one PATH, and --to FOLDER")
            if source or only or places or keep_images or trust_dump:
                raise UsageError(
                    "--extract cannot be used with --database, --only, --place, --keep-images or --trust-dump"
                )
            from gitmesh.app.backup.extract import ExtractRequest, open_extraction, send_extraction
            from gitmesh.cli.output.times import ask_for_point

            request = ExtractRequest(
                name, extract, at, is_listing=to is None and send != "content", skip=skip, folder=folder
            )
            if send:
                sys.exit(0 if send_extraction(request, root, sys.stdout.buffer, sys.stderr.buffer) else 1)
            _extract(
                request,
                lambda each: open_extraction(each, on, root, repo, credentials, ask_point=ask_for_point),
                to,
                form,
            )
            return
        if to or send:
            raise UsageError("--to needs --extract PATH", f"gitmesh restore {name} --extract /")
        if file is None:
            if source or on:
                raise UsageError("--database and --on need a FILE")
            from gitmesh.app.backup.restore_point import RestoreOptions
            from gitmesh.cli.output.times import settle_time

            choices = RestoreOptions(
                at=settle_time(name, at),
                only=only,
                places=places,
                keep_images=keep_images,
                allow_fallback=allow_fallback,
                from_=from_,
                with_keys=with_keys,
                trust_dump=trust_dump,
            )
            _restore_point(name, choices, repo, credentials, yes=yes, wait=wait, form=form)
            return
        if at or only or places or allow_fallback or keep_images:
            raise UsageError(
                "--at, --only, --place, --allow-fallback and --keep-images cannot be used with a FILE"
            )
    with report_errors_as(form), _open_dump(file, name) as backup:
        target, service = locate_database(name, on, root, repo, credentials)
        if target.route.host != access.HERE:
            options = [f"--format={form}", *([f"--database={source}"] if source else [])]
            options += ["--trust-dump"] * trust_dump
            if code := run_remote(target.route, ["restore", *options, "--", target.name, "-"], backup):
                sys.exit(code)
        else:
            with access.node_errors("restore"):
                database, restored = restore_database(
                    root,
                    target.name,
                    source,
                    backup,
                    progress_line(command_progress().sample),
                    trust_dump=trust_dump,
                )
            id_ = assignment_of(database.to)
            is_local = node_of(id_) == database.server.node
            if is_local:  # before any output, which fails if the connection was lost
                repeat_release_jobs(root, access.Target(id_, target.route), _announce_jobs)
            click.echo(_as_json(database, restored) if form == "json" else _as_text(database, restored))
            if form != "json" and not (is_local or service or on):
                click.echo(f"if the service has release jobs, run: {repeat_command(id_)}")
    if service:
        repeat_release_jobs(root, service, _announce_jobs)


def _refuse_stray_words(at: str | None, file: str | None) -> None:
    context = click.get_current_context()
    words = [each for each in (at, file, *context.args) if each]
    if at and file and (re.match(r"\d\d?:\d\d", file) or words[-1] == "ago"):
        raise UsageError(f"a time with a space needs quotes, as in --at {shlex.quote(' '.join(words))}")
    if context.args:
        context.fail(f"Got unexpected extra argument ({' '.join(context.args)})")


def _announce_jobs(id_: str) -> None:
    click.echo(f"{id_} repeats its release jobs; `gitmesh status` shows the result", err=True)


def _extract(
    request: ExtractRequest,
    read: Callable[[ExtractRequest], AbstractContextManager[tuple[Extraction, Contents]]],
    to: Path | None,
    form: str,
) -> None:
    from gitmesh.app.backup.unpack import Unpacker
    from gitmesh.cli.output.extraction import describe_progress, print_listing, print_unpacked
    from gitmesh.cli.output.times import settle_time

    if to is None:
        with read(replace(request, at=settle_time(request.name, request.at))) as (extraction, contents):
            print_listing(extraction, contents, form)
        return
    unpacker = Unpacker(to, repr(request))
    request = replace(
        request, at=unpacker.done.point or settle_time(request.name, request.at), skip=unpacker.done.items
    )
    with read(request) as (extraction, contents), progress_line(command_progress().sample) as show:
        point, path, size = extraction.point.id if extraction.point else "", extraction.path, extraction.size
        destination = unpacker.unpack(
            contents, point, path, size, lambda done: show(describe_progress(done, size))
        )
    print_unpacked(extraction, unpacker.done, destination, form)
    if unpacker.done.skipped:
        sys.exit(1)


def _restore_point(
    name: str,
    options: RestoreOptions,
    repo: Path | None,
    credentials: Path | None,
    *,
    yes: bool,
    wait: int | None,
    form: str,
) -> None:
    from gitmesh.app.backup.restore_point import request_restore
    from gitmesh.app.waiting.await_restore import await_restore
    from gitmesh.app.workspace.checkout import open_mesh
    from gitmesh.cli.output.times import ask_for_point
    from gitmesh.core.model.codec import encode
    from gitmesh.text.safe import safe

    def show(text: str) -> None:
        click.echo("\n".join(map(safe, text.splitlines())), err=form == "json")

    def review(chosen: PointRestore) -> None:
        if chosen.point.fallback and not (options.allow_fallback or change_options().dry_run):
            _require_consent(chosen, yes=yes)
        show("\n".join(_describe(chosen)))
        unanswered = UsageError("pass --yes to confirm")
        if change_options().needs_confirmation() and not confirm("Commit and push this?", unanswered):
            raise DeclinedError("nothing was written")

    folder = open_mesh(repo).require_settings().folder
    on_waiting = None if wait == 0 or change_options().dry_run else command_progress().update
    chosen, proposal = request_restore(
        folder, name, options, review, credentials, ask_point=ask_for_point, on_waiting=on_waiting
    )
    id_, result, following = chosen.assignment, "requested", "gitmesh status --watch"
    show(proposal.describe() if proposal else "pushed; the restore continues if you stop waiting")
    for command in dict.fromkeys(each.upgrade for each in chosen.images if each.upgrade):
        show(f"to upgrade again after the restore: {command}")
    if proposal:
        result, following = "awaits-merge", f"{following}  # once merged"
    elif wait != 0 and (revoked := next((each for each in chosen.absent if each.is_revoked), None)):
        # No deployment starts the request, so a service that still runs would pass as restored.
        raise CommandError(f"{revoked.problem}, so the request stays pending", revoked.command)
    elif wait != 0 and await_restore(folder, [id_], wait, command_progress().update):
        result = "stopped" if chosen.stays_stopped else "running"
        following = "gitmesh purge  # lists the replaced data after the next deployment"
        show(f"{id_} is restored and {result}")
        if commands := _read_commands(chosen, folder, credentials):
            show("\n  ".join(("to read the replaced data:", *commands)))
        if chosen.stays_stopped:
            show(f"to start it: gitmesh resume {id_} --sync")
    elif wait != 0:
        result, following = "awaits-approval", "gitmesh approve"
    document = {"v": 1, "assignment": id_, "point": chosen.point.id, "result": result, "next": [following]}
    document["skipped"] = chosen.skipped
    if chosen.images:
        document["images"] = encode(chosen.images, strict=True)
    if chosen.logs:
        document["logs"] = encode(chosen.logs, strict=True)
    if chosen.copy_of:
        document["from"] = chosen.copy_of
    click.echo(json.dumps(document) if form == "json" else f"next: {following}")


def _read_commands(chosen: PointRestore, folder: Path, credentials: Path | None) -> list[str]:
    from gitmesh.app.remote.orphan_access import fetch_replaced, replaced_commands
    from gitmesh.repo.git.run import RepoError

    try:
        replaced = fetch_replaced(chosen.assignment, folder, credentials)
    except (CommandError, RepoError):  # the restore has succeeded, and `purge` prints the commands too
        return []
    return replaced_commands(each for name, each in replaced.items() if name in chosen.parts)


def _require_consent(chosen: PointRestore, *, yes: bool) -> None:
    from gitmesh.cli.output.fallback_consent import ask_for_fallback

    other = chosen.last_consistent
    options = f"pass --at {other.id} or --allow-fallback" if other else "to use it, pass --allow-fallback"
    if not ask_for_fallback(
        chosen.copy_of or chosen.assignment, chosen.point, other, options=options, yes=yes
    ):
        raise DeclinedError("nothing was written\nto select another point, pass --at")


def _describe(chosen: PointRestore) -> Iterator[str]:
    from gitmesh.cli.output.times import describe_age

    kind = "fallback" if chosen.point.fallback else "restore"
    action = f"gets the data of {chosen.copy_of} from" if chosen.copy_of else "returns to"
    origin = "replayed from its server's log" if chosen.logs else f"{kind} point {chosen.point.id}"
    yield f"{chosen.assignment} {action} {chosen.when} ({origin})"
    yield f"  that was {describe_age(chosen.point.time)}"
    if chosen.is_reassigned:
        yield "  assigns the removed application again, with its last settings"
    yield f"  replaces: {', '.join(chosen.parts)}; the current data is kept until you purge it"
    if not (chosen.stays_stopped or chosen.is_reassigned or chosen.copy_of or chosen.absent):
        yield (
            "  keeps running until the swap, so its new writes end in the replaced data; to avoid that, "
            f"first run `gitmesh stop {chosen.assignment} --sync`, and restore this point"
        )
    yield from (f"  {each}" for each in chosen.notes)
    for name, path in chosen.places.items():
        yield f"  restores {name} to {path}, and uses it there from then on"
    yield from (f"  {each.describe()}" for each in chosen.images)
    for node in chosen.absent:
        yield f"warning: {node.problem}; {node.advice}"
    if chosen.trust_dump:
        yield "warning: PostgreSQL's superuser loads the dump, which can change anything on its server"
    if chosen.skipped:
        yield f"  keeps: {', '.join(chosen.skipped)}" + ("" if chosen.logs else " and the running images")
        yield "warning: the restored and the kept parts may no longer match, such as rows and their files"


@contextmanager
def _open_dump(file: str, name: str) -> Iterator[IO[bytes]]:
    """Open the dump, or standard input for "-". The service's `name` is only used in hints."""
    if Path(file).is_dir():
        unpacked = f"pg_restore --create --file=- FOLDER | gitmesh restore {name} -"
        raise UsageError(f"{file} is a folder", f"{unpacked}  # if pg_dump wrote it")
    if file == "-":
        # Avoid sys.stdin, which Python closes at exit while a thread may still be reading it.
        yield os.fdopen(0, "rb", closefd=False)
        return
    try:
        backup = Path(file).open("rb")  # noqa: SIM115 - only errors from opening are usage errors
    except OSError as error:
        hint = f"gitmesh restore {name} --at {shlex.quote(file)}  # if you meant a restore point"
        raise UsageError(f"{file}: {error.strerror}", *([] if Path(file).suffix else [hint])) from None
    with backup:
        yield backup


def _as_json(database: Database, restored: Restored) -> str:
    about = {"database": database.name, "provider": database.provider, "tables": restored.tables}
    more = {"kept": restored.kept, "remarks": restored.remarks}
    return json.dumps({"v": 1, "assignment": assignment_of(database.to), "restored": about | more})


def _as_text(database: Database, restored: Restored) -> str:
    from gitmesh.text.safe import safe

    tables = f"{restored.tables} table{'s' * (restored.tables != 1)}"
    lines = [f"{database.name} at {database.provider} is restored: {tables}"]
    lines += (f"note: {each}" for each in restored.remarks)
    if restored.kept:
        lines += (
            f"the previous data is kept as the database {restored.kept}; drop it once you "
            "have checked the restore",
            f"to read it: gitmesh exec {database.provider} --db --kept {restored.kept}",
            f"to roll back, run as root on {database.server.node}: {restored.way_back}",
            "if the service is running, restart it to clear cached data: gitmesh restart "
            f"{database.to.rpartition('.')[0]}",
        )
    return "\n".join(map(safe, lines))
