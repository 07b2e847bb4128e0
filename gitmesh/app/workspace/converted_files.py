"""Write down what the files of an earlier release meant, so that they mean the same in this release."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from gitmesh import __version__
from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.bundled_jobs import has_bundled_host_jobs
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.vendored import catalogue_of
from gitmesh.core.resolve.grants import HOST_JOB, host_jobs, lacking_host_job_grant
from gitmesh.repo.conversions.booleans import lower_booleans, lowered_entries
from gitmesh.repo.load.override import OVERRIDE
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import UneditableError, add, put


def upgrade_changes(main: Checkout, intended_errors: Mapping[str, int] = {}) -> dict[str, bytes | None]:
    """Return the edits that select this release, and record what is already deployed. Raises CommandError."""
    changes = convert_files(main)
    changes |= _host_job_grants(main, changes)
    changes |= _front_page_statuses(main, changes, intended_errors)
    if main.mesh.gitmesh != __version__:
        changes |= _edit_file(main.files, "mesh.yaml", lambda blob: put(blob, ["gitmesh"], __version__))
    return main.differing(changes)


def _edit_file(files: Mapping[str, bytes], path: str, edit: Callable[[bytes], bytes]) -> dict[str, bytes]:
    try:
        return {path: edit(files[path])}
    except UneditableError as error:
        raise CommandError(f"{path}: {error}", "gitmesh check") from error


def _host_job_grants(main: Checkout, converted: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the assignment and spread files with `host-job`, for the jobs that are deployed or bundled."""
    lacking = lacking_host_job_grant(main.mesh)
    commit = main.deployed_commit() if lacking else None
    deployed = open_mesh(main.folder, commit, like=main).mesh if commit else None
    files = {**main.files, **converted}
    changes: dict[str, bytes] = {}
    for each in lacking:
        if each.at.file in changes:
            continue
        running = deployed.modules.get(each.module) if deployed and each.id in deployed.assignments else None
        if (running and host_jobs(running)) or has_bundled_host_jobs(main, main.mesh.modules[each.module]):
            changes |= _edit_file(files, each.at.file, lambda blob: add(blob, "grants", HOST_JOB))
    return changes


def _front_page_statuses(
    main: Checkout, converted: Mapping[str, bytes], statuses: Mapping[str, int]
) -> dict[str, bytes]:
    """Return the module files that declare these server errors. A vendored module gets an override."""
    changes: dict[str, bytes] = {}
    for name in sorted(statuses.keys() & main.mesh.modules.keys()):
        path = main.mesh.modules[name].at.file
        path = f"modules/{name}/{OVERRIDE}" if catalogue_of(path) else path
        declare = partial(put, keys=["front-page", "status"], value=statuses[name])
        changes |= _edit_file({path: b"", **main.files, **converted}, path, declare)
    return changes


def convert_files(checkout: Checkout) -> dict[str, bytes]:
    """Return the edits that keep every deployed value. Raises `UneditableError`.

    A digest protects a vendored module, so its edits go into its override.
    """
    lowered = lower_booleans(checkout.files, checkout.mesh.gitmesh)
    edits = {path: blob for path, blob in lowered.items() if not catalogue_of(path)}
    for module in checkout.mesh.modules.values():
        if module.derived_from or module.at.file in edits or module.at.file not in lowered:
            continue
        path = f"modules/{module.name}/{OVERRIDE}"
        override = edits.get(path) or checkout.files.get(path, b"")
        edits[path] = _with_lowered_entries(override, checkout.files[module.at.file])
    return {path: blob for path, blob in edits.items() if blob != checkout.files.get(path)}


def _with_lowered_entries(override: bytes, vendored: bytes) -> bytes:
    patch, _ = read(OVERRIDE, override)
    for keys, value in lowered_entries(vendored):
        if not _replaces(patch or {}, keys):
            override = put(override, keys, value)
    return override


def _replaces(patch: Json, keys: tuple[str, ...]) -> bool:
    """Return whether a merge patch sets or removes the value at `keys`, or one of its parents."""
    if not keys or not isinstance(patch, dict):
        return True
    return keys[0] in patch and _replaces(patch[keys[0]], keys[1:])
