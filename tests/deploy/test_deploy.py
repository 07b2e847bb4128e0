"""`gitmesh deploy` against a real origin: publishing, renewals, tampering and races."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import jsonschema_rs
import pytest
from msgspec.structs import replace

from gitmesh.assets import asset
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Code
from gitmesh.deploy import publish as publishing
from gitmesh.deploy import run as running
from gitmesh.deploy.run import DEPLOY_LIFE, RENEW_AFTER, DeployResult
from gitmesh.repo.git import transport
from gitmesh.repo.git.transport import PushRaceError
from gitmesh.trust import canonical
from gitmesh.trust.counters import Counters
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import WHOLE_REF, shard_of
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.root import merge_approves, pinned_root
from gitmesh.trust.verify import Bundle, OwnKeys, verify
from tests.host.settled_mesh import copy_of
from tests.real import PROJECT
from tests.world import DAY, NODES, NOW, World, git

pytestmark = pytest.mark.integration

BRANCH = "refs/heads/deploy"
DEPLOY_SCRIPT = """\
from pathlib import Path
import sys
from tests.world import World
print(World(Path(sys.argv[1])).deploy().seq)
"""


@pytest.fixture(scope="module")
def begun(tmp_path_factory: pytest.TempPathFactory) -> World:
    return World.begin(tmp_path_factory.mktemp("begun"))


@pytest.fixture
def world(begun: World, tmp_path: Path) -> World:
    """A mesh that was never deployed."""
    return copy_of(begun, tmp_path)


def payload(blob: bytes, kind: DocumentKind) -> dict[str, Json]:
    return read_unverified(blob, kind).payload


def unsigned_content(files: Mapping[str, bytes]) -> dict[str, bytes]:
    return {path: blob for path, blob in files.items() if path not in ("approval.json", "deploy.json")}


def break_main(world: World) -> str:
    """Push a commit that does not resolve, because gitea has no public name."""
    world.write("assignments/athens/gitea.yaml", "pins: {database: postgres@sparta}\n")
    return world.commit_push("gitea without a name")


def fix_main(world: World) -> str:
    """Undo `break_main`."""
    content = "pins: {database: postgres@sparta}\nvalues: {web.name: git.example.org}\n"
    world.write("assignments/athens/gitea.yaml", content)
    return world.commit_push("gitea has its name again")


# --- Published files ---


@pytest.mark.rule("B22")
def test_deploy_is_reproducible_in_another_environment(world: World, tmp_path: Path) -> None:
    elsewhere = tmp_path / "elsewhere"
    for name in ("origin.git", "nodes"):
        shutil.copytree(tmp_path / name, elsewhere / name)
    world.deploy()
    surroundings = {**os.environ, "PYTHONHASHSEED": "4711", "TZ": "Asia/Tokyo", "LC_ALL": "C"}
    result = subprocess.run(
        [sys.executable, "-c", DEPLOY_SCRIPT, str(elsewhere)],
        cwd=PROJECT,
        env=surroundings,
        capture_output=True,
    )
    assert (result.returncode, result.stdout) == (0, b"1\n"), result.stderr.decode()
    other = World(elsewhere)
    assert other.deployed() == world.deployed()
    assert other.refs("refs/gitmesh") == world.refs("refs/gitmesh")


@pytest.mark.smoke
@pytest.mark.rule("F1")
def test_every_document_is_approved_by_its_digest(world: World) -> None:
    commit = world.commit_push()
    result = world.deploy()
    assert (result.seq, result.refusals, result.absent, result.commit) == (1, (), (), commit)
    files = world.deployed()
    approval = payload(files["approval.json"], DocumentKind.APPROVAL)
    deploy = payload(files["deploy.json"], DocumentKind.DEPLOY)
    assert deploy["approval_sha256"] == canonical.digest(canonical.encode(approval))
    assert deploy["expires"] == NOW + DEPLOY_LIFE
    assert approval["source"] == {
        "commit": commit,
        "tree": git(world.bare, "rev-parse", f"{commit}^{{tree}}"),
    }
    assert approval["record_sha256"] == canonical.digest(files["record.json"])
    assert approval["mesh"] == deploy["mesh"] == world.trusted_root().mesh
    for name, digest in approval["shards"].items():
        assert canonical.digest(files[f"shards/{name}.json"]) == digest
    for node in NODES:
        shard = canonical.decode(files[f"shards/{shard_of(node, len(approval['shards']))}.json"])
        slice_ = files[f"nodes/{node}/slice.json"]
        assert shard["nodes"][node] == canonical.digest(slice_)
        declared = canonical.digest(files[f"nodes/{node}/declaration.json"])
        assert read_slice(slice_, files, f"nodes/{node}/").declaration_sha256 == declared


@pytest.mark.rule("F1")
@pytest.mark.parametrize("node", NODES)
def test_node_verifies_its_own_refs(world: World, node: str) -> None:
    world.deploy()
    files = world.files("refs/gitmesh/fresh") | world.files("refs/gitmesh/shard/0")
    bundle = Bundle.from_files(files | world.files(f"refs/gitmesh/node/{node}"))
    installed = world.installed(node)
    trusted = pinned_root(files["trust/1.root.json"], installed.root_sha256)
    keys = OwnKeys(installed.sign().public_text, installed.seal().public_text, 1)
    verified = verify(bundle, trusted, Counters(root_version=1), node=node, keys=keys, now=NOW)
    assert verified.slice.node == node
    assert verified.declaration == world.deployed()[f"nodes/{node}/declaration.json"]


def test_published_files_match_their_schemas(world: World) -> None:
    world.deploy()
    files = world.deployed()
    found = {
        "published/root": [
            canonical.decode(canonical_payload(files["trust/1.root.json"], DocumentKind.ROOT))
        ],
        "published/approval": [payload(files["approval.json"], DocumentKind.APPROVAL)],
        "published/deploy": [payload(files["deploy.json"], DocumentKind.DEPLOY)],
        "published/shard": [canonical.decode(files["shards/0.json"])],
        "network": [canonical.decode(files["network.json"])],
        "published/slice": [canonical.decode(files[f"nodes/{node}/slice.json"]) for node in NODES],
        "declaration": [canonical.decode(files[f"nodes/{node}/declaration.json"]) for node in NODES],
        "record": [canonical.decode(files["record.json"])],
    }
    for name, values in found.items():
        schema = jsonschema_rs.validator_for(json.loads((asset("schemas") / f"{name}.json").read_text()))
        for value in values:
            assert [str(each) for each in schema.iter_errors(value)] == [], name


def canonical_payload(blob: bytes, kind: DocumentKind) -> bytes:
    return canonical.encode(payload(blob, kind))


def test_unenrolled_node_is_reported_and_gets_no_ref(tmp_path: Path) -> None:
    world = World.begin(tmp_path, enrolled=("delphi", "sparta"))
    assert world.deploy().absent == ("athens",)
    assert set(world.refs("refs/gitmesh/node")) == {"refs/gitmesh/node/delphi", "refs/gitmesh/node/sparta"}
    assert "nodes/athens/declaration.json" in world.deployed()
    world.enrol("athens")
    world.commit_push()
    assert world.deploy().absent == ()
    assert "refs/gitmesh/node/athens" in world.refs("refs/gitmesh/node")


# --- Ref updates ---


@pytest.mark.smoke
def test_c106_unchanged_mesh_pushes_nothing_until_renewal(world: World) -> None:
    world.deploy()
    before, files = world.refs(), world.deployed()
    world.pass_time(RENEW_AFTER - 1)
    again = world.deploy()
    assert (again.seq, again.pushed) == (1, ())
    assert world.refs() == before
    world.pass_time(1)
    renewed = world.deploy()
    assert renewed.seq == 2
    assert unsigned_content(world.deployed()) == unsigned_content(files)
    moved = {ref for ref, commit in world.refs().items() if before[ref] != commit}
    assert moved == set(renewed.pushed) == {BRANCH, WHOLE_REF, "refs/gitmesh/fresh"}
    assert payload(world.deployed()["deploy.json"], DocumentKind.DEPLOY)["expires"] == world.now + DEPLOY_LIFE


def test_expired_deploy_is_renewed(world: World) -> None:
    world.deploy()
    world.pass_time(200 * DAY)
    assert world.deploy().seq == 2
    assert world.pull("delphi").stale == ""


@pytest.mark.smoke
@pytest.mark.rule("E7")
def test_change_updates_only_the_refs_of_affected_nodes(world: World) -> None:
    world.deploy()
    before = world.refs()
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    result = world.deploy()
    assert result.seq == 2
    kept = {ref for ref, commit in world.refs().items() if before[ref] == commit}
    # athens has the name in its environment, delphi in its proxy's files; sparta has no part in it.
    assert {each for each in kept if each.startswith("refs/gitmesh/node/")} == {"refs/gitmesh/node/sparta"}
    assert before["refs/gitmesh/node/athens"] != world.refs()["refs/gitmesh/node/athens"]


@pytest.mark.smoke
def test_c100_removed_node_loses_its_ref_and_shard_entry(world: World) -> None:
    world.deploy()
    (world.mesh / "assignments/athens/gitea.yaml").unlink()
    (world.mesh / "nodes/athens.yaml").unlink()
    world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    world.commit_push("athens is given up")
    result = world.deploy()
    assert result.refusals == ()
    assert world.deploy(world.pass_time(DAY)).refusals == (), "a renewal resolves the same commit again"
    assert "refs/gitmesh/node/athens" in result.pushed
    assert set(world.refs("refs/gitmesh/node")) == {"refs/gitmesh/node/delphi", "refs/gitmesh/node/sparta"}
    assert set(canonical.decode(world.deployed()["shards/0.json"])["nodes"]) == {"delphi", "sparta"}


def commit_subjects(world: World, ref: str = BRANCH) -> list[str]:
    """Return the subjects of the branch's commits, newest first."""
    return git(world.bare, "log", "--first-parent", "--format=%s", ref).splitlines()


