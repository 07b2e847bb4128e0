"""Creates a node's runtime. `host.node.runtime_table` lists and detects the runtimes."""

from __future__ import annotations

from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values
from gitmesh.host.node.runtime_table import RUNTIMES, detect_runtime, import_entry
from gitmesh.host.runtimes.base import Runtime


def create_runtime(root: RootDir, declaration: Declaration, values: Values, chosen: str | None) -> Runtime:
    """Return the runtime `chosen` in `/etc/gitmesh/node.yaml`, or by default the detected runtime."""
    runtime: Runtime = import_entry(RUNTIMES[chosen or detect_runtime(root.path)].factory)(
        root, declaration, values
    )
    return runtime
