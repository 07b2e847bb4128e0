"""An operated mesh with backups, whose machines can join, leave and be lost.

Commands that wait or use SSH work here: `_replace_machines` lists everything that stands in for a machine.
"""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes import remote_enrol
from gitmesh.app.recover import plan as planning
from gitmesh.app.recover.journal import RecoveryPlan
from gitmesh.app.recover.stages import MeshRecovery
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import HostDownError
from gitmesh.app.remote.waker import Waker
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.deploy.run import Controller, DeployResult
from gitmesh.fsops import RootDir
from gitmesh.host.backup import dumps
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.state import BackupTask
from gitmesh.host.node.installation import CONTROLLER_KEY
from gitmesh.host.node.state import APPLIED, StateStore
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.trust.keys import SigningKey, read_key
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import PASSWORD, USER, rest_storage
from tests.years.operated_mesh import VAULT, OperatedMesh, StuckError

NEW_MACHINE = "root@new.invalid"
MAX_WAITS = 60
"""The limit on the rounds of pulls for which one command waits."""
MAX_RETRIES = 4
RETRY_SECONDS = 400
_SLOW_TASKS = (BackupTask.VERIFY, BackupTask.PRUNE)


@dataclass
class BackedUpMesh(OperatedMesh):
    """`nodes` are the machines that pull. The controller is outside the mesh, as with a forge's CI."""

    after_pull: Callable[[], None] = lambda: None
    cut_off: list[Path] = field(default_factory=list)
    """The roots of lost machines, whose applications are still running."""
    point_times: dict[str, int] = field(default_factory=dict)
    """The time of every restore point that a node has reported, by ID."""
    started: dict[str, set[str]] = field(default_factory=dict)
    """The assignments whose containers each node has started and not removed."""
    _unsettled: set[str] = field(default_factory=set)
    _backing_up: set[str] = field(default_factory=set)
    _waits: int = 0

    def begin(self, stack: ExitStack) -> None:
        """Start the servers and the storage, and take the first backups."""
        self.install(stack)
        self.take_keys()
        self.storage = stack.enter_context(rest_storage(self.world.folder / "storage"))
        self.wake()
        for id_ in self.servers:
            self.world.edit(f"assignments/{id_.partition('@')[2]}/postgres.yaml", ["shared"], True)
        self.world.commit_push("Share the servers with staging")
        self.run("backup", "enable", self.storage.url, "--continuous=off", "--wait=0")
        self.settle()

    def install(self, stack: ExitStack) -> pytest.MonkeyPatch:
        """Replace the machines until `stack` closes."""
        patch = self._patch = stack.enter_context(pytest.MonkeyPatch.context())
        stack.callback(self.end)
        self._replace_machines(patch)
        use_cheap_keys(patch, self.world.folder / "storage")
        patch.setenv("RESTIC_REST_USERNAME", USER)
        patch.setenv("RESTIC_REST_PASSWORD", PASSWORD)
        return patch

    def take_keys(self) -> None:
        """Move the controller's and the operator's keys off the vault's node."""
        root = self.world.root(VAULT)
        for key in (root / CONTROLLER_KEY, *root.rglob("root.key"), *root.rglob("recovery.age")):
            key.rename(self.world.folder / key.name)

    def _replace_machines(self, patch: pytest.MonkeyPatch) -> None:
        due_times, dump_command = BackupJob.due_times, dumps._client_command

        def redirected_dump(spec, facts):
            server = self.addresses.servers[spec.address, spec.port]
            return dump_command(replace(spec, address=server.address, port=server.port), facts)

        patch.setattr(dumps, "_client_command", redirected_dump)
        replacements = {
            # The clock, and the timers while a command waits.
            "time.time": lambda: float(self.world.now),
            "gitmesh.app.waiting.await_deployment.monotonic": lambda: self.world.now,
            # SSH and the image registry.
            "gitmesh.app.remote.access._direct_host": lambda node, _: node.name,
            "gitmesh.app.remove_node.plan._query": _answer_as_an_empty_machine,
            "gitmesh.app.backup.storage_check._node_routes": lambda _: (),
            "gitmesh.app.services.previews.pin_preview_images": lambda *_: {"app": f"2@sha256:{'2' * 64}"},
        }
        for target, replacement in replacements.items():
            patch.setattr(target, replacement)
        patch.setattr(Waker, "wake", lambda waker, node, _, tag, __: waker.finished.update({node: tag}))
        patch.setattr(Waker, "wait", lambda *_: self._wait())
        patch.setattr(ShellStep, "run", lambda step: self._run_script(step))
        # The inspection and installation of the machine that `recover` gets.
        patch.setattr(planning, "survey_first_node", lambda *_: Mock(is_node=bool, one=lambda _: ""))
        patch.setattr(planning, "ssh_address", lambda _: ("new.invalid", "22"))
        for name in ("machine_obstacles", "machine_conflicts", "installation_steps", "port_conflicts"):
            patch.setattr(planning, name, lambda *_: ())
        for name in ("_check_reaches_origin", "install_if_missing"):
            patch.setattr(remote_enrol, name, lambda *_: None)
        patch.setattr(
            remote_enrol,
            "_run_enrol",
            lambda _, words, token: self._on_vault(words, token.text.reveal()).encode(),
        )
        # These tasks only cost time here, and have their own tests.
        patch.setattr(
            BackupJob,
            "due_times",
            lambda job: {task: at for task, at in due_times(job).items() if task not in _SLOW_TASKS},
        )

    # --- Machines ---

    def add_node(self) -> str:
        """Enrol a new machine, and return its name."""
        number = len(list(self.world.mesh.glob("nodes/*.yaml")))
        name = f"node{number}"
        self.world.write(f"nodes/{name}.yaml", f"address: 127.0.0.{100 + number}\n")
        self.world.enrol(name)
        self.nodes.append(name)
        self.merge(f"Add {name}")
        return name

    def lose(self, node: str, *, is_off: bool = False) -> None:
        """Cut off a machine: it pulls no more, and nothing reaches its server. Its clients may continue."""
        self._shut_down(node)
        self.nodes.remove(node)
        if is_off:
            shutil.rmtree(self.world.root(node))
        else:
            self.cut_off.append(self.world.root(node).rename(self.world.folder / f"lost-{node}"))
        self.started.pop(node)

    def recover(self, review: Callable[[Path, RecoveryPlan], None], *lost: str) -> None:
        """Replace the vault's node, other `lost` ones and the operator's clone, as `gitmesh recover` does."""
        folder, address = self.world.folder, open_mesh(self.world.mesh).mesh.nodes[VAULT].address
        shutil.rmtree(self.world.mesh)
        self.world.root(VAULT).mkdir()
        options = planning.RecoverOptions(
            url=self.storage.url, host=NEW_MACHINE, keys=[folder / "root.key"],
            recovery_key=folder / "recovery.age", folder=self.world.mesh, address=address, lost=lost,
        )  # fmt: skip
        self.told.append("$ gitmesh recover")
        self._begin_command()
        started = planning.prepare_recovery(options, self.storage, lambda _: None, review)
        MeshRecovery(*started, options, lambda _: None).run(None, self.told.append)

    def _run_script(self, step: ShellStep) -> str:
        """Run the lines of a remote script that concern gitmesh itself."""
        host, output = step.route.host, ""
        if host not in (*self.nodes, NEW_MACHINE):
            raise HostDownError(f"cannot reach {host}", "timed out", Route(host).command_line)
        script = step.script.replace(" /etc/", f" {self.world.root(VAULT)}/etc/")
        for line in script.replace("/run/gitmesh-", f"{self.world.folder}/").splitlines():
            if line.startswith("gitmesh leave"):
                self._shut_down(host)
                self.nodes.remove(host)
            elif line.startswith("gitmesh "):
                if line.startswith("gitmesh vault recover"):
                    self.deploy()  # the push of the new keys has started the controller
                output += self._on_vault(shlex.split(line), step.stdin())
            elif line.startswith("systemctl start") and host == NEW_MACHINE:
                self.nodes.insert(0, VAULT)
                self.pull(VAULT)
        return output

    def _on_vault(self, words: list[str], stdin: bytes) -> str:
        root = [] if words[1] in ("trust", "recover") else [f"--root={self.world.root(VAULT)}"]
        result = CliRunner().invoke(cli, [*words[1:], *root], stdin)
        if result.exit_code:
            raise CommandError(f"{shlex.join(words)}: {result.output}") from result.exception
        return result.stdout

    # --- Commands and timers ---

    def run(self, *arguments: str, **options) -> str:
        self._begin_command()
        return super().run(*arguments, **options)

    def _begin_command(self) -> None:
        self._waits = 0
        self._patch.setenv("GIT_COMMITTER_DATE", f"{self.world.now} +0000")

    def back_up(self, id_: str, **options) -> None:
        """Run `gitmesh backup run` on the service's node."""
        node = id_.partition("@")[2]
        with self._containers_of(node):
            self.run("backup", "run", id_, f"--root={self.world.root(node)}", **options)

    def merge(self, why: str) -> None:
        """Deploy the clone's changes as they are. No operation here may need a manual fix."""
        self.run("check")
        self.world.commit_push(why)
        self.settle()

    def run_controller(self) -> DeployResult:
        world = self.world
        key = read_key(world.folder / Path(CONTROLLER_KEY).name, SigningKey)
        return Controller(world.folder / "ci.git", world.origin, key, world.now).deploy()

    def deploy(self) -> None:
        if refusals := self.run_controller().refusals:
            raise StuckError(f"main is refused: {refusals}")

    def settle(self) -> None:
        """Also retry failures, and record the end of transfers."""
        for _ in range(MAX_RETRIES):
            super().settle()
            if not (self._has_transfers or self._unsettled.intersection(self.nodes)):
                return
            self.world.pass_time(RETRY_SECONDS)

    def _wait(self) -> None:
        self._waits += 1
        if self._waits > MAX_WAITS:
            raise StuckError(f"the command never ends:\n{self.run('status', expect=(0, 1))}")
        self.world.pass_time(20)
        self.deploy()
        self._notice_transfers()
        for node in self.nodes:
            if node in self._unsettled or self._has_news(node):
                self.pull(node)

    def _has_news(self, node: str) -> bool:
        return node in self._backing_up or super()._has_news(node)

    def _pulled(self, node: str, pulled: PullResult) -> None:
        sets = pulled.backups.report.sets.values() if pulled.backups.report else ()
        self.point_times |= {point.id: point.time for each in sets for point in each.points}
        is_due = any(0 < each.due <= self.world.now for each in sets)
        self._backing_up = self._backing_up | {node} if is_due else self._backing_up - {node}
        self._unsettled = self._unsettled | {node} if pulled.conditions else self._unsettled - {node}
        self.after_pull()

    def _play(self, node: str, failed: set[str]) -> bool:
        """Also follow the applications, which are installed before their data is ready."""
        files = self.world.root(node).glob("var/lib/gitmesh/files/*/app.json")
        with RootDir(self.world.root(node)) as root:  # a pull that holds a service has no outcome for it
            applied = StateStore(root).applied().assignments
        blocked = failed | {id_ for id_, each in applied.items() if each.result != APPLIED}
        self.started[node] = {each.parent.name for each in files} - (blocked - self.started.get(node, set()))
        return super()._play(node, failed)


def _answer_as_an_empty_machine(_removal: object, _node: str, commands: dict[str, str]) -> dict[str, str]:
    return {key: f"{10**12} /" if "df " in command else "" for key, command in commands.items()}
