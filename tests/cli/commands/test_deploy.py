"""Output and errors of `gitmesh deploy`."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from gitmesh.trust.keys import SigningKey, write_key
from tests.cli.mesh_setup import NODES, MeshSetup, file_contents, gitmesh
from tests.cli.small_mesh import git

pytestmark = pytest.mark.integration


def refs(mesh: MeshSetup) -> str:
    return git(mesh.folder / "origin.git", "for-each-ref")


@pytest.fixture
def mesh(tmp_path: Path) -> MeshSetup:
    """The mesh with its three nodes enrolled, not deployed."""
    return MeshSetup.enrolled(tmp_path)


def test_second_deploy_changes_nothing(mesh: MeshSetup) -> None:
    done = mesh.deploy("--origin", mesh.url)
    assert (done.exit_code, done.output) == (0, "deploy 1: published for athens, delphi, sparta\n")
    held = refs(mesh)
    done = mesh.deploy("--origin", mesh.url)
    assert (done.exit_code, done.output) == (0, "deploy 1 is current; no changes\n")
    assert refs(mesh) == held


def test_an_enrolled_node_knows_its_origin(mesh: MeshSetup) -> None:
    assert mesh.deploy().output == "deploy 1: published for athens, delphi, sparta\n"


def test_json_output(mesh: MeshSetup) -> None:
    parsed = json.loads(mesh.deploy("--format", "json").output)
    assert parsed["pushed"][0] == "refs/heads/deploy"
    assert {f"refs/gitmesh/node/{node}" for node in NODES} <= set(parsed["pushed"])
    commit = git(mesh.mesh, "rev-parse", "HEAD")
    assert {key: parsed[key] for key in ("v", "deploy", "commit", "not-enrolled", "refused")} == {
        "v": 1, "deploy": 1, "commit": commit, "not-enrolled": [], "refused": [],
    }  # fmt: skip


def test_a_node_that_has_not_enrolled_is_named(tmp_path: Path) -> None:
    mesh = MeshSetup.enrolled(tmp_path, ("delphi", "sparta"))
    done = mesh.deploy()
    assert done.exit_code == 0
    assert done.output == (
        "deploy 1: published for delphi, sparta\n"
        "  athens has not enrolled: gitmesh enrol athens --origin URL --root-sha256 HEX\n"
    )


@pytest.mark.rule("G5")
def test_a_main_that_does_not_resolve_keeps_current_deploy(mesh: MeshSetup) -> None:
    mesh.deploy()
    held = refs(mesh).replace(git(mesh.mesh, "rev-parse", "HEAD"), "")
    (mesh.mesh / "assignments/athens/gitea.yaml").write_text("")
    mesh.push()
    done = mesh.deploy()
    assert done.exit_code == 3
    assert "refused[value-missing]: gitea@athens.web.name: " in done.output
    assert done.output.endswith("\nmain does not resolve; deploy 1 is current; no changes\n")
    assert refs(mesh).replace(git(mesh.mesh, "rev-parse", "HEAD"), "") == held
    parsed = json.loads(mesh.deploy("--format", "json").output)
    assert (parsed["deploy"], parsed["refused"], parsed["pushed"]) == (1, ["value-missing"], [])


def test_a_first_main_that_does_not_resolve_deploys_nothing(mesh: MeshSetup) -> None:
    (mesh.mesh / "assignments/athens/gitea.yaml").write_text("")
    mesh.push()
    done = mesh.deploy()
    assert done.exit_code == 3
    assert done.output.endswith("\nnothing has been deployed yet, and main does not resolve\n")
    assert "deploy" not in refs(mesh)


# --- Errors -------------------------------------------------------------------------------------------


def test_without_an_origin(tmp_path: Path) -> None:
    mesh = MeshSetup.make(tmp_path)
    mesh.genesis()
    done = mesh.deploy()
    assert done.exit_code == 1
    assert done.output.startswith("error: no --origin was given, and ")
    assert done.output.endswith("  try: gitmesh deploy --origin URL --key FILE\n")
    assert mesh.deploy("--origin", "").exit_code == 2


def test_unreachable_origin_is_reported(mesh: MeshSetup) -> None:
    nowhere = (mesh.folder / "nowhere.git").as_uri()
    done = mesh.deploy("--origin", nowhere)
    assert done.exit_code == 1
    assert done.output.startswith(f"error: {nowhere}: ")
    assert done.output.endswith(f"  try: git ls-remote {nowhere}\n")


def test_an_origin_without_main(mesh: MeshSetup) -> None:
    git(mesh.folder, "init", "-q", "--bare", "-b", "main", "empty.git")
    empty = (mesh.folder / "empty.git").as_uri()
    done = mesh.deploy("--origin", empty)
    assert (done.exit_code, done.output) == (
        1,
        f"error: {empty} has no branch main\n  try: git push origin main\n",
    )


def test_a_main_without_a_root(mesh: MeshSetup) -> None:
    (mesh.mesh / "trust/1.root.json").unlink()
    mesh.push()
    done = mesh.deploy()
    assert done.exit_code == 1
    assert done.output == (
        "error: the mesh is not set up yet: main has no trust/1.root.json\n  try: gitmesh genesis\n"
    )


def test_a_first_root_that_still_waits_for_signatures(mesh: MeshSetup) -> None:
    (mesh.mesh / "trust/1.root.json").rename(mesh.mesh / "trust/next.root.json")
    mesh.push()
    done = mesh.deploy()
    assert (done.exit_code, done.output) == (
        1,
        "error: the first trust root on main does not have enough signatures yet\n"
        "  try: gitmesh trust sign --key FILE\n",
    )


def test_a_root_that_was_tampered_with(mesh: MeshSetup) -> None:
    path = mesh.mesh / "trust/1.root.json"
    path.write_bytes(path.read_bytes()[:-40])
    mesh.push()
    held = refs(mesh)
    done = mesh.deploy()
    assert done.exit_code == 1
    assert done.output.startswith("error: ")
    assert refs(mesh) == held


def test_without_the_key(mesh: MeshSetup) -> None:
    (mesh.root("delphi") / "etc/gitmesh/controller/deploy.key").unlink()
    done = mesh.deploy()
    assert done.exit_code == 1
    assert "deploy.key does not exist\ngenesis created the key on the node that holds" in done.output
    assert done.output.endswith("  try: gitmesh deploy --key FILE\n")
    assert mesh.deploy("--key", mesh.folder / "no/such/folder/key").exit_code == 1


@pytest.mark.rule("S56")
def test_a_key_that_others_may_read(mesh: MeshSetup) -> None:
    path = mesh.root("delphi") / "etc/gitmesh/controller/deploy.key"
    path.chmod(0o644)
    done = mesh.deploy()
    assert (done.exit_code, done.output.endswith(f"  try: chmod 600 {path}\n")) == (1, True)


def test_untrusted_key_publishes_nothing(mesh: MeshSetup) -> None:
    key = SigningKey.generate()
    write_key(mesh.folder / "other.key", key)
    held = refs(mesh)
    done = mesh.deploy("--key", mesh.folder / "other.key")
    assert done.exit_code == 1
    assert f"root 1 does not list {key.public_text} as the controller key" in done.output
    assert refs(mesh) == held
    assert mesh.deploy().exit_code == 0


def test_deploy_branch_of_other_mesh_is_not_overwritten(mesh: MeshSetup) -> None:
    (mesh.folder / "second").mkdir()
    other = MeshSetup.enrolled(mesh.folder / "second")
    other.deploy()
    theirs = ("deploy:deploy", "refs/gitmesh/*:refs/gitmesh/*")
    git(mesh.folder / "origin.git", "fetch", "-q", other.url, *theirs)
    held = refs(mesh)
    done = mesh.deploy()
    assert done.exit_code == 1, done.output
    assert done.output.startswith(f"error: the deploy on {mesh.url} failed verification for this mesh: ")
    assert refs(mesh) == held


@pytest.mark.rule("F3", "S1")
def test_row_01_rolled_back_origin_suggests_restored_option(mesh: MeshSetup) -> None:
    mesh.deploy()
    bare = mesh.folder / "origin.git"
    shutil.copytree(bare, mesh.folder / "backup.git")
    (mesh.mesh / "assignments/athens/gitea.yaml").write_text(
        (mesh.mesh / "assignments/athens/gitea.yaml").read_text().replace("git.example", "code.example")
    )
    mesh.push()
    assert mesh.deploy().output.startswith("deploy 2: ")
    shutil.rmtree(bare)
    shutil.copytree(mesh.folder / "backup.git", bare)
    done = mesh.deploy()
    assert done.exit_code == 1
    assert done.output.startswith(
        f"error: the state of {mesh.url} conflicts with the state seen earlier: deploy: "
    )
    assert done.output.endswith("\n  try: gitmesh deploy --restored\n")
    done = mesh.deploy("--restored")
    assert done.exit_code == 1 and "main is missing commit " in done.output
    git(mesh.mesh, "push", "-q", "origin", "main")
    done = mesh.deploy("--restored")
    assert (done.exit_code, done.output) == (0, "deploy 2: published for athens, delphi\n")
    assert mesh.deploy().output == "deploy 2 is current; no changes\n"


@pytest.mark.rule("S53")
def test_no_private_key_is_printed_or_published(mesh: MeshSetup) -> None:
    output = mesh.deploy().output + mesh.pull("delphi").output + mesh.pull("athens").output
    keys = [
        line.rpartition(b":")[2].strip()
        for node in NODES
        for path, blob in file_contents(mesh.root(node)).items()
        if path.startswith("etc/gitmesh/") and not path.endswith("node.yaml")
        for line in blob.splitlines()
        if not line.startswith(b"#")
    ]
    assert len(keys) == 2 * len(NODES) + 7
    every = ["git", "-C", str(mesh.folder / "origin.git"), "cat-file", "--batch-all-objects", "--batch"]
    objects = subprocess.run(every, capture_output=True, check=True).stdout
    for key in keys:
        assert key.decode() not in output
        assert key not in objects


def test_help_has_an_example_that_parses() -> None:
    assert "Example: gitmesh deploy\n" in gitmesh("deploy", "--help").output
