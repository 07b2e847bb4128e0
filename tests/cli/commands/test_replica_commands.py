"""The commands that inspect and operate a deployed service with replicas."""

import json
import os
import re

import pytest
from click.shell_completion import ShellComplete

from gitmesh import __version__
from gitmesh.app.publish.edit_scope import affected_services
from gitmesh.app.status.published import fetch_published
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.cli.main import cli
from gitmesh.host.pull.reporting.surroundings import _dependency_addresses
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.core.replicated import SHOP, SHOP_MODULE, shop_file
from tests.real import PROJECT

pytestmark = [pytest.mark.integration, pytest.mark.rule("B26")]
COPIES = ["shop@athens", "shop@delphi", "shop@sparta"]
NODE = """\
for last; do :; done
echo "$last" >> "$CALLS"
case "$1,$NODE" in
  restart,"$BROKEN") echo '{"error": {"message": "is unhealthy", "command": "gitmesh logs x"}}'; exit 1;;
  restart,*) echo '{"restarted": ["web"]}';;
  top,*) echo '{"nodes": [{"node": "'$NODE'"}]}';;
  *) echo '{"MESSAGE": "'$last'"}';;
esac"""
SSH = """\
[ "$1" = -G ] && exec echo hostname 192.0.2.1
for word; do export NODE=$last; last=$word; done
[ "$NODE" != "$DEAD" ] || { echo "ssh: connect to host $NODE port 22: No route to host" >&2; exit 255; }
exec sh -c "$last\""""


@pytest.fixture(scope="module")
def shop(settled):
    settled.edit("mesh.yaml", ["gitmesh"], __version__)
    settled.edit("mesh.yaml", ["request-log"], True)
    module = SHOP_MODULE.replace("  machine:  {host: machine}\n", "").replace("${machine:address}", "any")
    settled.write("modules/shop/module.yaml", module.replace("jobs:", "  clock: {like: web}\njobs:"))
    for replicas in (["delphi"], ["delphi", "sparta"]):
        settled.write(SHOP, shop_file(*replicas, **{"lead-only": ["clock"]}))
        settled.commit_push()
        settled.deploy()
    settled.round()
    return settled


@pytest.fixture
def calls(shop, tmp_path, monkeypatch):
    """Replace SSH and the nodes' gitmesh, and return a function that lists the services that they got."""
    for name, text in {"ssh": SSH, "gitmesh": NODE, "sudo": '[ "$1" = -n ] && shift; exec "$@"'}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("CALLS", str(tmp_path / "calls"))
    monkeypatch.setattr("time.time", lambda: float(shop.now))
    monkeypatch.setattr("gitmesh.app.remote.ssh.sharing_options", lambda _: ())
    monkeypatch.setattr("gitmesh.cli.commands.restart.refresh_reports", lambda *_: None)
    monkeypatch.chdir(shop.mesh)
    return lambda: (tmp_path / "calls").read_text().split()


def read(schema, *words):
    return validated_json(schema, gitmesh(*words, "--format=json"))


@pytest.mark.parametrize("name", ["shop", "shop@sparta", "sparta"])
@pytest.mark.system(except_for=["shop"])
def test_list_has_one_row(calls, name):
    (row,) = (each for each in read("list", "list", name)["services"] if each["module"] == "shop")
    assert (row["id"], [each["id"] for each in row["copies"]]) == (COPIES[0], COPIES)


def test_a_service_without_reporting_nodes_is_down(shop, calls, monkeypatch):
    monkeypatch.setattr("gitmesh.assess.report_summary.SILENT_AFTER_SECONDS", -1)
    done = gitmesh("status", "shop", "--format=json")
    (service,) = validated_json("status", done)["replicated"]
    assert (done.exit_code, service["state"], service["missing"]) == (1, "down", COPIES)


def test_the_edge_probes_every_copy(shop, calls):
    node = fetch_published(shop.mesh, None).declarations()["delphi"]
    probed = {id_: at for spec in node.assignments.values() for id_, at in _dependency_addresses(node, spec)}
    assert len({probed[each][0] for each in COPIES}) == 3


@pytest.mark.parametrize("name", ["shop", "shop@delphi"])
def test_history_has_only_the_lead(calls, name):
    assert {each["service"] for each in read("history", "history", name)["history"]} == {COPIES[0]}


