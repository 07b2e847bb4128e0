"""`gitmesh rollback` against the history that a real controller deployed."""

from __future__ import annotations

import json
import re
import shlex
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh.app.publish.edit_scope import publish_all_changes
from gitmesh.app.services import rollback
from gitmesh.app.status.service_history import ServiceHistory
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.history import HistoryEntry
from gitmesh.assess.serving import Serving
from gitmesh.cli.main import cli
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.service_outcomes import ConfigResult
from tests.app.waiting.shop_mesh import reports
from tests.cli.healthy_history import assume_healthy, turn_backups_on
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import commit
from tests.world import DATABASE, DAY, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
GITEA, MODULE = "assignments/athens/gitea.yaml", "modules/gitea/module.yaml"
WEB = "modules/web/module.yaml"
WEB_MODULE = f"""\
module: web
requires:
  data: {{host: directory, owner: '0:0', mode: '0700'}}
  facts: {{mesh: facts}}
containers:
  web:
    image: localhost/web:1@sha256:{"1" * 64}
    env: {{TZ: '${{facts:timezone}}'}}
    mounts: {{/data: data}}
"""


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    assume_healthy(monkeypatch)
    made = World.begin(tmp_path)
    made.write(WEB, WEB_MODULE)
    made.write("spreads/web.yaml", "module: web\nevery: true\nexcept: [delphi]\n")
    deploy(made)
    return made


@pytest.fixture
def backups(world: World) -> None:
    turn_backups_on(world)
    deploy(world)


def deploy(world: World, *commands: str, secret: str | None = None) -> str:
    """Run editing commands, deploy all changes in one commit, and return that commit."""
    for each in commands:
        done = CliRunner().invoke(cli, [*each.split(), f"--repo={world.mesh}"], input=secret)
        assert done.exit_code == 0, (done.output, done.exception)
    pushed = world.commit_push()
    result = world.deploy(world.pass_time(60))
    assert open_mesh(world.mesh).fetched().deployed_commit() == pushed, result.refusals
    return pushed


def roll_back(world: World, arguments: str = "gitea", code: int = 0) -> Json:
    before = git(world.mesh, "diff")
    done = gitmesh("rollback", *arguments.split(), "--format=json", "--repo", world.mesh)
    assert done.exit_code == code, (done.output, done.exception)
    assert code == 0 or git(world.mesh, "diff") == before
    return validated_json("edited", done)


def advice(world: World, name: str) -> str:
    """Return the command that a refused rollback suggests."""
    return roll_back(world, f"{name} --yes", code=3)["error"]["command"]


def listed_commits(world: World, name: str) -> list[str]:
    done = gitmesh("history", name, "--repo", world.mesh, "--format=json")
    return [each["commit"] for each in validated_json("history", done)["history"]]


def changed_since(world: World, revision: str) -> list[str]:
    return git(world.mesh, "diff", "--name-only", revision).split()


def replace_text(file: Path, old: str, new: str) -> None:
    file.write_text(file.read_text().replace(old, new))


@pytest.mark.parametrize("style", ["--no-ff", "--squash"])
@pytest.mark.system(except_for=["--squash"])
def test_a_merge_is_undone_for_one_service_only(world: World, style: str) -> None:
    good = git(world.mesh, "rev-parse", "HEAD")
    git(world.mesh, "switch", "-qc", "topic")
    world.edit("assignments/sparta/postgres.yaml", ["values", "env.A"], "1")
    for name in ("never-deployed.example.org", "bad.example.org"):
        world.edit(GITEA, ["values", "web.name"], name)
        commit(world.mesh)
    git(world.mesh, "switch", "-q", "main")
    git(world.mesh, "merge", style, "--no-commit", "topic")
    merge = deploy(world)
    world.edit("mesh.yaml", ["timezone"], "Europe/Athens")
    world.write(MODULE, f"# reviewed\n{(world.mesh / MODULE).read_text()}")
    deploy(world)
    summary = roll_back(world)["rollback"]
    assert (summary["to"], summary["others"], summary["warnings"]) == (good, [], [])
    assert [each["id"] for each in summary["undone"]] == [merge]
    assert changed_since(world, good) == ["assignments/sparta/postgres.yaml", "mesh.yaml", MODULE]
    deploy(world)


