"""The stages of `gitmesh node remove` between folder nodes, with real git and rsync."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.app.keys.next_root import RootEdit, RootSigning, change_root
from gitmesh.app.remove_node.commits import OperatorNeededError, RemovalCommit, StageCommits, write_mesh
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.roles.seats import with_role_keys
from gitmesh.app.secrets.vault import recover_store
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.refusal import Code
from gitmesh.host.data.drivers import rsync
from gitmesh.host.data.journal import VOLATILE
from gitmesh.host.node.data_lock import data_lock, is_fenced
from gitmesh.host.pull.pipeline import pull
from gitmesh.trust.documents import VaultRole
from gitmesh.trust.secret import Secret
from gitmesh.vault.handed_secrets import seal_handed
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.host.data.test_transfers import NOTES
from tests.real import require
from tests.world import World, git

pytestmark = [pytest.mark.real, pytest.mark.in_process_git, pytest.mark.rule("G8")]
OLD, NEW = "delphi", "sparta"
SERVICES = {"caddy", "notes", "page"}
DATA = "var/lib/mesh/notes/data"
PAGE = f"""\
module: page
requires:
  http: {{host: port, listens: 80}}
  web: {{module: route, upstream: '${{http:address}}'}}
containers:
  page:
    image: docker.io/example/page:1@sha256:{"0" * 64}
    publish: [http]
