"""Three nodes, a controller, a forge and two people's clones, which act one process at a time."""

from __future__ import annotations

import copy
import gc
import importlib
import pkgutil
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, chdir, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace

import pygit2
import pytest
from click.testing import CliRunner

import gitmesh
from gitmesh.app.ci import COMMENTS_VARIABLE
from gitmesh.app.ci.feedback import deploy_with_feedback
from gitmesh.app.errors import CommandError
from gitmesh.app.log import handling_warnings
from gitmesh.app.remote.ssh import HostDownError
from gitmesh.app.remote.waker import START_DEPLOY, Waker
from gitmesh.cli.main import cli
from gitmesh.deploy.standby import STATUS_TOKEN_VARIABLE
from gitmesh.forge.connect import open_forge
from gitmesh.host.node.home import REPORT_REQUEST
from gitmesh.host.operate.boot import boot
from gitmesh.host.pull.glance import glance
from gitmesh.host.pull.pipeline import pull
from gitmesh.repo.git.run import RepoError
from tests.conftest import GITCONFIG
from tests.forge.mock_forges import TOKEN, running_mock
from tests.in_process_git import in_process_git
from tests.in_process_queries import in_process_queries
from tests.shared_modules import shared_modules
from tests.simulation.command_line import find_command
from tests.simulation.machines.clock import START, Clock
from tests.simulation.machines.containers import Engine, install_engine
from tests.simulation.machines.mesh import FIRST_SECRET, SUPPLY_SECRETS, write_services
from tests.simulation.machines.network import KilledError, Network, Process
from tests.simulation.machines.programs import Registry, install_programs
from tests.simulation.machines.sites import Caddy, install_sites
from tests.simulation.oracle.truth import CONTROLLER, Truth
from tests.world import NODES, World, git

OPERATOR, TEAMMATE = "operator", "teammate"
_REPOSITORY = "/repos/acme/mesh"


@dataclass
class _State:
    """Everything that a history changes, apart from files."""

    truth: Truth
    network: Network
    engine: Engine
    caddy: Caddy
    registry: Registry
    is_forge_down: bool = False


