"""`gitmesh demo`: deploy an application on this machine, use it and rotate its password.

The demo runs the real commands of an operator, a controller and three nodes. Local processes take the place
of the containers.
"""

from __future__ import annotations

import json
import shlex
import shutil
import signal
import sys
import tempfile
from collections.abc import Collection, Sequence
from contextlib import closing
from pathlib import Path

import click

from gitmesh.app.demo.mesh import GUESTBOOK, NODES, SITE, DemoMesh, reserve_ports
from gitmesh.app.demo.postgres import find_postgres, server_can_enter
from gitmesh.app.demo.services import DemoServices
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.signals import handling_signals

_MAX_ROUNDS = 20
_SUMMARY_WIDTH = 75


@click.command(epilog="Example: gitmesh demo --keep hellas")
@click.option(
    "--keep",
    type=click.Path(path_type=Path),
    help="Create the mesh in this new directory instead of a temporary one.",
)
def demo(keep: Path | None) -> None:
    """Run a three-node example mesh on this machine.

    The demo deploys a small application, sends it a request through Caddy, and rotates its PostgreSQL
    password. It leaves out a server that is not installed. It needs Linux, but no root access, containers or
    network, and stops every process that it starts.
    """
    if sys.platform != "linux":
        raise CommandError("the demo runs nodes on this machine, and nodes need Linux")
    if shutil.which("git") is None:
        raise CommandError("git is not installed", "sudo apt-get install git")
    if keep is not None and keep.exists():
        raise CommandError(f"{keep} already exists", f"gitmesh demo --keep {keep}-2")
    folder = (keep or Path(tempfile.mkdtemp(prefix="gitmesh-demo-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    # Under root, PostgreSQL runs as another user, who needs access to its folder.
    folder.chmod(0o755)
    click.echo(f"Three directories in {folder}/nodes act as servers: athens, delphi and sparta.")
    click.echo("Their services run as local processes instead of containers.")
    mesh = DemoMesh(folder, *_find_servers())
    with (
        handling_signals((signal.SIGTERM, signal.SIGHUP), _exit_by_signal),
        reserve_ports() as first_port,
        closing(DemoServices(mesh)) as services,
    ):
        mesh.create(first_port)
        DemoStory(mesh, services).tell()
    click.echo("\nThe demo has stopped its processes. To browse the mesh and the nodes' last reports, run:")
    click.echo(f"  gitmesh overview --serve --repo {shlex.quote(str(mesh.clone))}")


def _find_servers() -> tuple[Path | None, Path | None]:
    """Return the paths of Caddy and PostgreSQL, and print what the demo leaves out without them."""
    caddy, postgres = shutil.which("caddy"), find_postgres()
    if caddy is None:
        click.echo("Left out: the HTTPS route. It needs Caddy: sudo apt-get install caddy")
    no_database = "Left out: the database and the rotation."
    if postgres is None:
        click.echo(f"{no_database} They need PostgreSQL: sudo apt-get install postgresql")
    elif not server_can_enter(postgres):
        click.echo(f"{no_database} PostgreSQL cannot run as root, and other users cannot access {postgres}.")
        postgres = None
    return Path(caddy).absolute() if caddy else None, postgres


def _exit_by_signal(number: int, _: object) -> None:
    """Exit through `SystemExit`, so that the demo still stops its processes."""
    sys.exit(128 + number)


class DemoStory:
    """The narrated steps of the demo. A step raises `CommandError` if its claim turns out to be false."""

    def __init__(self, mesh: DemoMesh, services: DemoServices) -> None:
        self._mesh = mesh
        self._services = services
        self._step = 0

    def tell(self) -> None:
        self._fix_refusals()
        self._heading("Deploy. Each node generates its keys, then pulls its signed desired state from git.")
        self._mesh.enrol_nodes()
        self._deploy("Add the guestbook")
        self._use_guestbook()
        if self._mesh.postgres:
            self._rotate_password()
        self._heading("The nodes report back through git.")
        self._run("status")
        # `status` also succeeds while services are waiting.
        if not json.loads(self._mesh.run("status", "--format", "json").stdout)["settled"]:
            raise CommandError("the mesh did not become healthy")

    def _fix_refusals(self) -> None:
        fixes: list[tuple[str, ...]] = []
        if self._mesh.postgres:
            fixes.append(("assign", "postgres", "sparta"))
        if self._mesh.caddy:
            fixes.append(("set", GUESTBOOK, f"web.name={SITE}"))
        if fixes:
            self._heading(
                "A guestbook declares what it requires. gitmesh refuses it until nothing is missing."
            )
            self._run("check", expect=[RefusedError.exit_code])
        for fix in fixes:
            self._run(*fix, lines=1)

    def _use_guestbook(self) -> None:
        self._heading("The guestbook runs with the settings that athens received, and answers a request.")
        for name, value in self._services.running[GUESTBOOK].environment.items():
            click.echo(f"  {name}={self._shorten(value)}")
        self._post("Hello")

    def _rotate_password(self) -> None:
        self._heading("Rotate the database password. The old login is retired only after the new one works.")
        old_login = self._services.login()
        self._run("rotate", f"{GUESTBOOK}.database", "--yes", lines=1)
        self._deploy("Rotate the password")
        self._post("Hello again")
        rows = self._services.read_entries(self._services.login())
        if rows is None or self._services.read_entries(old_login) is not None:
            raise CommandError("the rotation did not replace the login in PostgreSQL")
        click.echo("PostgreSQL now rejects the old password. With the new one, it returns these rows:")
        for row in rows:
            click.echo("  " + " | ".join(map(str, row)))

    def _deploy(self, subject: str) -> None:
        """Commit and deploy, then pull on every node until nothing changes or waits."""
        click.secho(f"$ git add -A && git commit -m '{subject}' && git push", bold=True)
        self._mesh.commit_and_push(subject)
        self._run("deploy", "--root", "../nodes/delphi")
        for _ in range(_MAX_ROUNDS):
            settled = [self._pull(node) for node in NODES]
            if all(settled):
                return
        status = f"gitmesh status --repo {shlex.quote(str(self._mesh.clone))}"
        raise CommandError(f"the nodes are not ready after {_MAX_ROUNDS} pulls", status)

    def _pull(self, node: str) -> bool:
        """Pull once and print the changes. Return whether the node has nothing left to do."""
        pulled = self._mesh.pull(node)
        if pulled["new"]:
            click.echo(f"  {node}: {_summarise(pulled['new'])}")
        if started := self._services.update(NODES[node]):
            host, port = started.address
            click.secho(f"  {node}: {NODES[node]} has started on {host}:{port}", fg="green")
        return not (pulled["changed"] or pulled["waiting"])

    def _post(self, message: str) -> None:
        route = " (through Caddy on delphi)" if self._mesh.caddy else ""
        click.secho(f"> POST '{message}' to {self._services.url}{route}", bold=True)
        click.secho(f"< {self._services.post(message)}", fg="green")

    def _run(self, *arguments: str, expect: Collection[int] = (0,), lines: int | None = None) -> None:
        """Print a gitmesh command, run it, and print the first `lines` of its output."""
        click.secho(f"$ gitmesh {shlex.join(arguments)}", bold=True)
        done = self._mesh.run(*arguments, expect=expect)
        for line in done.stdout.splitlines()[:lines]:
            click.echo(self._shorten(line))

    def _heading(self, text: str) -> None:
        self._step += 1
        click.secho(f"\n[{self._step}] {text}", fg="cyan", bold=True)

    def _shorten(self, text: str) -> str:
        return text.replace(f"{self._mesh.folder}/", "")


def _summarise(changes: Sequence[str]) -> str:
    """Return as many changes as fit on one line, and the number of the others."""
    summary, *others = changes
    while others and len(summary) + len(others[0]) < _SUMMARY_WIDTH:
        summary += f"; {others.pop(0)}"
    return f"{summary} (+{len(others)} more)" if others else summary
