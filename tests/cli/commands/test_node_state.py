"""Effects of `node pause`, `resume`, `revoke` and `replace` on a node and its secrets (G14)."""

from __future__ import annotations

import json
import platform
import re
import shlex
import shutil
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from gitmesh.app.keys.forced_rotations import received_by_node
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assets import asset
from gitmesh.cli.main import cli
from gitmesh.repo.yaml.document import read
from gitmesh.trust.document_bytes import read_slice
from tests.cli.mesh_setup import gitmesh
from tests.world import DATABASE, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

KEY = "gitea@athens.database"


def node(world: World, command: str, *arguments: str | Path) -> Result:
    return gitmesh("node", command, "--repo", world.mesh, *arguments)


def read_yaml(world: World, path: str) -> Any:
    return read(path, (world.mesh / path).read_bytes())[0]


def settle(world: World) -> None:
    """Deploy, and let everybody pull until nothing waits any more."""
    world.deploy()
    for _ in range(3):
        world.round()


def refs(world: World, kind: str) -> set[str]:
    return {each.rpartition("/")[2] for each in world.refs(f"refs/gitmesh/{kind}/")}


@pytest.fixture
def world(tmp_path: Path) -> World:
    """The small mesh, deployed and pulled."""
    made = World.begin(tmp_path)
    settle(made)
    return made


# --- revoked -------------------------------------------------------------------------------------------


@pytest.mark.rule("G14")
def test_revocation_removes_sealed_secrets(world: World) -> None:
    assert "athens" in refs(world, "sealed")
    done = node(world, "revoke", "athens")
    assert done.exit_code == 0, done.output
    assert "state: revoked" in (world.mesh / "nodes/athens.yaml").read_text()
    world.commit_push("athens is stolen")
    sealed = world.files("refs/gitmesh/sealed/sparta")
    world.deploy()
    world.pull("delphi")
    assert "athens" not in refs(world, "sealed"), "the vault takes away what it had sealed"
    world.pass_time(60)
    world.deploy()
    world.pull("delphi")
    world.pull("sparta")
    assert "athens" not in refs(world, "sealed"), "and seals nothing new"
    assert world.files("refs/gitmesh/sealed/sparta").keys() == sealed.keys(), "nobody else loses anything"


@pytest.mark.rule("G14")
def test_revoked_node_accepts_no_deploy(world: World) -> None:
    node(world, "revoke", "athens")
    world.commit_push()
    world.deploy()
    pulled = world.pull("athens")
    assert pulled.stale.startswith("athens: revoked")


@pytest.mark.rule("G14", "D7")
def test_revoke_rotates_received_secrets(world: World) -> None:
    opened = open_mesh(world.mesh)
    slices = {name: read_slice(world.joined()[f"nodes/{name}/slice.json"]) for name in ("athens", "sparta")}
    for name, slice_ in slices.items():
        received = received_by_node(opened, name)
        named = {*received.rotatable, *received.handed, *received.issued, *received.read_once}
        assert named == set(slice_.secrets), name
    received = received_by_node(opened, "athens")
    assert KEY in received.rotatable
    done = node(world, "revoke", "athens")
    asked = open_mesh(world.mesh).mesh.rotations
    assert asked == dict.fromkeys(received.rotatable, 1)
    for each in received.rotatable:
        assert each in done.output
    for each in received.read_once:
        assert f"re-encrypt the data): {each}" in done.output
    assert gitmesh("check", "--repo", world.mesh).exit_code == 0
    again = node(world, "revoke", "athens")
    assert (again.exit_code, open_mesh(world.mesh).mesh.rotations) == (0, asked), (
        "twice asks for nothing more"
    )


@pytest.mark.rule("G14", "D1")
def test_revoke_increments_requested_generation(world: World) -> None:
    world.write("rotations.yaml", f"# since the audit\n{KEY}: 4\n")
    node(world, "revoke", "athens")
    assert open_mesh(world.mesh).mesh.rotations[KEY] == 5