def test_the_target_is_named_as_in_the_history(world: World) -> None:
    listed = deploy(world, "set gitea env.A=1")
    world.edit("mesh.yaml", ["timezone"], "Europe/Athens")
    latest = deploy(world, "set postgres env.A=1")
    deploy(world, "set gitea env.A=2")
    said, history = (gitmesh(each, "gitea", "--repo", world.mesh).stdout for each in ("rollback", "history"))
    assert listed[:7] in said and listed[:7] in history and latest[:7] not in said + history


def test_connection_settings_are_undone_instead_of_an_older_change(world: World) -> None:
    good = deploy(world, "set gitea@athens env.A=1 connects=node:athens:22")
    deploy(world, "set gitea@athens outbound=none connects=node:athens:25")
    assert roll_back(world)["rollback"]["to"] == good
    assert not changed_since(world, good)


def deploy_rollback(world: World, arguments: str = "gitea") -> None:
    """Roll back, and deploy the commit that `sync --commit` makes."""
    roll_back(world, arguments)
    publish_all_changes(OperatorClone(world.mesh))
    world.deploy(world.pass_time(60))


def assert_stays_at(world: World, revision: str) -> None:
    roll_back(world, "gitea --yes")
    assert not changed_since(world, revision)


def test_repeating_a_rollback_changes_nothing(world: World) -> None:
    first = git(world.mesh, "rev-parse", "HEAD")
    good, bad = (deploy(world, f"set gitea@athens env.A {each}") for each in "12")
    roll_back(world)
    assert_stays_at(world, good)
    deploy(world)  # the commit's subject does not say that it is a rollback
    assert_stays_at(world, good)
    deploy_rollback(world, f"gitea --to {bad}")
    deploy_rollback(world, f"gitea --to {good}")
    roll_back(world, f"gitea --to {good}")
    assert not changed_since(world, "HEAD")
    roll_back(world, f"gitea --to {first}")
    assert "env.A" not in open_mesh(world.mesh).mesh.assignments["gitea@athens"].values


def test_the_plan_names_what_is_undone_and_what_stays(world: World) -> None:
    good = deploy(world, "set gitea env.A=1")
    world.edit(GITEA, ["values", "env.BANNER"], "sale")
    innocent = world.commit_push("Show a banner (#7)")
    bad = deploy(world, "set gitea env.A=2")
    deploy(world, "set postgres env.A=1")
    stop = deploy(world, "stop gitea")
    text = gitmesh("rollback", "gitea", "--dry-run", "--repo", world.mesh).stdout
    assert "(#7)" in text and all(each[:7] in text for each in (innocent, bad, stop))
    summary = roll_back(world)["rollback"]
    assert (summary["to"], [each["id"] for each in summary["undone"]]) == (good, [bad, innocent])
    assert summary["kept"] == [{"commit": stop, "event": "stopped"}]


@pytest.mark.parametrize(
    ("path", "keys"),
    [
        (WEB, ["containers", "web", "env", "A"]),
        ("mesh.yaml", ["timezone"]),
        ("spreads/web.yaml", ["values", "env.A"]),
        ("values/web.yaml", ["mesh", "env.A"]),
    ],
)
@pytest.mark.system(except_for=["modules/*"])
def test_a_shared_file_needs_confirmation(world: World, path: str, keys: list[str]) -> None:
    (world.mesh / path).parent.mkdir(exist_ok=True)
    (world.mesh / path).touch()
    world.edit(path, keys, "Asia/Tokyo")
    deploy(world)
    roll_back(world, "web@athens", code=2)
    assert roll_back(world, "web@athens --yes")["rollback"]["others"] == ["web@sparta"]
    assert not changed_since(world, "HEAD~")


def test_a_service_rejoins_its_spread(world: World) -> None:
    deploy(world, "set web@athens env.A 1")
    roll_back(world, "web@athens")
    assert not changed_since(world, "HEAD~")


