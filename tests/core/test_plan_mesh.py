"""Mesh-wide plans: the effects of a commit on data and secrets."""

from __future__ import annotations

import pytest

from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.plan.mesh_plan import MeshPlan, SecretPlan, plan_mesh
from gitmesh.core.plan.node_plan import RequestedVersion, renewal_step
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load
from gitmesh.report.plan import as_markdown, as_text
from tests.cli.small_mesh import FILES

GITEA, MODULE = "assignments/athens/gitea.yaml", "modules/gitea/module.yaml"
BEGUN = {
    **FILES,
    MODULE: FILES[MODULE].replace(
        "  http:", "  files: {host: directory, owner: '1:1', mode: '0700'}\n  http:"
    ),
    "mesh.yaml": FILES["mesh.yaml"] + "choose: {postgres-database: postgres@sparta}\n",
}
ALLOWED = {**BEGUN, "mesh.yaml": BEGUN["mesh.yaml"] + "allow: {drop: [athens]}\n"}
REST = {path: text for path, text in BEGUN.items() if path != GITEA}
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
def test_what_leaves_leaves_its_data_and_coming_again_takes_it_up() -> None:
    begun = resolved(BEGUN)
    left, gone = planned(begun, GONE)
    assert left.dropped == ("gitea@athens",)
    assert left.kept == (
        Step(Verb.KEEP_DATA, DATABASE, ("orphan o1", "was gitea@athens.database")),
        Step(Verb.KEEP_DATA, PLACE, ("orphan o2", "was gitea@athens.files")),
    )
    assert planned(gone, BEGUN)[0].kept == (
        Step(Verb.TAKE_UP_DATA, DATABASE, ("orphan o1", "by gitea@athens.database")),
        Step(Verb.TAKE_UP_DATA, PLACE, ("orphan o2", "by gitea@athens.files")),
    )


@pytest.mark.rule("G2")
def test_a_purge_says_what_it_removes() -> None:
    _, gone = planned(resolved(BEGUN), GONE)
    purging, _ = planned(gone, {**REST, "purges.yaml": "- o2\n"})
    assert purging.kept == (Step(Verb.PURGE_DATA, PLACE, ("orphan o2",)),)


@pytest.mark.rule("G2")
@pytest.mark.rule("G8")
def test_a_move_keeps_its_identity_and_names_the_data_that_has_to_follow() -> None:
    begun = resolved(BEGUN)
    moved, _ = planned(begun, {**REST, "assignments/delphi/gitea.yaml": f"as: gitea_athens\n{BEGUN[GITEA]}"})
    assert moved.moved == {"gitea@athens": "gitea@delphi"} and moved.dropped == ()
    why = ("from /var/lib/mesh/gitea/files on athens", "waits until the data is copied")
    assert moved.kept == (Step(Verb.MOVE_DATA, "gitea@delphi.files", why),)
    assert "identity gitea_athens of gitea@delphi" not in moved.tentative
    secrets = {each.step for each in moved.secrets}
    assert Step(Verb.MOVE_SECRET, "gitea@delphi.database", ("was gitea@athens.database",)) in secrets
    assert {each.verb for each in secrets} == {Verb.MOVE_SECRET}
    there = {step.verb for each in moved.nodes["delphi"] for step in each.steps}
    assert Verb.MOVE_SECRET in there and Verb.MAKE_SECRET not in there


@pytest.mark.rule("G2")
def test_a_secret_says_who_sets_it_who_reads_it_and_what_it_restarts() -> None:
    begun = resolved(BEGUN)
    found, _ = planned(begun, {**BEGUN, "rotations.yaml": "gitea@athens.database: 3\n"})
    step = Step(Verb.ROTATE_SECRET, "gitea@athens.database", ("generation 0 to 3",))
    reader = ("gitea@athens",)
    assert found.secrets == (SecretPlan(step, "postgres@sparta", reader, ("gitea@athens gitea",)),)
    left, _ = planned(begun, GONE)
    dropped = Step(Verb.DROP_SECRET, "gitea@athens.database")
    assert left.secrets[0] == SecretPlan(dropped, "postgres@sparta", reader, ())


@pytest.mark.rule("G2")
def test_what_is_given_for_the_first_time_is_tentative() -> None:
    begun = resolved(BEGUN)
    more = {**BEGUN, "assignments/delphi/gitea.yaml": "values: {web.name: two.example.org}\n"}
    found, new = planned(begun, more)
    assert found.tentative == ("identity gitea_delphi of gitea@delphi", "port 31000 of gitea@delphi.http")
    assert planned(new, more)[0] == MeshPlan({})


