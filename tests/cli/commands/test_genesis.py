"""`gitmesh genesis` generates the mesh's first keys once, on the machine that uses them."""

from __future__ import annotations

import errno
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from gitmesh.trust.keys import AgeKey, SealingKey, SigningKey, read_key, write_key
from gitmesh.trust.root import open_root
from tests.cli.mesh_setup import MeshSetup, file_contents, file_modes, gitmesh
from tests.cli.small_mesh import FILES
from tests.real import require

pytestmark = pytest.mark.integration

PRIVATE = {
    "etc/gitmesh/vault/sign": SigningKey,
    "etc/gitmesh/vault/seal": SealingKey,
    "etc/gitmesh/vault/age": AgeKey,
    "etc/gitmesh/controller/deploy.key": SigningKey,
    "etc/gitmesh/recovery.age": AgeKey,
    "etc/gitmesh/root.key": SigningKey,
}
TOKEN = "etc/gitmesh/enrol.token"
ROOT = "trust/1.root.json"


@pytest.fixture
def before(tmp_path: Path) -> MeshSetup:
    """The mesh before genesis."""
    return MeshSetup.make(tmp_path)


@pytest.mark.rule("C8", "C3", "S55")
def test_creates_only_initial_keys_and_token(before: MeshSetup) -> None:
    done = before.genesis()
    assert done.exit_code == 0
    root = before.root("delphi")
    assert file_contents(root).keys() == {*PRIVATE, TOKEN}
    for path in (*PRIVATE, TOKEN):
        assert file_modes(root)[path] == 0o600, path
        assert f"  {root / path}  " in done.output, "each file is named with what it is"
    for folder in ("etc/gitmesh/vault", "etc/gitmesh/controller"):
        assert file_modes(root)[folder] == 0o700


@pytest.mark.rule("C8", "C7")
def test_the_vaults_node_enrols_with_the_token_that_genesis_made(before: MeshSetup) -> None:
    done = before.genesis()
    root, token = before.root("delphi"), before.root("delphi") / TOKEN
    line = next(each for each in done.output.splitlines() if each.startswith("next, here: gitmesh enrol"))
    words = shlex.split(line.partition("gitmesh ")[2])
    assert words[-4:] == ["--root", str(root), "--token-file", str(token)]
    before.push()
    enrolled = gitmesh(*words, "--no-pull")
    assert enrolled.exit_code == 0, enrolled.output
    shown = re.search(r"(?:[a-z]{5}-){4}[a-z]{5}", enrolled.output)
    assert shown is not None
    accepted = gitmesh("node", "accept", "delphi", "--repo", before.mesh, "--fingerprint", shown[0])
    assert accepted.exit_code == 0, accepted.output
    before.push()
    assert before.deploy().exit_code == 0
    assert before.pull("delphi").output.startswith("delphi: deploy 1: ")


@pytest.mark.rule("C3")
def test_clone_contains_only_public_keys(before: MeshSetup) -> None:
    before.genesis()
    root, folder = open_root((before.mesh / ROOT).read_bytes()).root, before.root("delphi")
    sign = read_key(folder / "etc/gitmesh/vault/sign", SigningKey)
    age = read_key(folder / "etc/gitmesh/vault/age", AgeKey)
    assert (root.roles.vault.sign, root.roles.vault.age) == (sign.public_text, age.public_text)
    assert root.roles.vault.node == "delphi"
    controller = read_key(folder / "etc/gitmesh/controller/deploy.key", SigningKey)
    assert root.roles.approver.keys == root.roles.deployer.keys == (controller.public_text,)
    recovery = read_key(folder / "etc/gitmesh/recovery.age", AgeKey)
    assert root.recovery.age == (recovery.public_text,)
    private = [blob for path, blob in file_contents(folder).items() if path in PRIVATE]
    secrets = {line for blob in private for line in blob.split() if b"private:" in line or b"SECRET" in line}
    assert len(secrets) == len(PRIVATE)
    for blob in file_contents(before.mesh).values():
        assert not any(secret.rpartition(b":")[2] in blob for secret in secrets)


def test_the_sha256_is_printed_and_shown_again(before: MeshSetup) -> None:
    done = before.genesis()
    assert before.sha256() == open_root((before.mesh / ROOT).read_bytes()).digest
    assert f"\n  {before.sha256()}\n" in done.output
    assert "approved by merging" in done.output


