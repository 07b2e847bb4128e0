"""`trust join` and `trust leave`, and the names of key owners in messages."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from gitmesh.trust.documents import Role
from gitmesh.trust.keys import AgeKey
from gitmesh.trust.ssh_sign import SshSigner
from tests.cli.begun import Begun, gitmesh
from tests.cli.test_trust import NEXT, begun, key, newest, people, pub, run
from tests.trust.people import operator
from tests.world import DATABASE, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

__all__ = ["begun", "people"]


def of(threshold: int, *signers: SshSigner) -> Role:
    return Role(tuple(each.public_text for each in signers), threshold)


def signed(begun: Begun, *signers: SshSigner) -> None:
    for each in signers:
        run(begun, "sign", "--key", each.file)


@pytest.fixture
def three(begun: Begun, people: dict[str, SshSigner]) -> tuple[SshSigner, ...]:
    """Alice, bob and carol, of whom two approve and two sign roots."""
    for name, each in people.items():
        run(begun, "join", name, pub(each))
    said = run(begun, "approvers", "--threshold", "2", "--key", key(begun))
    assert f"wrote {NEXT}" in said
    alice, bob, carol = people.values()
    signed(begun, alice, carol)
    return alice, bob, carol


@pytest.mark.rule("F3")
def test_who_joined_approves_and_the_old_root_key_decides_nothing(
    begun: Begun, three: tuple[SshSigner, ...]
) -> None:
    root = newest(begun)
    assert root.version == 2, "four changes, one root"
    assert root.roles.approver == root.roles.root == of(2, *three)
    said = run(begun, "show")
    assert "warning" not in said
    for name, each in zip(("alice", "bob", "carol"), three, strict=True):
        assert said.count(f"{each.public.fingerprint} ({name})") == 2
    assert "not a root key" in run(begun, "renew", "--key", key(begun), code=1)


@pytest.mark.rule("F3")
def test_who_could_still_decide_alone_is_named(
    begun: Begun, people: dict[str, SshSigner], tmp_path: Path
) -> None:
    added = [part for each in people.values() for part in ("--add", pub(each))]
    run(begun, "approvers", *added, "--threshold", "2", "--roots-stay", "--key", key(begun))
    before = newest(begun).roles.root
    assert before.threshold == 1
    said = run(begun, "show")
    assert f"2 signatures, but 1 of these root keys can change that rule: {before.keys[0]}" in said
    assert json.loads(run(begun, "show", "--format", "json"))["beware"]
    # Joining must not grant a root key that meets the threshold alone.
    run(begun, "join", "bob", pub(people["bob"]), "--key", key(begun))
    assert newest(begun).roles.root == before
    both = [pub(people["alice"]), pub(operator(tmp_path, "token"))]
    run(begun, "join", "alice", *both, "--key", key(begun))
    assert "alice has 2 keys of the role approver, enough to meet its threshold alone" in run(begun, "show")


@pytest.mark.rule("F3")
def test_in_no_order_does_one_person_decide_alone(begun: Begun, people: dict[str, SshSigner]) -> None:
    """Root keys first, as `trust show` advises, and the approvers after it."""
    alice, bob, carol = people.values()
    for name, each in people.items():
        run(begun, "join", name, pub(each), "--key", key(begun))
    assert "gitmesh trust roots --threshold 2" in run(begun, "show")
    run(begun, "roots", "--threshold", "2", "--key", key(begun), "--key", alice.file)
    genesis = newest(begun).roles.root.keys[0]
    assert f"anyone who holds {genesis} and their own root key" in run(begun, "show")
    run(begun, "approvers", "--threshold", "2", "--key", key(begun), "--key", alice.file, "--key", bob.file)
    assert newest(begun).roles.root == newest(begun).roles.approver == of(2, alice, bob, carol)
    assert "warning" not in run(begun, "show")
    assert "not a root key" in run(
        begun, "approvers", "--merge", "--key", key(begun), "--key", alice.file, code=1
    )


@pytest.mark.rule("F3")
def test_two_root_keys_of_one_person_count_once(
    begun: Begun, three: tuple[SshSigner, ...], tmp_path: Path
) -> None:
    alice, bob, carol = three
    token = operator(tmp_path, "token")
    run(begun, "join", "alice", pub(alice), pub(token), "--key", alice.file, "--key", bob.file)
    version = newest(begun).version
    said = run(begun, "approvers", "--merge", "--key", alice.file, "--key", token.file)
    assert "needs 1 more signature" in said and newest(begun).version == version
    assert f"{token.public.fingerprint} (alice)" not in said.partition("needs 1 more signature")[2]
    signed(begun, carol)
    assert newest(begun).version == version + 1
    # With fewer people than the threshold, keys count separately, or the root could never change.
    run(
        begun, "roots", "--remove", pub(bob), "--remove", pub(carol), "--key", alice.file, "--key", carol.file
    )
    run(begun, "sign", "--key", token.file)
    run(begun, "renew", "--key", alice.file, "--key", token.file)
    assert newest(begun).version == version + 3


def test_another_key_takes_the_place_of_the_one_before(
    begun: Begun, three: tuple[SshSigner, ...], tmp_path: Path
) -> None:
    alice, bob, carol = three
    new = operator(tmp_path, "new")
    said = run(begun, "join", "carol", pub(new), "--key", alice.file)
    assert f"{carol.public.fingerprint} (carol)" in said and f"{new.public.fingerprint} (carol)" in said
    assert f"merge into main: {new.public.fingerprint}" in said
    assert f"remove the old key, which still has git access: {carol.public.fingerprint}" in said
    signed(begun, bob)
    assert newest(begun).roles.root == newest(begun).roles.approver == of(2, alice, bob, new)
    assert "belongs to carol" in run(begun, "join", "dave", pub(new), code=2)


@pytest.mark.rule("S15")
def test_who_leaves_leaves_every_role_and_what_that_means_is_said_before(
    begun: Begun, three: tuple[SshSigner, ...]
) -> None:
    alice, bob, _ = three
    recovery = AgeKey.generate().public_text
    run(begun, "join", "carol", recovery, "--key", alice.file, "--key", bob.file)
    assert recovery in newest(begun).recovery.age
    said = run(begun, "leave", "carol", "--key", alice.file, "--key", bob.file)
    assert "root: 2 of 2 keys must sign; if one key is lost" in said
    assert f"remove carol's account and keys: {three[2].public.fingerprint}\n" in said
    after = newest(begun)
    assert after.roles.root == after.roles.approver == of(2, alice, bob)
    assert recovery not in after.recovery.age
    assert "leave bob --threshold 1" in run(begun, "leave", "bob", code=2)
    run(begun, "leave", "bob", "--threshold", "1", "--key", alice.file, "--key", bob.file)
    assert newest(begun).roles.root == of(1, alice)
    assert "alice is the only operator" in run(begun, "leave", "alice", code=2)
    assert "no operator is named `alicia`; did you mean `alice`?" in run(begun, "leave", "alicia", code=2)


def test_two_changes_wait_together_and_who_signed_the_first_signs_again(
    begun: Begun, three: tuple[SshSigner, ...]
) -> None:
    alice, bob, _ = three
    recovery = AgeKey.generate().public_text
    run(begun, "leave", "carol", "--key", alice.file)
    said = run(begun, "recovery", "--add", recovery)
    assert "must sign again" in said and f"{alice.public.fingerprint} (alice)" in said
    assert "already up to date" in run(begun, "recovery", "--add", recovery)
    void = json.loads(run(begun, "recovery", "--remove", recovery, "--format", "json"))["void"]
    assert void == [], "nobody has signed what was just changed"
    run(begun, "recovery", "--add", recovery, "--key", bob.file)
    assert newest(begun).version == 2
    signed(begun, alice)
    after = newest(begun)
    assert after.version == 3 and recovery in after.recovery.age
    assert after.roles.root == of(2, alice, bob)


@pytest.mark.rule("S15")
@pytest.mark.parametrize("way", ["genesis", "approvers", "roots"])
def test_whoever_comes_in_has_a_name_and_a_stolen_key_goes(
    tmp_path: Path, people: dict[str, SshSigner], way: str
) -> None:
    mesh, (alice, bob, carol) = Begun.make(tmp_path), people.values()
    files = [pub(each) for each in people.values()]
    if way == "genesis":
        options = [part for each in files for part in ("--operator", each)]
        done = mesh.genesis("--approve", "operators", *options, "--threshold", "2")
        assert done.exit_code == 0, done.output
        signed(mesh, alice, bob)
    else:
        assert mesh.genesis().exit_code == 0
        added = [part for each in files for part in ("--add", each)]
        run(mesh, way, *added, "--threshold", "2", "--key", key(mesh), "--key", alice.file, "--key", bob.file)
        if way == "roots":
            run(mesh, "approvers", "--threshold", "2", "--key", alice.file, "--key", bob.file)
    new = operator(tmp_path, "new")
    run(mesh, "join", "carol", pub(new), "--key", alice.file, "--key", bob.file)
    for role in (newest(mesh).roles.approver, newest(mesh).roles.root):
        assert carol.public_text not in role.keys and new.public_text in role.keys
    run(mesh, "leave", "carol", "--key", alice.file, "--key", bob.file)
    assert newest(mesh).roles.approver == of(2, alice, bob)


@pytest.mark.rule("S15")
def test_where_a_key_has_no_name_it_is_asked_for(
    begun: Begun, three: tuple[SshSigner, ...], tmp_path: Path
) -> None:
    """Earlier releases did not record key owners."""
    alice, bob, carol = three
    for name in ("bob", "carol"):
        (begun.mesh / f"trust/{name}.pub").unlink()
    new, before = operator(tmp_path, "new"), newest(begun)
    for command in (["join", "carol", pub(new)], ["leave", "carol"], ["leave", "alice"]):
        said = run(begun, *command, code=2)
        assert bob.public.fingerprint in said and carol.public.fingerprint in said
        assert "try: gitmesh trust join NAME SHA256:" in said
    assert f"join NAME {carol.public.fingerprint}" in run(begun, "show")
    assert "no unowned key" in run(begun, "join", "carol", "SHA256:nobodys", code=2)
    run(begun, "join", "bob", bob.public.fingerprint)
    run(begun, "join", "carol", carol.public.fingerprint)
    assert (
        newest(begun) == before and not (begun.mesh / NEXT).exists() and "warning" not in run(begun, "show")
    )
    run(begun, "join", "carol", pub(new), "--key", alice.file, "--key", bob.file)
    assert newest(begun).roles.root == newest(begun).roles.approver == of(2, alice, bob, new)


def test_a_name_is_the_files_or_the_keys_and_never_somebody_elses(
    begun: Begun, people: dict[str, SshSigner], tmp_path: Path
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
    said = run(begun, "approvers", *added, "--threshold", "2", "--key", key(begun))
    assert [each.name for each in (begun.mesh / "trust").glob("*.pub")] == ["ada.pub"]
    assert (begun.mesh / "trust/ada.pub").read_text() == f"{keys['alice']} ada\n"
    for name in ("bob", "carol"):
        assert f"key {people[name].public.fingerprint} has no recorded owner" in said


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
def test_who_can_not_join(begun: Begun, tmp_path: Path, arguments: list[str], said: str) -> None:
    (tmp_path / "FILE").write_text("{}")
    (tmp_path / "WIDE").write_text("ssh-ed25519 AAAA", "utf-16")
    (tmp_path / "MACHINE").write_text(newest(begun).roles.deployer.keys[0])
    given = [str(tmp_path / each) if each.isupper() else each for each in arguments]
    assert said in run(begun, "join", *given, code=2)
    assert [each.name for each in (begun.mesh / "trust").iterdir()] == ["1.root.json"]


@pytest.mark.rule("G14")
def test_who_leaves_was_shown_secrets_that_get_new_values(
    tmp_path: Path, people: dict[str, SshSigner]
) -> None:
    mesh = Begun.enrolled(tmp_path)
    run(mesh, "join", "alice", pub(people["alice"]), "--key", key(mesh))
    run(mesh, "join", "bob", pub(people["bob"]), "--key", key(mesh))
    run(mesh, "approvers", "--threshold", "1", "--key", key(mesh))
    (mesh.mesh / "reveals.yaml").write_text(f"{DATABASE}: {people['bob'].public_text}\n")
    new = run(mesh, "join", "bob", pub(people["carol"]))
    assert f"if the old key may be compromised: gitmesh rotate {DATABASE}" in new
    assert not (mesh.mesh / "reveals.yaml").exists(), "the next value would be shown to the old key"
    (mesh.mesh / "reveals.yaml").write_text(f"{DATABASE}: {people['bob'].public_text}\n")
    said = run(mesh, "leave", "bob", "--key", key(mesh))
    assert f"requested rotation of: {DATABASE}" in said
    assert DATABASE in (mesh.mesh / "rotations.yaml").read_text()
    assert not (mesh.mesh / "reveals.yaml").exists()
    assert gitmesh("check", "--repo", mesh.mesh).exit_code == 0


@pytest.mark.rule("F3")
def test_a_change_that_is_signed_by_half_is_spoken_of_until_it_counts(
    tmp_path: Path, people: dict[str, SshSigner]
) -> None:
    begun = Begun.enrolled(tmp_path)
    for name, each in people.items():
        run(begun, "join", name, pub(each))
    run(begun, "approvers", "--threshold", "2", "--key", key(begun))
    begun.push()
    deployed, status = begun.deploy(), gitmesh("status", "--repo", begun.mesh)
    for done in (deployed, status):
        assert done.exit_code == 0, done.output
        assert "root 2 needs signatures from 2 of SHA256:" in done.output and "(alice), " in done.output
        assert "gitmesh trust sign --key FILE" in done.output
    signed(begun, *[*people.values()][:2])
    begun.push()
    assert "root 2 needs" not in begun.deploy().output
    said = gitmesh("status", "athens", "--repo", begun.mesh).output
    assert "needs 2 more signatures" in said and "gitea@athens" in said, said


@pytest.fixture
def team(tmp_path: Path, people: dict[str, SshSigner]) -> Begun:
    """Return a 2-of-3 mesh in which alice has signed and pushed carol's removal."""
    begun = Begun.enrolled(tmp_path)
    alice, bob, _ = people.values()
    for name, each in people.items():
        run(begun, "join", name, pub(each))
    run(begun, "approvers", "--threshold", "2", "--key", key(begun), "--key", alice.file, "--key", bob.file)
    begun.push()
    for each in (alice, bob):
        assert gitmesh("approve", "--repo", begun.mesh, "--key", each.file, "--yes").exit_code == 0
    assert begun.deploy().exit_code == 0
    run(begun, "leave", "carol", "--key", alice.file)
    begun.push()
    return begun


