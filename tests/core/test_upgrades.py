"""Image changes and reverts that need a data migration are reported before the merge (G8)."""

from __future__ import annotations

import re
from functools import partial

import pytest

from gitmesh.core.compose.declarations import compose
from gitmesh.core.model.image_versions import collation_differs, compare, version_of
from gitmesh.core.model.mesh import Upgrade
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.record import DataOrigin, Record, from_json, to_json
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.node_plan import plan
from gitmesh.core.resolve.resolver import Resolution
from tests.cases.test_cases import mesh_files
from tests.core.definitions import refusals_of, with_container, words_of
from tests.core.followed import Changes, after, declared, deployed, follows
from tests.core.test_resolve import APP, NOTHING, resolved

MESH = {"mesh.yaml": f"{mesh_files(NOTHING)['mesh.yaml'].decode()}gitmesh: '0.2.0'\n"}
STORE = "assignments/sparta/postgres.yaml"
DATA = "/var/lib/mesh/postgres/data"
MOVED = "moved: {data: true}\n"
HELD = "holds: [mesh-store]\n"


def postgres(version: str) -> Changes:
    """Return the postgres module at `version`, with manual migration."""
    return _with("postgres", "17.6", version, "{major: manual}", "      PGDATA: /var/lib/postgresql/data\n")


def app(version: str) -> Changes:
    """Return the app module at `version`, with automatic migration."""
    return _with("app", "1.0", version, "{minor: automatic}")


def _with(module: str, was: str, version: str, upgrade: str, env: str = "") -> Changes:
    path = f"modules/{module}/module.yaml"
    text = mesh_files(NOTHING)[path].decode().replace(f"/{module}:{was}", f"/{module}:{version}")
    text = text.replace("    env:\n", f"    env:\n{env}")
    return {path: text.replace("    user:", f"    upgrade: {upgrade}\n    user:")}


def placed(where: str, more: str = "") -> Changes:
    return {STORE: f"{HELD}place: {{data: {where}}}\n{more}"}


def refused(record: Record, *changes: Changes) -> Refusal:
    """Return the commit's only refusal, asserting that it concerns an upgrade."""
    found, codes = after(record, MESH, *changes)
    assert codes == {Code.UPGRADE_UNSAID}
    (refusal,) = found.refusals
    return refusal


@pytest.mark.parametrize(
    ("tag", "version"),
    [("17.6", "17"), ("17.6-alpine", "17"), ("v2.4.1", "2"), ("18beta1", "18"), ("latest", None),
     ("pg17", "17"), ("0.8.1-pg18", "18"), ("1a2b3c", None), ("9", "9")],
)  # fmt: skip
def test_a_version_is_read_from_a_tag_that_begins_with_one(tag: str, version: str | None) -> None:
    image = f"registry.example.org:5000/x/postgres:{tag}@sha256:00"
    assert version_of(image, Upgrade(1, manual=True)) == version
    assert version_of(image, Upgrade(1, manual=True, version="16.1")) == "16"


def test_versions_are_compared_as_numbers_as_far_as_both_tell() -> None:
    assert compare("1.9", "1.10") < 0 < compare("2", "1.10")
    assert compare("1", "1.10") == 0


@pytest.mark.parametrize(
    ("tag", "upgrade", "words"),
    [
        ("latest", "{major: manual}", "the image's tag `latest` does not begin with a version"),
        ("0.8.1-pg17", "{major: manual, version: '16'}", "version 16 is not in the image's tag"),
    ],
)
def test_a_version_that_no_tag_tells_is_refused(tag: str, upgrade: str, words: str) -> None:
    (refusal,) = refusals_of(with_container(f"upgrade: {upgrade}").replace("app:1@", f"app:{tag}@"))
    assert words in words_of(refusal)
    fitting = with_container("upgrade: {major: manual, version: '17'}")
    assert not refusals_of(fitting.replace("app:1@", "app:0.8.1-pg17@"))
    assert not refusals_of(fitting.replace("app:1@", "app:latest@"))


