"""Operator approval limits a stolen controller key, and survives a restore of origin."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.deploy.pending import APPROVAL_REF
from gitmesh.deploy.publish import split_by_reader_ref
from gitmesh.deploy.remote_state import RESTORE_GAP, Origin
from gitmesh.repo.git.transport import rebuild
from gitmesh.trust import canonical
from gitmesh.trust.document_bytes import payload_of, sign_document
from gitmesh.trust.documents import WHOLE_REF, Deploy, DeployerRole
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationReason
from gitmesh.trust.keys import SigningKey, read_key
from tests.deploy.operators import (
    ADA,
    BOB,
    EVE,
    always_confirm,
    approve,
    deployed_approval,
    operator,
    pending_approval,
    publish,
    push_web_name,
    read_approval,
    update_digests,
)
from tests.trust.roots import sign_root
from tests.world import DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

BRANCH = "refs/heads/deploy"


Forge = Callable[[World], dict[str, bytes]]


def with_own_approval(world: World) -> dict[str, bytes]:
    """Forge a declaration and approve it with the controller key."""
    files = world.deployed()
    declaration = json.loads(files["nodes/athens/declaration.json"])
    declaration["assignments"] = {}
    files["nodes/athens/declaration.json"] = canonical.encode(declaration)
    shards = update_digests(files)
    forged = replace(deployed_approval(world), seq=deployed_approval(world).seq + 1, shards=shards)
    return {**files, "approval.json": sign_document(forged, [world.controller().key])}


def with_another_declaration(world: World) -> dict[str, bytes]:
    """Replace a declaration but keep the operators' approval."""
    return {**world.deployed(), "nodes/athens/declaration.json": b"{}"}


def with_half_the_signatures(world: World) -> dict[str, bytes]:
    """Return a deploy whose approval has one of two required signatures."""
    push_web_name(world)
    approve(world, ADA)
    return {**world.deployed(), "approval.json": world.files(APPROVAL_REF)["approval.json"]}


def with_an_older_approval(world: World) -> dict[str, bytes]:
    """Publish a newer approval, and return the files of the previous one."""
    older = world.deployed()
    push_web_name(world)
    approve(world, ADA, BOB)
    world.deploy()
    world.round()
    return older


@pytest.mark.rule("F1", "F3", "S11", "S9")
@pytest.mark.parametrize(
    ("forge", "why"),
    [
        (with_own_approval, VerificationReason.SIGNATURE),
        (with_another_declaration, VerificationReason.DIGEST),
        (with_half_the_signatures, VerificationReason.THRESHOLD),
        (with_an_older_approval, VerificationReason.ROLLBACK),
    ],
)
def test_row_11_stolen_controller_key_cannot_change_services(
    world: World, forge: Forge, why: VerificationReason
) -> None:
    world.round()
    key = world.controller().key
    files = forge(world)
    runs = {
        each: each.read_bytes()
        for each in world.root("athens").rglob("var/lib/gitmesh/files/**/*")
        if each.is_file()
    }
    approval = read_approval(files["approval.json"])
    number = read_unverified(world.deployed()["deploy.json"], DocumentKind.DEPLOY).payload["seq"]
    deploy = Deploy(
        mesh=approval.mesh,
        issued=world.now,
        seq=number + 1,
        prev="",
        root_version=2,
        approval_seq=approval.seq,
        approval_sha256=canonical.digest(canonical.encode(payload_of(approval))),
        expires=world.now + DAY,
    )
    publish(world, {**files, "deploy.json": sign_document(deploy, [key])})
    pulled = world.pull("athens")
    assert f"({why})" in pulled.stale, pulled.stale
    assert runs == {each: each.read_bytes() for each in runs}


@pytest.mark.rule("F1", "S9")
@pytest.mark.parametrize(
    "old", ["deploy.json", "approval.json", "slice.json", "declaration.json", "shard.json"]
)
def test_row_09_old_file_among_new_ones_is_rejected(world: World, old: str) -> None:
    world.round()
    refs = ("refs/gitmesh/fresh", "refs/gitmesh/shard/0", "refs/gitmesh/node/athens")
    before = {ref: world.files(ref) for ref in refs}
    push_web_name(world)
    approve(world, ADA, BOB)
    world.deploy()
    for ref in refs:
        now = world.files(ref)
        if old in now:
            assert now[old] != before[ref][old]
            world.send(ref, {**now, old: before[ref][old]})
    pulled = world.pull("athens")
    assert f"({VerificationReason.DIGEST})" in pulled.stale, pulled.stale
    assert world.deploy().pushed, "the next deploy mends it"
    assert world.pull("athens").stale == ""


@pytest.mark.rule("F3")
def test_approval_after_a_restore_uses_an_unseen_number(world: World) -> None:
    older = {ref: world.files(ref) for ref in (APPROVAL_REF, *deployed_refs(world))}
    push_web_name(world)
    approve(world, ADA, BOB)
    world.deploy()
    world.round()
    approve(world, EVE, BOB, renew=True)
    world.deploy()
    world.round()
    for ref, files in older.items():
        world.send(ref, files)
    rebuild(world.folder / "controller.git")
    held = replace(world.controller(), restored=True).deploy()
    assert held.seq == 5 + RESTORE_GAP
    assert held.held is not None and held.held.command == "gitmesh approve --restored --key FILE"
    assert f"({VerificationReason.ROLLBACK})" in world.pull("athens").stale, "an approval that it has passed"
    restored = [replace(operator(world, each), origin=restored_origin(world, each)) for each in (BOB, EVE)]
    signatures = [each.approve(always_confirm) for each in restored]
    assert signatures[-1][-1].complete
    assert pending_approval(world).seq > 4, "four was seen by nodes, and not where it is signed"
    assert world.deploy().seq == 6 + RESTORE_GAP
    assert {each.stale for each in world.round().values()} == {""}


@pytest.mark.rule("F1", "S8")
def test_replacing_the_controller_key_voids_a_pending_renewal(world: World) -> None:
    approve(world, ADA, BOB, renew=True)
    new, root = SigningKey.generate(), world.trusted_root()
    roles = replace(root.roles, deployer=DeployerRole((new.public_text,)))
    following = replace(root, version=root.version + 1, issued=world.now, roles=roles)
    signed_root = sign_root(following, [read_key(world.root("delphi") / ROOT_KEY, SigningKey)])
    world.write(f"trust/{following.version}.root.json", signed_root.decode())
    world.commit_push("another controller")
    controller = replace(world.controller(), key=new)
    assert controller.deploy().pushed == (), "no node would take it"
    approve(world, ADA, BOB)
    assert controller.deploy().held is None
    assert {each.stale for each in world.round().values()} == {""}


def deployed_refs(world: World) -> list[str]:
    """Return every ref that a deploy writes."""
    return [BRANCH, WHOLE_REF, *split_by_reader_ref(world.deployed())]


def restored_origin(world: World, key: SigningKey) -> Origin:
    """Return the operator's view of origin with `--restored`."""
    return replace(operator(world, key).origin, restored=True)
