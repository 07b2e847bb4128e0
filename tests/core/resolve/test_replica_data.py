"""Swaps, removed replicas and transfers of a replicated service, from the commit to its confirmation."""

from types import SimpleNamespace

import pytest

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.checks.mass_removal import removed_node_warnings
from gitmesh.deploy.confirmed_facts import _has_no_jobs
from gitmesh.fsops import RootDir
from gitmesh.host.data.store import unknown_directories
from tests.core.data.histories import BASE
from tests.core.replicated import SHOP, accepted, declared_specs, shop_file, shop_mesh
from tests.core.resolve.support import APP, resolved
from tests.core.resolve.transfer_setup import MOVE_SERVER, START, UPGRADE, revoke

pytestmark = pytest.mark.rule("B26")
ENROLLED = {path: text for path, text in START.items() if path.startswith("nodes/")}
PINS = {"database": "postgres@sparta"}
EDGE = "assignments/delphi/edge.yaml"


def mesh(lead, *replicas, **settings):
    files = shop_mesh() | ENROLLED
    del files[SHOP]
    return files | {f"assignments/{lead}/shop.yaml": shop_file(*replicas, **{"pins": PINS} | settings)}


def pinned_app(server):
    return BASE[APP] + f"pins: {{database: {server}}}\n"


@pytest.fixture(scope="module")
def three():
    return accepted(mesh("athens", "delphi", "sparta")).record


def test_swap_moves_nothing_and_awaits_the_former_lead(three):
    files = mesh("sparta", "athens", "delphi")
    record = accepted(files, three).record
    entry = record.of("shop@sparta")
    assert (entry.former_leads, entry.former_replicas, entry.ran_as) == (("shop@athens",), (), ())
    assert not record.transfers and not record.orphans
    assert accepted(files, record).record == record

    confirmed = apply_confirmations(record, ["shop@athens:no-jobs"])
    assert not accepted(files, confirmed).record.of("shop@sparta").former_leads
    assert not accepted(files | revoke("athens"), record).record.of("shop@sparta").former_leads


@pytest.mark.parametrize(("lead", "awaited"), [("athens", ()), ("delphi", ("shop@athens",))])
def test_lead_that_never_had_jobs_is_not_awaited(three, lead, awaited):
    record = accepted(mesh("sparta", "athens", "delphi"), three).record
    record = accepted(mesh(lead, *({"athens", "delphi", "sparta"} - {lead})), record).record
    assert record.of(f"shop@{lead}").former_leads == awaited


@pytest.mark.parametrize(
    ("seq", "runs", "replicas", "is_confirmed"),
    [
        (2, ["shop@athens"], ["shop@athens"], True),
        (2, [], None, True),
        (2, ["shop@athens"], None, False),
        (1, ["shop@athens"], ["shop@athens"], False),
    ],
)
def test_former_lead_confirms_under_the_current_deploy(seq, runs, replicas, is_confirmed):
    report = SimpleNamespace(deploy_seq=seq, runs=runs, replicas=replicas)
    assert _has_no_jobs(report, SimpleNamespace(deploy=SimpleNamespace(seq=2)), "shop@athens") is is_confirmed


def test_database_move_stops_current_and_removed_replicas_until_they_are_revoked(three):
    removed = accepted(mesh("athens", "sparta"), three).record
    assert removed.of("shop@athens").former_replicas == ("shop@delphi",)
    files = mesh("athens", "sparta", pins={"database": "postgres@athens"})
    files |= {"assignments/athens/postgres.yaml": "", APP: pinned_app("postgres@sparta")}

    def stopping(record, changes):
        (transfer,) = resolved(files | changes, record)[0].record.transfers.values()
        assert transfer.spec.replica_nodes <= transfer.spec.nodes.keys() and not transfer.spec.cancelled
        return transfer.spec.replicas

    assert stopping(removed, {}) == ("shop@delphi", "shop@sparta")
    assert stopping(accepted(files, removed).record, revoke("delphi")) == ("shop@sparta",)
    assert stopping(apply_confirmations(removed, ["shop@delphi:removed"]), {}) == ("shop@sparta",)


def test_upgrade_stops_every_copy_of_a_replicated_consumer(three):
    upgrade = {path: text.replace("0" * 64, "1" * 64) for path, text in UPGRADE.items()}
    (transfer,) = accepted(mesh("athens", "delphi", "sparta") | upgrade, three).record.transfers.values()
    assert transfer.spec.replicas == ("shop@athens", "shop@delphi", "shop@sparta")


def test_replicas_keep_the_old_address_while_their_server_moves(three):
    files = mesh("athens", "delphi", "sparta", pins={"database": "postgres@athens"}) | MOVE_SERVER
    files[APP] = pinned_app("postgres@athens")
    (transfer,) = accepted(files, three).record.transfers.values()
    assert {"shop@delphi", "shop@sparta"} <= {*transfer.spec.holds} and not transfer.spec.replicas


def test_removed_node_is_warned_of_its_replica():
    files = mesh("athens", "thebes") | {"nodes/thebes.yaml": "address: 10.7.0.40"}
    warnings = removed_node_warnings(accepted(mesh("athens")).mesh, accepted(files).record)
    assert [each.subject for each in warnings] == ["nodes/thebes"]


# --- Edges ---


def edges(lead, *replicas, more=""):
    module = BASE["modules/edge/module.yaml"].replace(
        "requires:\n", "requires:\n  data: {host: directory, owner: '0:0', mode: '0700'}\n"
    )
    text = f"holds: [mesh-edge]\nas: edge\n{more}" + f"replicas: [{', '.join(replicas)}]\n" * bool(replicas)
    files = {
        "modules/edge/module.yaml": module.replace("    publish:", "    mounts: {/data: data}\n    publish:")
    }
    return mesh("athens") | files | {EDGE: None} | {f"assignments/{lead}/edge.yaml": text}


@pytest.mark.parametrize(("before", "after"), [(["sparta"], ["delphi"]), (["sparta"], []), ([], ["delphi"])])
def test_each_edge_keeps_its_own_directory_when_the_lead_changes(before, after):
    old = accepted(edges("delphi", *before))
    new = accepted(edges("sparta", *after), old.record)
    assert not new.record.transfers and not new.record.orphans
    directories = declared_specs(old)["edge@delphi"].directories
    assert all(declared_specs(new)[f"edge@{node}"].directories == directories for node in ("sparta", *after))


def test_edge_replica_is_refused_where_a_purge_would_delete_its_data():
    def codes(record):
        return {each.code for each in resolved(edges("sparta", "delphi"), record)[1]}

    moving = accepted(edges("sparta"), accepted(edges("delphi")).record).record
    assert codes(moving) == {Code.REPLICA_UNSAFE}
    assert codes(apply_confirmations(moving, [f"{id_}:done" for id_ in moving.transfers])) == {
        Code.ORPHAN_FOUND
    }


def test_directory_of_a_replicated_edge_cannot_change_its_path():
    record = accepted(edges("delphi", "sparta")).record
    _, refusals = resolved(edges("delphi", "sparta", more="place: {data: /srv/edge}\n"), record)
    assert [(each.code, each.subject) for each in refusals] == [(Code.REPLICA_UNSAFE, "edge@delphi.data")]


def test_replaced_machine_awaits_no_directory_of_a_replica(tmp_path):
    declarations = build_declarations(accepted(edges("delphi", "sparta")))
    with RootDir(tmp_path) as root:
        awaited = {node: " ".join(unknown_directories(root, each)) for node, each in declarations.items()}
    assert "edge" in awaited["delphi"] and "edge" not in awaited["sparta"]
