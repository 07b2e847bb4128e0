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
from gitmesh.deploy.publish import small_refs
from gitmesh.deploy.remote_state import SKIPPED
from gitmesh.repo.git.transport import RepoError, rebuild
from gitmesh.trust import canonical
from gitmesh.trust.canonical import LARGEST
from gitmesh.trust.counters import Counters
from gitmesh.trust.document_bytes import payload_of, read_signed, sign_document
from gitmesh.trust.documents import FRESH_REF, WHOLE_REF, Approval, Deploy, DeployerRole, Role
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SigningKey, read_key
from gitmesh.trust.sshsig import verifying_keys
from tests.host.settled import copy_of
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


def everything(world: World) -> dict[str, dict[str, bytes]]:
    """Return the files of every ref that the controller writes."""
    refs = [BRANCH, *(ref for ref in world.refs("refs/gitmesh") if "/sealed/" not in ref)]
    return {ref: world.files(ref) for ref in refs}


def put_back(world: World, refs: Mapping[str, Mapping[str, bytes]]) -> None:
    for ref, files in refs.items():
        world.send(ref, files)


def number(world: World, kind: DocumentKind) -> int:
    seq = read_unverified(world.deployed()[f"{kind}.json"], kind).payload["seq"]
    assert isinstance(seq, int)
    return seq


@pytest.mark.rule("F3", "S1")
def test_row_01_a_controller_does_not_build_upon_an_older_deploy(world: World) -> None:
    older = everything(world)
    assert world.deploy(world.pass_time(DAY)).seq == 2
    put_back(world, older)
    before = world.refs()
    for _ in range(2):
        with pytest.raises(VerificationError) as refused:
            world.deploy(world.pass_time(DAY))
        assert refused.value.why is VerificationReason.ROLLBACK
    assert world.refs() == before


@pytest.mark.rule("F3", "S10")
def test_row_10_nor_upon_another_deploy_of_the_same_number(world: World) -> None:
    older, other = everything(world), world.folder / "other.git"
    world.deploy(world.pass_time(DAY), other)
    theirs = everything(world)
    put_back(world, older)
    assert world.deploy(world.pass_time(5)).seq == 2
    put_back(world, theirs)
    with pytest.raises(VerificationError) as refused:
        world.deploy()
    assert refused.value.why is VerificationReason.EQUIVOCATION


@pytest.mark.rule("F3", "G1")
def test_where_everything_is_gone_nothing_begins_anew(world: World) -> None:
    for ref in (BRANCH, *world.refs("refs/gitmesh")):
        world.send(ref, None)
    with pytest.raises(VerificationError) as refused:
        world.deploy()
    assert refused.value.why is VerificationReason.ROLLBACK
    assert set(world.refs()) == {"refs/heads/main"}


@pytest.mark.rule("F3")
def test_what_another_controller_published_was_seen_too(world: World) -> None:
    older = everything(world)
    world.deploy(world.pass_time(DAY), world.folder / "other.git")
    assert world.deploy().pushed == ()
    put_back(world, older)
    with pytest.raises(VerificationError):
        world.deploy()


@pytest.mark.rule("F3")
def test_a_cache_that_is_made_anew_forgets_nothing(world: World) -> None:
    older = everything(world)
    world.deploy(world.pass_time(DAY))
    rebuild(world.folder / "controller.git")
    put_back(world, older)
    with pytest.raises(VerificationError):
        world.deploy()


@pytest.mark.rule("F3", "S34")
def test_row_34_a_deploy_that_was_never_pushed_was_never_seen(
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
def test_a_restored_origin_gets_back_what_was_published_since(world: World, kept: bool) -> None:
    older = everything(world)
    for name in ("code", "forge"):
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], f"{name}.example.org")
        world.commit_push()
        world.deploy(world.pass_time(DAY))
    newest = everything(world)
    put_back(world, older if kept else dict.fromkeys(older))
    restored = replace(world.controller(), restored=True)
    done = restored.deploy()
    assert done.seq == 3 and "refs/gitmesh/node/athens" in done.pushed
    assert everything(world) == newest
    assert {each.seq for each in world.round().values()} == {3}
    assert restored.deploy().seq == 3 + 1 + SKIPPED, "asked for where nothing is missing"


@pytest.mark.rule("F3", "G5")
def test_a_main_that_lacks_what_was_deployed_is_named_with_what_brings_it_back(world: World) -> None:
    older, main = everything(world), git(world.bare, "rev-parse", "main").strip()
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    newest = world.commit_push()
    world.deploy(world.pass_time(DAY))
    put_back(world, older)
    git(world.bare, "update-ref", "refs/heads/main", main)
    restored = replace(world.controller(), restored=True)
    with pytest.raises(RepoError, match=f"missing commit {newest[:12]}, the source of deploy 2") as lacks:
        restored.deploy()
    subprocess.run(shlex.split(lacks.value.command), check=True, capture_output=True)
    assert git(world.bare, "rev-parse", "main").strip() == newest
    assert restored.deploy().seq == 2