def test_what_if_names_the_single_points(calls):
    (site,) = (each for each in read("what-if", "what-if")["sites"] if each["service"] == COPIES[0])
    assert {each["role"] for each in site["single-points"]} == {"database", "edge"}
    (sample,) = re.findall(r"^  shop: .*", (PROJECT / "docs/how-to/replicas.md").read_text(), re.MULTILINE)
    assert re.sub(r"@\w+", "", sample) in re.sub(r"@\w+", "", gitmesh("what-if").stdout).splitlines()
    athens = read("what-if", "what-if", "athens")
    assert athens["copies"] == [{"copy": COPIES[0], "lead": COPIES[0], "remaining": COPIES[1:]}]
    assert {each["service"]: each["serves"] for each in athens["sites"]} == {
        "gitea@athens": False,
        COPIES[0]: True,
        "umami@sparta": True,
    }


def test_what_if_says_that_it_ignores_edits(shop, calls):
    assert not gitmesh("what-if").stderr
    before = (shop.mesh / SHOP).read_text()
    try:
        (shop.mesh / SHOP).write_text(shop_file())
        assert gitmesh("what-if").stderr
    finally:
        (shop.mesh / SHOP).write_text(before)


@pytest.mark.system
def test_overview_links_the_copies(calls, tmp_path):
    assert gitmesh("overview", tmp_path / "site").exit_code == 0
    page = (tmp_path / "site/services/shop@sparta.html").read_text()
    assert all(f'data-name="{each}"' in page for each in COPIES) and 'id="requirements"' in page


def test_sync_option_awaits_the_whole_service(shop):
    assert "shop" in affected_services(OperatorClone(shop.mesh), [SHOP]).names


@pytest.mark.parametrize("follow", [(), ("--follow",)])
@pytest.mark.parametrize("dead", ["", "athens"])
def test_logs_name_the_node_and_outlast_a_dead_one(calls, monkeypatch, dead, follow):
    monkeypatch.setenv("DEAD", dead)
    done = gitmesh("logs", "shop", "--format=json", *follow)
    lines = sorted((each["MESSAGE"], each["node"]) for each in map(json.loads, done.stdout.splitlines()))
    assert lines == [(each, each.partition("@")[2]) for each in COPIES[bool(dead) :]]
    assert done.exit_code == bool(dead)


@pytest.mark.parametrize(
    ("typed", "asked"),
    [
        ("logs shop@sparta", ["shop@sparta"]),
        ("logs shop --container tidy", COPIES[:1]),
        ("logs shop --container clock", COPIES[:1]),
        ("restart shop --container clock", COPIES[:1]),
        ("logs shop --container web", COPIES),
        ("logs shop@sparta --requests", COPIES[:1]),
        ("restart shop@delphi", ["shop@delphi"]),
        ("show shop", COPIES[:1]),
    ],
)
def test_names_select_copies(calls, typed, asked):
    done = gitmesh(*typed.split())
    assert (done.exit_code, done.stderr, sorted(calls())) == (0, "", asked)


def test_top_reads_every_copy(calls):
    assert [each["node"] for each in read("top", "top", "shop")["nodes"]] == ["athens", "delphi", "sparta"]
    assert [each["node"] for each in read("top", "top", "shop@delphi")["nodes"]] == ["delphi"]


@pytest.mark.parametrize(
    ("trouble", "asked"), [("FINE", COPIES), ("BROKEN", COPIES[:2]), ("DEAD", COPIES[::2])]
)
def test_restart_stops_at_a_failure_but_skips_a_dead_node(calls, monkeypatch, trouble, asked):
    monkeypatch.setenv(trouble, "delphi")
    done = gitmesh("restart", "shop", "--format=json")
    assert (done.exit_code, calls()) == (trouble != "FINE", asked)
    assert list(validated_json("shown", done).get("copies", ())) == COPIES * (trouble == "FINE")


@pytest.mark.parametrize("command", ["logs", "status"])
def test_replicas_are_completed(calls, command):
    offered = ShellComplete(cli, {}, "gitmesh", "").get_completions([command], "shop@")
    assert sorted(each.value for each in offered) == COPIES


def test_a_replica_runs_no_job(shop):
    done = gitmesh("exec", "shop", "--job", "tidy", "--root", shop.root("sparta"))
    assert done.exit_code == 2 and f"gitmesh exec {COPIES[0]} --job tidy" in done.output
