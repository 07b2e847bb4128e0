"""`gitmesh demo`: run a mesh on this machine, with the real controller, vault and pull.

Folders take the place of the servers, and local processes that of the containers.
"""

from __future__ import annotations

import gc
import shlex
import shutil
import signal
import socket
import sys
import tempfile
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from threading import Thread
from typing import NoReturn

import click

from gitmesh.app.demo.mesh import GUESTBOOK, DemoMesh, reserve_ports
from gitmesh.app.demo.nodes import DemoNodes, listen_for_requests
from gitmesh.app.demo.postgres import find_postgres, server_can_enter
from gitmesh.app.demo.services import DemoServices
from gitmesh.app.demo.visitor import Visitor, direct_url
from gitmesh.app.errors import CommandError
from gitmesh.app.remote.demo import serve_command
from gitmesh.app.signals import handling_signals
from gitmesh.app.workspace.demo_clone import demo_folder
from gitmesh.cli.demo_story import DemoStory
from gitmesh.text.safe import safe

_OVERVIEW_REFRESH_SECONDS = 2


@click.command(epilog="Example: gitmesh demo --serve --keep hellas")
@click.option("--serve", is_flag=True, help="Keep the mesh running until Ctrl-C, so that you can change it.")
@click.option(
    "--keep",
    type=click.Path(path_type=Path),
    help="Create the mesh in this new directory instead of a temporary one. With --serve, resume the demo "
    "that is already there.",
)
def demo(serve: bool, keep: Path | None) -> None:
    """Run a three-node example mesh on this machine.

    The demo deploys a guestbook, sends it a request through Caddy, and rotates its PostgreSQL password. It
    leaves out a server that is not installed. It needs Linux, but no root access, containers or network, and
    stops every process that it starts.

    With --serve, it prints the URLs of the guestbook and the overview, and deploys whatever you push. For a
    tutorial, see `gitmesh help local-mesh`.
    """
    _check_machine()
    is_resumed = bool(serve and keep and _is_demo(keep))
    folder = keep.resolve() if keep and is_resumed else _create_folder(keep, serve=serve)
    click.echo(f"Three directories in {folder}/nodes act as servers: athens, delphi and sparta.")
    click.echo("Their services run as local processes instead of containers.")
    mesh = DemoMesh(folder, *_find_servers())
    gc.enable()  # the CLI disables it for short commands
    with (
        handling_signals((signal.SIGTERM, signal.SIGHUP), _exit_by_signal),
        listen_for_requests(folder) as listener,
        reserve_ports(mesh.read_first_port() if is_resumed else None) as first_port,
        closing(DemoServices(mesh, _print_event)) as services,
        ExitStack() as on_exit,
    ):
        on_exit.callback(mesh.await_hook)  # the hook's controller does not receive Ctrl-C
        nodes = DemoNodes(mesh, services, _print_event)
        story = DemoStory(mesh, nodes, Visitor(services))
        if is_resumed:
            mesh.install_hooks()
            mesh.renew_deployment()
            nodes.resume()
        else:
            mesh.create(first_port)
            story.deploy_guestbook()
        if serve:
            _serve(mesh, services, nodes, listener)
        story.rotate_secret()
        story.show_status()
    click.echo("\nThe demo has stopped its processes. To start them again and make your own changes, run:")
    click.echo(f"  {serve_command(folder)}")


def _check_machine() -> None:
    if sys.platform != "linux":
        raise CommandError(
            "the demo runs nodes on this machine, and nodes need Linux\n"
            "run it in a Linux virtual machine, or set up a server",
            "gitmesh help start",
        )
    if shutil.which("git") is None:
        raise CommandError("git is not installed", "sudo apt-get install git")


def _is_demo(folder: Path) -> bool:
    return demo_folder(folder / "mesh") == folder.resolve()


def _create_folder(keep: Path | None, *, serve: bool) -> Path:
    if keep is not None and keep.exists():
        another = f"gitmesh demo{' --serve' * serve} --keep {shlex.quote(f'{keep}-2')}"
        fix = serve_command(keep) if _is_demo(keep) else another
        raise CommandError(f"{keep} already exists", fix)
    folder = (keep or Path(tempfile.mkdtemp(prefix="gitmesh-demo-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    # Under root, PostgreSQL runs as another user, who needs access to its folder.
    folder.chmod(0o755)
    return folder


def _find_servers() -> tuple[Path | None, Path | None]:
    """Return the paths of Caddy and PostgreSQL, and print what the demo leaves out without them."""
    caddy, postgres = shutil.which("caddy"), find_postgres()
    if caddy is None:
        click.echo("Left out: the HTTPS route. It needs Caddy: sudo apt-get install caddy")
    no_database = "Left out: the database."
    if postgres is None:
        click.echo(f"{no_database} It needs PostgreSQL: sudo apt-get install postgresql")
    elif not server_can_enter(postgres):
        click.echo(f"{no_database} PostgreSQL cannot run as root, and other users cannot access {postgres}.")
        postgres = None
    return Path(caddy).absolute() if caddy else None, postgres


def _serve(mesh: DemoMesh, services: DemoServices, nodes: DemoNodes, listener: socket.socket) -> NoReturn:
    """Serve the overview, and keep the nodes pulling until interrupted."""
    from gitmesh.app.overview.collect import collect_snapshot
    from gitmesh.app.overview.serve import OverviewServer

    collect = partial(collect_snapshot, mesh.clone, None)
    # The system chooses the port, because a service may get any of those that the demo has reserved.
    with OverviewServer(0, collect(), None, _OVERVIEW_REFRESH_SECONDS) as overview:
        Thread(target=overview.serve_forever, daemon=True).start()
        try:
            _print_invitation(mesh, services, overview.url)
            nodes.serve(listener, partial(overview.refresh, collect))
        except KeyboardInterrupt:
            click.echo(f"\nStopping the demo. To resume it, run:\n  {serve_command(mesh.folder)}")
            raise
        finally:
            overview.shutdown()


def _print_invitation(mesh: DemoMesh, services: DemoServices, overview_url: str) -> None:
    guestbook = services.find("guestbook")
    click.secho("\nThe mesh is running. Press Ctrl-C to stop it.\n", fg="cyan", bold=True)
    click.echo(f"  guestbook   {direct_url(guestbook) if guestbook else 'not running'}")
    click.echo(f"  overview    {overview_url}")
    click.echo("\nTry these in another terminal, and reload the guestbook after each one:\n")
    click.secho(f"  cd {shlex.quote(str(mesh.clone))}", bold=True)
    suggestions = {
        "gitmesh set guestbook title='My guestbook' --sync": "change a setting",
        "gitmesh rollback guestbook --sync": "undo that change",
        f"gitmesh rotate {GUESTBOOK}.key --sync": "replace a generated secret",
    }
    for command, effect in suggestions.items():
        click.echo(f"  {click.style(command.ljust(50), bold=True)}  # {effect}")
    click.echo("\nThen connect a second service: gitmesh help local-mesh\n")


def _print_event(line: str) -> None:
    click.echo(f"  {safe(line)}")


def _exit_by_signal(number: int, _: object) -> None:
    """Exit through `SystemExit`, so that the demo still stops its processes."""
    sys.exit(128 + number)