class Machines:
    """Call `reset` before each history. `run_woken` plays a step that a command has started over SSH."""

    def __init__(self, folder: Path, forge) -> None:
        self.clock, self.world, self.forge = Clock(), World(folder / "world"), forge
        self._snapshot = folder / "snapshot"
        truth = Truth()
        self.state = _State(truth, Network(truth), Engine(truth, self.clock), Caddy(truth), Registry())
        self.run_woken = lambda _step: None
        self.clock.on_advance = self._pass_time

    @property
    def truth(self) -> Truth:
        return self.state.truth

    @property
    def network(self) -> Network:
        return self.state.network

    def clone_of(self, person: str) -> Path:
        return self.world.mesh if person == OPERATOR else self.world.folder / person

    def _pass_time(self, seconds: float) -> None:
        self.state.engine.finish_starts()
        self.state.caddy.issue_certificates(seconds)
        for node in NODES:
            self.truth.silence[node] += seconds

    # --- Processes ---

    def run_controller(self, process: Process):
        """Return the result of a run, or the error at which `gitmesh deploy` would have exited."""
        with self.network.running(process), handling_warnings(lambda *_: None):
            try:
                return deploy_with_feedback(self.world.controller(self.clock.now), 0)
            except (RepoError, CommandError) as error:
                return error

    def run_pull(self, process: Process) -> None:
        node, clock, outages = process.actor, self.clock, len(self.truth.outages)
        observed, before_push = 0, process.before_push

        def remember_and_race() -> None:
            nonlocal observed
            observed = observed or self.truth.now  # its report knows nothing of what happens from here on
            before_push()

        process.before_push = remember_and_race
        with self.network.running(process), suppress(RepoError, KilledError):
            if glance(self.world.root(node), clock.now) is None:
                pull(self.world.installed(node), clock.now, clock=lambda: clock.now, timed=True)
        self.truth.pulled[node] = self.truth.now
        if all(actor != node for _, actor in self.truth.outages[outages:]):
            self.truth.reported[node], self.truth.silence[node] = observed or self.truth.now, 0
            self.truth.reports.append((node, self.truth.reported[node]))

    def run_gitmesh(self, process: Process, words, stdin: str = ""):
        """Run a command in a person's clone, or on a node."""
        if process.actor in NODES:
            depth = len(find_command(words)[0].split())
            words = [*words[:depth], f"--root={self.world.root(process.actor)}", *words[depth:]]
        folder = self.world.root(process.actor) if process.actor in NODES else self.clone_of(process.actor)
        with self.network.running(process), chdir(folder):
            return CliRunner().invoke(cli, list(words), input=stdin, catch_exceptions=False)

    def git(self, person: str, *arguments: str) -> str:
        """Run git in a person's clone, with a working connection."""
        with self.network.running(Process("somebody")):
            return git(self.clone_of(person), *arguments)

    def update_clone(self, person: str) -> None:
        self.git(person, "pull", "-q", "--ff-only", "origin", "main")

    def discard_edits(self, person: str) -> None:
        """Drop whatever has not reached origin."""
        self.git(person, "fetch", "-q", "origin")
        self.git(person, "checkout", "-q", "--force", "-B", "main", "origin/main")
        self.git(person, "clean", "-fdq")

    def squash_merge(self, person: str, title: str) -> bool:
        """Put the clone's edits on main as one commit, and return False if there are none."""
        self.git(person, "add", "-A")
        if not self.git(person, "status", "--porcelain"):
            return False
        self.git(person, "commit", "-q", "-m", title)
        self.git(person, "push", "-q", "origin", "main")
        return True

    # --- Power ---

    def power_off(self, node: str) -> None:
        self.truth.off.add(node)
        self.truth.record()
        self.state.engine.interrupt_jobs(node)
        shutil.rmtree(self.world.root(node) / "run", ignore_errors=True)

    def power_on(self, node: str) -> None:
        with self.network.running(Process(node)):
            boot(self.world.installed(node), self.clock.now)
        self.truth.off.discard(node)
        self.truth.record()

    # --- The forge ---

    def main(self) -> str:
        return str(pygit2.Repository(str(self.world.bare)).references["refs/heads/main"].target)

    def record_merge(self, title: str) -> int:
        """Turn the last commit of main into a merged pull request, and return its number."""
        number = len(self.forge.objects[f"{_REPOSITORY}/pulls"]) + 1
        self.forge.record_merge(_REPOSITORY, number, title=title, commit=self.main(), merged=self.clock.now)
        return number

    def comment_on(self, number: int) -> str:
        comments = self.forge.objects.get(f"{_REPOSITORY}/issues/{number}/comments")
        return comments[-1]["body"] if comments else ""

    # --- Setting up ---

    def reset(self) -> None:
        """Return to the settled mesh. Signed documents contain its path, so it is restored in place."""
        shutil.rmtree(self.world.folder)
        subprocess.run(["cp", "-a", self._snapshot, self.world.folder], check=True)
        seconds, state, objects = self._saved
        self.clock.set(seconds)
        self.state = copy.deepcopy(state, {id(self.clock): self.clock})
        self.state.engine.may_die = self.network.may_die
        self.forge.objects = copy.deepcopy(objects)
        self.forge.requests.clear()

    def _create_mesh(self) -> None:
        world = self.world = World.begin(self.world.folder, START)
        write_services(world)
        for words in SUPPLY_SECRETS:
            done = self.run_gitmesh(Process(OPERATOR), words, FIRST_SECRET)
            assert done.exit_code == 0, done.output
        world.commit_push("Add the services")
        for _ in range(6):
            result = self.run_controller(Process(CONTROLLER))
            assert not result.refusals, result.refusals
            for node in NODES:
                self.clock.advance(30)
                self.run_pull(Process(node))
        git(world.mesh, "branch", "--set-upstream-to=origin/main")
        git(world.folder, "clone", "-q", world.origin, TEAMMATE)
        for person in (OPERATOR, TEAMMATE):  # this also fills their caches
            status = self.run_gitmesh(Process(person), ["status"])
            assert status.exit_code == 0, status.output
        del self.truth.moments[:-1]
        self.truth.reported, self.truth.reports = dict.fromkeys(NODES, 0), []
        self.truth.pulled = dict.fromkeys(NODES, 0)
        self._saved = self.clock.now, self.state, self.forge.objects
        subprocess.run(["cp", "-a", world.folder, self._snapshot], check=True)

    def _install(self, patch: pytest.MonkeyPatch) -> None:
        self.clock.install(patch)
        install_engine(patch, lambda: self.state.engine)
        install_sites(patch, lambda: self.state.caddy, self.forge.server_port)
        install_programs(patch, lambda: self.network, lambda: self.state.registry, self._run_over_ssh)
        self._install_waker(patch)
        respond = self.forge.respond

        def respond_unless_down(*request):
            if not self.state.is_forge_down:
                return respond(*request)
            self.network.fired.append("forge outage")
            return 502, {"message": "Bad Gateway"}, {}

        patch.setattr(self.forge, "respond", respond_unless_down)
        patch.setattr("gitmesh.host.node.memory.protect_process_memory", lambda: None)

    def _install_waker(self, patch: pytest.MonkeyPatch) -> None:
        """Queue what a command starts over SSH, and let the schedule fill its pauses. No thread runs."""

        def create_queue(_workers):
            woken = self.network.processes[-1].woken
            return SimpleNamespace(
                submit=lambda *call: woken.append(call), shutdown=lambda **_: woken.clear()
            )

        def run_script(_waker, node, script):
            if self._run_over_ssh(node, ["sh", "-c", script]) is None:
                raise HostDownError(f"cannot reach {node} over SSH", "Connection timed out", f"ssh {node}")

        patch.setattr("gitmesh.app.remote.waker.ThreadPoolExecutor", create_queue)
        patch.setattr(Waker, "_run_as_root", run_script)
        patch.setattr(Waker, "wait", lambda *_: self.network.processes[-1].on_wait())

    def _run_over_ssh(self, node: str, words: list[str]) -> tuple[int, str] | None:
        if node in self.truth.off or not self.network.processes[-1].has_ssh:
            self.truth.outages.append((self.truth.now, node))
            return None
        if words[0] == "gitmesh":
            done = self.run_gitmesh(Process(node), words[1:])
            return done.exit_code, done.stdout
        if REPORT_REQUEST in words[-1]:
            (self.world.root(node) / REPORT_REQUEST).parent.mkdir(parents=True, exist_ok=True)
            (self.world.root(node) / REPORT_REQUEST).touch()
        self.run_woken({"do": "deploy"} if START_DEPLOY in words[-1] else {"do": "pull", "node": node})
        return 0, ""


