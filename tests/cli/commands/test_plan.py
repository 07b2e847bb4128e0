"""`gitmesh plan` in its three output formats.

Expected output is in `tests/cli/plan`. Set GITMESH_BLESS=1 to regenerate it, then review the diff.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
from collections.abc import Mapping
from pathlib import Path

import jsonschema
import pytest
from click.testing import CliRunner, Result

from gitmesh.app.errors import CommandError
from gitmesh.assets import asset
from gitmesh.cli.completers import revisions
from gitmesh.cli.main import cli
from gitmesh.cli.output.progress import progress_line
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.core.plan.node_plan import AssignmentPlan
from gitmesh.core.plan.shared_files import AffectedAssignment, SharedChange, shared_changes
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.catalogues import digest
from gitmesh.repo.load.commit import load
from gitmesh.report.plans.plan import as_json, as_text, as_tree
from gitmesh.report.plans.plan_markdown import as_markdown
from tests.cli.small_mesh import FILES, commit, git, write_mesh
from tests.core.plan.test_mesh_plan import GONE, INITIAL, PLACE, planned, resolved
from tests.real import PROJECT
from tests.template import TEMPLATE

GITEA = "modules/gitea/module.yaml"
GOLDEN = PROJECT / "tests/cli/plan"
SUFFIXES = {"text": "txt", "json": "json", "markdown": "md"}
PINNED = "pins: {web: caddy@delphi}\nvalues: {web.name: git.example.org}\n"


def plan(folder: Path, *options: str) -> Result:
    return CliRunner().invoke(cli, ["plan", "--repo", str(folder), *(options or ("HEAD",))])


def plan_json(folder: Path, *options: str) -> dict[str, object]:
    """Return the plan as JSON, validated against its schema."""
    value = json.loads(plan(folder, *(options or ("HEAD",)), "--format", "json").output)
    schema = json.loads((asset("schemas") / "plan.json").read_text())
    jsonschema.Draft202012Validator(schema).validate(value)
    assert isinstance(value, dict)
    return value


def changed_values(folder: Path) -> dict[str, tuple[str, str]]:
    return {each["key"]: (each.get("old"), each.get("new")) for each in plan_json(folder)["differences"]}


def risk_kinds(folder: Path) -> list[str]:
    return [each["kind"] for each in plan_json(folder)["risks"]]


def affected_by_file(folder: Path) -> dict[str, list[str]]:
    """Return the affected assignments and reasons for each changed file."""
    causes = plan_json(folder)["causes"]
    assert isinstance(causes, list)
    return {each["file"]: [f"{one['assignment']} {one['why']}" for one in each["touches"]] for each in causes}


@pytest.fixture
def mesh(tmp_path: Path) -> Path:
    commit(write_mesh(tmp_path))
    return tmp_path


@pytest.fixture
def two(mesh: Path) -> Path:
    """Return the mesh with a second Gitea on sparta."""
    write_mesh(mesh, assignments__sparta__gitea="values: {web.name: two.example.org}\n")
    commit(mesh)
    return mesh


# --- Golden files -------------------------------------------------------------------------------------

SCENARIOS: Mapping[str, Mapping[str, str | None]] = {
    "a-new-consumer-on-a-new-node": {
        "nodes/thebes.yaml": "address: 10.7.0.14\n",
        "assignments/thebes/gitea.yaml": "values: {web.name: two.example.org}\n",
    },
    "a-rotation-and-a-new-image": {
        "rotations.yaml": "gitea@athens.database: 2\n",
        GITEA: FILES[GITEA].replace("1.24.6", "1.24.7"),
    },
    "an-assignment-leaves": {
        "assignments/athens/gitea.yaml": None,
        "mesh.yaml": FILES["mesh.yaml"] + "allow: {drop: [athens]}\n",
    },
    "a-default-written-out": {
        "assignments/athens/gitea.yaml": "# moved\nvalues: {workers: 2, web.name: git.example.org}\n"
    },
}


def change(folder: Path, files: Mapping[str, str | None]) -> None:
    write_mesh(folder, {path: text for path, text in files.items() if text is not None})
    for path, text in files.items():
        if text is None:
            (folder / path).unlink()


@pytest.mark.rule("G2")
@pytest.mark.parametrize("form", SUFFIXES)
@pytest.mark.parametrize("story", SCENARIOS)
def test_output_matches_golden_file(mesh: Path, story: str, form: str) -> None:
    change(mesh, SCENARIOS[story])
    done = plan(mesh, "HEAD", "--format", form)
    assert done.exit_code == 0
    output = done.output.replace(git(mesh, "rev-parse", "HEAD"), "c" * 40)
    if form == "json":
        output = json.dumps(json.loads(output), indent=1, ensure_ascii=False) + "\n"
        assert plan_json(mesh)
    golden = GOLDEN / f"{story}.{SUFFIXES[form]}"
    if os.environ.get("GITMESH_BLESS") == "1":
        golden.parent.mkdir(exist_ok=True)
        golden.write_text(output)
    assert output == golden.read_text()


@pytest.mark.rule("G2")
def test_terminal_output_is_a_tree(mesh: Path) -> None:
    planned = MeshPlan({"athens": (AssignmentPlan("a@athens", "changed", (Step(Verb.START, "[red]x"),)),)})
    tree = as_tree(planned, "empty", 80)
    assert "└── " in tree and "start [red]x" in tree and "\x1b[" in tree
    assert "\x1b" not in as_text(planned, "empty")


# --- Edits without effect -----------------------------------------------------------------------------

DEFAULTS = {
    "a value": ("assignments/athens/gitea.yaml", "values: {workers: 2, web.name: git.example.org}\n"),
    "a value of the mesh": ("values/gitea.yaml", "mesh: {title: Git}\n"),
    "another order and a comment": (
        "assignments/athens/gitea.yaml", "# a comment\nvalues: {web.name: git.example.org}\nuses: []\n"
    ),
    "a node's root": ("nodes/athens.yaml", "root: /var/lib/mesh\naddress: 10.7.0.11\nstate: active\n"),
    "a node's ports": ("nodes/athens.yaml", "address: 10.7.0.11\nports: {from: 31000, to: 31999}\n"),
    "the mesh's": ("mesh.yaml", FILES["mesh.yaml"] + "timezone: UTC\ndeploy: {branch: deploy, keep: 20}\n"),
    "an option": (GITEA, FILES[GITEA].replace("takes: never", "takes: never, optional: false")),
    "an environment in another order": (
        GITEA,
        FILES[GITEA].replace("      DB: '${database:database}'\n", "")
        .replace("    publish: [http]\n", "      DB: '${database:database}'\n    publish: [http]\n"),
    ),
    "a port's reach": (GITEA, FILES[GITEA].replace("listens: 3000", "listens: 3000, reach: mesh")),
    "a port's protocol": (GITEA, FILES[GITEA].replace("listens: 3000", "listens: 3000, protocol: tcp")),
    "an ask": (GITEA, FILES[GITEA].replace("takes: never", "takes: never, lines: one")),
    "how a secret is taken": (GITEA, FILES[GITEA].replace("database}", "database, takes: start}", 1)),
}  # fmt: skip


@pytest.mark.rule("G2")
@pytest.mark.parametrize("default", DEFAULTS)
def test_a_default_written_out_changes_nothing(mesh: Path, default: str) -> None:
    path, text = DEFAULTS[default]
    write_mesh(mesh, {path: text})
    done = plan(mesh, "HEAD", "--verbose")
    assert done.exit_code == 0, done.output
    assert done.output.startswith("nothing changes\n") or "affects" in done.output
    assert plan_json(mesh)["nodes"] == {}


def test_reordering_module_keys_changes_nothing(mesh: Path) -> None:
    write_mesh(mesh, dict([DEFAULTS["an environment in another order"]]))
    assert plan(mesh).output.startswith("nothing changes\n")


# --- Causes -------------------------------------------------------------------------------------------


@pytest.mark.rule("G4")
def test_a_changed_module_lists_each_assignment_of_it(two: Path) -> None:
    (two / GITEA).write_text(FILES[GITEA].replace("1.24.6", "1.24.7"))
    own = "uses this module"
    assert affected_by_file(two) == {GITEA: [f"gitea@athens {own}", f"gitea@sparta {own}"]}
    nodes = plan_json(two)["nodes"]
    assert isinstance(nodes, dict) and nodes.keys() == {"athens", "sparta"}
    assert nodes["athens"][0]["steps"][-1] == {"do": "recreate", "subject": "gitea", "why": ["image"]}


@pytest.mark.rule("G4")
def test_a_changed_provider_lists_its_consumers(two: Path) -> None:
    postgres = "modules/postgres/module.yaml"
    write_mesh(two, {postgres: FILES[postgres].replace("'${sql:host}'", "db.example.org")})
    assert affected_by_file(two)[postgres] == [
        "gitea@athens gets its database from postgres@sparta",
        "gitea@sparta gets its database from postgres@sparta",
        "postgres@sparta uses this module",
    ]


@pytest.mark.rule("G4")
def test_changed_contract_lists_consumers_and_providers(two: Path) -> None:
    contract = "contracts/postgres-database.yaml"
    write_mesh(two, {contract: FILES[contract].replace("minLength: 24", "minLength: 32")})
    assert affected_by_file(two) == {
        contract: [
            "gitea@athens requires it as database",
            "gitea@sparta requires it as database",
            "postgres@sparta provides it",
        ]
    }


@pytest.mark.rule("G4")
@pytest.mark.rule("G17")
def test_changed_shared_value_lists_assignments(two: Path) -> None:
    write_mesh(two, values__gitea="mesh: {title: Ours}\n")
    own = "uses this module"
    assert affected_by_file(two) == {"values/gitea.yaml": [f"gitea@athens {own}", f"gitea@sparta {own}"]}
    write_mesh(two, values__gitea="labels: {linux: {title: Ours}}\n")
    assert affected_by_file(two) == {"values/gitea.yaml": ["gitea@sparta its node has the label linux"]}


RELAYED = (
    FILES[GITEA]
    .replace("source: operator, optional: true}", "source: operator}")
    .replace("KEY_FILE:", "RELAY_FILE: {file: '${relay:value}'}\n      KEY_FILE:")
)
HANDED = "id: ENC[a]\nvalue: ENC[{value}]\nsops: {{mac: 'ENC[c]'}}\n"


@pytest.mark.rule("G4")
@pytest.mark.rule("G2")
@pytest.mark.rule("C10")
@pytest.mark.parametrize("form", SUFFIXES)
def test_what_is_handed_over_anew_lists_who_reads_it_and_no_digest(two: Path, form: str) -> None:
    relay = "pins: {}\nvalues: {web.name: %s, relay: mail}\n"
    write_mesh(two, {
        GITEA: RELAYED, "handed/mail.yaml": HANDED.format(value="old"),
        "assignments/athens/gitea.yaml": relay % "git.example.org",
        "assignments/sparta/gitea.yaml": relay % "two.example.org",
    })  # fmt: skip
    commit(two)
    (two / "handed/mail.yaml").write_text(HANDED.format(value="GMCANARYnew"))
    assert affected_by_file(two) == {
        "handed/mail.yaml": ["gitea@athens reads it as relay", "gitea@sparta reads it as relay"]
    }
    output = plan(two, "HEAD", "--verbose", "--format", form).output
    assert "take-secret" in output and "new value supplied" in output and "gitea@sparta gitea" in output
    digests = [
        hashlib.sha256(HANDED.format(value=each).encode()).hexdigest() for each in ("old", "GMCANARYnew")
    ]
    assert not any(each in output for each in ("GMCANARY", digests[0][:12], digests[1][:12]))


@pytest.mark.rule("G4")
@pytest.mark.rule("G15")
def test_catalogue_update_lists_affected_assignments() -> None:
    files = {path: text.encode() for path, text in FILES.items() if path != GITEA}
    path = f"catalogue/shipped/{GITEA}"
    sides = []
    for image in ("1.24.6", "1.24.7"):
        module = FILES[GITEA].replace("1.24.6", image).encode()
        sha256 = digest({GITEA: module})
        pin = f"shipped: {{from: 'https://git.example.org/c.git', commit: {'c' * 40}, sha256: '{sha256}'}}\n"
        mesh, refused = load({**files, path: module, "catalogue.yaml": pin.encode()})
        assert not refused
        sides.append(resolve(mesh, EMPTY))
    touch = (AffectedAssignment("gitea@athens", "uses this module"),)
    assert shared_changes(*sides) == (
        SharedChange("catalogue.yaml shipped", touch),
        SharedChange(path, touch),
    )


@pytest.mark.rule("G4")
def test_changed_spread_lists_assignments(mesh: Path) -> None:
    write_mesh(mesh, spreads__edge="module: caddy\nlabel: linux\n")
    assert affected_by_file(mesh)["spreads/edge.yaml"] == ["caddy@sparta is assigned by this spread"]


@pytest.mark.rule("G4")
def test_mesh_yaml_changes_are_listed_by_key(two: Path) -> None:
    write_mesh(two, mesh=FILES["mesh.yaml"] + "choose: {postgres-database: postgres@sparta}\n"
         "registries: {docker.io: {mirror: mirror.example.org}}\nseats: {the-forge: route}\n")  # fmt: skip
    found = affected_by_file(two)
    assert found["mesh.yaml choose.postgres-database"] == [
        "gitea@athens requires it as database",
        "gitea@sparta requires it as database",
    ]
    assert found["mesh.yaml registries.docker.io"] == [
        f"{each} pulls images from it"
        for each in ("caddy@delphi", "gitea@athens", "gitea@sparta", "postgres@sparta")
    ]
    assert found["mesh.yaml seats.the-forge"] == []


@pytest.mark.rule("G4")
def test_changed_mesh_fact_lists_readers(mesh: Path) -> None:
    asks = FILES[GITEA].replace("  workers:", "  facts: {mesh: facts}\n  workers:")
    asks = asks.replace("      WORKERS:", "      ZONE: '${facts:timezone}'\n      WORKERS:")
    write_mesh(mesh, {GITEA: asks})
    commit(mesh)
    write_mesh(mesh, {"mesh.yaml": FILES["mesh.yaml"] + "timezone: Europe/Athens\n"})
    assert affected_by_file(mesh) == {"mesh.yaml timezone": ["gitea@athens reads it in facts"]}


# --- base and head -------------------------------------------------------------------------------------


def test_base_is_origins_main_before_the_first_deploy(mesh: Path) -> None:
    git(mesh, "update-ref", "refs/remotes/origin/main", "HEAD")
    (mesh / GITEA).write_text(FILES[GITEA].replace("1.24.6", "1.24.7"))
    second = commit(mesh)
    assert plan_json(mesh, "--head", "HEAD")["head"] == second
    assert plan_json(mesh, "--head", "HEAD")["base"] != second
    git(mesh, "update-ref", "refs/remotes/origin/main", "HEAD")
    assert plan(mesh, "--head", "HEAD").output.startswith("nothing changes")


def test_a_mesh_that_was_never_pushed_is_planned_over_its_last_commit(mesh: Path) -> None:
    assert plan_json(mesh, "--format", "json")["base"] == git(mesh, "rev-parse", "HEAD")


def test_missing_base_suggests_fetch(mesh: Path) -> None:
    git(mesh, "update-ref", "refs/remotes/origin/topic", "HEAD")
    done = CliRunner().invoke(cli, ["plan", "--repo", str(mesh), "--format", "json"])
    assert done.exit_code == 1
    value = json.loads(done.output)
    assert value["result"] == "failed" and value["error"]["command"] == f"git -C {mesh} fetch"
    assert plan_json(mesh, "--format", "json")["side"] is None


def test_base_and_head_are_given_once(mesh: Path) -> None:
    done = plan(mesh, "HEAD", "--base", "HEAD")
    assert done.exit_code == 2 and isinstance(done.exception, SystemExit | CommandError)


def test_a_side_that_does_not_resolve_is_named(mesh: Path) -> None:
    (mesh / "assignments/athens/gitea.yaml").write_text("")
    done = plan(mesh)
    assert done.exit_code == 3 and "refused[value-missing]" in done.output
    assert refused_plan_json(mesh, "HEAD")["side"] == "head"
    commit(mesh)
    assert refused_plan_json(mesh, "HEAD", "HEAD~1")["side"] == "base"
    assert plan(mesh, "--format", "markdown", "HEAD").output.startswith("**gitmesh:**")


def test_deployed_base_is_used_even_if_now_invalid(mesh: Path, monkeypatch) -> None:
    (mesh / GITEA).write_text(FILES[GITEA].replace("    publish:", "    privileged: true\n    publish:"))
    ungranted = commit(mesh)
    write_mesh(
        mesh, {}, assignments__athens__gitea=FILES["assignments/athens/gitea.yaml"] + "grants: [privileged]\n"
    )
    assert refused_plan_json(mesh, ungranted)["side"] == "base"
    monkeypatch.setattr("gitmesh.app.checks.plan.approved_commit", lambda *_: ungranted)
    assert plan_json(mesh, "--format", "json")["base"] == ungranted


def refused_plan_json(folder: Path, *options: str) -> dict[str, object]:
    done = CliRunner().invoke(cli, ["plan", "--repo", str(folder), *options, "--format", "json"])
    assert done.exit_code == 3
    value = json.loads(done.stdout)
    schema = json.loads((asset("schemas") / "plan.json").read_text())
    jsonschema.Draft202012Validator(schema).validate(value)
    assert isinstance(value, dict)
    return value


def test_revisions_are_completed(mesh: Path) -> None:
    git(mesh, "tag", "v1")
    ctx = cli.make_context("gitmesh", ["plan"], resilient_parsing=True)
    ctx.params["repo"] = str(mesh)
    assert revisions(ctx, ctx.command.params[0], "") == ["HEAD", "main", "v1"]
    assert revisions(ctx, ctx.command.params[0], "m") == ["main"]


@pytest.mark.rule("G2")
def test_ports_allocated_in_base_are_not_reused(mesh: Path) -> None:
    """Nothing was deployed, and both are given their ports by this plan."""
    other = FILES["modules/caddy/module.yaml"].replace("caddy", "aa").replace("seats: [mesh-edge]\n", "")
    write_mesh(
        mesh,
        {"modules/aa/module.yaml": other.replace("number: 443, listens: 443, reach: public", "listens: 80")},
    )
    write_mesh(mesh, {"mesh.yaml": FILES["mesh.yaml"] + "choose: {route: caddy@delphi}\n"})
    commit(mesh)
    write_mesh(mesh, {"assignments/athens/aa.yaml": "", "assignments/athens/gitea.yaml": PINNED})
    output = plan(mesh, "HEAD", "--verbose").output
    assert "port 31001 of aa@athens.https" in output and "move-port" not in output


@pytest.mark.rule("G2")
def test_shows_old_and_new_values_and_images(mesh: Path) -> None:
    values = "values: {web.name: code.example.org, workers: 4}\n"
    write_mesh(mesh, {GITEA: FILES[GITEA].replace("1.24.6", "2.0.1")}, assignments__athens__gitea=values)
    images = [f"docker.io/gitea/gitea:{tag}" for tag in ("1.24.6", "2.0.1")]
    released = [
        (each["subject"], each["old"], each["new"], each["major"]) for each in plan_json(mesh)["values"]
    ]
    assert released == [
        ("gitea@athens.web.name", "git.example.org", "code.example.org", False),
        ("gitea@athens.workers", "2", "4", False),
        ("image of gitea.gitea", *images, True),
    ]
    assert changed_values(mesh)["workers"] == changed_values(mesh)["env WORKERS"] == ("2", "4")
    assert risk_kinds(mesh) == ["major-version", "url-gone"]
    assert " → ".join(images) in plan(mesh).output


@pytest.mark.parametrize(("tag", "is_earlier"), [("1.9.0", True), ("1.24", False), ("1.100.0", False)])
def test_downgrade_is_flagged(mesh, tag, is_earlier):
    write_mesh(mesh, {GITEA: FILES[GITEA].replace("1.24.6", tag)})
    assert ("downgrade" in risk_kinds(mesh)) == is_earlier


def test_shows_value_read_only_by_provider(mesh):
    commit(write_mesh(mesh, {GITEA: FILES[GITEA].replace("      URL: '${web:url}'\n", "")}))
    write_mesh(mesh, assignments__athens__gitea="values: {web.name: code.example.org}\n")
    assert changed_values(mesh)["web.name"] == ("git.example.org", "code.example.org")


@pytest.mark.rule("G16")
def test_lists_assignments_held_by_rollout(two: Path) -> None:
    keys = f"keys: {{sign: 'ed25519:{'A' * 43}=', seal: 'x25519:{'E' * 43}=', epoch: 1}}\n"
    rollout = "rollout: {first: linux, healthy: 10m}\n"
    commit(
        write_mesh(
            two,
            {},
            mesh=FILES["mesh.yaml"] + rollout,
            nodes__sparta=FILES["nodes/sparta.yaml"] + keys,
            nodes__athens=FILES["nodes/athens.yaml"] + keys.replace("A", "I").replace("E", "M"),
        )
    )
    write_mesh(two, {}, assignments__athens__gitea="values: {web.name: code.example.org}\n")
    assert plan_json(two)["held"] == [], "a change to one node is not staged"
    write_mesh(two, {GITEA: FILES[GITEA].replace("1.24.6", "1.24.7")})
    assert plan_json(two)["held"] == ["gitea@athens"]


# --- Redaction and presentation -----------------------------------------------------------------------


@pytest.mark.rule("G2")
@pytest.mark.rule("C10")
@pytest.mark.parametrize("form", ["text", "json", "markdown"])
def test_a_plan_shows_free_text_without_its_password(mesh: Path, form: str) -> None:
    values = "values: {web.name: git.example.org, title: 'ftp://ada:GMCANARY@files.example.org'}\n"
    write_mesh(mesh, assignments__athens__gitea=values)
    done = plan(mesh, "HEAD", "--verbose", "--format", form)
    assert done.exit_code == 0 and "env TITLE" in done.output and "files.example.org" in done.output
    assert "GMCANARY" not in done.output


@pytest.mark.rule("G2")
def test_markdown_is_bounded_and_safely_fenced() -> None:
    steps = tuple(Step(Verb.RECREATE, f"c{number}", ("file /a```b",)) for number in range(4000))
    plan_ = MeshPlan({"athens": (AssignmentPlan("a@athens", "changed", steps),)})
    shown = as_markdown(plan_, "empty")
    assert shown.startswith("**gitmesh plan:** 1 change on 1 node\n") and "\n````text\n" in shown
    assert len(shown) < 65_536 and " more lines: run gitmesh plan\n````\n" in shown


@pytest.mark.rule("G4")
def test_unchanged_assignments_are_marked() -> None:
    cause = SharedChange("contracts/a.yaml", (AffectedAssignment("a@athens", "provides it"),))
    shown = as_text(MeshPlan({}, causes=(cause,)), "empty")
    assert "    a@athens provides it: no steps\n" in f"  {shown}"
    said_ = as_json(MeshPlan({}, causes=(cause,)), None, None, "empty")
    assert said_["causes"][0]["touches"][0]["changes"] is False


def test_progress_is_shown_only_on_terminal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with progress_line() as say:
        say("reading base")
    assert capsys.readouterr().err == ""
    monkeypatch.setattr("gitmesh.cli.output.progress.supports_colour", lambda _: True)
    monkeypatch.setenv("FORCE_COLOR", "1")
    with progress_line() as say:
        say("reading base")
    assert "reading base" in capsys.readouterr().err


@pytest.mark.rule("G2")
def test_markdown_leads_with_risks_and_collapses_the_steps(mesh: Path) -> None:
    old = FILES[GITEA].replace("URL:", "OPEN: 'no'\n      URL:")
    commit(write_mesh(mesh, {GITEA: old}))
    new = old.replace("'no'", "'yes'").replace("1.24.6", "2.0.1")
    new = new.replace("requires:", "requires:\n  data: {host: directory, owner: '0:0', mode: '0700'}")
    write_mesh(mesh, {GITEA: new + "    mounts: {/data: data}\n"})
    above, _, below = plan(mesh, "HEAD", "--format", "markdown").output.partition("<details>")
    order = ["gitea:2.0.1", "https://git.example.org", "`no` → `yes`"]
    assert sorted(order, key=above.index) == order
    assert "recreate gitea" in below and "recreate" not in above


def test_routes_and_moved_databases_are_not_orphaned(tmp_path: Path) -> None:
    mesh = Path(shutil.copytree(TEMPLATE, tmp_path / "mesh"))
    commit(mesh)
    CliRunner().invoke(cli, ["move", "umami@athens", "sparta", "--repo", str(mesh)])
    (mesh / "assignments/athens/miniflux.yaml").unlink()
    lines = plan(mesh, "HEAD", "--verbose").output.splitlines()
    kept = [line.split()[1:3] for line in lines if line.startswith("    keep-data")]
    assert kept == [["postgres-database", "miniflux_athens"]]


def test_markdown_leads_with_purges() -> None:
    purge, _ = planned(resolved(GONE, resolved(INITIAL).record), {**GONE, "purges.yaml": "[o2]"})
    assert f"**Data:** `{PLACE}`" in as_markdown(purge, "").partition("<details>")[0]


def test_warns_of_new_tag_with_old_digest(mesh: Path) -> None:
    pinned = FILES[GITEA].replace("sha256:…", f"sha256:{'0' * 64}")
    commit(write_mesh(mesh, {GITEA: pinned}))
    write_mesh(mesh, {GITEA: pinned.replace("1.24.6", "1.24.7")})
    assert "gitmesh image pin gitea\n" in plan(mesh, "--base", "HEAD").output


@pytest.mark.parametrize("node", ["athens", "delphi"])
def test_major_upgrade_is_flagged_across_rename_or_move(mesh, node):
    renamed = FILES[GITEA].replace("\n  gitea:", "\n  forge:").replace("1.24.6", "2.0.1")
    write_mesh(mesh, {GITEA: renamed})
    if node != "athens":
        assert CliRunner().invoke(cli, ["move", "gitea@athens", node, "--repo", str(mesh)]).exit_code == 0
    (risk,) = (each for each in plan_json(mesh)["risks"] if each["kind"] == "major-version")
    assert "1.24.6" in risk["detail"]