@pytest.mark.rule("C3")
def test_a_second_genesis_is_refused_and_changes_nothing(before: MeshSetup) -> None:
    before.genesis()
    held = file_contents(before.folder)
    done = before.genesis()
    assert done.exit_code == 1
    assert "1.root.json exists\n  try: gitmesh genesis --show" in done.output
    assert file_contents(before.folder) == held


def test_rerun_after_interruption_keeps_keys(before: MeshSetup) -> None:
    before.genesis()
    held = file_contents(before.root("delphi"))
    (before.mesh / ROOT).unlink()
    (before.root("delphi") / "etc/gitmesh/recovery.age").unlink()
    done = before.genesis()
    assert done.exit_code == 0
    after = file_contents(before.root("delphi"))
    assert {path for path in held if held[path] != after[path]} == {"etc/gitmesh/recovery.age"}
    assert done.output.count("(already existed)") == len(PRIVATE), "all but one, and the token"


def test_missing_vault_holder_suggests_assign(tmp_path: Path) -> None:
    before = MeshSetup.make(tmp_path, FILES | {"assignments/delphi/gitmesh-vault.yaml": ""})
    done = before.genesis()
    assert done.exit_code == 1
    assert "no assignment holds the seat `mesh-vault`" in done.output
    assert done.output.endswith("  try: gitmesh assign gitmesh-vault delphi --hold mesh-vault\n")
    assert not before.root("delphi").exists()


def test_existing_root_key_is_used(before: MeshSetup) -> None:
    key = SigningKey.generate()
    write_key(before.folder / "root.key", key)
    done = before.genesis("--root-key", before.folder / "root.key")
    assert done.exit_code == 0
    assert not (before.root("delphi") / "etc/gitmesh/root.key").exists()
    assert open_root((before.mesh / ROOT).read_bytes()).root.roles.root.keys == (key.public_text,)
    assert "Move the recovery key off this machine now." in done.output
    assert "no copy elsewhere, every secret is lost.\n" in done.output


@pytest.mark.rule("S56")
def test_a_root_key_that_others_may_read_is_refused_with_the_fix(before: MeshSetup) -> None:
    path = before.folder / "root.key"
    write_key(path, SigningKey.generate())
    path.chmod(0o640)
    done = before.genesis("--root-key", path)
    assert done.exit_code == 1
    assert done.output.endswith(f"  try: chmod 600 {path}\n")
    assert not before.root("delphi").exists()


def test_a_root_key_that_is_not_there_or_invalid_fails(before: MeshSetup) -> None:
    done = before.genesis("--root-key", before.folder / "nowhere.key")
    assert (done.exit_code, "No such file or directory" in done.output) == (2, True)
    path = before.folder / "noise"
    path.write_bytes(b"GMCANARY\n")
    path.chmod(0o600)
    done = before.genesis("--root-key", path)
    assert done.exit_code == 1
    assert "noise: not a signing key" in done.output and "ssh-keygen" not in done.output
    assert "GMCANARY" not in done.output


@pytest.mark.parametrize("blob", [b"", b"{}", b"\xff\x00", b'{"payload": "GMCANARY"}'])
def test_a_root_file_that_is_broken_is_named(before: MeshSetup, blob: bytes) -> None:
    (before.mesh / "trust").mkdir()
    (before.mesh / ROOT).write_bytes(blob)
    done = before.genesis("--show")
    assert done.exit_code == 1
    assert done.output.startswith(f"error: {before.mesh / ROOT}: ")
    assert done.output.endswith(f"  try: git checkout -- {ROOT}\n")
    assert "GMCANARY" not in done.output


def test_without_a_root_there_is_none_to_show(before: MeshSetup) -> None:
    done = before.genesis("--show")
    assert (done.exit_code, done.output.endswith("  try: gitmesh genesis\n")) == (1, True)


def test_permission_error_suggests_sudo(before: MeshSetup, monkeypatch: pytest.MonkeyPatch) -> None:
    def locked(path: Path, *_: object) -> None:
        raise PermissionError(errno.EACCES, "Permission denied", str(path))

    monkeypatch.setattr("gitmesh.fsops.make_directory", locked)
    done = before.genesis()
    assert done.exit_code == 1
    assert "Permission denied\nrun the command as the root user" in done.output
    assert done.output.endswith("  try: sudo gitmesh genesis\n")