"""


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    """A first server with the vault, the edge, a service with data, and a site without any."""
    require(shutil.which("rsync") and not os.geteuid(), "this needs rsync and root")
    world = World.begin(tmp_path, int(time.time()), (OLD, NEW))
    for name in ("athens/gitea", "sparta/postgres"):
        (world.mesh / f"assignments/{name}.yaml").unlink()
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.write("modules/notes/module.yaml", NOTES)
    world.write("modules/page/module.yaml", PAGE)
    world.write(f"assignments/{OLD}/notes.yaml", "{}\n")
    world.write(f"assignments/{OLD}/page.yaml", "values: {web.name: page.example.org}\n")
    world.commit_push()
    assert not world.deploy().refusals
    world.round()
    (world.root(OLD) / DATA / "log").write_text("first")
    world.pull(OLD, world.pass_time(120))
    yield world
    for home in world.folder.glob(f"nodes/*/{VOLATILE}/*/rsync"):
        rsync.stop_daemon(home)


def removal(world: World) -> Removal:
    return Removal.of(open_mesh(world.mesh).fetched(), OLD, NEW)


def deploy(world: World, after: Checkout) -> None:
    StageCommits(OperatorClone(world.mesh), OLD).publish(
        RemovalCommit.SERVICES, lambda main: write_mesh(main, after)
    )
    assert not world.deploy(world.pass_time(1)).refusals


def running_on(world: World, node: str) -> set[str]:
    root = world.root(node)
    installed = (each for each in SERVICES if any(root.glob(f"var/lib/gitmesh/files/{each}@{node}/*.json")))
    return {each for each in installed if not is_fenced(root, f"{each}_{OLD}")}


def run_rounds(world: World, count: int) -> None:
    for _ in range(count):
        world.round()
        assert not running_on(world, OLD) & running_on(world, NEW)


def test_nothing_stops_until_the_slowest_copy_is_complete(world: World) -> None:
    deploy(world, removal(world).with_services_moved())
    with data_lock(world.root(NEW), f"notes_{OLD}"):
        run_rounds(world, 3)
        assert running_on(world, OLD) == SERVICES
    (world.root(OLD) / DATA / "log").write_text("last")

    run_rounds(world, 4)
    assert running_on(world, NEW) == SERVICES
    assert (world.root(NEW) / DATA / "log").read_text() == "last"
    world.deploy(world.pass_time(1))
    assert not removal(world).checkout.record.transfers
    assert removal(world).arrived == [f"{each}@{NEW}" for each in sorted(SERVICES)]


@pytest.mark.system
def test_failed_final_copy_restarts_all_services_until_a_retry(world: World) -> None:
    deploy(world, removal(world).with_services_moved())
    run_rounds(world, 1)
    world.pull(OLD)
    world.pull(OLD)
    assert not running_on(world, OLD)
    next(world.root(OLD).glob("var/lib/gitmesh/transfers/*/parts/data/changes/files")).unlink()

    run_rounds(world, 3)
    assert running_on(world, OLD) == SERVICES
    pull(world.installed(NEW), world.now, retry=True)
    run_rounds(world, 4)
    assert running_on(world, NEW) == SERVICES


@pytest.mark.parametrize("has_switched", [False, pytest.param(True, marks=pytest.mark.system)])
def test_cancel_returns_the_services(world: World, has_switched: bool) -> None:
    deploy(world, removal(world).with_services_moved())
    world.pull(OLD)
    if has_switched:
        run_rounds(world, 4)
        (world.root(NEW) / DATA / "log").write_text("moved")

    deploy(world, removal(world).with_services_returned())
    world.pull(OLD)
    run_rounds(world, 5 if has_switched else 0)
    assert running_on(world, OLD) == SERVICES and not removal(world).node.successor
    assert (world.root(OLD) / DATA / "log").read_text() == ("moved" if has_switched else "first")


def test_successor_cannot_take_the_vault_without_a_trust_root(world: World) -> None:
    deploy(world, removal(world).with_services_moved())
    _, refusals = removal(world).with_seats_moved().resolve()
    assert [each.code for each in refusals] == [Code.SEAT_BREAK_GLASS]


def test_missing_options_and_conflicts_change_nothing(world: World) -> None:
    world.write(f"assignments/{NEW}/notes.yaml", "{}\n")
    commit = world.commit_push()
    command = ("node", "remove", OLD, "--repo", world.mesh, "--format", "json", "--yes")
    for options in ((), ("--to", OLD), ("--to", NEW)):
        assert gitmesh(*command, *options).exit_code == 2

    planned = gitmesh(*command, "--to", NEW, "--dry-run")
    (conflict,) = validated_json("node-remove", planned)["plan"]["conflicts"]
    assert planned.exit_code == 3 and f"notes@{NEW}" in conflict
    assert git(world.bare, "rev-parse", "main") == commit and not git(world.mesh, "status", "--porcelain")


def test_stage_is_proposed_once(world: World) -> None:
    hook, clone = world.bare / "hooks/pre-receive", OperatorClone(world.mesh)
    hook.write_text("#!/bin/sh\n! grep -q refs/heads/main || { echo protected branch; exit 1; }\n")
    hook.chmod(0o755)

    def write(main: Checkout) -> None:
        write_mesh(main, Removal.of(main, OLD, NEW).with_services_moved())

    for each in (write, pytest.fail):
        with pytest.raises(OperatorNeededError):
            StageCommits(clone, OLD).publish(RemovalCommit.SERVICES, each)
    (branch,) = world.refs("refs/heads/move-the-services-*")
    assert not clone.uncommitted()

    git(world.bare, "branch", "-m", branch.removeprefix("refs/heads/"), "another-subject-0123abc")
    with pytest.raises(OperatorNeededError):
        StageCommits(clone, OLD).publish(RemovalCommit.SERVICES, pytest.fail)


def test_new_vault_gives_a_handed_secret_to_further_services(world: World) -> None:
    module = NOTES.replace("requires:\n", "requires:\n  token: {module: secret, source: operator}\n")
    world.write("modules/notes/module.yaml", module + "    files: {/run/token: '${token:value}'}\n")
    world.write(f"assignments/{OLD}/notes.yaml", "values: {token: shared}\n")
    recipients = (world.trusted_root().roles.vault.age, *world.trusted_root().recovery.age)
    world.write("handed/shared.yaml", seal_handed("shared", Secret("a token"), recipients).decode())
    world.commit_push()
    assert not world.deploy().refusals
    world.round()

    root_key, recovery_key = (next(world.root(OLD).rglob(each)) for each in ("root.key", "recovery.age"))
    keys = recover_store(world.root(NEW), recovery_key, None, None).keys
    vault = VaultRole(keys.sign, keys.seal, keys.age, 1, NEW)
    write_mesh(open_mesh(world.mesh), removal(world).with_seats_moved())
    change_root(
        open_mesh(world.mesh),
        RootEdit(lambda root: with_role_keys(root, vault, None)),
        RootSigning([root_key]),
    )
    world.write(f"assignments/{NEW}/notes.yaml", "values: {token: shared}\n")
    world.commit_push()
    assert not world.deploy().refusals
    world.pull(NEW)
    assert running_on(world, NEW) == {"notes"}


@pytest.mark.system
def test_cancel_restarts_stopped_services_once_the_new_node_is_revoked(world: World) -> None:
    deploy(world, removal(world).with_services_moved())
    for node in (OLD, NEW, OLD, OLD):
        world.pull(node)
    assert not running_on(world, OLD)

    checkout = removal(world).checkout
    deploy(
        world,
        checkout.with_files({f"nodes/{NEW}.yaml": checkout.files[f"nodes/{NEW}.yaml"] + b"state: revoked\n"}),
    )
    world.pull(OLD)
    deploy(world, removal(world).with_services_returned())
    world.pull(OLD)
    assert running_on(world, OLD) == SERVICES
    assert (world.root(OLD) / DATA / "log").read_text() == "first"


@pytest.mark.system
def test_offline_consumer_delays_the_switch_only_for_a_while(world: World) -> None:
    world.enrol("athens")
    world.write("assignments/athens/page.yaml", "values: {web.name: other.example.org}\n")
    world.commit_push()
    world.deploy()
    deploy(world, removal(world).with_services_moved())
    for node in (OLD, NEW, OLD, OLD):
        world.pull(node)
    assert running_on(world, OLD) == SERVICES

    world.pass_time(400)
    for node in (OLD, NEW) * 4:
        world.pull(node)
    assert running_on(world, NEW) == SERVICES
