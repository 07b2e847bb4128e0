"""`gitmesh history` and the serving version, from real deployments and the reports of real pulls."""

from __future__ import annotations

import re

import click
import pytest
from click.testing import CliRunner

from gitmesh.app.overview import recent_history
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.status.rollback_advice import with_rollback_targets
from gitmesh.assess.causes import Cause
from gitmesh.assess.overview import Overview
from gitmesh.cli.main import cli
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.pull.steps import apply
from gitmesh.report.web.pages import SiteRenderer
from gitmesh.text.release_notes import ApplicationCommit, ReleaseNotes
from tests.cli.commands.test_rollback import changed_since, deploy, roll_back
from tests.cli.healthy_history import turn_backups_on
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.host.pull.test_rollback import GreetingRuntime, create_runtime
from tests.report.web.conftest import snapshot_of
from tests.template import bundled_module
from tests.world import DATABASE, DAY, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
MODULE = """\
module: web
containers:
  web:
    image: docker.io/library/web:v%d@sha256:%s
    env: {GREETING: %s}
"""


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr(apply, "create_runtime", create_runtime)
    made = World.begin(tmp_path)
    monkeypatch.setattr("time.time", lambda: made.now)
    made.write("assignments/athens/web.yaml", "")
    return made


@pytest.fixture
def backups(world):
    turn_backups_on(world)


def write_version(world, number, greeting="good", more=""):
    world.write("modules/web/module.yaml", MODULE % (number, str(number) * 64, greeting) + more)


def release(world, number, greeting="good", more=""):
    write_version(world, number, greeting, more)
    commit = deploy(world)
    settle(world)
    return commit


def settle(world, node="athens"):
    for _ in range(2):
        world.pull(node, world.pass_time(150))


def history(world, *arguments, repo=None):
    done = gitmesh("history", *arguments, "--repo", repo or world.mesh, "--format=json")
    assert done.exit_code == 0, (done.output, done.exception)
    return validated_json("history", done)["history"]


def columns(entries, *keys):
    return [tuple(each[key] for key in keys) for each in entries]


def versions(world):
    (web,) = validated_json("list", gitmesh("list", "web", "--repo", world.mesh, "--format=json"))["services"]
    row = gitmesh("list", "web", "--repo", world.mesh).stdout.splitlines()[1]
    return web["version"], web["serving-version"], web["rejected-version"], re.split("  +", row)[4]


def commit_as(world, author, subject):
    git(world.mesh, "add", "-A")
    git(world.mesh, "commit", "-qm", subject, f"--author={author} <a@example.org>")


def test_outcomes_and_the_serving_version(world, monkeypatch):
    good = release(world, 4)
    assert versions(world) == ("v4", "v4", None, "v4")
    bad = release(world, 5, "bad")
    assert versions(world) == ("v5", "v4", "v5", "v4 (v5 rejected)")
    snapshot_of(world)  # the overview continues from here
    release(world, 4, "bad-setting")
    assert versions(world) == ("v4", "v4", "v4", "v4 (change rejected)")

    def fetch(_runtime, filled, container):
        if ":v6@" in filled.containers[container].spec.image:
            raise ContainerError("manifest unknown", Reason.IMAGE_UNAVAILABLE)

    monkeypatch.setattr(GreetingRuntime, "fetch", fetch)
    release(world, 6)
    assert versions(world) == ("v6", "v4", "v6", "v4 (v6 rejected)")
    assert "v4" in gitmesh("status", "--repo", world.mesh).stdout
    write_version(world, 7)
    deploy(world)
    assert versions(world) == ("v7", None, None, "v7")

    entries = history(world, "web")
    assert columns(entries, "version", "outcome", "reason") == [
        ("v7", "unknown", None),
        ("v6", "failed", "image-unavailable"),
        ("v4", "failed", "rolled-back"),
        ("v5", "failed", "rolled-back"),
        ("v4", "healthy", None),
    ]
    assert [each["commit"] for each in entries[-2:]] == [bad, good]

    site = SiteRenderer(snapshot_of(world))
    assert [each.as_json() for each in site.history_of("web@athens")] == entries
    page = site.render("services/web@athens.html").decode()
    assert re.findall(r"gitmesh rollback web --to (\w+)", page) == [good[:10]]
    monkeypatch.setattr(recent_history, "ServiceHistory", None)  # a rebuild must not read the history again
    assert SiteRenderer(snapshot_of(world)).render("services/web@athens.html").decode() == page
    roll_back(world, f"web --to {good[:10]} --yes")
    assert not changed_since(world, good)


