"""A git host that replaces the whole chain of trust roots is detected."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh.cli.main import cli
from gitmesh.trust.documents import DeployerRole, Role, Root
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SigningKey
from tests.deploy.operators import ADA, BOB, EVE, always_confirm, create_approved_world, operator
from tests.host.settled_mesh import copy_of
from tests.trust.roots import sign_root
from tests.world import DAY, World

pytestmark = pytest.mark.integration

HOST = SigningKey(bytes([66]) * 32)


@pytest.fixture(scope="module")
def approved(tmp_path_factory: pytest.TempPathFactory) -> World:
    return create_approved_world(tmp_path_factory.mktemp("approved"))


@pytest.fixture
def world(approved: World, tmp_path: Path) -> World:
    return copy_of(approved, tmp_path)


def forge(world: World) -> None:
    """Push two roots signed by the git host. The second also lists the operators."""
    root = world.trusted_root()
    own = Role((HOST.public_text,), 1)
    roles = replace(root.roles, root=own, approver=own, deployer=DeployerRole((HOST.public_text,)))
    people = tuple(each.public_text for each in (ADA, BOB, EVE))
    for version, approver in ((1, own), (2, Role((*people, HOST.public_text), 1))):
        forged: Root = replace(root, version=version, roles=replace(roles, approver=approver))
        (world.mesh / f"trust/{version}.root.json").write_bytes(sign_root(forged, [HOST]))
    world.commit_push("nothing to see here")


@pytest.mark.rule("F1", "F3")
def test_operator_rejects_a_replaced_root_chain(world: World) -> None:
    forge(world)
    for key in (ADA, BOB):
        with pytest.raises(VerificationError) as caught:
            operator(world, key).approve(always_confirm)
        assert caught.value.why is VerificationReason.ROOT and "seen earlier" in caught.value.message


@pytest.mark.rule("F1")
def test_controller_rejects_a_replaced_root_chain(world: World) -> None:
    before = world.deployed()
    forge(world)
    with pytest.raises(VerificationError) as caught:
        world.deploy(world.pass_time(DAY))
    assert caught.value.why is VerificationReason.ROOT
    assert world.deployed() == before


@pytest.mark.rule("F3")
@pytest.mark.parametrize("command", [["trust", "renew"], ["trust", "show"], ["hand", "--new", "token"]])
def test_clone_pins_the_first_root_it_reads(world: World, command: list[str]) -> None:
    def run(*arguments: str) -> tuple[int, str]:
        result = CliRunner().invoke(cli, [*arguments, "--repo", str(world.mesh)], input="GMCANARY value")
        return result.exit_code, result.output + result.stderr

    assert run("trust", "roots", "--threshold", "1")[0] == 0  # pins the root in this clone
    forge(world)
    code, output = run(*command)
    assert code == 1 and "differs from the one seen earlier" in output, output
    assert not (world.mesh / "handed/token.yaml").exists()
    assert not (world.mesh / "trust/next.root.json").exists()
