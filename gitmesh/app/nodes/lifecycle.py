"""Add, pause, resume, revoke and replace nodes (G14)."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from gitmesh.app.edits.save_edits import MeshEdit, write_changes
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.keys.exposure_warnings import is_former_node
from gitmesh.app.keys.first_keys import first_root_digest
from gitmesh.app.keys.forced_rotations import (
    Exposure,
    keep_internal,
    manual_steps,
    received_by_node,
    request_rotations,
    spare_survivors,
)
from gitmesh.app.keys.next_root import cancel_vault_move
from gitmesh.app.keys.node_token import NodeFile
from gitmesh.app.log import warn
from gitmesh.app.nodes.install import Survey, upgrade_host
from gitmesh.app.nodes.private_network import joins_wireguard, public_entry, wireguard_entries
from gitmesh.app.nodes.this_machine import needs_root_error
from gitmesh.app.remote.access import HERE, local_assignment, node_errors
from gitmesh.app.remote.shell_steps import StepCallback
from gitmesh.app.remote.waker import START_NEW_PULL
from gitmesh.app.times import DAY, read_time
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.deploy_hints import publish_command
from gitmesh.app.workspace.local_git import remember_host
from gitmesh.core.model.ids import assignment_of, node_of
from gitmesh.core.model.mesh import Json, Mesh, Node
from gitmesh.core.model.replicas import assignment_nodes, copy_ids
from gitmesh.fsops import RootDir
from gitmesh.host.node.installation import NotEnrolledError, read_installation
from gitmesh.host.node.pause import pause_assignment, pause_here, resume_here
from gitmesh.host.node.programs import ContainerError, has_systemd, run
from gitmesh.host.operate.restart import resume as resume_assignment
from gitmesh.repo.conversions.releases import is_old_mesh
from gitmesh.repo.git.transport import RepoError
from gitmesh.repo.load.nodes import parse_time
from gitmesh.trust.documents import ReportedPause
from gitmesh.trust.errors import VerificationError

_REPORT_SECONDS = 20
REVOKE_COMMAND = "gitmesh node revoke"


def draft_node_file(
    checkout: Checkout,
    name: str,
    *,
    host: str | None,
    address: str | None,
    public: str | None,
    ports: str | None,
    labels: Sequence[str],
) -> NodeFile:
    """Return the node's new or updated file. Missing addresses are allocated or derived from `host`."""
    entries: dict[str, Json] = {} if address is None else {"address": address}
    entries |= {} if public is None else {"public": public}
    entries |= {} if ports is None else {"ports": _parse_port_range(ports)}
    entries |= {"labels": list(labels)} if labels else {}
    if joins_wireguard(checkout.mesh, name, address):
        entries = wireguard_entries(checkout.mesh, name, host, address, public) | entries
    if public is None:
        entries |= public_entry(checkout.mesh, name, host)
    blob = checkout.files.get(f"nodes/{name}.yaml", b"")
    return NodeFile(name, blob).put(entries)


def _parse_port_range(text: str) -> dict[str, int]:
    first, _, last = text.partition("-")
    if not all(each.isascii() and each.isdigit() and len(each) < 6 for each in (first, last)):
        raise UsageError("--ports takes FROM-TO, such as 31000-31999")
    return {"from": int(first), "to": int(last)}


def upgrade_node(checkout: Checkout, name: str, host: str, on_step: StepCallback) -> bool:
    """Install this gitmesh version on `host`. Return False, changing nothing, if it is not node `name`."""
    survey = Survey.of(host)
    if (survey.one("node"), survey.one("root")) != (name, first_root_digest(checkout.folder)):
        return False
    upgrade_host(survey, on_step)
    if host != HERE and (keys := checkout.mesh.nodes[name].keys):
        remember_host(checkout.folder, keys.sign, host)
    return True


def pause_node(checkout: Checkout, name: str, reason: str, until: str) -> MeshEdit:
    """Return the edit that pauses a node. Raise RefusedError if the node is revoked."""
    node, file = _node_and_file(checkout, name)
    if node.state == "revoked":
        raise RefusedError(f"`{name}` is revoked", f"gitmesh node replace {name}")
    file = file.put({"state": {"paused": {"reason": reason, "until": until}}})
    file.check(checkout)
    notes = [f"{until} is in the past, so this pause has no effect"] * (parse_time(until) <= time.time())
    return MeshEdit(checkout, {file.path: file.blob}, notes=notes)


