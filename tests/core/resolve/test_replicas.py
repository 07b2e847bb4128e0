"""A replica has its own ports and machine, and shares everything else with its lead."""

import json

import jsonschema
import pytest

from gitmesh.assets import asset
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.declare.inputs import affected_nodes, digest_inputs, select_nodes
from gitmesh.core.model.codec import encode_document
from gitmesh.core.model.record import from_json, to_json
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.replicas import all_copies, lead_of
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.checks.replica_checks import private_server_warnings
from gitmesh.host.node.outbox import Outbox
from gitmesh.host.providers.provision import ProvisionResult
from gitmesh.host.pull.reporting.node_documents import answers_by_node
from tests.cases.support import HERE, mesh_files
from tests.core.replicated import SHOP, SHOP_MODULE, accepted, declared_specs, shop_file, shop_mesh
from tests.core.resolve.support import BASE_CASE, resolved

pytestmark = pytest.mark.rule("B26")

BASE = {path: blob.decode() for path, blob in mesh_files(BASE_CASE).items()}
COPIES = ("shop@athens", "shop@delphi", "shop@sparta")
THREE = shop_mesh("sparta", "delphi")
MODULE = "modules/shop/module.yaml"


def with_module(old, new):
    assert old in SHOP_MODULE
    return THREE | {MODULE: SHOP_MODULE.replace(old, new)}


def shop_consumers(spec, contract):
    return [each for each in spec.provides[contract].consumers if each.as_ == "shop"]


def test_three_copies_have_one_database_one_backup_and_one_set_of_jobs():
    storage = (HERE / "resolved/one-handed-value-for-many-nodes/handed/relay.yaml").read_text()
    files = shop_mesh("sparta", "delphi", mesh="backup: {url: 'rest:https://backup.example.org/hellas'}\n")
    files["handed/backup-storage.yaml"] = storage
    resolution, alone = accepted(files), accepted(files | {SHOP: shop_file()})
    specs, nodes = declared_specs(resolution), build_declarations(resolution)

    assert [specs[each].lead for each in COPIES] == ["", "shop@athens", "shop@athens"]
    assert [sorted(specs[each].jobs) for each in COPIES] == [["migrate", "tidy"], [], []]
    assert {specs[each].as_ for each in COPIES} == {"shop"}
    assert [each.to for each in shop_consumers(specs["postgres@sparta"], "postgres-database")] == [
        "shop@athens.database"
    ]
    assert resolution.secrets == alone.secrets
    assert all({"shop@athens.database", "shop@athens.key"} <= each.secrets.keys() for each in nodes.values())
    assert nodes["athens"].backup
    assert [each.backup for each in nodes.values()] == [
        each.backup for each in build_declarations(alone).values()
    ]


def test_each_copy_has_its_own_port_and_the_edge_knows_it():
    resolution = accepted(THREE)
    specs = declared_specs(resolution)
    (route,) = shop_consumers(specs["edge@delphi"], "route")

    assert [each.node for each in route.replicas] == ["delphi", "sparta"]
    for copy in (route, *route.replicas):
        web = specs[f"shop@{copy.node}"].containers["web"]
        (port,) = web.publish
        assert port.address == copy.address == web.env["NODE"] == resolution.mesh.nodes[copy.node].address
        assert copy.asks["upstream"] == f"{copy.node}.hellas.internal:{port.port}"
    assert (
        specs["shop@sparta"].containers["web"].publish[0].port != resolution.ports["postgres@sparta", "sql"]
    )


def test_documents_match_their_schemas():
    resolution = accepted(THREE)
    stored = to_json(resolution.record, resolution.mesh.id)
    jsonschema.validate(stored, json.loads((asset("schemas") / "record.json").read_text()))
    assert from_json(stored) == resolution.record
    schema = json.loads((asset("schemas") / "declaration.json").read_text())
    for each in build_declarations(resolution).values():
        jsonschema.validate(encode_document(each), schema)


def test_every_copy_leads_to_the_assignment():
    resolution = accepted(THREE)
    assert {all_copies(resolution.record)[each] for each in COPIES} == {"shop@athens"}
    assert {lead_of(resolution.mesh, each) for each in COPIES} == {"shop@athens"}
    assert lead_of(resolution.mesh, "app@sparta") == "app@sparta"


def test_answers_reach_every_copy():
    provided = ProvisionResult(answers={"shop@athens.database": {"db": 3}})
    answers = answers_by_node("sparta", build_declarations(accepted(THREE))["sparta"], provided, Outbox())
    assert answers == {
        node: {"shop@athens": {"database": {"db": 3}}} for node in ("athens", "delphi", "sparta")
    }


