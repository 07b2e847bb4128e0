"""A program for booted machines that applies a declaration from stdin and prints the results."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from gitmesh.core.model import codec
from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.apply.update import apply
from gitmesh.host.fill.holes import SecretValue, Values, fill
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.podman.foreign_containers import list_local_containers
from gitmesh.host.runtimes.podman.takeover import allow_takeover
from gitmesh.trust.secret import Secret


def main() -> None:
    """Apply with the runtime named by the first argument."""
    given = json.load(sys.stdin)
    declaration = codec.decode(Declaration, given["declaration"])
    secrets = {
        id_: SecretValue("a", version, Secret(value)) for id_, (version, value) in given["secrets"].items()
    }
    values = Values(secrets)
    with RootDir(Path("/")) as root:
        runtime = create_runtime(root, declaration, values, sys.argv[1])
        filled = fill(declaration, values)
        if given["ending"]:
            allow_takeover(root, list_local_containers(), given["ending"])
        outcomes = apply(root, filled, runtime, now=given["now"])
        health = {
            f"{id_}/{name}": runtime.health(each, name).state
            for id_, each in filled.assignments.items()
            for name in each.containers
        }
        found = runtime.obstacles(filled.assignments.values()) if given["looks"] else ()
        output = {"health": health, "obstacles": [each.message for each in found]}
    json.dump({"outcomes": [codec.encode(each) for each in outcomes], **output}, sys.stdout)


if __name__ == "__main__":
    main()
