"""Write access to origin is not enough to replace previously seen trust roots."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from gitmesh.trust.anchor import Anchor, root_chain
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SigningKey
from tests.trust import world
from tests.trust.roots import sign_root
from tests.trust.world import CONTROLLER, NOW, STRANGER


def roots(versions: int, key: SigningKey = CONTROLLER, issued: int = NOW) -> dict[str, bytes]:
    """Return a chain of root files signed by `key`."""
    return {
        f"trust/{version}.root.json": sign_root(
            world.root(version=version, root_keys=(key,), approvers=(key,), deployer=key, issued=issued),
            [key],
        )
        for version in range(1, versions + 1)
    }


def failure_reason(call: Callable[..., object], *arguments: object, **more: object) -> VerificationReason:
    with pytest.raises(VerificationError) as caught:
        call(*arguments, **more)
    return caught.value.why


@pytest.fixture
def anchor(tmp_path: Path) -> Anchor:
    return Anchor(tmp_path / "gitmesh" / "origin.roots.json")


def test_a_chain_ends_before_the_first_gap() -> None:
    files = roots(4)
    assert [each.root.version for each in root_chain(files)] == [1, 2, 3, 4]
    del files["trust/3.root.json"]
    assert [each.root.version for each in root_chain(files)] == [1, 2]
    assert root_chain({}) == ()
    files["trust/2.root.json"] = roots(2, STRANGER)["trust/2.root.json"]
    assert failure_reason(root_chain, files) is VerificationReason.SIGNATURE


@pytest.mark.rule("F3")
def test_other_roots_of_the_same_mesh_are_refused(anchor: Anchor) -> None:
    own = root_chain(roots(2))
    anchor.pin_chain(own, restored=False)
    for _ in range(2):
        anchor.pin_chain(root_chain(roots(3)), restored=False)
    for other in (roots(3, STRANGER), roots(4, STRANGER), roots(3, issued=NOW + 1)):
        assert failure_reason(anchor.check, root_chain(other)) is VerificationReason.ROOT
        assert failure_reason(anchor.pin_chain, root_chain(other), restored=True) is VerificationReason.ROOT
    anchor.check(own)  # a clone may be behind


def test_shorter_chain_is_rollback_unless_restored(anchor: Anchor) -> None:
    anchor.pin_chain(root_chain(roots(3)), restored=False)
    assert (
        failure_reason(anchor.pin_chain, root_chain(roots(2)), restored=False) is VerificationReason.ROLLBACK
    )
    anchor.pin_chain(root_chain(roots(2)), restored=True)
    assert (
        failure_reason(anchor.pin_chain, root_chain(roots(2)), restored=False) is VerificationReason.ROLLBACK
    )  # nothing is forgotten


def test_clone_initially_pins_only_first_root(anchor: Anchor) -> None:
    anchor.pin_first(())
    assert not anchor.file.exists()
    anchor.pin_first(root_chain(roots(2)))
    third = roots(1) | {"trust/2.root.json": roots(2, issued=NOW + 1)["trust/2.root.json"]}
    anchor.pin_first(root_chain(third))  # the second one was never pushed
    assert failure_reason(anchor.pin_first, root_chain(roots(1, STRANGER))) is VerificationReason.ROOT


def test_damaged_anchor_file_is_rejected(anchor: Anchor) -> None:
    anchor.pin_chain(root_chain(roots(1)), restored=False)
    anchor.file.write_text("[")
    assert failure_reason(anchor.check, root_chain(roots(1))) is VerificationReason.MALFORMED
