"""A change fails on a broken site or a teammate's replacement, with the real commands and wait."""

import json
import socket
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import jsonschema
import pytest
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.remove_node.waits import RemovalWaits
from gitmesh.app.waiting.await_restore import await_restore
from gitmesh.app.waiting.await_service import await_service
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.expiry import Expiry
from gitmesh.assets import asset
from gitmesh.cli.exits import exit_interrupted
from gitmesh.core.model.behind_proxy import PROBE_HEADER, PROBE_OK
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity
from gitmesh.images.registry import RemoteImage
from tests.app.publish.team import Team
from tests.app.release.scripted_engine import DIGEST, ScriptedEngine
from tests.app.waiting.scripted_nodes import ScriptedNodes, failed, runs, waiting, without_confirmations
from tests.app.waiting.shop_mesh import (
    ASSIGNMENT,
    EDGE,
    HOST,
    MESH,
    MODULE,
    NEW,
    OLD,
    SHOP,
    THEIRS,
    VAULT,
    module,
    reports,
)
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import commit, git, write_mesh

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

SCHEMA = json.loads((asset("schemas") / "synced.json").read_text())
ROUTE = "contracts/route.yaml"
RELEASED = f"ghcr.io/example/shop:2@{DIGEST}"


def answer(code, mark=PROBE_OK):
    return SimpleNamespace(status=code, headers={PROBE_HEADER: mark} if mark else {})


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return Team.create(tmp_path_factory.mktemp("team"), MESH)


@pytest.fixture
def team(original, tmp_path):
    return original.copy_to(tmp_path / "team")


@pytest.fixture
def nodes(monkeypatch):
    (scripted := ScriptedNodes(monkeypatch)).report(reports())
    return scripted


@pytest.fixture
def site(monkeypatch):
    """The response to every request, which by default comes from the mesh's edge."""
    monkeypatch.setattr(socket, "create_connection", Mock(side_effect=AssertionError))
    monkeypatch.setattr("gitmesh.app.nodes.site.request_page", request := Mock(return_value=answer(200)))
    return request


@pytest.fixture(params=["set", "release"])
def change(request, team, nodes, site, tmp_path, monkeypatch):
    """A function that changes the shop, checks the exit code, and returns the sync's result or the text."""
    words = ["set", "shop", "title=Sale", "--sync"]
    if request.param == "release":
        ScriptedEngine.install(tmp_path / "engine", monkeypatch)
        monkeypatch.setattr("gitmesh.images.registry.SKOPEO", "true")
        monkeypatch.setattr("gitmesh.images.registry.inspect", Mock(return_value=RemoteImage(DIGEST)))
        commit(source := write_mesh(tmp_path / "shop", {"Dockerfile": "FROM scratch\n"}))
        words = ["release", "shop", source, "--arch=amd64"]

    def run(code, form="json"):
        done = gitmesh(*words, f"--repo={team.mesh}", f"--format={form}")
        assert done.exit_code == code, (done.output, done.exception)
        if form == "text":
            return done.stdout
        run.document = json.loads(done.stdout)
        jsonschema.validate(run.document["sync"], SCHEMA)
        return run.document["sync"]

    run.name = request.param
    return run


def pushing(team, files, image=RELEASED, **changes):
    """Return a script in which a teammate pushes during the wait, and that commit is deployed."""
    pushed = []

    def report():
        pushed[:] = pushed or [team.teammate_pushes(files)]
        return replace(reports(image), commit=pushed[0], **changes)

    return report


def kinds(result):
    return [each["kind"] for each in result["unmet"]]


# --- Sites ---


def test_a_change_requests_its_own_site_once(change, site, nodes):
    result = change(0)
    assert (result["verdict"], result["unverified_sites"]) == ("done", {})
    assert [each.args[0] for each in site.call_args_list] == [HOST]


def test_a_gateway_error_fails_the_change_unless_it_ends_soon(change, site, nodes):
    site.return_value = answer(502)
    result = change(1)
    assert (result["result"], kinds(result)) == ("failed", ["site-error"]) and nodes.readings < 10
    site.side_effect = [answer(502), answer(503), *[answer(302)] * 9]
    assert change(0)["result"] == "healthy"