def test_a_root_that_waits_is_named_in_a_clone_that_is_behind(
    team: Begun, people: dict[str, SshSigner]
) -> None:
    git(team.mesh, "reset", "--hard", "HEAD~1")
    for command in (["status"], ["approve"], ["approve", "--key", str(people["bob"].file)]):
        said = gitmesh(*command, "--repo", team.mesh).output
        assert "root 3 needs signatures from 1 of" in said and "no pending approvals" not in said, said
    assert "git pull" in run(team, "sign", "--key", people["bob"].file, code=1)


def test_a_signed_root_that_was_not_added_is_not_said_to_be_on_main(
    team: Begun, people: dict[str, SshSigner]
) -> None:
    signed(team, people["bob"])
    git(team.mesh, "commit", "-am", "signed")
    git(team.mesh, "push", "origin", "HEAD:main")
    said = gitmesh("status", "--repo", team.mesh).output
    assert "root 3 is in this clone but not on main" in said, said


def test_no_second_root_is_made_under_a_number_that_was_seen(team: Begun) -> None:
    git(team.mesh, "rm", "trust/2.root.json", NEXT)
    assert "is missing trust/2.root.json" in run(team, "renew", "--key", key(team), code=1)
    team.push()
    fresh = team.folder / "fresh"
    git(team.folder, "clone", "-b", "main", "origin.git", "fresh")
    renew = ("trust", "renew", "--repo", fresh, "--key", key(team))
    assert "is missing trust/2.root.json" in gitmesh(*renew).output
    # A clone with only main cannot detect this, so the controller suggests the fix.
    git(fresh, "update-ref", "-d", "refs/remotes/origin/deploy")
    assert gitmesh(*renew).exit_code == 0
    (team.mesh / "trust/2.root.json").write_bytes((fresh / "trust/2.root.json").read_bytes())
    team.push()
    said = team.deploy().output
    assert "git log -- trust/2.root.json" in said and "was recreated" not in said, said


def test_of_two_keys_in_a_file_none_is_dropped_unsaid(
    begun: Begun, people: dict[str, SshSigner], tmp_path: Path
) -> None:
    both = tmp_path / "both.pub"
    both.write_text(pub(people["alice"]).read_text() + pub(people["bob"]).read_text())
    assert "contains 2 keys" in run(begun, "join", "alice", both, code=2)
    assert "only the first" in run(begun, "roots", "--add", both)


def test_a_key_is_read_as_notepad_saves_it(
    begun: Begun, people: dict[str, SshSigner], tmp_path: Path
) -> None:
    file = tmp_path / "alice.pub"
    file.write_text(pub(people["alice"]).read_text(), "utf-8-sig", newline="\r\n")
    assert f"{people['alice'].public.fingerprint} (alice)" in run(begun, "roots", "--add", file)
