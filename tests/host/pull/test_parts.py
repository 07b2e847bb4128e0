"""A node assembles its declaration from verified parts and the shared network."""

from __future__ import annotations

import msgspec
import pytest

from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.status.published import fetch_published
from gitmesh.assess.service_facts import service_facts
from gitmesh.assess.uses import uses_of
from gitmesh.core.model import size_limits
from gitmesh.core.model.frozen_text import has_verification_code
from gitmesh.core.model.record import Record
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.node.state import StateStore
from gitmesh.host.runtimes.base import hosts_path
from gitmesh.host.runtimes.podman.runtime import with_quadlet
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.documents import node_ref, shard_ref
from gitmesh.trust.errors import VerificationReason
from tests.host.settled_mesh import deployed_files, report_ref
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

PROBE = """\
module: probe
requires:
  target: {operator: {type: string}}
  stats: {module: analytics-site, domain: probe.example.org}
containers:
  probe:
    image: docker.io/library/probe:1@sha256:%s
    env: {LITERAL: literal.hellas.internal, VALUE: '${target:value}', ANSWER: '${stats:site}'}
    files: {/etc/probe.conf: {from: probe.conf}}
"""
NEW_NODES = {"literal": "10.9.0.1", "file": "10.9.0.2", "value": "10.9.0.3", "answer": "10.9.0.4"}


def accepted(world: World, node: str) -> dict[str, bytes]:
    with RootDir(world.root(node)) as root:
        return StateStore(root).accepted() or {}


def add_nodes(world: World) -> None:
    for name, address in NEW_NODES.items():
        world.write(f"nodes/{name}.yaml", f"address: {address}\n")


def deploy(world: World) -> None:
    world.commit_push()
    result = world.deploy()
    assert not result.refusals and result.pushed


def test_a_node_keeps_its_declaration_until_every_part_is_valid(world: World) -> None:
    refs = {
        "declaration/athens.json": node_ref("delphi"),
        "slice/athens.json": node_ref("delphi"),
        "network.json": shard_ref("0"),
    }
    stored, running = accepted(world, "delphi"), deployed_files(world.root("delphi"))
    add_nodes(world)
    world.write("assignments/athens/miniflux.yaml", "values: {web.name: news.example.org}\n")
    deploy(world)
    for path, ref in refs.items():
        good = world.files(ref)
        other = world.files(node_ref("delphi"))["declaration/sparta.json"]
        for files, reason in (
            ({name: blob for name, blob in good.items() if name != path}, VerificationReason.MISSING),
            (good | {path: other}, VerificationReason.DIGEST),
            (good | {path: stored[path]}, VerificationReason.DIGEST),
            (good | {path: good[path].ljust(size_limits.PART + 1)}, VerificationReason.MALFORMED),
        ):
            world.send(ref, files)
            pulled = world.pull("delphi")
            assert pulled.seq == 1 and path in pulled.stale and has_verification_code(pulled.stale, reason)
            assert accepted(world, "delphi") == stored
            # The vault works from the deploy branch, which is intact.
            now = deployed_files(world.root("delphi"))
            assert all(now[each] == running[each] for each in running if "gitmesh-vault" not in each)
        world.send(ref, good | {"slice/unlisted.json": b"{}"})
    pulled = world.pull("delphi")
    assert (pulled.seq, pulled.stale) == (2, "")
    assert "slice/unlisted.json" not in accepted(world, "delphi")


def test_containers_resolve_names_from_any_source(world: World) -> None:
    world.write("modules/probe/module.yaml", PROBE % ("a" * 64))
    world.write("modules/probe/probe.conf", "file.hellas.internal\n")
    world.write("assignments/athens/probe.yaml", "values: {target: value.hellas.internal}\n")
    world.edit("contracts/analytics-site.yaml", ["fields", "site", "pattern"], "[0-9a-z.-]+")
    add_nodes(world)
    deploy(world)
    world.pull("athens")
    files = accepted(world, "athens")
    declaration = read_declaration(files["declaration.json"], files)
    values = Values({}, {"probe@athens.stats": {"site": "answer.hellas.internal"}})
    with RootDir(world.root("athens")) as root:
        items = with_quadlet(root, declaration, values).items(
            fill(declaration, values).assignments["probe@athens"]
        )
    hosts = items[hosts_path("probe@athens", "probe")].content.decode().splitlines()
    assert {f"{address} {name}.hellas.internal" for name, address in NEW_NODES.items()} <= set(hosts)


@pytest.mark.parametrize("wireguard", [False, True])
def test_only_wireguard_nodes_must_report_a_new_network(
    world: World, wireguard: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def is_current() -> bool:
        status = collect_status(world.mesh)
        return next(each for each in status.nodes if each.node == "athens").has_accepted(status.seq)

    monkeypatch.setattr("time.time", lambda: float(world.now))
    if wireguard:
        world.edit("nodes/athens.yaml", ["wireguard"], {})
        world.edit("nodes/athens.yaml", ["address"], "10.213.0.1")
        deploy(world)
        world.pull("athens")
    own, report = world.refs(node_ref("athens")), world.refs(report_ref("athens"))
    add_nodes(world)  # seven nodes stagger their reports
    deploy(world)
    assert world.refs(node_ref("athens")) == own
    assert is_current() != wireguard
    world.pull("athens")
    assert (world.refs(report_ref("athens")) != report) == wireguard
    assert is_current()


def test_outlines_agree_with_full_declarations(world: World) -> None:
    published = fetch_published(world.mesh, None)
    full = published.declarations()
    outlines = published.outlines().values()
    assert service_facts(outlines, Record()) == service_facts(full.values(), Record())
    assert uses_of(outlines, published.record) == uses_of(full.values(), published.record)
    part = next(path for path in published.branch if "/declaration/" in path)
    altered = msgspec.structs.replace(published, branch={**published.branch, part: b"{}"})
    assert full.keys() - altered.outlines().keys() == {part.split("/")[1]}
