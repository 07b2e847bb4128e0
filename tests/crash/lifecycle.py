"""The lifecycle of a small node as a sequence of steps for crash tests."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.record import Orphan
from gitmesh.fsops import RootDir
from gitmesh.host.apply.converge import converge
from gitmesh.host.apply.purge import purge
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node import state
from gitmesh.host.node.home import HOME, DamagedStateError
from gitmesh.host.node.state import StateStore
from gitmesh.trust.declaration_bytes import read_declaration
from tests.crash.persistent_runtime import PersistentRuntime
from tests.host.sample_declaration import (
    DATABASE,
    DECLARATION,
    VALUES,
    rotated,
    with_assignment,
    with_container,
)
from tests.host.settled_mesh import file_tree
from tests.whole_documents import declaration_blob

PASSWORD_FILE = "run/gitmesh/secrets/app@athens/web/run/secrets/password"
SCRIPT = "var/lib/gitmesh/files/app@athens/web/opt/run.sh"


Tree = dict[str, tuple[object, ...]]
"""The type, mode, owner and content of each path."""
DATA = "/kept"
"""The path suffix of a container's data file."""
ACCEPTED = f"root/{state.ACCEPTED}/"
"""The path prefix of the node's accepted bundles."""


@dataclass(frozen=True, slots=True)
class Machine:
    """A simulated node: its disk, its containers and a record of the data ever created."""

    folder: Path

    @property
    def root(self) -> Path:
        """The node's root directory."""
        return self.folder / "root"

    @property
    def runs(self) -> Path:
        """The directory with one file per running container."""
        return self.folder / "runs"

    @classmethod
    def new(cls, folder: Path) -> Machine:
        made = cls(folder)
        made.root.mkdir(parents=True)
        made.runs.mkdir()
        return made

    def copy(self, folder: Path) -> Machine:
        """Copy the machine to `folder`, preserving owners and modes."""
        subprocess.run(["cp", "-a", str(self.folder), str(folder)], check=True)
        return Machine(folder)

    def everything(self) -> Tree:
        """Return all files and containers, without record timestamps, which a fault may change."""
        return {path: _without_timestamps(path, held) for path, held in file_tree(self.folder).items()}


def _without_timestamps(path: str, held: tuple[object, ...]) -> tuple[object, ...]:
    if not is_record(path):
        return held
    data = held[-1]
    assert isinstance(data, bytes)
    json.loads(data)  # a record must always be valid JSON
    return (*held[:-1], re.sub(rb'"since":\d+', b'"since":0', data))


@dataclass(frozen=True, slots=True)
class Step:
    """An apply of deploy `seq` at time `now`, after the event `happened` has changed the machine."""

    name: str
    seq: int
    now: int
    declaration: Declaration
    values: Values = VALUES
    ill: frozenset[tuple[str, ...]] = frozenset()
    happened: Callable[[Machine], None] = field(default=lambda machine: None)
    filled: FilledDeclaration = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "filled", fill(self.declaration, self.values))

    def apply(self, machine: Machine) -> ApplySummary:
        """Accept the deploy and apply it, as a pull does."""
        with RootDir(machine.root) as root:
            kept = StateStore(root)
            document = declaration_blob(self.declaration)
            name = kept.accept(self.seq, {"declaration.json": document}, kept.bundles_in_use())
            runtime = PersistentRuntime(root, machine.runs, self.ill)

            def earlier(bundle: str, id_: str) -> FilledAssignment | None:
                try:
                    files = kept.accepted(bundle)
                except DamagedStateError:
                    return None
                if files is None:
                    return None
                declared = read_declaration(files["declaration.json"])
                return fill(declared, self.values).assignments.get(id_)

            settled = converge(root, runtime, self.filled, earlier, now=self.now, bundle=name)
            kept.save_purged(purge(root, self.declaration, kept.applied(), already_purged=kept.purged()).ids)
            return settled


def _tampered(machine: Machine) -> None:
    """Edit a file and restart its reader, loosen a secret's mode and stop a container."""
    (machine.root / SCRIPT).write_text("#!/bin/sh\nexec something else\n")
    runs = machine.runs / "app@athens.web"
    data = json.loads(runs.read_text())
    data["read"][SCRIPT] = "what somebody wrote"
    runs.write_text(json.dumps(data, sort_keys=True))
    (machine.root / PASSWORD_FILE).chmod(0o440)
    (machine.runs / "site@athens.site").unlink()


def _rebooted(machine: Machine) -> None:
    """Simulate a reboot by removing /run and all containers."""
    shutil.rmtree(machine.root / "run")
    for each in machine.runs.iterdir():
        each.unlink()


def lifecycle_steps() -> tuple[Step, ...]:
    """Return the steps: deploy, failure, rollback, drift, boot, removal, reassignment and purge."""
    tcp = {"health": {"tcp": 80, "within": "60s"}}
    first = with_container(DECLARATION, "app@athens", "web", **tcp)
    worse = with_container(first, "app@athens", "web", command=("serve", "--worse"))
    ill = frozenset({("serve", "--worse")})
    better = with_container(first, "app@athens", "web", command=("serve", "--better"))
    script = {**first.assignments["app@athens"].containers["web"].files}
    script["/opt/run.sh"] = replace(script["/opt/run.sh"], content="IyEvYmluL3NoCmV4aXQK")
    reloads = with_container(better, "app@athens", "web", plain={"reload": {"signal": "HUP"}})
    reloaded = with_container(reloads, "app@athens", "web", files=script)
    fewer = with_assignment(reloaded, "app@athens", needs=())
    fewer = replace(
        fewer, assignments={id_: each for id_, each in fewer.assignments.items() if id_ != "store@athens"}
    )
    new = rotated(DATABASE, "GMCANARYrotated")
    orphan = Orphan("directory", "store@athens", "data", "athens", "/var/lib/mesh/store/data")
    return (
        Step("the first deploy", 1, 1000, first),
        Step("a deploy that does not work", 2, 2000, worse, new, ill),
        Step("it is put back", 2, 2060, worse, new, ill),
        Step("one that works", 3, 3000, reloads, new),
        Step("a file that is reloaded", 4, 4000, reloaded, new),
        # After this step, this version is the rollback target, even if a later start fails.
        Step("it has worked for its time", 4, 4060, reloaded, new),
        Step("somebody changed things", 4, 4120, reloaded, new, happened=_tampered),
        Step("a boot", 4, 5000, reloaded, new, happened=_rebooted),
        Step("an assignment leaves", 5, 6000, fewer, new),
        Step("and comes back", 6, 7000, reloaded, VALUES),
        Step("it leaves with its data", 7, 8000, replace(fewer, purging={"o1": orphan}), VALUES),
    )


def is_record(path: str) -> bool:
    """Return whether `path` is a state record of the node, which may also list past errors."""
    return path.rpartition("/")[0] == f"root/{HOME}" and path.endswith(".json")


def is_staged(path: str) -> bool:
    """Return whether `path` is, or is inside, a staged file or directory."""
    return any(part.startswith(fsops.STAGED) for part in path.split("/"))
