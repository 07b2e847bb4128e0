"""`gitmesh upgrade` with real git and directories as nodes. tests/lab/test_upgrade.py installs over SSH."""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from gitmesh import __version__
from gitmesh.app.edits.earlier_config import with_earlier_config
from gitmesh.app.keys.first_keys import first_root_digest
from gitmesh.app.nodes.install import Survey, parse_facts
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import LoginRejectedError, UnreachableError
from gitmesh.app.upgrade import intended_errors, nodes, run
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.verdict import Outcome
from gitmesh.host.pull.reporting import node_documents
from gitmesh.trust.declaration_bytes import read_declaration
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import commit
from tests.world import NODES, World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


@dataclass
class OldMesh:
    """A mesh whose nodes report 0.7.0 until they are `installed`. A node without `facts` is unreachable."""

    world: World
    facts: dict[str, dict[str, list[str]]]
    installed: list[str] = field(default_factory=list)

    def survey(self, route: Route, _: str) -> Survey:
        if route.host not in self.facts:
            raise UnreachableError("cannot reach it", "No route to host", route.command_line)
        return Survey(route, self.facts[route.host])

    def install(self, _: object, survey: Survey) -> Iterator[ShellStep]:
        self.installed.append(survey.host)
        self.world.pull(survey.host)
        yield from ()

    def upgrade(self, *arguments: str, code: int) -> Any:
        """Run an upgrade that must leave origin's main unchanged."""
        before = self.world.refs("refs/heads/main")
        done = gitmesh("upgrade", *arguments, "--repo", self.world.mesh, "--format=json")
        assert done.exit_code == code and done.stdout, (done.output, done.exception)
        assert self.world.refs("refs/heads/main") == before
        return validated_json("upgraded", done)


@pytest.fixture
def old(world: World, monkeypatch: pytest.MonkeyPatch) -> OldMesh:
    for key, value in {"origin": world.origin, "mailbox": world.origin, "gitmesh": "0.7.0"}.items():
        world.edit("mesh.yaml", [key], value)
    world.commit_push()
    world.deploy()
    with monkeypatch.context() as patch:
        patch.setattr(node_documents, "__version__", "0.7.0")
        world.round()
    mesh = OldMesh(world, {each: {"node": [each], "root": [first_root_digest(world.mesh)]} for each in NODES})
    monkeypatch.setattr(nodes, "route_in", lambda _, name: Route(name))
    monkeypatch.setattr(nodes, "machine_obstacles", lambda _: ())
    monkeypatch.setattr(nodes, "_upgrade_steps", mesh.install)
    monkeypatch.setattr(run, "_deploy", lambda *_: Outcome.HEALTHY)  # it would wake the nodes over SSH
    monkeypatch.setattr(nodes, "_SETTLE_SECONDS", 0)
    monkeypatch.setattr(Survey, "of", mesh.survey)
    monkeypatch.setattr("time.time", lambda: float(world.now))
    return mesh


def test_unreachable_node_stops_the_upgrade_before_any_node(old: OldMesh) -> None:
    del old.facts["athens"]
    result = old.upgrade("--yes", code=1)
    assert [(each["node"], each["state"], each["version"]) for each in result["nodes"]] == [
        ("athens", "unreachable", "0.7.0"),
        ("sparta", "outdated", "0.7.0"),
        ("delphi", "outdated", "0.7.0"),
    ]
    assert old.installed == []
    old.upgrade("delphi", "--yes", code=0)
    assert old.installed == ["delphi"]


@pytest.mark.parametrize("fact", ["root", "node", "gitmesh"])
@pytest.mark.system(except_for=["root", "node"])
def test_foreign_machine_or_installation_is_not_touched(old: OldMesh, fact: str) -> None:
    old.facts["athens"][fact] = ["other"]
    (node,) = old.upgrade("athens", "--yes", code=1)["nodes"]
    assert (node["state"], old.installed) == ("blocked", [])


def test_rejected_login_is_not_called_unreachable(old: OldMesh, monkeypatch: pytest.MonkeyPatch) -> None:
    def reject(route, _):
        raise LoginRejectedError("cannot log in", "Permission denied", route.command_line)

    monkeypatch.setattr(Survey, "of", reject)
    (node,) = old.upgrade("athens", "--yes", code=1)["nodes"]
    assert node["state"] == "blocked"


