"""A mesh whose containers are played, and the person who runs it: who types what gitmesh prints, commits what
that writes, and does what status says is to be done."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pygit2
import pytest
from click.testing import CliRunner

from gitmesh.app.nodes.ssh_forward import Route
from gitmesh.cli.commands.demo_postgres import PostgresServer, find_postgres
from gitmesh.cli.main import cli
from gitmesh.core.model.guarded_command import GUARDED
from gitmesh.host.node.state import APPLIED
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import drop, put
from tests.cli.begun import edited
from tests.host.servers import ADDRESS, free_port
from tests.world import DAY, NODES, World, git
from tests.years.played import PROGRAMS, Addresses, QuickPostgres

ROUNDS = 20
"""So many rounds of pulls a mesh may take to come to rest."""
ANSWERS = 9
"""So many refusals one after the other, and so many things to do, a change may have."""
VAULT = "delphi"
"""The node that the vault and the controller are on."""
States = Mapping[str, Mapping[str, Any]]
"""What status says of each assignment."""

_SAY = re.compile(r"`([\w-]+): (?!NAME`)([^`]+)` in (\S+\.yaml)")
"""Not a new name: no third application is ever meant."""
_WAS = re.compile(r"set `was: ([\w-]+)` for it in (\S+\.yaml)")
_UNSAY = re.compile(
    r"remove (?:the leftover )?`([^`]+)` from (?:`([\w-]+): ([\w-]+)` in )?(\S+\.yaml)(?! and set)"
)
_WRONG = re.compile(r"(?:^(?=\S+ is not )|has no (?:\S+ )?requirement )`([^`]+)`")
_MEANT = re.compile(r"did you mean `([^`]+)`")
_COPY = re.compile(r"rsync -aHAX --numeric-ids |(mv -T \S+ \S+ \+%s\) && )?mkdir -p \S+ && mv -T ")
_SAID = re.compile(r"(?:then\b[^;]*?|confirm [\w ]+): (gitmesh assign \S+ \S+ --moved [\w-]+)")
_CHOICE = re.compile(r"choose one with\n\s+(--\S+ \S+|--\S+)")


class Stuck(AssertionError):
    """Whoever does what gitmesh says comes no further."""


@dataclass
class Household:
    """The mesh, its servers, and who looks after it. `model` is where a new cluster of PostgreSQL is kept."""

    world: World
    addresses: Addresses
    model: Path
    nodes: list[str] = field(default_factory=lambda: list(NODES))
    servers: dict[str, PostgresServer] = field(default_factory=dict)
    """by the assignment whose container each is"""
    controller: str = "controller"
    """the controller's own copy of the repo, by name"""
    told: list[str] = field(default_factory=list)
    """what was typed, and what was said to it"""
    doubt: Callable[[States], None] = lambda _: None
    """is shown all that status says, also in the middle of a change"""
    choose: Callable[[int], int] = lambda _: 0
    """which of so many ways out is gone"""
    gives_up: bool = False
    """whether a way out is gone that says `fresh`, where there is one"""
    _seen: dict[str, dict[str, str]] = field(default_factory=dict)
    _failing: set[str] = field(default_factory=set)

    # --- what a person types ---------------------------------------------------------------------------

    def run(self, *arguments: str, where: Path | None = None, expect: Sequence[int] = (0,)) -> str:
        """What a command of gitmesh prints, typed in the clone at the mesh's time. Raises `Stuck`."""
        with pytest.MonkeyPatch.context() as patch:
            patch.chdir(where or self.world.mesh)
            patch.setattr("time.time", lambda: float(self.world.now))
            # The ssh that is played knows each node by its name.
            patch.setattr("gitmesh.app.nodes.ssh_forward.route_to", lambda node, _: Route(node))
            done = CliRunner().invoke(cli, arguments)
        self.told.append(f"$ gitmesh {shlex.join(arguments)}\n{done.output}")
        if done.exit_code not in expect:
            raise Stuck(f"exit code {done.exit_code} of gitmesh {shlex.join(arguments)}:\n{done.output}")
        return done.output

    def type(self, line: str, where: Path | None = None) -> None:
        """Run a line as gitmesh printed it, with the first choice that it asks for. Raises `Stuck`."""
        if line.startswith("gitmesh "):
            given = shlex.split(line)[1:]
            try:
                self.run(*given, where=where)
            except Stuck:
                choice = _CHOICE.search(self.told[-1])
                if choice is None:
                    raise
                self.run(*given, *shlex.split(choice[1]), where=where)
            return
        path = f"{PROGRAMS}:{find_postgres()}:{os.environ['PATH']}"
        environment = {**os.environ, "PATH": path, "SERVERS": str(self._servers), "PYTHON": sys.executable}
        environment["ROOTS"] = str(self.world.root(VAULT).parent)
        done = subprocess.run(
            ["bash", "-o", "pipefail", "-c", line],
            cwd=where or self.world.mesh, env=environment, capture_output=True, text=True,
        )  # fmt: skip
        self.told.append(f"$ {line}\n{done.stdout}{done.stderr}")
        if done.returncode:
            raise Stuck(f"{line}\n{done.stderr}")

    def fetch(self) -> None:
        """What a person does before they change anything."""
        git(self.world.mesh, "fetch", "-q")

    def merge(self, why: str) -> None:
        """Merge what the clone says now, deploy it, and do what there is to do. Raises `Stuck`."""
        self.publish(why)
        self._tell_renamed()
        self.settle()
        self.see_through()

    def publish(self, why: str) -> None:
        """Answer whatever the clone's change is refused for, and merge it."""
        for _ in range(ANSWERS):
            refusals = json.loads(self.run("check", "--format", "json", expect=(0, 3)))["refusals"]
            if not refusals:
                self.world.commit_push(why)
                return
            self._answer(refusals)
        raise Stuck(f"it is refused again and again: {refusals}")

    def _answer(self, refusals: Sequence[Mapping[str, Any]]) -> None:
        """Go one way out, after every one was tried on a copy: none leads back to its refusal."""
        for refusal in refusals:
            for way in filter(_can_be_gone, refusal["answers"]):
                copy = _tried(self.world.mesh)
                self._go(way, copy)
                left = json.loads(self.run("check", "--format", "json", where=copy, expect=(0, 3)))
                if any(_is_same(refusal, each) for each in left["refusals"]):
                    raise Stuck(f"{way} leads back to {refusal}")
                shutil.rmtree(copy)
        answers = [way for refusal in refusals for way in refusal["answers"]]
        ways = [*filter(None, map(self._respelt, refusals)), *filter(_can_be_gone, answers)]
        ways += [way for way in answers if "remove this entry" in way["text"]]
        ways = [way for way in ways if ("--fresh" in (way["command"] or "")) == self.gives_up] or ways
        if not ways:
            raise Stuck(f"no way out that one could type: {refusals}")
        self._go(ways[self.choose(len(ways))], self.world.mesh)

    def _go(self, way: Mapping[str, Any], where: Path) -> None:
        if way["command"]:
            # A person knows what a module is called now.
            self.type(
                re.sub(r"(\S+) NAME$", lambda old: f"{old[1]} {otherwise(old[1])}", way["command"]), where
            )
        elif "file" in way:
            (where / way["file"]).write_text(way["text"])
        elif found := _WAS.search(way["text"]):
            path = where / found[2]
            path.write_bytes(put(path.read_bytes(), ["requires", otherwise(found[1]), "was"], found[1]))
        elif found := _UNSAY.search(way["text"]):
            _unsay(where / found[4], *found.group(1, 2, 3))
        elif found := _SAY.search(way["text"]):
            path, value = where / found[3], read("", f"said: {found[2]}".encode())[0]["said"]
            path.write_bytes(put(path.read_bytes(), [found[1]], value))
        else:
            for edit in way["edits"]:
                path = where / edit["file"]
                path.write_bytes(edited(path.read_bytes(), edit))

    def _respelt(self, refusal: Mapping[str, Any]) -> Mapping[str, Any] | None:
        """A file and its text with what a refusal asks whether one meant, at the very place that it names."""
        wrong, meant = _WRONG.search(refusal["message"]), _MEANT.search(str(refusal["answers"]))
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
        """Do what status says is to be done, until everything is applied. Raises `Stuck`."""
        for _ in range(ANSWERS):
            todo = {id_: each["why"] for id_, each in self.states().items() if each["state"] != "applied"}
            if not todo:
                return
            did = [self.do(why) for whys in todo.values() for why in whys]
            if not any(did):
                raise Stuck(f"status says nothing that one could do: {todo}")
            if git(self.world.mesh, "status", "--porcelain"):
                self.publish("what status said")
            self.settle()
        raise Stuck(f"it is never done: {todo}")

    def do(self, why: str) -> bool:
        """Copy, move and say what a line of status names; whether it names any of that."""
        lines = [
            found[0]
            for found in GUARDED.finditer(why)
            if _COPY.match(found["command"]) or why.endswith("copy the data: ", 0, found.start())
        ]
        lines += _SAID.findall(GUARDED.sub("", why))
        for line in lines:
            self.type(line)
        return bool(lines)

    def states(self) -> States:
        """By assignment, what status says of it."""
        status = json.loads(self.run("status", "--format", "json", expect=(0, 1)))
        states = {id_: each for node in status["nodes"] for id_, each in node["assignments"].items()}
        self.doubt(states)
        return states

    # --- what a person does on machines ----------------------------------------------------------------

    def replace(self, node: str) -> None:
        """Let another machine take a node's place, with the directories of the old one, as
        docs/how-to/disaster-recovery.md has it; the clone then says so."""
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
        """Where main calls a machine otherwise, by a revert too, tell it to the machine itself."""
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
        for id_ in [each for each in self.servers if each.endswith(f"@{node}")]:
            self.servers.pop(id_).stop()

    # --- what machines do by themselves ----------------------------------------------------------------

    def wake(self) -> None:
        """Start what ran on the machines of a mesh that was put aside."""
        for node in self.nodes:
            self._play(node, set())

    def live(self, days: int) -> None:
        """Let days pass: the controller's timer renews, and the nodes pull."""
        for _ in range(days):
            self.world.pass_time(DAY)
            self.deploy()
            for node in self.nodes:
                self.pull(node)
        self.fetch()

    def deploy(self) -> None:
        """One run of the controller."""
        root = self.world.root(VAULT)
        cache = root / f"var/lib/gitmesh/{self.controller}.git"
        self.run("deploy", "--root", str(root), "--cache", str(cache))

    def settle(self) -> None:
        """Deploy what main says, and let each node pull until it finds nothing new. Raises `Stuck`."""
        self.deploy()
        self._seen.clear()
        for _ in range(ROUNDS):
            self.world.pass_time(60)
            if not [node for node in self.nodes if self._has_news(node) and self.pull(node)]:
                self.fetch()
                return
        raise Stuck("it does not come to rest")

    def _has_news(self, node: str) -> bool:
        """Whether a pull may find something: it did last time, or others wrote to origin for it since."""
        return self._seen.get(node) != self._shown(node)

    def _shown(self, node: str) -> dict[str, str]:
        """What stands on origin but for what the node itself says, and what nodes report to people: one on
        which something failed may wait for that too."""
        reports = "refs/gitmesh/report/" + (node if node in self._failing else "")
        ours = (reports, f"refs/gitmesh/confirms/{node}")
        found = pygit2.Repository(str(self.world.bare)).references.iterator()
        return {ref.name: str(ref.target) for ref in found if not ref.name.startswith(ours)}

    def pull(self, node: str) -> bool:
        """A pull, and what then starts or ends in the node's containers; whether it did more than to take a
        deploy, so that the next may find something."""
        shown = self._shown(node)
        pulled = self.world.pull(node)
        self._failing = self._failing | {node} if pulled.failed else self._failing - {node}
        started = self._play(node, {each.assignment for each in pulled.outcomes if each.result != APPLIED})
        did = started or any(not each.startswith("accepted deploy ") for each in pulled.new)
        self._seen[node] = {} if did else shown
        return did

    # --- the containers of PostgreSQL ------------------------------------------------------------------

    def _play(self, node: str, failed: set[str]) -> bool:
        """Run those that are described on `node`, and start none that `failed`; whether one was started."""
        root = self.world.root(node)
        described = {each.parent.name: each for each in root.glob("var/lib/gitmesh/files/*/postgres.json")}
        for id_ in [each for each in self.servers if each.endswith(f"@{node}") and each not in described]:
            self.servers.pop(id_).stop()
        new = described.keys() - failed - self.servers.keys()
        for id_ in new:
            self.servers[id_] = self._start(id_, root, json.loads(described[id_].read_bytes()))
        return bool(new)

    def _start(self, id_: str, root: Path, said: Mapping[str, Any]) -> PostgresServer:
        """Start a server as its image does: an empty directory becomes a new cluster."""
        binaries = find_postgres()
        assert binaries is not None
        password = root / said["files"]["/run/secrets/postgres_password_file"].lstrip("/")
        port, log = free_port(), self.world.folder / f"{id_}.log"
        server = QuickPostgres(self.model, binaries, self.cluster(id_), password, ADDRESS, port, log=log)
        server.start()
        (publish,) = said["publish"]
        self.addresses.servers[publish["address"], publish["port"]] = server
        self._servers.mkdir(exist_ok=True)
        (self._servers / id_.partition("@")[2]).write_text(f"{ADDRESS} {port} {password}\n")
        return server

    @property
    def _servers(self) -> Path:
        """By node, where its server is and which file has the password, for programs in its container."""
        return self.world.folder / "servers"

    def cluster(self, id_: str) -> Path:
        """Where the files of a server are."""
        root = self.world.root(id_.partition("@")[2])
        said = json.loads((root / f"var/lib/gitmesh/files/{id_}/postgres.json").read_bytes())
        location: str = said["mounts"]["/var/lib/postgresql/data"]["location"]
        return root / location.lstrip("/") / "pgdata"

    @contextmanager
    def stopped(self, id_: str) -> Iterator[None]:
        """While a server does not run."""
        self.servers.pop(id_).stop()
        yield
        self._play(id_.partition("@")[2], set())

    def end(self) -> None:
        """Stop the servers."""
        for each in self.servers.values():
            each.stop()