@pytest.mark.parametrize("has_job", [False, True])
@pytest.mark.usefixtures("backups")
def test_rollback_warns_only_about_migrations_that_may_have_run(world, has_job):
    database = "requires:\n  database: {module: postgres-database}\n"
    job = "jobs:\n  migrate: {at: release, like: web, command: [migrate]}\n"
    world.write("modules/web/module.yaml", MODULE % (3, "3" * 64, "good") + database)
    older = deploy(world)
    for _ in range(3):
        world.round()
    serving = release(world, 4, more=database)
    release(world, 5, "bad", database + job * has_job)

    def warnings(commit):
        done = gitmesh("rollback", "web", "--to", commit, "--yes", "--format=json", "--repo", world.mesh)
        git(world.mesh, "checkout", ".")
        to_confirm = validated_json("edited", done)["rollback"]["warnings"]
        return to_confirm, done.stderr.count("gitmesh restore web@athens") - len(to_confirm)

    assert warnings(serving) == ([], has_job)
    (to_confirm,), notes = warnings(older)
    assert "v4" in to_confirm and notes == has_job


@pytest.mark.system
def test_history_follows_a_service_until_its_removal(world):
    release(world, 1)
    bad = release(world, 2, "bad")
    release(world, 3)
    for command in ("stop web", "resume web", "move web delphi"):
        deploy(world, command)
        settle(world)
    settle(world, "delphi")
    done = gitmesh("rollback", "web", "--to", bad, "--yes", "--repo", world.mesh)
    assert done.exit_code == 0 and Reason.ROLLED_BACK in done.stderr
    git(world.mesh, "checkout", ".")
    deploy(world, "remove web")
    assert columns(history(world, "web"), "service", "event", "outcome") == [
        ("web@delphi", "removed", "removed"),
        ("web@delphi", "moved", "healthy"),
        ("web@athens", "resumed", "unknown"),
        ("web@athens", "stopped", "stopped"),
        ("web@athens", "changed", "healthy"),
        ("web@athens", "changed", "failed"),
        ("web@athens", "added", "healthy"),
    ]
    assert len(history(world, "web@delphi")) == 2


@pytest.mark.system
def test_only_a_services_own_changes_are_listed(world):
    write_version(world, 1)
    world.write("assignments/athens/second.yaml", "module: web\n")
    deploy(world)
    rotation = deploy(world, f"rotate {DATABASE}")
    world.deploy(world.pass_time(2 * DAY))
    for value in "123":
        deploy(world, f"set second env.A={value}")
    deploy(world, "remove gitea")
    assert columns(history(world, "web"), "event") == [("added",)]
    assert columns(history(world, "postgres"), "event") == [("added",)]
    assert columns(history(world, "gitea"), "event", "commit")[1] == ("secret", rotation)
    assert columns(history(world, "--limit=2"), "service") == [("gitea@athens",), ("second@athens",)]
    assert gitmesh("history", "wep", "--repo", world.mesh).exit_code == 2
    (option,) = (each for each in cli.get_command(None, "rollback").params if each.name == "to")
    context = click.Context(cli)
    context.params = {"repo": world.mesh, "service": "gitea"}
    assert [each.value for each in option.shell_complete(context, rotation[:6])] == [rotation[:10]]


@pytest.mark.system
def test_values_that_only_reach_a_provider_are_listed(world):
    write_version(world, 1)
    first = deploy(world)
    edits = ("database.connections=30", "database.connections --unset", "web.name=code.example.org")
    changes = [deploy(world, f"set gitea {each}") for each in edits]
    entries = history(world, "gitea")
    assert [each["commit"] for each in entries] == [*reversed(changes), first]
    assert len({each["version"] for each in entries}) == 1
    assert columns(history(world, "postgres"), "event") == [("added",)]


def test_a_version_in_place_of_a_commit_leads_to_the_history(world):
    write_version(world, 2)
    deploy(world)
    done = gitmesh("rollback", "web", "--to", "2", "--repo", world.mesh)
    assert done.exit_code == 1 and "gitmesh history web" in done.stderr


