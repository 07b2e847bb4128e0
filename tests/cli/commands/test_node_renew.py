"""`gitmesh enrol --renew` rotates a node's keys without leaving it keyless (C3)."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import Result

from gitmesh import fsops
from gitmesh.host.node.own_keys import NEXT, OwnKeyPairs
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.keys import SealingKey, SigningKey, read_key
from tests.cli.mesh_setup import file_contents, file_modes, gitmesh
from tests.world import DATABASE, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

KEYS = "etc/gitmesh/keys"


@pytest.fixture
def world(tmp_path: Path) -> World:
    """The small mesh, deployed and pulled, where athens has every secret it asks for."""
    made = World.begin(tmp_path)
    made.deploy()
    made.round()
    made.confirm("sparta", {DATABASE: 1})
    settle(made)
    return made


def settle(world: World) -> None:
    world.deploy()
    for _ in range(3):
        world.round()


def renew(world: World, node: str = "athens") -> Result:
    return gitmesh("enrol", "--renew", "--root", world.root(node))


def accept(world: World, renewed: Result, node: str = "athens") -> Result:
    shown = re.search(r"(?:[a-z]{5}-){4}[a-z]{5}", renewed.output)
    assert shown is not None, renewed.output
    return gitmesh("node", "accept", node, "--repo", world.mesh, "--fingerprint", shown[0])


def active_public_keys(world: World, node: str = "athens") -> tuple[str, str]:
    root = world.root(node)
    sign = read_key(root / KEYS / "sign", SigningKey)
    return sign.public_text, read_key(root / KEYS / "seal", SealingKey).public_text


def secrets(world: World) -> dict[str, bytes]:
    found = world.root("athens") / "run/gitmesh/secrets"
    return {str(each.relative_to(found)): each.read_bytes() for each in found.rglob("*") if each.is_file()}


@pytest.mark.rule("C3", "C2", "S55")
def test_new_keys_activate_after_secrets_are_resealed(world: World) -> None:
    before, values = active_public_keys(world), secrets(world)
    assert values
    renewed = renew(world)
    assert renewed.exit_code == 0, renewed.output
    assert active_public_keys(world) == before, "nothing counts before it is approved"
    root = world.root("athens")
    assert {file_modes(root)[f"{NEXT}/{name}"] for name in ("sign", "seal")} == {0o600}
    assert file_modes(root)[NEXT] == 0o700
    assert world.pull("athens").stale == ""
    accepted = accept(world, renewed)
    assert accepted.exit_code == 0, accepted.output
    assert "epoch 2" in accepted.output
    world.commit_push()
    world.deploy()
    # Athens pulls before the vault reseals, so it still needs the old key.
    pulled = world.pull("athens")
    assert (pulled.stale, pulled.failed, active_public_keys(world)) == ("", [], before)
    assert secrets(world) == values, "what runs keeps what it has"
    world.pull("delphi")
    pulled = world.pull("athens")
    assert "switched to the node keys of epoch 2" in pulled.new
    assert (pulled.stale, pulled.failed, secrets(world)) == ("", [], values)
    slice_ = read_slice(world.deployed()["nodes/athens/slice.json"])
    assert (slice_.epoch, active_public_keys(world)) == (2, (slice_.sign, slice_.seal))
    assert before != active_public_keys(world)
    assert not (root / NEXT).exists(), "and of the keys before nothing is left"
    assert world.pull("athens").new == []
    world.pull("delphi")
    assert not [each for each in world.pull("delphi").remarks if "athens" in each], "its words count on"


@pytest.mark.rule("C7", "F4")
def test_renewal_must_be_signed_by_previous_keys(world: World) -> None:
    """Keys generated and signed by another machine are not a valid renewal."""
    for name in ("sign", "seal"):
        blob = (world.root("sparta") / KEYS / name).read_bytes()
        fsops.write(world.root("athens") / KEYS / name, blob, 0o600)
    done = renew(world)
    assert (done.exit_code, "approved keys differ" in done.output) == (1, True)
    renewed = renew(world, "sparta")
    stolen = world.files("refs/gitmesh/enrol/sparta")
    world.send("refs/gitmesh/enrol/athens", stolen)
    before = (world.mesh / "nodes/athens.yaml").read_text()
    done = accept(world, renewed)
    assert (done.exit_code, "failed verification" in done.output) == (3, True)
    assert (world.mesh / "nodes/athens.yaml").read_text() == before


@pytest.mark.rule("C3")
def test_renew_is_idempotent(world: World) -> None:
    renew(world)
    before = file_contents(world.root("athens") / KEYS)
    assert renew(world).exit_code == 0
    assert file_contents(world.root("athens") / KEYS) == before
    accepted = accept(world, renew(world))
    world.commit_push()
    world.deploy()
    world.pull("athens")
    done = renew(world)
    assert accepted.exit_code == 0
    assert (done.exit_code, done.output.endswith("  try: gitmesh pull\n")) == (1, True)


class Killed(BaseException):
    """A simulated crash."""


@pytest.mark.rule("S41", "E2")
def test_row_41_crash_during_key_switch_loses_no_keys(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Crash before each file operation in turn. The next pull must find working keys."""
    values = secrets(world)
    accept(world, renew(world))
    world.commit_push()
    world.deploy()
    world.pull("delphi")
    root = world.root("athens")
    pair = OwnKeyPairs.read(root).for_slice(world.files("refs/gitmesh/node/athens")["slice.json"])
    kills = 0
    while True:
        with monkeypatch.context() as patch:
            patch.setattr(fsops, "fault", kill_at(kills))
            try:
                OwnKeyPairs.read(root).promote(pair)
                break
            except Killed:
                kills += 1
        found = OwnKeyPairs.read(root).for_slice(world.files("refs/gitmesh/node/athens")["slice.json"])
        assert found.public == pair.public
    assert kills > 10
    assert (active_public_keys(world), (root / NEXT).exists()) == (
        (pair.public.sign, pair.public.seal),
        False,
    )
    assert (world.pull("athens").failed, secrets(world)) == ([], values)


def kill_at(number: int) -> Callable[[str, str], None]:
    """Return a fault hook that raises `Killed` before operation `number`."""
    seen = iter(range(number + 1))

    def fault(operation: str, path: str) -> None:
        if next(seen, None) == number:
            raise Killed

    return fault


def test_renew_refuses_unenrolled_or_other_node(world: World, tmp_path: Path) -> None:
    done = gitmesh("enrol", "--renew", "--root", tmp_path / "nowhere")
    assert (done.exit_code, done.output.endswith("  try: gitmesh node add NODE\n")) == (1, True)
    done = gitmesh("enrol", "sparta", "--renew", "--root", world.root("athens"))
    assert (done.exit_code, "this machine is enrolled as `athens`" in done.output) == (2, True)
    assert gitmesh("enrol", "--origin", "/x", "--root-sha256", "0" * 64).exit_code == 2