@pytest.mark.rule("G14")
def test_revoking_seat_holder_warns_of_its_keys(world: World) -> None:
    done = node(world, "revoke", "delphi")
    assert done.exit_code == 0
    assert "holds mesh-vault, so that seat's keys are also compromised" in done.output


@pytest.mark.rule("G14", "C9")
def test_vault_node_exposes_every_secret(world: World) -> None:
    every = set(read_slice(world.joined()["nodes/delphi/slice.json"]).secrets)
    received = received_by_node(open_mesh(world.mesh), "delphi")
    assert {*received.rotatable, *received.handed, *received.issued, *received.read_once} == every
    assert DATABASE in received.rotatable, "which only athens and sparta were sent"


@pytest.mark.rule("G14", "G5")
def test_revoke_refuses_unresolvable_mesh(world: World) -> None:
    world.edit("modules/gitea/module.yaml", ["requires", "data"], {"host": "directoy"})
    for name in ("athens", "sparta"):
        done = node(world, "revoke", name)
        assert (done.exit_code, done.output.endswith("  try: gitmesh check\n")) == (3, True), done.output
        assert "does not resolve" in done.output
        assert "revoked" not in (world.mesh / f"nodes/{name}.yaml").read_text()


def test_revoke_json_output(world: World) -> None:
    done = node(world, "revoke", "athens", "--format", "json")
    parsed = json.loads(done.output)
    assert (parsed["v"], parsed["result"]) == (1, "resolved")
    assert {each["file"] for each in parsed["changes"]} >= {"nodes/athens.yaml", f"rotations.d/{KEY}.yaml"}
    done = node(world, "revoke", "athen", "--format", "json")
    assert (done.exit_code, "did you mean `athens`" in done.output) == (2, True)


# --- replaced ------------------------------------------------------------------------------------------


def test_replacing_git_node_points_to_restore_guide(world: World) -> None:
    shipped = asset("mesh-repo-template") / "modules/gitmesh-git/module.yaml"
    contract = asset("mesh-repo-template") / "contracts/git-account.yaml"
    world.write("modules/gitmesh-git/module.yaml", shipped.read_text())
    world.write("contracts/git-account.yaml", contract.read_text())
    places = "place: {repo: /srv/git/hellas.git, ssh: /srv/git/.ssh}"
    world.write("assignments/delphi/gitmesh-git.yaml", f"holds: [mesh-git]\n{places}\n")
    assert "restore-the-first-node" not in node(world, "replace", "athens").output
    done = node(world, "replace", "delphi")
    assert done.exit_code == 0 and "restore-the-first-node" in done.stderr


def replace_machine(world: World, name: str) -> Path:
    """Replace, enrol and accept a node, and return the old machine's root directory."""
    given = node(world, "replace", name)
    assert given.exit_code == 0, given.output
    old = world.folder / f"the-old-{name}"
    shutil.move(world.root(name), old)
    world.root(name).mkdir()
    line = next(each for each in given.stderr.splitlines() if each.startswith("  gitmesh enrol "))
    words = [*shlex.split(line)[1:], "--root", str(world.root(name)), "--no-pull"]
    assert words[words.index("--epoch") + 1] == "2"
    enrolled = CliRunner().invoke(cli, words, input=given.stdout)
    assert enrolled.exit_code == 0, enrolled.output
    shown = re.search(r"(?:[a-z]{5}-){4}[a-z]{5}", enrolled.output)
    assert shown is not None
    done = node(world, "accept", name, "--fingerprint", shown[0])
    assert done.exit_code == 0, done.output
    return old


@pytest.mark.rule("G8")
def test_enrolment_states_the_new_machines_architecture(world: World) -> None:
    world.edit("nodes/athens.yaml", ["machine"], {"arch": "riscv64", "cpus": 2})
    replace_machine(world, "athens")
    assert read_yaml(world, "nodes/athens.yaml")["machine"] == {"cpus": 2, "arch": platform.machine()}