# --- operators approve ---------------------------------------------------------------------------------


@pytest.fixture
def operators(tmp_path: Path) -> list[Path]:
    """Generate three SSH key pairs and return the private key files."""
    require(shutil.which("ssh-keygen"), "ssh-keygen is not installed")
    (tmp_path / "people").mkdir()
    paths = [tmp_path / "people" / name for name in ("ada", "bob", "eve")]
    for path in paths:
        command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", path.name, "-f", str(path)]
        subprocess.run(command, check=True)
    return paths


def operator_options(operators: list[Path], *more: str | Path) -> list[str | Path]:
    named = [each for path in operators for each in ("--operator", path.with_name(f"{path.name}.pub"))]
    return ["--approve", "operators", *named, *more]


@pytest.mark.real
@pytest.mark.rule("C8", "F3")
def test_operator_keys_become_root_keys(before: MeshSetup, operators: list[Path]) -> None:
    done = before.genesis(*operator_options(operators, "--threshold", "2", "--root-key", operators[0]))
    assert done.exit_code == 0, done.output
    assert "Signatures missing from the trust root: 1\nnext: gitmesh trust sign --key" in done.output
    assert file_contents(before.root("delphi")).keys() == {*PRIVATE, TOKEN} - {"etc/gitmesh/root.key"}
    assert not (before.mesh / ROOT).exists(), "no node could take a root that is not signed by enough"
    assert "approved by merging" not in done.output
    commands = ("genesis", "--show"), ("hand", "--new", "relay")
    said = (gitmesh(*each, "--repo", before.mesh) for each in commands)
    for again in (before.genesis(*operator_options(operators)), *said):
        assert (again.exit_code, again.output.endswith("  try: gitmesh trust sign --key FILE\n")) == (1, True)
    signed = gitmesh("trust", "sign", "--yes", "--repo", before.mesh, "--key", operators[1])
    assert signed.exit_code == 0, signed.output
    opened = open_root((before.mesh / ROOT).read_bytes())
    assert opened.digest == before.sha256()
    assert f"\n  {before.sha256()}\n" in done.output, "a signature changes nothing of it"
    roles = opened.root.roles
    public = [path.with_name(f"{path.name}.pub").read_text().rpartition(" ")[0] for path in operators]
    assert list(roles.approver.keys) == list(roles.root.keys) == public
    assert roles.approver.threshold == roles.root.threshold == 2
    assert len(roles.deployer.keys) == 1 and not set(roles.deployer.keys) & set(public)


@pytest.mark.real
def test_single_operator_completes_genesis_in_one_step(before: MeshSetup, operators: list[Path]) -> None:
    done = before.genesis(*operator_options(operators[:1], "--root-key", operators[0]))
    assert (done.exit_code, "Signatures missing" in done.output) == (0, False)
    assert open_root((before.mesh / ROOT).read_bytes()).root.roles.root.threshold == 1


@pytest.mark.real
def test_ssh_key_can_be_root_key_with_merge_approval(before: MeshSetup, operators: list[Path]) -> None:
    done = before.genesis("--root-key", operators[0])
    assert done.exit_code == 0, done.output
    roles = open_root((before.mesh / ROOT).read_bytes()).root.roles
    assert roles.root.keys[0].startswith("ssh-ed25519 ")
    assert roles.approver.keys == roles.deployer.keys


@pytest.mark.real
def test_invalid_operator_options_create_no_keys(before: MeshSetup, operators: list[Path]) -> None:
    stranger = ("--root-key", operators[2])
    for options, code in (
        (["--approve", "operators"], 2),
        (operator_options(operators, "--threshold", "4"), 2),
        (["--threshold", "2"], 2),
        ([*operator_options(operators)[:1], "merge", *operator_options(operators)[2:]], 2),
        (["--operator", before.mesh / "mesh.yaml"], 2),
    ):
        done = before.genesis(*options)
        assert done.exit_code == code, done.output
    assert not before.root("delphi").exists()
    done = before.genesis(*operator_options(operators[:2], *stranger))
    assert (done.exit_code, "is not a root key" in done.output) == (1, True)
    assert not (before.mesh / ROOT).exists()
    done = before.genesis(*operator_options([operators[0], operators[0]]))
    assert (done.exit_code, "duplicate key" in done.output) == (2, True)