def test_new_failure_stops_before_the_next_node(old: OldMesh) -> None:
    (old.world.root("athens") / "etc/gitmesh/policy.yaml").write_text("registries: [registry.example.org]\n")
    assert old.upgrade("--yes", code=1)["error"]["command"] == "gitmesh status athens"
    assert old.installed == ["athens"]


def test_node_must_report_the_new_version(old: OldMesh, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_documents, "__version__", "0.7.0")
    assert old.upgrade("--yes", code=1)["result"] == "failed"
    assert old.installed == ["athens"]


def test_reminder_precedes_the_question(old: OldMesh) -> None:
    done = gitmesh("upgrade", "--repo", old.world.mesh)
    assert (done.exit_code, old.installed) == (2, [])
    assert "gitmesh status --notify" in done.stdout


def test_refusals_precede_any_installation(old: OldMesh) -> None:
    world = old.world
    old.upgrade("atehns", "--yes", code=2)
    world.edit("mesh.yaml", ["domain"], "example.net")
    old.upgrade("--yes", code=1)
    git(world.mesh, "commit", "-qam", "Not pushed")
    assert old.upgrade("--yes", code=1)["error"]["command"] == "git push"
    world.write("assignments/athens/nothing.yaml", "{}\n")
    world.commit_push()
    assert old.upgrade("--yes", code=3)["error"]["command"] == "gitmesh check"
    world.edit("mesh.yaml", ["gitmesh"], "99.0.0")
    world.commit_push()
    old.upgrade("athens", "--yes", code=3)
    assert old.installed == []


JOB = "module: tidy\njobs: {tidy: {at: daily, host: [id]}}\n"


def test_assign_announces_the_grant_for_an_edited_host_job(world: World) -> None:
    module = "modules/gitmesh-controller/module.yaml"
    for node, is_announced in (("delphi", False), ("athens", True)):
        done = gitmesh("assign", "gitmesh-controller", node, "--repo", world.mesh)
        assert open_mesh(world.mesh).mesh.assignments[f"gitmesh-controller@{node}"].grants == ("host-job",)
        assert ("`host-job`" in done.output) is is_announced
        world.edit(module, ["jobs", "deploy", "host"], ["id"])


def test_rollback_to_an_earlier_format_keeps_the_grant(old: OldMesh) -> None:
    world, path = old.world, "assignments/athens/tidy.yaml"
    world.write("modules/tidy/module.yaml", JOB)
    world.write(path, "uses: []\n")
    world.edit("mesh.yaml", ["gitmesh"], "0.3.0")
    earlier = open_mesh(world.mesh)
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.edit(path, ["grants"], ["host-job"])
    current = open_mesh(world.mesh)
    restored = with_earlier_config(current, earlier, current.mesh.assignments["tidy@athens"])
    assert restored.mesh.assignments["tidy@athens"].grants == ("host-job",)


FLAGS = """\
module: {name}
containers:
  app:
    image: registry.example.org/app:1@sha256:{digest}
    command: [serve, TRUE]
    env: {{DEBUG: False, CACHE: True}}
"""


def commands_and_variables(world: World) -> dict[str, object]:
    declaration = read_declaration(world.joined()["nodes/athens/declaration.json"])
    containers = {
        name: declaration.assignments[f"{name}@athens"].containers["app"] for name in ("own", "theirs")
    }
    return {name: (each.command, each.env) for name, each in containers.items()}


def deploy_capitalised_booleans(world: World) -> None:
    """Deploy a module of the mesh and a vendored one. The override of that one replaces one of its values."""
    source = world.folder / "catalogue"
    (source / "modules/theirs").mkdir(parents=True)
    (source / "modules/theirs/module.yaml").write_text(FLAGS.format(name="theirs", digest="0" * 64))
    commit(source)
    assert (
        gitmesh("catalogue", "vendor", "ours", source.as_uri(), "--yes", "--repo", world.mesh).exit_code == 0
    )
    world.write("modules/theirs/module.override.yaml", "containers: {app: {env: {CACHE: FALSE}}}\n")
    world.write("modules/own/module.yaml", FLAGS.format(name="own", digest="0" * 64))
    for name in ("own", "theirs"):
        world.write(f"assignments/athens/{name}.yaml", "values: {env.TRACE: True}\n")
    world.commit_push()
    assert world.deploy().pushed


