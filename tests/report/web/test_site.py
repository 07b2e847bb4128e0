"""The overview's content, its output directory and its server."""

from __future__ import annotations

import posixpath
import re
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.overview.serve import OverviewServer
from gitmesh.app.overview.write import write_site
from gitmesh.assess.causes import Cause
from gitmesh.assess.overview import Overview
from gitmesh.assess.serving import serving_lines
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from gitmesh.report.web.model import MeshSnapshot
from gitmesh.report.web.pages import SiteRenderer
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.host.settled_mesh import copy_of
from tests.report.web.conftest import MARKUP, PASSWORD, snapshot_of
from tests.world import World, encoded_forms, git

pytestmark = pytest.mark.integration
GITEA = "services/gitea@athens.html"


@pytest.fixture(scope="module")
def files(snapshot: MeshSnapshot) -> dict[str, bytes]:
    return SiteRenderer(snapshot).render_all()


def section(page: bytes, id_: str) -> str:
    return page.decode().split(f'<section id="{id_}"')[1].split("</section>")[0]


def get(server: OverviewServer, path: str = "/", host: str = "localhost:1234") -> tuple[int, bytes]:
    connection = HTTPConnection(*server.server_address)
    connection.request("GET", path, headers={"Host": host})
    with connection.getresponse() as response:
        return response.status, response.read()


@pytest.mark.parametrize(
    ("page", "id_", "expected"),
    [
        ("index.html", "problems", ["nodes/sparta.html", "gitmesh doctor", "gitmesh logs gitea@athens"]),
        ("index.html", "services", ['href="https://git.example.org"']),
        (GITEA, "requirements", ["postgres@sparta", "Pinned"]),
        (GITEA, "commands", ["logs gitea --requests", "top gitea", "restart gitea", "rollback gitea"]),
        (GITEA, "history", ["&lt;img id=", "gitmesh rollback gitea --to "]),
        (GITEA, "settings", ["web.name", "git.example.org", "env.GREETING"]),
        (GITEA, "data", ["/var/lib/mesh/gitea/data", "gitea_athens at postgres@sparta"]),
        (GITEA, "backups", ["1a2b3c4d"]),
        ("services/umami@sparta.html", "diagram", ["gitea@athens", "postgres@sparta"]),
        ("services/umami@sparta.html", "problems", ["node-silent"]),
        ("nodes/sparta.html", "affected", ["gitea@athens"]),
        ("deploys/2.html", "plan", ["recreate gitea", "env GREETING"]),
        ("deploys/2.html", "progress", ["degraded<", "failed<"]),
        ("index.html", "nodes", ["degraded<", "failed<", "% of "]),
    ],
)
def test_page_content(files: dict[str, bytes], page: str, id_: str, expected: list[str]) -> None:
    assert [each for each in expected if each not in section(files[page], id_)] == []


def test_a_variable_is_not_a_requirement(files):
    assert "GREETING" not in section(files[GITEA], "requirements")


def test_a_wait_has_commands(snapshot):
    wait = Condition("gitea@athens", Reason.AWAITS_BACKEND, "waits")
    overview = replace(snapshot.overview, causes=[Cause(wait)])
    page = SiteRenderer(replace(snapshot, overview=overview)).render(GITEA)
    assert "gitmesh logs gitea@athens" in section(page, "problems")


@pytest.mark.parametrize("is_repaired", [False, True])
def test_the_page_of_a_failed_deploy_shows_its_cause(snapshot: MeshSnapshot, is_repaired: bool) -> None:
    id_, commit, status = "gitea@athens", snapshot.changes[0].commit, snapshot.overview.status
    entry = next(each for each in snapshot.history if (each.service, each.commit) == (id_, commit))
    outcome = ConfigOutcome(entry.approval, entry.approval, ConfigResult.FAILED, 1, Reason.ROLLED_BACK)
    node = replace(
        next(each for each in status.nodes if each.node == "athens"),
        assignments={id_: "rolled-back"},
        conditions=[Condition(id_, Reason.ROLLED_BACK, "was rolled back", Severity.FAILED)],
        outcomes={id_: [outcome]},
        serving=[id_],
    )
    overview = Overview.of(replace(status, nodes=[node]))
    history = [replace(entry, until=entry.approval + 1 if is_repaired else None)]
    site = SiteRenderer(replace(snapshot, overview=overview, history=history))
    page, (serving,) = site.render("deploys/2.html"), serving_lines(overview.status)

    assert "failed<" in page.decode().partition("</h1>")[0] and "rolled-back" in section(page, "failures")
    assert (serving in section(page, "failures")) != is_repaired
    assert (serving.encode() in site.render("index.html")) != is_repaired
    assert (b"gitmesh explain rolled-back" in page) != is_repaired


def test_renewal_shares_the_page_of_its_commit(snapshot: MeshSnapshot) -> None:
    current, first = snapshot.changes
    assert (current.first, current.last, current.base) == (2, 3, first.commit)
    assert [each.subject for each in current.commits] == [MARKUP]
    assert list(current.approvers.values()) == ["the controller"]
    assert current.plan.changed == {"gitea@athens"} < first.plan.changed


@pytest.mark.system
def test_deploy_page_shows_the_stages_of_a_stopped_rollout(world: World) -> None:
    world.edit("nodes/athens.yaml", ["labels"], ["canary"])
    world.edit("nodes/sparta.yaml", ["public"], "sparta.example.org")
    world.edit("mesh.yaml", ["rollout"], {"first": "canary", "healthy": "10m"})
    world.write("assignments/sparta/gitea.yaml", "values: {web.name: code.example.org}\n")
    for value in ("1", "2"):
        world.edit("modules/gitea/module.yaml", ["containers", "gitea", "env", "LEVEL"], value)
        world.commit_push()
        assert not world.deploy().refusals
    world.pass_time(3600)
    stages = section(SiteRenderer(snapshot_of(world)).render("deploys/3.html"), "rollout-gitea")
    assert re.search("canary.*failed<.*athens.*pending<.*sparta", stages, re.DOTALL)


