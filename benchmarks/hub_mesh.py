"""A synthetic mesh whose hub has the vault, PostgreSQL and Caddy. The hub benchmark and soak test share it.

Use it only inside `run_isolated`, because folder nodes connect to the addresses in their mesh.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from benchmarks.measure import ENVIRONMENT, PROJECT, BenchmarkError, environment_of
from gitmesh.app.demo.postgres import PostgresServer, find_postgres
from gitmesh.app.keys.first_keys import install_node_identity, run_genesis
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.mesh import Keys
from gitmesh.repo.git.objects import read_file, read_ref, set_refs, write_commit
from gitmesh.trust.document_bytes import sign_document, unverified_document
from gitmesh.trust.documents import FRESH_REF, ApplyReport, Confirm, Confirms, Report, node_ref
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.keys import SealingKey, SigningKey, raw_sealing_key
from gitmesh.trust.root import open_root
from gitmesh.trust.seal import CONFIRMS_FILE, confirms_files
from gitmesh.trust.vault_index import INDEX, VaultIndex

HUB = "n0"
ADDRESS = "127.0.0.2"
ASSIGNMENTS = 10
ISOLATE = ("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
_MAX_PULLS = 40
SUPERUSER = f"run/gitmesh/secrets/postgres@{HUB}/postgres/run/secrets/postgres_password_file"
_FAST_POSTGRES = (
    "fsync=off",
    "full_page_writes=off",
    "wal_level=minimal",
    "max_wal_senders=0",
    "autovacuum=off",
)


def run_isolated(module: str, *arguments: object) -> Any:
    """Run a module in a new network namespace and return the JSON that it prints. This needs root."""
    done = subprocess.run(
        [*ISOLATE, sys.executable, "-m", module, *map(str, arguments)],
        cwd=PROJECT,
        env=ENVIRONMENT,
        stdout=subprocess.PIPE,
        check=False,
    )
    if done.returncode:
        raise BenchmarkError(f"{module} exited with code {done.returncode}")
    return json.loads(done.stdout)


def restart_isolated(module: str) -> None:
    """Replace this process with the same command in a new network namespace, unless it is in one."""
    if not is_isolated():
        os.execvp(ISOLATE[0], [*ISOLATE, sys.executable, "-m", module, *sys.argv[1:]])


def is_isolated() -> bool:
    """Return whether this process has no network other than loopback."""
    shown = subprocess.run(["ip", "-json", "link", "show", "up"], capture_output=True, check=True)
    return {each["ifname"] for each in json.loads(shown.stdout) if each} == {"lo"}


class HubMesh:
    """A mesh in `folder` that the gitmesh in `project` operates.

    The hub and the `members` are folder nodes. The other nodes only have keys; see `simulate_others`.
    """

    def __init__(self, project: Path, folder: Path) -> None:
        if not is_isolated():
            raise BenchmarkError("a synthetic mesh needs its own network namespace")
        self.project, self.folder = project, folder
        self.mesh, self.origin = folder / "mesh", folder / "origin.git"
        self.members: list[str] = []
        self._keys: dict[str, SigningKey] = {}

    def create(self, nodes: int, *, databases: int = ASSIGNMENTS, members: int = 0) -> None:
        """Enrol and deploy the mesh. Pages replace all but `databases` of each node's applications."""
        self.folder.mkdir(parents=True, exist_ok=True)
        self._run(sys.executable, "-m", "benchmarks.synthetic", self.mesh, "--nodes", nodes)
        for number in range(nodes):
            self._assign_pages(f"n{number}", databases)
        url = self.origin.as_uri()
        replace_in(self.mesh / "mesh.yaml", r"(?m)^(origin|mailbox): .*", rf"\1: {url}")
        replace_in(self.mesh / f"nodes/{HUB}.yaml", r"address: .*", f"address: {ADDRESS}")
        run_genesis(open_mesh(self.mesh), self.root(HUB), None, int(time.time()))
        digest = open_root((self.mesh / "trust/1.root.json").read_bytes()).digest
        self.members += [f"n{number}" for number in range(2, 2 + members)]  # n1 has no database
        for file in (self.mesh / "nodes").iterdir():
            if file.stem in (HUB, *self.members):
                keys = install_node_identity(file.stem, self.root(file.stem), url, url, digest)
            else:
                self._keys[file.stem] = key = SigningKey.generate()
                keys = Keys(key.public_text, SealingKey.generate().public_text, 1)
            file.write_text(
                f"{file.read_text()}keys: {{sign: '{keys.sign}', seal: '{keys.seal}', epoch: 1}}\n"
            )
        self._run("git", "init", "-q", "--bare", "-b", "main", self.origin)
        self._run("git", "-C", self.origin, "config", "receive.autogc", "false")
        self._git("init", "-q", "-b", "main")
        self._git("remote", "add", "origin", url)
        self.deploy()

    def _assign_pages(self, node: str, databases: int) -> None:
        for number, file in enumerate(sorted((self.mesh / "assignments" / node).glob("[ap]*[0-9].yaml"))):
            # One wildcard certificate covers these names, which spares Caddy from issuing thousands.
            replace_in(file, rf"\.{node}\.", f"-{node}.")
            if number >= databases:
                file.rename(file.with_stem(f"page{number}"))

    def root(self, node: str) -> Path:
        return self.folder / "nodes" / node

    def deploy(self) -> None:
        """Commit, push and deploy the clone."""
        self.push()
        self.gitmesh("deploy", "--root", self.root(HUB))

    def push(self) -> None:
        self._git("add", "-A")
        self._git("-c", "user.name=bench", "-c", "user.email=bench@example.org", "commit", "-qm", "Change")
        self._git("push", "-q", "origin", "main")

    def gitmesh(self, *arguments: object) -> Any:
        """Run a command and return its JSON output. Raises `BenchmarkError`."""
        began = time.monotonic()
        found = json.loads(self._run(sys.executable, "-m", "gitmesh", *arguments, "--format", "json"))
        with (self.folder / "commands.log").open("a") as log:
            print(f"{time.monotonic() - began:.1f} s", *arguments, str(found.get("summary"))[:200], file=log)
        return found

    def pull(self, node: str) -> Any:
        return self.gitmesh("pull", "--root", self.root(node))

    def settle_hub(self) -> Any:
        """Pull on the hub until it changes nothing and no more waits end, and return the last result."""
        waiting = 0
        for _ in range(_MAX_PULLS):
            result = self.pull(HUB)
            if not result["changed"] and len(result["waiting"]) in (0, waiting):
                return result
            waiting = len(result["waiting"])
        raise BenchmarkError(f"the hub is still changing after {_MAX_PULLS} pulls: {result['summary']}")

    def simulate_others(self, count: int | None = None) -> None:
        """Publish a healthy report and confirmations for `count` (default: all) nodes without a folder."""
        root, now = open_root((self.mesh / "trust/1.root.json").read_bytes()).root, int(time.time())
        deploy = read_unverified(self._read(FRESH_REF, "deploy.json"), DocumentKind.DEPLOY)
        vault, seq = raw_sealing_key(root.roles.vault.seal), time.time_ns() // 1000
        for node, key in list(self._keys.items())[:count]:
            declared = json.loads(self._read(node_ref(node), "slice.json"))["declaration_sha256"]
            runs = sorted(f"{each.stem}@{node}" for each in (self.mesh / "assignments" / node).iterdir())
            report = Report(
                root.mesh, now, node, 1, seq, deploy.payload["seq"], deploy.digest, (), (), (), (),
                client=self._release(), applied=ApplyReport(declared, "applied"), runs=tuple(runs),
                conditions=(),
            )  # fmt: skip
            self._publish("report", node, sign_document(report, [key]))
            if index := self._read(f"refs/gitmesh/sealed/{node}", INDEX):
                logins = {
                    secret: Confirm(each.slot, each.version, authenticated=True)
                    for secret, each in unverified_document(VaultIndex, index).secrets.items()
                    if each.by
                }
                header = Confirms(mesh=root.mesh, issued=now, node=node, epoch=1, seq=seq, ct="")
                blob = confirms_files(logins, header, key, vault, split=False)[CONFIRMS_FILE]
                self._publish("confirms", node, blob)

    def postgres(self) -> PostgresServer:
        """Return the hub's server. The user `postgres` needs access to `folder`. A database takes 7 MiB."""
        binaries, root = find_postgres(), self.root(HUB)
        if binaries is None:
            raise BenchmarkError("PostgreSQL is not installed")
        container = json.loads((root / f"var/lib/gitmesh/files/postgres@{HUB}/postgres.json").read_bytes())
        port, log = container["publish"][0]["port"], self.folder / "postgres.log"
        return PostgresServer(
            binaries,
            self.folder / "postgres",
            root / SUPERUSER,
            ADDRESS,
            port,
            log=log,
            settings=_FAST_POSTGRES,
        )

    @contextmanager
    def caddy(self) -> Iterator[Path]:
        """Run the hub's Caddy, and yield its admin socket."""
        home = self.folder / "caddy"
        home.mkdir(exist_ok=True)
        self._run(
            *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"),
            *("-subj", "/CN=example.org", "-addext", "subjectAltName=DNS:*.example.org"),
            *("-keyout", home / "key.pem", "-out", home / "site.pem"),
        )
        files = [{"certificate": str(home / "site.pem"), "key": str(home / "key.pem")}]
        config = {
            "admin": {"listen": "unix/admin.sock"},
            "apps": {"tls": {"certificates": {"load_files": files}}},
        }
        (home / "config.json").write_text(json.dumps(config))
        socket = next(self.root(HUB).glob("var/lib/mesh/caddy*/config")) / "admin.sock"
        socket.unlink(missing_ok=True)
        command, environment = (
            ["caddy", "run", "--config", str(home / "config.json")],
            {"PATH": ENVIRONMENT["PATH"], "HOME": str(home)},
        )
        with (
            (home / "log").open("ab") as log,
            subprocess.Popen(command, cwd=socket.parent, env=environment, stdout=log, stderr=log) as server,
        ):
            try:
                for _ in range(300):
                    if socket.exists():
                        break
                    time.sleep(0.1)
                yield socket
            finally:
                server.kill()

    def _release(self) -> str:
        return str(re.findall(r"(?m)^gitmesh: '(.*)'", (self.mesh / "mesh.yaml").read_text())[0])

    def _read(self, ref: str, name: str) -> bytes:
        commit = read_ref(self.origin, ref)
        return (commit and read_file(self.origin, commit, name)) or b""

    def _publish(self, kind: str, node: str, blob: bytes) -> None:
        commit = write_commit(
            self.origin, {f"{kind}.json": blob}, (), message=kind, when=0, author=node, durable=False
        )
        set_refs(self.origin, {f"refs/gitmesh/{kind}/{node}": commit})

    def _git(self, *arguments: str) -> None:
        self._run("git", "-C", self.mesh, "-c", "gc.auto=0", *arguments)

    def _run(self, *command: object) -> str:
        words = [str(each) for each in command]
        done = subprocess.run(
            words,
            cwd=self.folder,
            env=environment_of(self.project),
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            raise BenchmarkError(
                f"{' '.join(words[1:4])} exited with code {done.returncode}: "
                f"{done.stdout[:600]}{done.stderr[-600:]}"
            )
        return done.stdout


def replace_in(file: Path, pattern: str, replacement: str) -> None:
    file.write_text(re.sub(pattern, replacement, file.read_text()))
