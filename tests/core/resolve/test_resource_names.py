"""The names of databases, from the provider's `serves` through the record to the declarations."""

import pytest

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.data.receipts import receipt_of
from gitmesh.core.definition.provides import provision_warnings
from gitmesh.core.model.format_versions import PREVIOUS_FORMAT
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.transfer import TransferPhase, TransferProgress
from gitmesh.core.resolve.checks.resource_name_checks import resource_name_warnings
from gitmesh.repo.conversions.records import as_once_deployed
from gitmesh.repo.load.commit import load
from tests.cases.support import mesh_files
from tests.core.commit_sequence import (
    APP_VALUES,
    AT_SPARTA,
    declared,
    deploy_first,
    deploy_next,
    old_record,
    resolve_as,
    resolve_next,
)
from tests.core.data.histories import BASE, NODES
from tests.core.resolve.support import APP, BASE_CASE

pytestmark = pytest.mark.rule("B14", "G8")
POSTGRES = "modules/postgres/module.yaml"
PREFIXED = "'x_${consumer:as}'"
CONFIRMED = {APP: APP_VALUES + "moved: [database]\n"}
SECOND = {"assignments/delphi/app.yaml": "values: {web.name: two.example.org}\nfresh: true\n"}
IMAGE = "docker.io/library/idle:1@sha256:" + "0" * 64
IDLE = {
    "modules/idle/module.yaml": f"module: idle\ncontainers: {{a: {{image: '{IMAGE}'}}}}",
    "assignments/athens/idle.yaml": "",
}
REMOVED = {APP: None, **IDLE}


def serving(name="'${consumer:as}'"):
    return {
        POSTGRES: BASE[POSTGRES].replace("'${consumer:as}'", name),
    }


def names(resolution, provider="postgres@sparta"):
    spec = declared(resolution, provider.partition("@")[2]).assignments[provider]
    return spec.provides["postgres-database"].names


def warned(resolution):
    return [each.subject for each in resource_name_warnings(resolution.reader, resolution.record)]


@pytest.mark.parametrize(
    "name",
    [
        "postgres",
        "'App_${consumer:as}'",
        "'${consumer:login}'",
        "a_until_1",
        "a" * 41,
        "'${consumer:as:dns}'",
    ],
)
def test_unusable_name_is_refused(name):
    assert resolve_next(Record(), serving(name))[1] == {Code.RESOURCE_NAME_BAD}


def test_changed_name_needs_a_confirmation_that_names_the_requirement():
    record = deploy_first(serving())
    for assignment in ({}, {APP: APP_VALUES + "moved: [data]\n"}, {APP: APP_VALUES + "fresh: true\n"}):
        assert resolve_next(record, serving(PREFIXED), assignment)[1] == {Code.RESOURCE_NAME_CHANGED}
    renamed, codes = resolve_next(record, serving(PREFIXED), CONFIRMED)
    assert (codes, names(renamed), renamed.record.orphans) == (set(), {"app_athens": "x_app_athens"}, {})
    assert resolve_next(renamed.record, serving(), CONFIRMED)[1] == {Code.RESOURCE_NAME_CHANGED}


def test_retained_data_keeps_its_name():
    removed, _ = resolve_next(deploy_first(serving("shop")), serving("shop"), REMOVED)
    assert names(removed) == {"app_athens": "shop"}
    assert resolve_next(removed.record, serving("shop"), REMOVED, SECOND)[1] == {Code.RESOURCE_NAME_HELD}
    assert resolve_next(removed.record, serving(PREFIXED), IDLE)[1] == {Code.RESOURCE_NAME_CHANGED}
    assert not resolve_next(removed.record, serving("shop"), IDLE)[1]


@pytest.mark.parametrize("is_replayed", [False, True])
def test_consumer_of_an_older_format_keeps_its_database_until_the_served_one_is_confirmed(is_replayed):
    record = old_record("0.5.0")  # it is the same whichever name the server served
    if is_replayed:
        record = as_once_deployed(resolve_as("0.5.0", serving(PREFIXED)).record)
    assert (record.gitmesh, record.formats) == ("0.5.0", PREVIOUS_FORMAT if is_replayed else "0.5.0")
    for _ in range(2):
        found, codes = resolve_next(record, serving(PREFIXED))
        assert (codes, names(found), warned(found)) == (set(), {}, ["app@athens.database"])
        record = found.record
    assert (record.of("app@athens").resources["database"].served, record.orphans) == ("x_app_athens", {})
    assert names(resolve_next(record, serving(PREFIXED), SECOND)[0]) == {"app_delphi": "x_app_delphi"}
    assert resolve_next(record, serving())[1] == {Code.RESOURCE_NAME_CHANGED}
    confirmed, codes = resolve_next(record, serving(PREFIXED), CONFIRMED)
    assert (codes, names(confirmed), warned(confirmed)) == (set(), {"app_athens": "x_app_athens"}, [])


