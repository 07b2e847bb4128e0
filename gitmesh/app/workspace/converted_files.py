"""Write down what the files of an earlier release meant, so that they mean the same in this release."""

from __future__ import annotations

from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.vendored import catalogue_of
from gitmesh.repo.conversions.booleans import lower_booleans, lowered_entries
from gitmesh.repo.load.override import OVERRIDE
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put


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
