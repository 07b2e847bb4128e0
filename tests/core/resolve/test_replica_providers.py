"""What the queue, the edge and Prometheus do for a service with replicas."""

import json
import re

import pytest
from msgspec.structs import replace

from gitmesh.assess.single_points import site_exposures
from gitmesh.assess.uses import uses_of
from gitmesh.assess.what_if import private_queues
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.declare.inputs import affected_nodes, digest_inputs, select_nodes
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.risks import RiskKind
from gitmesh.core.resolve.checks.redis_capacity import full_redis_warnings, ignored_exclusive_warnings
from tests.cases.support import mesh_files
from tests.core.replicated import SHOP, SHOP_MODULE, accepted, declared_specs, shop_file, shop_mesh
from tests.core.resolve.support import BASE_CASE, resolved
from tests.template import bundled_module, template

pytestmark = pytest.mark.rule("B26")
QUEUE = "queue: {module: redis, exclusive: true}"


def mesh(*replicas, requires="", **settings):
    bundled = {path: blob for path, blob in template().items() if path.startswith("contracts/")}
    bundled |= bundled_module("redis") | bundled_module("prometheus")
    files = shop_mesh(*replicas, **settings) | {path: blob.decode() for path, blob in bundled.items()}
    del files["contracts/postgres-database.yaml"], files["contracts/secret.yaml"]
    files["contracts/route.yaml"] = files["contracts/route.yaml"].replace("proxy: {", "proxy: {default: x, ")
    module = SHOP_MODULE.replace("requires:\n", f"requires:\n  {requires}\n")
    if requires == QUEUE:
        module = module.replace("      NODE:", "      REDIS_URL_FILE: {file: '${queue:url}'}\n      NODE:")
    return files | {
        "modules/shop/module.yaml": module,
        "assignments/delphi/redis.yaml": "",
        "assignments/delphi/prometheus.yaml": "",
    }


def test_shared_queue_is_a_single_point_of_failure():
    alone = accepted(mesh(requires=QUEUE))
    two = accepted(mesh("sparta", requires=QUEUE), alone.record)
    three = accepted(mesh("sparta", "delphi", requires=QUEUE), two.record)

    def named(old, new):
        return [each.detail for each in plan_mesh(old, new).risks if each.kind is RiskKind.SINGLE_QUEUE]

    assert (named(alone, two), named(two, three)) == (["redis@delphi"], [])
    uses = uses_of(build_declarations(two).values(), two.record)
    (site,) = (each for each in site_exposures(two.record, uses) if each.service == "shop@athens")
    assert ("redis@delphi", "queue", True) in {
        (each.assignment, each.role, each.is_essential) for each in site.single_points
    }


def test_new_lead_keeps_the_queue():
    files = mesh("sparta", requires=QUEUE)
    before = accepted(files)
    del files[SHOP]
    after = accepted(files | {"assignments/sparta/shop.yaml": shop_file()}, before.record)
    for each in (before, after):
        (consumer,) = declared_specs(each)["redis@delphi"].provides["redis"].consumers
        assert (consumer.as_, consumer.asks, consumer.begun) == ("shop", {"exclusive": True}, 0)
        assert not consumer.awaits and not each.record.orphans


def test_consumer_without_a_free_database_gets_a_warning_before_its_deploy():
    def consumers(numbers, requires=QUEUE):
        files = {}
        for name in (f"job{each}" for each in numbers):
            container = (
                f"{{image: 'example.org/job:1@sha256:{'0' * 64}', env: {{A: {{file: '${{queue:url}}'}}}}}}"
            )
            module = f"module: {name}\nrequires:\n  {requires}\ncontainers:\n  job: {container}\n"
            files[f"modules/{name}/module.yaml"] = module + "unused: {queue: {prefix: none}}\n"
            files[f"assignments/athens/{name}.yaml"] = ""
        return mesh() | files

    def warned(files, deployed):
        new = accepted(files, deployed)
        return [
            each.subject for each in full_redis_warnings(new.reader.bindings.values(), new.record, deployed)
        ]

    shared = "queue: {module: redis}"
    full = accepted(consumers(range(15))).record
    assert warned(consumers(range(15)), EMPTY) == warned(consumers(range(16), shared), EMPTY) == []
    assert warned(consumers(range(16)), full) == ["job15@athens.queue"]
    assert warned(consumers(range(15)) | consumers([15], shared), full) == ["job15@athens.queue"]
    unpurged = accepted(consumers(range(1, 15)), full).record
    assert warned(consumers(range(1, 16)), unpurged) == ["job15@athens.queue"]


