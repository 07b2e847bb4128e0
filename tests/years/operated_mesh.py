"""A mesh with simulated containers and an operator who follows gitmesh's instructions."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pygit2
import pytest
from click.testing import CliRunner

from gitmesh.app.demo.postgres import PostgresServer, find_postgres
from gitmesh.app.remote.access import Route
from gitmesh.cli.main import cli
from gitmesh.core.data.command_guard import GUARDED
from gitmesh.core.model.transfer import Transfer
from gitmesh.fsops import RootDir
from gitmesh.host.data import fence
from gitmesh.host.data.drivers import rsync
from gitmesh.host.data.journal import VOLATILE
from gitmesh.host.node.data_lock import is_fenced
from gitmesh.host.node.state import APPLIED
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import drop, put
from tests.cli.mesh_setup import apply_edit
from tests.host.servers import ADDRESS, CopiedPostgres, free_port
from tests.world import DAY, NODES, World, git
from tests.years.simulated_containers import NODE_PROGRAMS, PROGRAMS, QUICK, Addresses

MAX_PULL_ROUNDS = 20
MAX_FIXES = 9
"""The limit on successive refusals, and on follow-up steps, per change."""
VAULT = "delphi"
"""The node that the vault and the controller are on."""
States = Mapping[str, Mapping[str, Any]]
"""The status of each assignment."""

_SET_KEY = re.compile(r"`([\w-]+): (?!NAME`)([^`]+)` in (\S+\.yaml)")
"""A fix that sets a key. Excludes new names, because tests never add a third application."""
_WAS = re.compile(r"set `was: ([\w-]+)` for it in (\S+\.yaml)")
_REMOVE_KEY = re.compile(
    r"remove (?:the leftover )?`([^`]+)` from (?:`([\w-]+): ([\w-]+)` in )?(\S+\.yaml)(?! and set)"
)
_UNKNOWN_NAME = re.compile(r"(?:^(?=\S+ is not )|has no (?:\S+ )?requirement )`([^`]+)`")
_SUGGESTION = re.compile(r"did you mean `([^`]+)`")
_COPY = re.compile(r"rsync -aHAX --numeric-ids |(mv -T \S+ \S+ \+%s\) && )?mkdir -p \S+ && mv -T ")
_CONFIRM_MOVE = re.compile(r"(?:then\b[^;]*?|confirm [\w ]+): (gitmesh assign \S+ \S+ --moved [\w-]+)")
_CHOICE = re.compile(r"choose one with\n\s+(--\S+ \S+|--\S+)")


class StuckError(AssertionError):
    """Following gitmesh's instructions made no progress."""


