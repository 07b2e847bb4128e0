"""Image changes and reverts that need a data migration are reported before the merge (G8)."""

from __future__ import annotations

import re
from functools import partial
from hashlib import sha256

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.image_versions import collation_differs, compare_versions, version_of
from gitmesh.core.model.mesh import Upgrade
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.record import DataOrigin, Record, from_json, to_json
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.node_plan import plan_node
from gitmesh.core.resolve.resolver import Resolution
from tests.cases.support import mesh_files
from tests.core.commit_sequence import (
    MESH,
    Changes,
    declared,
    deploy_first,
    deploy_next,
    old_record,
    resolve_next,
)
from tests.core.definitions import refusal_text, refusals_of, with_container
from tests.core.resolve.support import APP, BASE_CASE, resolved

STORE = "assignments/sparta/postgres.yaml"
DATA = "/var/lib/mesh/postgres/data"
MOVED = "moved: {data: true}\n"
HELD = "holds: [mesh-store]\n"


def postgres(version: str) -> Changes:
    """Return the postgres module at `version`, with manual migration."""
    return _module_at_version(
        "postgres", "17.6", version, "{major: manual}", "      PGDATA: /var/lib/postgresql/data\n"
    )


def app(version: str) -> Changes:
    """Return the app module at `version`, with automatic migration."""
    return _module_at_version("app", "1.0", version, "{minor: automatic}")


def pinned(tag: str) -> str:
    """Return the tag with a digest of its own, because a new version with the old digest is refused."""
    return f"{tag}@sha256:{sha256(tag.encode()).hexdigest()}"


def _module_at_version(module: str, was: str, version: str, upgrade: str, env: str = "") -> Changes:
    path = f"modules/{module}/module.yaml"
    text = (
        mesh_files(BASE_CASE)[path]
        .decode()
        .replace(f"/{module}:{was}@sha256:{'0' * 64}", f"/{module}:{pinned(version)}")
    )
    text = text.replace("    env:\n", f"    env:\n{env}")
    return {path: text.replace("    user:", f"    upgrade: {upgrade}\n    user:")}


def placed(where: str, more: str = "") -> Changes:
    return {STORE: f"{HELD}place: {{data: {where}}}\n{more}"}


def refused(record: Record, *changes: Changes) -> Refusal:
    """Return the commit's only refusal, asserting that it concerns an upgrade."""
    found, codes = resolve_next(record, MESH, *changes)
    assert codes == {Code.UPGRADE_UNSAID}
    (refusal,) = found.refusals
    return refusal


@pytest.mark.parametrize(
    ("tag", "version"),
    [("17.6", "17"), ("17.6-alpine", "17"), ("v2.4.1", "2"), ("18beta1", "18"), ("latest", None),
     ("pg17", "17"), ("0.8.1-pg18", "18"), ("1a2b3c", None), ("9", "9"),
     ("postgresql-v2.20.2", "2"), ("alpine-3.22", None)],
)  # fmt: skip
def test_a_version_is_read_from_a_tag_that_begins_with_one(tag: str, version: str | None) -> None:
    image = f"registry.example.org:5000/x/postgres:{tag}@sha256:00"
    assert version_of(image, Upgrade(1, manual=True)) == version
    assert version_of(image, Upgrade(1, manual=True, version="16.1")) == "16"


def test_versions_compare_numerically_on_common_prefix() -> None:
    assert compare_versions("1.9", "1.10") < 0 < compare_versions("2", "1.10")
    assert compare_versions("1", "1.10") == 0


@pytest.mark.parametrize(
    ("tag", "upgrade", "words"),
    [
        ("latest", "{major: manual}", "the image's tag `latest` does not begin with a version"),
        ("0.8.1-pg17", "{major: manual, version: '16'}", "version 16 is not in the image's tag"),
    ],
)
def test_tag_without_version_is_refused(tag: str, upgrade: str, words: str) -> None:
    (refusal,) = refusals_of(with_container(f"upgrade: {upgrade}").replace("app:1@", f"app:{tag}@"))
    assert words in refusal_text(refusal)
    fitting = with_container("upgrade: {major: manual, version: '17'}")
    assert not refusals_of(fitting.replace("app:1@", "app:0.8.1-pg17@"))
    assert not refusals_of(fitting.replace("app:1@", "app:latest@"))


