"""Publish the guide's catalogue, and use it in meshes that have definitions of their own."""

from __future__ import annotations

import json
import re

import pytest
from click.testing import CliRunner

from gitmesh.app.edits.catalogues import lint_folder, prepare_update
from gitmesh.app.publish.titles import describe_edits
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.catalogue.bundled import release_files
from gitmesh.catalogue.lint import lint
from gitmesh.cli.main import cli
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.repo.yaml.document import read
from gitmesh.report.plans.plan_markdown import as_markdown
from tests.catalogue.vendoring import SCHEMA, change, refused, run, vendor, vendored_files
from tests.cli.small_mesh import FILES, commit, git, write_mesh
from tests.real import PROJECT

pytestmark = pytest.mark.integration

_GUIDE = (PROJECT / "docs/how-to/catalogues.md").read_text().replace("sha256:…", f"sha256:{'0' * 64}")
SHOP = dict(re.findall(r"```yaml\n# (contracts/\S+|modules/\S+/module\.yaml)\n(.*?)```", _GUIDE, re.DOTALL))
SEARCH = SHOP["contracts/search.yaml"]
RESPELT = """\
# mine
fields:
  port: {type: integer, description: Its port.}
  host: {format: hostname, type: string}
contract: search
about: Ours.
"""
WIDER = f"{SEARCH}  url: {{type: string, derived: 'http://{{host}}'}}\n"
OWN_CONSUMER = {
    "modules/blog/module.yaml": SHOP["modules/wiki/module.yaml"].replace("wiki", "blog"),
    "assignments/athens/blog.yaml": "values: {web.name: blog.example.org}\n",
    "assignments/sparta/finder.yaml": "",
}


@pytest.fixture
def shop(tmp_path):
    commit(folder := write_mesh(tmp_path / "shop", SHOP))
    git(folder, "tag", "-am", "First", "v1")
    return folder


def new_mesh(folder):
    return write_mesh(folder, FILES)


@pytest.fixture
def mesh(tmp_path):
    return new_mesh(tmp_path / "mesh")


def gitmesh(*arguments):
    done = CliRunner().invoke(cli, list(map(str, arguments)))
    assert done.exit_code == 0, done.output


def pin(mesh):
    return read("catalogue.yaml", (mesh / "catalogue.yaml").read_bytes())[0]["shop"]


def resolved(mesh):
    resolution, refusals = open_mesh(mesh).resolve()
    assert not refusals
    return resolution


def risks(before, mesh):
    return [(each.kind.value, each.subject, each.detail) for each in plan_mesh(before, resolved(mesh)).risks]


def test_guide_publishes_a_catalogue_for_two_meshes(shop, mesh, tmp_path):
    gitmesh("catalogue", "lint", shop)
    vendor(mesh, f"{shop}@v1")
    second = write_mesh(new_mesh(tmp_path / "second"), {"contracts/search.yaml": RESPELT})
    vendor(second, f"{shop}@v1", "--only", "wiki", "--only", "finder")
    for each in (mesh, second):
        gitmesh("assign", "finder", "sparta", "--repo", each)
        gitmesh("assign", "wiki", "athens", "--set", "web.name=wiki.example.org", "--repo", each)
        assert resolved(each).bindings["wiki@athens", "index"].by == "finder@sparta"
    assert resolved(second).mesh.contracts["search"].at.file == "contracts/search.yaml"


def test_plan_shows_edited_definitions_as_written(shop, mesh):
    vendor(mesh, f"{shop}@v1")
    before = resolved(mesh)
    finder = SHOP["modules/finder/module.yaml"].replace("'${api:host}'", "'api.${api:host}'")
    change(shop, contracts__search=WIDER, modules__finder__module=finder)
    run(mesh, "update", "shop", "--yes")
    assert {each.key: each.new for each in plan_mesh(before, resolved(mesh)).differences}.items() >= {
        "provides.search.serves.host": "api.${api:host}",
        "fields.url.derived": "http://{host}",
        "fields.url.type": "string",
    }.items()


def test_update_to_the_pinned_version_names_its_commit_once(shop, mesh):
    vendor(mesh, f"{shop}@v1")
    output = run(mesh, "update", "shop", "--commit", "v1", "--only", "finder", "--yes").output
    assert f"v1 ({pin(mesh)['commit'][:12]})" in output


def test_mesh_gets_its_own_copy_of_a_bundled_contract(shop, mesh):
    change(shop, modules__mailer__module="module: mailer\nrequires: {mail: {module: smtp, optional: true}}\n")
    vendor(mesh, shop)
    assert not refused(mesh)
    (mesh / "contracts/smtp.yaml").unlink()
    (refusal,) = open_mesh(mesh).resolve()[1]
    assert CliRunner().invoke(cli, ["catalogue", "lint", str(mesh)]).exit_code == 3
    run(mesh, *refusal.answers[0].command.split()[2:], "--yes")
    assert not refused(mesh)


def test_only_equal_definitions_count_as_one(shop, mesh):
    vendor(mesh, shop)
    run(mesh, "vendor", "twin", str(shop), "--yes")
    assert not refused(mesh)
    write_mesh(mesh, {"contracts/search.yaml": WIDER})
    refusals = open_mesh(mesh).resolve()[1]
    assert {each.code for each in refusals} == {Code.DEFINED_TWICE}
    assert all(fix.command.startswith("gitmesh ") for each in refusals for fix in each.answers)
    write_mesh(mesh, {"contracts/search.yaml": SEARCH, "modules/wiki/notes.txt": "mine"})
    write_mesh(mesh, {"modules/wiki/module.yaml": SHOP["modules/wiki/module.yaml"]})
    assert {each.subject for each in open_mesh(mesh).resolve()[1]} == {"module wiki"}