@pytest.mark.rule("G8")
def test_a_major_version_whose_data_nobody_brings_over_is_refused_with_the_command() -> None:
    record = deployed(MESH, postgres("17.6"))
    assert record.of("postgres@sparta").versions == {"postgres": "17"}
    assert follows(record, MESH, postgres("17.7"))
    refusal = refused(record, postgres("18.1"))
    assert refusal.message.endswith("version 17, but this image reads only version 18")
    assert refusal.answers[0].command == f"gitmesh place postgres@sparta data {DATA}-18"

    moving = follows(record, MESH, postgres("18.1"), placed(f"{DATA}-18"))
    kept = moving.of("postgres@sparta")
    assert (kept.versions, kept.earlier) == ({"postgres": "18"}, {"postgres": "17"})
    assert kept.moving == {"data": DataOrigin("sparta", DATA)}, "nothing starts before the data is there"
    assert follows(moving, MESH, postgres("17.6")).of("postgres@sparta").earlier == {}, "it may be given up"
    assert refused(moving, postgres("18.1"), {STORE: HELD}), "in its old place is the old data"

    done = follows(moving, MESH, postgres("18.1"), placed(f"{DATA}-18", MOVED))
    assert done.of("postgres@sparta").earlier == {}
    (old,) = done.orphans.values()
    assert (old.where, old.versions) == (DATA, {"postgres": "17"})
    again = refused(done, postgres("19.0"), placed(f"{DATA}-18", MOVED))
    assert again.answers[0].command == f"gitmesh place postgres@sparta data {DATA}-19"


def test_the_next_version_is_placed_in_no_volume_of_an_engine() -> None:
    volume = placed("/var/lib/docker/volumes/app_db/_data")
    refusal = refused(deployed(MESH, postgres("17.6"), volume), postgres("18.1"), volume)
    assert refusal.answers[0].command == f"gitmesh place postgres@sparta data {DATA}-18"


@pytest.mark.rule("G8")
def test_what_the_makers_image_of_a_server_reads_is_known_where_its_module_is_silent() -> None:
    """This covers modules that predate the `upgrade` key."""
    record = deployed(MESH)
    assert record.of("postgres@sparta").versions == {"postgres": "17"}
    path = "modules/postgres/module.yaml"
    newer = {path: str(postgres("18.1")[path]).replace("    upgrade: {major: manual}\n", "")}
    assert refused(record, newer).answers[0].command == f"gitmesh place postgres@sparta data {DATA}-18"
    assert refused(record, postgres("18.1")), "nor does it help to say it with the new image"
    called = {path: newer[path].replace("  postgres:\n    image", "  server:\n    image")}
    assert called != newer
    assert refused(record, called), "nor to call the container otherwise"


@pytest.mark.parametrize(
    "image",
    [
        "pgvector/pgvector:0.8.1-pg{}",
        "postgis/postgis:{}-3.5",
        "ghcr.io/immich-app/postgres:{}-vectorchord",
    ],
)
def test_so_it_is_of_the_usual_images_with_extensions(image: str) -> None:
    def silent(major: int) -> Changes:
        path = "modules/postgres/module.yaml"
        text = str(postgres("17.6")[path]).replace("    upgrade: {major: manual}\n", "")
        return {path: re.sub(r"[\w./]*postgres:17\.6", image.format(major), text)}

    assert refused(deployed(MESH, silent(17)), silent(18)).answers[0].command.endswith(f"{DATA}-18")


@pytest.mark.rule("G8")
def test_data_that_was_brought_over_where_it_lies_is_said_to_be() -> None:
    record = deployed(MESH, postgres("17.6"))
    upgraded = follows(record, MESH, postgres("18.1"), {STORE: HELD + MOVED})
    assert upgraded.of("postgres@sparta").versions == {"postgres": "18"}
    assert refused(upgraded, postgres("17.6"), {STORE: HELD + MOVED}), "the revert is the same kind of change"


@pytest.mark.rule("G8")
def test_what_migrates_by_itself_goes_up_and_not_back() -> None:
    record = deployed(MESH, app("1.9.3"))
    assert follows(record, MESH, app("1.9.1"))
    up = follows(record, MESH, app("1.10.0"))
    assert up.of("app@athens").versions == {"app": "1.10"}
    refusal = refused(up, app("1.9.3"))
    assert "version 1.10, but this image reads only version 1.9 and earlier" in refusal.message
    assert refusal.answers[0].command == "gitmesh assign app athens --moved data --moved database"
    said = mesh_files(NOTHING)[APP].decode() + MOVED
    back = follows(up, MESH, app("1.9.3"), {APP: said})
    assert back.of("app@athens").versions == {"app": "1.9"}
    leftover = refused(follows(back, MESH, app("1.10.0"), {APP: said}), app("1.9.3"), {APP: said})
    assert leftover.answers[0].text.startswith(f"remove the leftover `moved` from {APP}")