@pytest.mark.rule("G8")
def test_unmigrated_major_upgrade_is_refused_with_fix() -> None:
    record = deploy_first(MESH, postgres("17.6"))
    assert record.of("postgres@sparta").versions == {"postgres": "17"}
    assert deploy_next(record, MESH, postgres("17.7"))
    refusal = refused(record, postgres("18.1"))
    assert refusal.message.endswith("version 17, but this image reads only version 18")
    assert refusal.answers[0].command == f"gitmesh place postgres@sparta data {DATA}-18"

    moving = deploy_next(record, MESH, postgres("18.1"), placed(f"{DATA}-18"))
    kept = moving.of("postgres@sparta")
    assert (kept.versions, kept.earlier) == ({"postgres": "18"}, {"postgres": "17"})
    assert kept.moving == {"data": DataOrigin("sparta", DATA)}, "nothing starts before the data is there"
    assert deploy_next(moving, MESH, postgres("17.6")).of("postgres@sparta").earlier == {}, (
        "it may be given up"
    )
    assert refused(moving, postgres("18.1"), {STORE: HELD}), "in its old place is the old data"

    done = deploy_next(moving, MESH, postgres("18.1"), placed(f"{DATA}-18", MOVED))
    assert done.of("postgres@sparta").earlier == {}
    (old,) = done.orphans.values()
    assert (old.where, old.versions) == (DATA, {"postgres": "17"})
    again = refused(done, postgres("19.0"), placed(f"{DATA}-18", MOVED))
    assert again.answers[0].command == f"gitmesh place postgres@sparta data {DATA}-19"


def test_suggested_path_is_outside_engine_volumes() -> None:
    volume = placed("/var/lib/docker/volumes/app_db/_data")
    refusal = refused(deploy_first(MESH, postgres("17.6"), volume), postgres("18.1"), volume)
    assert refusal.answers[0].command == f"gitmesh place postgres@sparta data {DATA}-18"


@pytest.mark.rule("G8")
def test_official_image_has_default_upgrade_policy() -> None:
    """This covers modules that predate the `upgrade` key."""
    record = deploy_first(MESH)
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
def test_extension_images_have_default_upgrade_policy(image: str) -> None:
    def silent(major: int) -> Changes:
        path = "modules/postgres/module.yaml"
        text = str(postgres("17.6")[path]).replace("    upgrade: {major: manual}\n", "")
        return {path: re.sub(r"[\w./]*postgres:17\.6@\S+", pinned(image.format(major)), text)}

    assert refused(deploy_first(MESH, silent(17)), silent(18)).answers[0].command.endswith(f"{DATA}-18")


@pytest.mark.rule("G8")
def test_moved_confirms_in_place_migration() -> None:
    record = deploy_first(MESH, postgres("17.6"))
    upgraded = deploy_next(record, MESH, postgres("18.1"), {STORE: HELD + MOVED})
    assert upgraded.of("postgres@sparta").versions == {"postgres": "18"}
    assert refused(upgraded, postgres("17.6"), {STORE: HELD + MOVED}), "the revert is the same kind of change"


@pytest.mark.rule("G8")
def test_automatic_migration_allows_upgrade_only() -> None:
    record = deploy_first(MESH, app("1.9.3"))
    assert deploy_next(record, MESH, app("1.9.1"))
    up = deploy_next(record, MESH, app("1.10.0"))
    assert up.of("app@athens").versions == {"app": "1.10"}
    refusal = refused(up, app("1.9.3"))
    assert "version 1.10, but this image reads only version 1.9 and earlier" in refusal.message
    assert refusal.answers[0].command == "gitmesh assign app athens --moved data --moved database"
    said = mesh_files(BASE_CASE)[APP].decode() + MOVED
    back = deploy_next(up, MESH, app("1.9.3"), {APP: said})
    assert back.of("app@athens").versions == {"app": "1.9"}
    leftover = refused(deploy_next(back, MESH, app("1.10.0"), {APP: said}), app("1.9.3"), {APP: said})
    assert leftover.answers[0].text.startswith(f"remove the leftover `moved` from {APP}")


@pytest.mark.rule("G8")
def test_reclaimed_data_keeps_its_version() -> None:
    drop = {"mesh.yaml": f"{MESH['mesh.yaml']}allow: {{drop: [athens]}}\n"}
    left = deploy_next(deploy_first(MESH, app("1.10.0")), MESH, app("1.10.0"), {APP: None}, drop)
    assert {each.versions["app"] for each in left.orphans.values()} == {"1.10"}
    refused(left, app("1.9.3"))
    assert not deploy_next(left, MESH, app("1.11.0")).orphans


@pytest.mark.rule("G8")
def test_fresh_data_needs_no_migration() -> None:
    record = deploy_first(MESH, postgres("17.6"))
    anew = placed(f"{DATA}-18", "fresh: [data]\n")
    kept = deploy_next(record, MESH, postgres("18.1"), anew).of("postgres@sparta")
    assert (kept.versions, kept.earlier) == ({"postgres": "18"}, {})


