"""`gitmesh approve` with two operators, each with an SSH key and a clone."""

from __future__ import annotations

import json
import shutil
import subprocess
import time
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh.cli.commands.approve import minutes_to_wait
from gitmesh.cli.main import cli
from tests.cli.mesh_setup import NODES, MeshSetup, gitmesh
from tests.cli.small_mesh import git
from tests.real import require

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

ROOT_KEY = "etc/gitmesh/root.key"


def generate_key(folder: Path, name: str) -> Path:
    require(shutil.which("ssh-keygen"), "ssh-keygen is not on this machine")
    command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", f"{name}@example.org", "-f"]
    subprocess.run([*command, str(folder / name)], check=True)
    return folder / name


def fingerprint(of: Path) -> str:
    done = subprocess.run(["ssh-keygen", "-l", "-f", str(of)], check=True, capture_output=True, text=True)
    return done.stdout.split()[1]


@pytest.fixture
def mesh(tmp_path: Path) -> MeshSetup:
    """Return a deployed mesh that now requires approval by Ada and Bob."""
    mesh = MeshSetup.enrolled(tmp_path)
    assert mesh.deploy().exit_code == 0
    require_two_approvers(mesh)
    git(mesh.folder, "clone", "-q", mesh.url, "bobs")
    return mesh


def require_two_approvers(mesh: MeshSetup) -> None:
    """Merge a root in which Ada and Bob approve together."""
    ada, bob = generate_key(mesh.folder, "ada"), generate_key(mesh.folder, "bob")
    done = gitmesh(
        "trust", "approvers", "--add", f"{ada}.pub", "--add", f"{bob}.pub", "--threshold", "2",
        "--key", mesh.root("delphi") / ROOT_KEY, "--key", ada, "--key", bob, "--yes", "--repo", mesh.mesh,
    )  # fmt: skip
    assert done.exit_code == 0, done.output
    mesh.push()


def approve(mesh: MeshSetup, name: str, *options: str) -> Result:
    """Run `approve` in the named operator's clone."""
    clone = mesh.mesh if name == "ada" else mesh.folder / "bobs"
    return gitmesh("approve", "--repo", clone, "--key", mesh.folder / name, *options)


@pytest.mark.rule("F1", "F3")
def test_two_operators_approve_and_the_controller_publishes(mesh: MeshSetup) -> None:
    done = mesh.deploy()
    assert done.exit_code == 0 and "waiting for operator approval" in done.output
    done = approve(mesh, "ada", "--yes")
    assert done.exit_code == 0, done.output
    assert "root 2 replaces trust root 1\n  root\n    was      1 of 1: ed25519:" in done.output
    assert "\n  approver\n    was      1 of 1: ed25519:" in done.output
    assert "no changes to users, commands, files" in done.output
    ada, bob = fingerprint(mesh.folder / "ada"), fingerprint(mesh.folder / "bob")
    assert f"approval 2 is signed by 1 of 2: {ada} (ada)\n1 more of these operators" in done.output
    assert done.output.endswith(f"\n  {bob} (bob)\n")
    shown = gitmesh("approve", "--repo", mesh.mesh)
    assert f"signed by {ada} (ada), waiting for 1 more of {bob} (bob)\n" in shown.output
    waits = json.loads(gitmesh("approve", "--repo", mesh.mesh, "--format", "json").output)["waits"]
    assert [(each["approval"], each["wanting"], each["may-sign"]) for each in waits] == [(2, 1, [bob])]
    assert "approval 2 needs 1 more" in mesh.deploy().output
    done = approve(mesh, "bob", "--yes", "--format", "json")
    assert done.exit_code == 0, done.output
    parsed = json.loads(done.output)
    assert (parsed["approval"], parsed["wanting"], parsed["may-sign"]) == (2, 0, [])
    assert set(parsed["signed"]) == {ada, bob}
    done = mesh.deploy()
    assert (done.exit_code, done.output) == (0, "deploy 2: published with no changes for any node\n")
    for node in NODES:
        done = mesh.pull(node)
        assert done.exit_code == 0, done.output


def test_the_first_approval_of_a_mesh_shows_the_whole_plan(tmp_path: Path) -> None:
    mesh = MeshSetup.enrolled(tmp_path)
    require_two_approvers(mesh)
    assert mesh.deploy().output.startswith("nothing has been deployed yet\ncommit ")
    done = approve(mesh, "ada", "--yes")
    assert done.exit_code == 0, done.output
    assert "an empty mesh (first deploy)" in done.output
    assert "\n  gitea@athens: new\n" in done.output


def test_sensitive_changes_come_first_and_declining_signs_nothing(mesh: MeshSetup) -> None:
    approve(mesh, "ada", "--yes")
    approve(mesh, "bob", "--yes")
    mesh.deploy()
    said = (mesh.mesh / "assignments/athens/gitea.yaml").read_text()
    (mesh.mesh / "assignments/delphi/gitea.yaml").write_text(
        said.replace("git.example.org", "two.example.org")
    )
    mesh.push()
    asked = CliRunner().invoke(
        cli, ["approve", "--repo", str(mesh.mesh), "--key", str(mesh.folder / "ada")], input="n\n"
    )
    assert asked.exit_code == 1
    lines = asked.output.splitlines()
    assert lines.index("images") < lines.index("recipients") < lines.index("delphi")
    assert "Sign approval 3? [y/N]" in asked.output and asked.output.endswith(
        "cancelled: nothing was signed\n"
    )
    held = git(mesh.folder / "origin.git", "for-each-ref", "refs/gitmesh/approval")
    unasked = approve(mesh, "ada")
    assert unasked.exit_code == 2 and "no terminal" in unasked.output and "--yes" in unasked.output
    asked = CliRunner().invoke(
        cli, ["approve", "--repo", str(mesh.mesh), "--key", str(mesh.folder / "ada")], input="y\n"
    )
    assert asked.exit_code == 0, asked.output
    assert git(mesh.folder / "origin.git", "for-each-ref", "refs/gitmesh/approval") != held


