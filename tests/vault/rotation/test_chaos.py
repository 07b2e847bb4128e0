"""Rotations combined with replayed refs, crashes, competing controllers and clock jumps (S70).

Each seed gives a reproducible history of real deploys and pulls. Add failing seeds to `SEEDS`. After every
event, each node has a declaration that was deployed, no counter has decreased, gitea can log in, and no data
is lost. The mesh must converge once faults stop. The canary search checks for leaked secrets.
"""

from __future__ import annotations

import json
import os
import random
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from gitmesh.core.model.rotation import Phase
from gitmesh.host.node.home import BusyError
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.errors import VerificationError
from tests.crash.fault_injection import faults
from tests.host.settled_mesh import copy_of
from tests.vault.rotation.rotation_mesh import OWNER, RotationMesh, create_rotation_mesh, use_fake_servers
from tests.world import DATABASE, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

SEEDS = (1, 2, 3)
EXTRA_SEEDS = int(os.environ.get("GITMESH_HISTORIES", "0"))
"""The number of additional seeds in a long run."""
EVENTS = 30
ROUNDS = 12
"""The maximum number of pull rounds for converging after the last fault."""
NODES = ("delphi", "sparta", "athens")
HOUR = 3600


class Killed(BaseException):
    """A simulated power failure, which gitmesh does not catch."""


class History:
    """A mesh and the random events applied to it."""

    def __init__(self, rotated: RotationMesh, seed: int) -> None:
        self.rotated, self.world = rotated, rotated.world
        self.chance = random.Random(seed)
        self.generation = 0
        self.shown = [self.world.refs("refs/gitmesh")]
        """Snapshots of origin's refs, oldest first."""
        self.counters: dict[str, tuple[int, ...]] = {}
        self.declared = {""}
        rotated.server.resources[OWNER].append("a row")
        (self.world.root("athens") / "var/lib/mesh/gitea/data/a-file").write_text("kept")

    # --- Events ---

    def deploys(self) -> None:
        """Deploy a change, sometimes from another controller or with a skewed clock."""
        name = f"git{self.chance.randrange(100)}.example.org"
        self.world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], name)
        self.world.commit_push(name)
        cache = self.chance.choice((None, self.world.folder / "other.git"))
        with suppress(RepoError, VerificationError):
            self.world.deploy(self.world.now + self.chance.choice((0, 0, 30)), cache)

    def asks(self) -> None:
        """Request a rotation."""
        self.generation += 1
        self._rotations("")

    def abandons(self) -> None:
        """Abandon the rotation."""
        self._rotations(f"abandon: [{DATABASE}]\n")

    def _rotations(self, more: str) -> None:
        self.world.write("rotations.yaml", f"{DATABASE}: {max(1, self.generation)}\n{more}")
        self.world.commit_push("rotations")
        with suppress(RepoError, VerificationError):
            self.world.deploy()

    def pulls(self) -> None:
        """Pull on a random node without faults."""
        self._pull(self.chance.choice(NODES))

    def dies(self) -> None:
        """Kill a pull at a random file operation."""
        left = self.chance.randrange(1, 60)

        def fault(operation: str, path: str) -> None:
            nonlocal left
            left -= 1
            if left == 0:
                raise Killed

        with faults(fault), suppress(Killed):
            self._pull(self.chance.choice(NODES))

    def is_lied_to(self) -> None:
        """Pull while origin replays older refs."""
        now, before = self.world.refs("refs/gitmesh"), self.chance.choice(self.shown)
        old = {
            ref: commit
            for ref, commit in before.items()
            if (ref in now and "/sealed/" in ref) or "/fresh" in ref
        }
        with self._showing(old, now):
            self._pull(self.chance.choice(NODES))

    def is_out_of_time(self) -> None:
        """Pull with a wrong clock."""
        self._pull(self.chance.choice(NODES), self.chance.choice((-5, -1, 1, 2)) * HOUR)

    @contextmanager
    def _showing(self, refs: Mapping[str, str], then: Mapping[str, str]) -> Iterator[None]:
        for ref, commit in refs.items():
            git(self.world.bare, "update-ref", ref, commit)
        try:
            yield
        finally:
            for ref in refs:
                # Keep refs that the node pushed in the meantime.
                if self.world.refs(ref).get(ref) == refs[ref]:
                    git(self.world.bare, "update-ref", ref, then[ref])

    def _pull(self, node: str, ahead: int = 0) -> None:
        self.world.pass_time(60)
        with suppress(RepoError, VerificationError, BusyError):
            self.world.pull(node, self.world.now + ahead)

    # --- Invariants ---

    def holds(self) -> None:
        """Assert the invariants listed in the module docstring."""
        self.shown.append(self.world.refs("refs/gitmesh"))
        self.declared |= {blob.decode() for blob in self._declarations()}
        for node in NODES:
            self._one_declaration(node)
            self._counters(node)
        self.rotated.held()
        assert self.rotated.server.resources[OWNER] == ["a row"]
        assert (self.world.root("athens") / "var/lib/mesh/gitea/data/a-file").read_text() == "kept"

    def _declarations(self) -> Iterator[bytes]:
        deployed = self.world.deployed()
        yield from (deployed[f"nodes/{node}/declaration.json"] for node in NODES)

    def _one_declaration(self, node: str) -> None:
        home = self.world.root(node) / "var/lib/gitmesh"
        current = json.loads((home / "accepted/current.json").read_text())["name"]
        assert (home / f"accepted/{current}/declaration.json").read_text() in self.declared

    def _counters(self, node: str) -> None:
        kept = json.loads((self.world.root(node) / "var/lib/gitmesh/trust/state.json").read_text())
        now = (kept["root_version"], kept["approval"]["seq"], kept["deploy"]["seq"], kept["vault"]["seq"])
        assert all(new >= old for new, old in zip(now, self.counters.get(node, now), strict=True)), node
        self.counters[node] = now

    def comes_to_rest(self) -> None:
        """Assert that the mesh converges without further faults."""
        self._rotations("")
        for _ in range(ROUNDS):
            pulled = self.world.round(self.world.pass_time(60))
            self.holds()
            if not any(each.new or each.stale for each in pulled.values()):
                break
        else:
            raise AssertionError({node: (each.new, each.stale) for node, each in pulled.items()})
        assert self.rotated.phase() is Phase.CURRENT and len(self.rotated.server.logins) == 1


WEIGHTED_EVENTS = (
    *[History.pulls] * 5,
    *[History.dies] * 3,
    *[History.is_lied_to] * 2,
    History.is_out_of_time,
    History.deploys,
    *[History.asks] * 2,
    History.abandons,
)


@pytest.fixture(scope="module")
def settled(tmp_path_factory: pytest.TempPathFactory) -> RotationMesh:
    return create_rotation_mesh(tmp_path_factory.mktemp("chaos"))


@pytest.mark.rule("S70", "S44", "E2", "G9")
@pytest.mark.parametrize("seed", [*SEEDS, *range(1000, 1000 + EXTRA_SEEDS)])
@pytest.mark.system(except_for=["1"])
def test_row_70_mesh_survives_combined_faults(settled: RotationMesh, tmp_path: Path, seed: int) -> None:
    rotated = settled.copied(copy_of(settled.world, tmp_path / "world"))
    with use_fake_servers(rotated.servers):
        history = History(rotated, seed)
        for number in range(EVENTS):
            event = history.chance.choice(WEIGHTED_EVENTS)
            event(history)
            try:
                history.holds()
            except AssertionError as error:
                raise AssertionError(f"seed {seed}, event {number}, {event.__name__}: {error}") from error
        history.comes_to_rest()
