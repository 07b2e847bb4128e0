"""`gitmesh demo`: run a complete mesh on this machine, from a refused change to a working login.

The demo runs the real commands of an operator, a controller and three nodes as subprocesses, and shows their
output. Only sparta's container is simulated, by the distribution's PostgreSQL on the container's address.
"""

from __future__ import annotations

import os
import shlex
import signal
import sys
import tempfile
import textwrap
from pathlib import Path

import click

from gitmesh.app.demo_mesh import NODES, DemoMesh, run_gitmesh
from gitmesh.app.demo_postgres import PostgresServer, PostgresStartError, find_postgres
from gitmesh.app.errors import CommandError
from gitmesh.app.signals import handling_signals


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
    demo = DemoStory(folder)
    try:
        with handling_signals((signal.SIGTERM, signal.SIGHUP), _exit_by_signal):
            demo.tell()
    finally:
        demo.end()
        click.echo(f"\nEverything is in {folder}: the clone is in mesh/ and the nodes' files are in nodes/.")
    clone = shlex.quote(str(folder / "mesh"))
    click.echo(f"To explore the mesh in your browser, run:\n  gitmesh overview --serve --repo {clone}")


def _exit_by_signal(number: int, _: object) -> None:
    """Exit through `SystemExit`, so that the demo still stops PostgreSQL."""
    sys.exit(128 + number)


class DemoStory(DemoMesh):
    """The narrated steps of the demo, and the PostgreSQL `server` that they start."""

    server: PostgresServer | None = None

    def tell(self) -> None:
        """Run every step of the demo, stopping at the first failure."""
        self.create()
        self.show_refusals()
        self.fix_refusals()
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

    def show_refusals(self) -> None:
        _print_heading(
            1,
            "Gitea is assigned to athens, but two PostgreSQL servers could serve it, its public name is "
            "missing, and no node holds the vault. One check reports all three problems:",
        )
        self._run("check", expect=3)

    def fix_refusals(self) -> None:
        """Fix the refusals, generate the keys and enrol the nodes."""
        _print_heading(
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
        _print_heading(3, "The change is merged, and the controller deploys it:")
        self.commit_and_push()
        self._deploy()

    def pull(self) -> None:
        """Pull on every node until nothing changes, starting PostgreSQL when its files arrive."""
        _print_heading(
            4,
            "Each node pulls its desired state. The vault on delphi generates the required secrets and "
            "encrypts them for each node:",
        )
        click.echo()
        self._pull_all_nodes()
        self._run("status", expect=None)
        if self._start_postgres():
            click.echo(
                "\nSparta has its files, so the demo starts a local PostgreSQL in place of the container."
            )
        click.echo("\nThe nodes keep pulling until nothing changes:")
        for _ in range(6):
            if not self._pull_all_nodes():
                break
        self._run("status", expect=None)

    def show(self) -> None:
        """Show Gitea's settings and log in to the database with them."""
        _print_heading(
            5, "Gitea received these settings on athens. Secrets are passed only as files with mode 0400:"
        )
        described = self.container_environment("athens", "gitea@athens")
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
            address, user, role, database = self.log_in(described)
            click.echo(f"\nLogged in to {address} as {user}, acting as {role}, in database {database}.")
        else:
            click.echo(
                "\nPostgreSQL is not running, so the login is skipped.\n"
                "Run `apt-get install postgresql` and try again."
            )

    def repeat(self) -> None:
        """Show that deploying and pulling again changes nothing."""
        _print_heading(6, "Deploying and pulling the same commit again changes nothing:")
        self._deploy()
        click.echo()
        self._pull_all_nodes()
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
            click.secho(
                f"\n$ gitmesh {' '.join(_strip_folder(each, self.folder) for each in arguments)}", bold=True
            )
        done = run_gitmesh(self.mesh, *arguments)
        if not quiet or done.returncode not in (0, expect):
            shown = _strip_folder(done.stdout, self.folder).rstrip().splitlines()
            click.echo("\n".join(shown[:lines]))
        if expect is not None and done.returncode != expect:
            raise CommandError(f"`gitmesh {arguments[0]}` exited with {done.returncode} instead of {expect}")
        return done.stdout

    def _deploy(self) -> None:
        self._run("deploy", "--root", str(self.node("delphi")))

    def _pull_all_nodes(self) -> bool:
        """Pull once on each node, print the results, and return whether anything changed."""
        changed = False
        quiet = []
        for name in NODES:
            pulled = self.pull_node(name)
            changed = changed or pulled["changed"]
            if not (pulled["new"] or pulled["waiting"] or pulled["stale"]):
                quiet.append(name)
            else:
                click.echo(f"  {name}: {pulled['summary']}")
        if quiet:
            click.echo(f"  {', '.join(quiet)}: no changes")
        return changed

    def _start_postgres(self) -> bool:
        """Start PostgreSQL as sparta's container, or print why that failed. Return whether it runs."""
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
        publish = self.container_settings("sparta", "postgres@sparta")["publish"][0]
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
        except (PostgresStartError, OSError) as error:
            self.server = None
            click.echo(f"\nPostgreSQL failed to start, so sparta keeps waiting: {error}")
            if os.geteuid() == 0 and not _is_world_traversable(self.folder):
                click.echo(
                    f"The user `postgres` cannot access {self.folder}.\nChoose another directory with --keep."
                )
            return False
        return True

    def _root_digest(self) -> str:
        return self._run("genesis", "--show", quiet=True).strip()


def _is_world_traversable(folder: Path) -> bool:
    """Return whether every user can traverse the folder and its parents."""
    return all(each.stat().st_mode & 0o001 for each in (folder, *folder.parents))


def _strip_folder(text: str, folder: Path) -> str:
    """Return `text` with every path under `folder` made relative to it."""
    return text.replace(folder.as_uri() + "/", "").replace(f"{folder}/", "").replace(str(folder), ".")


def _print_heading(step: int, text: str) -> None:
    click.secho(f"\n[{step}] " + "\n    ".join(textwrap.wrap(text, 100)), fg="cyan", bold=True)
