"""A fake node with a temporary root directory and simulated containers."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Mapping
from pathlib import Path

from gitmesh import fsops
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.mesh import Json
from gitmesh.fsops import RootDir
from gitmesh.host.apply.result import ApplyResult
from gitmesh.host.apply.update import apply
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.files import FilesRuntime
from tests.host.sample_declaration import DECLARATION, VALUES

SECRETS = "run/gitmesh/secrets"
FILES = "var/lib/gitmesh/files"
PASSWORD_FILE = f"{SECRETS}/app@athens/web/run/secrets/password"


class FakeRuntime(FilesRuntime):
    """A runtime that tracks containers in `running` and calls in `asked`. `broken` ones fail to start."""

    def __init__(self, root: RootDir) -> None:
        super().__init__(root)
        self.running: dict[str, dict[str, str]] = {}
        self.asked: list[str] = []
        self.broken: set[str] = set()

    def observe(self, assignment: str) -> Mapping[str, str]:
        return dict(self.running.get(assignment, {}))

    def stop(self, assignment: str, container: str) -> None:
        self.asked.append(f"stop {container}")
        del self.running[assignment][container]

    def start(self, filled: FilledAssignment, container: str) -> None:
        self.asked.append(f"start {container}")
        if container in self.broken:
            raise ContainerError("the image could not be pulled")
        self.running.setdefault(filled.id, {})[container] = filled.containers[container].identity

    def reload(self, filled: FilledAssignment, container: str, how: Json) -> None:
        self.asked.append(f"reload {container} {how['signal']}")
        self.running[filled.id][container] = filled.containers[container].identity

    def take(self) -> list[str]:
        asked, self.asked = self.asked, []
        return asked


class Node:
    """A node rooted in a temporary directory."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.root = RootDir(path)
        self.runtime = FakeRuntime(self.root)

    def apply(
        self, declaration: Declaration = DECLARATION, values: Values = VALUES, now: int = 100
    ) -> dict[str, ApplyResult]:
        outcomes = apply(self.root, fill(declaration, values), self.runtime, now=now, bundle="1-x")
        return {each.assignment: each for each in outcomes}

    def shown(self, path: str) -> str:
        return str(self.path / path)

    def tree(self) -> dict[str, tuple[int, bytes]]:
        """Return the mode and content of every path except the timestamped `applied.json`."""
        found = {}
        for each in sorted(self.path.rglob("*")):
            mode = stat.S_IMODE(each.lstat().st_mode)
            if each.name != "applied.json":
                found[str(each.relative_to(self.path))] = (mode, each.read_bytes() if each.is_file() else b"")
        return found


def record_operations(run: Callable[[], object]) -> list[tuple[str, str]]:
    seen = []
    fsops.fault = lambda operation, path: seen.append((operation, path))
    run()
    fsops.fault = fsops._no_fault
    return seen


def fail_on(path: str, number: int = errno.ENOSPC) -> None:
    def fault(operation: str, shown: str) -> None:
        if shown == path:
            raise OSError(number, os.strerror(number))

    fsops.fault = fault


def overwrite(path: Path, text: str) -> None:
    """Change the content of a read-only file and keep its mode, also when the test does not run as root."""
    mode = path.stat().st_mode
    path.chmod(0o600)
    path.write_text(text)
    path.chmod(mode)