def test_links_are_relative_and_resolve(files: dict[str, bytes]) -> None:
    links = {
        posixpath.normpath(posixpath.join(posixpath.dirname(name), link))
        for name, content in files.items()
        for link in re.findall(r'(?:href|src)="(?!https://)([^"#]+)', content.decode())
    }
    assert links == files.keys()


def test_pages_contain_no_secret(troubled: World, files: dict[str, bytes]) -> None:
    delivered = troubled.folder.glob("nodes/*/run/gitmesh/secrets/**/*")
    secrets = {each.read_text().strip() for each in delivered if each.is_file()} - {""}
    assert len(secrets) > 5
    site = b"".join(files.values())
    assert not any(form in site for each in (*secrets, PASSWORD) for form in encoded_forms(each))


@pytest.mark.parametrize("opts_in", [False, True])
def test_free_text_needs_the_opt_in_and_is_still_masked(snapshot, opts_in):
    resolution, key = snapshot.resolution, ("gitea@athens", "env.GREETING")
    greeting = replace(resolution.bindings[key], fields={"value": "https://ada:sunshine@hello.example.org"})
    mesh = replace(resolution.mesh, overview_free_text=opts_in)
    resolution = replace(resolution, mesh=mesh, bindings={**resolution.bindings, key: greeting})
    settings = section(SiteRenderer(replace(snapshot, resolution=resolution)).render(GITEA), "settings")
    assert ("hello.example.org" in settings) == opts_in and "sunshine" not in settings


def test_rebuild_removes_only_generated_pages(files: dict[str, bytes], tmp_path: Path) -> None:
    write_site(tmp_path, files)
    foreign = {".htaccess": b"mine", "nodes/notes.html": b"mine", "services/copy.html": files[GITEA]}
    for name, content in foreign.items():
        (tmp_path / name).write_bytes(content)
    fewer = {name: content for name, content in files.items() if name != GITEA}
    assert write_site(tmp_path, fewer) == [GITEA]
    found = {str(each.relative_to(tmp_path)): each.read_bytes() for each in tmp_path.rglob("*.*")}
    assert found == fewer | foreign


def test_foreign_page_is_not_overwritten(files: dict[str, bytes], tmp_path: Path) -> None:
    (tmp_path / "index.html").write_text("mine")
    with pytest.raises(CommandError):
        write_site(tmp_path, files)
    assert [each.read_text() for each in tmp_path.iterdir()] == ["mine"]


@pytest.mark.parametrize("folder", [".", "nodes", "modules/site"])
def test_pages_are_not_mixed_with_mesh_files(files: dict[str, bytes], tmp_path: Path, folder: str) -> None:
    (tmp_path / "mesh.yaml").touch()
    with pytest.raises(CommandError):
        write_site(tmp_path / folder, files)
    assert [each.name for each in tmp_path.iterdir()] == ["mesh.yaml"]
    write_site(tmp_path / "public", files)


def test_command_survives_a_rewritten_main(world: World, tmp_path: Path) -> None:
    git(world.mesh, "commit", "--amend", "-m", "rewritten")
    git(world.mesh, "push", "--force", "origin", "main")
    world.write("nodes/thebes.yaml", "address: 127.0.0.14\n")
    done = gitmesh("overview", tmp_path / "site", "--repo", world.mesh, "--format", "json")
    assert validated_json("overview", done)["url"] == (tmp_path / "site/index.html").as_uri()
    assert "postgres@sparta" in section((tmp_path / "site" / GITEA).read_bytes(), "diagram")
    assert gitmesh("overview", "--repo", world.mesh).exit_code == 2


def test_server_answers_only_for_its_pages_on_loopback(server: OverviewServer) -> None:
    assert server.server_address[0] == "127.0.0.1"
    assert get(server, "/services/gitea%40athens.html?a")[0] == 200
    assert {get(server, each)[0] for each in ("/base.html", "/../mesh.yaml", "/nodes/")} == {404}
    assert {get(server, host=each)[0] for each in ("", "example.org", "localhost.example.org")} == {421}
    with pytest.raises(CommandError):
        OverviewServer(server.server_address[1], server.site.snapshot, None, 1)


def test_failed_refresh_is_shown_until_the_next_success(
    server: OverviewServer, troubled: World, tmp_path: Path
) -> None:
    world = copy_of(troubled, tmp_path / "world")
    world.bare.rename(tmp_path / "away")
    server.refresh(partial(snapshot_of, world))
    assert b'id="refresh-failed"' in get(server, f"/{GITEA}")[1]
    (tmp_path / "away").rename(world.bare)
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    world.commit_push()
    world.deploy()
    server.folder = tmp_path / "site"
    server.refresh(partial(snapshot_of, world))
    assert b'id="refresh-failed"' not in get(server)[1]
    assert "code.example.org" in section((server.folder / "deploys/4.html").read_bytes(), "plan")


def test_list_shows_a_crash_and_the_newest_backup(troubled: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.time", lambda: troubled.now + 600)
    listed = validated_json("list", gitmesh("list", "--repo", troubled.mesh, "--format=json"))["services"]
    assert {each["id"]: each["last-backup"] for each in listed if each["last-backup"]} == {
        "gitea@athens": troubled.now
    }
    assert "10 min" in gitmesh("list", "gitea", "--state=failed", "--repo", troubled.mesh).stdout