@contextmanager
def simulated_machines(folder: Path) -> Iterator[Machines]:
    """Build the mesh in `folder`. Until the context ends, gitmesh sees only the simulated world."""
    import_gitmesh()
    with ExitStack() as stack:
        forge = stack.enter_context(running_mock("github"))
        for shortcut in (in_process_git, in_process_queries, shared_modules):
            stack.enter_context(shortcut())
        patch, machines = stack.enter_context(pytest.MonkeyPatch.context()), Machines(folder, forge)
        _create_home(patch, folder / "home", forge)
        stack.callback((folder / "home/login").unlink)  # the search for leaked secrets would find it
        machines._install(patch)
        machines._create_mesh()
        yield machines


def import_gitmesh() -> None:
    for module in pkgutil.walk_packages(gitmesh.__path__, "gitmesh."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)  # a later import would keep a replaced function for good
    gc.collect()
    gc.freeze()  # the collector would scan all those modules again and again


def _create_home(patch: pytest.MonkeyPatch, home: Path, forge) -> None:
    repository = open_forge("github", f"{forge.url}/acme/mesh", TOKEN)
    repository.create()
    home.mkdir(parents=True)
    (home / ".gitconfig").write_text(GITCONFIG + "[init]\n    templateDir =\n")
    (home / "login").write_text(f"github {repository.url} {TOKEN}")
    variables = {
        "HOME": home,
        "GIT_CONFIG_GLOBAL": home / ".gitconfig",
        "GIT_CONFIG_NOSYSTEM": 1,
        "TZ": "UTC",
        "LC_ALL": "C.UTF-8",
        STATUS_TOKEN_VARIABLE: home / "login",
        COMMENTS_VARIABLE: "merged",
    }
    for name, value in variables.items():
        patch.setenv(name, str(value))
    patch.delenv("CI", raising=False)
