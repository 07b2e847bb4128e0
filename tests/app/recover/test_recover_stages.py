"""The stages of `gitmesh recover`, with a folder as the new machine and an origin that survived."""

from __future__ import annotations

import shlex
import shutil
import time
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from gitmesh import __version__
from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.keys.exposure_warnings import status_exposures
from gitmesh.app.nodes import remote_enrol
from gitmesh.app.nodes.preflight import FirstMachine
from gitmesh.app.recover import plan as planning
from gitmesh.app.recover.backups import BackupReader
from gitmesh.app.recover.journal import RecoveryPlan
from gitmesh.app.recover.plan import RecoverOptions, find_unfinished
from gitmesh.app.recover.stages import MeshRecovery
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.roles.seats import CONTROLLER, GIT, take_seat
from gitmesh.app.services.purge import find_orphans
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.origin import fetch_origin_state
from gitmesh.cli.main import cli
from gitmesh.core.model.backup import CREDENTIAL, Point
from gitmesh.core.resolve.backups import credential_id
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.restic import BackupError, BackupStorage
from gitmesh.trust.secret import Secret
from gitmesh.vault.handed_secrets import open_handed
from gitmesh.vault.local_reveal import value_in_use
from gitmesh.vault.mailbox import BACKUP
from tests.cli.commands.backup_setup import MODULE, URL, backup, declared, deploy, gitmesh
from tests.forge.gitea_server import generate_key
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
HOST = "root@new.invalid"


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> World:
    """A mesh on delphi. Of each remote script, only gitmesh, the pull and key removals are run."""
    world = World.begin(tmp_path / "world", int(time.time()), enrolled=("delphi",))
    root = world.root("delphi")

    def command(words: list[str], stdin: bytes = b"") -> str:
        result = CliRunner().invoke(cli, words[1:] + [f"--root={root}"] * (words[1] != "trust"), stdin)
        if result.exit_code:
            raise CommandError(f"{words}: {result.output}") from result.exception
        return result.stdout

    def run(step: ShellStep) -> str:
        script = step.script.replace(" /etc/", f" {root}/etc/").replace("/run/gitmesh-", f"{world.folder}/")
        output = ""
        for line in script.splitlines():
            if line.startswith("gitmesh "):
                output += command(shlex.split(line))
            elif line.startswith(f"rm -f {root}/"):
                Path(line.split()[2]).unlink(missing_ok=True)
            elif line.startswith("systemctl start"):
                world.pull("delphi", int(time.time()))
        return output

    monkeypatch.setattr(ShellStep, "run", run)
    monkeypatch.setattr(FirstMachine, "origin", open_mesh(world.mesh).mesh.origin)
    monkeypatch.setattr(planning, "is_gone", lambda *_: True)
    monkeypatch.setattr(BackupReader, "points", lambda *_: iter([Point(generation=1, time=1, id="12345678")]))
    monkeypatch.setattr(BackupJob, "due_times", lambda _: {})
    monkeypatch.setattr(remote_enrol, "_check_reaches_origin", lambda *_: None)
    monkeypatch.setattr(remote_enrol, "install_if_missing", lambda *_: None)
    monkeypatch.setattr(
        remote_enrol, "_run_enrol", lambda _, words, token: command(words, token.text.reveal()).encode()
    )
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
    git(world.mesh, "rm", "-q", "nodes/athens.yaml", "nodes/sparta.yaml")
    world.write("modules/notes/module.yaml", MODULE)
    world.write("assignments/delphi/notes.yaml", "{}\n")
    world.commit_push()
    if getattr(request, "param", "") != "no-backups":
        backup(world, "enable", URL, "--wait=0")
    deploy(world)
    world.pull("delphi")
    for name in ("root.key", "recovery.age"):
        next(root.rglob(name)).rename(world.folder / name)
    return world


def options_for(world: World, *lost: str) -> RecoverOptions:
    keys, recovery = [world.folder / "root.key"], world.folder / "recovery.age"
    address = open_mesh(world.mesh).mesh.nodes["delphi"].address
    return RecoverOptions(
        url=URL, host=HOST, keys=keys, recovery_key=recovery, folder=world.mesh, lost=lost, address=address
    )


