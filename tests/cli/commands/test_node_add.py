"""`gitmesh node add`, `enrol` with the token, `node accept`: how a machine becomes a node (C7)."""

from __future__ import annotations

import re
import shlex
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh.cli.main import cli
from gitmesh.host.node.home import SERVICE, TIMER, UNITS
from gitmesh.host.node.installation import read_installation
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.documents import Enrol
from gitmesh.trust.enrolment import FILE, LIMIT
from gitmesh.trust.keys import SealingKey, SigningKey, read_key
from tests.cli.mesh_setup import MeshSetup, file_contents, file_modes, gitmesh
from tests.cli.small_mesh import FILES, git
from tests.real import require

pytestmark = pytest.mark.integration

TOKEN = re.compile(r"gitmesh-enrol-2:thebes:\S{44}\n")
FINGERPRINT = re.compile(r"^  ((?:[a-z]{5}-){4}[a-z]{5})$", re.MULTILINE)


def run_with_stdin(given: str, *arguments: str | Path) -> Result:
    return CliRunner().invoke(cli, [str(each) for each in arguments], input=given)


@pytest.fixture
def mesh(tmp_path: Path) -> MeshSetup:
    """The mesh with three enrolled nodes, deployed."""
    begun = MeshSetup.enrolled(tmp_path)
    assert begun.deploy().exit_code == 0
    return begun


def add(mesh: MeshSetup, *options: str | Path, node: str = "thebes") -> Result:
    more = options or ("--address", "10.7.0.14")
    return gitmesh("node", "add", node, "--repo", mesh.mesh, *more)


def enrol_arguments(added: Result) -> list[str]:
    """Return the arguments of the `enrol` command that `node add` printed."""
    line = next(each for each in added.stderr.splitlines() if each.startswith("  gitmesh enrol "))
    return shlex.split(line)[1:]


def enrol(mesh: MeshSetup, added: Result, *options: str, node: str = "thebes") -> Result:
    """Run the printed `enrol` command in the node's root directory."""
    return run_with_stdin(added.stdout, *enrol_arguments(added), "--root", mesh.root(node), *options)


def printed_fingerprint(done: Result) -> str:
    found = FINGERPRINT.search(done.output)
    assert found is not None, done.output
    return found[1]


def accept(mesh: MeshSetup, *options: str | Path, node: str = "thebes", given: str = "") -> Result:
    return run_with_stdin(given, "node", "accept", node, "--repo", mesh.mesh, *options)


def node_file_text(mesh: MeshSetup, node: str = "thebes") -> str:
    return (mesh.mesh / f"nodes/{node}.yaml").read_text()


# --- Successful enrolment -----------------------------------------------------------------------------


@pytest.mark.rule("C7", "C3")
def test_printed_commands_enrol_node(mesh: MeshSetup) -> None:
    added = add(mesh)
    assert added.exit_code == 0
    assert TOKEN.fullmatch(added.stdout), "the token alone is on standard output"
    assert re.search(r"^enrol: 'ed25519:\S{44}'$", node_file_text(mesh), re.MULTILINE)
    mesh.push()
    enrolled = enrol(mesh, added)
    assert enrolled.exit_code == 0, enrolled.output
    assert "waiting for approval: thebes: the approval does not include this node" in enrolled.output
    accepted = accept(mesh, "--fingerprint", printed_fingerprint(enrolled))
    assert accepted.exit_code == 0, accepted.output
    assert printed_fingerprint(accepted) == printed_fingerprint(enrolled)
    sign = read_key(mesh.root("thebes") / "etc/gitmesh/keys/sign", SigningKey)
    seal = read_key(mesh.root("thebes") / "etc/gitmesh/keys/seal", SealingKey)
    said = node_file_text(mesh)
    assert sign.public_text in said and seal.public_text in said and "epoch: 1" in said
    assert "enrol:" not in said, "a token is used once"
    assert gitmesh("check", "--repo", mesh.mesh).exit_code == 0
    mesh.push()
    assert mesh.deploy().exit_code == 0
    assert mesh.pull("thebes").output.startswith("thebes: deploy 2: ")


