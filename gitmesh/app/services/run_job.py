"""Run a service's scheduled job on this node, for `gitmesh exec --job`.

Host modules are imported late, because a command that is forwarded over SSH needs none of them.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.log import warn
from gitmesh.app.remote import access
from gitmesh.app.workspace.deploy_hints import publish_command
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.schedule import EVENTS


def run_job(root: Path, name: str, job: str, on_line: Callable[[str], None]) -> int:
    """Run the job as last applied, pass on its output, and return its exit code. Raises `CommandError`."""
    from gitmesh.fsops import RootDir
    from gitmesh.host.node.installation import read_installation
    from gitmesh.host.node.programs import has_systemd, unit_state
    from gitmesh.host.operate.manual_job import await_job
    from gitmesh.host.pull.last_applied import last_applied
    from gitmesh.host.pull.local_node import LocalNode
    from gitmesh.host.runtimes.operator_exec import await_backup_pause
    from gitmesh.host.runtimes.units import MeshOwner, job_service_name

    with access.node_errors("exec"), RootDir(root) as files:
        declaration, id_ = access.local_assignment(root, name)
        access.require_running(declaration, id_)
        if lead := declaration.assignments[id_].lead:
            raise UsageError(
                f"{id_} is a replica, and only its lead runs jobs", f"gitmesh exec {lead} --job {job}"
            )
        node = LocalNode.read(read_installation(root), files, int(time.time()))
        filled = last_applied(node).get(id_)
        _check_job(id_, filled.spec if filled else declaration.assignments[id_], job)
        if filled is None or not has_systemd(root):
            raise CommandError(f"{id_} has never been started on this node", f"gitmesh status {id_}")
        owner = MeshOwner(declaration.mesh, declaration.name)
        service = job_service_name(owner, id_, job)
        await_job(service, lambda: warn(f"waiting for the run of {job} that is in progress"))
        await_backup_pause()
        # The timer skips its run in this case too, which protects a restore.
        for container in filled.spec.containers:
            slot = node.state.slots(id_).get(container, container)
            if unit_state(owner.service(id_, slot)) in ("inactive", "failed"):
                problem = f"{job} was not started, because the container `{container}` is stopped"
                raise CommandError(problem, f"gitmesh status {id_}")
    return _run_and_report(id_, job, service, on_line)


def _check_job(id_: str, spec: AssignmentSpec, job: str) -> None:
    scheduled = [name for name, each in spec.jobs.items() if each.schedule not in EVENTS]
    if job in scheduled:
        return
    available = f"scheduled jobs: {', '.join(scheduled) or 'none'}"
    if job not in spec.jobs:
        raise UsageError(
            f"{id_} has no deployed job `{job}`\n{available}\n"
            f"if you have just added it, deploy it first: {publish_command()}"
        )
    raise UsageError(
        f"`{job}` has `at: {spec.jobs[job].schedule}`, so it runs only as part of an update\n{available}",
        f"gitmesh exec {id_} --new -- COMMAND",
    )


def _run_and_report(id_: str, job: str, service: str, on_line: Callable[[str], None]) -> int:
    from gitmesh.host.node.programs import ContainerError
    from gitmesh.host.operate.manual_job import run_job_service

    try:
        code = run_job_service(service, on_line)
    except ContainerError as error:
        raise CommandError(f"the job {job} did not complete: {error}", f"gitmesh status {id_}") from None
    except KeyboardInterrupt:
        warn(f"the job keeps running; to stop it, run on the node: systemctl stop {service}")
        raise
    warn(f"the job {job} failed with exit code {code}" if code else f"the job {job} succeeded")
    return code
