"""Holds back what moves here until its data can be taken for whole and for today's (G8)."""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from gitmesh.fsops import RootDir
from gitmesh.host.apply.marked_folder import is_awaited
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.providers.peer_reports import PeerReports
from gitmesh.host.providers.sign_in import hold_until_copied


def hold_until_arrived(
    root: RootDir, bundle: OpenedBundle, filled: FilledDeclaration, reports: PeerReports
) -> FilledDeclaration:
    """`filled` with all that waits for its data, or for its last machine to stop writing to that.

    Reports are asked only of what has not arrived: what runs here never depends on reaching origin.
    """
    filled = hold_until_copied(root, bundle, filled, reports.first_unconfirmed_stop)
    resting = dict(filled.awaiting_data)
    for id_, why in filled.awaiting_data.items():
        if unstopped := reports.first_unconfirmed_stop(bundle.declaration.assignments[id_].ran_as):
            resting[id_] = dict.fromkeys(why, str(unstopped))
    assignments = {id_: _with_unstopped(root, each, reports) for id_, each in filled.assignments.items()}
    return replace(filled, assignments=assignments, awaiting_data=resting)


def _with_unstopped(root: RootDir, filled: FilledAssignment, reports: PeerReports) -> FilledAssignment:
    directories = dict(filled.directories)
    for name, each in filled.directories.items() if filled.spec.ran_as else ():
        with suppress(OSError):  # which placing it tells
            if is_awaited(root, each):
                directories[name] = replace(
                    each, unstopped=reports.first_unconfirmed_stop(filled.spec.ran_as)
                )
    return replace(filled, directories=directories)
