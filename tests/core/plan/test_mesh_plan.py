"""Mesh-wide plans: the effects of a commit on data and secrets."""

from __future__ import annotations

import pytest

from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.plan.mesh_plan import MeshPlan, SecretPlan, plan_mesh
from gitmesh.core.plan.node_plan import RequestedVersion, renewal_step
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load
from gitmesh.report.plans.plan import as_review, as_text
from gitmesh.report.plans.plan_markdown import as_markdown
from tests.cli.small_mesh import FILES

GITEA, MODULE = "assignments/athens/gitea.yaml", "modules/gitea/module.yaml"
INITIAL = {
    **FILES,
    MODULE: FILES[MODULE].replace(
        "  http:", "  files: {host: directory, owner: '1:1', mode: '0700'}\n  http:"
    ),
    "mesh.yaml": FILES["mesh.yaml"] + "choose: {postgres-database: postgres@sparta}\n",
}
ALLOWED = {**INITIAL, "mesh.yaml": INITIAL["mesh.yaml"] + "allow: {drop: [athens]}\n"}
REST = {path: text for path, text in INITIAL.items() if path != GITEA}
GONE = {path: text for path, text in ALLOWED.items() if path != GITEA}
PLACE = "/var/lib/mesh/gitea/files on athens"
DATABASE = "`gitea_athens` of postgres@sparta"


def resolved(files: dict[str, str], record: Record = EMPTY) -> Resolution:
    """Resolve the files, asserting that nothing is refused."""
    mesh, refused = load({path: text.encode() for path, text in files.items()})
    resolution = resolve(mesh, record)
    assert not refused and not resolution.refusals, (refused, resolution.refusals)
    return resolution


def planned(old: Resolution, files: dict[str, str]) -> tuple[MeshPlan, Resolution]:
    """Return the plan from `old` to `files`, and the new resolution."""
    new = resolved(files, old.record)
    return plan_mesh(old, new), new


@pytest.mark.rule("G2")
@pytest.mark.rule("G8")
def test_unassign_keeps_data_and_reassign_reclaims_it() -> None:
    begun = resolved(INITIAL)
    left, gone = planned(begun, GONE)
    assert left.dropped == ("gitea@athens",)
    assert left.kept == (
        Step(Verb.KEEP_DATA, DATABASE, ("orphan o1", "was gitea@athens.database")),
        Step(Verb.KEEP_DATA, PLACE, ("orphan o2", "was gitea@athens.files")),
    )
    assert planned(gone, INITIAL)[0].kept == (
        Step(Verb.TAKE_UP_DATA, DATABASE, ("orphan o1", "by gitea@athens.database")),
        Step(Verb.TAKE_UP_DATA, PLACE, ("orphan o2", "by gitea@athens.files")),
    )


@pytest.mark.rule("G2")
def test_purge_lists_removed_data() -> None:
    _, gone = planned(resolved(INITIAL), GONE)
    purging, _ = planned(gone, {**REST, "purges.yaml": "- o2\n"})
    assert purging.kept == (Step(Verb.PURGE_DATA, PLACE, ("orphan o2",)),)


@pytest.mark.rule("G2")
@pytest.mark.rule("G8")
def test_a_move_keeps_its_identity_and_names_the_data_that_has_to_follow() -> None:
    begun = resolved(INITIAL)
    moved, _ = planned(
        begun, {**REST, "assignments/delphi/gitea.yaml": f"as: gitea_athens\n{INITIAL[GITEA]}"}
    )
    assert moved.moved == {"gitea@athens": "gitea@delphi"} and moved.dropped == ()
    why = ("from /var/lib/mesh/gitea/files on athens", "the service stays down until you copy the data")
    assert moved.kept == (
        Step(Verb.MOVE_DATA, "gitea@delphi.files", why),
        Step(
            Verb.CHANGE_ADDRESS,
            "gitea@delphi.http",
            ("from athens.hellas.internal:31000", "to delphi.hellas.internal:31000"),
        ),
    )
    assert "identity gitea_athens of gitea@delphi" not in moved.tentative
    secrets = {each.step for each in moved.secrets}
    assert Step(Verb.MOVE_SECRET, "gitea@delphi.database", ("was gitea@athens.database",)) in secrets
    assert {each.verb for each in secrets} == {Verb.MOVE_SECRET}
    there = {step.verb for each in moved.nodes["delphi"] for step in each.steps}
    assert Verb.MOVE_SECRET in there and Verb.MAKE_SECRET not in there


@pytest.mark.rule("G2")
def test_secret_plan_lists_provider_readers_and_restarts() -> None:
    begun = resolved(INITIAL)
    found, _ = planned(begun, {**INITIAL, "rotations.yaml": "gitea@athens.database: 3\n"})
    step = Step(Verb.ROTATE_SECRET, "gitea@athens.database", ("generation 0 to 3",))
    reader = ("gitea@athens",)
    assert found.secrets == (SecretPlan(step, "postgres@sparta", reader, ("gitea@athens gitea",)),)
    left, _ = planned(begun, GONE)
    dropped = Step(Verb.DROP_SECRET, "gitea@athens.database")
    assert left.secrets[0] == SecretPlan(dropped, "postgres@sparta", reader, ())


