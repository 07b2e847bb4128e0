"""A controller rejects a rolled-back origin unless it runs with `--restored`."""

from __future__ import annotations

import contextlib
import json
import shlex
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.core.model.codec import decode_document
from gitmesh.core.model.refusal import Code
from gitmesh.deploy import publish as publishing
from gitmesh.deploy.publish import split_by_reader_ref
from gitmesh.deploy.remote_state import RESTORE_GAP
from gitmesh.repo.git.transport import RepoError, rebuild
from gitmesh.trust import canonical
from gitmesh.trust.canonical import MAX_INTEGER
from gitmesh.trust.counters import Counters
from gitmesh.trust.document_bytes import payload_of, read_signed, sign_document
from gitmesh.trust.documents import FRESH_REF, WHOLE_REF, Approval, Deploy, DeployerRole, Role
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SigningKey, read_key
from gitmesh.trust.sshsig import verifying_keys
from tests.host.settled_mesh import copy_of
from tests.trust.roots import sign_root
from tests.world import DAY, NODES, World, git

pytestmark = pytest.mark.integration

BRANCH = "refs/heads/deploy"


@pytest.fixture(scope="module")
def deployed(tmp_path_factory: pytest.TempPathFactory) -> World:
    world = World.begin(tmp_path_factory.mktemp("deployed"))
    world.deploy()
    return world


@pytest.fixture
def world(deployed: World, tmp_path: Path) -> World:
    """A mesh that was deployed once."""
    return copy_of(deployed, tmp_path)


def snapshot_refs(world: World) -> dict[str, dict[str, bytes]]:
    """Return the files of every ref that the controller writes."""
    refs = [BRANCH, *(ref for ref in world.refs("refs/gitmesh") if "/sealed/" not in ref)]
    return {ref: world.files(ref) for ref in refs}


def restore_refs(world: World, refs: Mapping[str, Mapping[str, bytes]]) -> None:
    for ref, files in refs.items():
        world.send(ref, files)


def current_seq(world: World, kind: DocumentKind) -> int:
    seq = read_unverified(world.deployed()[f"{kind}.json"], kind).payload["seq"]
    assert isinstance(seq, int)
    return seq


@pytest.mark.rule("F3", "S1")
def test_row_01_a_controller_does_not_build_upon_an_older_deploy(world: World) -> None:
    older = snapshot_refs(world)
    assert world.deploy(world.pass_time(DAY)).seq == 2
    restore_refs(world, older)
    before = world.refs()
    for _ in range(2):
        with pytest.raises(VerificationError) as refused:
            world.deploy(world.pass_time(DAY))
        assert refused.value.why is VerificationReason.ROLLBACK
    assert world.refs() == before


@pytest.mark.rule("F3", "S10")
def test_row_10_different_deploy_with_the_same_number_is_rejected(world: World) -> None:
    older, other = snapshot_refs(world), world.folder / "other.git"
    world.deploy(world.pass_time(DAY), other)
    theirs = snapshot_refs(world)
    restore_refs(world, older)
    assert world.deploy(world.pass_time(5)).seq == 2
    restore_refs(world, theirs)
    with pytest.raises(VerificationError) as refused:
        world.deploy()
    assert refused.value.why is VerificationReason.EQUIVOCATION


@pytest.mark.rule("F3", "G1")
def test_deleting_all_deploy_refs_is_a_rollback(world: World) -> None:
    for ref in (BRANCH, *world.refs("refs/gitmesh")):
        world.send(ref, None)
    with pytest.raises(VerificationError) as refused:
        world.deploy()
    assert refused.value.why is VerificationReason.ROLLBACK
    assert set(world.refs()) == {"refs/heads/main"}


@pytest.mark.rule("F3")
def test_deploys_of_other_controllers_are_remembered(world: World) -> None:
    older = snapshot_refs(world)
    world.deploy(world.pass_time(DAY), world.folder / "other.git")
    assert world.deploy().pushed == ()
    restore_refs(world, older)
    with pytest.raises(VerificationError):
        world.deploy()


@pytest.mark.rule("F3")
def test_counters_survive_a_cache_rebuild(world: World) -> None:
    older = snapshot_refs(world)
    world.deploy(world.pass_time(DAY))
    rebuild(world.folder / "controller.git")
    restore_refs(world, older)
    with pytest.raises(VerificationError):
        world.deploy()