@pytest.mark.rule("G8")
def test_shared_image_is_refused_once() -> None:
    both = {"assignments/delphi/postgres.yaml": ""}
    pins = {APP: f"{mesh_files(BASE_CASE)[APP].decode()}pins: {{database: postgres@sparta}}\n"}
    record = deploy_first(MESH, postgres("17.6"), both, pins)
    refusal = refused(record, postgres("18.1"), both, pins)
    assert [each.command for each in refusal.answers] == [
        f"gitmesh place postgres@delphi data {DATA}-18",
        f"gitmesh place postgres@sparta data {DATA}-18",
        None,
    ]


def test_versions_that_an_old_record_lacks_are_taken_from_the_modules() -> None:
    noted = deploy_next(old_record("0.1.0"), MESH, postgres("17.6"))
    assert noted.of("postgres@sparta").versions == {"postgres": "17"}


def test_plan_shows_versions_and_migration() -> None:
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
def test_collation_change_is_detected_from_tags(one: str, other: str, otherwise: bool) -> None:
    images = [f"registry.example.org:5000/x/postgres:{each}@sha256:00" for each in (one, other)]
    assert collation_differs(*images) is collation_differs(*reversed(images)) is otherwise


def planned(record: Record, *changes: Changes) -> Resolution:
    resolution, refusals = resolved({path: text for each in changes for path, text in each.items()}, record)
    assert not refusals
    assert from_json(to_json(resolution.record, "id")) == resolution.record
    return resolution


@pytest.mark.rule("G8")
@pytest.mark.parametrize(("version", "earlier"), [("18.1", "17"), ("17.7", None)])
def test_declaration_marks_move_that_needs_migration(version: str, earlier: str | None) -> None:
    found, _ = resolve_next(deploy_first(MESH, postgres("17.6")), MESH, postgres(version), placed("/srv/new"))
    assert declared(found, "sparta").assignments["postgres@sparta"].directories["data"].earlier == earlier
    said, _ = resolve_next(found.record, MESH, postgres(version), placed("/srv/new", MOVED))
    assert declared(said, "sparta").assignments["postgres@sparta"].directories["data"].earlier == earlier
    on = deploy_next(said.record, MESH, postgres(version), placed("/srv/next"))
    said, _ = resolve_next(on, MESH, postgres(version), placed("/srv/next", MOVED))
    assert declared(said, "sparta").assignments["postgres@sparta"].directories["data"].earlier is None


@pytest.mark.rule("G8")
def test_confirmed_but_unperformed_upgrade_can_be_reverted() -> None:
    word = {STORE: f"{HELD}moved: [data]\n"}
    said = deploy_next(deploy_first(MESH, postgres("17.6")), MESH, postgres("18.1"), word)
    ways = [each.text for each in refused(said, postgres("17.6")).answers]
    assert any("never migrated" in each and "postgres sparta --moved data" in each for each in ways)
    back = deploy_next(deploy_next(said, MESH, postgres("18.1")), MESH, postgres("17.6"), word)
    assert back.of("postgres@sparta").versions == {"postgres": "17"}


@pytest.mark.rule("G8")
def test_plan_warns_that_fresh_keeps_old_version_data() -> None:
    old, _ = resolve_next(Record(), MESH, postgres("17.6"))
    fresh = f"{HELD}fresh: [data]\n"
    new, _ = resolve_next(old.record, MESH, postgres("18.1"), {STORE: fresh})
    assert "18 does not start on data from version 17" in str(plan_mesh(old, new).kept)
    assert "contains `moved`" in refused(new.record, postgres("17.6")).answers[1].text
    deploy_next(new.record, MESH, postgres("17.6"), {STORE: f"{fresh}moved: [data]\n"})


@pytest.mark.parametrize(
    ("was", "now", "anew"),
    [
        ("/var/lib/postgresql/data: ", "/var/lib/postgresql: ", True),
        ("PGDATA: /var/lib/postgresql/data", "PGDATA: /var/lib/postgresql/data/18", True),
        ("/var/lib/postgresql/data", "/data", False),
    ],
)
def test_plan_reports_changed_data_folder(was: str, now: str, anew: bool) -> None:
    old = postgres("17.6")
    base = planned(Record(), old)
    unguarded = old_record("0.1.0")  # the change is refused once the folder is recorded
    head = planned(unguarded, {path: str(text).replace(was, now) for path, text in old.items()})
    (changed,) = plan_node(build_declarations(base)["sparta"], build_declarations(head)["sparta"])
    assert (Verb.BEGIN_EMPTY in [each.verb for each in changed.steps]) == anew


def test_migrated_version_may_change_data_folder() -> None:
    base = planned(Record(), MESH, postgres("17.6"))
    moved = "PGDATA: /var/lib/postgresql/data", "PGDATA: /var/lib/postgresql/data/18"
    new = {path: str(text).replace(*moved) for path, text in postgres("18.1").items()}
    head = planned(base.record, MESH, new, placed(f"{DATA}-18"))
    (changed,) = plan_node(build_declarations(base)["sparta"], build_declarations(head)["sparta"])
    assert Verb.BEGIN_EMPTY not in [each.verb for each in changed.steps]