@pytest.mark.rule("G2")
@pytest.mark.rule("G8")
def test_what_begins_empty_is_said_and_what_is_only_renamed_is_not() -> None:
    release = {"mesh.yaml": BEGUN["mesh.yaml"] + "gitmesh: '0.2.0'\n"}
    first, begun = planned(resolved({**REST, **release}), {**BEGUN, **release})
    assert first.kept == (
        Step(Verb.BEGIN_EMPTY, "gitea@athens.database", ("at postgres@sparta",)),
        Step(Verb.BEGIN_EMPTY, "gitea@athens.files", ("at /var/lib/mesh/gitea/files",)),
    )
    module = BEGUN[MODULE].replace("  files: {", "  data: {was: files, ")
    module = module.replace("  key: {", "  token: {was: key, ").replace("${key:", "${token:")
    renamed, _ = planned(begun, {**BEGUN, **release, MODULE: module})
    assert not renamed.kept
    assert [each.step.verb for each in renamed.secrets] == [Verb.MOVE_SECRET]
    assert {each.verb for each in renamed.nodes["athens"][0].steps} == {
        Verb.MOVE_SECRET,
        Verb.RECREATE,
        Verb.WAIT,
    }

    second = {**BEGUN, **release, "assignments/delphi/postgres.yaml": ""}
    pinned = {**second, GITEA: f"pins: {{database: postgres@delphi}}\n{BEGUN[GITEA]}"}
    moving, moved = planned(resolved(second, begun.record), pinned)
    why = ("from postgres@sparta", "waits until the data is copied")
    assert Step(Verb.MOVE_DATA, "gitea@athens.database", why) in moving.kept
    back, _ = planned(moved, second)
    assert {each.verb for each in back.kept} == {Verb.KEEP_DATA}, "its own data is where it was all along"
    fresh, _ = planned(
        resolved(second, begun.record), {**pinned, GITEA: f"fresh: [database]\n{pinned[GITEA]}"}
    )
    assert Step(Verb.BEGIN_EMPTY, "gitea@athens.database", ("at postgres@delphi",)) in fresh.kept


@pytest.mark.parametrize("mounts", ["{/dtaa: files}", "{}", "{/data: files, /more: files}"])
def test_a_directory_that_loses_its_mount_is_said_first(mounts):
    def mounted(where):
        return {**BEGUN, MODULE: BEGUN[MODULE].replace("    publish:", f"    mounts: {where}\n    publish:")}

    found, _ = planned(resolved(mounted("{/data: files}")), mounted(mounts))
    above = as_markdown(found, "").partition("```")[0]
    assert ("starts EMPTY" in above and "is no longer mounted at /data" in above) == ("more" not in mounts)


def test_a_directory_under_another_name_at_its_old_place_does_not_begin_empty():
    module = BEGUN[MODULE].replace("    publish:", "    mounts: {/data: files}\n    publish:")
    renamed = {
        MODULE: module.replace("files", "repos"),
        GITEA: f"place: {{repos: /var/lib/mesh/gitea/files}}\n{BEGUN[GITEA]}",
    }
    found, _ = planned(resolved({**BEGUN, MODULE: module}), {**BEGUN, **renamed})
    assert "no longer mounted" not in as_markdown(found, "")


def test_what_is_adopted_is_not_said_to_be_empty():
    release = {"mesh.yaml": BEGUN["mesh.yaml"] + "gitmesh: '0.2.0'\n"}
    source = "{node: athens, engine: docker, container: db-1, database: app, user: app}"
    adopted = f"place: {{files: /srv/old}}\nfrom: {{database: {source}}}\n{BEGUN[GITEA]}"
    found, _ = planned(resolved({**REST, **release}), {**BEGUN, **release, GITEA: adopted})
    assert [(each.verb, each.subject, each.why[-1]) for each in found.kept] == [
        (Verb.BEGIN_EMPTY, "gitea@athens.files", "any existing data there stays in use"),
        (Verb.MOVE_DATA, "gitea@athens.database", "waits until the data is copied"),
    ]


@pytest.mark.rule("G2")
def test_a_volume_that_is_called_otherwise_goes_with_what_is_in_it() -> None:
    module = BEGUN[MODULE].replace("  http:", "  cache: {host: volume}\n  http:", 1)
    module = module.replace("    publish:", "    mounts: {/cache: cache}\n    publish:")
    release = {"mesh.yaml": BEGUN["mesh.yaml"] + "gitmesh: '0.2.0'\n"}
    begun = resolved({**BEGUN, **release, MODULE: module})
    other = module.replace("  cache: {", "  tmp: {").replace(": cache}", ": tmp}")
    (steps,) = (each.steps for each in planned(begun, {**BEGUN, **release, MODULE: other})[0].nodes["athens"])
    assert Step(Verb.DROP_VOLUME, "gitea_athens-cache", ("deletes its contents",)) in steps
    same = other.replace("host: volume", "host: volume, was: cache")
    assert not planned(begun, {**BEGUN, **release, MODULE: same})[0].nodes


