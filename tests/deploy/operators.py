"""Helpers for meshes in which two of three operators approve each change."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.deploy.agenda import Proposal
from gitmesh.deploy.approve import Operator
from gitmesh.deploy.pending import APPROVAL_REF, PendingApproval
from gitmesh.deploy.publish import split_by_reader_ref
from gitmesh.deploy.remote_state import Origin, newest_root
from gitmesh.repo.git.tree import open_tree
from gitmesh.trust import canonical
from gitmesh.trust.document_bytes import from_payload
from gitmesh.trust.documents import WHOLE_REF, Approval, Role
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.keys import Signer, SigningKey, read_key
from gitmesh.trust.succession import propose, successor_root, with_signature
from tests.trust.roots import sign_root
from tests.world import World

ADA, BOB, EVE = (SigningKey(bytes([number]) * 32) for number in (1, 2, 3))
"""The operators: any two of them approve."""


def appoint_approvers(
    world: World, operators: Iterable[Signer] = (ADA, BOB, EVE), threshold: int = 2
) -> None:
    """Push a root that makes `operators` the approvers, signed by the genesis root key."""
    root = world.trusted_root()
    role = Role(tuple(each.public_text for each in operators), threshold)
    following = replace(
        root, version=root.version + 1, issued=world.now, roles=replace(root.roles, approver=role)
    )
    key = read_key(world.root("delphi") / ROOT_KEY, SigningKey)
    path = world.mesh / f"trust/{following.version}.root.json"
    path.write_bytes(sign_root(following, [key]))
    world.commit_push("operators approve")


def renew_root(world: World) -> None:
    """Push a new root that only extends the expiry."""
    current = newest_root(open_tree(world.bare, "main").files)
    key = read_key(world.root("delphi") / ROOT_KEY, SigningKey)
    waits = with_signature(current, propose(current, successor_root(current, world.now)), key)
    (world.mesh / waits.path).write_bytes(waits.blob)
    world.commit_push("the root, renewed")


def operator(world: World, key: Signer, *, renew: bool = False, anew: bool = False) -> Operator:
    """Return an operator with a separate cache."""
    cache = world.folder / f"operators/{key.public_text[8:16].replace('/', '_')}.git"
    return Operator(Origin(cache, world.origin, world.now), key, renew, anew)


def approve(world: World, *keys: Signer, renew: bool = False, anew: bool = False) -> PendingApproval:
    """Sign with each key in turn, and return the newest pending approval."""
    found: tuple[PendingApproval, ...] = ()
    for number, key in enumerate(keys):
        found = operator(world, key, renew=renew, anew=anew and not number).approve(always_confirm)
    return found[-1]


def always_confirm(_: Proposal) -> bool:
    return True


def pending_approval(world: World) -> Approval:
    return read_approval(world.files(APPROVAL_REF)["approval.json"])


def deployed_approval(world: World) -> Approval:
    return read_approval(world.deployed()["approval.json"])


def read_approval(blob: bytes) -> Approval:
    """Decode an approval without verifying it."""
    return from_payload(Approval, read_unverified(blob, DocumentKind.APPROVAL).payload)


def create_approved_world(folder: Path) -> World:
    """Deploy a new mesh, switch it to operator approval, and approve and deploy it again."""
    world = World.begin(folder)
    world.deploy()
    appoint_approvers(world)
    approve(world, ADA, BOB)
    assert world.deploy().seq == 2
    return world


def update_digests(files: dict[str, bytes]) -> dict[str, str]:
    """Update the digests above athens' declaration in `files`, and return the shard digests."""
    slice_ = json.loads(files["nodes/athens/slice.json"])
    slice_["declaration_sha256"] = canonical.digest(files["nodes/athens/declaration.json"])
    files["nodes/athens/slice.json"] = canonical.encode(slice_)
    shard = json.loads(files["shards/0.json"])
    shard["nodes"]["athens"] = canonical.digest(files["nodes/athens/slice.json"])
    files["shards/0.json"] = canonical.encode(shard)
    return {"0": canonical.digest(files["shards/0.json"])}


def push_web_name(world: World, name: str = "code.example.org") -> str:
    """Change gitea's public name on main, and return the commit."""
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], name)
    return world.commit_push(name)


def publish(world: World, files: Mapping[str, bytes]) -> None:
    """Write `files` to every deploy ref, bypassing the controller."""
    for ref in ("refs/heads/deploy", WHOLE_REF):
        world.send(ref, files)
    for ref, held in split_by_reader_ref(files).items():
        world.send(ref, held)
