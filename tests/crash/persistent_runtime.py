"""A runtime that stores its containers as files, so that they outlive a killed pull.

Each container records the content of its files at start. This reveals a container that still uses old files,
even if the files on disk are correct.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from pathlib import Path

from gitmesh import fsops
from gitmesh.core.model.health import Health, HealthState
from gitmesh.core.model.mesh import Json
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.runtimes.base import container_files
from gitmesh.host.runtimes.files import FilesRuntime

VERBS = ("fetch", "stop", "stopped", "start", "started", "reload", "reloaded")
"""The runtime's failpoints."""
UNHEALTHY = Health(HealthState.UNHEALTHY, "HTTP 503 at /up")
STOPPED = Health(HealthState.UNHEALTHY, "it does not run")


class PersistentRuntime(FilesRuntime):
    """A file-backed runtime in which containers whose command is in `ill` are unhealthy.

    Stop, start and reload each have a failpoint before the action and another after it.
    """

    def __init__(self, root: RootDir, outside: Path, ill: frozenset[tuple[str, ...]] = frozenset()) -> None:
        super().__init__(root)
        self._outside = outside
        self._ill = ill

    def _file(self, assignment: str, container: str) -> Path:
        return self._outside / f"{assignment}.{container}"

    def observe(self, assignment: str) -> Mapping[str, str]:
        """Return the identities of running containers, including those started by other processes."""
        found = (file for file in self._outside.iterdir() if file.name.startswith(f"{assignment}."))
        return {
            file.name.removeprefix(f"{assignment}."): json.loads(file.read_text())["identity"]
            for file in found
        }

    def fetch(self, filled: FilledAssignment, container: str) -> None:
        """Simulate an atomic image fetch."""
        fsops.fault("fetch", f"{filled.id}.{container}")

    def stop(self, assignment: str, container: str) -> None:
        file = self._file(assignment, container)
        fsops.fault("stop", file.name)
        file.unlink(missing_ok=True)
        fsops.fault("stopped", file.name)

    def start(self, filled: FilledAssignment, container: str) -> None:
        """Start the container, record its files and create its data on the first run."""
        name = self._file(filled.id, container).name
        fsops.fault("start", name)
        self._keep_data(filled)
        self._run(filled, container)
        fsops.fault("started", name)

    def reload(self, filled: FilledAssignment, container: str, how: Json) -> None:
        """Record the current content of the container's files."""
        name = self._file(filled.id, container).name
        fsops.fault("reload", name)
        self._run(filled, container)
        fsops.fault("reloaded", name)

    def health(self, filled: FilledAssignment, container: str) -> Health:
        if not self._file(filled.id, container).exists():
            return STOPPED
        return UNHEALTHY if filled.containers[container].command in self._ill else Health(HealthState.HEALTHY)

    def _run(self, filled: FilledAssignment, container: str) -> None:
        its = (
            each
            for each in container_files(filled).items()
            if each[1].unit == container and not each[1].applied
        )
        read = {path: hashlib.sha256(self._root.read(path)).hexdigest() for path, _ in its}
        runs = {"identity": filled.containers[container].identity, "read": read}
        self._file(filled.id, container).write_text(json.dumps(runs, sort_keys=True))

    def _keep_data(self, filled: FilledAssignment) -> None:
        """Create each directory's data only once, so that data loss remains visible."""
        known = self._outside.with_name("data")
        known.mkdir(exist_ok=True)
        for name, directory in filled.directories.items():
            if not (known / f"{filled.id}.{name}").exists():
                kept = self._root.path / directory.location.lstrip("/") / "kept"
                kept.write_text(f"what {filled.id} has in {name}")
                (known / f"{filled.id}.{name}").touch()
