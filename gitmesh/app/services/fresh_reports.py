"""Make nodes report again after a restart, so that status does not show a problem that has ended.

Status modules are imported late, because a restart outside a clone needs none of them.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from subprocess import TimeoutExpired
from typing import TYPE_CHECKING

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.names import matching_ids
from gitmesh.app.remote.access import in_a_clone, route_in
from gitmesh.app.remote.ssh import NO_PROMPTS, SshError, run_as_root
from gitmesh.core.model.condition import may_end_with_restart
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.replicas import all_copies

if TYPE_CHECKING:
    from gitmesh.app.status.published import PublishedMesh

_PULL_SECONDS = 30


def refresh_reports(name: str, repo: Path | None, credentials: Path | None) -> None:
    """Run a pull on each node whose report a restart of `name` may have outdated. Errors are ignored."""
    if not (repo or in_a_clone()):
        return
    from gitmesh.app.remote.waker import START_NEW_PULL
    from gitmesh.app.status.published import fetch_with_reports
    from gitmesh.repo.git.transport import RepoError
    from gitmesh.trust.errors import VerificationError

    with suppress(CommandError, RepoError, VerificationError):  # the nodes' timers still pull
        published = fetch_with_reports(repo, credentials)
        for node in _outdated_nodes(published, name):
            route, pull = route_in(published.checkout, node), ["sh", "-c", START_NEW_PULL]
            try:
                run_as_root(route, pull, options=NO_PROMPTS, timeout=_PULL_SECONDS)
            except (SshError, TimeoutExpired):
                warn(f"note: status may show an earlier problem until {node} reports again")


def _outdated_nodes(published: PublishedMesh, name: str) -> list[str]:
    """Return the nodes of the service and of its providers that report a problem with it."""
    found = set()
    for id_ in matching_ids(name, all_copies(published.record)):
        slice_ = published.slice(node_of(id_))
        spec = published.declaration(slice_).assignments.get(id_) if slice_ else None
        needs = spec.needs if spec else ()
        for node, report in published.reports(set(map(node_of, (id_, *needs)))).items():
            if any(may_end_with_restart(each, id_, needs) for each in report.conditions or ()):
                found.add(node)
    return sorted(found)