@pytest.mark.parametrize("response", [answer(200, None), answer(502, None), socket.gaierror()])
@pytest.mark.system(except_for=["set-*"])
def test_an_unverified_site_only_warns_while_the_edge_is_up(change, site, nodes, response):
    site.side_effect = [response] * 20
    result = change(0)
    assert (result["result"], list(result["unverified_sites"]), result["unreachable_sites"]) == (
        "healthy",
        [SHOP],
        {},
    )
    nodes.report(reports(delphi={"conditions": [failed(EDGE, Reason.CONTAINER_ENDED)]}))
    assert change(1)["result"] == "failed"


@pytest.mark.parametrize(
    ("state", "conditions", "code", "fix"),
    [
        ("paused", [Condition(EDGE, Reason.ASSIGNMENT_PAUSED, "", Severity.PAUSED)], 1, f"resume {EDGE}"),
        ("stopped", [], 0, f"resume {EDGE} --sync"),
        ("failed", [failed(EDGE, Reason.CONTAINER_ENDED)], 1, f"logs {EDGE}"),
    ],
)
@pytest.mark.system(except_for=["set-*"])
def test_the_last_hint_is_for_the_edge_that_is_out(change, site, nodes, state, conditions, code, fix):
    site.side_effect = ConnectionRefusedError
    nodes.report(reports(delphi={"conditions": conditions, "assignments": runs(VAULT) | {EDGE: state}}))
    assert change(code, "text").rpartition("try: ")[2].splitlines()[0] == f"gitmesh {fix}"


def test_a_stopped_service_is_not_called_healthy(change, nodes):
    nodes.report(reports(athens={"assignments": runs(SHOP, state="stopped")}))
    (ending,) = (line for line in change(0, "text").splitlines() if "is deployed" in line)
    assert SHOP in ending and "healthy" not in ending


@pytest.mark.parametrize(("path", "warns"), [("NOTES.md", False), ("assignments/sparta/shop.yaml", True)])
def test_only_mesh_files_count_as_uncommitted(team, site, nodes, path, warns):
    write_mesh(team.mesh, {path: ""})
    words = ("sync", "shop", f"--repo={team.mesh}")
    assert (path in gitmesh(*words).stdout.splitlines()[-1]) is warns
    assert (path in gitmesh(*words, "--format=json").stderr) is warns


def test_a_success_is_one_line_with_the_address_and_without_earlier_warnings(change, nodes):
    reported = reports()
    nodes.report(
        replace(reported, expiries=[Expiry("root 1", reported.now + 60, "gitmesh trust renew", [99])])
    )
    *others, last = change(0, "text").splitlines()
    assert SHOP in last and "deployed and healthy" in last and HOST in last
    assert [line.split()[0] for line in others] == (
        ["wrote"] if change.name == "set" else ["committed", "image:"]
    )


def test_a_failure_says_its_cause_once_and_ends_with_what_serves(change, nodes):
    failure = failed(SHOP, Reason.ROLLED_BACK, message="CAUSE")
    broken = {
        "conditions": [failure],
        "assignments": runs(SHOP, state="rolled-back"),
        "why": {SHOP: ["CAUSE"]},
    }
    nodes.report(reports(athens=broken))
    text = change(1, "text")
    assert text.count("CAUSE") == text.count("previous version") == 1
    assert "failed" in text.splitlines()[-1] and "previous version" in text.splitlines()[-1]


def test_a_timeout_ends_with_the_command_that_resumes_the_wait(change, nodes):
    nodes.report(reports(athens={"conditions": [waiting(SHOP, Reason.STARTING)]}))
    assert change(1, "text").endswith(f"gitmesh sync {SHOP}\n")


@pytest.mark.parametrize(
    ("step", "effect"),
    [
        ("gitmesh.app.publish.publisher.check_commit", "nothing was deployed"),
        ("gitmesh.app.publish.publisher.discard_own_files", "deployment continues"),
        ("gitmesh.cli.output.sync.sync_mesh", f"gitmesh sync {SHOP}"),
    ],
)
def test_an_interruption_says_what_is_deployed(change, monkeypatch, capsys, step, effect):
    monkeypatch.setattr(step, Mock(side_effect=KeyboardInterrupt))
    change(1, "text")
    with pytest.raises(SystemExit):
        exit_interrupted()
    assert effect in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.parametrize("options", [["--yes"], ["--no-sync"], []])