@pytest.mark.rule("C7", "F1")
def test_wrong_digest_fails_immediately(mesh: MeshSetup) -> None:
    added = add(mesh)
    mesh.push()
    wrong = enrol(mesh, added, "--root-sha256", "1" * 64)  # the last value wins
    assert wrong.exit_code == 2 and wrong.output.endswith("  try: gitmesh genesis --show\n"), wrong.output
    assert not mesh.root("thebes").exists(), "nothing was made, nor begins to pull"
    assert enrol(mesh, added).exit_code == 0


@pytest.mark.rule("C7", "F1")
def test_wrong_digest_is_detected_once_origin_is_reachable(mesh: MeshSetup) -> None:
    added = add(mesh)
    mesh.push()
    origin = mesh.folder / "origin.git"
    origin.rename(mesh.folder / "away")
    enrolled = enrol(mesh, added, "--root-sha256", "1" * 64)
    assert enrolled.exit_code == 0, enrolled.output
    (mesh.folder / "away").rename(origin)
    wrong = mesh.pull("thebes")
    assert wrong.exit_code == 75 and "`gitmesh genesis --show` in a clone" in wrong.output
    command = wrong.output.rpartition("  try: sudo ")[2].replace("HEX", mesh.sha256())
    subprocess.run(command, shell=True, check=True)
    assert "the first trust root on origin" not in mesh.pull("thebes").output


@pytest.mark.rule("C7")
def test_enrolling_before_first_deploy_reports_wait(tmp_path: Path) -> None:
    mesh = MeshSetup.make(tmp_path)
    mesh.genesis()
    enrolled = enrol(mesh, add(mesh))
    assert enrolled.exit_code == 0, enrolled.output
    assert "waiting for approval: origin has no trust root" in enrolled.output


@pytest.mark.rule("C7", "C10")
def test_token_is_never_stored(mesh: MeshSetup) -> None:
    added = add(mesh)
    seed = added.stdout.strip().rpartition(":")[2]
    mesh.push()
    enrolled = enrol(mesh, added)
    accept(mesh, "--fingerprint", printed_fingerprint(enrolled))
    mesh.push()
    assert seed not in added.stderr and seed not in enrolled.output
    for each in mesh.folder.rglob("*"):
        if each.is_file():
            assert seed.encode() not in each.read_bytes(), each


@pytest.mark.rule("C7", "S55")
def test_token_file_is_private(mesh: MeshSetup) -> None:
    file = mesh.folder / "thebes.token"
    added = add(mesh, "--address", "10.7.0.14", "--token-file", file)
    assert added.exit_code == 0
    assert file.stat().st_mode & 0o777 == 0o600
    assert TOKEN.fullmatch(file.read_text()) and not TOKEN.search(added.output)
    words = enrol_arguments_without_token(added)
    done = gitmesh(*words, "--token-file", file, "--root", mesh.root("thebes"))
    assert done.exit_code == 0, done.output
    assert accept(mesh, "--fingerprint", printed_fingerprint(done)).exit_code == 0
    held = file.read_bytes()
    again = add(mesh, "--address", "10.7.0.15", "--token-file", file, node="corinth")
    assert (again.exit_code, file.read_bytes()) == (1, held)
    assert not (mesh.mesh / "nodes/corinth.yaml").exists()


def test_device_as_token_file_suggests_no_removal(mesh: MeshSetup) -> None:
    (mesh.folder / "null").symlink_to("/dev/null")
    done = add(mesh, "--address", "10.7.0.14", "--token-file", mesh.folder / "null")
    assert done.exit_code == 1 and "try: rm " not in done.output and "omit --token-file" in done.output


def enrol_arguments_without_token(added: Result) -> list[str]:
    line = next(each for each in added.output.splitlines() if each.startswith("  gitmesh enrol "))
    return [each for each in shlex.split(line)[1:] if each not in ("--token", "-")]


