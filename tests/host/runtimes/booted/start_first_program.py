"""`rollback_program` behind the port guard. A second argument names the runtime call that kills it."""

from __future__ import annotations

import io
import json
import os
import signal
import sys
from pathlib import Path

from gitmesh.core.model import codec
from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.runtimes.guard.install import install_guard
from gitmesh.host.runtimes.podman.runtime import PodmanRuntime
from tests.host.runtimes.booted import rollback_program


def kill_after(method: str) -> None:
    original = getattr(PodmanRuntime, method)

    def fatal(*arguments: object) -> None:
        original(*arguments)
        os.kill(os.getpid(), signal.SIGKILL)

    setattr(PodmanRuntime, method, fatal)


def main() -> None:
    given = sys.stdin.read()
    newest = codec.decode(Declaration, list(json.loads(given)["declared"].values())[-1])
    with RootDir(Path("/")) as root:
        install_guard(root, newest)
    for method in sys.argv[2:]:
        kill_after(method)
    sys.stdin = io.StringIO(given)
    rollback_program.main()


if __name__ == "__main__":
    main()