def test_a_catalogue_returns_with_its_pin(world: World) -> None:
    source = world.folder / "catalogue"
    shutil.move(world.mesh / "modules/web", source / "modules/web")
    replace_text(source / WEB, "TZ", "LOCAL_TZ")
    commit(source)
    good = deploy(world, f"catalogue vendor ours {source.as_uri()} --yes")
    replace_text(source / WEB, "TZ", "ZONE")
    commit(source)
    deploy(world, "catalogue update ours --yes")
    roll_back(world, "web@athens --yes")
    assert not changed_since(world, good)


@pytest.mark.usefixtures("backups")
def test_migrated_data_needs_a_restore(world: World) -> None:
    replace_text(world.mesh / MODULE, "29.0.0-rootless@sha256:a", "29.0.1-rootless@sha256:2")
    deploy(world)
    roll_back(world)
    replace_text(world.mesh / MODULE, "29.0.0-rootless@sha256:a", "29.1.0-rootless@sha256:3")
    replace_text(world.mesh / WEB, "web:1@sha256:1", "web:2@sha256:2")
    deploy(world)
    assert roll_back(world, "gitea --yes", code=3)["error"]["command"].startswith("gitmesh restore gitea@")
    warnings = roll_back(world, "web@athens --yes")["rollback"]["warnings"]
    assert any("gitmesh restore web@athens" in each for each in warnings)
    deploy(world, "assign gitea athens --moved data --moved config --moved database", "rollback gitea --yes")


def test_no_restore_is_advised_while_backups_are_off(world: World) -> None:
    replace_text(world.mesh / MODULE, "29.0.0-rootless@sha256:a", "29.1.0-rootless@sha256:3")
    replace_text(world.mesh / WEB, "web:1@sha256:1", "web:2@sha256:2")
    deploy(world)
    assert advice(world, "gitea") is None
    warnings = roll_back(world, "web@athens --yes")["rollback"]["warnings"]
    assert len(warnings) == 3 and not any("gitmesh restore" in each for each in warnings)


def test_additions_and_moves_are_not_undone(world: World) -> None:
    roll_back(world, code=3)
    deploy(world, "set gitea@athens env.A 1")
    deploy(world, "move gitea@athens delphi", "place web@sparta data /srv/web")
    assert roll_back(world, "gitea --yes", code=3)["error"]["command"] == "gitmesh move gitea@delphi athens"
    roll_back(world, "web@sparta --yes", code=3)


def test_a_moved_service_takes_an_earlier_configuration_on_its_new_node(world: World) -> None:
    good = deploy(world, "set gitea env.A=1")
    replace_text(world.mesh / MODULE, "29.0.0-rootless@sha256:a", "29.0.1-rootless@sha256:2")
    deploy(world, "set gitea env.A=2")
    deploy(world, "move gitea delphi")
    assert roll_back(world, f"gitea --to {good} --yes")["rollback"]["to"] == good
    assert changed_since(world, "HEAD") == ["assignments/delphi/gitea.yaml", MODULE]
    assert open_mesh(world.mesh).mesh.assignments["gitea@delphi"].values["env.A"] == "1"
    deploy(world)


def test_a_configuration_from_before_a_node_was_renamed(world: World) -> None:
    good = deploy(world, "set web@sparta env.A=1")
    deploy(world, "set web@sparta env.A=2")
    deploy(world, "node rename sparta thebes")
    assert roll_back(world, f"web@thebes --to {good} --yes")["rollback"]["to"] == good
    assert open_mesh(world.mesh).mesh.assignments["web@thebes"].values["env.A"] == "1"


@pytest.mark.parametrize(
    ("later", "warnings"),
    [("stop gitea", 0), (f"rotate {DATABASE}", 1), ("set gitea@athens env.KEY --secret", 1)],
)
@pytest.mark.system(except_for=["rotate *"])
def test_stops_and_secrets_stay(world: World, later: str, warnings: int) -> None:
    good = deploy(world, "set gitea@athens env.KEY --secret", secret="the-first-value")
    deploy(world, "set gitea@athens env.A 1")
    deploy(world, later, secret="the-second-value")
    target = ""
    if not later.startswith("stop"):
        (target,) = re.findall(r"--to \w+", roll_back(world, "gitea --yes", code=3)["error"]["message"])
        assert good.startswith(target.split()[1])
    assert len(roll_back(world, f"gitea --yes {target}")["rollback"]["warnings"]) == warnings
    assignment = open_mesh(world.mesh).mesh.assignments["gitea@athens"]
    assert "env.A" not in assignment.values
    assert assignment.stopped == later.startswith("stop")
    assert changed_since(world, "HEAD") == [GITEA]