def test_an_edit_ends_by_saying_that_it_is_not_deployed_even_if_repeated(team, options):
    for _ in range(2):
        done = gitmesh("set", "shop", "title=Sale", *options, f"--repo={team.mesh}")
        assert "not deployed" in done.stdout.splitlines()[-1]


def test_an_edge_that_died_since_its_report_is_asked_again(team, site, nodes):
    def report():
        is_fresh = "delphi" in nodes.finished
        conditions = [failed(EDGE, Reason.CONTAINER_ENDED)] * is_fresh
        return replace(reports(delphi={"conditions": conditions}), vault="")

    site.side_effect = socket.gaierror
    nodes.report(report)
    done = gitmesh("sync", "shop", f"--repo={team.mesh}", "--format=json")
    assert (done.exit_code, kinds(json.loads(done.stdout))) == (1, ["edge-down"])


@pytest.mark.parametrize(("code", "exit_code"), [(403, 0), (501, 0), (500, 1), (504, 1)])
def test_a_sync_of_the_mesh_requests_every_site(team, site, nodes, code, exit_code):
    site.return_value = answer(code)
    assert gitmesh("sync", "--wait=1", f"--repo={team.mesh}").exit_code == exit_code
    assert {each.args[0] for each in site.call_args_list} == {HOST, "git.example.org"}


@pytest.mark.parametrize("old", ["athens", "delphi"])
def test_a_sync_ends_without_success_once_an_old_node_has_the_deployment(team, site, nodes, old):
    nodes.report(without_confirmations(reports(), old))
    began = nodes.clock
    done = gitmesh("sync", "shop", f"--repo={team.mesh}", "--format=json")
    result = json.loads(done.stdout)
    assert (done.exit_code, result["result"]) == (1, "incomplete") and nodes.clock - began < 120
    assert [each["subject"] for each in result["unmet"] if each["kind"] == "unconfirmed"] == [old]
    assert gitmesh("sync", "shop", f"--repo={team.mesh}").stdout.endswith("gitmesh upgrade\n")


def test_a_sync_outlasts_the_reports_from_before_an_upgrade(team, site, nodes):
    behind = reports(athens={"seq": 6, "conditions": [waiting("athens", Reason.AWAITS_PULL)]})
    nodes.report(*[without_confirmations(behind, "athens")] * 3, reports())
    assert gitmesh("sync", f"--repo={team.mesh}").exit_code == 0


@pytest.mark.parametrize(
    ("code", "declared", "exit_code"), [(500, None, 1), (503, None, 1), (503, 503, 0), (500, 503, 1)]
)
def test_a_server_error_fails_a_sync_unless_it_is_declared(team, site, nodes, code, declared, exit_code):
    page = f"front-page: {{status: {declared}}}\n" if declared else ""
    write_mesh(team.mesh, {MODULE: f"{module(OLD)}{page}# edited\n"})
    commit(team.mesh)
    git(team.mesh, "push", "-q")
    nodes.report(reports())
    site.side_effect = lambda host, *_, **__: answer(code if host == HOST else 200)
    done = gitmesh("sync", f"--repo={team.mesh}", "--format=json")
    assert (done.exit_code, kinds(json.loads(done.stdout))) == (
        exit_code,
        ["site-error"] if exit_code else [],
    )


def test_a_request_decides_about_a_port_that_the_edge_cannot_reach(team, site, nodes):
    closed = waiting(EDGE, Reason.PORT_UNREACHABLE, "cannot reach it: REFUSED", on=SHOP)
    edge = {"conditions": [closed], "assignments": runs(VAULT) | runs(EDGE, state="waiting")}
    for code, result in ((502, "failed"), (200, "timed-out")):
        nodes.report(reports(delphi=edge))
        site.return_value = answer(code)
        done = gitmesh("sync", "--wait=3", f"--repo={team.mesh}", "--format=json")
        assert json.loads(done.stdout)["result"] == result and "REFUSED" in done.stderr
        assert (nodes.readings < 8) is (code == 502)


def test_silence_does_not_end_a_sites_error(team, site, nodes):
    site.side_effect = [answer(502), *[ConnectionRefusedError()] * 50]
    done = gitmesh("sync", "shop", f"--repo={team.mesh}", "--format=json")
    result = json.loads(done.stdout)
    assert (done.exit_code, kinds(result)) == (1, ["site-error"])
    assert [each["reason"] for each in result["status"]["causes"]] == ["site-failing"]