@pytest.mark.rule("G2")
def test_new_allocations_are_tentative() -> None:
    begun = resolved(INITIAL)
    more = {**INITIAL, "assignments/delphi/gitea.yaml": "values: {web.name: two.example.org}\n"}
    found, new = planned(begun, more)
    assert found.tentative == ("identity gitea_delphi of gitea@delphi", "port 31000 of gitea@delphi.http")
    assert planned(new, more)[0] == MeshPlan({})


@pytest.mark.rule("G2")
@pytest.mark.rule("G8")
def test_new_data_starts_empty_but_renamed_data_does_not() -> None:
    first, begun = planned(resolved(REST), INITIAL)
    assert first.kept == (
        Step(Verb.BEGIN_EMPTY, "gitea@athens.database", ("at postgres@sparta",)),
        Step(Verb.BEGIN_EMPTY, "gitea@athens.files", ("at /var/lib/mesh/gitea/files",)),
    )
    module = INITIAL[MODULE].replace("  files: {", "  data: {was: files, ")
    module = module.replace("  key: {", "  token: {was: key, ").replace("${key:", "${token:")
    renamed, _ = planned(begun, {**INITIAL, MODULE: module})
    assert not renamed.kept
    assert [each.step.verb for each in renamed.secrets] == [Verb.MOVE_SECRET]
    assert {each.verb for each in renamed.nodes["athens"][0].steps} == {
        Verb.MOVE_SECRET,
        Verb.RECREATE,
        Verb.WAIT,
    }

    second = {**INITIAL, "assignments/delphi/postgres.yaml": ""}
    pinned = {**second, GITEA: f"pins: {{database: postgres@delphi}}\n{INITIAL[GITEA]}"}
    moving, moved = planned(resolved(second, begun.record), pinned)
    why = ("from postgres@sparta", "the service stays down until you copy the data")
    assert Step(Verb.MOVE_DATA, "gitea@athens.database", why) in moving.kept
    back, _ = planned(moved, second)
    assert {each.verb for each in back.kept} == {Verb.KEEP_DATA, Verb.CHANGE_ADDRESS}, (
        "its own data is where it was all along"
    )
    fresh, _ = planned(
        resolved(second, begun.record), {**pinned, GITEA: f"fresh: [database]\n{pinned[GITEA]}"}
    )
    assert Step(Verb.BEGIN_EMPTY, "gitea@athens.database", ("at postgres@delphi",)) in fresh.kept


@pytest.mark.parametrize("mounts", ["{/dtaa: files}", "{}", "{/data: files, /more: files}"])
def test_lost_mount_is_reported_first(mounts):
    def mounted(where):
        return {
            **INITIAL,
            MODULE: INITIAL[MODULE].replace("    publish:", f"    mounts: {where}\n    publish:"),
        }

    found, _ = planned(resolved(mounted("{/data: files}")), mounted(mounts))
    above = as_markdown(found, "").partition("```")[0]
    assert ("will start empty" in above and "is no longer mounted at /data" in above) == (
        "more" not in mounts
    )


def test_a_directory_under_another_name_at_its_old_place_does_not_begin_empty():
    module = INITIAL[MODULE].replace("    publish:", "    mounts: {/data: files}\n    publish:")
    renamed = {
        MODULE: module.replace("files", "repos"),
        GITEA: f"place: {{repos: /var/lib/mesh/gitea/files}}\n{INITIAL[GITEA]}",
    }
    found, _ = planned(resolved({**INITIAL, MODULE: module}), {**INITIAL, **renamed})
    assert "no longer mounted" not in as_markdown(found, "")


def test_adopted_data_is_not_reported_as_empty():
    source = "{node: athens, engine: docker, container: db-1, database: app, user: app}"
    adopted = f"place: {{files: /srv/old}}\nfrom: {{database: {source}}}\n{INITIAL[GITEA]}"
    found, _ = planned(resolved(REST), {**INITIAL, GITEA: adopted})
    assert [(each.verb, each.subject, each.why[-1]) for each in found.kept] == [
        (Verb.BEGIN_EMPTY, "gitea@athens.files", "unless it already has data"),
        (Verb.MOVE_DATA, "gitea@athens.database", "the service stays down until you copy the data"),
    ]


@pytest.mark.rule("G2")
def test_renaming_volume_discards_its_content() -> None:
    module = INITIAL[MODULE].replace("  http:", "  cache: {host: volume}\n  http:", 1)
    module = module.replace("    publish:", "    mounts: {/cache: cache}\n    publish:")
    begun = resolved({**INITIAL, MODULE: module})
    other = module.replace("  cache: {", "  tmp: {").replace(": cache}", ": tmp}")
    (steps,) = (each.steps for each in planned(begun, {**INITIAL, MODULE: other})[0].nodes["athens"])
    assert Step(Verb.DROP_VOLUME, "gitea_athens-cache", ("deletes its contents",)) in steps
    same = other.replace("host: volume", "host: volume, was: cache")
    assert not planned(begun, {**INITIAL, MODULE: same})[0].nodes