def otherwise(name: str) -> str:
    """The other name of a module or a requirement."""
    return name.removeprefix("our-") if name.startswith("our-") else f"our-{name}"


def _tried(clone: Path) -> Path:
    """A copy beside it that borrows its objects, of which a year leaves thousands."""
    copy = clone.with_name("tried")
    left_out = {str(clone / ".git"): ("objects", "gitmesh")}
    shutil.copytree(clone, copy, symlinks=True, ignore=lambda folder, _: left_out.get(folder, ()))
    (copy / ".git/objects").symlink_to(clone / ".git/objects")
    return copy


def _can_be_gone(way: Mapping[str, Any]) -> bool:
    """Whether an answer has a command, or says what to write in which file."""
    return bool(way["command"] or any(each.search(way["text"]) for each in (_SAY, _UNSAY, _WAS)))


def _is_same(one: Mapping[str, Any], other: Mapping[str, Any]) -> bool:
    return all(one[key] == other[key] for key in ("code", "subject", "message"))


def _unsay(path: Path, what: str, *within: str | None) -> None:
    """Take a key out of a file, or an item out of the list `within`, which goes with its last one."""
    keys = [each for each in within if each]
    if not keys:
        path.write_bytes(drop(path.read_bytes(), [what]))
        return
    said = read(str(path), path.read_bytes())[0]
    for key in keys:
        said = said[key]
    left = [each for each in said if each != what]
    path.write_bytes(put(path.read_bytes(), keys, left) if left else drop(path.read_bytes(), keys[:1]))
