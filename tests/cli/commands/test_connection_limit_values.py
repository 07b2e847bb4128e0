"""New services get a connection limit, which `set` changes, `check` validates and `plan` shows."""

import pytest

from gitmesh.app.checks.unused_settings import unused_setting_warnings
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.connection_limits import connection_limit
from gitmesh.core.resolve.resolver import resolve
from gitmesh.report.web.pages import SiteRenderer
from tests.cli.commands.test_rollback import deploy
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.report.web.conftest import snapshot_of

pytestmark = pytest.mark.integration
KEY = "database.connections"


@pytest.fixture(autouse=True)
def _in_clone(world, monkeypatch):
    monkeypatch.chdir(world.mesh)
    world.write("assignments/athens/miniflux.yaml", "values:\n  web.name: feeds.example.org\n")


def run(command):
    done = gitmesh(*command.split())
    assert done.exit_code == 0, done.output


def resolved():
    return resolve(open_mesh(None).mesh, Record())


def limits():
    resolution = resolved()
    assert not resolution.refusals
    server = build_declarations(resolution)["sparta"].assignments["postgres@sparta"]
    return {
        each.node: each.connections
        for each in server.provides["postgres-database"].consumers
        if each.to.startswith("miniflux@")
    }


def planned(before):
    differences = plan_mesh(before, resolved()).differences
    return [(each.subject, each.old, each.new) for each in differences if each.key == KEY]


def test_only_a_new_service_gets_a_limit():
    before = resolved()
    run("assign miniflux athens")
    run("assign miniflux delphi --set web.name=news.example.org")
    assert limits() == {"athens": 0, "delphi": 100}
    assert planned(before) == [("miniflux@delphi", None, "100")]
    run(f"set miniflux@delphi {KEY} --unset")
    ((_, _, advice),) = planned(before)
    run(advice.partition("gitmesh ")[2].rstrip(")"))
    assert limits()["delphi"] == 100


def test_a_limit_changes_only_the_declaration_of_the_server():
    before = resolved()
    run(f"set miniflux {KEY}=30")
    assert limits() == {"athens": 30}
    assert planned(before) == [("miniflux@athens", "unlimited", "30")]
    assert build_declarations(before)["athens"] == build_declarations(resolved())["athens"]
    for command in ("plan", "plan --format markdown", "explain miniflux.database"):
        run(command)


def test_a_preview_has_the_limit_of_its_template(world):
    preview = "disposable: {of: miniflux, expires: '2040-01-01T00:00:00Z'}\n"
    world.write("assignments/athens/miniflux-pr-1.yaml", preview)
    for expected in (0, 30):
        assert connection_limit(resolved().bindings["miniflux-pr-1@athens", "database"]) == expected
        world.edit("assignments/athens/miniflux.yaml", ["values", KEY], 30)


def test_invalid_limits_are_refused(world):
    assert gitmesh("set", "miniflux", f"{KEY}=0").exit_code == 2
    for value in (0, "many", True):
        world.edit("assignments/athens/miniflux.yaml", ["values", KEY], value)
        assert [each.code for each in resolved().refusals] == [Code.VALUE_TYPE]


def test_a_limit_that_the_server_cannot_reach_is_a_warning(world):
    for limit, expected in ((299, []), (5000, [Code.SETTING_UNUSED])):
        run(f"set miniflux {KEY}={limit}")
        warnings = unused_setting_warnings(open_mesh(None), resolved(), world.now)
        assert [each.code for each in warnings] == expected
    run(warnings[0].answers[0].command.removeprefix("gitmesh "))
    assert limits() == {"athens": 100}


def test_a_key_without_its_requirement_suggests_the_whole_key():
    done = gitmesh("set", "miniflux", "connections=50")
    assert done.exit_code == 2 and KEY in done.stderr


def test_show_and_the_overview_list_the_deployed_limit(world, monkeypatch):
    def show_on_node(name, *options):
        forwarded = []
        monkeypatch.setattr(
            "gitmesh.cli.forwarding.run_remote", lambda _, words: forwarded.extend(words) or 0
        )
        gitmesh("show", name, "--on=athens", "--repo", world.mesh, *options)
        return gitmesh("show", f"--root={world.root('athens')}", *forwarded[1:])

    monkeypatch.setattr("time.time", lambda: world.now)
    deploy(world, f"set gitea {KEY}=37")
    assert SiteRenderer(snapshot_of(world)).settings_of("gitea@athens")[KEY] == "37"
    run(f"set gitea {KEY}=38")
    assert show_on_node("gitea").stdout.split()[-1] == "37"
    shown = validated_json("shown", show_on_node("gitea", "--format=json"))
    assert shown["connections"] == {"gitea@athens.database": 37}
