"""The edits that give a node's leads and replicas to another node."""

from collections import defaultdict

import pytest

from gitmesh import __version__
from gitmesh.app.edits.assign import AssignOptions, assign_module
from gitmesh.app.edits.lost_data import plan_lost_services, restore_services
from gitmesh.app.edits.move import move_or_rename
from gitmesh.app.edits.rename_edits import rename_in_files
from gitmesh.app.edits.save_edits import changes_between, write_changes
from gitmesh.app.errors import RefusedError
from gitmesh.app.nodes.retirement import retire_node
from gitmesh.app.overview.collect import collect_snapshot
from gitmesh.app.recover.commits import revoked_file
from gitmesh.app.recover.validation import without_refused
from gitmesh.app.remove_node.lost_plan import plan_loss, with_next_record
from gitmesh.app.remove_node.plan import preview_removal, with_queues
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.status.published import fetch_published
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.report.web.pages import SiteRenderer
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.world import ASSIGNMENTS, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("B26")]
IMAGE = f"containers: {{app: {{image: 'docker.io/a/app:1@sha256:{'0' * 64}'}}}}\n"
QUEUE = f"""\
requires: {{jobs: {{host: volume}}}}
containers: {{redis: {{image: 'docker.io/library/redis:8@sha256:{"0" * 64}', mounts: {{/data: jobs}}}}}}
"""
CERTIFICATE = """\
requires: {data: {host: directory}}
provides: {edge-certificate: {serves: {directory: data, names: '*.example.org'}}}
"""
BEFORE = {
    "lead": ["athens", "delphi"],
    "merged-lead": ["athens", "sparta"],
    "replica": ["delphi", "athens"],
    "merged-replica": ["delphi", "athens", "sparta"],
    "only-replica": ["sparta", "athens"],
    "caddy": ["athens", "sparta"],
}
"""The nodes of each service, the lead's first. sparta then replaces athens."""
AFTER = {
    "lead": ["sparta", "delphi"],
    "merged-lead": ["sparta"],
    "replica": ["delphi", "sparta"],
    "merged-replica": ["delphi", "sparta"],
    "only-replica": ["sparta"],
    "caddy": ["sparta"],
}


def placement(checkout):
    assert not checkout.resolve()[1]
    services = checkout.mesh.assignments.values()
    return {each.module: [each.node, *each.replicas] for each in services if each.module in BEFORE}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    world = World.begin(tmp_path_factory.mktemp("replicas"))
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    for name, (lead, *replicas) in BEFORE.items():
        world.write(f"assignments/{lead}/{name}.yaml", f"replicas: [{', '.join(replicas)}]\n")
        if name != "caddy":
            body = QUEUE if name == "merged-replica" else IMAGE
            world.write(f"modules/{name}/module.yaml", f"module: {name}\n{body}")
    world.write("assignments/athens/caddy.yaml", f"{ASSIGNMENTS['delphi/caddy']}replicas: [sparta]\n")
    world.write("modules/certificate/module.yaml", f"module: certificate\n{IMAGE}{CERTIFICATE}")
    for node in BEFORE["caddy"]:
        world.write(f"assignments/{node}/certificate.yaml", "{}\n")
    world.commit_push()
    assert not world.deploy().refusals
    return world


@pytest.fixture
def main(world):
    return open_mesh(world.mesh).fetched()


def test_move_swaps_the_lead_unless_its_node_is_revoked(main):
    def moved(checkout, name):
        return checkout.with_files(move_or_rename(checkout, name, "sparta").changes)

    after = moved(main, "caddy")
    assert placement(after)["caddy"] == ["sparta", "athens"]
    assert after.assignments_of("certificate") == main.assignments_of("certificate")
    revoked = main.with_files({"nodes/athens.yaml": main.files["nodes/athens.yaml"] + b"state: revoked\n"})
    assert placement(moved(revoked, "merged-lead"))["merged-lead"] == ["sparta"]


def test_renamed_node_keeps_its_replicas(main):
    after = main.with_files(rename_in_files(main, {}, {"athens": "thebes"}))
    assert after.mesh.assignments["merged-replica@delphi"].replicas == ("sparta", "thebes")


