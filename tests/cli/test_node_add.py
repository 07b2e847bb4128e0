"""`gitmesh node add`, `enrol` with the token, `node accept`: how a machine becomes a node (C7)."""

from __future__ import annotations

import re
import shlex
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh.cli.main import cli
from gitmesh.host.node.enrolment import SERVICE, TIMER, UNITS
from gitmesh.host.node.installation import read_installation
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.documents import Enrol
from gitmesh.trust.enrolment import FILE, LIMIT
from gitmesh.trust.keys import SealingKey, SigningKey, read_key
from tests.cli.begun import Begun, contents, gitmesh, modes
from tests.cli.small_mesh import FILES, git
from tests.real import require

pytestmark = pytest.mark.integration

TOKEN = re.compile(r"gitmesh-enrol-1:thebes:\S{44}\n")
QUINTS = re.compile(r"^  ((?:[a-z]{5}-){4}[a-z]{5})$", re.MULTILINE)


def gives(given: str, *arguments: str | Path) -> Result:
    return CliRunner().invoke(cli, [str(each) for each in arguments], input=given)


@pytest.fixture
def mesh(tmp_path: Path) -> Begun:
    """The mesh with three enrolled nodes, deployed."""
    begun = Begun.enrolled(tmp_path)
    assert begun.deploy().exit_code == 0
    return begun


def add(mesh: Begun, *options: str | Path, node: str = "thebes") -> Result:
    more = options or ("--address", "10.7.0.14")
    return gitmesh("node", "add", node, "--repo", mesh.mesh, *more)


def line_of(added: Result) -> list[str]:
    """Return the arguments of the `enrol` command that `node add` printed."""
    line = next(each for each in added.stderr.splitlines() if each.startswith("  gitmesh enrol "))
    return shlex.split(line)[1:]


def enrol(mesh: Begun, added: Result, *options: str, node: str = "thebes") -> Result:
    """Run the printed `enrol` command in the node's root directory."""
    return gives(added.stdout, *line_of(added), "--root", mesh.root(node), *options)


def shown(done: Result) -> str:
    found = QUINTS.search(done.output)
    assert found is not None, done.output
    return found[1]


def accept(mesh: Begun, *options: str | Path, node: str = "thebes", given: str = "") -> Result:
    return gives(given, "node", "accept", node, "--repo", mesh.mesh, *options)


def said_of(mesh: Begun, node: str = "thebes") -> str:
    return (mesh.mesh / f"nodes/{node}.yaml").read_text()


# --- Successful enrolment -----------------------------------------------------------------------------


@pytest.mark.rule("C7", "C3")
def test_a_machine_becomes_a_node_by_the_lines_that_are_printed(mesh: Begun) -> None:
    added = add(mesh)
    assert added.exit_code == 0
    assert TOKEN.fullmatch(added.stdout), "the token alone is on standard output"
    assert re.search(r"^enrol: 'ed25519:\S{44}'$", said_of(mesh), re.MULTILINE)
    mesh.push()
    enrolled = enrol(mesh, added)
    assert enrolled.exit_code == 0, enrolled.output
    assert "waiting for approval: thebes: the approval does not include this node" in enrolled.output
    accepted = accept(mesh, "--fingerprint", shown(enrolled))
    assert accepted.exit_code == 0, accepted.output
    assert shown(accepted) == shown(enrolled)
    sign = read_key(mesh.root("thebes") / "etc/gitmesh/keys/sign", SigningKey)
    seal = read_key(mesh.root("thebes") / "etc/gitmesh/keys/seal", SealingKey)
    said = said_of(mesh)
    assert sign.public_text in said and seal.public_text in said and "epoch: 1" in said
    assert "enrol:" not in said, "a token is used once"
    assert gitmesh("check", "--repo", mesh.mesh).exit_code == 0
    mesh.push()
    assert mesh.deploy().exit_code == 0
    assert mesh.pull("thebes").output.startswith("thebes: deploy 2: ")


