"""The `backup` section of mesh.yaml: schedules, amounts and exclusions."""

import pytest
from msgspec.structs import replace

from gitmesh.core.model.mesh import Job
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.backups import why_no_log
from gitmesh.core.resolve.checks.backup_checks import (
    backup_warnings,
    release_point_warnings,
    unpaused_replica_warnings,
)
from gitmesh.core.resolve.resolver import Resolution
from tests.core.commit_sequence import resolve_as, resolve_next
from tests.core.replicated import SHOP_MODULE, shop_mesh
from tests.core.resolve.support import MESH_YAML, resolved


def with_backup(setting: str) -> dict[str, str]:
    return {"mesh.yaml": f"{MESH_YAML}backup:\n  url: s3:s3.example.org/bucket\n  {setting}\n"}


def resolve_with(setting: str) -> tuple[Resolution, set[Code]]:
    found, codes = resolve_next(EMPTY, with_backup(setting))
    return found, codes - {Code.HANDED_MISSING}


@pytest.mark.parametrize(
    "setting",
    ["schedules: {app: hourly}", "bandwidth: 2MB/s", "verify-budget: 1GB", "s3-region: a", "s3-lookup: dns"],
)
def test_setting_is_accepted(setting):
    assert resolve_with(setting)[1] == set()


@pytest.mark.parametrize(
    ("rate", "expected"), [("20Mbit/s", 2_500_000), ("800 kbps", 100_000), ("1.5MiB/s", 3 << 19)]
)
def test_bandwidth_distinguishes_bits_from_bytes(rate, expected):
    assert resolve_with(f"bandwidth: {rate}")[0].mesh.backup.bytes_per_second == expected


@pytest.mark.parametrize("schedule", ["init", "'25:00'", "hourly Asia/Nowhere"])
def test_invalid_schedule_of_an_application_is_refused(schedule):
    assert resolve_with(f"schedules: {{app: {schedule}}}")[1] == {Code.SCHEMA}


@pytest.mark.parametrize("entry", ["data/[a", "data/[a/b]", "data/[]", "data/[a-]", "data/a\\", "database/t"])
def test_unusable_exclusion_is_refused_but_an_older_mesh_still_deploys(entry):
    setting = f"exclude: ['app.{entry}']"
    assert resolve_with(setting)[1] == {Code.SCHEMA}
    older = resolve_as("0.3.0", with_backup(setting))
    assert {each.code for each in older.refusals} <= {Code.HANDED_MISSING}
    assert [each.code for each in backup_warnings(older.mesh)] == [Code.SCHEMA]


@pytest.mark.parametrize(
    ("setting", "warnings"),
    [
        ("schedule: '02:00,14:00'", 1),
        ("schedules: {app: 'Mon 2:30,14:00 UTC'}", 1),
        ("schedules: {ap: hourly, app@sparta: hourly, postgres: hourly}", 3),
        ("schedules: {app: '02,14:00', app@athens: '02:00,30:00'}", 0),
        (r"exclude: ['app.data/**/[^a-c]*.log', 'app.data/\[a]', app.database]", 0),
    ],
)
def test_misleading_settings_get_a_warning(setting, warnings):
    found, codes = resolve_with(setting)
    assert not codes
    assert [each.code for each in backup_warnings(found.mesh)] == [Code.SETTING_UNUSED] * warnings


@pytest.mark.parametrize(
    ("replicas", "second", "is_warned"),
    [(["sparta"], True, True), (["sparta"], False, False), ([], True, False)],
)
def test_replicas_with_two_databases_get_a_warning(replicas, second, is_warned):
    changes = shop_mesh(*replicas, mesh="backup: {url: 's3:s3.example.org/bucket'}\n")
    if second:
        requirement = "requires:\n  archive: {module: postgres-database, as: archive}\n"
        variable = "env:\n      ARCHIVE_URL_FILE: {file: '${archive:url}'}\n"
        module = SHOP_MODULE.replace("requires:\n", requirement).replace("env:\n", variable)
        changes["modules/shop/module.yaml"] = module
    found, _ = resolved(changes)
    codes = [each.code for each in unpaused_replica_warnings(found.mesh, found.record)]
    assert codes == [Code.REPLICA_UNSAFE] * is_warned


@pytest.mark.parametrize(
    ("setting", "codes"),
    [
        ("continuous: 7d", set()),
        ("continuous: 7d\n  append-only: true", {Code.SCHEMA}),
        ("continuous: 7d\n  exclude: [app.database]", {Code.SCHEMA}),
        ("continuous: 7d\n  exclude: [app]", {Code.SCHEMA}),
        ("continuous: 7d\n  exclude: [app.data]", set()),
        ("continuous: 7d\n  exclude: [app.database, postgres]", set()),
    ],
)
def test_continuous_backups_refuse_what_they_cannot_honour(setting, codes):
    assert resolve_with(setting)[1] == codes


def test_before_release_needs_storage_and_names_no_node():
    assert resolve_with("before-release: [app@athens]")[1] == {Code.SCHEMA}
    without_storage = MESH_YAML + "backup: {before-release: [app]}\n"
    assert resolve_next(EMPTY, {"mesh.yaml": without_storage})[1] == {Code.SCHEMA}


@pytest.mark.parametrize(
    ("setting", "has_job", "warnings"),
    [
        ("[app]", True, 0),
        ("[app]", False, 1),
        ("[ap]", True, 1),
        ("[app]\n  exclude: [app.database]", True, 1),
    ],
)
def test_before_release_warns_if_it_protects_nothing(setting, has_job, warnings):
    found, codes = resolve_with(f"before-release: {setting}")
    app = found.mesh.modules["app"]
    name, container = next(iter(app.containers.items()))
    jobs = {"migrate": Job("migrate", app.at, "release", "like", name, container)} if has_job else {}
    mesh = replace(found.mesh, modules={**found.mesh.modules, "app": replace(app, jobs=jobs)})
    assert not codes
    assert [each.code for each in release_point_warnings(mesh, found.record)] == [
        Code.SETTING_UNUSED
    ] * warnings


def test_a_postgresql_image_from_a_mirror_is_covered():
    mesh = resolve_with("continuous: 7d")[0].mesh
    module, image = mesh.modules["postgres"], "mirror.example.org:5000/hub/postgres:17"
    copied = replace(
        module, containers={name: replace(x, image=image) for name, x in module.containers.items()}
    )
    assert why_no_log(replace(mesh, modules={**mesh.modules, "postgres": copied}), "postgres@sparta") == ""


def test_only_a_known_postgresql_image_that_is_not_excluded_is_covered():
    mesh = resolve_with("continuous: 7d")[0].mesh
    assert (why_no_log(mesh, "postgres@sparta"), why_no_log(mesh, "app@athens")) == ("", None)
    module = mesh.modules["postgres"]
    fork = {name: replace(each, image="example.org/fork:1") for name, each in module.containers.items()}
    for other in (replace(module, containers=fork), replace(module, provides={})):
        assert why_no_log(replace(mesh, modules={**mesh.modules, "postgres": other}), "postgres@sparta")
    assert why_no_log(replace(mesh, backup=replace(mesh.backup, exclude=("postgres",))), "postgres@sparta")