SETTINGS = {
    "title": "other",
    "web.name": "other.example.org",
    "web.aliases": "alias.example.org",
    "web.redirects": "old.example.org",
    "web.allow": "192.0.2.0/24",
    "web.path": "/shop",
    "web.sticky": "true",
    "database.connections": "77",
    "env.A": "2",
    "worker.env.A": "2",
    "limits.memory": "300M",
    "limits.cpus": "2",
    "limits.nofile": "4096",
    "connects": "node:athens:22",
    "outbound": "none",
    "replicas": "sparta,delphi",
    "lead-only": "worker",
    "env.NEW --secret": "",
}
SHOP_MODULE = f"""\
module: shop
requires:
  title: {{operator: {{type: string}}}}
  http: {{host: port, listens: 8000}}
  web: {{module: route, upstream: '${{http:address}}'}}
  database: {{module: postgres-database}}
containers:
  web:
    image: localhost/shop:1@sha256:{"1" * 64}
    publish: [http]
    update: start-first
    health: {{http: {{port: http, path: /health}}}}
    env: {{TITLE: '${{title:value}}'}}
  worker: {{image: 'localhost/shop:1@sha256:{"1" * 64}'}}
"""


@pytest.mark.rule("G6")
@pytest.mark.system
def test_every_key_of_set_is_listed_and_undone(world: World) -> None:
    world.write("modules/shop/module.yaml", SHOP_MODULE)
    world.write("assignments/athens/shop.yaml", "values: {title: a, web.name: shop.example.org}\n")
    deploy(world)
    deploy(world, "set shop env.GOOD=1 replicas=sparta")
    before = open_mesh(world.mesh).mesh.assignments["shop@athens"]
    for key, value in SETTINGS.items():
        changed = deploy(world, f"set shop {key}={value}".rstrip("="), secret="a-long-value")
        assert listed_commits(world, "shop")[0] == changed, key
        deploy_rollback(world, "shop")
        assert open_mesh(world.mesh).mesh.assignments["shop@athens"] == before, key


def test_a_new_replica_is_undone_instead_of_an_older_change(world: World) -> None:
    module = SHOP_MODULE.replace("  database: {module: postgres-database}\n", "")
    world.write("modules/shop/module.yaml", module)
    world.write("assignments/athens/shop.yaml", "values: {title: a, web.name: shop.example.org}\n")
    deploy(world, "set shop replicas=sparta")
    good = deploy(world, "set shop title=good")
    deploy(world, "set shop replicas+=delphi")
    roll_back(world, "shop")
    assert not changed_since(world, good)


def test_replicas_stay_if_the_earlier_node_is_gone(world: World) -> None:
    world.write("modules/shop/module.yaml", SHOP_MODULE)
    world.write("assignments/athens/shop.yaml", "values: {title: a, web.name: shop.example.org}\n")
    first = deploy(world, "set shop replicas=sparta")
    deploy(world, "set shop env.A=1")
    deploy(world, "node rename sparta thebes")
    roll_back(world, "shop --yes", code=3)
    roll_back(world, f"shop --to {first} --yes")
    restored = open_mesh(world.mesh).mesh.assignments["shop@athens"]
    assert restored.replicas == ("thebes",) and "env.A" not in restored.values


@pytest.mark.parametrize("is_deployed", [True, False])
def test_a_replaced_secret_is_not_skipped(world: World, is_deployed: bool) -> None:
    deploy(world, "set gitea env.KEY --secret", secret="the-first-value")
    for words in ("env.KEY --secret", "env.A=1"):
        command = ["set", "gitea", *words.split(), f"--repo={world.mesh}"]
        assert CliRunner().invoke(cli, command, input="the-second-value").exit_code == 0
    deploy(world) if is_deployed else world.commit_push()
    command = advice(world, "gitea").removeprefix("gitmesh ").removesuffix("--sync")
    deploy(world, command, secret="the-first-value")
    assert command.startswith("hand ") and changed_since(world, "HEAD~")[0].startswith("handed/")