def lose_node(world: World, *lost: str) -> None:
    shutil.rmtree(world.root("delphi"))
    world.root("delphi").mkdir()
    plan_recovery(world, *lost)


def plan_recovery(world: World, *lost: str, is_intact: bool = False) -> None:
    git(world.mesh, "fetch", "-q", "origin", f"+{BACKUP}:{BACKUP}")
    reader, checkout = BackupReader(BackupStorage(URL, Secret("")), Path()), open_mesh(world.mesh).fetched()
    ssh = ("new.invalid", "22")
    planning._plan(options_for(world, *lost), checkout, reader, 1, ssh, is_intact=is_intact).save(world.mesh)


def assign_seats(world: World, node: str, *seats: str) -> None:
    for seat in seats:
        draft = take_seat(checkout := open_mesh(world.mesh), seat, node)
        if seat == GIT:
            draft.put_each("place", {"repo": "/srv/old.git", "ssh": "/srv/ssh"})
        write_changes(checkout, checkout.differing(draft.after().files))
    world.now = int(time.time())
    deploy(world)


def recover(world: World, *lost: str) -> None:
    started = find_unfinished(options := options_for(world, *lost))
    assert started
    MeshRecovery(*started, options, lambda _: None).run(0, print)


def assert_recovered(world: World) -> None:
    assert world.trusted_root().roles.vault.epoch == 2 and len(declared(world, "delphi").transfers) == 1


def add_wiki(world: World, release: str, settings: str) -> None:
    world.edit("mesh.yaml", ["gitmesh"], release)
    world.write("modules/wiki/module.yaml", MODULE.replace("notes", "wiki"))
    world.write("assignments/delphi/wiki.yaml", settings)
    deploy(world)


def restored(world: World) -> set[str]:
    return {each.assignment for each in declared(world, "delphi").transfers.values()}


@pytest.mark.rule("G18")
def test_stopped_service_is_restored_and_orphans_of_the_lost_disk_are_forgotten(mesh: World) -> None:
    add_wiki(mesh, __version__, "stopped: true\n")
    git(mesh.mesh, "rm", "-q", "assignments/delphi/notes.yaml")
    deploy(mesh)
    assert find_orphans(open_mesh(mesh.mesh)).known
    lose_node(mesh, "origin")
    recover(mesh)
    assert restored(mesh) == {"wiki@delphi"} and declared(mesh, "delphi").assignments["wiki@delphi"].stopped
    checkout = open_mesh(mesh.mesh).fetched()
    assert not checkout.record.orphans and not find_orphans(checkout).known


@pytest.mark.system
def test_other_services_are_restored_if_one_cannot_be(mesh: World, monkeypatch: pytest.MonkeyPatch) -> None:
    def points(_reader, _store, _record, id_: str):
        if id_ == "wiki@delphi":
            raise BackupError("the index is damaged")
        yield Point(generation=1, time=1, id="12345678")

    monkeypatch.setattr(BackupReader, "points", points)
    add_wiki(mesh, __version__, "{}\n")
    lose_node(mesh, "origin")
    _, plan = find_unfinished(options_for(mesh))
    assert [each.id for each in plan.services if each.refused] == ["wiki@delphi"]
    recover(mesh)
    assert restored(mesh) == {"notes@delphi"}


def test_refused_result_changes_nothing(mesh: World) -> None:
    mesh.write("assignments/delphi/unknown.yaml", "{}\n")
    mesh.commit_push()
    with pytest.raises(RefusedError):
        lose_node(mesh)
    git(mesh.mesh, "rm", "-q", "assignments/delphi/unknown.yaml")
    mesh.edit("assignments/delphi/gitmesh-vault.yaml", ["stopped"], True)
    mesh.commit_push()
    lose_node(mesh)
    with pytest.raises(RefusedError):
        recover(mesh)
    assert not git(mesh.mesh, "status", "-s") and not any(mesh.root("delphi").iterdir())