@pytest.mark.rule("G8")
def test_data_that_comes_back_is_of_the_version_that_it_was_left_in() -> None:
    drop = {"mesh.yaml": f"{MESH['mesh.yaml']}allow: {{drop: [athens]}}\n"}
    left = follows(deployed(MESH, app("1.10.0")), MESH, app("1.10.0"), {APP: None}, drop)
    assert {each.versions["app"] for each in left.orphans.values()} == {"1.10"}
    refused(left, app("1.9.3"))
    assert not follows(left, MESH, app("1.11.0")).orphans


@pytest.mark.rule("G8")
def test_data_that_begins_anew_has_no_version_yet() -> None:
    record = deployed(MESH, postgres("17.6"))
    anew = placed(f"{DATA}-18", "fresh: [data]\n")
    kept = follows(record, MESH, postgres("18.1"), anew).of("postgres@sparta")
    assert (kept.versions, kept.earlier) == ({"postgres": "18"}, {})


@pytest.mark.rule("G8")
def test_one_image_of_many_is_refused_once() -> None:
    both = {"assignments/delphi/postgres.yaml": ""}
    pins = {APP: f"{mesh_files(NOTHING)[APP].decode()}pins: {{database: postgres@sparta}}\n"}
    record = deployed(MESH, postgres("17.6"), both, pins)
    refusal = refused(record, postgres("18.1"), both, pins)
    assert [each.command for each in refusal.answers] == [
        f"gitmesh place postgres@delphi data {DATA}-18",
        f"gitmesh place postgres@sparta data {DATA}-18",
        None,
    ]


def test_a_record_of_the_first_release_knows_none_and_the_next_notes_them() -> None:
    before = deployed(postgres("17.6"))
    told = planned(before, MESH, postgres("17.6")).record
    assert not told.of("postgres@sparta").versions, "the first deploy that names a release is as before"
    noted = follows(told, MESH, postgres("17.6"))
    assert noted.of("postgres@sparta").versions == {"postgres": "17"}
    assert planned(noted, postgres("17.6")).record == before, "a mesh may go back"


def test_the_plan_says_both_versions_and_what_happens_to_the_data() -> None:
    def steps(old: Changes, new: Changes, *more: Changes) -> list[Step]:
        base = planned(Record(), MESH, old)
        head = planned(base.record, MESH, new, *more)
        return [each for each in plan_mesh(base, head).kept if each.verb is Verb.UPGRADE_DATA]

    by_hand = "17 keeps running until `gitmesh pull --upgrade postgres` on the node migrates the data"
    assert steps(postgres("17.6"), postgres("18.1"), placed(f"{DATA}-18")) == [
        Step(Verb.UPGRADE_DATA, "postgres@sparta postgres", ("17 to 18", by_hand))
    ]
    (back,) = steps(postgres("18.1"), postgres("17.6"), placed(f"{DATA}-17"))
    assert "--upgrade" not in str(back), "which goes to later versions alone"
    away = {STORE: None, "assignments/athens/postgres.yaml": f"{HELD}as: postgres_sparta\n"}
    assert "17 is stopped" in steps(postgres("17.6"), postgres("18.1"), away)[0].why[1]
    by_itself = "at the next start, irreversibly"
    assert steps(app("1.9.3"), app("1.10.0")) == [
        Step(Verb.UPGRADE_DATA, "app@athens app", ("1.9 to 1.10", by_itself))
    ]
    assert not steps(app("1.9.3"), app("1.9.4"))
    (step,) = steps(postgres("17.6"), postgres("17.6-alpine"))
    assert step.why[0] == "17.6 to 17.6-alpine"
    assert "indexes must be rebuilt" in step.why[1]
    assert not steps(app("1.9.3"), app("1.9.3-alpine")), "it keeps no indexes"


@pytest.mark.parametrize(
    ("one", "other", "otherwise"),
    [("17", "17-alpine", True), ("17-alpine3.21", "17.6-alpine3.22", False), ("17", "17-trixie", False),
     ("17-bookworm", "17-trixie", True), ("17-alpine", "17-trixie", True), ("pg17", "17.6", False)],
)  # fmt: skip
def test_tags_tell_whether_two_images_sort_text_otherwise(one: str, other: str, otherwise: bool) -> None:
    images = [f"registry.example.org:5000/x/postgres:{each}@sha256:00" for each in (one, other)]
    assert collation_differs(*images) is collation_differs(*reversed(images)) is otherwise