@pytest.mark.rule("G8")
@pytest.mark.parametrize("change", ["its server moves", "its module is renamed"])
def test_service_awaiting_upgrade_keeps_its_dependencies(change: str) -> None:
    def commit(version: str, said: str, changed: bool) -> Changes:
        ((path, module),) = _module_at_version("app", "1.0", version, "{major: manual}").items()
        mine = mesh_files(BASE_CASE)[APP].decode() + said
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
    record = deploy_first(MESH, commit("1.0", "", changed=False))
    waiting = deploy_next(record, MESH, commit("2.0", place, changed=False))
    for before in (record, waiting):
        refusal = refused(before, commit("2.0", place, changed=True))
        assert "version 1 must keep running" in refusal.message
        assert str(refusal.answers[-1].command).endswith(" athens --moved data")
    assert deploy_next(waiting, MESH, commit("2.0", f"{place}moved: [data]\n", changed=True))
    assert deploy_next(waiting, MESH, commit("1.0", "", changed=True)), "or the upgrade is given up"


def awaiting(held: str, upgraded: bool, port: int = 5432) -> Changes:
    """Return the commit before the server's or consumer's upgrade, or the commit that starts it."""
    if held == "the server":
        data = ", data: /srv/pg-18" * upgraded
        return {**postgres("18.1" if upgraded else "17.6"), STORE: f"{HELD}place: {{sql: {port}{data}}}\n"}
    return {
        **_module_at_version("app", "1.0", "2.0" if upgraded else "1.0", "{major: manual}"),
        APP: mesh_files(BASE_CASE)[APP].decode() + "place: {data: /srv/app-2}\n" * upgraded,
        STORE: f"{HELD}place: {{sql: {port}}}\n",
    }


@pytest.mark.rule("G8")
@pytest.mark.parametrize(
    ("held", "needs"), [("the consumer", {"athens", "sparta"}), ("the server", {"sparta"})]
)
def test_address_in_use_cannot_change_during_upgrade(held: str, needs: set[str]) -> None:
    record = deploy_first(MESH, awaiting(held, False))
    waiting = deploy_next(record, MESH, awaiting(held, True))
    for node in ("athens", "sparta", "delphi"):
        path = f"nodes/{node}.yaml"
        other = {path: mesh_files(BASE_CASE)[path].decode().replace("10.7.0.", "10.7.1.")}
        for before in (record, waiting):
            if node in needs:
                assert "at 10.7.0." in refused(before, awaiting(held, True), other).message
            else:
                assert deploy_next(before, MESH, awaiting(held, True), other)
        given_up = deploy_next(waiting, MESH, awaiting(held, False), other)
        assert deploy_next(given_up, MESH, awaiting(held, True), other), "the address first"


def test_unrelated_port_may_change_during_upgrade() -> None:
    def with_metrics(port: int) -> Changes:
        path = "modules/postgres/module.yaml"
        text = mesh_files(BASE_CASE)[path].decode().replace("[sql]", "[sql, metrics]")
        text = text.replace("requires:\n", "requires:\n  metrics: {host: port, listens: 9187}\n")
        return {path: text, STORE: f"{HELD}place: {{sql: 5432, metrics: {port}}}\n"}

    record = deploy_first(MESH, awaiting("the consumer", False), with_metrics(9187))
    assert deploy_next(record, MESH, awaiting("the consumer", True), with_metrics(9188))


@pytest.mark.rule("G8")
@pytest.mark.parametrize("held", ["the consumer", "the server"])
def test_port_in_use_cannot_change_during_upgrade(held: str) -> None:
    commit = partial(awaiting, held)
    record = deploy_first(MESH, commit(False, 5432))
    waiting = deploy_next(record, MESH, commit(True, 5432))
    for before in (record, waiting):
        assert "port 5432" in refused(before, commit(True, 5433)).message
    assert deploy_next(deploy_next(waiting, MESH, commit(False, 5433)), MESH, commit(True, 5433)), (
        "the port first"
    )


@pytest.mark.rule("G8")
def test_moved_does_not_hide_the_upgrade_warning() -> None:
    def steps(old: Changes, new: Changes) -> list[Step]:
        base = planned(Record(), MESH, old)
        head = planned(base.record, MESH, new)
        return [each for each in plan_mesh(base, head).kept if each.verb is Verb.UPGRADE_DATA]

    moved = {APP: mesh_files(BASE_CASE)[APP].decode() + MOVED}
    old, new = app("1.9.3"), app("1.10.0")
    (warning,) = steps(old, new)
    assert steps({**old, **moved}, {**new, **moved}) == steps(old, {**new, **moved}) == [warning]
    assert steps(new, {**old, **moved})[0].why[1] != warning.why[1], "a restored backup is not migrated"