@pytest.mark.rule("S56", "C10")
def test_exposed_or_invalid_token_is_refused(mesh: MeshSetup) -> None:
    added = add(mesh)
    words, file = enrol_arguments(added)[:-2], mesh.folder / "token"
    file.write_text(added.stdout)
    file.chmod(0o644)
    done = gitmesh(*words, "--token-file", file, "--root", mesh.root("thebes"))
    assert (done.exit_code, done.output.endswith(f"  try: chmod 600 {file}\n")) == (1, True)
    file.chmod(0o600)
    for given, what in (
        ("no token", "not an enrolment token"),
        (added.stdout.replace("thebes", "athens"), "this token is for node `athens`"),
    ):
        done = run_with_stdin(given, *words, "--token", "-", "--root", mesh.root("thebes"))
        assert (done.exit_code, what in done.output) == (2, True), done.output
    done = gitmesh(*words, "--token", added.stdout.strip(), "--root", mesh.root("thebes"))
    assert (done.exit_code, "a token on the command line" in done.output) == (2, True)
    assert added.stdout.strip() not in done.output
    assert not mesh.root("thebes").exists(), "no key was made"


def test_new_token_replaces_old(mesh: MeshSetup) -> None:
    first = add(mesh)
    second = add(mesh, "--label", "edge")
    assert second.exit_code == 0
    assert node_file_text(mesh).count("enrol:") == 1 and "edge" in node_file_text(mesh)
    enrolled = enrol(mesh, first)
    done = accept(mesh, "--fingerprint", printed_fingerprint(enrolled))
    assert (done.exit_code, "failed verification: enrol: signed by 1 of the 2" in done.output) == (3, True)
    enrolled = enrol(mesh, second)
    assert accept(mesh, "--fingerprint", printed_fingerprint(enrolled)).exit_code == 0


# --- Rejected enrolments ------------------------------------------------------------------------------


@pytest.mark.rule("C7")
def test_enrolment_cannot_be_forged_with_mesh_keys(mesh: MeshSetup) -> None:
    """Sign an attacker's keys with the signing keys of the control node and of another node."""
    add(mesh)
    before = node_file_text(mesh)
    folder = mesh.root("delphi") / "etc/gitmesh"
    held = [
        folder / "controller/deploy.key",
        folder / "vault/sign",
        folder / "root.key",
        folder / "keys/sign",
    ]
    keys = [read_key(each, SigningKey) for each in held]
    keys.append(read_key(mesh.root("athens") / "etc/gitmesh/keys/sign", SigningKey))
    theirs, sealing = SigningKey.generate(), SealingKey.generate()
    mesh_id = FILES["mesh.yaml"].partition("id: ")[2][:32]
    document = Enrol(mesh_id, 1, "thebes", 1, theirs.public_text, sealing.public_text)
    for signers in ([theirs], [theirs, *keys], keys):
        send_enrolment(mesh, "thebes", sign_document(document, signers))
        done = accept(mesh, "--fingerprint", "whatever")
        assert (done.exit_code, "failed verification" in done.output) == (3, True), done.output
    assert node_file_text(mesh) == before


def send_enrolment(mesh: MeshSetup, node: str, blob: bytes, name: str = FILE) -> None:
    """Write an enrolment directly to the mailbox."""
    bare = mesh.folder / "origin.git"
    object_ = subprocess.run(
        ["git", "-C", bare, "hash-object", "-w", "--stdin"], input=blob, capture_output=True, check=True
    ).stdout.strip()
    entry = b"100644 blob " + object_ + b"\t" + name.encode() + b"\n"
    tree = subprocess.run(
        ["git", "-C", bare, "mktree"], input=entry, capture_output=True, check=True
    ).stdout.strip()
    commit = git(bare, "commit-tree", tree.decode(), "-m", "enrol")
    git(bare, "update-ref", f"refs/gitmesh/enrol/{node}", commit)


@pytest.mark.rule("F6")
@pytest.mark.parametrize("blob", [b"", b"{}", b"\xff\x00\x1b[31m", b"x" * (LIMIT + 1)])
def test_a_hostile_enrolment_is_refused_and_not_shown(mesh: MeshSetup, blob: bytes) -> None:
    add(mesh)
    send_enrolment(mesh, "thebes", blob)
    done = accept(mesh, "--fingerprint", "whatever")
    assert (done.exit_code, "failed verification" in done.output) == (3, True), done.output
    assert "\x1b" not in done.output


