"""A registry in the mesh: the nodes' login, and the images that it must keep."""

import pytest
from msgspec.structs import replace

from gitmesh.core.declare.inputs import affected_nodes, digest_inputs
from gitmesh.core.model.backup import RemovedState
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.kept_images import PREVIOUS_IMAGES
from tests.core.commit_sequence import MESH, declared, resolve_next
from tests.template import bundled_module

HOST, ID, MODULE = "registry.example.org", "registry@sparta", "modules/registry/module.yaml"
REGISTRY = "assignments/sparta/registry.yaml"
SHOP, STAGING = "assignments/athens/shop.yaml", "assignments/athens/staging.yaml"


def digest(number):
    return f"sha256:{number:064}"


def files(release=1):
    return {
        **{path: blob.decode() for path, blob in bundled_module("registry").items()},
        **MESH,
        REGISTRY: f"values: {{web.name: {HOST}}}\n",
        "modules/shop/module.yaml": "module: shop\n"
        f"containers: {{web: {{image: '{HOST}/shop:v@{digest(release)}'}}}}\n",
        SHOP: "{}\n",
    }


def deploy(record, *changes):
    resolution, codes = resolve_next(record, *changes)
    assert not codes
    return resolution


def kept(resolution):
    job = declared(resolution, "sparta").assignments[ID].jobs["clean"]
    return job.spec.files["/opt/mesh/deployed"].tree["digests"]


def test_pulling_nodes_and_the_vault_get_only_the_read_login():
    resolution = deploy(EMPTY, files(), {"nodes/idle.yaml": "address: 10.7.0.99\n"})
    (port,) = declared(resolution, "sparta").assignments[ID].containers["gateway"].publish
    for node in ("athens", "delphi"):
        declaration = declared(resolution, node)
        assert declaration.registries[HOST].addresses == (f"{port.address}:{port.port}",)
        assert [each for each in declaration.secrets if each.startswith(ID)] == [f"{ID}.node"]
    assert not declared(resolution, "idle").secrets


def test_releases_change_only_the_list_of_kept_images():
    first = last = deploy(EMPTY, files(0))
    releases = range(1, PREVIOUS_IMAGES + 2)
    for number in releases:
        last = deploy(last.record, files(number))
    assert kept(last) == [digest(each) for each in releases]
    before, after = (declared(each, "sparta").assignments[ID] for each in (first, last))
    assert before.containers == after.containers


def test_image_of_a_stopped_instance_stays_until_it_is_unassigned():
    staging = f"{{module: shop, environment: staging, stopped: true, images: {{web: 'v@{digest(2)}'}}}}\n"
    both = deploy(EMPTY, files(), {STAGING: staging})
    assert kept(both) == [digest(1), digest(2)]
    assert kept(deploy(both.record, files())) == [digest(1)]


def test_previous_images_survive_a_reverted_removal_of_the_registry():
    released = deploy(deploy(EMPTY, files(1)).record, files(2))
    removed = deploy(released.record, {path: text for path, text in files(2).items() if path != REGISTRY})
    assert kept(deploy(removed.record, files(2))) == [digest(1), digest(2)]


@pytest.mark.parametrize("state", [RemovedState.KEPT, RemovedState.PURGED])
def test_removed_service_is_listed_until_its_backups_are_purged(state):
    backups = dict.fromkeys(("gone_athens", "shop_athens"), ("key",))
    record = replace(deploy(EMPTY, files()).record, backups=backups, removed_backups={"gone_athens": state})
    job = declared(deploy(record, files()), "sparta").assignments[ID].jobs["clean"]
    removed = ["gone_athens"] if state is RemovedState.KEPT else []
    assert job.spec.files["/opt/mesh/backed-up"].tree["services"] == [*removed, f"shop_athens {digest(1)}"]


def test_new_port_affects_the_nodes_that_pull():
    alone = {"nodes/idle.yaml": "address: 10.7.0.99\n", "assignments/idle/shop.yaml": "{}\n"}
    old = deploy(EMPTY, files(), alone)
    placed = {MODULE: files()[MODULE].replace("listens: 5000", "listens: 5000, number: 5000")}
    new = deploy(old.record, files(), alone, placed)
    assert "idle" in affected_nodes(digest_inputs(old), digest_inputs(new))


@pytest.mark.parametrize(
    ("path", "old", "new", "code"),
    [
        (MODULE, "node:", "other:", Code.SCHEMA),
        (MODULE, "docker.io", HOST, Code.CYCLE),
    ],
)
def test_unusable_registry_is_refused(path, old, new, code):
    assert resolve_next(EMPTY, files(), {path: files()[path].replace(old, new)})[1] == {code}