@pytest.mark.system
def test_authors_are_those_who_edited_the_service(world):
    write_version(world, 1)
    deploy(world)
    git(world.mesh, "switch", "-qc", "topic")
    write_version(world, 2)
    commit_as(world, "Ada\u202e", "Try \x1b[2Jv2")
    world.edit("assignments/athens/gitea.yaml", ["values", "env.A"], "1")
    commit_as(world, "Grace", "Configure gitea")
    git(world.mesh, "switch", "-q", "main")
    git(world.mesh, "merge", "--no-ff", "--no-commit", "topic")
    merge = deploy(world)
    (entry,) = history(world, "web", "-n1")
    assert entry["commit"] == merge
    assert columns(entry["commits"], "author", "subject") == [("Ada\u202e", "Try \x1b[2Jv2")]
    text = gitmesh("history", "--repo", world.mesh).stdout
    assert "Grace" in text and "Ada" in text and text.replace("\n", "").isprintable()


def test_each_subject_follows_its_own_commit(world):
    write_version(world, 1)
    commit_as(world, "Ada", "Add web")
    edit = git(world.mesh, "rev-parse", "HEAD")
    deployed = deploy(world)
    settle(world)
    write_version(world, 2)
    deploy(world)
    for command in (["history", "web"], ["rollback", "web", "--yes"]):
        lines = gitmesh(*command, "--repo", world.mesh).stdout.splitlines()
        (line,) = (each for each in lines if "Add web" in each)
        commits = re.findall(r"\b([0-9a-f]{7})[0-9a-f]*\b", line.partition("Add web")[0])
        assert commits == [deployed[:7], edit[:7]]


def test_the_commits_of_a_release_survive_a_squash_merge(world):
    notes = ReleaseNotes(
        [ApplicationCommit("0123abcd", "Add a cart"), ApplicationCommit("4567abcd", "Old", True)], 2
    )
    git(world.mesh, "switch", "-qc", "release")
    write_version(world, 7)
    commit_as(world, "Ada", f"{notes.extend_title('Release web v7')}\n\n{notes.as_text()}")
    git(world.mesh, "switch", "-q", "main")
    git(world.mesh, "merge", "--squash", "release")
    git(world.mesh, "commit", "-q", "--no-edit")
    world.write("NOTES.md", "deployed together\n")
    deploy(world)
    listed = history(world, "web")[0]["application_commits"]
    assert columns(listed, "subject", "removed") == [("Add a cart", False), ("Old", True)]
    assert "  - 4567abcd Old\n" in gitmesh("history", "web", "--repo", world.mesh).stdout


@pytest.mark.system
def test_a_squash_merge_is_one_commit(world):
    write_version(world, 1)
    deploy(world)
    git(world.mesh, "switch", "-qc", "topic")
    for number in (2, 3):
        write_version(world, number)
        commit_as(world, "Ada", f"Try v{number}")
    git(world.mesh, "switch", "-q", "main")
    git(world.mesh, "merge", "--squash", "topic")
    commit_as(world, "Grace", "Release web v3 (#7)")
    world.write("NOTES.md", "deployed together\n")
    deployed = deploy(world)
    newest, first = history(world, "web")
    assert (newest["commit"], newest["version"], first["version"]) == (deployed, "v3", "v1")
    assert columns(newest["commits"], "author", "subject") == [("Grace", "Release web v3 (#7)")]


@pytest.mark.system
def test_staging_and_previews_have_their_own_history(world):
    def pin(number):
        return f"images: {{web: 'v{number}@sha256:{str(number) * 64}'}}\n"

    write_version(world, 1)
    world.write("assignments/athens/stage.yaml", "module: web\nenvironment: staging\n")
    deploy(world)
    world.write("assignments/athens/stage.yaml", "module: web\nenvironment: staging\n" + pin(2))
    preview = "disposable: {of: stage, expires: '2027-01-16T12:00:00Z'}\n"
    world.write("assignments/athens/stage-pr-1.yaml", preview + pin(3))
    deploy(world)
    deploy(world, "preview stage 1 --close")
    expected = {
        "web": [("added", "v1")],
        "stage": [("changed", "v2"), ("added", "v1")],
        "stage-pr-1": [("removed", ""), ("added", "v3")],
    }
    assert {name: columns(history(world, name), "event", "version") for name in expected} == expected


@pytest.mark.system
def test_consumers_and_releases_add_no_entries_to_their_providers(world):
    def write_web(number, requires=""):
        image = f"registry.example.org/web:v{number}@sha256:{str(number) * 64}"
        container = f"containers: {{web: {{image: '{image}', publish: [http]}}}}\n"
        port = "http: {host: port, listens: 8000}"
        world.write("modules/web/module.yaml", f"module: web\nrequires: {{{port}, {requires}}}\n{container}")

    for path, blob in (bundled_module("registry") | bundled_module("prometheus")).items():
        world.write(path, blob.decode())
    world.write("assignments/sparta/registry.yaml", "values: {web.name: registry.example.org}\n")
    world.write("assignments/athens/prometheus.yaml", "")
    write_web(1)
    deploy(world)
    write_web(2, "metrics: {module: scrape, address: '${http:address}'}")
    deploy(world)
    deploy(world, "set prometheus alertmanagers=[alerts.example.org:9093]")
    changed = [each["service"] for each in history(world) if each["event"] != "added"]
    assert changed == ["prometheus@athens", "web@athens"]