def test_node_with_a_replica_cannot_retire(main):
    with pytest.raises(RefusedError, match="only-replica@athens"):
        retire_node(main, "athens")


def test_private_queue_is_announced_as_lost(world, monkeypatch):
    monkeypatch.setattr("time.time", lambda: float(world.now))
    (loss,) = with_queues([], fetch_published(world.mesh, None).declarations()["athens"])
    assert (loss.assignment, loss.queues) == ("merged-replica@athens", ("jobs",))
    what_if = validated_json("what-if", gitmesh("what-if", "athens", "--repo", world.mesh, "--format=json"))
    assert (loss.assignment, "jobs") in {(e["assignment"], e["requirement"]) for e in what_if["only-there"]}
    site = SiteRenderer(collect_snapshot(world.mesh, None))
    for page in ("nodes/athens.html", "services/merged-replica@delphi.html"):
        assert b">jobs</t" in site.render(page)


def test_planned_removal_announces_the_private_queue(main, monkeypatch):
    monkeypatch.setattr("gitmesh.app.remove_node.plan._query", lambda *given: defaultdict(str))
    monkeypatch.setattr("gitmesh.app.remove_node.plan._space_conflicts", lambda *_: ())
    preview = preview_removal(Removal.of(main, "athens", "sparta"))
    assert [(each.assignment, each.queues) for each in preview.losses] == [
        ("merged-replica@athens", ("jobs",))
    ]


def test_lost_node_is_replaced_without_a_restore(main):
    plan = plan_loss(Removal.of(main, "athens", "sparta", is_lost=True), lambda _: None)
    assert not plan.refusals and not plan.skipped
    assert not any(each.fresh or each.missing for each in plan.services)
    assert placement(plan.revoked) == BEFORE and placement(plan.restored) == AFTER


@pytest.mark.parametrize(
    ("node", "lost"), [("sparta", ["athens"]), ("athens", ["sparta"]), ("delphi", ["athens", "sparta"])]
)
def test_recovery_of_two_edges_keeps_one_provider_of_the_certificate(main, node, lost):
    before = with_next_record(
        main.with_files({f"nodes/{each}.yaml": revoked_file(main, each).blob for each in lost})
    )
    services = without_refused(before, [*plan_lost_services(main, node, lost, lambda _: None)])
    assert not [each for each in services if each.stranded or each.refused]
    after = before.with_files(restore_services(before, services))
    assert placement(after)["caddy"] == [node]
    assert [each.node for each in after.assignments_of("certificate")] == [node]
    assert not restore_services(after, services)


def test_removing_an_edge_notes_the_dns_change(main):
    module = "module: site\nrequires:\n  http: {host: port, listens: 80}\n"
    module += "  web: {module: route, upstream: '${http:address}'}\n"
    module += IMAGE.replace("}}\n", ", publish: [http]}}\n")
    site = {
        "modules/site/module.yaml": module,
        "assignments/delphi/site.yaml": "values: {web.name: a.example.org}\n",
    }
    before = main.with_files({path: text.encode() for path, text in site.items()})
    before = before.with_files({f"assignments/{node}/certificate.yaml": None for node in BEFORE["caddy"]})
    kept, _ = assign_module(before, "caddy", "athens", AssignOptions(replicas="sparta"))
    dropped, _ = assign_module(before, "caddy", "athens", AssignOptions(replicas=""))
    assert not any("a.example.org" in each for each in kept.notes)
    assert any("a.example.org" in each for each in dropped.notes)


def test_removal_and_its_cancellation(world, main):
    """This test is last, because it deploys."""
    after = Removal.of(main, "athens", "sparta").with_services_moved()
    assert placement(after) == AFTER and not after.resolve()[0].record.transfers
    write_changes(main, changes_between(main, after))
    world.commit_push()
    assert not world.deploy(world.pass_time(1)).refusals

    returned = Removal.of(open_mesh(world.mesh).fetched(), "athens", "sparta").with_services_returned()
    assert placement(returned) == BEFORE
    assert returned.mesh.assignments.keys() == main.mesh.assignments.keys()
