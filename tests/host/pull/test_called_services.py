"""A change to a service fails if it breaks the front page of a service that calls it."""

import json

import pytest

from gitmesh.app.status.mesh_status import collect_status
from gitmesh.assess.expectation import Evidence, Expectation
from gitmesh.assess.history import HistoryEvent
from gitmesh.assess.merge_result import MergeScope, expect_merge, judge_merge
from gitmesh.assess.overview import Overview
from gitmesh.assess.verdict import judge
from gitmesh.core.model.failed_run import ERROR_EXCERPTS, FailedRun, RunOutput
from gitmesh.core.model.front_page import CallResult, PageResponse
from gitmesh.core.model.revision import RevisionPart
from gitmesh.host.pull.steps import apply
from gitmesh.host.runtimes.files import FilesRuntime
from gitmesh.report.status.merge_comment import CommentFacts, render_comment
from gitmesh.report.status.mesh import render
from tests.cli.mesh_setup import gitmesh
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
MODULE = """\
module: {name}
requires:
  http: {{host: port, listens: 80}}
  {requirement}
containers:
  app: {{image: 'docker.io/library/app:1@sha256:{digest}', publish: [http], env: {{VERSION: {version}{url}}}}}
"""


class Team:
    """`shop` on athens calls `api`. Its page fails while either runs a version that starts with `bad`."""

    def __init__(self, world, api_node):
        self.world, self.api = world, f"api@{api_node}"
        self.running = {}

    def request(self, filled):
        name = filled.id.partition("@")[0]
        self.running[name] = str(filled.spec.containers["app"].env["VERSION"])
        is_broken = name == "shop" and any("bad" in each for each in self.running.values())
        return PageResponse(500 if is_broken else 200)

    def deploy(self, **versions):
        for name, version in versions.items():
            requirement, url = ("api: {module: http-service}", ", API: '${api:url}'") * (name == "shop") or (
                "",
                "",
            )
            text = MODULE.format(
                name=name, version=version, requirement=requirement, url=url, digest="a" * 64
            )
            self.world.write(f"modules/{name}/module.yaml", text)
        commit = self.world.commit_push()
        assert self.world.deploy().refusals == ()
        return commit

    def pull(self, seconds=1, nodes=("sparta", "athens", "athens")):
        now = self.world.pass_time(seconds)
        for node in nodes:
            self.world.pull(node, now)

    def release(self, **versions):
        commit = self.deploy(**versions)
        self.pull()
        return commit

    def verdict(self, name=None):
        expected = Expectation(names=[name or self.api], healthy=True)
        return judge(expected, Evidence(collect_status(self.world.mesh))).state

    def causes(self):
        causes = Overview.of(collect_status(self.world.mesh)).causes
        own = (each.condition for each in causes if each.condition.subject in (self.api, "shop@athens"))
        return sorted((each.subject.partition("@")[0], each.reason) for each in own)

    def run(self, *words):
        return json.loads(gitmesh(*words, "--repo", str(self.world.mesh), "--format", "json").stdout)

    def history(self, name):
        return [each["outcome"] for each in self.run("history", name)["history"]]


@pytest.fixture
def team(tmp_path, monkeypatch, request):
    class Runtime(FilesRuntime):
        def request_site(self, filled, spec, limit):
            is_own = filled.id in (made.api, "shop@athens")
            return made.request(filled) if is_own else PageResponse()

    monkeypatch.setattr(apply, "create_runtime", lambda root, *_: Runtime(root))
    made = Team(World.begin(tmp_path), node := getattr(request, "param", "sparta"))
    monkeypatch.setattr("time.time", lambda: made.world.now)
    made.world.write(f"assignments/{node}/api.yaml", "{}\n")
    made.world.write("assignments/athens/shop.yaml", "{}\n")
    made.first = made.release(api="first", shop="first")
    assert made.verdict() == "done"
    return made


@pytest.mark.parametrize("team", ["sparta", "athens"], indirect=True)
def test_a_change_is_done_only_once_its_caller_has_answered_after_it(team):
    team.deploy(api="second")
    team.pull(nodes=["athens", "sparta"])
    assert (team.verdict(), team.causes()) == ("waiting", [("api", "awaits-caller")])
    assert team.history("api") == ["unknown", "healthy"]
    team.pull(nodes=["athens"])
    assert (team.verdict(), team.history("api")) == ("done", ["healthy", "healthy"])


def test_the_change_that_breaks_a_caller_fails_and_later_ones_are_not_blamed(team):
    team.release(api="bad")
    assert team.verdict() == "waiting"
    team.pull(60)
    assert (team.verdict(), team.causes()) == ("failed", [("api", "breaks-caller")])

    team.release(shop="innocent")
    team.pull(60)
    assert team.causes() == [("api", "breaks-caller")]

    assert team.run("rollback", "api", "--yes")["rollback"]["to"] == team.first
    team.release()
    assert (team.verdict(), team.causes()) == ("done", [])
    assert team.history("api") == ["healthy", "failed", "healthy"]
    assert team.history("shop") == ["healthy", "healthy"]


