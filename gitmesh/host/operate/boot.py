"""Restore the services' secrets to memory at boot, before their containers start.

The secrets come from stored bundles, whose signatures are verified again. No remote is contacted, so
containers also start offline.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping

from gitmesh.fsops import RootDir
from gitmesh.host.apply.placement import Placement, place_files
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.home import HOME, apply_lock
from gitmesh.host.node.installation import Installation
from gitmesh.host.node.state import APPLYING, AppliedAssignment, StateStore
from gitmesh.host.pull.last_applied import last_applied
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.runtimes.base import SECRETS, RuntimeFile, container_files
from gitmesh.host.runtimes.slots import declared_name, in_slots, other_slot


def boot(installation: Installation, now: int) -> Placement:
    """Write only the applied assignments' secret files, and return the writes and failures.

    Raises the same errors as `pull`, including `BusyError` if a pull is running, which also writes them.
    """
    placement = Placement()
    with apply_lock(installation.root / HOME), RootDir(installation.root) as root:
        applied = StateStore(root).applied().assignments
        filled_from = functools.cache(
            functools.partial(last_applied, LocalNode.read(installation, root, now))
        )
        newest = filled_from()
        for id_, record in applied.items():
            filled = newest.get(id_)
            if filled is None and record.slots:  # it still serves with a secret that its successor dropped
                filled = filled_from(record.bundle).get(id_)
            if filled is None or record.stopped:
                continue
            items = _secret_files(filled, record.slots)
            # A unit contains a login name, so it needs the password of that login (D2).
            if not _match_applied_files(items, record):
                older = _secret_files(filled_from(record.bundle).get(id_, filled), record.slots)
                if record.result == APPLYING:
                    # The units may name either login until the next pull, except those that have switched.
                    switched = {other_slot(each) for each in record.draining}
                    items = _unchanged_files(items, record) if switched else {}
                    items |= {path: each for path, each in older.items() if each.unit in switched}
                elif _match_applied_files(older, record):
                    items = older
            items |= _outgoing_secrets(id_, record, filled_from)
            place_files(root, items, record, placement, booted=True)
    return placement


def _outgoing_secrets(
    id_: str, record: AppliedAssignment, filled_from: Callable[[str, str], Mapping[str, FilledAssignment]]
) -> dict[str, RuntimeFile]:
    """Return the secrets of a replaced version that may still have the traffic."""
    slots = {**record.slots, **{declared_name(each): each for each in record.draining}}
    items: dict[str, RuntimeFile] = {}
    for bundle in {each.bundle for each in record.draining.values() if each.since is None}:
        for secrets_of in (bundle, ""):
            if outgoing := filled_from(secrets_of, bundle).get(id_):
                items |= _unchanged_files(_secret_files(outgoing, slots), record)
    return items


def _unchanged_files(items: Mapping[str, RuntimeFile], record: AppliedAssignment) -> dict[str, RuntimeFile]:
    return {path: each for path, each in items.items() if record.files.get(path) == each.mark}


def _secret_files(filled: FilledAssignment, slots: Mapping[str, str]) -> dict[str, RuntimeFile]:
    files = container_files(in_slots(filled, slots))
    return {path: each for path, each in files.items() if path.startswith(f"{SECRETS}/")}


def _match_applied_files(items: Mapping[str, RuntimeFile], record: AppliedAssignment) -> bool:
    """Return whether every file in `items` has the fingerprint that the last apply recorded."""
    return all(record.files.get(path) == each.mark for path, each in items.items())