TWO_PREFIXES = {
    **{f"nodes/{name}.yaml": BASE[f"nodes/{name}.yaml"] for name in NODES},
    **AT_SPARTA,
    **serving(PREFIXED),
    "assignments/delphi/other.yaml": "",
    "modules/other/module.yaml": serving("'y_${consumer:as}'")[POSTGRES].replace(
        "module: postgres\nseats: [mesh-store]", "module: other"
    ),
}

TO_OTHER = AT_SPARTA[APP].replace("postgres@sparta", "other@delphi")


@pytest.mark.parametrize("is_reverted", [False, True])
def test_move_knows_the_name_at_each_provider(is_reverted):
    moving, _ = resolve_next(deploy_first(TWO_PREFIXES), TWO_PREFIXES, {APP: TO_OTHER})
    if is_reverted:
        moving, _ = resolve_next(moving.record, TWO_PREFIXES)
    assert not moving.refusals
    assert names(moving) == {"app_athens": "x_app_athens"}
    assert names(moving, "other@delphi") == {"app_athens": "y_app_athens"}
    if is_reverted:
        return
    (transfer,) = (each.spec for each in moving.record.transfers.values())
    done = TransferProgress(phase=TransferPhase.DONE, kept={"database": "y_app_athens_until_1800000000"})
    receipt = receipt_of(transfer, dict.fromkeys(transfer.nodes, done), moving.record)
    record = deploy_next(apply_confirmations(moving.record, [receipt]), TWO_PREFIXES, {APP: TO_OTHER})
    assert {(each.where, each.name) for each in record.orphans.values()} == {
        ("postgres@sparta", "x_app_athens"),
        ("other@delphi", "y_app_athens_until_1800000000"),
    }


def test_manual_copy_reads_the_old_name():
    moved = {APP: TO_OTHER + "moved: [database]\n"}
    found, codes = resolve_next(deploy_first(TWO_PREFIXES), TWO_PREFIXES, moved)
    command = declared(found).assignments["app@athens"].bring["database"]
    assert not codes and ' x_app_athens" |' in command and "--database=x_app_athens" in command


@pytest.mark.parametrize("answer", ["", "fresh: [database]\n"])
def test_retained_data_keeps_its_name_when_the_consumer_returns_at_another_provider(answer):
    removed, _ = resolve_next(deploy_first(TWO_PREFIXES), TWO_PREFIXES, REMOVED)
    back, codes = resolve_next(removed.record, TWO_PREFIXES, IDLE, {APP: TO_OTHER + answer})
    assert not codes
    assert names(back) == {"app_athens": "x_app_athens"}
    assert names(back, "other@delphi") == {"app_athens": "y_app_athens"}
    in_transfer = [copy for each in back.record.transfers.values() for copy in each.copies]
    copies = {(each.where, each.name) for each in (*back.record.orphans.values(), *in_transfer) if each.name}
    assert copies <= {("postgres@sparta", "x_app_athens"), ("other@delphi", "y_app_athens")}


@pytest.mark.parametrize(("is_old", "expected"), [(False, {"app_athens": "x_app_athens"}), (True, {})])
def test_fresh_start_elsewhere_leaves_an_orphan_with_the_old_name(is_old, expected):
    record = deploy_next(old_record("0.5.0") if is_old else Record(), TWO_PREFIXES)
    found, codes = resolve_next(record, TWO_PREFIXES, {APP: TO_OTHER + "fresh: [database]\n"})
    assert (codes, names(found)) == (set(), expected)
    assert names(found, "other@delphi") == {"app_athens": "y_app_athens"}


def test_suspected_rename_shows_the_served_name():
    module = "modules/app/module.yaml"
    renamed = BASE[module].replace("  database:", "  store:").replace("${database:", "${store:")
    renamed = renamed.replace("postgres-database}", "postgres-database, as: store}")
    found, codes = resolve_next(deploy_first(serving(PREFIXED)), serving(PREFIXED), {module: renamed})
    assert codes == {Code.MOVE_UNSAID} and "`x_app_athens`" in found.refusals[0].message


@pytest.mark.parametrize(
    ("user", "is_warned"),
    [("x_${consumer:login}", True), ("${consumer:login}.x", True), ("${consumer:login}", False)],
)
def test_login_that_the_adapter_does_not_create_is_reported(user, is_warned):
    module = serving(f"{PREFIXED}, user: '{user}'")[POSTGRES]
    mesh, refusals = load(mesh_files(BASE_CASE) | {POSTGRES: module.encode()})
    warnings = provision_warnings(mesh.modules["postgres"], mesh.contracts)
    assert not refusals
    assert [(each.code, each.at.keys[-1]) for each in warnings] == [
        (Code.PROVIDES_MISMATCH, "user")
    ] * is_warned