@pytest.mark.system
def test_each_stage_can_be_repeated(mesh: World, monkeypatch: pytest.MonkeyPatch) -> None:
    lose_node(mesh, "origin")
    save, interrupted = RecoveryPlan.save, set[int]()

    def save_at_second_attempt(plan: RecoveryPlan, folder: Path) -> None:
        if len(plan.done) not in interrupted:
            interrupted.add(len(plan.done))
            raise KeyboardInterrupt
        save(plan, folder)

    monkeypatch.setattr(RecoveryPlan, "save", save_at_second_attempt)
    while True:
        with suppress(KeyboardInterrupt):
            recover(mesh)
            break
    assert_recovered(mesh)


@pytest.mark.parametrize("lost", ["athens", pytest.param("origin", marks=pytest.mark.system)])
def test_new_machine_takes_over_git_and_the_controller(mesh: World, lost: str) -> None:
    if lost == "athens":
        mesh.write("nodes/athens.yaml", "address: 127.0.0.11\n")
        mesh.enrol("athens")
        assign_seats(mesh, "athens", GIT, CONTROLLER)
        with pytest.raises(RefusedError, match="--lost athens"):
            lose_node(mesh, "origin")
    lose_node(mesh, lost)
    recover(mesh, lost)
    assert_recovered(mesh)
    holders = open_mesh(mesh.mesh).fetched().record.holders
    assert (holders[GIT], holders[CONTROLLER]) == ("gitmesh-git@delphi", "gitmesh-controller@delphi")
    mesh.pull("delphi", int(time.time()))
    assert (mesh.root("delphi") / "var/lib/mesh/gitmesh-controller/home").is_dir()


@pytest.mark.system
@pytest.mark.parametrize("seat", [CONTROLLER, GIT, None], ids=["controller", "git", "forge"])
def test_surviving_vault_node_takes_over_and_keeps_its_data(mesh: World, seat: str | None) -> None:
    generate_key(mesh.folder / "git")
    public = " ".join((mesh.folder / "git.pub").read_text().split()[:2])
    mesh.edit("nodes/delphi.yaml", ["keys", "git"], public)
    mesh.write("nodes/athens.yaml", "address: 127.0.0.11\n")
    mesh.enrol("athens")
    with pytest.raises(RefusedError):
        plan_recovery(mesh, "athens", is_intact=True)
    assign_seats(mesh, "athens" if seat == CONTROLLER else "delphi", CONTROLLER)
    if seat == GIT:
        assign_seats(mesh, "athens", GIT)
    mesh.pull("delphi")
    lost, before = "athens" if seat else "origin", mesh.trusted_root().roles

    plan_recovery(mesh, lost, is_intact=True)
    recover(mesh, lost)
    mesh.pull("delphi", int(time.time()))

    after, checkout = mesh.trusted_root().roles, open_mesh(mesh.mesh).fetched()
    assert after.vault == before.vault and after.deployer.keys != before.deployer.keys
    assert checkout.mesh.nodes["delphi"].keys.epoch == 1 and not declared(mesh, "delphi").transfers
    assert checkout.record.holders[seat or GIT].endswith("@delphi")
    assert (mesh.root("delphi") / "var/lib/mesh/gitmesh-controller/home").is_dir()


def test_a_credential_that_a_revoked_node_knows_stays_a_failure(mesh: World) -> None:
    def failures() -> list[str]:
        with fetch_origin_state(mesh.mesh) as main:
            return [each.subject for each in status_exposures(main)[1]]

    assign_seats(mesh, "delphi", CONTROLLER)
    mesh.write("nodes/athens.yaml", "address: 127.0.0.11\n")
    mesh.enrol("athens")
    deploy(mesh)
    gitmesh(mesh, "node", "revoke", "athens", "--yes")
    deploy(mesh)
    mesh.pull("delphi")
    before = failures()
    lose_node(mesh)
    recover(mesh)
    assert failures() == before == [CREDENTIAL]
    assert open_handed(
        CREDENTIAL, (mesh.mesh / f"handed/{CREDENTIAL}.yaml").read_bytes(), mesh.folder / "recovery.age"
    )


