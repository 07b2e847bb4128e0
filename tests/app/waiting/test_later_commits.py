"""A waiting command compares its commit with later deployments, which a real controller publishes."""

import pytest
from msgspec.structs import replace

from gitmesh.app.waiting import sync
from gitmesh.app.waiting.pushed_change import LaterCommits
from gitmesh.app.waiting.shared_failure import with_shared_failure
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.expectation import Evidence, Expectation
from gitmesh.assess.verdict import ChangeState, judge
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.front_page import CallResult
from gitmesh.report.status.verdict import closing_lines
from tests.app.waiting.scripted_nodes import failed, runs
from tests.app.waiting.shop_mesh import NEW, SHOP, reports
from tests.world import World, git

pytestmark = pytest.mark.integration


def write_service(world, name, *ports):
    requires = ", ".join(f"{each}: {{host: port, listens: {80 + n}}}" for n, each in enumerate(ports))
    container = f"{{image: '{NEW}', publish: [{', '.join(ports)}]}}"
    text = f"module: {name}\nrequires: {{{requires}}}\ncontainers: {{main: {container}}}\n"
    world.write(f"modules/{name}/module.yaml", text)
    world.write(f"assignments/athens/{name}.yaml", "{}\n")


def deploy(world):
    world.commit_push()
    assert not world.deploy().refusals
    return git(world.mesh, "rev-parse", "HEAD")


def test_a_later_service_does_not_take_the_port_that_a_change_was_allocated(tmp_path):
    world = World.begin(tmp_path)
    write_service(world, "shop", "http")
    deploy(world)
    git(world.mesh, "fetch", "-q", "origin")
    write_service(world, "shop", "http", "admin")
    later = LaterCommits(OperatorClone(world.mesh), deploy(world))
    write_service(world, "blog", "http")
    evidence = later.add_to(Evidence(replace(reports(), commit=deploy(world))))
    assert (evidence.is_descendant, evidence.replaced) == (True, [])


def failed_wait(world, reason):
    """Return the verdict of a wait for the clone's commit, whose service has failed for this reason."""
    status = reports(athens={"conditions": [failed(SHOP, reason)], "assignments": {SHOP: "failed"}})
    commit = deploy(world)
    expected = Expectation(commit=commit, names=[SHOP], healthy=True, awaits_timers=False)
    return with_shared_failure(judge(expected, Evidence(replace(status, commit=commit))), world.mesh)


@pytest.mark.parametrize("reason", [Reason.CONTAINER_ENDED, Reason.ROLLED_BACK])
def test_a_failure_lists_the_earlier_changes_of_its_service_that_were_deployed_with_it(tmp_path, reason):
    world = World.begin(tmp_path)
    write_service(world, "shop", "http")
    previous = deploy(world)
    write_service(world, "wiki", "http")
    deploy(world)
    write_service(world, "shop", "http", "admin")
    world.commit_push()
    earlier = git(world.mesh, "rev-parse", "HEAD")
    write_service(world, "blog", "http")
    world.commit_push()
    write_service(world, "shop", "http", "admin", "metrics")
    verdict = failed_wait(world, reason)
    assert list(verdict.shared_failure.changes) == [earlier]
    # For a rolled-back update, the status has its own advice, which needs the nodes' outcomes.
    rollback = f"gitmesh rollback {SHOP} --to {previous[:10]} --sync"
    assert verdict.shared_failure.commands == ([rollback] if reason is Reason.CONTAINER_ENDED else [])
    text = "\n".join(closing_lines(verdict))
    assert earlier[:7] in text and all(each in text for each in verdict.shared_failure.commands)

    write_service(world, "shop", "http")
    assert failed_wait(world, reason).shared_failure is None


@pytest.fixture
def world(tmp_path):
    made = World.begin(tmp_path)
    for name in ("shop", "blog"):
        write_service(made, name, "http")
    deploy(made)
    return made


def test_a_wait_inherits_the_services_of_a_change_that_its_commit_supersedes(world, monkeypatch):
    for name in ("shop", "blog"):
        write_service(world, name, "http", "admin")
    world.commit_push()
    write_service(world, "shop", "http", "admin", "metrics")
    commit = deploy(world)
    status = reports(
        athens={
            "conditions": [failed("blog@athens", Reason.UNHEALTHY)],
            "assignments": runs(SHOP, "blog@athens"),
        }
    )
    evidence = Evidence(replace(status, commit=commit))
    monkeypatch.setattr(sync, "await_deployment", lambda _, expected, *__: judge(expected, evidence))
    verdict = sync.sync_mesh(world.mesh, sync.SyncRequest(names=[SHOP], is_pushed=True), 0, print)
    assert (verdict.state, verdict.expected.names) == (ChangeState.FAILED, [SHOP, "blog@athens"])

    write_service(world, "blog", "http")
    later = LaterCommits(OperatorClone(world.mesh), commit)
    assert later.add_to(Evidence(replace(reports(), commit=deploy(world)))).replaced


def test_a_broken_page_lists_the_change_of_its_caller_that_followed_in_the_same_deployment(world):
    write_service(world, "shop", "http", "admin")
    own = world.commit_push()
    write_service(world, "blog", "http", "admin")
    of_caller, calls = deploy(world), {"blog@athens": {SHOP: CallResult(1, (1,), 1)}}
    status = reports(athens={"conditions": [failed(SHOP, Reason.BREAKS_CALLER)], "calls": calls})
    expected = Expectation(commit=own, names=[SHOP], healthy=True, awaits_timers=False)
    verdict = judge(expected, Evidence(replace(status, commit=of_caller), is_descendant=True))
    assert list(with_shared_failure(verdict, world.mesh).shared_failure.changes) == [of_caller]