@pytest.mark.rule("G2", "G8")
def test_a_key_that_comes_back_with_its_data_is_not_made() -> None:
    begun, gone = (each | {"mesh.yaml": f"{each['mesh.yaml']}gitmesh: '0.2.0'\n"} for each in (BEGUN, GONE))
    _, left = planned(resolved(begun), gone)
    steps = [each.step for each in planned(left, begun)[0].secrets]
    assert Step(Verb.MOVE_SECRET, "gitea@athens.key", ("was kept with its data",)) in steps


@pytest.mark.rule("G2", "G8")
def test_content_that_goes_on_is_not_said_to_begin_empty() -> None:
    files = {**BEGUN, "mesh.yaml": BEGUN["mesh.yaml"] + "gitmesh: '0.2.0'\n"}
    begun = resolved(files)
    module = BEGUN[MODULE].replace("  database:", "  store:").replace("${database:", "${store:")
    assert not planned(begun, {**files, MODULE: module})[0].kept, "the database is called as before"
    fresh, _ = planned(begun, {**files, GITEA: f"fresh: [database, files]\n{BEGUN[GITEA]}"})
    assert [each.why[-1] for each in fresh.kept] == 2 * ["any existing data there stays in use"]


@pytest.mark.rule("G2", "G8")
@pytest.mark.parametrize(("node", "module"), [("athens", "gitea"), ("sparta", "postgres")])
def test_a_renamed_node_leaves_nothing_and_begins_nothing(node: str, module: str) -> None:
    files = {**BEGUN, "mesh.yaml": BEGUN["mesh.yaml"] + "gitmesh: '0.2.0'\n"}
    renamed = {
        path.replace(node, "corinth"): text.replace(f"@{node}", "@corinth") for path, text in files.items()
    }
    renamed["nodes/corinth.yaml"] += f"was: {node}\n"
    renamed[f"assignments/corinth/{module}.yaml"] += f"as: {module}_{node}\n"
    found, new = planned(resolved(files), renamed)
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
def test_nothing_is_said_to_stop_on_a_machine_that_takes_no_deploy(revoked: bool) -> None:
    files = dict(GONE) if revoked else dict(REST)
    node = files.pop("nodes/athens.yaml")
    if revoked:
        files["nodes/athens.yaml"] = f"{node}state: revoked\n"
    else:
        files["mesh.yaml"] = ALLOWED["mesh.yaml"]
    plan, _ = planned(resolved(BEGUN), files)
    (left,) = plan.nodes["athens"]
    assert {each.verb for each in left.steps} == {Verb.CHANGE_NODE, Verb.KEEP_DIRECTORY}
    assert "sudo gitmesh leave" in as_text(plan, "")


@pytest.mark.rule("G2")
def test_a_move_hides_no_other_change():
    module = BEGUN[MODULE].replace("    publish:", "    mounts: {/data: files}\n    publish:")
    files = {
        **REST,
        MODULE: module.replace("/data:", "/other:"),
        "assignments/delphi/gitea.yaml": f"as: gitea_athens\n{BEGUN[GITEA]}",
        "rotations.yaml": "gitea@delphi.database: 1\n",
    }
    said = as_text(planned(resolved({**BEGUN, MODULE: module}), files)[0], "")
    assert "rotate-secret gitea@delphi.database (was gitea@athens.database, generation 0 to 1)" in said
    assert "move-secret gitea@delphi.key" in said and "`files` is no longer mounted at /data" in said


@pytest.mark.rule("G2")
def test_a_renamed_container_hides_no_other_mount():
    module = BEGUN[MODULE].replace("    publish:", "    mounts: {/data: files}\n    publish:")
    begun, renamed = resolved({**BEGUN, MODULE: module}), module.replace("  gitea:\n", "  web:\n")
    for path in ("/data:", "/other:"):
        said = as_text(planned(begun, {**BEGUN, MODULE: renamed.replace("/data:", path)})[0], "")
        assert ("begin-empty web" in said) == (path == "/other:")


def test_a_key_that_is_handed_no_more_stays():
    assert renewal_step("a@b.key", RequestedVersion(handed="1"), RequestedVersion()) is None