def test_a_named_commit_that_differs_only_in_a_secret_names_the_command(world: World) -> None:
    deploy(world, "set gitea env.KEY --secret", secret="the-first-value")
    first = git(world.mesh, "rev-parse", "HEAD")
    deploy(world, "set gitea env.KEY --secret", secret="the-second-value")
    done = CliRunner().invoke(cli, ["rollback", "gitea", "--to", first, f"--repo={world.mesh}"])
    assert done.exit_code == 0 and "gitmesh hand" in done.stderr


def test_an_undeployed_restore_is_not_skipped(world: World) -> None:
    deploy(world, "set web@athens env.A=1")
    world.edit("assignments/athens/web.yaml", ["restore"], {"point": "4f2a9c1e", "request": 1})
    world.commit_push()
    assert advice(world, "web@athens").startswith("gitmesh restore")


def test_another_declaration_of_the_same_commit_is_no_change(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    good = git(world.mesh, "rev-parse", "HEAD")
    deploy(world, "set gitea env.A=1")
    world.deploy(world.pass_time(60 * DAY))
    entries = ServiceHistory.entries

    def with_redeclaration(history: ServiceHistory, is_wanted: Callable[[str], bool]) -> list[HistoryEntry]:
        newest, *older = entries(history, is_wanted)
        assert history.approvals[0].seq > newest.approval
        return [replace(newest, approval=history.approvals[0].seq), newest, *older]

    monkeypatch.setattr(ServiceHistory, "entries", with_redeclaration)
    assert roll_back(world)["rollback"]["to"] == good


def test_a_providers_value_goes_back_with_the_provider(world: World) -> None:
    good = deploy(world, "set gitea env.A=1")
    replace_text(world.mesh / "modules/postgres/module.yaml", "'${sql:host}'", "db.example.org")
    deploy(world)
    deploy(world, advice(world, "gitea").removeprefix("gitmesh ").replace("--sync", "--yes"))
    assert not changed_since(world, good)


def test_a_target_from_before_a_providers_value_has_a_warning(world: World) -> None:
    good = deploy(world, "set gitea env.A=1")
    replace_text(world.mesh / "modules/postgres/module.yaml", "'${sql:host}'", "db.example.org")
    deploy(world, "set gitea env.A=2")
    (warning,) = roll_back(world, f"gitea --to {good} --yes")["rollback"]["warnings"]
    assert f"gitmesh rollback postgres@sparta --to {good[:7]}" in warning


def test_a_change_that_no_rollback_restores_is_not_skipped(world: World) -> None:
    deploy(world, "set postgres env.A=1")
    world.edit("nodes/sparta.yaml", ["address"], "127.0.0.99")
    deploy(world)
    assert "nodes/sparta.yaml" in git(world.mesh, *shlex.split(advice(world, "postgres"))[1:])


@pytest.mark.parametrize("command", ["move postgres delphi", "move caddy sparta", "place postgres sql 6543"])
@pytest.mark.system(except_for=["move postgres *"])
def test_a_providers_new_address_is_listed_and_not_skipped(world: World, command: str) -> None:
    good = git(world.mesh, "rev-parse", "HEAD")
    deploy(world, "set gitea env.A=1")
    moved = deploy(world, command)
    assert listed_commits(world, "gitea")[0] == moved
    (target,) = re.findall(r"--to (\w+)", roll_back(world, "gitea --yes", code=3)["error"]["message"])
    summary = roll_back(world, f"gitea --to {target} --yes")["rollback"]
    assert (summary["to"], summary["kept"]) == (good, [{"commit": moved, "event": "changed"}])


def test_a_new_address_of_a_providers_node_is_no_change_of_its_consumers(world: World) -> None:
    changed = deploy(world, "set gitea env.A=1")
    world.edit("nodes/sparta.yaml", ["address"], "127.0.0.99")
    deploy(world)
    assert listed_commits(world, "gitea")[0] == changed


def test_undeployed_edits_are_undone_only_once_committed(world: World) -> None:
    good = deploy(world, "set gitea@athens env.A 1")
    world.edit(GITEA, ["values", "misspelt"], "2")
    roll_back(world, "gitea --yes", code=1)
    world.commit_push()
    roll_back(world, code=2)
    roll_back(world, "gitea --yes")
    assert not changed_since(world, good)


def test_a_stale_clone_does_not_undo_the_wrong_change(world: World) -> None:
    good, _ = (deploy(world, f"set gitea@athens env.A {each}") for each in "12")
    git(world.mesh, "reset", "--hard", good)
    for branch in ("main", "deploy"):
        git(world.mesh, "update-ref", f"refs/remotes/origin/{branch}", f"origin/{branch}~")
    git(world.mesh, *roll_back(world, code=1)["error"]["command"].split()[1:])
    assert roll_back(world)["rollback"]["to"] == good


def add_second_edge(world: World) -> None:
    values = open_mesh(world.mesh).mesh.assignments["caddy@delphi"].values
    world.write("assignments/sparta/caddy.yaml", json.dumps({"values": values}))


def test_a_changed_default_provider_is_not_skipped(world: World) -> None:
    add_second_edge(world)
    good = deploy(world, "choose route caddy@delphi", "set gitea env.A=1")
    deploy(world, "choose route caddy@sparta")
    assert roll_back(world, "gitea --yes")["rollback"]["to"] == good
    assert not changed_since(world, good)


def test_a_default_provider_that_stays_is_named(world: World) -> None:
    first = git(world.mesh, "rev-parse", "HEAD")
    add_second_edge(world)
    deploy(world, "set gitea env.A=1")
    deploy(world, "choose route caddy@sparta")
    assert advice(world, "gitea").startswith("gitmesh choose route")
    (warning,) = roll_back(world, f"gitea --to {first} --yes")["rollback"]["warnings"]
    assert "gitmesh choose route" in warning


@pytest.mark.parametrize("name", ["gitea", "gitea@athens"])
@pytest.mark.system(except_for=["gitea"])
def test_hint_for_a_removed_service_restores_its_settings(world: World, name: str) -> None:
    good = deploy(world, "set gitea env.COLOUR=green")
    deploy(world, "remove gitea")
    refused = gitmesh("rollback", name, "--repo", world.mesh)
    assert refused.exit_code == 3
    restore, _, _ = refused.output.rpartition("try: git ")[2].partition(" && ")
    git(world.mesh, *shlex.split(restore))
    deploy(world)
    assert not changed_since(world, good)


def test_a_published_rollback_plans_no_uncommitted_edit(world: World) -> None:
    deploy(world, "set gitea@athens env.BAD_RELEASE=1")
    world.edit("assignments/sparta/postgres.yaml", ["values", "env.UNFINISHED"], "1")
    done = gitmesh("rollback", "gitea", "--pr", "--repo", world.mesh)
    assert done.exit_code == 0, (done.output, done.exception)
    assert "BAD_RELEASE" in done.output and "UNFINISHED" not in done.output
    assert changed_since(world, "HEAD") == ["assignments/sparta/postgres.yaml"]


@pytest.mark.usefixtures("backups")
def test_a_failed_version_that_the_node_restored_may_have_migrated_the_data(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    replace_text(world.mesh / WEB, "env: {", "env: {A: x, ")
    failed = [deploy(world)]
    monkeypatch.setattr(
        "gitmesh.assess.history._with_outcome",
        lambda entry, *_: replace(
            entry, result=ConfigResult.FAILED if entry.commit in failed else ConfigResult.HEALTHY
        ),
    )
    monkeypatch.setattr(rollback, "serving_versions", lambda _: {"web@athens": Serving.PREVIOUS})

    def data_cautions() -> int:
        plan = rollback.plan_rollback(open_mesh(world.mesh).fetched(), "web@athens", None, reports())
        assert plan.commit not in failed
        return sum("gitmesh restore web@athens" in each for each in plan.cautions)

    replace_text(world.mesh / WEB, "web:1@sha256:1", "web:2@sha256:2")
    failed.append(deploy(world))
    assert data_cautions() == 0  # the node has restored the first image itself
    replace_text(world.mesh / WEB, "A: x", "A: y")
    failed.append(deploy(world))
    assert data_cautions() == 1