def test_incomplete_clones_list_what_they_have(world, tmp_path):
    for number in (1, 2):
        write_version(world, number)
        deploy(world)
    shallow = tmp_path / "shallow"
    git(
        tmp_path, "clone", "-q", "--depth=1", "--no-single-branch", "-b", "main", world.bare.as_uri(), shallow
    )
    write_version(world, 3)
    deploy(world)
    entries = history(world, "web", repo=shallow)
    assert columns(entries, "version", "event") == [("v3", "changed"), ("v2", "earliest")]
    assert [len(each["commits"]) for each in entries] == [1, 0]
    world.bare.rename(tmp_path / "away")
    assert history(world, "web", repo=shallow) == entries


@pytest.mark.parametrize("is_logged", [True, False])
def test_status_of_a_site_leads_to_its_requests(world, is_logged):
    write_version(world, 1)
    deploy(world)
    if is_logged:
        world.edit("mesh.yaml", ["request-log"], True)
    for names, has_pointer in ((["gitea"], is_logged), (["web"], False), (["athens"], False), ([], False)):
        text = gitmesh("status", *names, "--repo", world.mesh).stdout
        assert text and ("gitmesh logs gitea --requests --errors" in text) == has_pointer


def test_status_advises_an_explicit_rollback_while_one_can_help(world):
    def advised():
        done = gitmesh("status", "web", "--repo", world.mesh, "--format=json")
        commands = (each for cause in validated_json("status", done)["causes"] for each in cause["commands"])
        return {
            each.partition("  #")[0]
            for each in commands
            if each.split()[1] in ("rollback", "hand", "history")
        }

    def run_rounds():
        for _ in range(3):
            world.round(world.pass_time(150))

    write_version(world, 1)
    good = deploy(world, "set web env.KEY --secret", secret="the-first-value")
    run_rounds()
    release(world, 2, "bad")
    explicit = f"web@athens --to {good[:10]}"
    assert advised() == {f"gitmesh rollback {explicit} --sync"}
    deploy(world, "set web env.KEY --secret", secret="the-second-value")
    run_rounds()
    assert advised() == {f"gitmesh rollback {explicit} --sync"}
    roll_back(world, f"{explicit} --yes")
    deploy(world)
    roll_back(world, explicit)
    assert not changed_since(world, "HEAD")
    status = collect_status(world.mesh)
    failure = Condition("web@athens", Reason.SITE_FAILING, "", Severity.FAILED, world.now)
    overview = with_rollback_targets(Overview(status, [Cause(failure)]), status, world.mesh)
    assert [each.command.split()[1] for each in overview.instead_of_rollback["web@athens"]] == ["hand"]


@pytest.mark.parametrize("command", ["set gitea env.KEY --secret", f"rotate {DATABASE}"])
def test_a_secret_is_listed_with_the_commit_that_changed_it(world, command):
    write_version(world, 1)
    deploy(world, "set gitea env.KEY --secret", secret="the-first-value")
    done = CliRunner().invoke(cli, [*command.split(), f"--repo={world.mesh}"], input="the-second-value")
    assert done.exit_code == 0
    commit_as(world, "Grace", "Replace the secret")
    deploy(world, "set web env.A=1")
    (entry,) = history(world, "gitea", "-n1")
    assert (entry["event"], columns(entry["commits"], "author")) == ("secret", [("Grace",)])


@pytest.mark.parametrize("operation", ["restore", "rotate"])
def test_rollback_refuses_to_pass_an_operation(world, operation):
    def run_for_a_while():
        for _ in range(2):
            world.round(world.pass_time(150))

    more = """\
    files: {/key: '${key:value}'}
    mounts: {/data: data}
requires:
  key: {module: secret}
  data: {host: directory, owner: '0:0', mode: '0700'}
"""
    write_version(world, 1, more=more)
    good = deploy(world)
    run_for_a_while()
    write_version(world, 1, "bad", more)
    deploy(world)
    run_for_a_while()
    if operation == "restore":
        turn_backups_on(world)
        deploy(world)
        world.edit("assignments/athens/web.yaml", ["restore"], {"point": "4f2a9c1e", "request": 1})
        deploy(world)
    else:
        deploy(world, "rotate web@athens.key")
    error = roll_back(world, "web --yes", 3)["error"]
    assert error["command"].startswith(f"gitmesh {operation} web@athens")
    assert f"--to {good[:10]}" in error["message"]
    assert roll_back(world, f"web --to {good} --yes")["rollback"]["warnings"]