@pytest.mark.rule("S5")
def test_row_05_unreported_approval_raises_alarm(mesh: MeshSetup) -> None:
    approve(mesh, "ada", "--yes")
    done = approve(mesh, "bob", "--yes", "--wait", "0")
    assert done.exit_code == 1 and done.output.endswith("alarm: the approval has not been published\n")
    mesh.deploy()
    for node in ("delphi", "sparta"):
        mesh.pull(node)
    done = approve(mesh, "bob", "--yes", "--wait", "0")
    assert done.exit_code == 1
    assert done.output.endswith("\nalarm: athens has not reported deploy 2: it has not reported yet\n")
    parsed = json.loads(approve(mesh, "bob", "--yes", "--wait", "0", "--format", "json").output)
    assert (parsed["deploy"], parsed["missing"]) == (2, {"athens": "has not reported yet"})
    mesh.pull("athens")
    done = approve(mesh, "bob", "--yes", "--wait", "0")
    assert (done.exit_code, done.output.splitlines()[1:]) == (
        0,
        [
            "this approval is already deployed, so there is nothing to sign",
            "merge a change first, or extend the approval with --renew",
            "every node has reported deploy 2",
        ],
    )


def test_deploy_and_status_warn_of_expiring_approval(
    mesh: MeshSetup, monkeypatch: pytest.MonkeyPatch
) -> None:
    approve(mesh, "ada", "--yes")
    approve(mesh, "bob", "--yes")
    mesh.deploy()
    assert json.loads(mesh.status("--format", "json").output)["warning"] == ""
    later = time.time() + 80 * 86400 - 600
    monkeypatch.setattr("time.time", lambda: later)
    told = "the approval expires in 10 days"
    assert mesh.deploy().output.endswith(f"{told}\n  try: gitmesh approve --renew --key FILE\n")
    warned = mesh.status().output.partition("\nwarning  ")[2].partition("\n")[0]
    assert warned.startswith("approval 2 expires on 20")
    assert warned.endswith(": gitmesh approve --renew --key FILE")
    later += 10 * 86400 - 3600
    assert "the approval expires within a day" in mesh.deploy().output
    later += 86400
    assert "the approval has expired" in mesh.deploy().output
    approve(mesh, "ada", "--yes", "--renew")
    approve(mesh, "bob", "--yes", "--renew")
    assert told not in mesh.deploy().output
    assert "warning" not in mesh.status().output


def test_a_main_that_does_not_resolve_is_refused_with_its_refusals(mesh: MeshSetup) -> None:
    (mesh.mesh / "assignments/athens/gitea.yaml").write_text("")
    mesh.push()
    done = approve(mesh, "ada", "--yes")
    assert done.exit_code == 3
    assert "refused[value-missing]" in done.output and "nothing is signed until" in done.output
    done = approve(mesh, "ada", "--yes", "--format", "json")
    assert done.exit_code == 3 and json.loads(done.output)["refusals"]


@pytest.mark.rule("S35")
def test_second_operator_signs_pending_and_newer_approval(mesh: MeshSetup) -> None:
    approve(mesh, "ada", "--yes")
    assert "is not approved: approval 2 needs 1 more signature\n" in mesh.status().output
    said = mesh.mesh / "assignments/athens/gitea.yaml"
    said.write_text(said.read_text().replace("git.example.org", "code.example.org"))
    mesh.push()
    done = approve(mesh, "bob", "--yes")
    assert done.exit_code == 0, done.output
    assert "pending approval 2" in done.output and "\nfull diff: git --git-dir=" in done.output
    assert "approval 2 is signed by 2 of 2" in done.output and "approval 3 is signed by 1 of 2" in done.output


def test_errors_are_reported(mesh: MeshSetup) -> None:
    done = approve(mesh, "carol", "--yes")
    assert (done.exit_code, "carol does not exist" in done.output) == (2, True)
    generate_key(mesh.folder, "carol")
    done = gitmesh("approve", "--repo", mesh.mesh, "--key", mesh.folder / "carol", "--yes")
    assert done.exit_code == 3 and "as an approver" in done.output
    done = approve(mesh, "ada", "--format", "json")
    assert done.exit_code == 2 and "requires --yes" in done.output
    done = gitmesh("approve", "--repo", mesh.folder, "--key", mesh.folder / "ada", "--yes")
    assert done.exit_code == 1 and "is not a clone of the mesh repo" in done.output
    nowhere = (mesh.folder / "nowhere.git").as_uri()
    done = approve(mesh, "ada", "--yes", "--origin", nowhere)
    assert done.exit_code == 1 and done.output.endswith(f"  try: git ls-remote {nowhere}\n")


def test_merge_approval_has_nothing_to_sign(tmp_path: Path) -> None:
    mesh = MeshSetup.enrolled(tmp_path)
    done = gitmesh("approve", "--repo", mesh.mesh, "--key", generate_key(tmp_path, "ada"), "--yes")
    assert done.exit_code == 3 and "approves changes by merging" in done.output


def test_help_has_an_example_that_parses() -> None:
    assert "Example: gitmesh approve --key" in gitmesh("approve", "--help").output


@pytest.mark.rule("S5")
@pytest.mark.parametrize(
    ("said", "attended", "minutes"), [(None, True, 15), (None, False, None), (0, True, 0), (5, False, 5)]
)
def test_waits_for_nodes_by_default_only_on_terminal(
    said: int | None, attended: bool, minutes: int | None
) -> None:
    assert minutes_to_wait(said, attended=attended) == minutes