@pytest.mark.smoke
def test_deploy_branch_is_append_only(world: World) -> None:
    """`keep` does not truncate history, so servers that require fast-forwards accept every deploy."""
    git(world.bare, "config", "receive.denyNonFastForwards", "true")
    world.edit("mesh.yaml", ["deploy"], {"branch": "deploy", "keep": 1})
    world.commit_push()
    for _ in range(5):
        world.deploy(world.pass_time(DAY))
    assert commit_subjects(world) == [f"deploy {seq}" for seq in range(5, 0, -1)]
    sources = git(world.bare, "log", "--format=%(trailers:key=Source,valueonly)", BRANCH).split()
    assert sources == [git(world.bare, "rev-parse", "main")] * 5


def test_truncated_deploy_branch_is_continued(world: World) -> None:
    """0.1.0 truncated the history, so the first commit need not be the first deploy."""
    world.deploy()
    world.deploy(world.pass_time(DAY))
    for ref in (BRANCH, WHOLE_REF):
        world.send(ref, world.files(ref))
    git(world.bare, "config", "receive.denyNonFastForwards", "true")
    assert world.deploy(world.pass_time(DAY)).seq == 3
    assert commit_subjects(world) == ["deploy 3", "anyone"]


def test_foreign_commits_stay_in_the_branch_history(world: World) -> None:
    git(world.bare, "config", "receive.denyNonFastForwards", "true")
    world.deploy()
    git(world.mesh, "push", "-q", "origin", "+main:refs/heads/live", "+main:refs/heads/other")
    world.edit("mesh.yaml", ["deploy"], {"branch": "live"})
    commit = git(world.mesh, "rev-parse", "HEAD")
    world.commit_push("to a branch that is used already")
    world.deploy()
    assert world.files("refs/heads/live") == world.files(WHOLE_REF)
    assert commit_subjects(world, "refs/heads/live") == ["deploy 1", "deploy 1"]
    assert git(world.bare, "merge-base", commit, "live") == commit
    assert world.deploy().pushed == ()


