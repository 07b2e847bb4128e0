"""Creating and pinning a trust root."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.trust import root as roots
from gitmesh.trust.documents import DeployerRole, Recovery, Role, Root
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.root import check_root, genesis_root, next_root, open_root, pinned_root
from tests.trust import world
from tests.trust.roots import sign_root
from tests.trust.world import CONTROLLER, MESH, NOW, STRANGER, signing


def test_genesis_root_defaults_to_approval_by_merge() -> None:
    root = world.root()
    assert root.version == 1
    assert root.expires == NOW + 5 * 365 * 86400
    assert (root.limits.approval_max_age, root.limits.deploy_max_age) == (90 * 86400, 14 * 86400)
    assert root.roles.approver.keys == root.roles.deployer.keys == (CONTROLLER.public_text,)
    blob = sign_root(root, [CONTROLLER])
    found = open_root(blob)
    assert found.root == root
    assert pinned_root(blob, found.digest) == found


def test_root_must_match_pinned_digest() -> None:
    digest = open_root(sign_root(world.root(), [CONTROLLER])).digest
    other = sign_root(world.root(issued=NOW + 1), [CONTROLLER])
    with pytest.raises(VerificationError) as caught:
        pinned_root(other, digest)
    assert caught.value.why is VerificationReason.DIGEST


def test_root_must_be_self_signed() -> None:
    with pytest.raises(VerificationError) as caught:
        open_root(sign_root(world.root(), [STRANGER]))
    assert caught.value.why is VerificationReason.SIGNATURE
    two = world.root(root_keys=[CONTROLLER, signing("second")], root_threshold=2)
    with pytest.raises(VerificationError) as caught:
        open_root(sign_root(two, [CONTROLLER]))
    assert caught.value.why is VerificationReason.THRESHOLD


def _with_roles(**changes: Any) -> Root:
    root = world.root()
    return replace(root, roles=replace(root.roles, **changes))


@pytest.mark.parametrize(
    "spoilt",
    [
        _with_roles(approver=Role((), 1)),
        _with_roles(approver=Role((CONTROLLER.public_text,), 2)),
        _with_roles(approver=Role((CONTROLLER.public_text,) * 2, 2)),
        _with_roles(approver=Role((CONTROLLER.public_text,) * 2, 1)),
        _with_roles(root=Role(tuple(signing(str(n)).public_text for n in range(33)), 1)),
        _with_roles(deployer=DeployerRole(())),
        _with_roles(approver=Role(("ed25519:AAAA",), 1)),
        _with_roles(approver=Role((CONTROLLER.public_text,), 0)),
    ],
)
def test_unsatisfiable_role_is_rejected(spoilt: Root) -> None:
    with pytest.raises(VerificationError) as caught:
        open_root(sign_root(spoilt, [CONTROLLER]))
    assert caught.value.why is VerificationReason.MALFORMED


def test_genesis_rejects_unsatisfiable_role() -> None:
    spoilt = _with_roles(approver=Role((), 1)).roles
    with pytest.raises(VerificationError):
        genesis_root(MESH, NOW, spoilt, [world.RECIPIENT])


def test_key_count_expiry_and_size_boundaries() -> None:
    keys = [signing(str(number)) for number in range(roots.MAX_ROLE_KEYS)]
    root = world.root(root_keys=keys, root_threshold=roots.MAX_ROLE_KEYS)
    assert open_root(sign_root(root, keys)).root == root
    check_root(root, root.expires - 1)
    with pytest.raises(VerificationError) as caught:
        check_root(root, root.expires)
    assert caught.value.why is VerificationReason.EXPIRED
    long = replace(root, recovery=Recovery(tuple(f"age1{'q' * 3000}{number:05}" for number in range(20))))
    with pytest.raises(VerificationError) as caught:
        open_root(sign_root(long, keys))
    assert caught.value.why is VerificationReason.MALFORMED and "65536" in caught.value.message


def test_successor_from_another_mesh_is_rejected() -> None:
    foreign = sign_root(world.root(version=2, mesh="0" * 32), [CONTROLLER])
    with pytest.raises(VerificationError) as caught:
        next_root(world.trusted(), foreign)
    assert caught.value.why is VerificationReason.MESH