def test_booleans_keep_their_deployed_spelling_and_new_ones_arrive_as_typed(old: OldMesh) -> None:
    world = old.world
    deploy_capitalised_booleans(world)
    before, earlier = commands_and_variables(world), open_mesh(world.mesh)
    assert before["own"] == (("serve", "true"), {"DEBUG": "false", "CACHE": "true", "TRACE": "true"})

    done = gitmesh("upgrade", "--yes", "--repo", world.mesh)
    assert done.exit_code == 0, done.output
    assert world.deploy().pushed
    assert commands_and_variables(world) == before

    world.write("modules/own/module.yaml", FLAGS.format(name="own", digest="0" * 64))
    world.write("assignments/athens/own.yaml", "values: {env.TRACE: True}\n")
    world.commit_push()
    assert world.deploy().pushed
    typed = (("serve", "TRUE"), {"DEBUG": "False", "CACHE": "True", "TRACE": "True"})
    assert commands_and_variables(world)["own"] == typed

    current = open_mesh(world.mesh)
    restored = with_earlier_config(current, earlier, current.mesh.assignments["own@athens"])
    for path, blob in current.differing(restored.files).items():
        world.write(path, blob.decode())
    world.commit_push()
    assert world.deploy().pushed
    assert commands_and_variables(world) == before


PRIVATE = """\
module: {name}
requires: {{http: {{host: port, listens: 80}}}}
containers: {{app: {{image: 'registry.example.org/app:1@sha256:{digest}', publish: [http]}}}}
"""


def test_volumes_are_listed(old: OldMesh) -> None:
    module = PRIVATE.format(name="own", digest="0" * 64).replace(
        "requires: {", "requires: {spool: {host: volume}, "
    )
    old.world.write(
        "modules/own/module.yaml", module.replace("publish:", "mounts: {/spool: spool}, publish:")
    )
    old.world.write("assignments/athens/own.yaml", "{}\n")
    old.world.commit_push()
    assert old.world.deploy().pushed
    assert old.upgrade("--dry-run", code=0)["volumes"] == ["own@athens.spool"]


def test_a_server_error_that_a_page_answers_is_declared(
    old: OldMesh, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response_only(int(self.path[1:]))
            self.end_headers()

    def local_pages(declaration):
        for id_, _, _, name, _, https in published_pages(declaration):
            status = 200 if id_ == "fine@athens" else 500 if id_ in ("own@athens", "theirs@athens") else 404
            yield id_, "127.0.0.1", server.server_port, name, f"/{status}", https

    def survey(route, script):
        pages = script[script.index("python3 -c") :]
        output = subprocess.run(["sh", "-c", pages], capture_output=True, text=True, check=True).stdout
        return Survey(route, old.facts[route.host] | parse_facts(output))

    world, source, published_pages = (
        old.world,
        old.world.folder / "catalogue",
        intended_errors._published_pages,
    )
    (source / "modules/theirs").mkdir(parents=True)
    (source / "modules/theirs/module.yaml").write_text(PRIVATE.format(name="theirs", digest="0" * 64))
    commit(source)
    gitmesh("catalogue", "vendor", "ours", source.as_uri(), "--yes", "--repo", world.mesh)
    for name in ("own", "fine"):
        world.write(f"modules/{name}/module.yaml", PRIVATE.format(name=name, digest="0" * 64))
    for name in ("own", "fine", "theirs"):
        world.write(f"assignments/athens/{name}.yaml", "{}\n")
    world.commit_push()
    assert world.deploy().pushed
    monkeypatch.setattr(intended_errors, "_published_pages", local_pages)
    monkeypatch.setattr(Survey, "of", survey)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        assert old.upgrade("--dry-run", code=0)["intended_errors"] == {"own": 500, "theirs": 500}
        assert gitmesh("upgrade", "--yes", "--repo", world.mesh).exit_code == 0
        server.shutdown()
    assert world.deploy().pushed
    specs = read_declaration(world.joined()["nodes/athens/declaration.json"]).assignments
    assert [specs[f"{name}@athens"].front_page.status for name in ("own", "theirs", "fine")] == [
        500,
        500,
        None,
    ]
