"""Recognise the host jobs that commands grant without being asked: bundled ones and the mesh's own."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.app.workspace.checkout import Checkout
from gitmesh.catalogue.bundled import module_path, release_files, releases
from gitmesh.core.model.mesh import Json, Module
from gitmesh.core.resolve.grants import HOST_JOB, host_jobs
from gitmesh.repo.conversions.old_controllers import reads_host_job_grant
from gitmesh.repo.yaml.document import read


def has_bundled_host_jobs(checkout: Checkout, module: Module) -> bool:
    """Return whether the module has host jobs, and all of them run the commands that gitmesh bundles."""
    main, jobs = module_path(module.source_name), host_jobs(module)
    if not jobs or module.at.file != main:
        return False
    commands = _host_commands(checkout.files, main)
    if commands.keys() != {each.name for each in jobs}:  # another file adds a job
        return False
    return any(commands == _host_commands(release_files(each), main) for each in reversed(releases()))


def gets_host_job_grant(checkout: Checkout, module: Module) -> bool:
    """Return whether a command that assigns the module adds `host-job`."""
    return reads_host_job_grant(checkout.mesh, checkout.record) and has_bundled_host_jobs(checkout, module)


def _has_own_host_jobs(checkout: Checkout, module: Module) -> bool:
    """Return whether the module has host jobs, and no vendored catalogue contributes to its definition."""
    name = module.source_name
    is_vendored = any(
        path.startswith("catalogue/") and f"/modules/{name}/" in path for path in checkout.files
    )
    return bool(host_jobs(module)) and module.at.file == module_path(name) and not is_vendored


def gets_own_job_grant(checkout: Checkout, module: Module) -> bool:
    """Like `gets_host_job_grant`, for the operator's own jobs. The command must show `own_job_note`."""
    is_own = _has_own_host_jobs(checkout, module) and not has_bundled_host_jobs(checkout, module)
    return is_own and reads_host_job_grant(checkout.mesh, checkout.record)


def own_job_note(module: Module, id_: str) -> str:
    jobs = ", ".join(f"`{each.name}`" for each in host_jobs(module))
    return f"granted `{HOST_JOB}` to {id_}: {module.at.file} runs {jobs} on the node, outside any container"


def _host_commands(files: Mapping[str, bytes], main: str) -> dict[str, Json]:
    jobs = (read(main, files[main])[0].get("jobs") or {}) if main in files else {}
    return {name: each["host"] for name, each in jobs.items() if "host" in each}
