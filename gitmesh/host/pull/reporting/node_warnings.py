"""Find what the node warns about: nearly full disks, low memory and expiring certificates."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.disks import mount_of
from gitmesh.host.node.programs import has_systemd
from gitmesh.host.node.warning_state import WarningState
from gitmesh.host.providers.backends import backend_of
from gitmesh.host.providers.provision import ProvisionResult
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.host.pull.reporting.surroundings import data_folders

STATE_FILE = "run/gitmesh/warnings.json"
"""In memory, so that a full disk cannot prevent writing it."""
_RECHECK_SECONDS = 3000
"""How often all automatic certificates are read. Even an idle node has a full pull every hour."""


def add_warnings(
    node: LocalNode, result: PullResult, bundle: OpenedBundle, provided: ProvisionResult
) -> None:
    """Store the node's warnings in `result`."""
    before = _load_state(node.root)
    state = replace(before, mounts=_watched_mounts(node.root.path, bundle.declaration)).measured(node.now)
    if state.memory_low_since and not state.warns_of_memory and _is_backing_up(node.root):
        state = replace(state, memory_low_since=node.now)
    state = _with_certificates(state, node, bundle.declaration, provided)
    if state != before:
        with suppress(OSError):  # the report matters more
            node.root.write(STATE_FILE, json.dumps(codec.encode(state)).encode(), 0o600)
    result.warnings = state


def _load_state(root: RootDir) -> WarningState:
    try:
        return codec.decode(WarningState, json.loads(root.read(STATE_FILE)))
    except (OSError, ValueError, codec.DecodeError):
        return WarningState()


def _watched_mounts(root: Path, declaration: Declaration) -> tuple[str, ...]:
    """Return one mount point for each disk that the node writes to."""
    by_device: dict[int, str] = {}
    for folder in data_folders(declaration) if has_systemd(root) else ():
        with suppress(OSError):  # one broken mount must not hide the other disks
            mount = mount_of(root / folder.lstrip("/"))
            by_device.setdefault(Path(mount).stat().st_dev, mount)
    return tuple(sorted(by_device.values()))


def _is_backing_up(root: RootDir) -> bool:
    from gitmesh.host.backup.locks import held_locks  # lazy: rarely needed

    return bool(held_locks(root))


def _with_certificates(
    state: WarningState, node: LocalNode, declaration: Declaration, provided: ProvisionResult
) -> WarningState:
    """Return `state` with the expiring certificates. An edge that does not respond keeps its warnings."""
    is_due = not state.certificates_checked <= node.now < state.certificates_checked + _RECHECK_SECONDS
    found, checked = [], state.certificates_checked
    for id_, contract in _edges(declaration):
        before, current = [each for each in state.certificates if each.edge == id_], None
        spec = declaration.assignments[id_].provides[contract]
        backend = backend_of(declaration, id_, spec, applying={}, enter=None, root=node.root.path)
        if backend is not None and (id_, contract) in provided.inventories:
            from gitmesh.host.adapters.edge.expiry import expiring_certificates  # lazy: only edges need it

            automatic = None if is_due else {each.subject for each in before}
            current = expiring_certificates(id_, backend, spec.consumers, automatic)
        if current is not None and is_due:
            checked = node.now
        found += before if current is None else current
    return replace(state, certificates=tuple(dict.fromkeys(found)), certificates_checked=checked)


def _edges(declaration: Declaration) -> Iterator[tuple[str, str]]:
    """Yield the assignment and contract of each edge that should run."""
    for id_, spec in sorted(declaration.assignments.items()):
        for contract, provision in spec.provides.items():
            if provision.adapter == "edge" and not spec.stopped:
                yield id_, contract