@pytest.mark.rule("C7")
def test_mismatched_fingerprint_is_refused(mesh: MeshSetup) -> None:
    """A thief with the token enrols first, with a different fingerprint from the real machine."""
    added = add(mesh)
    theirs = enrol(mesh, added, node="the-thief")
    ours = run_with_stdin(added.stdout, *enrol_arguments(added), "--root", mesh.root("thebes"), "--no-pull")
    assert printed_fingerprint(theirs) != printed_fingerprint(ours)
    before = node_file_text(mesh)
    done = accept(mesh, "--fingerprint", printed_fingerprint(theirs))
    assert (done.exit_code, "does not match" in done.output) == (3, True)
    assert node_file_text(mesh) == before


def test_fingerprint_is_required_without_terminal(mesh: MeshSetup) -> None:
    enrol(mesh, add(mesh))
    before = node_file_text(mesh)
    done = accept(mesh)
    assert (done.exit_code, "try: gitmesh node accept thebes --fingerprint" in done.output) == (2, True)
    assert node_file_text(mesh) == before


def test_missing_enrolment_or_token_is_reported(mesh: MeshSetup) -> None:
    add(mesh)
    done = accept(mesh)
    assert (done.exit_code, "the mailbox has no enrolment for `thebes`" in done.output) == (1, True)
    (mesh.mesh / "nodes/corinth.yaml").write_text("address: 10.7.0.15\n")
    done = accept(mesh, node="corinth")
    assert (done.exit_code, done.output.endswith("  try: gitmesh node add corinth\n")) == (1, True)
    assert accept(mesh, node="corint").exit_code == 2
    done = add(mesh, "--address", "10.7.0.11", node="athens")
    assert (done.exit_code, done.output.endswith("  try: gitmesh node replace athens\n")) == (1, True)


@pytest.mark.rule("S61")
@pytest.mark.parametrize(
    "node", ["../n2", "N1", "n\u0456c", "a/b", "", "-n", "n-", "a" * 64, "athens\x1b[31m", ".", "n2\n"]
)
@pytest.mark.system(except_for=["../n2", "a/b"])
def test_row_61_a_hostile_node_id_makes_no_file(mesh: MeshSetup, node: str) -> None:
    before = file_contents(mesh.mesh)
    for command in ("add", "accept"):
        more = ("--address", "10.7.0.14") if command == "add" else ()
        done = gitmesh("node", command, "--repo", mesh.mesh, *more, "--", node)
        assert done.exit_code == 2, done.output
        assert "\x1b" not in done.output
    assert file_contents(mesh.mesh) == before


@pytest.mark.rule("S61", "F6")
def test_row_61_lookalike_node_name_is_refused(mesh: MeshSetup) -> None:
    """Names that differ only by case or lookalike letters could be mistaken for one node."""
    for twin in ("Athens", "athe\u0578s"):
        path = mesh.mesh / f"nodes/{twin}.yaml"
        path.write_text("address: 10.7.0.99\n")
        done = gitmesh("check", "--repo", mesh.mesh)
        assert done.exit_code == 3, done.output
        path.unlink()


def test_invalid_node_options_write_nothing(mesh: MeshSetup) -> None:
    for options in (("--address", "not an address"), ("--address", "10.7.0.14", "--ports", "9-1")):
        done = add(mesh, *options)
        assert (done.exit_code, done.output.startswith("refused: nodes/thebes.yaml: ")) == (3, True)
    assert add(mesh, "--address", "10.7.0.14", "--ports", "many").exit_code == 2
    assert add(mesh, "--public", "thebes.example.org").exit_code == 2, "an address is needed"
    assert not (mesh.mesh / "nodes/thebes.yaml").exists()


# --- Files on the machine -----------------------------------------------------------------------------


@pytest.mark.rule("C3", "S55")
def test_enrolment_creates_expected_files(mesh: MeshSetup) -> None:
    added = add(mesh)
    enrol(mesh, added, "--no-pull")
    root = mesh.root("thebes")
    held = {path for path in file_contents(root) if not path.startswith("var/lib/gitmesh/git/")}
    assert held == {
        "etc/gitmesh/keys/sign", "etc/gitmesh/keys/seal", "etc/gitmesh/node.yaml",
        f"{UNITS}/{SERVICE}", f"{UNITS}/{TIMER}", "usr/local/share/man/man8/gitmesh.8",
    }  # fmt: skip
    before = file_contents(root / "etc")
    again = enrol(mesh, added, "--no-pull")
    assert (again.exit_code, file_contents(root / "etc")) == (0, before), "run again, it makes no other keys"