def test_selection_survives_updates(shop, mesh):
    assert "`wiki`" in vendor(mesh, shop, "--only", "wiky", code=2).output
    vendor(mesh, shop, "--only", "wiki")
    (shop / "modules/finder/link").symlink_to("module.yaml")
    change(shop, modules__postgres__module="module: postgres\n", seats="mesh-other: unknown\n")
    run(mesh, "update", "--yes")
    assert set(vendored_files(mesh)) == {"contracts/search.yaml", "modules/wiki/module.yaml"}
    assert pin(mesh)["only"] == ["wiki"] and not refused(mesh)
    write_mesh(mesh, {"catalogue.yaml": (mesh / "catalogue.yaml").read_text().replace("[wiki]", "[finder]")})
    assert refused(mesh) == ["catalogue-changed"]


def test_selection_cannot_drop_an_assigned_module(shop, mesh):
    vendor(mesh, f"{shop}@v1")
    gitmesh("assign", "finder", "sparta", "--repo", mesh)
    files = vendored_files(mesh)
    output = run(mesh, "update", "--only", "wiki", "--yes", code=3).output
    assert "finder@sparta" in output and vendored_files(mesh) == files and "only" not in pin(mesh)
    run(mesh, *output.partition("gitmesh catalogue ")[2].split(), "--yes")
    assert pin(mesh)["only"] == ["finder", "wiki"] and not refused(mesh)

    write_mesh(mesh, {"modules/finder/module.yaml": SHOP["modules/finder/module.yaml"]})
    run(mesh, "update", "--only", "wiki", "--yes")  # the mesh's own copy takes over
    assert not refused(mesh)


def test_update_leaves_out_new_modules_that_would_block_the_mesh(shop, mesh):
    vendor(mesh, shop)
    odd = "module: odd\nrequires: {it: {module: unknown}}\n"
    change(shop, modules__postgres__module="module: postgres\n", modules__odd__module=odd)
    run(mesh, "update", "--yes")
    assert pin(mesh)["only"] == ["finder", "wiki"] and not refused(mesh)
    run(mesh, "update", "--only", "*", "--yes")
    assert "only" not in pin(mesh) and set(refused(mesh)) == {"defined-twice", "contract-unknown"}


def test_reviewers_see_tags_and_a_moved_tag(shop, mesh):
    vendor(mesh, f"{shop}@v1")
    commit(mesh)
    before = resolved(mesh)
    change(shop, contracts__search=WIDER)
    git(shop, "tag", "v3")
    SCHEMA.validate(json.loads(run(mesh, "update", "--yes", "--format", "json").stdout))
    assert "`v1` → `v3`" in as_markdown(plan_mesh(before, resolved(mesh)), "").partition("<details>")[0]
    assert "v1 → v3" in describe_edits(mesh, git(mesh, "diff", "--name-only").split())
    assert not risks(before, mesh)
    assert prepare_update(open_mesh(mesh), "shop", "v1", pinned=False).title.endswith("(v3 → v1)")

    before, pinned = resolved(mesh), pin(mesh)
    moved = change(shop, contracts__search=SEARCH)
    git(shop, "tag", "-f", "v3")
    assert moved[:12] in run(mesh, "update", "--pinned", "--yes").stderr and pin(mesh) == pinned
    run(mesh, "update", "--commit", "v3", "--yes")
    assert risks(before, mesh) == [("tag-moved", "shop", "v3")]


def test_plan_says_when_a_catalogue_takes_over_or_changes_a_contract(shop, mesh):
    vendor(write_mesh(mesh, {**OWN_CONSUMER, "contracts/search.yaml": SEARCH}), shop)
    before = resolved(mesh)
    (mesh / "contracts/search.yaml").unlink()
    assert risks(before, mesh) == [("contract-handed-over", "search", "shop")]
    before = resolved(mesh)
    change(shop, contracts__search=WIDER)
    run(mesh, "update", "--yes")
    assert ("contract-from-catalogue", "search", "blog@athens") in risks(before, mesh)


@pytest.mark.parametrize(("release", "expected"), [("0.5.0", 1), ("0.6.0", 0)])
def test_lint_reports_the_host_path_of_the_earlier_alerts_module(release, expected):
    wanted = ("contracts/", "modules/alerts/")
    found = lint({path: blob for path, blob in release_files(release).items() if path.startswith(wanted)})
    assert [each.code for each in found.warnings] == [Code.HOST_PATH_EXPOSED] * expected
    assert not found.refusals


@pytest.mark.parametrize("twin", ["aaa", "zzz"])
def test_contract_is_handed_over_only_when_a_definition_goes(shop, mesh, twin):
    vendor(mesh, shop)
    before = resolved(mesh)
    run(mesh, "vendor", twin, str(shop), "--yes")
    assert not risks(before, mesh)
    before = resolved(mesh)
    run(mesh, "remove", "shop")
    assert risks(before, mesh) == [("contract-handed-over", "search", twin)]


def test_lint_warns_of_definitions_that_differ_from_bundled_ones(shop):
    change(
        shop,
        contracts__route=release_files()["contracts/route.yaml"].decode(),
        contracts__smtp=SEARCH.replace("search", "smtp"),
        modules__postgres__module="module: postgres\n",
    )
    found = lint_folder(shop, staged=False)[0]
    clashes = {each.subject for each in found.warnings if each.code is Code.DEFINED_TWICE}
    assert clashes == {"contract smtp", "module postgres"} and not found.refusals


def test_selection_names_the_provider_that_it_leaves_out(shop, mesh):
    assert "--only finder" in vendor(mesh, shop, "--only", "wiki").stderr
    assert "--only" not in run(mesh, "update", "--only", "wiki,finder", "--yes").stderr
