"""`gitmesh reveal`: the vault encrypts a requested secret once, for one recipient."""

from __future__ import annotations

import os
import pty
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from msgspec.structs import replace

from gitmesh.app.keys.first_keys import CONTROLLER_KEY, RECOVERY_KEY
from gitmesh.cli.main import cli
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Code
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import AgeKey, SigningKey, raw_signing_key, read_key, write_key
from gitmesh.trust.reveals import open_revealed, read_revealed, seal_revealed
from gitmesh.trust.secret import Secret
from gitmesh.trust.ssh_sign import SshSigner
from gitmesh.vault.store import Store
from tests.deploy.operators import appoint_approvers
from tests.trust.ssh_operators import operator
from tests.vault.helpers import SUPERUSER, stored_values
from tests.world import DAY, World, encoded_forms, git_object_bytes

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

JWT = "gitea@athens.jwt"
REVEAL = "refs/gitmesh/reveal"


@pytest.fixture(scope="module")
def people(tmp_path_factory: pytest.TempPathFactory) -> dict[str, SshSigner]:
    folder = tmp_path_factory.mktemp("people")
    return {"alice": operator(folder, "alice"), "bob": operator(folder, "bob", passphrase="a passphrase")}


@pytest.fixture
def world(tmp_path: Path, people: dict[str, SshSigner]) -> World:
    """A mesh that was deployed; its root names the controller and two people as approvers, one is enough."""
    world = World.begin(tmp_path)
    controller = read_key(world.root("delphi") / CONTROLLER_KEY, SigningKey)
    appoint_approvers(world, [controller, *people.values()], 1)
    world.deploy()
    world.pull("delphi")
    return world


def reveal(world: World, *arguments: str | Path) -> Result:
    return CliRunner().invoke(cli, ["reveal", *map(str, arguments), "--repo", str(world.mesh)])


def open_secret(world: World, key: Path) -> bytes:
    """Return the secret from `reveal --open`, read through a pipe to keep it out of test output."""
    words = ["reveal", JWT, "--open", "--key", str(key), "--stdout", "--repo", str(world.mesh)]
    with subprocess.Popen([sys.executable, "-m", "gitmesh", *words], stdout=subprocess.PIPE) as running:
        assert running.stdout is not None
        said = running.stdout.read()
    assert running.returncode == 0
    return said


def deploy_and_pull(world: World) -> list[str]:
    """Commit, deploy and pull on the vault's node. Return the pull's remarks."""
    world.commit_push("an act")
    assert world.deploy(world.pass_time(DAY)).refusals == ()
    return world.pull("delphi").remarks


def pub(person: SshSigner) -> Path:
    return person.file.with_suffix(".pub")


def recovery(world: World) -> Path:
    return world.root("delphi") / RECOVERY_KEY


def test_only_eligible_key_is_default_recipient(tmp_path: Path) -> None:
    """As in docs/how-to/manual-setup.md: merges approve, and only the recovery key can decrypt."""
    world = World.begin(tmp_path)
    world.deploy()
    world.pull("delphi")
    admin = "gitea.admin"
    assert reveal(world, admin).exit_code == 0
    deploy_and_pull(world)
    words = ("reveal", admin, "--open", "--key", str(recovery(world)), "--stdout", "--repo", str(world.mesh))
    said = subprocess.run([sys.executable, "-m", "gitmesh", *words], stdout=subprocess.PIPE, check=True)
    assert said.stdout.decode() == stored_values(world)["gitea@athens.admin"]
    assert reveal(world, admin, "--done").exit_code == 0


@pytest.mark.rule("F3", "C10")
@pytest.mark.parametrize("to", ["alice", "recovery"])
@pytest.mark.system(except_for=["alice"])
def test_only_recipient_can_open_revealed_secret(world: World, people: dict[str, SshSigner], to: str) -> None:
    alice = people["alice"]
    named = pub(alice) if to == "alice" else world.trusted_root().recovery.age[0]
    done = reveal(world, JWT, "--to", named)
    assert done.exit_code == 0, done.output
    assert f"gitmesh reveal {JWT} --open" in done.output and "still to fix" not in done.output
    assert world.files(REVEAL) == {}, "nothing is revealed before it is approved"
    plan = CliRunner().invoke(cli, ["plan", "--repo", str(world.mesh)]).output
    assert f"{JWT} will be revealed to" in " ".join(plan.split()), plan
    remarks = deploy_and_pull(world)
    assert [each for each in remarks if each.startswith(f"{JWT}: revealed; after reading it")]
    status = CliRunner().invoke(cli, ["vault", "status", "--root", str(world.root("delphi"))]).output
    assert (
        f"revealed to {world.trusted_root().recovery.age[0] if to != 'alice' else alice.public_text};"
        in status
    )
    assert world.files(REVEAL).keys() == {f"{JWT}.json"}
    key = alice.file if to == "alice" else recovery(world)
    assert open_secret(world, key) == stored_values(world)[JWT].encode()
    other = recovery(world) if to == "alice" else alice.file
    refused = reveal(world, JWT, "--open", "--key", other, "--stdout")
    assert refused.exit_code == 1 and "cannot be decrypted with" in refused.output
    assert not any(each in git_object_bytes(world.bare) for each in encoded_forms(stored_values(world)[JWT]))
    # The revealed secret stays available until the request is removed.
    before = world.refs(REVEAL)
    world.pull("delphi")
    assert world.refs(REVEAL) == before
    done = reveal(world, JWT, "--done")
    assert done.exit_code == 0 and not (world.mesh / "reveals.d").exists()
    assert not [each for each in deploy_and_pull(world) if "reveal" in each]
    assert world.refs(REVEAL) == {}