@pytest.mark.real
def test_systemd_accepts_units(mesh: MeshSetup) -> None:
    import shutil

    require(shutil.which("systemd-analyze"), "systemd-analyze is not installed")
    enrol(mesh, add(mesh), "--no-pull")
    folder = mesh.root("thebes") / UNITS
    units = [folder / SERVICE, folder / TIMER]
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", *units], capture_output=True, text=True, check=False
    )
    wrong = [each for each in done.stderr.splitlines() if "gitmesh" in each]
    assert (done.returncode, wrong) == (0, [])
    assert "SuccessExitStatus=75" in units[0].read_text()
    assert "RandomizedDelaySec" in units[1].read_text()


@pytest.mark.real
@pytest.mark.rule("C6", "C3")
def test_over_ssh_the_node_gets_a_key_of_its_own_for_git(mesh: MeshSetup) -> None:
    import shutil

    require(shutil.which("ssh-keygen"), "ssh-keygen is not installed")
    url = "ssh://git@127.0.0.1:1/hellas.git"
    path = mesh.mesh / "mesh.yaml"
    path.write_text(path.read_text().replace(mesh.url, url))
    added = add(mesh)
    enrolled = enrol(mesh, added)
    assert enrolled.exit_code == 0, enrolled.output
    assert "the mailbox cannot be reached yet" in enrolled.output
    assert "waiting for approval" in enrolled.output
    root = mesh.root("thebes")
    assert file_modes(root)["etc/gitmesh/keys/git"] == 0o600
    assert read_installation(root).access().ssh[0] == "-F"
    line = next(each for each in enrolled.output.splitlines() if len(each) > 500)
    done = accept(mesh, "--document", "-", "--fingerprint", printed_fingerprint(enrolled), given=line)
    assert done.exit_code == 0, done.output
    public = subprocess.run(
        ["ssh-keygen", "-y", "-f", root / "etc/gitmesh/keys/git"], capture_output=True, text=True, check=True
    ).stdout.split()[:2]
    assert f"git: '{' '.join(public)}'" in node_file_text(mesh)
    assert f"write to the mailbox:\n  {' '.join(public)}\n" in done.output, "nobody holds mesh-git here"
    assert gitmesh("check", "--repo", mesh.mesh).exit_code == 0
    assert enrol(mesh, added).exit_code == 0
    assert printed_fingerprint(enrol(mesh, added)) == printed_fingerprint(enrolled), (
        "run again, it makes no other keys"
    )


# --- over ssh ------------------------------------------------------------------------------------------


@pytest.mark.rule("C7")
def test_print_option_outputs_only_enrolment(mesh: MeshSetup) -> None:
    """Callers over ssh, such as tests/lab, rely on standard output alone."""
    added = add(mesh)
    done = enrol(mesh, added, "--print")
    assert done.exit_code == 0 and done.stdout.count("\n") == 1
    accepted = run_with_stdin(
        done.stdout, "node", "accept", "thebes", "--document", "-", "--repo", mesh.mesh,
        "--fingerprint", enrolment_fingerprint(mesh, done.stdout),
    )  # fmt: skip
    assert accepted.exit_code == 0, accepted.output
    assert (mesh.root("thebes") / UNITS / TIMER).exists()


def enrolment_fingerprint(mesh: MeshSetup, line: str) -> str:
    """The fingerprint that `node accept` shows for an enrolment."""
    wrong = run_with_stdin(
        line, "node", "accept", "thebes", "--document", "-", "--repo", mesh.mesh, "--fingerprint", "x"
    )
    return printed_fingerprint(wrong)


def test_a_machine_that_ssh_does_not_reach_changes_nothing(mesh: MeshSetup) -> None:
    before = file_contents(mesh.mesh)
    done = add(mesh, "--address", "10.7.0.14", "--on", "root@nowhere.invalid")
    assert done.exit_code == 1
    assert "cannot reach root@nowhere.invalid" in done.output
    done = add(mesh, "--address", "10.7.0.14", "--on", ".", "--token-file", mesh.folder / "token")
    assert done.exit_code == 2 and "--token-file cannot be used" in done.output
    assert file_contents(mesh.mesh) == before