@pytest.mark.rule("C7", "F1")
def test_a_mistyped_sha256_is_no_wait_for_approval(mesh: Begun) -> None:
    added = add(mesh)
    mesh.push()
    wrong = enrol(mesh, added, "--root-sha256", "1" * 64)  # the last value wins
    assert wrong.exit_code == 2 and wrong.output.endswith("  try: gitmesh genesis --show\n"), wrong.output
    assert not mesh.root("thebes").exists(), "nothing was made, nor begins to pull"
    assert enrol(mesh, added).exit_code == 0


@pytest.mark.rule("C7", "F1")
def test_a_mistyped_sha256_is_found_by_the_first_pull_that_can(mesh: Begun) -> None:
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
def test_a_machine_that_enrols_before_the_first_deploy_is_told_what_it_waits_for(tmp_path: Path) -> None:
    mesh = Begun.make(tmp_path)
    mesh.genesis()
    enrolled = enrol(mesh, add(mesh))
    assert enrolled.exit_code == 0, enrolled.output
    assert "waiting for approval: origin has no trust root" in enrolled.output


@pytest.mark.rule("C7", "C10")
def test_the_token_is_nowhere_but_where_it_was_printed(mesh: Begun) -> None:
    added = add(mesh)
    seed = added.stdout.strip().rpartition(":")[2]
    mesh.push()
    enrolled = enrol(mesh, added)
    accept(mesh, "--fingerprint", shown(enrolled))
    mesh.push()
    assert seed not in added.stderr and seed not in enrolled.output
    for each in mesh.folder.rglob("*"):
        if each.is_file():
            assert seed.encode() not in each.read_bytes(), each


@pytest.mark.rule("C7", "S55")
def test_a_token_in_a_file_is_its_owners_alone(mesh: Begun) -> None:
    file = mesh.folder / "thebes.token"
    added = add(mesh, "--address", "10.7.0.14", "--token-file", file)
    assert added.exit_code == 0
    assert file.stat().st_mode & 0o777 == 0o600
    assert TOKEN.fullmatch(file.read_text()) and not TOKEN.search(added.output)
    words = line_of_file(added)
    done = gitmesh(*words, "--token-file", file, "--root", mesh.root("thebes"))
    assert done.exit_code == 0, done.output
    assert accept(mesh, "--fingerprint", shown(done)).exit_code == 0
    held = file.read_bytes()
    again = add(mesh, "--address", "10.7.0.15", "--token-file", file, node="corinth")
    assert (again.exit_code, file.read_bytes()) == (1, held)
    assert not (mesh.mesh / "nodes/corinth.yaml").exists()


def test_nobody_is_told_to_remove_a_device_for_a_token(mesh: Begun) -> None:
    (mesh.folder / "null").symlink_to("/dev/null")
    done = add(mesh, "--address", "10.7.0.14", "--token-file", mesh.folder / "null")
    assert done.exit_code == 1 and "try: rm " not in done.output and "omit --token-file" in done.output


def line_of_file(added: Result) -> list[str]:
    line = next(each for each in added.output.splitlines() if each.startswith("  gitmesh enrol "))
    return [each for each in shlex.split(line)[1:] if each not in ("--token", "-")]


@pytest.mark.rule("S56", "C10")
def test_a_token_that_others_may_read_or_that_is_none_is_refused(mesh: Begun) -> None:
    added = add(mesh)
    words, file = line_of(added)[:-2], mesh.folder / "token"
    file.write_text(added.stdout)
    file.chmod(0o644)
    done = gitmesh(*words, "--token-file", file, "--root", mesh.root("thebes"))
    assert (done.exit_code, done.output.endswith(f"  try: chmod 600 {file}\n")) == (1, True)
    file.chmod(0o600)
    for given, what in (
        ("no token", "not an enrolment token"),
        (added.stdout.replace("thebes", "athens"), "this token is for node `athens`"),
    ):
        done = gives(given, *words, "--token", "-", "--root", mesh.root("thebes"))
        assert (done.exit_code, what in done.output) == (2, True), done.output
    done = gitmesh(*words, "--token", added.stdout.strip(), "--root", mesh.root("thebes"))
    assert (done.exit_code, "a token on the command line" in done.output) == (2, True)
    assert added.stdout.strip() not in done.output
    assert not mesh.root("thebes").exists(), "no key was made"