@pytest.mark.rule("F3")
def test_secret_is_revealed_once_per_request(world: World, people: dict[str, SshSigner]) -> None:
    reveal(world, JWT, "--to", pub(people["alice"]))
    deploy_and_pull(world)
    world.send(REVEAL, None)
    assert [each for each in world.pull("delphi").remarks if f"{JWT}: revealed; after" in each]
    assert world.refs(REVEAL) == {}
    reveal(world, JWT, "--done")
    deploy_and_pull(world)
    reveal(world, JWT, "--to", pub(people["alice"]))
    deploy_and_pull(world)
    first = world.files(REVEAL)
    assert first.keys() == {f"{JWT}.json"}
    # A new recipient is a new request and replaces the first.
    reveal(world, JWT, "--to", pub(people["bob"]))
    deploy_and_pull(world)
    assert world.files(REVEAL) != first
    failed = reveal(world, JWT, "--open", "--key", people["alice"].file, "--stdout")
    assert failed.exit_code == 1 and people["bob"].public_text in failed.output


@pytest.mark.rule("S41", "F3")
def test_row_41_crash_does_not_repeat_reveal(
    world: World, people: dict[str, SshSigner], monkeypatch: pytest.MonkeyPatch
) -> None:
    write = Store.write_state

    def dying(self: Store, state: Mapping[str, Json]) -> bool:
        if state["revealed"]:
            raise Killed
        return write(self, state)

    reveal(world, JWT, "--to", pub(people["alice"]))
    with monkeypatch.context() as patch:
        patch.setattr(Store, "write_state", dying)
        with pytest.raises(Killed):
            deploy_and_pull(world)
    before = world.files(REVEAL)
    assert before.keys() == {f"{JWT}.json"}
    world.pull("delphi")
    assert world.files(REVEAL) == before
    world.send(REVEAL, None)
    world.pull("delphi")
    assert world.files(REVEAL) == {}, "and it is known"


class Killed(BaseException):
    """A simulated fatal signal."""


@pytest.mark.rule("S12", "F3")
def test_row_12_untrusted_key_gets_no_secret(world: World, tmp_path: Path) -> None:
    stranger = AgeKey.generate()
    done = reveal(world, JWT, "--to", stranger.public_text)
    assert done.exit_code == 2 and "the trust root has no such key" in done.output
    recovery = world.trusted_root().recovery.age[0]
    world.write("trust/ada.pub", f"{recovery} ada\n")
    assert f", {recovery} (ada)" in reveal(world, JWT, "--to", stranger.public_text).output
    world.write("reveals.yaml", f"{JWT}: {stranger.public_text}\n")
    (refusal,) = load(open_tree(world.mesh, None).files)[1]
    assert (refusal.code, refusal.subject) == (Code.KEY_UNKNOWN, JWT)
    # Replace the approved recipient with a key that the trust root does not list.
    world.write("reveals.yaml", f"{JWT}: {world.trusted_root().recovery.age[0]}\n")
    world.commit_push("to the recovery key")
    world.deploy(world.pass_time(DAY))
    slice_ = world.deployed()["nodes/delphi/slice/athens.json"]
    forged = slice_.replace(world.trusted_root().recovery.age[0].encode(), stranger.public_text.encode())
    assert forged != slice_
    files = world.deployed() | {"nodes/delphi/slice/athens.json": forged}
    for ref in ("refs/heads/deploy", "refs/gitmesh/whole"):
        world.send(ref, files)
    world.pull("delphi")
    assert world.refs(REVEAL) == {}, "a key that the approval does not name gets nothing"


