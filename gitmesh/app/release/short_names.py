"""Let podman find a base image such as `nginx:1.27` at Docker Hub, as Dockerfiles expect.

Debian's and Ubuntu's podman have no search registries, and refuse such a name unless they have an alias.
"""

from __future__ import annotations

import os
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from gitmesh import fsops

_VARIABLE = "CONTAINERS_REGISTRIES_CONF"
_SEARCH = "unqualified-search-registries"
_OLD_FORMAT = "registries"


@contextmanager
def docker_hub_by_default() -> Iterator[dict[str, str]]:
    """Yield the variables for a build. The operator's search list, aliases, mirrors and blocks prevail."""
    if (own := _settings_without_search()) is None:
        yield {}
        return
    with TemporaryDirectory(prefix="gitmesh-build-") as folder:
        file = Path(folder, "registries.conf")
        fsops.write(file, f'{_SEARCH} = ["docker.io"]\n{own}'.encode(), 0o600)
        yield {_VARIABLE: str(file)}


def _settings_without_search() -> str | None:
    """Return podman's main registries.conf, or None if it must stay as it is."""
    personal = Path.home() / ".config/containers/registries.conf"
    default = personal if personal.exists() else Path("/etc/containers/registries.conf")
    try:
        text = Path(
            os.environ.get(_VARIABLE) or os.environ.get("REGISTRIES_CONFIG_PATH") or default
        ).read_text()
        keys = tomllib.loads(text).keys()
    except (OSError, ValueError):  # podman runs in a virtual machine, or reports the problem itself
        return None
    return text if keys.isdisjoint((_SEARCH, _OLD_FORMAT)) else None