def resume_node(checkout: Checkout, name: str) -> MeshEdit:
    """Return the edit that removes a node's pause. Raise RefusedError if the node is revoked."""
    node, file = _node_and_file(checkout, name)
    if node.state == "revoked":
        raise RefusedError(f"`{name}` is revoked and needs new keys", f"gitmesh node replace {name}")
    file = file.drop("state")
    return MeshEdit(checkout, {file.path: file.blob})


def pause_service(root: Path, name: str, reason: str, ends: int) -> str:
    """Pause an assignment on this machine until the Unix time `ends`, and return its ID."""
    with node_errors("node pause"), RootDir(root) as files:
        id_ = local_assignment(root, name)[1]
        pause_assignment(files, id_, ReportedPause(reason, ends, here=True), int(time.time()))
    return id_


def resume_service(root: Path, name: str) -> str:
    """Resume an assignment on this machine and return its ID. Raise CommandError if it cannot start."""
    with node_errors("node resume"):
        declaration, id_ = local_assignment(root, name)
        if why := resume_assignment(read_installation(root), declaration, id_, int(time.time())):
            raise CommandError(f"{id_} still cannot start on its node: {why}")
    return id_


def pause_this_node(root: Path, reason: str, until: str) -> None:
    """Pause this machine immediately, without changing the mesh repository."""
    with _open_node_root(root, "gitmesh node pause") as files:
        pause_here(files, reason, parse_pause_end(until))


def report_pause(root: Path) -> None:
    """Run a pull, so that the mesh's status shows a local pause when the command returns."""
    if not has_systemd(root):
        return
    try:
        run("sh", "-c", START_NEW_PULL, limit=_REPORT_SECONDS)
    except ContainerError:  # pausing must also work offline
        warn("`gitmesh status` will show the pause after the node's next report")


def resume_this_node(root: Path) -> bool:
    """End this machine's local pause, and return whether there was one."""
    with _open_node_root(root, "gitmesh node resume") as files:
        return resume_here(files)


def settle_pause_end(until: str) -> str:
    """Return `until` in the UTC form of a node's file, or unchanged if it is no time."""
    if (typed := read_time(until, time.time())) is None:
        return until
    return f"{typed.start:%F}" if typed.seconds == DAY else f"{typed.start:%FT%TZ}"


def parse_pause_end(until: str) -> int:
    """Return `until` as a Unix time. Raise UsageError if it is invalid or in the past."""
    if (typed := read_time(until, time.time())) is None:
        raise UsageError("--until takes a date or a UTC time, such as 2027-01-31 or 2027-01-31T18:00:00Z")
    ends = typed.first_second
    if ends <= time.time():
        raise UsageError(f"{until} is in the past")
    return ends


@contextmanager
def _open_node_root(root: Path, command: str) -> Iterator[RootDir]:
    """Open this machine's root directory. Raise CommandError if it is not a node or access is denied."""
    try:
        read_installation(root)
        with RootDir(root) as files:
            yield files
    except NotEnrolledError as error:
        raise CommandError(f"no node was specified, and {error}", f"{command} NAME") from None
    except PermissionError as error:
        raise needs_root_error(error, command) from None


def revoke_node(checkout: Checkout, name: str, *, lost: bool = False) -> MeshEdit:
    """Return the edit that revokes a node and rotates its secrets; for a removed node, it only rotates.

    If the node is `lost` and not compromised, a shared login works until the other copies have the new one.
    """
    if _is_removed_node(checkout, name):
        exposure = _exposure_to_rotate(checkout, name, lost=lost)
        return MeshEdit(checkout, request_rotations(checkout, exposure), notes=list(manual_steps(exposure)))
    node, file = _node_and_file(checkout, name)
    exposure = _exposure_to_rotate(checkout, name, lost=lost)
    # A token issued after the revocation belongs to the replacement machine.
    if node.state != "revoked" or node.retired:
        file = file.put({"state": "revoked"}).drop("enrol")
    root, notes = cancel_vault_move(checkout, name)
    changes = {file.path: file.blob, **request_rotations(checkout, exposure), **root}
    return MeshEdit(checkout, changes, [], [*_steps_after_revocation(checkout, name, exposure), *notes])