@pytest.mark.rule("G14", "C7")
def test_wrong_epoch_suggests_correct_command(world: World) -> None:
    given = node(world, "replace", "athens")
    shutil.rmtree(world.root("athens"))
    world.root("athens").mkdir()

    def enrol(line: str) -> str:
        words = [*line.split("gitmesh ")[1].split(), "--root", str(world.root("athens")), "--no-pull"]
        done = CliRunner().invoke(cli, words, input=given.stdout)
        assert done.exit_code == 0, done.output
        (fingerprint,) = re.findall(r"(?:[a-z]{5}-){4}[a-z]{5}", done.output)
        return fingerprint

    line = next(each for each in given.stderr.splitlines() if each.startswith("  gitmesh enrol "))
    refused = node(world, "accept", "athens", "--fingerprint", enrol(line.replace(" --epoch 2", "")))
    assert refused.exit_code == 3 and "expected epoch 2, found 1" in refused.output
    again = next(each for each in refused.output.splitlines() if each.startswith("  try: sudo "))
    done = node(world, "accept", "athens", "--fingerprint", enrol(again))
    assert done.exit_code == 0, done.output


@pytest.mark.rule("G14", "C2")
def test_replacement_gets_same_secrets_resealed(world: World) -> None:
    world.confirm("sparta", {DATABASE: 1})
    settle(world)
    for name in ("data", "config"):
        (world.root("athens") / "var/lib/mesh/gitea" / name / "kept").write_text("what gitea wrote")
    world.pull("athens")
    before = world.files("refs/gitmesh/sealed/athens")
    of_sparta = world.files("refs/gitmesh/sealed/sparta")
    old = replace_machine(world, "athens")
    said = read_yaml(world, "nodes/athens.yaml")
    assert isinstance(said, dict)
    assert said["keys"]["epoch"] == 2 and not {"state", "enrol"} & said.keys()
    world.commit_push("athens on another machine")
    settle(world)
    after = world.files("refs/gitmesh/sealed/athens")
    assert after.keys() == before.keys()
    sealed = [each for each in after if each.startswith("sealed/")]
    assert sealed and all(after[each] != before[each] for each in sealed), "to the new keys, epoch 2"
    assert world.files("refs/gitmesh/sealed/sparta") == of_sparta, "nobody else's change by a byte"
    pulled = world.pull("athens")
    assert pulled.failed and all("is expected" in each.message for each in pulled.failed), (
        "its data is missing"
    )
    shutil.copytree(old / "var/lib/mesh", world.root("athens") / "var/lib/mesh", dirs_exist_ok=True)
    pulled = world.pull("athens")
    assert (pulled.stale, [each.subject for each in pulled.failed]) == ("", [])
    assert list(world.root("athens").glob("run/gitmesh/secrets/gitea@athens/**/*")), "and it opens them"


@pytest.mark.rule("S19", "G14")
def test_row_19_the_old_machine_is_refused_under_its_old_epoch(world: World) -> None:
    old = replace_machine(world, "athens")
    world.commit_push()
    settle(world)
    shutil.move(world.root("athens"), world.folder / "the-new-athens")
    shutil.move(old, world.root("athens"))
    pulled = world.pull("athens")
    assert "approved keys or epoch do not match" in pulled.stale
    confirms = world.refs("refs/gitmesh/confirms/")
    world.confirm("athens", {DATABASE: 1}, seq=99)
    told = world.pull("delphi").remarks
    assert any(each.startswith("athens: confirms") for each in told), told
    assert world.refs("refs/gitmesh/confirms/") != confirms


@pytest.mark.rule("G14")
def test_old_keys_are_invalid_before_accept(world: World) -> None:
    node(world, "replace", "athens")
    world.commit_push()
    world.deploy()
    assert world.pull("athens").stale.startswith("athens: revoked")
    world.pull("delphi")
    assert "athens" not in refs(world, "sealed")


