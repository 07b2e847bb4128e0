"""Take restore points on request, on this node or over SSH."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from gitmesh.app.errors import CommandError
from gitmesh.app.names import select_ids
from gitmesh.app.remote import access
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.ssh import gitmesh_words, run_showing_errors
from gitmesh.app.remote.waker import START_NEW_PULL
from gitmesh.assess.backups import backups_are_off
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.codec import encode
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.wal import log_identity
from gitmesh.fsops import RootDir
from gitmesh.host.backup.state import BackupTask
from gitmesh.host.backup.wal.upload import run_uploader
from gitmesh.host.node.home import SERVICE
from gitmesh.host.node.installation import read_installation
from gitmesh.host.node.isolation import confine_network
from gitmesh.host.node.programs import ContainerError, has_systemd, run
from gitmesh.host.pull.backups.backup_worker import BackupWorker
from gitmesh.host.pull.backups.log_backup import LogBackup
from gitmesh.host.pull.backups.removed_backup import RemovedBackup
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.report.status.backups import describe_progress


def select_sets(name: str | None, known: Sequence[str]) -> list[str]:
    """Return the backup sets of the assignment or module `name`, or all. Raises `CommandError` for none."""
    if not known:
        raise CommandError(
            "there is nothing to back up: backups are off or not deployed yet, or no application has data",
            "gitmesh backup enable URL",
        )
    return list(known) if name is None else select_ids(name, known, "backup", fix="gitmesh backup list")


def no_backups_error(status: MeshStatus) -> CommandError:
    """Return the error for a mesh whose nodes report no backup sets."""
    if backups_are_off(status):
        return CommandError("backups are off", "gitmesh backup enable URL")
    return CommandError(
        "backups are on, but the nodes report nothing to back up\n"
        "either they have not applied the setting yet, or no application has data",
        "gitmesh status",
    )


def routes_for(
    name: str | None, on: str | None, root: Path, repo: Path | None, credentials: Path | None
) -> list[Route]:
    """Return the routes to the nodes that back up `name`. On a node outside a clone, that is this node."""
    if on or root != Path("/") or access.is_node_without_clone(root, repo):
        return [Route(on or access.HERE)]
    from gitmesh.app.status.mesh_status import collect_status

    status = collect_status(repo, credentials)
    nodes = {each: node.node for node in status.nodes for each in node.backups.sets}
    if not nodes:
        raise no_backups_error(status)
    return [
        access.route_to(node, repo)
        for node in sorted({nodes[each] for each in select_sets(name, list(nodes))})
    ]


@contextmanager
def local_worker(
    root: Path, progress: Callable[[str], None], *, wait: bool = False
) -> Iterator[BackupWorker]:
    """Yield this node's worker, then start a pull to publish its results.

    With `wait`, the pull finishes first, so that an immediate `gitmesh restore` finds the new points.
    """
    with access.node_errors("backup"), confine_network(root), RootDir(root) as files:
        node = LocalNode.read(read_installation(root), files, int(time.time()))
        yield BackupWorker(node, progress, lambda name, counted: progress(describe_progress(name, counted)))
        if has_systemd(root) and wait:
            progress("publishing the results")
            with suppress(ContainerError):  # a slow pull does not make the backup fail
                run("sh", "-c", START_NEW_PULL)
        elif has_systemd(root):
            run("systemctl", "start", "--no-block", SERVICE)


def back_up_here(
    root: Path, name: str | None, progress: Callable[[str], None], *, verify: bool
) -> Iterator[Json]:
    """Take restore points on this node, and yield a result for each (schemas/backups.json)."""
    with local_worker(root, progress, wait=True) as worker:
        known = worker.jobs()
        jobs = {each.name: each for each in known if not isinstance(each, RemovedBackup | LogBackup)}
        selected = select_sets(name, list(jobs))
        for each in selected:
            if name or jobs[each].scheduled or jobs[each].state.failures:
                status, failure = worker.run_now(each, verify=verify)
                if failure:
                    yield {"name": each, "cause": failure.cause, "error": failure.message}
                else:
                    yield {"name": each, "point": encode(status.points[-1], strict=True)}
        for log in known:
            if isinstance(log, LogBackup) and log.server in selected and log.state.failures:
                _, failure = worker.run_now(log.name, verify=BackupTask.VERIFY in log.state.failures)
                if failure:
                    yield {"name": log.server, "cause": failure.cause, "error": failure.message}


def upload_log(root: Path, name: str) -> str:
    """Run the uploader that its timer calls `name`, and return the error, if any."""
    with confine_network(root), RootDir(root) as files:
        return run_uploader(files, name.removesuffix(log_identity("")))


def remote_results(route: Route, arguments: Sequence[str]) -> list[Json]:
    """Run `gitmesh backup run --format json` on a node and return its results."""
    done = run_showing_errors(route, gitmesh_words(arguments))
    try:
        return list(json.loads(done.stdout)["results"])
    except (ValueError, KeyError):
        raise CommandError(f"gitmesh backup run exited with {done.returncode} on {route.host}") from None