@pytest.mark.parametrize(
    "changes",
    [
        {"assignments/sparta/app.yaml": "values: {web.name: other.example.org}"},
        {SHOP: None, "assignments/sparta/shop.yaml": shop_file("athens", "delphi")},
    ],
    ids=["new neighbour", "swap"],
)
def test_copies_keep_their_ports(changes):
    # Without `app`, a new allocation would give the copy on athens another port.
    old = accepted(THREE)
    files = THREE | changes | {"assignments/athens/app.yaml": None}
    new, _ = resolved({path: text for path, text in files.items() if text or path != SHOP}, old.record)
    before, after = declared_specs(old), declared_specs(new)
    for id_ in COPIES:
        assert after[id_].containers["web"].publish == before[id_].containers["web"].publish


SPARE = {"nodes/thebes.yaml": "address: 10.7.0.40", "nodes/argos.yaml": "address: 10.7.0.41"}


@pytest.mark.parametrize(
    "changes",
    [
        {SHOP: shop_file("thebes", "argos")},
        {SHOP: shop_file()},
        {"nodes/thebes.yaml": "address: 10.7.0.50"},
        {"assignments/sparta/postgres.yaml": "{holds: [mesh-store], place: {sql: 31500}}"},
        {MODULE: SHOP_MODULE.replace("shop:1.0", "shop:1.1")},
    ],
    ids=["add", "remove", "address", "provider's port", "image"],
)
def test_incremental_and_full_builds_agree(changes):
    files = shop_mesh("thebes") | SPARE
    old = accepted(files)
    new = accepted(files | changes, old.record)
    affected = affected_nodes(digest_inputs(old), digest_inputs(new))
    part = build_declarations(select_nodes(new, affected))
    before, after = build_declarations(old), build_declarations(new)

    assert {"athens", "thebes"} <= affected
    assert all(before[name].assignments == after[name].assignments for name in after.keys() - affected)
    assert all(part[name].assignments == after[name].assignments for name in affected)
    assert plan_mesh(old, new).nodes


LOCAL_SERVER = {
    "assignments/athens/shop.yaml": None,
    "assignments/athens/app.yaml": None,
    "assignments/sparta/shop.yaml": shop_file("delphi"),
    "modules/postgres/module.yaml": BASE["modules/postgres/module.yaml"].replace(
        "5432}", "5432, reach: local}"
    ),
}
REFUSED = {
    "unknown node": (shop_mesh("spatra"), Code.NODE_UNKNOWN),
    "repeated node": (shop_mesh("sparta", "sparta"), Code.SCHEMA),
    "own node": (shop_mesh("athens"), Code.REPLICA_UNSAFE),
    "second assignment": (
        THREE | {"assignments/sparta/shop.yaml": "values: {web.name: other.example.org}"},
        Code.REPLICA_UNSAFE,
    ),
    "stop-first": (with_module("    update: start-first\n", ""), Code.REPLICA_UNSAFE),
    "provider": (
        THREE | {"assignments/sparta/postgres.yaml": "{holds: [mesh-store], replicas: [athens]}"},
        Code.REPLICA_UNSAFE,
    ),
    "local port": (THREE | LOCAL_SERVER, Code.REPLICA_UNSAFE),
    "missing fact": (
        with_module("machine:address", "machine:cpus")
        | {"nodes/athens.yaml": BASE["nodes/athens.yaml"] + "machine: {cpus: 2}\n"},
        Code.VALUE_MISSING,
    ),
}


@pytest.mark.parametrize(("files", "code"), REFUSED.values(), ids=REFUSED)
def test_refusals(files, code):
    _, refusals = resolved({path: text for path, text in files.items() if text or path in BASE})
    assert {each.code for each in refusals} == {code}


@pytest.mark.parametrize(
    ("container", "is_warned"),
    [
        ("{image: 'docker.io/library/redis:8@sha256:" + "1" * 64 + "', mounts: {/data: data}}", True),
        ("{like: web, mounts: {/cache: data}}", False),
    ],
    ids=["private server", "worker's cache"],
)
def test_warning_for_data_that_the_copies_do_not_share(container, is_warned):
    module = SHOP_MODULE.replace("requires:\n", "requires:\n  data: {host: volume}\n")
    files = {MODULE: module.replace("jobs:\n", f"  other: {container}\njobs:\n")}
    codes = [each.code for each in private_server_warnings(accepted(THREE | files).mesh)]
    assert codes == [Code.REPLICA_UNSAFE] * is_warned
    assert not list(private_server_warnings(accepted(shop_mesh() | files).mesh))
