"""The alerting node gets a watcher, and keeps one as nodes come and go."""

from __future__ import annotations

import pytest

from gitmesh.app.edits.lost_data import plan_lost_services, restore_services
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.commands import node
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.refusal import Code
from tests.cli.mesh_setup import gitmesh
from tests.template import bundled_module
from tests.world import git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

SPARTA = "127.0.0.12"
FILE = "assignments/athens/alerts.yaml"
SETTINGS = "grants: [host-job]\nvalues: {email: ops@example.org, server: localhost}\n"


def with_alerts(world, more=""):
    return open_mesh(world.mesh).with_files(bundled_module("alerts") | {FILE: (SETTINGS + more).encode()})


def placement(checkout):
    (alerts,) = checkout.assignments_of("alerts")
    return alerts.node, *alerts.replicas


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("athens", "sparta", ("sparta", "delphi")),
        ("athens", "delphi", ("delphi", "sparta")),
        ("delphi", "athens", ("athens", "sparta")),
    ],
)
def test_removal_leaves_a_watcher(world, old, new, expected):
    before = with_alerts(world, "replicas: [delphi]\n")
    assert placement(Removal(before, old, new).with_services_moved()) == expected
    lost = plan_lost_services(before, new, [old], lambda _: None, is_intact=True)
    changes = restore_services(before, [each for each in lost if each.id.startswith("alerts@")])
    assert placement(before.with_files(changes)) == expected


def test_watcher_cannot_share_a_node_with_another_alerts_service(world):
    second = {"assignments/delphi/pager.yaml": f"module: alerts\n{SETTINGS}".encode()}
    for watcher, codes in (("delphi", [Code.REPLICA_UNSAFE]), ("sparta", [])):
        refusals = with_alerts(world, f"replicas: [{watcher}]\n").with_files(second).resolve()[1]
        assert [each.code for each in refusals] == codes


def test_existing_mesh_opts_in_with_the_command_that_status_prints(world):
    for path, blob in (bundled_module("alerts") | {FILE: SETTINGS.encode()}).items():
        world.write(path, blob.decode())
    world.commit_push()
    world.deploy()
    assert "gitmesh set alerts replicas=delphi" in " ".join(
        gitmesh("status", "--repo", world.mesh).output.split()
    )
    planned = gitmesh("set", "alerts", "replicas=delphi", "--dry-run", "--repo", world.mesh)
    assert "delphi will report the loss of athens" in " ".join(planned.output.split())


@pytest.mark.parametrize(("is_second", "expected"), [(True, ("athens", "thebes")), (False, ("athens",))])
def test_only_a_second_node_becomes_the_watcher(world, monkeypatch, is_second, expected):
    keys = (world.mesh / "nodes/sparta.yaml").read_text().replace(SPARTA, "127.0.0.14")
    git(world.mesh, "rm", "-rq", "assignments", "nodes/sparta.yaml", *["nodes/delphi.yaml"] * is_second)
    for path, blob in (bundled_module("alerts") | {FILE: SETTINGS.encode()}).items():
        world.write(path, blob.decode())
    git(world.mesh, "config", "user.name", "Operator")
    git(world.mesh, "config", "user.email", "operator@example.org")
    world.commit_push()
    git(world.mesh, "push", "-qu", "origin", "main")
    monkeypatch.setattr(node, "_enrol_machine", lambda _, file, host, yes: world.write(file.path, keys))
    done = gitmesh("node", "add", "thebes", "--address=127.0.0.14", "--on=.", "--yes", "--repo", world.mesh)
    assert done.exit_code == 0, done.output
    assert placement(open_mesh(world.mesh, "origin/main")) == expected


def test_replica_gets_the_job(world):
    checkout = with_alerts(world, "replicas: [delphi]\n")
    assert [*build_declarations(checkout.resolve()[0])["delphi"].assignments["alerts@delphi"].jobs] == [
        "watch"
    ]
