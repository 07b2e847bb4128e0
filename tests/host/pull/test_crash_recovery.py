"""If a pull is killed or interrupted at any durable operation, the next pull recovers (E2)."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from gitmesh import fsops
from gitmesh.core.model.codec import decode_document
from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.apply.placement import Placement
from gitmesh.host.fill.holes import Values
from gitmesh.host.node.installation import read_installation
from gitmesh.host.operate.boot import boot
from gitmesh.host.pull.pipeline import pull
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.host.runtimes.base import SECRETS
from gitmesh.trust.counters import Counters
from gitmesh.vault.mailbox import BACKUP
from tests.crash.fault_injection import CRASH_POINTS, FaultKind, operations, run_with_fault, spread
from tests.crash.persistent_runtime import PersistentRuntime
from tests.host.settled_mesh import (
    SITE,
    STATS,
    Faults,
    deployed_files,
    file_tree,
    publish_answers,
    reboot,
    recording_operations,
    settled_mesh,
)
from tests.world import World, git

pytestmark = pytest.mark.integration

SAMPLES = {FaultKind.KILL: 6, FaultKind.EIO: 3, FaultKind.ENOSPC: 3}
HOME = "var/lib/gitmesh"
RUNS = "srv/runs"
"""The directory for simulated containers, which outlive the pull that started them."""
STORE = "var/lib/mesh/gitmesh-vault"
MINIFLUX = "pins: {database: postgres@sparta}\nvalues: {web.name: news.example.org}\n"


@dataclass(frozen=True)
class Scenario:
    """A node with pending work, and the files and counters expected after its pull."""

    world: World
    node: str
    root: Path
    failpoints: tuple[str, ...]
    """The pull's durable operations, such as `rename /path`."""
    runs: dict[str, tuple[object, ...]]
    counters: Counters
    backup: str
    """The commit of the vault's backup on origin."""

    @property
    def operations(self) -> int:
        return len(self.failpoints)

    def copy(self, folder: Path) -> Path:
        """Copy the node's initial state to `folder`. All copies share origin."""
        # Otherwise an earlier copy's backup would make this copy's store look rolled back.
        git(self.world.bare, "update-ref", BACKUP, self.backup)
        return copied(self.root, folder)


def copied(root: Path, folder: Path) -> Path:
    subprocess.run(["cp", "-a", f"{root}/.", str(folder)], check=True)
    return folder


def pull_copy(start: Scenario, root: Path) -> PullResult:
    return pull(read_installation(root), start.world.now)


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    def outside(root: RootDir, declaration: Declaration, values: Values) -> PersistentRuntime:
        (root.path / RUNS).mkdir(parents=True, exist_ok=True)
        return PersistentRuntime(root, root.path / RUNS)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gitmesh.host.runtimes.files.create", outside)
        # Copies share origin, so one copy's report would make the next believe it had lost its disk.
        patch.setattr("gitmesh.host.providers.peer_reports.PeerReports.last_reported_deploy", lambda *_: 0)
        with settled_mesh(tmp_path_factory.mktemp("settled")) as world:
            yield world


@pytest.fixture(scope="module", params=["athens at first", "sparta at first", "athens changed", "delphi"])
def start(mesh: World, tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest) -> Scenario:
    node, _, kind = str(request.param).partition(" ")
    root = copied(mesh.root(node), tmp_path_factory.mktemp("start"))
    if kind == "changed":
        text = (mesh.mesh / "assignments/athens/gitea.yaml").read_text()
        mesh.write("assignments/athens/gitea.yaml", text.replace("git.example.org", "forge.example.org"))
        mesh.write("rotations.yaml", f"{STATS}: 1\n")
        mesh.commit_push()
        mesh.pass_time(60)
        mesh.deploy()
        publish_answers(mesh, {"site": SITE.replace("7", "8")}, 2)
    elif kind:
        for part in ("run", "var", "srv"):
            subprocess.run(["rm", "-rf", str(root / part)], check=True)
    else:
        mesh.write("assignments/athens/miniflux.yaml", MINIFLUX)
        mesh.commit_push()
        mesh.pass_time(60)
        assert mesh.deploy().refusals == ()
    backup = git(mesh.bare, "rev-parse", BACKUP)
    begun = Scenario(mesh, node, root, (), {}, Counters(root_version=1), backup)
    pull_copy(begun, begun.copy(tmp_path_factory.mktemp("first")))
    # Origin is now in the state that all later copies will see.
    done = begun.copy(tmp_path_factory.mktemp("done"))
    with recording_operations() as operations:
        pull_copy(begun, done)
    failpoints = tuple(each.replace(str(done), "") for each in operations)
    pull_copy(begun, done)
    return Scenario(mesh, node, root, failpoints, runs(done), counters(done), backup)


def runs(root: Path) -> dict[str, tuple[object, ...]]:
    """Return the deployed files and containers, excluding the vault's random secrets."""
    found = deployed_files(root) | file_tree(root, RUNS)
    return {path: held for path, held in found.items() if not path.startswith(f"{STORE}/")}


def versions(root: Path) -> set[int]:
    """Return the secret versions in the vault's store."""
    states = [json.loads(path.read_bytes()) for path in root.glob(f"{STORE}/*/_state.json")]
    return {each["version"] for state in states for each in state["secrets"].values()}


def counters(root: Path) -> Counters:
    """Return the node's counters, or initial counters if none are stored."""
    path = root / HOME / "trust/state.json"
    return (
        decode_document(Counters, json.loads(path.read_bytes()), "counters", strict=True)
        if path.exists()
        else Counters(root_version=1)
    )


