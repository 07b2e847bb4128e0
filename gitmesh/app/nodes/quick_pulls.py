"""Trigger pulls over SSH every few seconds while an operator waits, instead of relying on the timers."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from gitmesh.app.nodes.access import HERE, Route, route_to
from gitmesh.core.model.ids import node_of
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.host.node.enrolment import SERVICE

# systemd refuses a sixth start within ten seconds. `echo` ends the loop when the connection closes.
_PULL_LOOP = (
    f'[ "$(id -u)" = 0 ] && for _ in $(seq 100); do sleep 3; echo || exit; systemctl start {SERVICE}; done'
)
_BATCH_OPTIONS = ("-o", "BatchMode=yes", "-o", "ConnectTimeout=10")


def routes_to_involved_nodes(resolution: Resolution, id_: str, repo: Path) -> set[Route]:
    """Return the SSH routes to the nodes that must pull before an assignment can run.

    These are its own node and those of its providers, the vault and git, which gives new nodes access.
    """
    providers = [each.by for (of, _), each in resolution.bindings.items() if of == id_ and "@" in each.by]
    holders = [each for seat, each in resolution.holders.items() if seat in ("mesh-vault", "mesh-git")]
    return {route_to(node, repo) for node in set(map(node_of, (id_, *providers, *holders)))}


@contextmanager
def quick_pulls(routes: set[Route]) -> Iterator[None]:
    """Trigger pulls while the block runs, for up to five minutes. Unreachable nodes use their timers."""
    with ExitStack() as running:
        for route in routes if shutil.which("ssh") else routes & {Route(HERE)}:
            command = (
                ["sh", "-c", _PULL_LOOP] if route.host == HERE else [*route.ssh(*_BATCH_OPTIONS), _PULL_LOOP]
            )
            nowhere = subprocess.DEVNULL
            pulls = running.enter_context(
                subprocess.Popen(command, stdin=nowhere, stdout=nowhere, stderr=nowhere)
            )
            running.callback(pulls.terminate)
        yield