def test_the_branch_can_be_renamed(world: World) -> None:
    world.deploy()
    world.edit("mesh.yaml", ["deploy"], {"branch": "live", "keep": 20})
    world.commit_push()
    result = world.deploy()
    assert result.seq == 1, "the content is the same, so that nothing new is approved"
    assert result.pushed == ("refs/heads/live",)
    assert world.files("refs/heads/live") == world.files(WHOLE_REF)
    assert world.deploy(world.pass_time(DAY)).seq == 2
    assert world.pull("delphi").seq == 2, "the vault finds it too"


# --- Invalid main ---


@pytest.mark.smoke
@pytest.mark.rule("G5")
def test_invalid_main_renews_the_approved_content(world: World) -> None:
    approved = world.commit_push()
    world.deploy()
    files = world.deployed()
    break_main(world)
    early = world.deploy()
    assert [each.code for each in early.refusals] == [Code.VALUE_MISSING]
    assert (early.seq, early.pushed) == (1, ())
    late = world.deploy(world.pass_time(DAY))
    assert [each.code for each in late.refusals] == [Code.VALUE_MISSING]
    assert late.seq == 2
    assert unsigned_content(world.deployed()) == unsigned_content(files)
    source = payload(world.deployed()["approval.json"], DocumentKind.APPROVAL)["source"]
    assert source["commit"] == approved
    fix_main(world)
    mended = world.deploy()
    assert (mended.seq, mended.refusals) == (2, ())


