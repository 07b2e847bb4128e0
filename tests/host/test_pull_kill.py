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
from gitmesh.host.pull.boot import boot
from gitmesh.host.pull.pipeline import pull
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.host.runtimes.base import SECRETS
from gitmesh.trust.counters import Counters
from gitmesh.vault.mailbox import BACKUP
from tests.crash.outside import OutsideRuntime
from tests.crash.points import WANTED, How, disturbed, operations, spread
from tests.host.settled import SITE, STATS, Faults, answer, content, counting, reboot, running, settled_mesh
from tests.world import World, git

pytestmark = pytest.mark.integration

SAMPLES = {How.KILL: 6, How.EIO: 3, How.ENOSPC: 3}
HOME = "var/lib/gitmesh"
RUNS = "srv/runs"
"""The directory for simulated containers, which outlive the pull that started them."""
STORE = "var/lib/mesh/gitmesh-vault"
MINIFLUX = "pins: {database: postgres@sparta}\nvalues: {web.name: news.example.org}\n"


@dataclass(frozen=True)
class Start:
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


def pulls(start: Start, root: Path) -> PullResult:
    return pull(read_installation(root), start.world.now)


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    def outside(root: RootDir, declaration: Declaration, values: Values) -> OutsideRuntime:
        (root.path / RUNS).mkdir(parents=True, exist_ok=True)
        return OutsideRuntime(root, root.path / RUNS)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gitmesh.host.runtimes.files.create", outside)
        # Copies share origin, so one copy's report would make the next believe it had lost its disk.
        patch.setattr("gitmesh.host.providers.peer_reports.Reports.own_deploy", lambda *_: 0)
        with settled_mesh(tmp_path_factory.mktemp("settled")) as world:
            yield world


@pytest.fixture(scope="module", params=["athens at first", "sparta at first", "athens changed", "delphi"])
def start(mesh: World, tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest) -> Start:
    node, _, kind = str(request.param).partition(" ")
    root = copied(mesh.root(node), tmp_path_factory.mktemp("start"))
    if kind == "changed":
        text = (mesh.mesh / "assignments/athens/gitea.yaml").read_text()
        mesh.write("assignments/athens/gitea.yaml", text.replace("git.example.org", "forge.example.org"))
        mesh.write("rotations.yaml", f"{STATS}: 1\n")
        mesh.commit_push()
        mesh.pass_time(60)
        mesh.deploy()
        answer(mesh, {"site": SITE.replace("7", "8")}, 2)
    elif kind:
        for part in ("run", "var", "srv"):
            subprocess.run(["rm", "-rf", str(root / part)], check=True)
    else:
        mesh.write("assignments/athens/miniflux.yaml", MINIFLUX)
        mesh.commit_push()
        mesh.pass_time(60)
        assert mesh.deploy().refusals == ()
    backup = git(mesh.bare, "rev-parse", BACKUP)
    begun = Start(mesh, node, root, (), {}, Counters(root_version=1), backup)
    pulls(begun, begun.copy(tmp_path_factory.mktemp("first")))
    # Origin is now in the state that all later copies will see.
    done = begun.copy(tmp_path_factory.mktemp("done"))
    with counting() as operations:
        pulls(begun, done)
    failpoints = tuple(each.replace(str(done), "") for each in operations)
    pulls(begun, done)
    return Start(mesh, node, root, failpoints, runs(done), counters(done), backup)


def runs(root: Path) -> dict[str, tuple[object, ...]]:
    """Return the deployed files and containers, excluding the vault's random secrets."""
    found = running(root) | content(root, RUNS)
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


def numbers(root: Path) -> dict[str, tuple[int, int]]:
    """Return every counter that must never decrease, as (epoch, number)."""
    seen = counters(root)
    marks = {"approval": seen.approval, "deploy": seen.deploy, "vault": seen.vault}
    marks |= {f"answers of {node}": mark for node, mark in seen.answers.items()}
    found = {name: (mark.epoch, mark.seq) for name, mark in marks.items()}
    found |= {secret: (0, version) for secret, version in seen.secrets.items()}
    outbox = root / HOME / "mailbox.json"
    said = json.loads(outbox.read_bytes())["refs"] if outbox.exists() else {}
    return found | {ref: (0, each["seq"]) for ref, each in said.items()} | {"newest": (0, seen.newest)}


