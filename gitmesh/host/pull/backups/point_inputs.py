"""Check the directories that a restore point reads, and fetch the images that dump its databases."""

from __future__ import annotations

import time
from pathlib import Path

from gitmesh.core.data.marker import AwaitedContent, Marker, marker_of
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.fsops import RootDir
from gitmesh.host.backup.restic import BackupError
from gitmesh.host.data.store import expected_in
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.home import BusyError
from gitmesh.host.node.markers import folder_of, marker_in
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.runtimes.podman.images import fetch_image


def checked_path(root: RootDir, mesh: str, spec: AssignmentSpec, name: str) -> str:
    """Return a directory's path if its data is present. restic would save an unmounted disk as empty."""
    directory, marker = spec.directories[name], marker_of(mesh, spec, name)
    path = Path(root.shown(directory.location)).resolve()
    expected = marker and expected_in(root, folder_of(marker.as_, marker.directory))
    if directory.moving or isinstance(expected, AwaitedContent):
        raise BusyError(f"the data of {directory.location} has not arrived")
    if not path.is_dir() or (
        isinstance(expected, Marker) and marker_in(root, directory.location) != expected
    ):
        raise BackupError(f"{directory.location} is missing its data")
    return str(path)


def await_image(node: LocalNode, bundle: OpenedBundle, image: str) -> None:
    """Fetch the image, however long its download takes. Raises `ContainerError`."""
    while True:
        try:
            deadline = time.monotonic() + 60
            return fetch_image(
                node.root,
                bundle.declaration,
                bundle.values,
                image=image,
                now=node.now,
                deadline=deadline,
                backs_off=False,  # backups space out their own retries
            )
        except ContainerError as error:
            if error.reason is not Reason.AWAITS_IMAGE:
                raise
        time.sleep(5)
