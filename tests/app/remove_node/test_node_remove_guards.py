"""What a removal permits, and how it continues if something else has acted between its runs."""

from __future__ import annotations

import shlex
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock, PropertyMock

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.app.checks.check import check_checkout
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.keys.next_root import RootEdit, RootSigning, change_root
from gitmesh.app.nodes.retirement import retire_node
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import HostDownError
from gitmesh.app.remove_node import git_host, old_machine, role_move, run, waits
from gitmesh.app.remove_node.commits import OperatorNeededError, write_mesh
from gitmesh.app.roles.history import History
from gitmesh.app.roles.seats import CONTROLLER, GIT, take_seat, with_role_keys
from gitmesh.app.secrets.vault import read_vault_status, recover_store
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.app.workspace.origin import scratch_repo
from gitmesh.cli.main import cli
from gitmesh.core.model.record import AssignmentRecord, DataOrigin
from gitmesh.repo.git.transport import Access
from gitmesh.trust.documents import VaultRole
from gitmesh.vault.keys import ensure_vault_keys
from gitmesh.vault.paths import KEYS
from tests.cli.commands.test_node_remove import NEW, OLD, removal
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G8")]


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A mesh whose old node names its successor, and has only the vault."""
    world = World.begin(tmp_path)
    for name in ("athens/gitea", "delphi/caddy"):
        (world.mesh / f"assignments/{name}.yaml").unlink()
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.commit_push()
    world.edit(f"nodes/{OLD}.yaml", ["successor"], NEW)
    assert deploys(world)
    return world


def refused_by_check(world: World) -> list[str]:
    return [each.code for each in check_checkout(open_mesh(world.mesh).fetched()).refusals]


def deploys(world: World) -> bool:
    commit = world.commit_push()
    assert not world.deploy(world.pass_time(1)).refusals
    return open_mesh(world.mesh).fetched().deployed_commit() == commit


def command(world: World) -> run.NodeRemoval:
    return run.NodeRemoval(
        clone=OperatorClone(world.mesh),
        old=OLD,
        to=None,
        signing=RootSigning([next(world.root(OLD).rglob("root.key"))]),
        recovery_key=next(world.root(OLD).rglob("recovery.age")),
        dns_changed=True,
        waits=Mock(),
        review=Mock(),
        on_step=Mock(),
    )


def write_roles(world: World, folder: Path | None = None) -> None:
    folder = folder or world.mesh
    keys = ensure_vault_keys(world.root(NEW))
    vault = VaultRole(keys.sign, keys.seal, keys.age, 1, NEW)
    write_mesh(open_mesh(folder), removal(world).with_seats_moved())
    edit = RootEdit(lambda root: with_role_keys(root, vault, None))
    change_root(open_mesh(folder), edit, command(world).signing)


def test_successor_takes_the_controller_only_under_a_new_trust_root(world: World) -> None:
    checkout = open_mesh(world.mesh)
    write_mesh(checkout, take_seat(checkout, CONTROLLER, OLD).after())
    assert deploys(world)
    checkout = open_mesh(world.mesh)
    draft = take_seat(checkout, CONTROLLER, NEW)
    draft.add("fresh", "home")
    write_mesh(checkout, draft.after())
    assert refused_by_check(world) == ["seat-break-glass"] and not deploys(world)
    write_roles(world)
    assert not refused_by_check(world) and deploys(world)


def test_revoked_node_cannot_become_retired(world: World) -> None:
    world.edit("nodes/athens.yaml", ["state"], "revoked")
    assert deploys(world)
    world.edit("nodes/athens.yaml", ["state"], "retired")
    world.edit(f"nodes/{NEW}.yaml", ["state"], "revoked")  # a change to deploy
    assert refused_by_check(world) == ["key-held"] and not deploys(world)


def test_revoked_successor_is_not_contacted(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(role_move, "route_in", Mock(side_effect=AssertionError))
    world.edit(f"nodes/{NEW}.yaml", ["state"], "revoked")
    world.commit_push()
    with pytest.raises(RefusedError, match=NEW):
        command(world).run()


def test_proposed_cancellation_resets_the_forge_keys(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    hook = world.bare / "hooks/pre-receive"
    hook.write_text("#!/bin/sh\n! grep -q refs/heads/main || { echo protected branch; exit 1; }\n")
    hook.chmod(0o755)
    monkeypatch.setattr(run, "update_node_keys", update := Mock(return_value=[]))
    with pytest.raises(OperatorNeededError):
        command(world).cancel()
    update.assert_called_once_with(world.mesh, NEW)


def test_node_is_not_retired_before_a_manual_move_has_its_data(world: World) -> None:
    checkout = open_mesh(world.mesh)
    waiting = {
        f"notes@{NEW}": AssignmentRecord(as_="notes", moving={"data": DataOrigin("athens", "/srv/notes")})
    }
    with pytest.raises(RefusedError, match=f"data of notes@{NEW}"):
        retire_node(replace(checkout, record=replace(checkout.record, assignments=waiting)), "athens")


def test_old_git_host_is_told_after_the_clone_has_switched(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ShellStep, "run", Mock(return_value=""))
    monkeypatch.setattr(git_host, "route_in", lambda _, node: Route(f"root@{node}.example.org"))
    monkeypatch.setattr(History, "mirror_deployment", mirror := Mock())
    before = removal(world)
    before = replace(before, checkout=take_seat(before.checkout, GIT, OLD).after())
    git(world.mesh, "remote", "set-url", "origin", git_host.GitHostMove(before, Mock()).machine.origin)

    git_host.GitHostMove(before, Mock()).announce()
    assert mirror.call_args.args[1] == before.checkout.mesh.origin


@pytest.mark.system
def test_vault_is_restored_once_if_its_move_was_deployed_first(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.round()
    write_roles(world)
    assert deploys(world)
    world.pull(NEW)
    root, key, restored = world.root(NEW), next(world.root(OLD).rglob("recovery.age")), []

    def run_on_new_node(step: ShellStep) -> str:
        define = f'gitmesh() {{ {sys.executable} -m gitmesh "$@" --root {shlex.quote(str(root))}; }}'
        output = subprocess.check_output(["sh", "-ec", f"{define}\n{step.script}"], text=True)
        if "RESTORE" in output:
            restored.append(recover_store(root, key, None, None))
        return output

    monkeypatch.setattr(ShellStep, "run", run_on_new_node)
    monkeypatch.setattr(role_move, "recover_vault_step", lambda route, _: ShellStep(route, "echo RESTORE"))
    for _ in range(2):
        command(world)._start_roles()
        world.pull(NEW, world.pass_time(60))
    assert len(restored) == 1 and read_vault_status(root)[1].backup.seq


@pytest.mark.parametrize(
    ("output", "is_deployed"),
    [
        ('Welcome\n{"held":null}\n', True),
        ('{"rollout": {"held": null}, "held": "an operator must approve"}', False),
        ('"held": null', False),
        ("", False),
    ],
)
def test_new_controller_must_report_that_it_holds_nothing(output, is_deployed, monkeypatch):
    monkeypatch.setattr(role_move, "route_in", lambda _, node: node)
    monkeypatch.setattr(ShellStep, "run", lambda _: output)
    move = role_move.RoleMove(Mock(new=NEW, roles=[role_move.CONTROLLER]), Mock(), None, Mock())
    with nullcontext() if is_deployed else pytest.raises(CommandError):
        move.take_over()


def test_cancellation_fails_while_the_services_are_down(world: World) -> None:
    waits = Mock(running=Mock(side_effect=CommandError("stuck")))
    with pytest.raises(CommandError, match="stuck"):
        replace(command(world), waits=waits).cancel()


def test_node_retires_after_its_vault_has_moved(world: World) -> None:
    write_roles(world)
    assert deploys(world)
    assert removal(world).checkout.record.of(f"gitmesh-vault@{NEW}").moving
    command(world)._write_retirement(world.mesh)
    assert deploys(world) and removal(world).node.retired


def test_old_node_keeps_its_forge_keys_until_a_deployment(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run, "update_node_keys", update := Mock())
    stuck = Mock(deployed=Mock(side_effect=CommandError("stuck")))
    with pytest.raises(CommandError, match="stuck"):
        replace(command(world), waits=stuck)._shut_down()
    update.assert_not_called()


@pytest.mark.parametrize("is_online", [True, False])
def test_node_behind_wireguard_is_uninstalled_or_the_command_fails(
    world: World, monkeypatch: pytest.MonkeyPatch, is_online: bool
) -> None:
    root = world.root("athens")

    def run_through_tunnel(step: ShellStep) -> str:
        if not is_online or "retired" in git(world.bare, "show", "main:nodes/athens.yaml"):
            raise HostDownError("cannot reach athens", "timed out", "ssh athens")
        if step.script.startswith("gitmesh "):
            assert gitmesh(*step.script.split()[1:], "--root", root).exit_code == 0
        return ""

    monkeypatch.setattr(ShellStep, "run", run_through_tunnel)
    monkeypatch.setattr(old_machine.OldMachine, "needs_tunnel", True)
    removing = replace(command(world), old="athens", waits=Mock(settle=list))
    if is_online:
        removing.run()
    else:
        with pytest.raises(CommandError) as caught:
            removing.run()
        assert "gitmesh leave" in str(caught.value.command)
    assert open_mesh(world.mesh).mesh.nodes["athens"].retired
    assert (root / "etc/gitmesh/node.yaml").exists() != is_online


def test_revoking_the_controller_asks_without_a_forge(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    checkout = open_mesh(world.mesh)
    write_mesh(checkout, take_seat(checkout, CONTROLLER, OLD).after())
    assert deploys(world)
    monkeypatch.setattr("gitmesh.cli.commands.node.is_interactive", lambda: True)
    assert CliRunner().invoke(cli, ["node", "revoke", OLD, f"--repo={world.mesh}"], "n\n").exit_code == 1
    assert not git(world.mesh, "status", "--porcelain")


@pytest.mark.system
def test_new_vault_replaces_the_index_of_a_node_without_secrets(world: World) -> None:
    world.write(f"assignments/{OLD}/postgres.yaml", "{}\n")
    assert deploys(world)
    world.pull(OLD)
    (world.mesh / f"assignments/{OLD}/postgres.yaml").unlink()
    assert deploys(world)
    write_roles(world)
    recover_store(world.root(NEW), next(world.root(OLD).rglob("recovery.age")), None, None)
    assert deploys(world)
    world.pull(NEW)
    assert not world.pull(OLD).failed


def test_takeover_resumes_after_origin_was_frozen(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    write_roles(world)
    world.commit_push()
    with scratch_repo() as cache:
        History(cache, Access()).freeze(world.origin, (world.folder / "new.git").as_uri(), world.now)
    monkeypatch.setattr(role_move.RoleMove, "take_over", Mock(side_effect=CommandError("taking over")))
    with pytest.raises(CommandError, match="taking over"):
        replace(command(world), waits=waits.RemovalWaits(world.mesh, 1, print)).run()


def test_uninstall_deletes_only_replaced_keys(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    write_roles(world)
    assert deploys(world)
    monkeypatch.setattr(ShellStep, "run", Mock(return_value=""))
    monkeypatch.setattr(old_machine, "route_in", Mock())
    monkeypatch.setattr(old_machine, "find_node", Mock())
    steps: list[ShellStep] = []
    for _ in range(2):
        old_machine.OldMachine(removal(world)).uninstall(steps.append)
    assert [each.script.splitlines() for each in steps] == [[f"rm -rf /{KEYS}", "gitmesh leave --yes"]]


def test_roles_commit_never_uninstalls(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    # The route depends on a DNS lookup, so it can change between two checks.
    monkeypatch.setattr(old_machine.OldMachine, "needs_tunnel", PropertyMock(side_effect=[False, True]))
    monkeypatch.setattr(old_machine.OldMachine, "uninstall", uninstall := Mock())
    monkeypatch.setattr(
        role_move.RoleMove, "write", lambda move: write_roles(world, move.removal.checkout.folder)
    )
    command(world)._move_roles()
    assert removal(world).node.retired
    uninstall.assert_not_called()


def test_manual_uninstall_also_deletes_replaced_keys(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    write_roles(world)
    assert deploys(world)
    monkeypatch.setattr(old_machine.OldMachine, "uninstall", Mock(side_effect=CommandError("offline")))
    with pytest.raises(CommandError) as caught:
        command(world)._shut_down()
    assert f"sudo gitmesh leave && sudo rm -rf /{KEYS}" in str(caught.value.command)


def test_early_uninstall_is_announced(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    removing = replace(command(world), old="athens")
    assert not removing.preview().warnings
    monkeypatch.setattr(old_machine.OldMachine, "needs_tunnel", True)
    assert removing.preview().warnings


@pytest.mark.parametrize("source", [OLD, "athens"])
def test_removal_first_records_the_end_of_cancelled_transfers(
    world: World, monkeypatch: pytest.MonkeyPatch, source: str
) -> None:
    """A successor that was offline confirms a cancellation after the last deployment."""
    git(world.mesh, "checkout", "HEAD~", "--", f"nodes/{OLD}.yaml")
    world.commit_push()
    checkout, result = Mock(), Mock(is_done=True)
    record = checkout.fetched().as_published().record
    record.transfers = {"t1": Mock()}
    record.transfers["t1"].spec.data_nodes = {source, NEW}
    result.status.controller = f"gitmesh-controller@{OLD}"
    monkeypatch.setattr(waits, "open_mesh", lambda *_: checkout)
    monkeypatch.setattr(waits, "await_deployment", lambda *_: result)
    monkeypatch.setattr(waits, "route_in", lambda _, node: node)
    monkeypatch.setattr(waits, "ShellStep", step := Mock())
    monkeypatch.setattr(run, "preview_removal", Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        replace(command(world), to=NEW, waits=waits.RemovalWaits(world.mesh, 1, print)).run()
    assert [each.args[0] for each in step.call_args_list] == ([OLD] if source == OLD else [])


def test_edits_made_during_a_wait_are_neither_pushed_nor_deleted(world, monkeypatch) -> None:
    def edit(*_):
        world.edit("mesh.yaml", ["timezone"], "UTC")
        world.write("modules/draft/module.yaml", "module: [half written\n")
        world.write("assignments/sparta/draft.yaml", "{}\n")

    monkeypatch.setattr(run, "OldMachine", Mock(return_value=Mock(needs_tunnel=False)))
    monkeypatch.setattr(run, "preview_removal", Mock())
    before = git(world.bare, "rev-parse", "main")
    replace(command(world), old="athens", waits=Mock(running=edit, settle=list)).run()
    edited = OperatorClone(world.mesh).uncommitted()
    assert edited == {"mesh.yaml", "modules/draft/module.yaml", "assignments/sparta/draft.yaml"}
    assert git(world.bare, "diff", "--name-only", before, "main") == "nodes/athens.yaml"


def test_an_edit_in_the_way_is_reported_before_the_early_uninstall(world, monkeypatch) -> None:
    monkeypatch.setattr(old_machine.OldMachine, "needs_tunnel", True)
    monkeypatch.setattr(old_machine.OldMachine, "uninstall", uninstall := Mock())
    world.edit("nodes/athens.yaml", ["labels"], ["mine"])
    with pytest.raises(CommandError):
        replace(command(world), old="athens").run()
    uninstall.assert_not_called()