@pytest.mark.rule("F3", "S34")
def test_row_34_unpushed_deploy_does_not_advance_the_counters(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def killed(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patched:
        patched.setattr(publishing, "push", killed)
        with pytest.raises(KeyboardInterrupt):
            world.deploy(world.pass_time(DAY))
    assert world.deploy(world.pass_time(5)).seq == 2, "under the number that nobody was shown"


@pytest.mark.rule("F3", "G1")
@pytest.mark.parametrize("kept", [True, False], ids=["a-backup", "nothing"])
def test_restored_origin_regains_later_deploys(world: World, kept: bool) -> None:
    older = snapshot_refs(world)
    for name in ("code", "forge"):
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], f"{name}.example.org")
        world.commit_push()
        world.deploy(world.pass_time(DAY))
    newest = snapshot_refs(world)
    restore_refs(world, older if kept else dict.fromkeys(older))
    restored = replace(world.controller(), restored=True)
    result = restored.deploy()
    assert result.seq == 3 and "refs/gitmesh/node/athens" in result.pushed
    assert snapshot_refs(world) == newest
    assert {each.seq for each in world.round().values()} == {3}
    assert restored.deploy().seq == 3 + 1 + RESTORE_GAP, "asked for where nothing is missing"


@pytest.mark.rule("F3", "G5")
def test_missing_source_commit_is_reported_with_a_fix(world: World) -> None:
    older, main = snapshot_refs(world), git(world.bare, "rev-parse", "main").strip()
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    newest = world.commit_push()
    world.deploy(world.pass_time(DAY))
    restore_refs(world, older)
    git(world.bare, "update-ref", "refs/heads/main", main)
    restored = replace(world.controller(), restored=True)
    with pytest.raises(RepoError, match=f"missing commit {newest[:12]}, the source of deploy 2") as lacks:
        restored.deploy()
    subprocess.run(shlex.split(lacks.value.command), check=True, capture_output=True)
    assert git(world.bare, "rev-parse", "main").strip() == newest
    assert restored.deploy().seq == 2


@pytest.mark.rule("F3")
def test_restored_deploy_skips_sequence_numbers(world: World) -> None:
    older = snapshot_refs(world)
    for _ in range(3):
        world.deploy(world.pass_time(DAY))
    assert {each.seq for each in world.round().values()} == {4}
    restore_refs(world, older)
    rebuild(world.folder / "controller.git")
    restored = replace(world.controller(), restored=True)
    assert restored.deploy().seq == 5 + RESTORE_GAP
    assert (current_seq(world, DocumentKind.APPROVAL), current_seq(world, DocumentKind.DEPLOY)) == (
        5 + RESTORE_GAP,
        5 + RESTORE_GAP,
    )
    assert {world.pull(node).stale for node in NODES} == {""}
    assert world.deploy(world.pass_time(DAY)).seq == 6 + RESTORE_GAP


@pytest.mark.rule("F3")
def test_stateless_controller_skips_numbers_after_a_restore(world: World) -> None:
    older = snapshot_refs(world)
    for name in ("code", "cgit", "forge"):
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], f"{name}.example.org")
        world.commit_push()
        world.deploy()
    world.round()
    git(world.mesh, "revert", "--no-edit", "HEAD~3..HEAD")
    world.commit_push()
    restore_refs(world, older)
    another = world.controller(cache=world.folder / "another.git")
    assert replace(another, restored=True).deploy().seq == 2 + RESTORE_GAP
    assert {world.pull(node).stale for node in NODES} == {""}


def test_damaged_counters_file_is_reported(world: World) -> None:
    file = world.folder / "controller.counters.json"
    for damage in (b"{", b"[]", b'{"v":1}'):
        file.write_bytes(damage)
        with pytest.raises(RepoError) as failed:
            world.deploy()
        assert str(file) in failed.value.message and failed.value.command == f"rm {file}"


class Killed(BaseException):
    """A simulated power failure."""