def planned(record: Record, *changes: Changes) -> Resolution:
    resolution, refusals = resolved({path: text for each in changes for path, text in each.items()}, record)
    assert not refusals
    assert from_json(to_json(resolution.record, "id")) == resolution.record
    return resolution


@pytest.mark.rule("G8")
@pytest.mark.parametrize(("version", "earlier"), [("18.1", "17"), ("17.7", None)])
def test_its_node_is_told_where_a_copy_will_not_do(version: str, earlier: str | None) -> None:
    found, _ = after(deployed(MESH, postgres("17.6")), MESH, postgres(version), placed("/srv/new"))
    assert declared(found, "sparta").assignments["postgres@sparta"].directories["data"].earlier == earlier
    said, _ = after(found.record, MESH, postgres(version), placed("/srv/new", MOVED))
    assert declared(said, "sparta").assignments["postgres@sparta"].directories["data"].earlier == earlier
    on = follows(said.record, MESH, postgres(version), placed("/srv/next"))
    said, _ = after(on, MESH, postgres(version), placed("/srv/next", MOVED))
    assert declared(said, "sparta").assignments["postgres@sparta"].directories["data"].earlier is None


@pytest.mark.rule("G8")
def test_there_is_a_way_back_from_an_upgrade_that_was_only_said() -> None:
    word = {STORE: f"{HELD}moved: [data]\n"}
    said = follows(deployed(MESH, postgres("17.6")), MESH, postgres("18.1"), word)
    ways = [each.text for each in refused(said, postgres("17.6")).answers]
    assert any("never migrated" in each and "postgres sparta --moved data" in each for each in ways)
    back = follows(follows(said, MESH, postgres("18.1")), MESH, postgres("17.6"), word)
    assert back.of("postgres@sparta").versions == {"postgres": "17"}


@pytest.mark.rule("G8")
def test_fresh_on_the_directory_of_the_old_version_is_said_to_remove_nothing() -> None:
    old, _ = after(Record(), MESH, postgres("17.6"))
    fresh = f"{HELD}fresh: [data]\n"
    new, _ = after(old.record, MESH, postgres("18.1"), {STORE: fresh})
    assert "18 does not start on data from version 17" in str(plan_mesh(old, new).kept)
    assert "contains `moved`" in refused(new.record, postgres("17.6")).answers[1].text
    follows(new.record, MESH, postgres("17.6"), {STORE: f"{fresh}moved: [data]\n"})


@pytest.mark.parametrize(
    ("was", "now", "anew"),
    [
        ("/var/lib/postgresql/data: ", "/var/lib/postgresql: ", True),
        ("PGDATA: /var/lib/postgresql/data", "PGDATA: /var/lib/postgresql/data/18", True),
        ("/var/lib/postgresql/data", "/data", False),
    ],
)
def test_the_plan_says_that_a_server_looks_elsewhere_for_its_data(was: str, now: str, anew: bool) -> None:
    old = postgres("17.6")
    base = planned(Record(), old)  # older formats cannot refuse this change
    head = planned(base.record, {path: str(text).replace(was, now) for path, text in old.items()})
    (changed,) = plan(compose(base)["sparta"], compose(head)["sparta"])
    assert (Verb.BEGIN_EMPTY in [each.verb for each in changed.steps]) == anew


def test_a_version_whose_data_is_brought_over_may_look_elsewhere_for_it() -> None:
    base = planned(Record(), MESH, postgres("17.6"))
    moved = "PGDATA: /var/lib/postgresql/data", "PGDATA: /var/lib/postgresql/data/18"
    new = {path: str(text).replace(*moved) for path, text in postgres("18.1").items()}
    head = planned(base.record, MESH, new, placed(f"{DATA}-18"))
    (changed,) = plan(compose(base)["sparta"], compose(head)["sparta"])
    assert Verb.BEGIN_EMPTY not in [each.verb for each in changed.steps]