@dataclass
class OperatedMesh:
    """A mesh, its servers and its operator. `model` stores a template PostgreSQL cluster."""

    world: World
    addresses: Addresses
    model: Path
    nodes: list[str] = field(default_factory=lambda: list(NODES))
    servers: dict[str, PostgresServer] = field(default_factory=dict)
    """The running servers, by assignment."""
    controller: str = "controller"
    """The name of the controller's cache repository."""
    told: list[str] = field(default_factory=list)
    """A transcript of commands and their output."""
    doubt: Callable[[States], None] = lambda _: None
    """A check applied to every status result, including during a change."""
    choose: Callable[[int], int] = lambda _: 0
    """A function that picks the index of a fix, given the number of fixes."""
    gives_up: bool = False
    """Whether to prefer fixes that use `--fresh`."""
    exit_code: int = 0
    """The exit code of the last command."""
    _seen: dict[str, dict[str, str]] = field(default_factory=dict)
    _failing: set[str] = field(default_factory=set)
    _fenced: dict[str, str] = field(default_factory=dict)
    """The identity of each server that a transfer has stopped, by assignment."""
    _has_transfers: bool = False

    # --- Operator commands ---

    def run(self, *arguments: str, where: Path | None = None, expect: Sequence[int] = (0,)) -> str:
        """Run gitmesh in the clone at the mesh's time, and return its output. Raises `StuckError`."""
        with pytest.MonkeyPatch.context() as patch:
            patch.chdir(where or self.world.mesh)
            patch.setattr("time.time", lambda: float(self.world.now))
            # The fake ssh addresses nodes by name.
            patch.setattr("gitmesh.app.remote.access.route_to", lambda node, _: Route(node))
            patch.setattr("gitmesh.app.remote.access.route_in", lambda _, node: Route(node))
            result = CliRunner().invoke(cli, arguments)
        self.told.append(f"$ gitmesh {shlex.join(arguments)}\n{result.output}")
        self.exit_code = result.exit_code
        if isinstance(result.exception, AssertionError):  # a check failed while the command waited
            raise result.exception
        if result.exit_code not in expect:
            raise StuckError(
                f"exit code {result.exit_code} of gitmesh {shlex.join(arguments)}:\n{result.output}"
            ) from result.exception
        return result.output

    def type(self, line: str, where: Path | None = None) -> None:
        """Run a printed command, taking the first choice if it offers several. Raises `StuckError`."""
        if line.startswith("gitmesh "):
            given = shlex.split(line)[1:]
            try:
                self.run(*given, where=where)
            except StuckError:
                choice = _CHOICE.search(self.told[-1])
                if choice is None:
                    raise
                self.run(*given, *shlex.split(choice[1]), where=where)
            return
        path = f"{PROGRAMS}:{NODE_PROGRAMS}:{find_postgres()}:{os.environ['PATH']}"
        environment = {**os.environ, "PATH": path, "SERVERS": str(self._servers), "PYTHON": sys.executable}
        environment["ROOTS"] = str(self.world.root(VAULT).parent)
        result = subprocess.run(
            ["bash", "-o", "pipefail", "-c", line],
            cwd=where or self.world.mesh, env=environment, capture_output=True, text=True,
        )  # fmt: skip
        self.told.append(f"$ {line}\n{result.stdout}{result.stderr}")
        if result.returncode:
            raise StuckError(f"{line}\n{result.stderr}")

    def fetch(self) -> None:
        git(self.world.mesh, "fetch", "-q")

    def merge(self, why: str) -> None:
        """Publish and deploy the clone's changes, and complete follow-up steps. Raises `StuckError`."""
        self.publish(why)
        self._tell_renamed()
        self.settle()
        self.see_through()

    def publish(self, why: str) -> None:
        """Fix all refusals, then commit and push."""
        for _ in range(MAX_FIXES):
            refusals = json.loads(self.run("check", "--format", "json", expect=(0, 3)))["refusals"]
            if not refusals:
                self.world.commit_push(why)
                return
            self._answer(refusals)
        raise StuckError(f"it is refused again and again: {refusals}")

    def _answer(self, refusals: Sequence[Mapping[str, Any]]) -> None:
        """Check on copies that every fix clears its refusal, then apply one."""
        for refusal in refusals:
            for way in filter(_is_applicable, refusal["answers"]):
                copy = _scratch_copy(self.world.mesh)
                self._go(way, copy)
                left = json.loads(self.run("check", "--format", "json", where=copy, expect=(0, 3)))
                if any(_is_same_refusal(refusal, each) for each in left["refusals"]):
                    raise StuckError(f"{way} leads back to {refusal}")
                shutil.rmtree(copy)
        answers = [way for refusal in refusals for way in refusal["answers"]]
        ways = [*filter(None, map(self._respelt, refusals)), *filter(_is_applicable, answers)]
        ways += [way for way in answers if "remove this entry" in way["text"]]
        ways = [way for way in ways if ("--fresh" in (way["command"] or "")) == self.gives_up] or ways
        if not ways:
            raise StuckError(f"no way out that one could type: {refusals}")
        self._go(ways[self.choose(len(ways))], self.world.mesh)

    def _go(self, way: Mapping[str, Any], where: Path) -> None:
        if way["command"]:
            # Fill in the module's new name.
            self.type(
                re.sub(r"(\S+) NAME$", lambda old: f"{old[1]} {alternate_name(old[1])}", way["command"]),
                where,
            )
        elif "file" in way:
            (where / way["file"]).write_text(way["text"])
        elif found := _WAS.search(way["text"]):
            path = where / found[2]
            path.write_bytes(put(path.read_bytes(), ["requires", alternate_name(found[1]), "was"], found[1]))
        elif found := _REMOVE_KEY.search(way["text"]):
            _remove_setting(where / found[4], *found.group(1, 2, 3))
        elif found := _SET_KEY.search(way["text"]):
            path, value = where / found[3], read("", f"said: {found[2]}".encode())[0]["said"]
            path.write_bytes(put(path.read_bytes(), [found[1]], value))
        else:
            for edit in way["edits"]:
                path = where / edit["file"]
                path.write_bytes(apply_edit(path.read_bytes(), edit))

    def _respelt(self, refusal: Mapping[str, Any]) -> Mapping[str, Any] | None:
        """Return a fix that applies the refusal's "did you mean" suggestion, or None."""
        wrong, meant = _UNKNOWN_NAME.search(refusal["message"]), _SUGGESTION.search(str(refusal["answers"]))
        if wrong is None or meant is None:
            return None
        at = refusal["at"]
        path, number, start, end = (
            self.world.mesh / at["file"],
            at["line"] - 1,
            at["column"] - 1,
            at["end_column"] - 1,
        )
        lines = path.read_text().splitlines(keepends=True)
        line = lines[number]
        lines[number] = line[:start] + line[start:end].replace(wrong[1], meant[1]) + line[end:]
        return {"command": None, "file": at["file"], "text": "".join(lines)}

    def see_through(self) -> None:
        """Follow the instructions of status until everything is applied. Raises `StuckError`."""
        for _ in range(MAX_FIXES):
            todo = {id_: each["why"] for id_, each in self.states().items() if each["state"] != "applied"}
            if not todo:
                return
            did = [self.do(why) for whys in todo.values() for why in whys]
            if not any(did):
                raise StuckError(f"status says nothing that one could do: {todo}")
            if git(self.world.mesh, "status", "--porcelain"):
                self.publish("what status said")
            self.settle()
        raise StuckError(f"it is never done: {todo}")

    def do(self, why: str) -> bool:
        """Run the copy and confirmation commands in a status message. Return whether there were any."""
        lines = [
            found[0]
            for found in GUARDED.finditer(why)
            if _COPY.match(found["command"]) or why.endswith("copy the data: ", 0, found.start())
        ]
        lines += _CONFIRM_MOVE.findall(GUARDED.sub("", why))
        for line in lines:
            self.type(line)
        return bool(lines)

    def states(self) -> States:
        """Return the status of each assignment, and keep its `causes`."""
        status = json.loads(self.run("status", "--format", "json", expect=(0, 1)))
        assert "error" not in status, status
        self.causes = status["causes"]
        states = {id_: each for node in status["nodes"] for id_, each in node["assignments"].items()}
        self.doubt(states)
        return states

    # --- Work on nodes ---

    def replace(self, node: str) -> None:
        """Replace a node's machine and restore its data, as in docs/how-to/disaster-recovery.md.

        The new keys are left uncommitted in the clone.
        """
        token, root = self.world.folder / "token", self.world.root(node)
        token.unlink(missing_ok=True)
        given = self.run("node", "replace", node, "--token-file", str(token))
        self.world.commit_push(f"{node} is another machine")
        self._shut_down(node)
        old = root.with_name(f"{node}-until-{self.world.now}")
        root.rename(old)
        (root / "var/lib").mkdir(parents=True)
        subprocess.run(["cp", "-a", str(old / "var/lib/mesh"), str(root / "var/lib/mesh")], check=True)
        (line,) = re.findall(r"gitmesh (enrol .*) --token -$", given, re.MULTILINE)
        enrolled = self.run(*line.split(), "--token-file", str(token), "--no-pull", "--root", str(root))
        (fingerprint,) = re.findall(r"^\s+([a-z]{5}(?:-[a-z]{5}){4})$", enrolled, re.MULTILINE)
        self.run("node", "accept", node, "--fingerprint", fingerprint)

    def _tell_renamed(self) -> None:
        """Run `enrol --renamed` on a node that main renames, including through a revert."""
        named = {each.stem for each in self.world.mesh.glob("nodes/*.yaml")}
        if named == set(self.nodes):
            return
        (old,), (new,) = set(self.nodes) - named, named - set(self.nodes)
        self.deploy()
        self._shut_down(old)
        self.world.root(old).rename(self.world.root(new))
        self.nodes[self.nodes.index(old)] = new
        self.run("enrol", new, "--renamed", "--root", str(self.world.root(new)))

    def _shut_down(self, node: str) -> None:
        stop_transfer_daemons(self.world.root(node))
        for id_ in [each for each in self.servers if each.endswith(f"@{node}")]:
            self.servers.pop(id_).stop()

    # --- Timers ---

    def wake(self) -> None:
        """Start the servers of a restored snapshot."""
        for node in self.nodes:
            self._play(node, set())

    def live(self, days: int) -> None:
        """Advance by `days`, with a deploy and a round of pulls each day."""
        for _ in range(days):
            self.world.pass_time(DAY)
            self.deploy()
            for node in self.nodes:
                self.pull(node)
        self.fetch()

    def deploy(self) -> None:
        root = self.world.root(VAULT)
        cache = root / f"var/lib/gitmesh/{self.controller}.git"
        self.run("deploy", "--root", str(root), "--cache", str(cache))

    def settle(self) -> None:
        """Deploy main, and pull until no node finds anything new. Raises `StuckError`."""
        self.deploy()
        self._seen.clear()
        self._notice_transfers()
        for _ in range(MAX_PULL_ROUNDS):
            self.world.pass_time(60)
            if not [node for node in self.nodes if self._has_news(node) and self.pull(node)]:
                self.fetch()
                return
        raise StuckError("it does not come to rest")

    def _notice_transfers(self) -> None:
        """During a transfer, a real node also reacts to the other nodes' reports."""
        self._has_transfers = "transfers" in json.loads(self.world.deployed()["record.json"])

    def _has_news(self, node: str) -> bool:
        """Return whether the node's last pull did work, or its relevant refs changed since."""
        return self._seen.get(node) != self._shown(node)

    def _shown(self, node: str) -> dict[str, str]:
        """Return the refs written by others. Reports count only after a failure or during a transfer."""
        waits = node in self._failing or self._has_transfers
        reports = "refs/gitmesh/report/" + (node if waits else "")
        ours = (reports, f"refs/gitmesh/confirms/{node}")
        found = pygit2.Repository(str(self.world.bare)).references.iterator()
        return {ref.name: str(ref.target) for ref in found if not ref.name.startswith(ours)}

    def pull(self, node: str) -> bool:
        """Pull and update the node's servers. Return whether more happened than accepting a deploy."""
        shown = self._shown(node)
        with self._containers_of(node):
            pulled = self.world.pull(node)
        self._failing = self._failing | {node} if pulled.failed else self._failing - {node}
        started = self._play(node, {each.assignment for each in pulled.outcomes if each.result != APPLIED})
        self._pulled(node, pulled)
        did = started or any(not each.startswith("accepted deploy ") for each in pulled.new)
        self._seen[node] = {} if did else shown
        return did

    def _pulled(self, node: str, pulled: PullResult) -> None:
        """Let a subclass inspect the result of each pull."""

    # --- PostgreSQL containers ---

    @contextmanager
    def _containers_of(self, node: str) -> Iterator[None]:
        """Let the node's transfers stop its server and run programs in it, as systemd and podman would."""
        write_fence = fence.stop_writers

        def stop_writers(root: RootDir, transfer: Transfer, writers: Collection[str]) -> None:
            write_fence(root, transfer, writers)
            for id_ in self.servers.keys() & writers:
                self.servers.pop(id_).stop()
                self._fenced[id_] = transfer.as_

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(fence, "stop_writers", stop_writers)
            patch.setenv("PATH", f"{NODE_PROGRAMS}:{find_postgres()}", prepend=":")
            patch.setenv("SERVERS", str(self._servers))
            patch.setenv("node", node)
            yield

    def _play(self, node: str, failed: set[str]) -> bool:
        """Start and stop servers as declared, skipping `failed` ones. Return whether any started."""
        root = self.world.root(node)
        described = {each.parent.name: each for each in root.glob("var/lib/gitmesh/files/*/postgres.json")}
        for id_ in [each for each in self.servers if each.endswith(f"@{node}") and each not in described]:
            self.servers.pop(id_).stop()
        fenced = {id_ for id_, identity in self._fenced.items() if is_fenced(root, identity)}
        new = described.keys() - failed - fenced - self.servers.keys()
        for id_ in new:
            self.servers[id_] = self._start(id_, root, json.loads(described[id_].read_bytes()))
        return bool(new)

    def _start(self, id_: str, root: Path, said: Mapping[str, Any]) -> PostgresServer:
        """Start a server as its image does: an empty directory becomes a new cluster."""
        binaries = find_postgres()
        assert binaries is not None
        password = root / said["files"]["/run/secrets/postgres_password_file"].lstrip("/")
        port, log = free_port(), self.world.folder / f"{id_}.log"
        data = self.cluster(id_)
        server = CopiedPostgres(self.model, binaries, data, password, ADDRESS, port, log=log, settings=QUICK)
        server.start()
        (publish,) = said["publish"]
        self.addresses.servers[publish["address"], publish["port"]] = server
        self._servers.mkdir(exist_ok=True)
        (self._servers / id_.partition("@")[2]).write_text(f"{ADDRESS} {port} {password}\n")
        return server

    @property
    def _servers(self) -> Path:
        """The folder that gives the fake podman each server's address and password file."""
        return self.world.folder / "servers"

    def cluster(self, id_: str) -> Path:
        """Return the server's data directory."""
        root = self.world.root(id_.partition("@")[2])
        said = json.loads((root / f"var/lib/gitmesh/files/{id_}/postgres.json").read_bytes())
        location: str = said["mounts"]["/var/lib/postgresql/data"]["location"]
        return root / location.lstrip("/") / "pgdata"

    @contextmanager
    def stopped(self, id_: str) -> Iterator[None]:
        """Stop the server for the duration of the context."""
        self.servers.pop(id_).stop()
        yield
        self._play(id_.partition("@")[2], set())

    def end(self) -> None:
        """Stop the servers, and the daemons of unfinished transfers."""
        for each in self.servers.values():
            each.stop()
        for root in self.world.folder.glob("nodes/*"):
            stop_transfer_daemons(root)