@pytest.mark.rule("S41")
def test_row_41_counters_never_decrease_after_a_crash(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    file, left = world.folder / "controller.counters.json", [0]

    def fault(operation: str, path: str) -> None:
        left[0] -= (str(file.parent) in path and "counters" in path) or operation == "fsyncdir"
        if left[0] == 0:
            raise Killed

    seen = 1
    for number in range(1, 50):
        left[0] = number
        with monkeypatch.context() as patched:
            patched.setattr(fsops, "fault", fault)
            with contextlib.suppress(Killed):
                world.deploy(world.pass_time(DAY))
        now = decode_document(Counters, json.loads(file.read_bytes()), "counters", strict=True).deploy.seq
        assert now >= seen
        seen = now
        if left[0] > 0:
            break
    assert 2 < number < 49, "each write was killed once"
    assert world.deploy(world.pass_time(DAY)).seq > seen


def exhaust_sequence_numbers(world: World) -> None:
    """Use the controller key to make every node accept the largest sequence number."""
    stolen, root = world.controller().key, world.trusted_root()
    files, keys = world.deployed(), verifying_keys([stolen.public_text])
    approval, _ = read_signed(Approval, files["approval.json"], root.mesh, keys=keys)
    deploy, _ = read_signed(Deploy, files["deploy.json"], root.mesh, keys=keys)
    approval = replace(approval, seq=MAX_INTEGER)
    digest = canonical.digest(canonical.encode(payload_of(approval)))
    deploy = replace(deploy, seq=MAX_INTEGER, approval_seq=MAX_INTEGER, approval_sha256=digest)
    files |= {
        "approval.json": sign_document(approval, [stolen]),
        "deploy.json": sign_document(deploy, [stolen]),
    }
    for ref in (BRANCH, WHOLE_REF):
        world.send(ref, files)
    world.send(FRESH_REF, split_by_reader_ref(files)[FRESH_REF])
    assert {each.seq for each in world.round().values()} == {MAX_INTEGER}


@pytest.mark.rule("F1", "S8")
def test_row_08_replacing_the_controller_key_resets_the_sequence(world: World) -> None:
    exhaust_sequence_numbers(world)
    with pytest.raises(RepoError, match="exhausted the sequence numbers") as failed:
        world.deploy(world.pass_time(DAY))
    assert failed.value.command == "gitmesh trust deployer --set KEY --key FILE"
    new, root = SigningKey.generate(), world.trusted_root()
    held = Role((new.public_text,), 1)
    roles = replace(root.roles, approver=held, deployer=DeployerRole(held.keys))
    key = read_key(world.root("delphi") / ROOT_KEY, SigningKey)
    second = sign_root(replace(root, version=2, issued=world.now, roles=roles), [key])
    (world.mesh / "trust/2.root.json").write_bytes(second)
    world.commit_push()
    controller = replace(world.controller(), key=new)
    assert controller.deploy().seq == 1
    assert {(each.seq, each.stale) for each in world.round().values()} == {(1, "")}
    assert replace(controller, now=world.pass_time(DAY)).deploy().seq == 2


@pytest.mark.rule("G5")
@pytest.mark.parametrize("broken", ["taken away", "edited"])
def test_broken_root_is_refused_but_the_deploy_is_renewed(world: World, broken: str) -> None:
    path = world.mesh / "trust/1.root.json"
    path.unlink() if broken == "taken away" else path.write_bytes(path.read_bytes()[:-40])
    world.commit_push("a bad merge")
    before = world.deployed()
    result = world.deploy(world.pass_time(DAY))
    assert result.seq == 2 and Code.ROOT_BAD in {each.code for each in result.refusals}
    now = world.deployed()
    assert {path for path in now | before if now.get(path) != before.get(path)} == {
        "approval.json",
        "deploy.json",
    }
    assert {each.stale for each in world.round().values()} == {""}


@pytest.mark.rule("G5")
@pytest.mark.parametrize("kept", [True, False])
def test_reverted_root_is_refused_but_the_deploy_is_renewed(world: World, kept: bool) -> None:
    """This includes stateless controllers, such as hosted runners."""
    root, key = world.trusted_root(), read_key(world.root("delphi") / ROOT_KEY, SigningKey)
    second = sign_root(replace(root, version=2, issued=world.now), [key])
    (world.mesh / "trust/2.root.json").write_bytes(second)
    world.commit_push("another root")
    world.deploy()
    git(world.mesh, "revert", "--no-edit", "HEAD")
    world.commit_push()
    result = world.deploy(world.pass_time(DAY), None if kept else world.folder / "runner.git")
    assert (result.seq, [each.subject for each in result.refusals]) == (3, ["trust/2.root.json"])
    assert "trust/2.root.json" in world.deployed()
    assert {each.stale for each in world.round().values()} == {""}
