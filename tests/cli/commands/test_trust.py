"""Files, output and refusals of `gitmesh trust`."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.deploy.remote_state import newest_root
from gitmesh.repo.git.tree import open_tree
from gitmesh.trust.documents import Root
from gitmesh.trust.keys import AgeKey, SealingKey, SigningKey
from gitmesh.trust.ssh_sign import SshSigner
from tests.cli.mesh_setup import MeshSetup, gitmesh
from tests.trust.ssh_operators import operator

pytestmark = pytest.mark.integration

NEXT = "trust/next.root.json"


@pytest.fixture(scope="module")
def people(tmp_path_factory: pytest.TempPathFactory) -> dict[str, SshSigner]:
    folder = tmp_path_factory.mktemp("people")
    return {name: operator(folder, name) for name in ("alice", "bob", "carol")}


@pytest.fixture
def begun(tmp_path: Path) -> MeshSetup:
    mesh = MeshSetup.make(tmp_path)
    assert mesh.genesis().exit_code == 0
    return mesh


def root_key_file(begun: MeshSetup) -> Path:
    return begun.folder / "nodes/delphi/etc/gitmesh/root.key"


def current_root(begun: MeshSetup) -> Root:
    return newest_root(open_tree(begun.mesh, None).files).root


def pub(person: SshSigner) -> Path:
    return person.file.with_suffix(".pub")


def run(begun: MeshSetup, *arguments: str | Path, code: int = 0) -> str:
    done = gitmesh("trust", *arguments, "--repo", begun.mesh)
    assert done.exit_code == code, done.output
    return done.output


@pytest.mark.rule("F3")
def test_switches_between_merge_and_operator_approval(begun: MeshSetup, people: dict[str, SshSigner]) -> None:
    controller = current_root(begun).roles.deployer.keys
    added = [part for each in people.values() for part in ("--add", pub(each))]
    output = run(
        begun, "approvers", *added, "--threshold", "2", "--roots-stay", "--key", root_key_file(begun)
    )
    after = current_root(begun)
    assert after.version == 2 and after.roles.approver.threshold == 2
    assert set(after.roles.approver.keys) == {each.public_text for each in people.values()}
    assert not set(controller) & set(after.roles.approver.keys)
    assert people["alice"].public.fingerprint in output and "wrote trust/2.root.json" in output
    assert "operators approve" in run(begun, "show")
    run(begun, "approvers", "--merge", "--key", root_key_file(begun))
    assert current_root(begun).roles.approver.keys == controller
    assert "approves every merge" in run(begun, "show")


def test_root_keys_of_several_people_sign_one_after_the_other(
    begun: MeshSetup, people: dict[str, SshSigner]
) -> None:
    alice, bob = people["alice"], people["bob"]
    added: list[str | Path] = ["--add", pub(alice), "--add", pub(bob)]
    output = run(begun, "roots", *added, "--threshold", "2", "--key", root_key_file(begun))
    assert f"wrote {NEXT}" in output and alice.public.fingerprint in output
    assert current_root(begun).version == 1
    assert "is waiting for signatures" in run(begun, "show")
    assert "pending trust root 2 is already up to date" in run(begun, "renew")
    assert "not a root key" in run(begun, "sign", "--key", people["carol"].file, code=1)
    before = (begun.mesh / NEXT).read_bytes()
    assert "already signed with the given key(s); nothing was written" in run(
        begun, "sign", "--key", root_key_file(begun)
    )
    assert (begun.mesh / NEXT).read_bytes() == before
    output = run(begun, "sign", "--key", alice.file, "--format", "json")
    assert json.loads(output)["wrote"] == "trust/2.root.json"
    assert not (begun.mesh / NEXT).exists()
    assert current_root(begun).roles.root.threshold == 2
    # The genesis key is now one of three and cannot meet the threshold alone.
    run(begun, "renew", "--key", root_key_file(begun))
    assert (begun.mesh / NEXT).exists() and current_root(begun).version == 2
    run(begun, "sign", "--key", bob.file)
    assert current_root(begun).version == 3


def test_key_is_removed_by_file_text_or_fingerprint(begun: MeshSetup, people: dict[str, SshSigner]) -> None:
    added = [part for each in people.values() for part in ("--add", pub(each))]
    run(begun, "approvers", *added, "--threshold", "2", "--roots-stay", "--key", root_key_file(begun))
    output = run(begun, "approvers", "--remove", "SHA256:nobody", "--key", root_key_file(begun), code=2)
    assert "no such key" in output
    carol = people["carol"].public.fingerprint
    run(begun, "approvers", "--remove", carol, "--roots-stay", "--key", root_key_file(begun))
    run(
        begun,
        "approvers",
        "--remove",
        str(pub(people["bob"])),
        "--threshold",
        "1",
        "--key",
        root_key_file(begun),
    )
    assert current_root(begun).roles.approver.keys == (people["alice"].public_text,)
    output = run(
        begun, "approvers", "--remove", people["alice"].public_text, "--key", root_key_file(begun), code=2
    )
    assert "exceeds the number of keys" in output


@pytest.mark.rule("F3")
def test_controller_key_cannot_be_operator_key(
    begun: MeshSetup, tmp_path: Path, people: dict[str, SshSigner]
) -> None:
    """Otherwise CI would supply one of the required signatures unattended."""
    controller = tmp_path / "controller.pub"
    controller.write_text(current_root(begun).roles.deployer.keys[0] + "\n")
    added: list[str | Path] = ["--add", pub(people["alice"]), "--add", controller]
    output = run(begun, "approvers", *added, "--threshold", "2", "--key", root_key_file(begun), code=2)
    assert "cannot be an operator's" in output and current_root(begun).version == 1


def test_standalone_root_key_can_sign(begun: MeshSetup, tmp_path: Path) -> None:
    folder = tmp_path / "safe"
    folder.mkdir(0o700)
    public = folder / "root.pub"
    public.write_text(gitmesh("trust", "key", folder / "root.key").output)
    run(
        begun,
        "roots",
        "--add",
        public,
        "--threshold",
        "2",
        "--key",
        root_key_file(begun),
        "--key",
        folder / "root.key",
    )
    assert current_root(begun).roles.root.threshold == 2
    run(begun, "roots", "--remove", public, "--threshold", "1", "--key", root_key_file(begun))
    run(begun, "sign", "--key", folder / "root.key")
    assert current_root(begun).version == 3 and len(current_root(begun).roles.root.keys) == 1


@pytest.mark.rule("C9")
def test_replaces_controller_vault_and_recovery_keys(begun: MeshSetup, tmp_path: Path) -> None:
    before = current_root(begun)
    controller = SigningKey.generate().public_text
    run(begun, "deployer", "--set", controller, "--key", root_key_file(begun))
    after = current_root(begun)
    assert after.roles.deployer.keys == after.roles.approver.keys == (controller,)
    sign, seal, age = SigningKey.generate(), SealingKey.generate(), AgeKey.generate()
    keys = {"sign": sign.public_text, "seal": seal.public_text, "age": age.public_text}
    said = tmp_path / "vault.json"
    said.write_text(json.dumps({"v": 1, "keys": keys}))
    (tmp_path / "password").write_text("GMCANARY-offsite")
    done = gitmesh("hand", "--new", "offsite", "--file", tmp_path / "password", "--repo", begun.mesh)
    (tmp_path / "password").unlink()
    assert done.exit_code == 0, done.output
    output = run(begun, "vault", "--node", "sparta", "--public", said, "--key", root_key_file(begun))
    assert re.search(r"^left to do: .* after this is deployed: gitmesh hand offsite$", output, re.M), output
    vault = current_root(begun).roles.vault
    assert (vault.sign, vault.seal, vault.age) == tuple(keys.values())
    assert (vault.node, vault.epoch) == ("sparta", before.roles.vault.epoch + 1)
    run(begun, "recovery", "--add", age.public_text, "--key", root_key_file(begun))
    run(begun, "recovery", "--remove", before.recovery.age[0], "--key", root_key_file(begun))
    assert current_root(begun).recovery.age == (age.public_text,)
    assert "last recovery key" in run(begun, "recovery", "--remove", age.public_text, code=2)


@pytest.mark.rule("S65")
def test_row_65_root_sets_minimum_client_version(begun: MeshSetup, monkeypatch: pytest.MonkeyPatch) -> None:
    assert f"{__version__} is installed; upgrade gitmesh" in run(
        begun, "client", "99.0.0", "--key", root_key_file(begun), code=2
    )
    assert current_root(begun).version == 1, "who writes it could not trust it either"
    monkeypatch.setattr("gitmesh.trust.root.check_root.__defaults__", ("99.0.0",))
    run(begun, "client", "99.0.0", "--key", root_key_file(begun))
    assert (current_root(begun).version, current_root(begun).min_client) == (2, "99.0.0")
    assert "gitmesh: 99.0.0 or later" in run(begun, "show")


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["client", "new"], "expected a version such as 1.2.0"),
        (["vault", "--node", "nowhere", "--public", "FILE"], "unknown node"),
        (["vault", "--node", "sparta", "--public", "FILE"], "not the output of `gitmesh vault keys"),
        (["deployer", "--set", "ssh-ed25519 AAAA"], "try: sudo gitmesh trust key /etc/gitmesh/controller/"),
        (["approvers", "--threshold", "2"], "try: gitmesh trust join NAME FILE"),
        (["vault", "--node", "sparta", "--public", "BINARY"], "not the output of `gitmesh vault keys"),
        (["vault", "--node", "sparta", "--public", "DEEP"], "not the output of `gitmesh vault keys"),
        (["recovery", "--add", "age1nothing"], "age recipient"),
        (["approvers", "--add", "FILE"], "not an OpenSSH Ed25519 key"),
        (["approvers", "--merge", "--threshold", "2"], "cannot be combined"),
        (["sign"], "--key is required"),
        (["renew", "--key", "NOTHING"], "No such file"),
    ],
)
def test_invalid_arguments_write_nothing(
    begun: MeshSetup, tmp_path: Path, arguments: list[str], said: str
) -> None:
    (tmp_path / "FILE").write_text("{}")
    (tmp_path / "BINARY").write_bytes(b"\xff\xfe")
    (tmp_path / "DEEP").write_text("[" * 60000)
    given = [str(tmp_path / each) if each.isupper() else each for each in arguments]
    assert said in run(begun, *given, code=2)
    assert [each.name for each in (begun.mesh / "trust").iterdir()] == ["1.root.json"]


def test_unchanged_root_is_not_rewritten(begun: MeshSetup) -> None:
    controller = current_root(begun).roles.deployer.keys[0]
    assert "already up to date" in run(begun, "deployer", "--set", controller, "--key", root_key_file(begun))
    assert current_root(begun).version == 1


def test_show_json_output(begun: MeshSetup) -> None:
    run(begun, "renew")
    parsed = json.loads(run(begun, "show", "--format", "json"))
    assert parsed["root"]["version"] == 1
    # Operators compare this digest with the one pinned on their nodes.
    assert parsed["first_sha256"] == newest_root(open_tree(begun.mesh, None).files).digest
    assert parsed["first_sha256"] in run(begun, "show")
    assert [each["root"] for each in parsed["next"]["lacks"]] == [1, 2]


def test_commands_before_genesis(tmp_path: Path) -> None:
    mesh = MeshSetup.make(tmp_path)
    assert "gitmesh genesis" in run(mesh, "renew", code=1)
    assert "no trust root yet" in run(mesh, "show")
    parsed = json.loads(run(mesh, "show", "--format", "json"))
    assert parsed == {"v": 1, "first_sha256": None, "root": None, "next": None, "people": {}, "beware": []}


@pytest.mark.rule("C3")
def test_existing_key_is_reused_with_warning(tmp_path: Path) -> None:
    """An operator replacing a stolen key must be warned that the file still contains it."""
    file = tmp_path / "keys/deploy.key"
    first = gitmesh("trust", "key", file)
    assert first.exit_code == 0 and first.stderr == ""
    assert [each.stat().st_mode & 0o777 for each in (file.parent, file)] == [0o700, 0o600]
    again = gitmesh("trust", "key", file)
    assert again.stdout == first.stdout and "no key was generated" in again.stderr
    parsed = json.loads(gitmesh("trust", "key", file, "--format", "json").output)
    assert (parsed["key"], parsed["made"]) == (first.stdout.strip(), False)


@pytest.mark.rule("S56")
def test_a_key_that_others_may_read_is_refused(tmp_path: Path) -> None:
    folder = tmp_path / "keys"
    folder.mkdir(0o700)
    gitmesh("trust", "key", folder / "deploy.key")
    (folder / "deploy.key").chmod(0o644)
    exposed = gitmesh("trust", "key", folder / "deploy.key")
    assert exposed.exit_code == 1 and "chmod 600" in exposed.output + exposed.stderr


def test_slow_clock_cannot_silently_shorten_root(begun: MeshSetup, monkeypatch: pytest.MonkeyPatch) -> None:
    issued = current_root(begun).issued
    with monkeypatch.context() as clock:
        clock.setattr("time.time", lambda: issued - 3600)
        run(begun, "renew", "--key", root_key_file(begun))
        clock.setattr("time.time", lambda: issued - 400 * 86400)
        assert "this machine's clock" in run(begun, "renew", "--key", root_key_file(begun), code=1)
        assert current_root(begun).version == 2
        run(begun, "recovery", "--add", AgeKey.generate().public_text)
    assert "warning: this trust root expires earlier than trust root 2" in run(
        begun, "sign", "--key", root_key_file(begun)
    )


def test_unconfirmed_signing_is_reported(begun: MeshSetup) -> None:
    run(begun, "renew")
    assert "signed without confirmation" in run(begun, "sign", "--key", root_key_file(begun))
    assert "signed without confirmation" not in run(begun, "renew", "--key", root_key_file(begun), "--yes")