def test_other_deployments_do_not_restart_a_sites_grace_period(team, site, nodes):
    site.return_value = answer(502)
    behind = reports(athens={"conditions": [waiting("athens", Reason.AWAITS_PULL)]})
    nodes.report(*[reports(), reports(), behind] * 10)
    assert gitmesh("sync", "shop", f"--repo={team.mesh}").exit_code == 1 and nodes.readings < 10


@pytest.mark.parametrize("opted_in", [False, True])
@pytest.mark.parametrize("response", [200, 502])
def test_sync_commit_judges_its_own_change_beside_another_failure(team, site, nodes, opted_in, response):
    if opted_in:
        team.teammate_pushes({"mesh.yaml": MESH["mesh.yaml"] + "ask-to-deploy: true\n"})
    write_mesh(team.mesh, {MODULE: module(NEW)})
    site.return_value = answer(response)
    nodes.report(reports(athens={"conditions": [failed("gitea@athens", Reason.UNHEALTHY)]}))
    done = gitmesh("sync", "--commit", f"--repo={team.mesh}")
    assert done.exit_code == (0 if opted_in and response == 200 else 1), done.output
    assert (f"the site of {SHOP} fails" in done.stdout) is (response == 502)
    assert {each.args[0] for each in site.call_args_list} == {HOST}


def test_a_rotation_awaits_only_its_consumer_and_provider(team, site, nodes):
    # Only an enrolled node has a slice, which has the versions of its secrets.
    keys = "keys: {{sign: 'ed25519:{0}A=', seal: 'x25519:{0}E=', epoch: 1}}\n"
    paths = enumerate(path for path in MESH if path.startswith("nodes/"))
    team.teammate_pushes({path: MESH[path] + keys.format(f"{n}{'A' * 41}") for n, path in paths})
    nodes.report(reports(athens={"conditions": [failed(SHOP, Reason.UNHEALTHY)]}))
    done = gitmesh("rotate", "gitea.database", "--yes", "--sync", f"--repo={team.mesh}", "--format=json")
    assert set(json.loads(done.stdout)["sync"]["serving"]) == {"gitea@athens", "postgres@sparta"}
    assert done.exit_code == 0


@pytest.mark.parametrize(("options", "result"), [([], "incomplete"), (["--wait=15"], "healthy")])
def test_an_explicit_wait_outlasts_the_timer_of_a_node_without_ssh(team, site, nodes, options, result):
    behind = reports(athens={"conditions": [waiting("athens", Reason.AWAITS_PULL)], "seq": 1})
    nodes.report(*[behind] * 5, reports(), offline=["athens", "delphi"])
    done = gitmesh("set", "shop", "title=Sale", "--sync", *options, f"--repo={team.mesh}", "--format=json")
    assert json.loads(done.stdout)["sync"]["result"] == result


def test_a_site_without_a_route_costs_one_timeout(team, site, nodes):
    site.side_effect = TimeoutError
    nodes.report(replace(reports(), vault=""))
    done = gitmesh("sync", "shop", f"--repo={team.mesh}", "--format=json")
    assert (done.exit_code, list(json.loads(done.stdout)["unverified_sites"])) == (0, [SHOP])
    assert "delphi" in nodes.woken and site.call_count == 1


def test_a_recovery_awaits_neither_certificates_nor_a_lost_edge(team, site, nodes):
    site.side_effect = TimeoutError
    nodes.report(reports(delphi={"conditions": [waiting(EDGE, Reason.AWAITS_CERTIFICATE, HOST)]}))
    assert await_restore(team.mesh, [SHOP, EDGE], 9, print)
    nodes.report(reports(delphi={"conditions": [failed(EDGE, Reason.CONTAINER_ENDED)]}))
    assert await_restore(team.mesh, [SHOP], 9, print, [EDGE])
    assert await_restore(team.mesh, [], 9, print)