@pytest.mark.rule("G2", "G8")
def test_reclaimed_key_is_not_regenerated() -> None:
    _, left = planned(resolved(INITIAL), GONE)
    steps = [each.step for each in planned(left, INITIAL)[0].secrets]
    assert Step(Verb.MOVE_SECRET, "gitea@athens.key", ("was kept with its data",)) in steps


@pytest.mark.rule("G2", "G8")
def test_retained_data_is_not_reported_as_empty() -> None:
    begun = resolved(INITIAL)
    module = INITIAL[MODULE].replace("  database:", "  store:").replace("${database:", "${store:")
    assert not planned(begun, {**INITIAL, MODULE: module})[0].kept, "the database is called as before"
    fresh, _ = planned(begun, {**INITIAL, GITEA: f"fresh: [database, files]\n{INITIAL[GITEA]}"})
    assert [each.why[-1] for each in fresh.kept] == 2 * ["unless it already has data"]


@pytest.mark.rule("G2", "G8")
@pytest.mark.parametrize(("node", "module"), [("athens", "gitea"), ("sparta", "postgres")])
def test_node_rename_changes_no_data(node: str, module: str) -> None:
    renamed = {
        path.replace(node, "corinth"): text.replace(f"@{node}", "@corinth") for path, text in INITIAL.items()
    }
    renamed["nodes/corinth.yaml"] += f"was: {node}\n"
    renamed[f"assignments/corinth/{module}.yaml"] += f"as: {module}_{node}\n"
    found, new = planned(resolved(INITIAL), renamed)
    plans = [each for planned in found.nodes.values() for each in planned]
    assert node not in found.nodes and {each.change for each in plans} == {"changed"}
    verbs = {step.verb for each in plans for step in each.steps} - {Verb.MOVE_SECRET, Verb.WAIT}
    goes_on = {Verb.ENSURE_LOGIN, Verb.SERVE, Verb.CHANGE_CHECK, Verb.CHANGE_PROVISION}
    assert verbs - goes_on == {Verb.CHANGE_NODE, Verb.RECREATE}
    assert not (found.kept or found.tentative or found.dropped)
    assert found.moved == {f"{module}@{node}": f"{module}@corinth"}
    text = as_text(found, "")
    assert f"change-node name ({node} to corinth" in text and "moved" not in text
    assert ("rotate-secret gitea@athens.database" in text) == (module == "postgres")
    assert planned(new, renamed)[0] == MeshPlan({})


@pytest.mark.rule("G2")
@pytest.mark.parametrize("revoked", [False, True])
def test_no_stop_is_planned_on_revoked_or_removed_node(revoked: bool) -> None:
    files = dict(GONE) if revoked else dict(REST)
    node = files.pop("nodes/athens.yaml")
    if revoked:
        files["nodes/athens.yaml"] = f"{node}state: revoked\n"
    else:
        files["mesh.yaml"] = ALLOWED["mesh.yaml"]
    plan, _ = planned(resolved(INITIAL), files)
    (left,) = plan.nodes["athens"]
    assert {each.verb for each in left.steps} == {Verb.CHANGE_NODE, Verb.KEEP_DIRECTORY}
    assert "sudo gitmesh leave" in as_text(plan, "")


@pytest.mark.rule("G2")
def test_a_move_hides_no_other_change():
    module = INITIAL[MODULE].replace("    publish:", "    mounts: {/data: files}\n    publish:")
    files = {
        **REST,
        MODULE: module.replace("/data:", "/other:"),
        "assignments/delphi/gitea.yaml": f"as: gitea_athens\n{INITIAL[GITEA]}",
        "rotations.yaml": "gitea@delphi.database: 1\n",
    }
    said = as_text(planned(resolved({**INITIAL, MODULE: module}), files)[0], "")
    assert "rotate-secret gitea@delphi.database (was gitea@athens.database, generation 0 to 1)" in said
    assert "move-secret gitea@delphi.key" in said and "`files` is no longer mounted at /data" in said


@pytest.mark.rule("G2")
def test_a_renamed_container_hides_no_other_mount():
    module = INITIAL[MODULE].replace("    publish:", "    mounts: {/data: files}\n    publish:")
    begun, renamed = resolved({**INITIAL, MODULE: module}), module.replace("  gitea:\n", "  web:\n")
    for path in ("/data:", "/other:"):
        said = as_text(planned(begun, {**INITIAL, MODULE: renamed.replace("/data:", path)})[0], "")
        assert ("begin-empty web" in said) == (path == "/other:")


def test_key_is_kept_when_no_longer_supplied():
    assert renewal_step("a@b.key", RequestedVersion(handed="1"), RequestedVersion()) is None


def test_a_new_address_is_stated_once() -> None:
    begun = resolved(INITIAL)
    moved, _ = planned(
        begun, {**REST, "assignments/delphi/gitea.yaml": f"as: gitea_athens\n{INITIAL[GITEA]}"}
    )
    assert as_review(moved, "", (), verbose=False).count("delphi.hellas.internal:31000") == 1
