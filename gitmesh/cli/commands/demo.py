"""`gitmesh demo`: run a complete mesh on this machine, from a refused change to a working login.

The demo runs the real commands of an operator, a controller and three nodes as subprocesses, and shows their
output. Only sparta's container is simulated, by the distribution's PostgreSQL on the container's address.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
from pathlib import Path

import click
from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.signals import handling_signals
from gitmesh.assets import asset
from gitmesh.cli.commands.demo_postgres import PostgresServer, PostgresStartError, find_postgres
from gitmesh.core.model.mesh import Json
from gitmesh.repo.git.transport import FORMATS, environment
from gitmesh.repo.yaml.edit import put

NODES = ("delphi", "sparta", "athens")
PORTS = 31000
"""The start of the template's range of 1,000 ports."""


@click.command(epilog="Example: gitmesh demo --keep hellas")
@click.option(
    "--keep",
    type=click.Path(path_type=Path),
    help="Create the mesh in this new directory instead of a temporary one.",
)
def demo(keep: Path | None) -> None:
    """Run a three-node example mesh on this machine.

    The demo uses a local git repository and a real PostgreSQL server. It takes about half a minute, needs
    neither root access nor a network, and stops every process that it starts.
    """
    if keep is not None and keep.exists():
        raise CommandError(f"{keep} already exists", f"gitmesh demo --keep {keep}-2")
    folder = Path(tempfile.mkdtemp(prefix="gitmesh-demo-")) if keep is None else keep.absolute()
    folder.mkdir(parents=True, exist_ok=True)
    # Under root, PostgreSQL runs as the user `postgres`, which needs access to its folder.
    folder.chmod(0o755)
    demo = DemoMesh(folder)
    try:
        with handling_signals((signal.SIGTERM, signal.SIGHUP), _exit_by_signal):
            demo.tell()
    finally:
        demo.end()
        click.echo(f"\nEverything is in {folder}: the clone is in mesh/ and the nodes' files are in nodes/.")


def _exit_by_signal(number: int, _: object) -> None:
    """Exit through `SystemExit`, so that the demo still stops PostgreSQL."""
    sys.exit(128 + number)