def test_a_broken_caller_is_shown_with_its_error_and_its_logs(team, monkeypatch):
    output = RunOutput(run=FailedRun("app", 1, 2, ("the price is missing",)))
    monkeypatch.setattr(FilesRuntime, "running_output", lambda *_: output)
    team.world.edit("mesh.yaml", [ERROR_EXCERPTS], True)
    team.release(api="bad")
    team.pull(60)
    status = collect_status(team.world.mesh)
    parts = {team.api: frozenset([RevisionPart.CONFIG])}
    scope = MergeScope(services={team.api: HistoryEvent.CHANGED}, parts=parts)
    result = judge_merge(scope, expect_merge(scope, status), status)
    comment = render_comment(result, CommentFacts(shows_output=True))
    assert "`shop` is down" in comment
    for text in (comment, *(render(Overview.of(status).about([name])) for name in ("shop", "api"))):
        assert "500" in text and "the price is missing" in text
        assert "gitmesh logs shop@athens" in text and "gitmesh logs api" not in text
    assert "price" not in render_comment(result, CommentFacts())


def test_versions_that_do_not_repair_the_caller_fail_too(team):
    team.release(api="bad")
    team.release(api="still-bad")
    assert team.verdict() == "waiting"
    team.pull(60)
    assert (team.verdict(), team.history("api")) == ("failed", ["failed", "failed", "healthy"])


def test_a_failure_is_attributed_even_if_the_new_version_is_announced_late(team):
    team.deploy(api="bad")
    team.running["api"] = "bad"
    for _ in range(2):
        team.pull(100, nodes=["athens"])
    team.pull()
    team.pull(60)
    assert team.causes() == [("api", "breaks-caller")]


def test_a_caller_that_was_broken_before_fails_no_change(team):
    team.release(shop="bad")
    team.release(api="second")
    team.pull(60)
    assert (team.verdict(), team.causes()) == ("done", [("shop", "site-failing")])


def test_both_are_suspected_if_they_change_together_until_the_page_works(team):
    team.release(shop="bad", api="second")
    team.pull(60)
    assert team.causes() == [("api", "breaks-caller"), ("shop", "site-failing")]
    team.release(shop="fixed")
    assert (team.verdict(), team.history("api")) == ("done", ["healthy", "healthy"])


def test_a_paused_caller_confirms_nothing_and_a_stopped_one_is_not_awaited(team):
    team.world.edit("nodes/athens.yaml", ["state"], {"paused": {"reason": "test", "until": "2099-01-01"}})
    team.release(api="second")
    assert team.verdict() != "done"
    assert Overview.of(collect_status(team.world.mesh)).states[team.api] == "waiting"

    team.world.edit("nodes/athens.yaml", ["state"], "active")
    team.world.edit("assignments/athens/shop.yaml", ["stopped"], True)
    team.release(api="bad")
    assert team.verdict() == "done"


@pytest.mark.parametrize("team", ["sparta", "athens"], indirect=True)
def test_a_version_stays_failed_if_its_repair_works_before_it_is_announced(team):
    team.release(api="bad")
    team.pull(60)
    team.deploy(api="fixed")
    team.running["api"] = "fixed"
    team.pull(nodes=["athens"])
    team.pull()
    assert (team.verdict(), team.history("api")) == ("done", ["healthy", "failed", "healthy"])


def test_a_stopped_caller_keeps_its_results_and_judges_what_it_resumes_with(team):
    team.release(api="bad")
    team.release(api="fixed")
    team.world.edit("assignments/athens/shop.yaml", ["stopped"], True)
    team.release()
    assert team.history("api") == ["healthy", "failed", "healthy"]

    team.world.edit("assignments/athens/shop.yaml", ["stopped"], False)
    team.deploy(api="bad-again")
    team.pull(nodes=["athens", "athens"])
    team.pull()
    team.pull(60)
    assert team.verdict() == "failed"


@pytest.mark.parametrize("team", ["sparta", "athens"], indirect=True)
@pytest.mark.parametrize("is_announced_late", [False, True])
def test_a_page_that_works_after_a_stop_does_not_clear_the_version(team, is_announced_late):
    team.release(api="bad")
    team.world.edit(f"assignments/{team.api.partition('@')[2]}/api.yaml", ["stopped"], True)
    team.deploy()
    del team.running["api"]
    team.pull(nodes=["athens"] * is_announced_late + ["sparta", "athens"])
    assert team.history("api") == ["stopped", "failed", "healthy"]


def move_api(team, node):
    team.run("move", "api", node, "--no-sync")
    team.api = f"api@{node}"
    team.release()
    team.pull()
    team.pull(60)


def test_a_move_clears_no_version(team):
    team.deploy(api="untried")
    team.pull(nodes=["sparta"])
    team.release(api="bad")
    for node in ("athens", "sparta"):
        move_api(team, node)
        assert (team.verdict(), team.causes()) == ("failed", [("api", "breaks-caller")])
    assert team.history("api") == ["failed", "failed", "failed", "unknown", "healthy"]


def test_a_moved_service_is_confirmed_by_its_caller(team):
    move_api(team, "athens")
    assert (team.verdict(), team.history("api")) == ("done", ["healthy", "healthy"])


def test_only_a_declared_caller_can_fail_a_service(team, monkeypatch):
    claim = {"gitea@athens": {team.api: CallResult(broken=tuple(range(99)))}}
    monkeypatch.setattr("gitmesh.host.pull.steps.report.call_results", lambda _: claim)
    team.release(api="second")
    assert (team.verdict(), team.history("api")) == ("done", ["healthy", "healthy"])


def test_a_version_that_no_caller_has_tried_is_not_healthy(team):
    team.deploy(api="bad")
    team.pull(nodes=["sparta"])
    team.release(api="fixed")
    assert team.history("api") == ["healthy", "unknown", "healthy"]