def test_a_removal_fails_only_for_a_broken_site_or_edge(team, site, nodes):
    waits = RemovalWaits(team.mesh, 9, print)
    assert waits.settle() == []
    site.return_value = answer(502)
    for reported in (reports(), reports(delphi={"conditions": [failed(EDGE, Reason.CONTAINER_ENDED)]})):
        nodes.report(reported)
        with pytest.raises(CommandError, match="EARLIER NOTE"):
            waits.settle(["EARLIER NOTE"])
    nodes.report(reports(athens={"conditions": [failed(SHOP, Reason.UNHEALTHY)]}))
    assert waits.settle()


def test_a_restore_fails_if_its_site_does(team, site, nodes):
    assert await_restore(team.mesh, [SHOP], 9, print)
    site.return_value = answer(502)
    with pytest.raises(CommandError, match="502"):
        await_restore(team.mesh, [SHOP], 9, print)


def test_subprocesses_of_tests_request_no_site():
    script = (
        "import _socket, sys; assert _socket.getaddrinfo.__module__ == 'sitecustomize'\n"
        "sys.modules['sitecustomize']._look_up = None\n"
        "from gitmesh.app.nodes.site import Site\n"
        "print(Site('shop.invalid', '', '').visit().answer)"
    )
    assert subprocess.check_output([sys.executable, "-c", script], text=True) == "unreached\n"


# --- Teammates ---


def test_a_later_commit_that_keeps_the_revision_is_no_failure(change, team, nodes):
    def report():
        nodes.report(pushing(team, {"notes.txt": ""}, conditions=[failed(MAIN, Reason.MAIN_REFUSED)]))
        return nodes.script[0]()

    nodes.report(report)
    assert change(0)["verdict"] == "done"


@pytest.mark.parametrize("form", ["json", "text"])
@pytest.mark.system(except_for=["set-*"])
def test_a_replaced_image_or_setting_fails_the_change(change, team, nodes, form):
    theirs = {MODULE: module(THEIRS), ASSIGNMENT: f"{MESH[ASSIGNMENT]}  title: Closed\n"}
    nodes.report(pushing(team, theirs, THEIRS))
    result = change(1, form)
    if form == "text":
        assert "by Ada" in result and "  image " not in result and "  address " not in result
    else:
        assert (result["result"], result["verdict"], change.document.get("image")) == (
            "failed",
            "superseded",
            None,
        )


@pytest.mark.parametrize("change", ["release"], indirect=True)
def test_a_repeated_release_still_expects_its_image(change, team, nodes):
    change(0)
    team.teammate_pushes({"notes.txt": ""})
    git(team.mesh, "pull", "-q")
    nodes.report(pushing(team, {"notes.txt": "an override"}, THEIRS))
    result = change(1)
    assert (result["verdict"], change.document["changed"]) == ("superseded", False)


@pytest.mark.parametrize(("is_own", "code"), [(True, 1), (False, 0)])
def test_a_change_is_everything_that_the_clone_pushed(team, site, nodes, is_own, code):
    if is_own:
        team.commit({MODULE: module(NEW)})
        team.commit({"notes.txt": ""})
    else:
        team.teammate_pushes({MODULE: module(NEW)})
    nodes.report(pushing(team, {MODULE: module(THEIRS)}, THEIRS))
    assert gitmesh("sync", "--commit", f"--repo={team.mesh}").exit_code == code


def test_a_later_edit_of_the_same_service_supersedes_the_change(team, site, nodes):
    path, with_file = (
        "modules/shop/shop.conf",
        f"{module(NEW)}    files: {{/shop.conf: {{from: shop.conf}}}}\n",
    )
    team.commit({MODULE: with_file, path: "workers 1\ntimeout 1\n"})
    git(team.mesh, "push", "-q")
    team.commit({path: "workers 2\ntimeout 1\n"})
    nodes.report(pushing(team, {path: "workers 2\ntimeout 2\n"}, NEW))
    done = gitmesh("sync", "--commit", f"--repo={team.mesh}", "--format=json")
    assert (done.exit_code, json.loads(done.stdout)["verdict"]) == (1, "superseded"), done.output


def test_add_fails_if_its_image_is_replaced(team, site, nodes):
    team.commit({MODULE: module(NEW)})
    git(team.mesh, "push", "-q")
    nodes.report(pushing(team, {"notes.txt": ""}, THEIRS))
    with pytest.raises(CommandError) as raised:
        await_service(open_mesh(team.mesh), SHOP, None, 1, print)
    assert raised.value.command.startswith("git log")