def no_less(before: dict[str, tuple[int, int]], after: dict[str, tuple[int, int]]) -> bool:
    return all(number <= after[name] for name, number in before.items())


def staged(root: Path) -> list[Path]:
    return list(root.rglob(f"{fsops.STAGED}*"))


def ends_right(start: Start, root: Path, before: dict[str, tuple[int, int]]) -> None:
    """Assert that the next pull reaches the reference state and that a further pull is idle."""
    stopped = numbers(root)
    assert no_less(before, stopped)
    pulled = pulls(start, root)
    assert (pulled.stale, pulled.failed) == ("", [])
    assert runs(root) == start.runs
    assert versions(root) == ({1} if start.node == "delphi" else set())
    assert counters(root) == start.counters
    assert no_less(stopped, numbers(root))
    assert staged(root) == []
    again = pulls(start, root)
    assert (again.stale, again.new) == ("", [])


@pytest.mark.rule("E2", "S41")
def test_c109_a_boot_that_was_killed_fills_the_same_secrets_as_a_pull_all_the_same(
    mesh: World, tmp_path: Path
) -> None:
    root = copied(mesh.root("athens"), tmp_path)
    secrets = content(root, SECRETS)

    def boots() -> Placement:
        return boot(read_installation(root), mesh.now)

    reboot(root)
    count = len(operations(boots))
    assert secrets and content(root, SECRETS) == secrets
    for at in spread(count, 5):
        reboot(root)
        assert disturbed(boots, at, How.KILL)
        assert boots().failed == {}
        assert content(root, SECRETS) == secrets


WRITES = {
    "athens at first": ("trust/root", "trust/state", "accepted/current", "answers", "applied", "mailbox"),
    "sparta at first": ("trust/root", "trust/state", "accepted/current", "applied", "mailbox"),
    "athens changed": ("trust/state", "accepted/current", "answers", "applied", "mailbox"),
    "delphi": ("trust/state", "accepted/current", "mailbox", "_state"),
}
"""Files that each scenario must write, in order: root, counters, bundle, applied state, outbox."""


@pytest.mark.rule("S41")
def test_row_41_every_step_that_writes_is_among_the_failpoints(
    start: Start, request: pytest.FixtureRequest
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
@pytest.mark.parametrize("how", How)
def test_row_41_a_disturbed_pull_is_finished_by_the_next(
    start: Start, how: How, tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """Test every operation if `GITMESH_CRASHES` is set, otherwise a sample."""
    places = spread(start.operations, start.operations if WANTED else SAMPLES[how])
    for at in places:
        folder = tmp_path / "node"
        folder.mkdir()
        root = start.copy(folder)
        before = numbers(root)
        assert disturbed(partial(pulls, start, root), at, how), start.failpoints[at - 1]
        ends_right(start, root, before)
        shutil.rmtree(folder)
    record_property("points", len(places))


@pytest.mark.rule("E2", "S41")
def test_row_41_a_pull_stopped_by_hand_leaves_nothing_behind(
    start: Start, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for at in spread(start.operations, 5)[1:-1]:
        folder = tmp_path / str(at)
        folder.mkdir()
        root = start.copy(folder)
        before = numbers(root)
        monkeypatch.setattr(fsops, "fault", Faults(at, killed=False))
        with pytest.raises(KeyboardInterrupt):
            pulls(start, root)
        monkeypatch.undo()
        assert staged(root) == []
        ends_right(start, root, before)


@pytest.mark.rule("E2", "S41")
def test_row_41_a_pull_killed_again_and_again_arrives(start: Start, tmp_path: Path) -> None:
    """Each try gets a little further, as on a machine that keeps crashing."""
    root = start.copy(tmp_path)
    before = numbers(root)
    for at in range(5, start.operations, max(5, start.operations // 6)):
        disturbed(partial(pulls, start, root), at, How.KILL)
    ends_right(start, root, before)