@pytest.mark.parametrize(
    ("provision", "requires", "warned"),
    [
        (None, QUEUE, []),
        ("", QUEUE, ["shop@athens.queue"]),
        ("", "cache: {module: redis}", []),
        ("\n    accepts: {exclusive: {type: boolean}}", QUEUE, []),
    ],
)
def test_custom_provisioner_must_accept_exclusive(provision, requires, warned):
    files, path = mesh(requires=requires), "modules/redis/module.yaml"
    if provision is not None:
        custom = "{adapter: exec, in: redis, command: [provision], admin: admin, rotation: two}"
        files[path] = re.sub(r"\{adapter: redis.*", lambda _: custom + provision, files[path])
        files[path] = files[path].replace("${consumer:as}:", "jobs:")
    found = accepted(files)
    assert [e.subject for e in ignored_exclusive_warnings(found.mesh, found.bindings.values())] == warned


STAGE = {"module": "shop", "environment": "staging", "values": {"web.name": "stage.example.org"}}
PREVIEW = "assignments/athens/stage-pr-1.yaml"
OF_STAGE = {"disposable": {"of": "stage", "expires": "2027-01-08T12:00:00Z"}}
LEAD_ONLY = {"lead-only": ["clock"]}


def with_other_services(**settings):
    """Return a replicated shop, a second instance, and a replicated staging instance with a preview."""
    files = mesh("sparta", requires=QUEUE, **LEAD_ONLY, **settings)
    clock = f"containers:\n  clock: {{image: 'example.org/clock:1@sha256:{'0' * 64}'}}\n"
    files["modules/shop/module.yaml"] = files["modules/shop/module.yaml"].replace("containers:\n", clock)
    for path, text in (mesh_files(BASE_CASE) | files).items():
        if path.endswith(("/redis.yaml", "/postgres.yaml", "/edge.yaml")) and path.startswith("assignments/"):
            files[path] = f"{text if isinstance(text, str) else text.decode()}\nshared: true\n"
    return files | {
        "assignments/athens/outlet.yaml": "module: shop\nvalues: {web.name: outlet.example.org}",
        "assignments/athens/stage.yaml": json.dumps(STAGE | LEAD_ONLY | {"replicas": ["sparta"]}),
        PREVIEW: json.dumps(OF_STAGE),
    }


def queue_owners(resolution):
    consumers = declared_specs(resolution)["redis@delphi"].provides["redis"].consumers
    assert all(each.asks == {"exclusive": True} for each in consumers)
    return {each.to: each.as_ for each in consumers}


def test_each_instance_and_preview_has_its_own_queue_and_one_scheduler():
    resolution = accepted(with_other_services())
    leads = {f"{each}@athens" for each in ("shop", "outlet", "stage", "stage-pr-1")}
    owners, specs = queue_owners(resolution), declared_specs(resolution)
    assert owners.keys() == {f"{each}.queue" for each in leads} and len({*owners.values()}) == len(leads)
    assert {id_ for id_, each in specs.items() if "clock" in each.containers} == leads
    assert "stage@sparta" in specs and "stage-pr-1@sparta" not in specs


@pytest.mark.parametrize("is_stopped", [False, True])
@pytest.mark.parametrize(
    ("path", "other"),
    [("assignments/athens/stage.yaml", STAGE), (PREVIEW, OF_STAGE)],
    ids=["stage", "preview"],
)
def test_another_service_cannot_take_the_name_of_a_queue(path, other, is_stopped):
    files = with_other_services(stopped=is_stopped) | {path: json.dumps(other | {"as": "shop"})}
    assert {each.code for each in resolved(files)[1]} == {Code.IDENTITY_HELD}