@pytest.mark.rule("C7", "G14")
def test_a_revoked_node_does_not_come_back_with_its_old_key(world: World) -> None:
    node(world, "revoke", "athens")
    done = node(world, "accept", "athens", "--fingerprint", "x")
    assert (done.exit_code, done.output.endswith("  try: gitmesh node replace athens\n")) == (1, True)
    assert node(world, "resume", "athens").exit_code == 3
    assert node(world, "pause", "athens", "--reason", "x", "--until", "2027-01-31").exit_code == 3


@pytest.mark.rule("G14")
@pytest.mark.system
def test_a_provider_that_is_replaced_sets_its_logins_again(world: World) -> None:
    """The new machine's backend has no logins, so earlier confirmations no longer apply."""
    world.confirm("sparta", {DATABASE: 1})
    settle(world)
    reader = world.files("refs/gitmesh/sealed/athens")
    replace_machine(world, "sparta")
    world.commit_push()
    settle(world)
    entry = read_slice(world.joined()["nodes/sparta/slice.json"]).secrets[DATABASE]
    assert entry.role == "apply"
    pulled = world.pull("sparta")
    assert pulled.stale == ""
    assert [each.requirement for each in pulled.waiting] == [DATABASE], "it tries, and its backend is down"
    assert world.files("refs/gitmesh/sealed/athens") == reader, "who reads it keeps what it has meanwhile"


def test_a_node_without_keys_is_not_replaced(world: World) -> None:
    world.write("nodes/thebes.yaml", "address: 10.7.0.14\n")
    done = node(world, "replace", "thebes")
    assert (done.exit_code, done.output.endswith("  try: gitmesh node add thebes\n")) == (1, True)


# --- paused --------------------------------------------------------------------------------------------


@pytest.mark.rule("G7")
def test_a_paused_node_applies_nothing_new_until_it_is_resumed(world: World) -> None:
    done = node(world, "pause", "athens", "--reason", "a new disk", "--until", "2027-01-31")
    assert done.exit_code == 0, done.output
    assert read_yaml(world, "nodes/athens.yaml")["state"] == {
        "paused": {"reason": "a new disk", "until": "2027-01-31"}
    }
    world.commit_push()
    world.deploy()
    paused = world.pull("athens").paused
    assert paused is not None and (paused.reason, paused.here) == ("a new disk", None)
    done = node(world, "resume", "athens")
    assert done.exit_code == 0 and "paused locally" not in done.output
    assert "state" not in read_yaml(world, "nodes/athens.yaml")
    assert "sudo gitmesh node resume  # on athens" in node(world, "resume", "athens").output
    done = node(world, "pause", "athens", "--reason", "a new disk", "--until", "soon")
    assert (done.exit_code, "expected a day or time in UTC" in done.output) == (3, True)


def test_a_move_to_a_paused_node_is_warned_of_and_fails_in_status(world: World) -> None:
    world.use_manual_moves("gitea")
    repo = ("--repo", world.mesh)
    world.edit("nodes/sparta.yaml", ["public"], "sparta.example.org")
    gitmesh("node", "pause", "sparta", "--reason", "a disk", "--until", "2099-01-01", *repo)
    world.commit_push()
    world.deploy()
    world.round()
    git(world.mesh, "fetch", "-q")
    for command in (("move", "gitea@athens", "sparta"), ("check",)):
        assert "does not run anywhere while sparta is paused" in gitmesh(*command, *repo).output
    world.commit_push()
    assert world.deploy().refusals == ()
    world.round()
    done = gitmesh("status", "gitea", *repo)
    assert done.exit_code == 1 and "gitea@sparta cannot start because it was moved" in done.output


def test_warns_of_pause_ending_in_past(world: World) -> None:
    assert "is in the past" in node(world, "pause", "athens", "--reason", "x", "--until", "2020-01-31").output


def test_resume_without_a_name_suggests_resume(tmp_path):
    result = CliRunner().invoke(cli, ["node", "resume", "--root", str(tmp_path)])
    assert "gitmesh node resume NAME" in result.stderr