@pytest.mark.rule("F2", "S17")
@pytest.mark.parametrize("attack", ["another's", "renamed", "an older vault's", "moved"])
def test_forged_mailbox_entry_is_not_opened(world: World, people: dict[str, SshSigner], attack: str) -> None:
    alice = people["alice"]
    for secret in (JWT, SUPERUSER):
        reveal(world, secret, "--to", pub(alice))
    deploy_and_pull(world)
    files, root = world.files(REVEAL), world.trusted_root()
    other = SigningKey.generate()
    match attack:
        case "another's" | "an older vault's":
            files[f"{JWT}.json"] = seal_revealed(
                Secret("GMCANARYforged"),
                root.mesh,
                world.now,
                epoch=1,
                secret=JWT,
                version=1,
                to=alice.public_text,
                vault=other,
            )
        case "renamed":
            files[f"{JWT}.json"] = files[f"{SUPERUSER}.json"]
        case _:
            # The ciphertext binds its header, so even the vault's signature cannot relabel it.
            vault = read_key(world.root("delphi") / "etc/gitmesh/vault/sign", SigningKey)
            document = read_revealed(
                files[f"{SUPERUSER}.json"], root.mesh, raw_signing_key(root.roles.vault.sign)
            )
            moved = replace(document, secret=JWT)
            from gitmesh.trust.document_bytes import sign_document

            files[f"{JWT}.json"] = sign_document(moved, [vault])
            with pytest.raises(VerificationError):
                open_revealed(moved, alice.file)
    world.send(REVEAL, files)
    done = reveal(world, JWT, "--open", "--key", alice.file, "--stdout")
    assert done.exit_code == 1 and "GMCANARY" not in done.output and "Traceback" not in done.output


def test_invalid_requests_are_explained(world: World, people: dict[str, SshSigner]) -> None:
    alice, bob = people["alice"], people["bob"]
    wrong = {
        ("gitea@athens.jwd", "--to", pub(alice)): "did you mean `gitea@athens.jwt`?",
        (JWT,): "no recipient",
        (JWT, "--to", "sk-ssh-ed25519@openssh.com AAAA"): "can sign but cannot decrypt",
        (JWT, "--done"): "unknown request to reveal",
        (JWT, "--to", "x", "--done"): "cannot be combined",
        (JWT, "--key", alice.file): "require --open",
        (JWT, "--stdout"): f"gitmesh reveal {JWT} --now --stdout",
        (JWT, "--open"): "--key FILE",
        (JWT, "--open", "--key", alice.file): "not a terminal",
    }
    for arguments, said in wrong.items():
        done = reveal(world, *arguments)
        assert done.exit_code == 2 and said in done.output, done.output
    done = reveal(world, JWT, "--open", "--key", alice.file, "--stdout")
    assert done.exit_code == 1 and "has not revealed" in done.output
    world.write("reveals.yaml", "a: [")
    done = reveal(world, JWT, "--to", pub(alice))
    assert done.exit_code == 1 and "reveals.yaml: the file is invalid" in done.output
    (world.mesh / "reveals.yaml").unlink()
    reveal(world, JWT, "--to", pub(bob))
    deploy_and_pull(world)
    done = reveal(world, JWT, "--open", "--key", bob.file, "--stdout")
    assert done.exit_code == 1 and "passphrase" in done.output and "--save" in done.output
    saved = world.folder / "jwt.age"
    assert reveal(world, JWT, "--open", "--save", saved).exit_code == 0
    assert saved.read_bytes().startswith(b"age-encryption.org/v1") and saved.stat().st_mode & 0o077 == 0
    exposed = world.folder / "open.age"
    write_key(exposed, AgeKey.generate())
    exposed.chmod(0o644)
    done = reveal(world, JWT, "--open", "--key", exposed, "--stdout")
    exposed.unlink()
    assert done.exit_code == 1 and "chmod 600" in done.output


@pytest.mark.rule("C10")
def test_secret_is_printed_on_terminal(world: World, people: dict[str, SshSigner]) -> None:
    reveal(world, JWT, "--to", pub(people["alice"]))
    deploy_and_pull(world)
    words = ["reveal", JWT, "--open", "--key", str(people["alice"].file), "--repo", str(world.mesh)]
    ours, theirs = pty.openpty()
    running = subprocess.Popen(
        [sys.executable, "-m", "gitmesh", *words], stdout=theirs, stderr=subprocess.PIPE
    )
    os.close(theirs)
    running.wait(timeout=60)
    shown = os.read(ours, 1 << 16).decode()
    os.close(ours)
    assert shown == f"{stored_values(world)[JWT]}\r\n"


def test_recovery_key_file_is_accepted_as_recipient(world: World) -> None:
    file = world.root("delphi") / RECOVERY_KEY
    key = read_key(file, AgeKey)
    assert reveal(world, JWT, "--to", file).exit_code == 0
    assert (world.mesh / f"reveals.d/{JWT}.yaml").read_text().split()[-1] == key.public_text
    typed = reveal(world, JWT, "--to", key.identity())
    assert typed.exit_code == 2 and key.identity() not in typed.output
