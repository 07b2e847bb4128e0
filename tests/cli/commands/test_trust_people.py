"""`trust join` and `trust leave`, and the names of key owners in messages."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from gitmesh.trust.documents import Role
from gitmesh.trust.keys import AgeKey
from gitmesh.trust.ssh_sign import SshSigner
from tests.cli.commands.test_trust import NEXT, begun, current_root, people, pub, root_key_file, run
from tests.cli.mesh_setup import MeshSetup, gitmesh
from tests.trust.ssh_operators import operator
from tests.world import DATABASE, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

__all__ = ["begun", "people"]


def role_of(threshold: int, *signers: SshSigner) -> Role:
    return Role(tuple(each.public_text for each in signers), threshold)


def sign_root(begun: MeshSetup, *signers: SshSigner) -> None:
    for each in signers:
        run(begun, "sign", "--key", each.file)


@pytest.fixture
def three(begun: MeshSetup, people: dict[str, SshSigner]) -> tuple[SshSigner, ...]:
    """Alice, bob and carol, of whom two approve and two sign roots."""
    for name, each in people.items():
        run(begun, "join", name, pub(each))
    output = run(begun, "approvers", "--threshold", "2", "--key", root_key_file(begun))
    assert f"wrote {NEXT}" in output
    alice, bob, carol = people.values()
    sign_root(begun, alice, carol)
    return alice, bob, carol


@pytest.mark.rule("F3")
def test_operators_replace_genesis_root_key(begun: MeshSetup, three: tuple[SshSigner, ...]) -> None:
    root = current_root(begun)
    assert root.version == 2, "four changes, one root"
    assert root.roles.approver == root.roles.root == role_of(2, *three)
    output = run(begun, "show")
    assert "warning" not in output
    for name, each in zip(("alice", "bob", "carol"), three, strict=True):
        assert output.count(f"{each.public.fingerprint} ({name})") == 2
    assert "not a root key" in run(begun, "renew", "--key", root_key_file(begun), code=1)


@pytest.mark.rule("F3")
def test_warns_if_one_person_meets_threshold(
    begun: MeshSetup, people: dict[str, SshSigner], tmp_path: Path
) -> None:
    added = [part for each in people.values() for part in ("--add", pub(each))]
    run(begun, "approvers", *added, "--threshold", "2", "--roots-stay", "--key", root_key_file(begun))
    before = current_root(begun).roles.root
    assert before.threshold == 1
    output = run(begun, "show")
    assert f"2 signatures, but 1 of these root keys can change that rule: {before.keys[0]}" in output
    assert json.loads(run(begun, "show", "--format", "json"))["beware"]
    # Joining must not grant a root key that meets the threshold alone.
    run(begun, "join", "bob", pub(people["bob"]), "--key", root_key_file(begun))
    assert current_root(begun).roles.root == before
    both = [pub(people["alice"]), pub(operator(tmp_path, "token"))]
    run(begun, "join", "alice", *both, "--key", root_key_file(begun))
    assert "alice has 2 keys of the role approver, enough to meet its threshold alone" in run(begun, "show")


@pytest.mark.rule("F3")
def test_raising_root_threshold_first_is_safe(begun: MeshSetup, people: dict[str, SshSigner]) -> None:
    """Root keys first, as `trust show` advises, and the approvers after it."""
    alice, bob, carol = people.values()
    for name, each in people.items():
        run(begun, "join", name, pub(each), "--key", root_key_file(begun))
    assert "gitmesh trust roots --threshold 2" in run(begun, "show")
    run(begun, "roots", "--threshold", "2", "--key", root_key_file(begun), "--key", alice.file)
    genesis = current_root(begun).roles.root.keys[0]
    assert f"anyone who holds {genesis} and their own root key" in run(begun, "show")
    run(
        begun,
        "approvers",
        "--threshold",
        "2",
        "--key",
        root_key_file(begun),
        "--key",
        alice.file,
        "--key",
        bob.file,
    )
    assert (
        current_root(begun).roles.root == current_root(begun).roles.approver == role_of(2, alice, bob, carol)
    )
    assert "warning" not in run(begun, "show")
    assert "not a root key" in run(
        begun, "approvers", "--merge", "--key", root_key_file(begun), "--key", alice.file, code=1
    )


@pytest.mark.rule("F3")
def test_two_root_keys_of_one_person_count_once(
    begun: MeshSetup, three: tuple[SshSigner, ...], tmp_path: Path
) -> None:
    alice, bob, carol = three
    token = operator(tmp_path, "token")
    run(begun, "join", "alice", pub(alice), pub(token), "--key", alice.file, "--key", bob.file)
    version = current_root(begun).version
    output = run(begun, "approvers", "--merge", "--key", alice.file, "--key", token.file)
    assert "needs 1 more signature" in output and current_root(begun).version == version
    assert f"{token.public.fingerprint} (alice)" not in output.partition("needs 1 more signature")[2]
    sign_root(begun, carol)
    assert current_root(begun).version == version + 1
    # With fewer people than the threshold, keys count separately, or the root could never change.
    run(
        begun, "roots", "--remove", pub(bob), "--remove", pub(carol), "--key", alice.file, "--key", carol.file
    )
    run(begun, "sign", "--key", token.file)
    run(begun, "renew", "--key", alice.file, "--key", token.file)
    assert current_root(begun).version == version + 3


def test_join_replaces_previous_key(begun: MeshSetup, three: tuple[SshSigner, ...], tmp_path: Path) -> None:
    alice, bob, carol = three
    new = operator(tmp_path, "new")
    output = run(begun, "join", "carol", pub(new), "--key", alice.file)
    assert f"{carol.public.fingerprint} (carol)" in output and f"{new.public.fingerprint} (carol)" in output
    assert f"merge into main: {new.public.fingerprint}" in output
    assert f"remove the old key, which still has git access: {carol.public.fingerprint}" in output
    sign_root(begun, bob)
    assert current_root(begun).roles.root == current_root(begun).roles.approver == role_of(2, alice, bob, new)
    assert "belongs to carol" in run(begun, "join", "dave", pub(new), code=2)


@pytest.mark.rule("S15")
def test_leave_removes_all_roles_and_warns(begun: MeshSetup, three: tuple[SshSigner, ...]) -> None:
    alice, bob, _ = three
    recovery = AgeKey.generate().public_text
    run(begun, "join", "carol", recovery, "--key", alice.file, "--key", bob.file)
    assert recovery in current_root(begun).recovery.age
    output = run(begun, "leave", "carol", "--key", alice.file, "--key", bob.file)
    assert "root: 2 of 2 keys must sign; if one key is lost" in output
    assert f"remove carol's account and keys: {three[2].public.fingerprint}\n" in output
    after = current_root(begun)
    assert after.roles.root == after.roles.approver == role_of(2, alice, bob)
    assert recovery not in after.recovery.age
    assert "leave bob --threshold 1" in run(begun, "leave", "bob", code=2)
    run(begun, "leave", "bob", "--threshold", "1", "--key", alice.file, "--key", bob.file)
    assert current_root(begun).roles.root == role_of(1, alice)
    assert "alice is the only operator" in run(begun, "leave", "alice", code=2)
    assert "no operator is named `alicia`; did you mean `alice`?" in run(begun, "leave", "alicia", code=2)


def test_repeated_leave_lists_the_manual_steps(begun: MeshSetup, three: tuple[SshSigner, ...]) -> None:
    key = ("--key", three[0].file)
    steps = json.loads(run(begun, "leave", "carol", *key, "--format", "json"))["left"]
    for options in ((), key):
        assert steps[0] in run(begun, "leave", "carol", *options)
        assert json.loads(run(begun, "leave", "carol", *options, "--format", "json"))["left"] == steps


def test_changing_pending_root_voids_signatures(begun: MeshSetup, three: tuple[SshSigner, ...]) -> None:
    alice, bob, _ = three
    recovery = AgeKey.generate().public_text
    run(begun, "leave", "carol", "--key", alice.file)
    output = run(begun, "recovery", "--add", recovery)
    assert "must sign again" in output and f"{alice.public.fingerprint} (alice)" in output
    assert "already up to date" in run(begun, "recovery", "--add", recovery)
    void = json.loads(run(begun, "recovery", "--remove", recovery, "--format", "json"))["void"]
    assert void == [], "nobody has signed what was just changed"
    run(begun, "recovery", "--add", recovery, "--key", bob.file)
    assert current_root(begun).version == 2
    sign_root(begun, alice)
    after = current_root(begun)
    assert after.version == 3 and recovery in after.recovery.age
    assert after.roles.root == role_of(2, alice, bob)


@pytest.mark.rule("S15")
@pytest.mark.parametrize("way", ["genesis", "approvers", "roots"])
def test_keys_get_owners_however_they_are_added(
    tmp_path: Path, people: dict[str, SshSigner], way: str
) -> None:
    mesh, (alice, bob, carol) = MeshSetup.make(tmp_path), people.values()
    files = [pub(each) for each in people.values()]
    if way == "genesis":
        options = [part for each in files for part in ("--operator", each)]
        done = mesh.genesis("--approve", "operators", *options, "--threshold", "2")
        assert done.exit_code == 0, done.output
        sign_root(mesh, alice, bob)
    else:
        assert mesh.genesis().exit_code == 0
        added = [part for each in files for part in ("--add", each)]
        run(
            mesh,
            way,
            *added,
            "--threshold",
            "2",
            "--key",
            root_key_file(mesh),
            "--key",
            alice.file,
            "--key",
            bob.file,
        )
        if way == "roots":
            run(mesh, "approvers", "--threshold", "2", "--key", alice.file, "--key", bob.file)
    new = operator(tmp_path, "new")
    run(mesh, "join", "carol", pub(new), "--key", alice.file, "--key", bob.file)
    for role in (current_root(mesh).roles.approver, current_root(mesh).roles.root):
        assert carol.public_text not in role.keys and new.public_text in role.keys
    run(mesh, "leave", "carol", "--key", alice.file, "--key", bob.file)
    assert current_root(mesh).roles.approver == role_of(2, alice, bob)


@pytest.mark.rule("S15")
def test_unowned_key_must_be_named_first(
    begun: MeshSetup, three: tuple[SshSigner, ...], tmp_path: Path
) -> None:
    """Earlier releases did not record key owners."""
    alice, bob, carol = three
    for name in ("bob", "carol"):
        (begun.mesh / f"trust/{name}.pub").unlink()
    new, before = operator(tmp_path, "new"), current_root(begun)
    for command in (["join", "carol", pub(new)], ["leave", "carol"], ["leave", "alice"]):
        said = run(begun, *command, code=2)
        assert bob.public.fingerprint in said and carol.public.fingerprint in said
        assert "try: gitmesh trust join NAME SHA256:" in said
    assert f"join NAME {carol.public.fingerprint}" in run(begun, "show")
    assert "no unowned key" in run(begun, "join", "carol", "SHA256:nobodys", code=2)
    run(begun, "join", "bob", bob.public.fingerprint)
    run(begun, "join", "carol", carol.public.fingerprint)
    assert (
        current_root(begun) == before
        and not (begun.mesh / NEXT).exists()
        and "warning" not in run(begun, "show")
    )
    run(begun, "join", "carol", pub(new), "--key", alice.file, "--key", bob.file)
    assert current_root(begun).roles.root == current_root(begun).roles.approver == role_of(2, alice, bob, new)


def test_owner_name_comes_from_file_or_comment(
    begun: MeshSetup, people: dict[str, SshSigner], tmp_path: Path
) -> None:
    keys = {name: each.public_text for name, each in people.items()}
    given = {
        "id_ed25519.pub": f"{keys['alice']} ada@laptop",
        "a/id_ed25519.pub": f"{keys['bob']} root@athens",
    }
    given |= {"Ada.pub": f"{keys['carol']} ada@phone"}
    for name, line in given.items():
        (tmp_path / "a").mkdir(exist_ok=True)
        (tmp_path / name).write_text(line + "\n")
    added = [part for name in given for part in ("--add", tmp_path / name)]
    output = run(begun, "approvers", *added, "--threshold", "2", "--key", root_key_file(begun))
    assert [each.name for each in (begun.mesh / "trust").glob("*.pub")] == ["ada.pub"]
    assert (begun.mesh / "trust/ada.pub").read_text() == f"{keys['alice']} ada\n"
    for name in ("bob", "carol"):
        assert f"key {people[name].public.fingerprint} has no recorded owner" in output


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["Alice", "FILE"], "a name may contain only"),
        (["alice", "age1nothing"], "not a valid age recipient"),
        (["alice", "ssh-rsa AAAA"], "not an OpenSSH Ed25519 key"),
        (["alice", "NOTHING"], "No such file"),
        (["alice", "WIDE"], "save it as UTF-8"),
        (["alice", "MACHINE"], "a machine key"),
    ],
)
def test_invalid_join_writes_nothing(
    begun: MeshSetup, tmp_path: Path, arguments: list[str], said: str
) -> None:
    (tmp_path / "FILE").write_text("{}")
    (tmp_path / "WIDE").write_text("ssh-ed25519 AAAA", "utf-32")
    (tmp_path / "MACHINE").write_text(current_root(begun).roles.deployer.keys[0])
    given = [str(tmp_path / each) if each.isupper() else each for each in arguments]
    assert said in run(begun, "join", *given, code=2)
    assert [each.name for each in (begun.mesh / "trust").iterdir()] == ["1.root.json"]


@pytest.mark.rule("G14")
def test_leave_rotates_revealed_secrets(tmp_path: Path, people: dict[str, SshSigner]) -> None:
    mesh = MeshSetup.enrolled(tmp_path)
    run(mesh, "join", "alice", pub(people["alice"]), "--key", root_key_file(mesh))
    run(mesh, "join", "bob", pub(people["bob"]), "--key", root_key_file(mesh))
    run(mesh, "approvers", "--threshold", "1", "--key", root_key_file(mesh))
    (mesh.mesh / "reveals.yaml").write_text(f"{DATABASE}: {people['bob'].public_text}\n")
    new = run(mesh, "join", "bob", pub(people["carol"]))
    assert f"if the old key may be compromised: gitmesh rotate {DATABASE}" in new
    assert not (mesh.mesh / "reveals.yaml").exists(), "the next value would be shown to the old key"
    (mesh.mesh / "reveals.yaml").write_text(f"{DATABASE}: {people['bob'].public_text}\n")
    output = run(mesh, "leave", "bob", "--key", root_key_file(mesh))
    assert f"requested rotation of: {DATABASE}" in output
    assert DATABASE in (mesh.mesh / f"rotations.d/{DATABASE}.yaml").read_text()
    assert not (mesh.mesh / "reveals.yaml").exists()
    assert gitmesh("check", "--repo", mesh.mesh).exit_code == 0


@pytest.mark.rule("F3")
def test_partly_signed_root_is_reported(tmp_path: Path, people: dict[str, SshSigner]) -> None:
    begun = MeshSetup.enrolled(tmp_path)
    for name, each in people.items():
        run(begun, "join", name, pub(each))
    run(begun, "approvers", "--threshold", "2", "--key", root_key_file(begun))
    begun.push()
    deployed, status = begun.deploy(), gitmesh("status", "--repo", begun.mesh)
    for done in (deployed, status):
        assert done.exit_code == 0, done.output
        assert "root 2 needs signatures from 2 of SHA256:" in done.output and "(alice), " in done.output
        assert "gitmesh trust sign --key FILE" in done.output
    sign_root(begun, *[*people.values()][:2])
    begun.push()
    assert "root 2 needs" not in begun.deploy().output
    output = gitmesh("status", "athens", "--repo", begun.mesh).output
    assert "needs 2 more signatures" in output and "gitea@athens" in output, output


@pytest.fixture
def team(tmp_path: Path, people: dict[str, SshSigner]) -> MeshSetup:
    """Return a 2-of-3 mesh in which alice has signed and pushed carol's removal."""
    begun = MeshSetup.enrolled(tmp_path)
    alice, bob, _ = people.values()
    for name, each in people.items():
        run(begun, "join", name, pub(each))
    run(
        begun,
        "approvers",
        "--threshold",
        "2",
        "--key",
        root_key_file(begun),
        "--key",
        alice.file,
        "--key",
        bob.file,
    )
    begun.push()
    for each in (alice, bob):
        assert gitmesh("approve", "--repo", begun.mesh, "--key", each.file, "--yes").exit_code == 0
    assert begun.deploy().exit_code == 0
    run(begun, "leave", "carol", "--key", alice.file)
    begun.push()
    return begun