def stop_transfer_daemons(root: Path) -> None:
    for home in root.glob(f"{VOLATILE}/*/rsync"):
        rsync.stop_daemon(home)


def alternate_name(name: str) -> str:
    """Toggle the `our-` prefix of a module or requirement name."""
    return name.removeprefix("our-") if name.startswith("our-") else f"our-{name}"


def _scratch_copy(clone: Path) -> Path:
    """Copy the clone but share its git objects, of which a year creates thousands."""
    copy = clone.with_name("tried")
    left_out = {str(clone / ".git"): ("objects", "gitmesh")}
    shutil.copytree(clone, copy, symlinks=True, ignore=lambda folder, _: left_out.get(folder, ()))
    (copy / ".git/objects").symlink_to(clone / ".git/objects")
    return copy


def _is_applicable(way: Mapping[str, Any]) -> bool:
    """Return whether a fix has a command or a recognised file edit."""
    return bool(way["command"] or any(each.search(way["text"]) for each in (_SET_KEY, _REMOVE_KEY, _WAS)))


def _is_same_refusal(one: Mapping[str, Any], other: Mapping[str, Any]) -> bool:
    return all(one[key] == other[key] for key in ("code", "subject", "message"))


def _remove_setting(path: Path, what: str, *within: str | None) -> None:
    """Remove a key, or an item of the list at `within`. An emptied list is removed too."""
    keys = [each for each in within if each]
    if not keys:
        path.write_bytes(drop(path.read_bytes(), [what]))
        return
    said = read(str(path), path.read_bytes())[0]
    for key in keys:
        said = said[key]
    left = [each for each in said if each != what]
    path.write_bytes(put(path.read_bytes(), keys, left) if left else drop(path.read_bytes(), keys[:1]))