def test_a_second_token_takes_the_place_of_the_first(mesh: Begun) -> None:
    first = add(mesh)
    second = add(mesh, "--label", "edge")
    assert second.exit_code == 0
    assert said_of(mesh).count("enrol:") == 1 and "edge" in said_of(mesh)
    enrolled = enrol(mesh, first)
    done = accept(mesh, "--fingerprint", shown(enrolled))
    assert (done.exit_code, "failed verification: enrol: signed by 1 of the 2" in done.output) == (3, True)
    enrolled = enrol(mesh, second)
    assert accept(mesh, "--fingerprint", shown(enrolled)).exit_code == 0


# --- Rejected enrolments ------------------------------------------------------------------------------


@pytest.mark.rule("C7")
def test_nothing_that_the_controller_or_git_holds_makes_a_valid_enrolment(mesh: Begun) -> None:
    """Sign an attacker's keys with the signing keys of the control node and of another node."""
    add(mesh)
    before = said_of(mesh)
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
        send(mesh, "thebes", sign_document(document, signers))
        done = accept(mesh, "--fingerprint", "whatever")
        assert (done.exit_code, "failed verification" in done.output) == (3, True), done.output
    assert said_of(mesh) == before


def send(mesh: Begun, node: str, blob: bytes, name: str = FILE) -> None:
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
def test_a_hostile_enrolment_is_refused_and_not_shown(mesh: Begun, blob: bytes) -> None:
    add(mesh)
    send(mesh, "thebes", blob)
    done = accept(mesh, "--fingerprint", "whatever")
    assert (done.exit_code, "failed verification" in done.output) == (3, True), done.output
    assert "\x1b" not in done.output


@pytest.mark.rule("C7")
def test_keys_whose_fingerprint_differs_are_not_taken(mesh: Begun) -> None:
    """A thief with the token enrols first, with a different fingerprint from the real machine."""
    added = add(mesh)
    theirs = enrol(mesh, added, node="the-thief")
    ours = gives(added.stdout, *line_of(added), "--root", mesh.root("thebes"), "--no-pull")
    assert shown(theirs) != shown(ours)
    before = said_of(mesh)
    done = accept(mesh, "--fingerprint", shown(theirs))
    assert (done.exit_code, "does not match" in done.output) == (3, True)
    assert said_of(mesh) == before


def test_without_a_terminal_the_fingerprint_has_to_be_said(mesh: Begun) -> None:
    enrol(mesh, add(mesh))
    before = said_of(mesh)
    done = accept(mesh)
    assert (done.exit_code, "try: gitmesh node accept thebes --fingerprint" in done.output) == (2, True)
    assert said_of(mesh) == before


def test_a_node_that_nobody_enrolled_and_one_without_a_token(mesh: Begun) -> None:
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
def test_row_61_a_hostile_node_id_makes_no_file(mesh: Begun, node: str) -> None:
    before = contents(mesh.mesh)
    for command in ("add", "accept"):
        more = ("--address", "10.7.0.14") if command == "add" else ()
        done = gitmesh("node", command, "--repo", mesh.mesh, *more, "--", node)
        assert done.exit_code == 2, done.output
        assert "\x1b" not in done.output
    assert contents(mesh.mesh) == before


@pytest.mark.rule("S61", "F6")
def test_row_61_a_twin_of_a_node_in_git_is_refused(mesh: Begun) -> None:
    """Names that differ only by case or lookalike letters could be mistaken for one node."""
    for twin in ("Athens", "athe\u0578s"):
        path = mesh.mesh / f"nodes/{twin}.yaml"
        path.write_text("address: 10.7.0.99\n")
        done = gitmesh("check", "--repo", mesh.mesh)
        assert done.exit_code == 3, done.output
        path.unlink()