def monotonic_counters(root: Path) -> dict[str, tuple[int, int]]:
    """Return every counter that must never decrease, as (epoch, number)."""
    seen = counters(root)
    marks = {"approval": seen.approval, "deploy": seen.deploy, "vault": seen.vault}
    marks |= {f"answers of {node}": mark for node, mark in seen.answers.items()}
    found = {name: (mark.epoch, mark.seq) for name, mark in marks.items()}
    found |= {secret: (0, version) for secret, version in seen.secrets.items()}
    outbox = root / HOME / "mailbox.json"
    output = json.loads(outbox.read_bytes())["refs"] if outbox.exists() else {}
    return found | {ref: (0, each["seq"]) for ref, each in output.items()} | {"newest": (0, seen.newest)}


def no_less(before: dict[str, tuple[int, int]], after: dict[str, tuple[int, int]]) -> bool:
    return all(number <= after[name] for name, number in before.items())


def staged(root: Path) -> list[Path]:
    return list(root.rglob(f"{fsops.STAGED}*"))


def assert_recovers(start: Scenario, root: Path, before: dict[str, tuple[int, int]]) -> None:
    """Assert that the next pull reaches the reference state and that a further pull is idle."""
    stopped = monotonic_counters(root)
    assert no_less(before, stopped)
    pulled = pull_copy(start, root)
    assert (pulled.stale, pulled.failed) == ("", [])
    assert runs(root) == start.runs
    assert versions(root) == ({1} if start.node == "delphi" else set())
    assert counters(root) == start.counters
    assert no_less(stopped, monotonic_counters(root))
    assert staged(root) == []
    again = pull_copy(start, root)
    assert (again.stale, again.new) == ("", [])


@pytest.mark.rule("E2", "S41")
def test_c109_killed_boot_restores_secrets_on_retry(mesh: World, tmp_path: Path) -> None:
    root = copied(mesh.root("athens"), tmp_path)
    secrets = file_tree(root, SECRETS)

    def boots() -> Placement:
        return boot(read_installation(root), mesh.now)

    reboot(root)
    count = len(operations(boots))
    assert secrets and file_tree(root, SECRETS) == secrets
    for at in spread(count, 5):
        reboot(root)
        assert run_with_fault(boots, at, FaultKind.KILL)
        assert boots().failed == {}
        assert file_tree(root, SECRETS) == secrets


WRITES = {
    "athens at first": ("trust/root", "trust/state", "accepted/current", "answers", "applied", "mailbox"),
    "sparta at first": ("trust/root", "trust/state", "accepted/current", "applied", "mailbox"),
    "athens changed": ("trust/state", "accepted/current", "answers", "applied", "mailbox"),
    "delphi": ("trust/state", "accepted/current", "mailbox", "_state"),
}
"""Files that each scenario must write, in order: root, counters, bundle, applied state, outbox."""


@pytest.mark.rule("S41")
def test_row_41_every_step_that_writes_is_among_the_failpoints(
    start: Scenario, request: pytest.FixtureRequest
) -> None:
    renamed = [each.rpartition("/")[2] for each in start.failpoints if each.startswith("rename ")]
    wanted = WRITES[request.node.callspec.params["start"]]
    assert {f"{each.rpartition('/')[2]}.json" for each in wanted} <= set(renamed)
    places = [
        renamed.index(f"{each}.json") for each in ("current", "applied", "mailbox") if each in str(wanted)
    ]
    assert places == sorted(places), (
        "the bundle is durable before it is applied, and applied before it is said"
    )


@pytest.mark.rule("E2", "S39", "S40", "S41")
@pytest.mark.parametrize("how", FaultKind)
@pytest.mark.system(except_for=["athens changed-*"])
def test_row_41_pull_recovers_from_a_fault_at_any_operation(
    start: Scenario, how: FaultKind, tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """Test every operation if `GITMESH_CRASHES` is set, otherwise a sample."""
    places = spread(start.operations, start.operations if CRASH_POINTS else SAMPLES[how])
    for at in places:
        folder = tmp_path / "node"
        folder.mkdir()
        root = start.copy(folder)
        before = monotonic_counters(root)
        assert run_with_fault(partial(pull_copy, start, root), at, how), start.failpoints[at - 1]
        assert_recovers(start, root, before)
        shutil.rmtree(folder)
    record_property("points", len(places))


@pytest.mark.rule("E2", "S41")
@pytest.mark.system(except_for=["athens changed"])
def test_row_41_interrupted_pull_leaves_no_staged_files(
    start: Scenario, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for at in spread(start.operations, 5)[1:-1]:
        folder = tmp_path / str(at)
        folder.mkdir()
        root = start.copy(folder)
        before = monotonic_counters(root)
        monkeypatch.setattr(fsops, "fault", Faults(at, killed=False))
        with pytest.raises(KeyboardInterrupt):
            pull_copy(start, root)
        monkeypatch.undo()
        assert staged(root) == []
        assert_recovers(start, root, before)


@pytest.mark.rule("E2", "S41")
@pytest.mark.system(except_for=["athens changed"])
def test_row_41_pull_converges_after_repeated_kills(start: Scenario, tmp_path: Path) -> None:
    """Each try gets a little further, as on a machine that keeps crashing."""
    root = start.copy(tmp_path)
    before = monotonic_counters(root)
    for at in range(5, start.operations, max(5, start.operations // 6)):
        run_with_fault(partial(pull_copy, start, root), at, FaultKind.KILL)
    assert_recovers(start, root, before)