@pytest.mark.rule("F3")
def test_a_restored_origin_goes_on_under_numbers_that_no_node_has_seen(world: World) -> None:
    older = everything(world)
    for _ in range(3):
        world.deploy(world.pass_time(DAY))
    assert {each.seq for each in world.round().values()} == {4}
    put_back(world, older)
    rebuild(world.folder / "controller.git")
    restored = replace(world.controller(), restored=True)
    assert restored.deploy().seq == 5 + SKIPPED
    assert (number(world, DocumentKind.APPROVAL), number(world, DocumentKind.DEPLOY)) == (
        5 + SKIPPED,
        5 + SKIPPED,
    )
    assert {world.pull(node).stale for node in NODES} == {""}
    assert world.deploy(world.pass_time(DAY)).seq == 6 + SKIPPED


@pytest.mark.rule("F3")
def test_so_does_one_whose_controller_keeps_nothing(world: World) -> None:
    older = everything(world)
    for name in ("code", "cgit", "forge"):
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], f"{name}.example.org")
        world.commit_push()
        world.deploy()
    world.round()
    git(world.mesh, "revert", "--no-edit", "HEAD~3..HEAD")
    world.commit_push()
    put_back(world, older)
    another = world.controller(cache=world.folder / "another.git")
    assert replace(another, restored=True).deploy().seq == 2 + SKIPPED
    assert {world.pull(node).stale for node in NODES} == {""}


def test_counters_that_are_damaged_are_named(world: World) -> None:
    file = world.folder / "controller.counters.json"
    for damage in (b"{", b"[]", b'{"v":1}'):
        file.write_bytes(damage)
        with pytest.raises(RepoError) as failed:
            world.deploy()
        assert str(file) in failed.value.message and failed.value.command == f"rm {file}"


class Killed(BaseException):
    """A simulated power failure."""


@pytest.mark.rule("S41")
def test_row_41_killed_at_any_write_of_what_was_seen_it_is_newer_or_as_it_was(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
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


def run_up(world: World) -> None:
    """Use the controller key to make every node accept the largest sequence number."""
    stolen, root = world.controller().key, world.trusted_root()
    files, keys = world.deployed(), verifying_keys([stolen.public_text])
    approval, _ = read_signed(Approval, files["approval.json"], root.mesh, keys)
    deploy, _ = read_signed(Deploy, files["deploy.json"], root.mesh, keys)
    approval = replace(approval, seq=LARGEST)
    digest = canonical.digest(canonical.encode(payload_of(approval)))
    deploy = replace(deploy, seq=LARGEST, approval_seq=LARGEST, approval_sha256=digest)
    files |= {
        "approval.json": sign_document(approval, [stolen]),
        "deploy.json": sign_document(deploy, [stolen]),
    }
    for ref in (BRANCH, WHOLE_REF):
        world.send(ref, files)
    world.send(FRESH_REF, small_refs(files)[FRESH_REF])
    assert {each.seq for each in world.round().values()} == {LARGEST}


@pytest.mark.rule("F1", "S8")
def test_row_08_a_merge_begins_its_numbers_anew_under_a_root_without_the_stolen_key(world: World) -> None:
    run_up(world)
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
def test_a_merge_that_breaks_a_root_renews_what_stands_and_is_refused(world: World, broken: str) -> None:
    path = world.mesh / "trust/1.root.json"
    path.unlink() if broken == "taken away" else path.write_bytes(path.read_bytes()[:-40])
    world.commit_push("a bad merge")
    before = world.deployed()
    done = world.deploy(world.pass_time(DAY))
    assert done.seq == 2 and Code.ROOT_BAD in {each.code for each in done.refusals}
    now = world.deployed()
    assert {path for path in now | before if now.get(path) != before.get(path)} == {
        "approval.json",
        "deploy.json",
    }
    assert {each.stale for each in world.round().values()} == {""}


@pytest.mark.rule("G5")
@pytest.mark.parametrize("kept", [True, False])
def test_so_does_a_revert_of_the_newest_root(world: World, kept: bool) -> None:
    """This includes stateless controllers, such as hosted runners."""
    root, key = world.trusted_root(), read_key(world.root("delphi") / ROOT_KEY, SigningKey)
    second = sign_root(replace(root, version=2, issued=world.now), [key])
    (world.mesh / "trust/2.root.json").write_bytes(second)
    world.commit_push("another root")
    world.deploy()
    git(world.mesh, "revert", "--no-edit", "HEAD")
    world.commit_push()
    done = world.deploy(world.pass_time(DAY), None if kept else world.folder / "runner.git")
    assert (done.seq, [each.subject for each in done.refusals]) == (3, ["trust/2.root.json"])
    assert "trust/2.root.json" in world.deployed()
    assert {each.stale for each in world.round().values()} == {""}