def test_stopped_service_keeps_its_queue_and_runs_no_scheduler():
    running = accepted(with_other_services())
    stopped = accepted(with_other_services(stopped=True), running.record)
    assert queue_owners(stopped) == queue_owners(running) and not stopped.record.orphans
    assert {id_ for id_, each in declared_specs(stopped).items() if each.stopped} == {
        "shop@athens",
        "shop@sparta",
    }


def test_closed_preview_gives_up_only_its_own_queue():
    files = with_other_services()
    before = accepted(files)
    del files[PREVIEW]
    orphans = accepted(files, before.record).record.orphans.values()
    closed = queue_owners(before)["stage-pr-1@athens.queue"]
    assert [each.as_ for each in orphans if each.contract == "redis"] == [closed]


def test_ordinary_redis_consumer_is_declared_as_before():
    specs = declared_specs(accepted(mesh(requires="cache: {module: redis}")))
    assert [each.asks for each in specs["redis@delphi"].provides["redis"].consumers] == [{}]


def test_private_queue_is_lost_with_each_copy():
    files = mesh("sparta", requires="jobs: {host: volume}")
    redis = f"  redis: {{image: 'docker.io/library/redis:8@sha256:{'0' * 64}', mounts: {{/data: jobs}}}}"
    files["modules/shop/module.yaml"] = files["modules/shop/module.yaml"].replace(
        "\njobs:", f"\n{redis}\njobs:"
    )
    found = [(each.assignment, each.requirement) for each in private_queues(declared_specs(accepted(files)))]
    assert found == [("shop@athens", "jobs"), ("shop@sparta", "jobs")]


def test_sticky_route_is_planned_and_declared():
    values = {"web.name": "shop.example.org", "web.sticky": True}
    plain = accepted(mesh("sparta"))
    sticky = accepted(mesh("sparta", values=values), plain.record)
    assert any("sticky" in each.key for each in plan_mesh(plain, sticky).differences)
    for each, expected in ((plain, None), (sticky, True)):
        routes = declared_specs(each)["edge@delphi"].provides["route"].consumers
        assert [route.asks.get("sticky") for route in routes if route.as_ == "shop"] == [expected]


@pytest.mark.parametrize(
    ("contract", "revoked", "nodes"),
    [
        ("scrape", False, ["athens", "sparta"]),
        ("scrape-token", False, ["athens", "sparta"]),
        ("scrape-token", True, ["athens"]),
    ],
)
def test_prometheus_scrapes_every_trusted_copy(contract, revoked, nodes):
    requires = f"scraped: {{module: {contract}, address: '${{http:address}}'}}"
    resolution = accepted(mesh("sparta", requires=requires))
    if revoked:
        resolution.mesh.nodes["sparta"] = replace(resolution.mesh.nodes["sparta"], state="revoked")
    declaration = build_declarations(resolution)["delphi"]
    files = declaration.assignments["prometheus@delphi"].containers["prometheus"].files
    (file,) = (each for path, each in files.items() if path.endswith("/shop.yml"))
    (config,) = file.tree["scrape_configs"][0]["static_configs"]
    hosts = [each.rpartition(":")[0] for each in config["targets"]]
    assert [each.partition(".")[0] for each in hosts] == nodes
    assert {*hosts} <= declaration.hosts.keys()


def test_incremental_build_of_prometheus_keeps_the_replicas():
    scraped = "scraped: {module: scrape, address: '${http:address}'}"
    files = mesh("thebes", requires=scraped) | {"nodes/thebes.yaml": "address: 10.7.0.50"}
    old = accepted(files)
    new = accepted(files | {"assignments/delphi/prometheus.yaml": "values: {retention: 9d}"}, old.record)
    part = select_nodes(new, affected_nodes(digest_inputs(old), digest_inputs(new)))
    assert build_declarations(part)["delphi"].assignments == build_declarations(new)["delphi"].assignments