def test_keys_are_proposed_again_after_a_failed_push_and_new_nodes_can_back_up(mesh: World) -> None:
    assign_seats(mesh, "delphi", CONTROLLER)
    lose_node(mesh)
    hook = mesh.bare / "hooks/update"
    hook.touch(0o755)
    for rejected in ("refs/heads/*", "refs/heads/main", "refs/heads/main"):
        hook.write_text(f"#!/bin/sh\ncase $1 in {rejected}) echo protected branch; exit 1; esac\n")
        with pytest.raises(CommandError):
            recover(mesh)
    (proposed,) = mesh.refs("refs/heads/recover-*").values()
    git(mesh.bare, "update-ref", "refs/heads/main", proposed)
    hook.unlink()
    recover(mesh)
    assert_recovered(mesh)

    mesh.write("nodes/athens.yaml", "address: 127.0.0.11\n")
    mesh.enrol("athens")
    mesh.now = int(time.time())
    deploy(mesh)
    assert any("gitmesh backup enable" in each for each in mesh.pull("delphi").remarks)
    assert value_in_use(mesh.root("delphi"), mesh.files("refs/gitmesh/node/delphi"), credential_id("athens"))


@pytest.mark.system
def test_recovery_continues_after_each_approval(mesh: World) -> None:
    generate_key(key := mesh.folder / "ada")

    def succeed(*arguments: str) -> None:
        result = gitmesh(mesh, *arguments, "--yes")
        assert result.exit_code == 0, result.output

    succeed("trust", "approvers", f"--add={key}.pub", f"--key={mesh.folder}/root.key")
    mesh.commit_push()
    succeed("approve", f"--key={key}")
    mesh.deploy(int(time.time()))
    git(mesh.mesh, "fetch", "-q")
    lose_node(mesh, "origin")
    for options in (["--restored"], []):
        with pytest.raises(CommandError, match=" ".join(["run: gitmesh approve", *options])):
            recover(mesh)
        succeed("approve", f"--key={key}", *options)
    recover(mesh)
    assert_recovered(mesh)


@pytest.mark.system
@pytest.mark.parametrize("mesh", ["no-backups"], indirect=True)
def test_lost_controller_is_replaced_from_a_clone_with_a_protected_main(
    mesh: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    survey = Mock(host=HOST, one=lambda _: "delphi", release=lambda: __version__)
    monkeypatch.setattr(planning, "survey_first_node", lambda *_: survey)
    monkeypatch.setattr(planning, "ssh_address", lambda _: ("new.invalid", "22"))
    monkeypatch.setattr("gitmesh.cli.output.node_setup.offer_ufw_rules", Mock())
    mesh.write("nodes/athens.yaml", "address: 127.0.0.11\n")
    mesh.enrol("athens")
    assign_seats(mesh, "athens", CONTROLLER)
    hook, before = mesh.bare / "hooks/update", mesh.trusted_root().roles
    hook.write_text("#!/bin/sh\ntest $1 != refs/heads/main || { echo protected branch; exit 1; }\n")
    hook.chmod(0o755)

    keys = (f"--key={mesh.folder}/root.key", f"--recovery-key={mesh.folder}/recovery.age")
    command = ["recover", str(mesh.mesh), HOST, "--lost=athens", *keys, "--yes", "--wait=0"]
    while (result := CliRunner().invoke(cli, command)).exit_code:
        proposals = mesh.refs("refs/heads/recover-*")
        assert proposals, (result.output, result.exception)
        git(mesh.bare, "update-ref", "refs/heads/main", *proposals)
        git(mesh.bare, "update-ref", "-d", *proposals)
        (mesh.mesh / "stray-key").write_text("private")

    assert "stray-key" not in git(mesh.bare, "ls-tree", "--name-only", "main")
    after, checkout = mesh.trusted_root().roles, open_mesh(mesh.mesh).fetched()
    assert after.vault == before.vault and after.deployer.keys != before.deployer.keys
    assert checkout.deployed_commit() == git(mesh.bare, "rev-parse", "main")
    mesh.pull("delphi", int(time.time()))
    assert (mesh.root("delphi") / "var/lib/mesh/gitmesh-controller/home").is_dir()
