"""At which provider a requirement has last signed in while its data moves (G8).

The record learns that a move has ended only with the next deploy. Until then it takes a pin to the provider
before for a move that is taken back, and only the node knows that the other one has newer data.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.guarded_command import guarded_by
from gitmesh.core.model.ids import node_of, renamed_id
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import copy_instructions
from gitmesh.host.node.home import HOME

_ARRIVED = f"{HOME}/arrived"
"""A file for each such requirement, with the provider and the stamp of its copy there, if that had one."""


def note_arrival(root: RootDir, declaration: Declaration, id_: str, name: str) -> None:
    """Keep that a requirement has signed in at its provider."""
    said = f"{_provider(declaration, id_, name)} {_stamp(declaration.assignments[id_], name)}"
    with suppress(OSError):  # on a full disk it starts all the same
        root.update(f"{_ARRIVED}/{id_}.{name}", said.encode())


def forget_ended_moves(root: RootDir, declaration: Declaration) -> None:
    """Keep nothing of what the record knows by now. Raises OSError."""
    moves = {f"{id_}.{name}" for id_, spec in declaration.assignments.items() for name in spec.bring}
    for ended in set(root.entries(_ARRIVED)) - moves:
        root.remove(f"{_ARRIVED}/{ended}")


def copied_before(root: RootDir, declaration: Declaration, id_: str, names: Iterable[str]) -> dict[str, str]:
    """By requirement that has worked with this move's copy and only lacks a login there, as after a pin back
    that was given up, what is said in the place of a copy: that would replace today's data."""
    spec, found = declaration.assignments[id_], {}
    for name in (spec.stamps.keys() - spec.moving.keys()).intersection(names):
        by = _provider(declaration, id_, name)
        if _arrival(root, declaration, id_, name) == (by, _stamp(spec, name)):
            found[name] = (
                f"the service is stopped until it has a login at {by}, which it has used since its data was "
                "copied; copy nothing, it starts automatically"
            )
    return found


def why_outdated(root: RootDir, declaration: Declaration, id_: str, name: str) -> str:
    """Why a requirement may not start on what its provider has; empty where it has not worked elsewhere
    since, or a stamp of this very move tells."""
    spec, by = declaration.assignments[id_], _provider(declaration, id_, name)
    last, stamp = _arrival(root, declaration, id_, name)
    if last in ("", by) or (stamp and _stamp(spec, name)):
        return ""
    vouch = guarded_by(node_of(id_), f'ssh root@{node_of(id_)} "rm /{_ARRIVED}/{id_}.{name}"')
    return (
        f"the service is stopped because it used {last} after {by}, and there is no evidence that its data "
        f"was copied back; if you have copied it or want the older data, run: {vouch}; otherwise "
        f"{copy_instructions(spec, name)}; then run the first command"
    )


def _arrival(root: RootDir, declaration: Declaration, id_: str, name: str) -> tuple[str, str]:
    blob = root.read_if_there(f"{_ARRIVED}/{id_}.{name}") or b""
    provider, _, stamp = blob.decode(errors="replace").partition(" ")
    return renamed_id(provider, declaration.renamed), stamp


def _provider(declaration: Declaration, id_: str, name: str) -> str:
    secret = declaration.secrets.get(f"{id_}.{name}")
    return "" if secret is None else secret.by or ""


def _stamp(spec: AssignmentSpec, name: str) -> str:
    return spec.stamps[name].stamp if name in spec.stamps else ""