def test_what_its_file_may_not_say_is_refused_before_it_is_written(mesh: Begun) -> None:
    for options in (("--address", "not an address"), ("--address", "10.7.0.14", "--ports", "9-1")):
        done = add(mesh, *options)
        assert (done.exit_code, done.output.startswith("refused: nodes/thebes.yaml: ")) == (3, True)
    assert add(mesh, "--address", "10.7.0.14", "--ports", "many").exit_code == 2
    assert add(mesh, "--public", "thebes.example.org").exit_code == 2, "an address is needed"
    assert not (mesh.mesh / "nodes/thebes.yaml").exists()


# --- Files on the machine -----------------------------------------------------------------------------


@pytest.mark.rule("C3", "S55")
def test_what_enrolment_leaves_on_the_machine(mesh: Begun) -> None:
    added = add(mesh)
    enrol(mesh, added, "--no-pull")
    root = mesh.root("thebes")
    held = {path for path in contents(root) if not path.startswith("var/lib/gitmesh/git/")}
    assert held == {
        "etc/gitmesh/keys/sign", "etc/gitmesh/keys/seal", "etc/gitmesh/node.yaml",
        f"{UNITS}/{SERVICE}", f"{UNITS}/{TIMER}", "usr/local/share/man/man8/gitmesh.8",
    }  # fmt: skip
    before = contents(root / "etc")
    again = enrol(mesh, added, "--no-pull")
    assert (again.exit_code, contents(root / "etc")) == (0, before), "run again, it makes no other keys"


@pytest.mark.real
def test_systemd_takes_the_units(mesh: Begun) -> None:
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
def test_over_ssh_the_node_gets_a_key_of_its_own_for_git(mesh: Begun) -> None:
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
    assert modes(root)["etc/gitmesh/keys/git"] == 0o600
    assert read_installation(root).access().ssh[0] == "-F"
    line = next(each for each in enrolled.output.splitlines() if len(each) > 500)
    done = accept(mesh, "--document", "-", "--fingerprint", shown(enrolled), given=line)
    assert done.exit_code == 0, done.output
    public = subprocess.run(
        ["ssh-keygen", "-y", "-f", root / "etc/gitmesh/keys/git"], capture_output=True, text=True, check=True
    ).stdout.split()[:2]
    assert f"git: '{' '.join(public)}'" in said_of(mesh)
    assert f"write to the mailbox:\n  {' '.join(public)}\n" in done.output, "nobody holds mesh-git here"
    assert gitmesh("check", "--repo", mesh.mesh).exit_code == 0
    assert enrol(mesh, added).exit_code == 0
    assert shown(enrol(mesh, added)) == shown(enrolled), "run again, it makes no other keys"


# --- over ssh ------------------------------------------------------------------------------------------


@pytest.mark.rule("C7")
def test_an_enrolment_that_is_printed_is_all_that_is_printed(mesh: Begun) -> None:
    """Callers over ssh, such as tests/lab, rely on standard output alone."""
    added = add(mesh)
    done = enrol(mesh, added, "--print")
    assert done.exit_code == 0 and done.stdout.count("\n") == 1
    accepted = gives(
        done.stdout, "node", "accept", "thebes", "--document", "-", "--repo", mesh.mesh,
        "--fingerprint", spoken_by(mesh, done.stdout),
    )  # fmt: skip
    assert accepted.exit_code == 0, accepted.output
    assert (mesh.root("thebes") / UNITS / TIMER).exists()


def spoken_by(mesh: Begun, line: str) -> str:
    """The fingerprint that `node accept` shows for an enrolment."""
    wrong = gives(
        line, "node", "accept", "thebes", "--document", "-", "--repo", mesh.mesh, "--fingerprint", "x"
    )
    return shown(wrong)


def test_a_machine_that_ssh_does_not_reach_changes_nothing(mesh: Begun) -> None:
    before = contents(mesh.mesh)
    done = add(mesh, "--address", "10.7.0.14", "--on", "root@nowhere.invalid")
    assert done.exit_code == 1
    assert "failed on root@nowhere.invalid (exit 255); nothing was written" in done.output
    done = add(mesh, "--address", "10.7.0.14", "--on", ".", "--token-file", mesh.folder / "token")
    assert done.exit_code == 2 and "--token-file cannot be used" in done.output
    assert contents(mesh.mesh) == before