def test_outdated_clone_reports_pending_root(team: MeshSetup, people: dict[str, SshSigner]) -> None:
    git(team.mesh, "reset", "--hard", "HEAD~1")
    for command in (["status"], ["approve"], ["approve", "--key", str(people["bob"].file)]):
        said = gitmesh(*command, "--repo", team.mesh).output
        assert "root 3 needs signatures from 1 of" in said and "no pending approvals" not in said, said
    assert "try: git " in run(team, "sign", "--key", people["bob"].file, code=1)


def test_uncommitted_signed_root_is_reported(team: MeshSetup, people: dict[str, SshSigner]) -> None:
    sign_root(team, people["bob"])
    git(team.mesh, "commit", "-am", "signed")
    git(team.mesh, "push", "origin", "HEAD:main")
    output = gitmesh("status", "--repo", team.mesh).output
    assert "root 3 is in this clone but not on main" in output, output


def test_root_version_is_not_reused(team: MeshSetup) -> None:
    git(team.mesh, "rm", "trust/2.root.json", NEXT)
    assert "is missing trust/2.root.json" in run(team, "renew", "--key", root_key_file(team), code=1)
    team.push()
    fresh = team.folder / "fresh"
    git(team.folder, "clone", "-b", "main", "origin.git", "fresh")
    renew = ("trust", "renew", "--repo", fresh, "--key", root_key_file(team))
    assert "is missing trust/2.root.json" in gitmesh(*renew).output
    # A clone with only main cannot detect this, so the controller suggests the fix.
    git(fresh, "update-ref", "-d", "refs/remotes/origin/deploy")
    assert gitmesh(*renew).exit_code == 0
    (team.mesh / "trust/2.root.json").write_bytes((fresh / "trust/2.root.json").read_bytes())
    team.push()
    output = team.deploy().output
    assert "git log -- trust/2.root.json" in output and "was recreated" not in output, output


def test_extra_key_in_file_is_reported(
    begun: MeshSetup, people: dict[str, SshSigner], tmp_path: Path
) -> None:
    both = tmp_path / "both.pub"
    both.write_text(pub(people["alice"]).read_text() + pub(people["bob"]).read_text())
    assert "contains 2 keys" in run(begun, "join", "alice", both, code=2)
    assert "only the first" in run(begun, "roots", "--add", both)


def test_key_file_may_have_bom_and_crlf(
    begun: MeshSetup, people: dict[str, SshSigner], tmp_path: Path
) -> None:
    file = tmp_path / "alice.pub"
    file.write_text(pub(people["alice"]).read_text(), "utf-8-sig", newline="\r\n")
    assert f"{people['alice'].public.fingerprint} (alice)" in run(begun, "roots", "--add", file)