@pytest.mark.rule("G8")
@pytest.mark.parametrize("change", ["its server moves", "its module is renamed"])
def test_what_runs_on_until_its_upgrade_is_not_cut_off_meanwhile(change: str) -> None:
    def commit(version: str, said: str, changed: bool) -> Changes:
        ((path, module),) = _with("app", "1.0", version, "{major: manual}").items()
        mine = mesh_files(NOTHING)[APP].decode() + said
        if changed and change == "its module is renamed":
            return {
                path: None,
                APP: None,
                "modules/memo/module.yaml": str(module).replace("module: app\n", "module: memo\n"),
                "assignments/athens/memo.yaml": f"{mine}as: app_athens\n",
            }
        away = {STORE: None, "assignments/delphi/postgres.yaml": f"{HELD}as: postgres_sparta\n"}
        return {path: module, APP: mine, **(away if changed else {})}

    place = "place: {data: /srv/app-2}\n"
    record = deployed(MESH, commit("1.0", "", changed=False))
    waiting = follows(record, MESH, commit("2.0", place, changed=False))
    for before in (record, waiting):
        refusal = refused(before, commit("2.0", place, changed=True))
        assert "version 1 must keep running" in refusal.message
        assert str(refusal.answers[-1].command).endswith(" athens --moved data")
    assert follows(waiting, MESH, commit("2.0", f"{place}moved: [data]\n", changed=True))
    assert follows(waiting, MESH, commit("1.0", "", changed=True)), "or the upgrade is given up"


def awaiting(held: str, upgraded: bool, port: int = 5432) -> Changes:
    """Return the commit before the server's or consumer's upgrade, or the commit that starts it."""
    if held == "the server":
        data = ", data: /srv/pg-18" * upgraded
        return {**postgres("18.1" if upgraded else "17.6"), STORE: f"{HELD}place: {{sql: {port}{data}}}\n"}
    return {
        **_with("app", "1.0", "2.0" if upgraded else "1.0", "{major: manual}"),
        APP: mesh_files(NOTHING)[APP].decode() + "place: {data: /srv/app-2}\n" * upgraded,
        STORE: f"{HELD}place: {{sql: {port}}}\n",
    }


@pytest.mark.rule("G8")
@pytest.mark.parametrize(
    ("held", "needs"), [("the consumer", {"athens", "sparta"}), ("the server", {"sparta"})]
)
def test_no_address_changes_that_an_old_version_runs_on_with(held: str, needs: set[str]) -> None:
    record = deployed(MESH, awaiting(held, False))
    waiting = follows(record, MESH, awaiting(held, True))
    for node in ("athens", "sparta", "delphi"):
        path = f"nodes/{node}.yaml"
        other = {path: mesh_files(NOTHING)[path].decode().replace("10.7.0.", "10.7.1.")}
        for before in (record, waiting):
            if node in needs:
                assert "at 10.7.0." in refused(before, awaiting(held, True), other).message
            else:
                assert follows(before, MESH, awaiting(held, True), other)
        given_up = follows(waiting, MESH, awaiting(held, False), other)
        assert follows(given_up, MESH, awaiting(held, True), other), "the address first"


def test_a_server_may_change_a_port_that_its_waiting_consumer_is_not_given() -> None:
    def with_metrics(port: int) -> Changes:
        path = "modules/postgres/module.yaml"
        text = mesh_files(NOTHING)[path].decode().replace("[sql]", "[sql, metrics]")
        text = text.replace("requires:\n", "requires:\n  metrics: {host: port, listens: 9187}\n")
        return {path: text, STORE: f"{HELD}place: {{sql: 5432, metrics: {port}}}\n"}

    record = deployed(MESH, awaiting("the consumer", False), with_metrics(9187))
    assert follows(record, MESH, awaiting("the consumer", True), with_metrics(9188))


@pytest.mark.rule("G8")
@pytest.mark.parametrize("held", ["the consumer", "the server"])
def test_no_port_changes_between_a_server_and_its_consumer_while_one_awaits_its_upgrade(held: str) -> None:
    commit = partial(awaiting, held)
    record = deployed(MESH, commit(False, 5432))
    waiting = follows(record, MESH, commit(True, 5432))
    for before in (record, waiting):
        assert "port 5432" in refused(before, commit(True, 5433)).message
    assert follows(follows(waiting, MESH, commit(False, 5433)), MESH, commit(True, 5433)), "the port first"


@pytest.mark.rule("G8")
def test_moved_does_not_hide_the_upgrade_warning() -> None:
    def steps(old: Changes, new: Changes) -> list[Step]:
        base = planned(Record(), MESH, old)
        head = planned(base.record, MESH, new)
        return [each for each in plan_mesh(base, head).kept if each.verb is Verb.UPGRADE_DATA]

    moved = {APP: mesh_files(NOTHING)[APP].decode() + MOVED}
    old, new = app("1.9.3"), app("1.10.0")
    (warning,) = steps(old, new)
    assert steps({**old, **moved}, {**new, **moved}) == steps(old, {**new, **moved}) == [warning]
    assert steps(new, {**old, **moved})[0].why[1] != warning.why[1], "a restored backup is not migrated"