@pytest.mark.rule("G5")
def test_unparsable_mesh_file_does_not_block_renewal(world: World) -> None:
    world.edit("mesh.yaml", ["deploy"], {"branch": "live", "keep": 20})
    world.commit_push()
    world.deploy()
    world.write("mesh.yaml", "mesh: [\n")
    world.commit_push()
    result = world.deploy(world.pass_time(DAY))
    assert result.refusals
    assert result.seq == 2
    assert BRANCH not in world.refs()
    assert payload(world.files("refs/gitmesh/fresh")["deploy.json"], DocumentKind.DEPLOY)["seq"] == 2


@pytest.mark.rule("G5")
def test_before_the_first_deploy_a_refused_main_publishes_nothing(world: World) -> None:
    break_main(world)
    result = world.deploy()
    assert [each.code for each in result.refusals] == [Code.VALUE_MISSING]
    assert (result.seq, result.pushed) == (0, ())
    assert set(world.refs()) == {"refs/heads/main"}


# --- Tampered origin ---


Change = Callable[[Mapping[str, bytes]], dict[str, bytes]]


def with_another_key(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Replace athens' sealing key with sparta's."""
    slices = {node: canonical.decode(files[f"nodes/{node}/slice.json"]) for node in ("athens", "sparta")}
    slices["athens"]["seal"] = slices["sparta"]["seal"]
    return {**files, "nodes/athens/slice.json": canonical.encode(slices["athens"])}


def with_another_declaration(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Empty athens' declaration."""
    declaration = canonical.decode(files["nodes/athens/declaration.json"])
    declaration["assignments"] = {}
    return {**files, "nodes/athens/declaration.json": canonical.encode(declaration)}


def with_another_record(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Change gitea's identity in the record."""
    record = canonical.decode(files["record.json"])
    record["assignments"]["gitea@athens"]["as"] = "someone_else"
    return {**files, "record.json": canonical.encode(record)}


def without_a_record(files: Mapping[str, bytes]) -> dict[str, bytes]:
    return {path: blob for path, blob in files.items() if path != "record.json"}


@pytest.mark.rule("F3")
@pytest.mark.parametrize("change", [with_another_key, with_another_declaration, with_another_record])
def test_renewal_rejects_tampered_content(world: World, change: Change) -> None:
    world.deploy()
    for ref in (WHOLE_REF, BRANCH):
        world.send(ref, change(world.deployed()) if ref == WHOLE_REF else world.files(WHOLE_REF))
    break_main(world)
    before = world.refs()
    with pytest.raises(VerificationError) as refused:
        world.deploy(world.pass_time(DAY))
    assert refused.value.why is VerificationReason.DIGEST
    assert world.refs() == before
    if change is not with_another_record:
        fix_main(world)
        assert world.deploy().seq == 2, "a main that resolves needs nothing of what was changed"
        assert world.round()["athens"].seq == 2


@pytest.mark.smoke
@pytest.mark.rule("F3")
@pytest.mark.parametrize("change", [with_another_record, without_a_record])
def test_tampered_record_is_rejected(world: World, change: Change) -> None:
    world.deploy()
    world.send(WHOLE_REF, change(world.deployed()))
    with pytest.raises(VerificationError) as refused:
        world.deploy(world.pass_time(DAY))
    assert refused.value.why is VerificationReason.DIGEST


@pytest.mark.smoke
def test_deploy_signed_by_another_key_is_not_continued(world: World, tmp_path: Path) -> None:
    world.deploy()
    other = World.begin(tmp_path / "other")
    other.deploy()
    world.send(WHOLE_REF, other.deployed())
    with pytest.raises(VerificationError) as refused:
        world.deploy(world.pass_time(DAY))
    assert refused.value.why is VerificationReason.SIGNATURE


def test_missing_whole_ref_is_restored_from_the_branch(world: World) -> None:
    world.deploy()
    before = world.refs()
    world.send(WHOLE_REF, None)
    result = world.deploy()
    assert (result.seq, result.pushed) == (1, (WHOLE_REF,))
    assert world.refs() == before


@pytest.mark.rule("F3")
def test_missing_record_stops_the_deploy(world: World) -> None:
    world.deploy()
    world.send(WHOLE_REF, None)
    world.send(BRANCH, None)
    before = world.refs()
    with pytest.raises(VerificationError) as refused:
        world.deploy()
    assert refused.value.why is VerificationReason.MISSING
    assert world.refs() == before


# --- Interrupted and concurrent deploys ---


@pytest.mark.rule("S34")
def test_row_34_refs_of_an_interrupted_deploy_are_repaired(world: World) -> None:
    world.deploy()
    first = {ref: world.files(ref) for ref in world.refs("refs/gitmesh")}
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    world.deploy()
    good = {ref: world.files(ref) for ref in world.refs("refs/gitmesh")}
    behind = ("refs/gitmesh/fresh", "refs/gitmesh/shard/0", "refs/gitmesh/node/athens")
    for ref in behind:
        world.send(ref, first[ref])
    world.send("refs/gitmesh/node/sparta", None)
    world.send("refs/gitmesh/node/nobody", first["refs/gitmesh/node/athens"])
    branch = world.refs()[BRANCH]
    result = world.deploy()
    assert result.seq == 2
    assert set(result.pushed) == {*behind, "refs/gitmesh/node/sparta", "refs/gitmesh/node/nobody"}
    assert {ref: world.files(ref) for ref in world.refs("refs/gitmesh")} == good
    assert world.refs()[BRANCH] == branch
    assert world.deploy().pushed == ()


def test_corrupt_cache_is_rebuilt(world: World) -> None:
    world.deploy()
    objects = [each for each in (world.folder / "controller.git/objects").rglob("*") if each.is_file()]
    assert objects
    for each in objects:
        # Replace the file: truncating a pack that is still mapped would crash this process.
        each.unlink()
        each.write_bytes(b"")
    assert (world.deploy().seq, world.deploy(world.pass_time(DAY)).seq) == (1, 2)


@pytest.mark.smoke
@pytest.mark.rule("S34")
def test_c71_loser_of_a_race_retries_on_the_winning_deploy(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.deploy()
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    push, other = transport.push, world.folder / "other.git"
    lost: list[PushRaceError] = []

    def too_late(*arguments: Any, **options: Any) -> None:
        monkeypatch.setattr(publishing, "push", push)
        assert world.deploy(cache=other).seq == 2
        with pytest.raises(PushRaceError) as raised:
            push(*arguments, **options)
        lost.append(raised.value)
        raise raised.value

    monkeypatch.setattr(publishing, "push", too_late)
    # A different time makes the two controllers sign different documents.
    late = world.deploy(world.now + 5)
    assert len(lost) == 1, "it did lose, and nothing was forced"
    assert (late.seq, late.pushed) == (2, ())
    before = world.refs()
    again = world.deploy()
    assert (again.seq, again.pushed) == (2, ())
    assert world.refs() == before


@pytest.mark.rule("S34")
def test_c71_racing_deploys_end_like_sequential_ones(
    world: World, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The loser started from an older main and must not publish it."""
    world.deploy()
    push = transport.push

    def overtaken(*arguments: Any, **options: Any) -> None:
        monkeypatch.setattr(publishing, "push", push)
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "second.example.org")
        world.commit_push("second")
        assert world.deploy(cache=world.folder / "other.git").seq == 2
        push(*arguments, **options)

    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "first.example.org")
    world.commit_push("first")
    monkeypatch.setattr(publishing, "push", overtaken)
    late = world.deploy(world.now + 5)
    assert late.commit == git(world.bare, "rev-parse", "main")
    assert b"second.example.org" in world.deployed()["nodes/athens/declaration.json"]
    assert world.deploy(world.now + 5).pushed == ()


def test_c71_deploy_gives_up_after_repeated_races(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    tried: list[str] = []

    def lost(*_: object, **__: object) -> None:
        tried.append("push")
        raise PushRaceError({"refs/heads/deploy": "stale info"})

    monkeypatch.setattr(publishing, "push", lost)
    with pytest.raises(PushRaceError):
        world.deploy()
    assert len(tried) == running.ATTEMPTS
    assert world.refs("refs/heads/deploy") == {}


@pytest.mark.rule("S34")
def test_row_34_one_conflicting_ref_fails_the_whole_push(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.deploy()
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    push, its = transport.push, "refs/gitmesh/node/athens"
    stayed: list[bool] = []

    def moved(*arguments: Any, **options: Any) -> None:
        monkeypatch.setattr(publishing, "push", push)
        world.send(its, {"slice.json": b"another's"})
        before = world.refs()
        with pytest.raises(PushRaceError) as raised:
            push(*arguments, **options)
        stayed.append(world.refs() == before)
        raise raised.value

    monkeypatch.setattr(publishing, "push", moved)
    assert world.deploy().seq == 2
    assert stayed == [True], "neither the branch was pushed alone, nor the node's ref forced"
    assert b"code.example.org" in world.files(its)["declaration.json"]


@pytest.mark.rule("S34")
def test_row_34_concurrent_controllers_keep_refs_consistent(world: World) -> None:
    world.deploy()

    def one(number: int) -> DeployResult | PushRaceError:
        try:
            return world.deploy(world.now + number, world.folder / f"controller{number}.git")
        except PushRaceError as rejected:
            return rejected

    for round_ in range(2, 7):
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], f"git{round_}.example.org")
        world.commit_push()
        with ThreadPoolExecutor(2) as both:
            result = [each for each in both.map(one, (1, 2)) if isinstance(each, DeployResult)]
        assert {each.seq for each in result} == {round_}
        assert world.deploy().pushed == ()
        assert world.files(WHOLE_REF) == world.deployed()
        for ref, held in publishing.split_by_reader_ref(world.deployed()).items():
            assert world.files(ref) == held


@pytest.mark.smoke
def test_the_controller_approves_alone_only_at_threshold_one(world: World) -> None:
    root = world.trusted_root()
    (controller,) = root.roles.approver.keys
    two_needed = replace(root.roles, approver=replace(root.roles.approver, threshold=2))
    assert merge_approves(root, controller)
    assert not merge_approves(replace(root, roles=two_needed), controller)