def _exposure_to_rotate(checkout: Checkout, name: str, *, lost: bool) -> Exposure:
    exposure = received_by_node(checkout, name)
    if not lost:
        return exposure
    return keep_internal(checkout.resolve()[0], spare_survivors(checkout.mesh, exposure, name))


def _is_removed_node(checkout: Checkout, name: str) -> bool:
    """Return whether `name` was once a deployed node and its file has been removed."""
    with suppress(CommandError, VerificationError, RepoError):  # without history, the name is unknown
        return f"nodes/{name}.yaml" not in checkout.files and is_former_node(checkout, name)
    return False


def _steps_after_revocation(checkout: Checkout, name: str, exposure: Exposure) -> Iterator[str]:
    """Yield the manual steps and warnings that follow the revocation of node `name`."""
    yield from manual_steps(exposure)
    if is_old_mesh(checkout.mesh, checkout.record):
        yield (
            "after this change, run `gitmesh upgrade`: a vault that already has this release rotates nothing "
            "in an old deployment"
        )
    if shared := _shared_logins(checkout.mesh, exposure, name):
        yield (
            f"warning: the copies on other nodes lose {', '.join(shared)} until they pull the new login; "
            f"if {name} is dead and not compromised, undo this and use: {REVOKE_COMMAND} {name} --lost"
        )
    if exposure.handed and checkout.mesh.vault == name:
        yield (
            "do not run `gitmesh hand` until the trust root names a new vault: the old vault's key "
            "could decrypt the value"
        )
    if exposure.history_gap:
        yield f"after fixing that, request the remaining rotations: {REVOKE_COMMAND} {name}"
    for seat, holder in sorted(checkout.resolve()[0].holders.items()):
        if node_of(holder) == name and seat in ("mesh-vault", "mesh-controller", "mesh-git"):
            yield (
                f"the node holds {seat}, so that seat's keys are also compromised: gitmesh "
                "explain seat-break-glass"
            )
    copies = (id_ for each in checkout.mesh.assignments.values() for id_ in copy_ids(each))
    remaining = sorted(id_ for id_ in copies if node_of(id_) == name)
    if remaining:
        yield f"these assignments remain until you move them or replace the node: {', '.join(remaining)}"


def _shared_logins(mesh: Mesh, exposure: Exposure, name: str) -> list[str]:
    """Return the logins that are cut off although a replicated service also uses them on another node."""
    at_risk = exposure.cut_off - spare_survivors(mesh, exposure, name).cut_off
    return sorted(id_ for id_ in at_risk if len(assignment_nodes(mesh, assignment_of(id_))) > 1)


def draft_replacement(checkout: Checkout, name: str, host: str | None) -> NodeFile:
    """Return the node's file with its old keys revoked and, given an SSH `host`, that machine's addresses."""
    node, file = _node_and_file(checkout, name)
    if node.keys is None:
        raise CommandError(f"`{name}` has no keys to replace yet", f"gitmesh node add {name}")
    if any(each.node == name and "mesh-git" in each.holds for each in checkout.mesh.assignments.values()):
        warn(
            f"warning: {name} hosts the mesh repository; if that is lost too, you cannot push this "
            "change\n  in that case, rebuild the node with `gitmesh recover` instead; see "
            "`gitmesh help disaster-recovery restore-the-first-node`"
        )
    # The old keys stay in the file because they record the epoch. Nothing trusts them once revoked.
    file = file.put({"state": "revoked"})
    if host is None:
        return file
    entries = wireguard_entries(checkout.mesh, name, host) if node.wireguard else {}
    return file.put(entries | public_entry(checkout.mesh, name, host))


def withdraw_pending_vault(checkout: Checkout, name: str) -> list[str]:
    """Rewrite the pending trust root if it moves the vault to node `name`. Return notes for the operator."""
    root, notes = cancel_vault_move(checkout, name)
    if root:
        write_changes(checkout, root)
        notes.append(f"deploy all the changes together: {publish_command()}")
    return notes


def _node_and_file(checkout: Checkout, name: str) -> tuple[Node, NodeFile]:
    """Return a node and its file. Raise UsageError if it is unknown, CommandError if its file is invalid."""
    return require_node(checkout.mesh, name), NodeFile(name, checkout.files[f"nodes/{name}.yaml"])