class DemoMesh(Struct):
    """The demo's files and processes. `folder` holds origin.git, the clone, and a directory for each node."""

    folder: Path
    server: PostgresServer | None = None
    ports: socket.socket | None = None

    @property
    def mesh(self) -> Path:
        """The operator's clone."""
        return self.folder / "mesh"

    @property
    def origin(self) -> str:
        """The URL of the bare repository that serves as origin and mailbox."""
        return (self.folder / "origin.git").as_uri()

    def node(self, name: str) -> Path:
        """Return the root directory of a node's files."""
        return self.folder / "nodes" / name

    def tell(self) -> None:
        """Run every step of the demo, stopping at the first failure."""
        self.begin()
        self.refuse()
        self.answer()
        self.deploy()
        self.pull()
        self.show()
        self.repeat()

    def end(self) -> None:
        """Stop PostgreSQL and release the port range."""
        if self.server is not None:
            self.server.stop()
        if self.ports is not None:
            self.ports.close()

    def begin(self) -> None:
        """Create the mesh repository from the template, with three deliberate omissions."""
        shutil.copytree(asset("mesh-repo-template"), self.mesh)
        _git(self.folder, "init", "-q", "--bare", "-b", "main", "origin.git")
        self._edit("mesh.yaml", ["origin"], self.origin)
        self._edit("mesh.yaml", ["mailbox"], self.origin)
        first, self.ports = own_ports()
        if first != PORTS:
            for name in NODES:
                self._edit(f"nodes/{name}.yaml", ["ports"], {"from": first, "to": first + 999})
        for each in sorted((self.mesh / "assignments").glob("*/*.yaml")):
            if f"{each.parent.name}/{each.stem}" not in {
                "athens/gitea",
                "sparta/postgres",
                "delphi/caddy",
                "delphi/gitmesh-vault",
            }:
                each.unlink()
        (self.mesh / "assignments/delphi/gitmesh-vault.yaml").write_text("")
        (self.mesh / "assignments/delphi/postgres.yaml").write_text("")
        (self.mesh / "assignments/athens/gitea.yaml").write_text(
            "# the team's forge; ask Ada before moving it\n"
        )
        _git(self.mesh, "init", "-q", "-b", "main")
        _git(self.mesh, "remote", "add", "origin", self.origin)

    def refuse(self) -> None:
        """Show how `check` refuses the incomplete mesh."""
        _say(
            1,
            "Gitea is assigned to athens, but two PostgreSQL servers could serve it, its public name is "
            "missing, and no node holds the vault. One check reports all three problems:",
        )
        self._run("check", expect=3)

    def answer(self) -> None:
        """Fix the refusals, generate the keys and enrol the nodes."""
        _say(
            2, "Each refusal suggests a command that fixes it. These commands preserve comments in the files:"
        )
        self._run("pin", "gitea@athens", "database", "postgres@sparta", lines=1)
        self._run("set", "gitea@athens", "web.name", "git.example.org", lines=1)
        self._run("assign", "gitmesh-vault", "delphi", "--hold", "mesh-vault")
        click.echo("\nKeys are generated on the machine that uses them. Genesis runs on the vault node:")
        self._run("genesis", "--root", str(self.node("delphi")))
        root = self._root_digest()
        for name in NODES:
            self._run(
                "enrol", name, "--root", str(self.node(name)), "--origin", self.origin, "--root-sha256", root,
                "--repo", str(self.mesh), quiet=name != "athens",
            )  # fmt: skip
        click.echo("(sparta and delphi enrol in the same way)")
        self._run("check")

    def deploy(self) -> None:
        """Commit, push and deploy the mesh."""
        _say(3, "The change is merged, and the controller deploys it:")
        _git(self.mesh, "add", "-A")
        _git(self.mesh, "commit", "-q", "-m", "gitea on athens")
        _git(self.mesh, "push", "-q", "-u", "origin", "main")
        self._deploy()

    def pull(self) -> None:
        """Pull on every node until nothing changes, starting PostgreSQL when its files arrive."""
        _say(
            4,
            "Each node pulls its desired state. The vault on delphi generates the required secrets and "
            "encrypts them for each node:",
        )
        click.echo()
        self._round()
        self._run("status", expect=None)
        if self._start_postgres():
            click.echo(
                "\nSparta has its files, so the demo starts a local PostgreSQL in place of the container."
            )
        click.echo("\nThe nodes keep pulling until nothing changes:")
        for _ in range(6):
            if not self._round():
                break
        self._run("status", expect=None)

    def show(self) -> None:
        """Show Gitea's settings and log in to the database with them."""
        _say(5, "Gitea received these settings on athens. Secrets are passed only as files with mode 0400:")
        described = self._described("athens", "gitea@athens")
        for name in ("GITEA__database__HOST", "GITEA__database__NAME", "GITEA__database__USER",
                     "GITEA__database__PASSWD__FILE", "GITEA__server__ROOT_URL"):  # fmt: skip
            click.echo(f"  {name}={described.get(name, '(waiting)')}")
        secrets = self.node("athens") / "run/gitmesh/secrets/gitea@athens/gitea"
        for each in sorted(secrets.rglob("*")):
            if each.is_file():
                found = each.stat()
                shown = each.relative_to(secrets)
                click.echo(f"  {found.st_mode & 0o777:04o} /{shown}  ******** ({found.st_size} bytes)")
        if self.server is not None:
            self._log_in(described)
        else:
            click.echo(
                "\nPostgreSQL is not running, so the login is skipped.\n"
                "Run `apt-get install postgresql` and try again."
            )

    def repeat(self) -> None:
        """Show that deploying and pulling again changes nothing."""
        _say(6, "Deploying and pulling the same commit again changes nothing:")
        self._deploy()
        click.echo()
        self._round()
        click.echo(
            textwrap.dedent(
                """
                Next steps:
                  cd FOLDER/mesh                          FOLDER is printed below
                  git fetch && git log -p origin/deploy   show the history of deployments
                  gitmesh status                          show the health of each service
                  gitmesh set gitea@athens web.name code.example.org && git diff
                  gitmesh explain ambiguous-provider      explain a refusal and its fixes"""
            )
        )

    def _run(
        self, *arguments: str, expect: int | None = 0, quiet: bool = False, lines: int | None = None
    ) -> str:
        """Run gitmesh in the clone and return its output. Unless `quiet`, print the first `lines` of it.

        Raises `CommandError` if `expect` is set and differs from the exit code.
        """
        if not quiet:
            click.secho(f"\n$ gitmesh {' '.join(_short(each, self.folder) for each in arguments)}", bold=True)
        done = _gitmesh(self.mesh, *arguments)
        if not quiet or done.returncode not in (0, expect):
            shown = _short(done.stdout, self.folder).rstrip().splitlines()
            click.echo("\n".join(shown[:lines]))
        if expect is not None and done.returncode != expect:
            raise CommandError(f"`gitmesh {arguments[0]}` exited with {done.returncode} instead of {expect}")
        return done.stdout

    def _deploy(self) -> None:
        self._run("deploy", "--root", str(self.node("delphi")))

    def _round(self) -> bool:
        """Pull once on each node, print the results, and return whether anything changed."""
        changed = False
        quiet = []
        for name in NODES:
            done = _gitmesh(self.folder, "pull", "--root", str(self.node(name)), "--format", "json")
            if done.returncode not in (0, 75):
                raise CommandError(f"the pull on {name} failed:\n{done.stdout}")
            pulled = json.loads(done.stdout)
            changed = changed or pulled["changed"]
            if not (pulled["new"] or pulled["waiting"] or pulled["stale"]):
                quiet.append(name)
            else:
                click.echo(f"  {name}: {pulled['summary']}")
        if quiet:
            click.echo(f"  {', '.join(quiet)}: no changes")
        return changed

    def _start_postgres(self) -> bool:
        """Start PostgreSQL in place of sparta's container, or print why that failed. Return whether it runs."""
        secret = next(
            self.node("sparta").glob("run/gitmesh/secrets/postgres@sparta/**/postgres_password_file"), None
        )
        if secret is None:
            raise CommandError("sparta has not received its superuser's password")
        binaries = find_postgres()
        if binaries is None:
            click.echo(
                "\nNo PostgreSQL is installed here, so sparta keeps waiting.\n"
                "To install it: apt-get install postgresql"
            )
            return False
        publish = self._container("sparta", "postgres@sparta")["publish"][0]
        self.server = PostgresServer(
            binaries,
            self.folder / "postgres",
            secret,
            str(publish["address"]),
            int(publish["port"]),
            log=self.folder / "postgres.log",
        )
        try:
            self.server.start()
        except (PostgresStartError, OSError) as wrong:
            self.server = None
            click.echo(f"\nPostgreSQL failed to start, so sparta keeps waiting: {wrong}")
            if os.geteuid() == 0 and not _open_to_all(self.folder):
                click.echo(
                    f"The user `postgres` cannot access {self.folder}.\nChoose another directory with --keep."
                )
            return False
        return True

    def _container(self, node: str, assignment: str) -> dict[str, list[dict[str, str]]]:
        found = next(self.node(node).glob(f"var/lib/gitmesh/files/{assignment}/*.json"))
        described: dict[str, list[dict[str, str]]] = json.loads(found.read_bytes())
        return described

    def _described(self, node: str, assignment: str) -> dict[str, str]:
        """Return the environment variables of the assignment's container, or {} if it is still waiting."""
        found = next(self.node(node).glob(f"var/lib/gitmesh/files/{assignment}/*.environment"), None)
        lines = [] if found is None else found.read_text("utf-8").splitlines()
        return dict(line.split("=", 1) for line in lines)

    def _log_in(self, environment: dict[str, str]) -> None:
        """Log in as gitea would: with the filled environment, and the password from its file."""
        import pg8000.native

        host, _, port = environment["GITEA__database__HOST"].rpartition(":")
        name = environment["GITEA__database__PASSWD__FILE"].rpartition("/")[2]
        password = next(self.node("athens").glob(f"run/gitmesh/secrets/gitea@athens/**/{name}")).read_text()
        address = self._hosts("athens")[host]
        user, database = environment["GITEA__database__USER"], environment["GITEA__database__NAME"]
        with pg8000.native.Connection(user, address, database, int(port), password) as connection:
            row = connection.run("select session_user, current_user, current_database()")
        click.echo(
            f"\nLogged in to {host}:{port} as {row[0][0]}, acting as {row[0][1]}, in database {row[0][2]}."
        )

    def _hosts(self, node: str) -> dict[str, str]:
        """Return the addresses of the mesh's host names, from the node's accepted declaration."""
        found = next(self.node(node).glob("var/lib/gitmesh/accepted/*/declaration.json"))
        hosts: dict[str, str] = json.loads(found.read_bytes())["hosts"]
        return hosts

    def _root_digest(self) -> str:
        return self._run("genesis", "--show", quiet=True).strip()

    def _edit(self, file: str, keys: list[str], value: Json) -> None:
        path = self.mesh / file
        path.write_bytes(put(path.read_bytes(), keys, value))