def test_rollback_skips_what_no_node_has_run(world):
    release(world, 1)
    write_version(world, 2)
    commit_as(world, "Ada", "Release v2")
    good = deploy(world)
    settle(world)
    deploy(world, "set gitea env.A=1")
    settle(world)
    write_version(world, 3)
    never_run = deploy(world)
    deploy(world, "set web env.A=1")
    summary = roll_back(world, "web")["rollback"]
    assert (summary["to"], summary["unconfirmed"], summary["served"]) == (good, [never_run], True)
    git(world.mesh, "checkout", ".")
    assert "Release v2" in gitmesh("rollback", "web", "--repo", world.mesh).stdout

    deploy(world)
    settle(world)
    assert [each["outcome"] for each in history(world, "web")][:4] == [
        "healthy",
        "unknown",
        "unknown",
        "healthy",
    ]
    roll_back(world, "web --yes")
    assert changed_since(world, good) == ["assignments/athens/gitea.yaml"]


@pytest.mark.system
def test_a_change_that_only_reaches_a_provider_counts_as_served(world):
    write_version(world, 1, more="requires: {database: {module: postgres-database}}\n")
    commits = []
    for limit in (10, 20, 30):
        commits.append(deploy(world, f"set web database.connections={limit}"))
        for _ in range(3):
            world.round(world.pass_time(150))
    summary = roll_back(world, "web")["rollback"]
    assert (summary["to"], summary["served"]) == (commits[1], True)


def test_rollback_asks_for_a_target_if_none_was_healthy(world):
    write_version(world, 1)
    first = deploy(world)
    release(world, 2)
    assert roll_back(world, "web --yes", 3)["error"]["command"] == "gitmesh history web"
    summary = roll_back(world, f"web --to {first}")["rollback"]
    assert (summary["to"], summary["served"]) == (first, False)


@pytest.mark.rule("G6")
@pytest.mark.system
def test_outcomes_survive_a_revocation_and_a_move(world):
    (world.mesh / "assignments/athens/gitea.yaml").unlink()
    good, bad = release(world, 1), release(world, 2, "bad")
    write_version(world, 3)
    deploy(world)
    deploy(world, "node revoke athens --lost")
    expected = ["unknown", "failed", "healthy"]
    assert [each["outcome"] for each in history(world, "web")] == expected

    deploy(world, "move web delphi")
    world.send("refs/gitmesh/report/athens", None)
    entries = history(world, "web")
    assert [each["outcome"] for each in entries[1:]] == expected
    assert [each.as_json() for each in SiteRenderer(snapshot_of(world)).history_of("web@delphi")] == entries
    summary = roll_back(world, "web --yes")["rollback"]
    assert (summary["to"], summary["served"], summary["skipped"][0]["commit"]) == (good, True, bad)
    assert changed_since(world, "HEAD") == ["modules/web/module.yaml"]


@pytest.mark.system
def test_a_rotation_keeps_its_outcome(world):
    requires, greeting = "requires: {key: {module: secret}}\n", "good, KEY: {file: '${key:value}'}"

    def run_rounds():
        for _ in range(3):
            world.round(world.pass_time(150))

    write_version(world, 1, greeting, requires)
    deploy(world)
    run_rounds()
    deploy(world, "rotate web@athens.key")
    run_rounds()
    write_version(world, 2, greeting, requires)
    deploy(world)
    assert columns(history(world, "web"), "event", "outcome")[1:] == [
        ("secret", "healthy"),
        ("added", "healthy"),
    ]


def test_the_application_is_named_before_its_sidecar(world):
    more = f"""\
    publish: [http]
  cache: {{image: 'docker.io/library/redis:8@sha256:{"8" * 64}'}}
requires:
  http: {{host: port, listens: 80}}
"""
    release(world, 4, more=more)
    release(world, 4, "bad", more)
    assert history(world, "web")[0]["version"] == "v4, 8"
    assert "version v4, 8" in gitmesh("status", "web", "--repo", world.mesh).stdout
