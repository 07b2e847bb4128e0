"""Stand-ins for ssh and the container engines, which run database clients on this machine."""

from __future__ import annotations

import os
import pickle
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from gitmesh.app.demo.postgres import find_postgres
from gitmesh.core.model.declaration import (
    AssignmentSpec,
)
from tests.host.sample_declaration import DECLARATION
from tests.real import PROJECT

_SSH = '#!/bin/sh\ncase $1 in root@*) shift; exec sh -c "$*" ;; esac\n'
_PODMAN = '#!/bin/sh\n. "$CONTAINERS/$3"\nshift 3\nexec "$@"\n'
"""A fake `podman exec` that sources the container's environment file and runs the program locally."""
_DOCKER = '#!/bin/sh\necho "$1 $2" >>"$CONTAINERS/asked"\n[ "$1" != exec ] || exec podman - "$@"\n'
MARIADB_CLIENT = '#!/bin/sh\nexec /usr/bin/"${0##*/}" --no-defaults --socket="$SOCKET" "$@"\n'
_GITMESH = (
    f'#!/bin/sh\nPYTHONPATH={PROJECT} exec {sys.executable} -m tests.host.restore.simulated_node "$@"\n'
)


def simulated_environment(folder: Path, specs: Mapping[str, AssignmentSpec]) -> dict[str, str]:
    """Simulate ssh, the container engines and the node delphi in `folder`; return the environment."""
    (folder / "var/lib/gitmesh").mkdir(parents=True, exist_ok=True)
    its_own = {id_: each for id_, each in specs.items() if id_.endswith("@delphi")}
    declaration = replace(DECLARATION, name="hellas", node="delphi", assignments=its_own)
    (folder / "declaration").write_bytes(pickle.dumps(declaration))
    programs = {"ssh": _SSH, "podman": _PODMAN, "docker": _DOCKER, "gitmesh": _GITMESH}
    for name, text in {**programs, "mariadb": MARIADB_CLIENT, "mariadb-dump": MARIADB_CLIENT}.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    # Debian's wrappers of PostgreSQL's programs would start Perl for every query.
    path = f"{folder}:{find_postgres()}:{os.environ['PATH']}"
    return {**os.environ, "PATH": path, "CONTAINERS": str(folder)}


def in_postgres(server: Any) -> str:
    return (
        f'export PGHOST={server.address} PGPORT={server.port} PGPASSWORD="$(cat {server._password_file})"\n'
    )