def own_ports() -> tuple[int, socket.socket]:
    """Reserve 1,000 ports that no other demo uses. Raises `CommandError` if no range is free.

    Return the first port, and a socket that holds the reservation until it is closed.
    """
    for first in range(PORTS, 1024, -1000):
        name = socket.socket(socket.AF_UNIX)
        with socket.socket() as port, contextlib.suppress(OSError):
            port.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            name.bind(f"\0gitmesh-demo-{first}")
            port.bind(("", first))
            return first, name
        name.close()
    raise CommandError("all ports from 2000 to 31999 are in use", "ss -tln")


def _gitmesh(where: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "gitmesh", *arguments],
        cwd=where,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        stdin=subprocess.DEVNULL,
        check=False,
    )


def _git(where: Path, *arguments: str) -> None:
    names = {"GIT_AUTHOR_NAME": "Ada", "GIT_AUTHOR_EMAIL": "ada@example.org"}
    names |= {key.replace("AUTHOR", "COMMITTER"): value for key, value in names.items()}
    # Ignore the user's git configuration, so that commits are unsigned and run no hooks.
    subprocess.run(["git", *arguments], cwd=where, check=True, env={**environment(), **FORMATS, **names})


def _open_to_all(folder: Path) -> bool:
    """Return whether every user can traverse the folder and its parents."""
    return all(each.stat().st_mode & 0o001 for each in (folder, *folder.parents))


def _short(text: str, folder: Path) -> str:
    """Remove the temporary folder's path from `text`."""
    return text.replace(folder.as_uri() + "/", "").replace(f"{folder}/", "").replace(str(folder), ".")


def _say(step: int, text: str) -> None:
    click.secho(f"\n[{step}] " + "\n    ".join(textwrap.wrap(text, 100)), fg="cyan", bold=True)
