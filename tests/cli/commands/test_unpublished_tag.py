"""Makers skip the images of some releases. A bundled module must then get a later one."""

import pytest

from gitmesh import __version__
from gitmesh.app.images.bundled import copy_module, prepare_bundled_update
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.catalogue.bundled import files_of, module_path, release_files, stamped
from gitmesh.catalogue.bundled_images import bundled_images
from tests.images.local_registry import serving

pytestmark = [pytest.mark.integration, pytest.mark.real]


@pytest.mark.parametrize("name", ["mediawiki", "synapse"])
@pytest.mark.system
def test_a_later_release_replaces_a_bundled_tag_that_does_not_exist(world, tmp_path, name):
    (bundled,), (old,), main = bundled_images(name), bundled_images(name, "0.6.0"), module_path(name)
    with serving(tmp_path) as registry:
        later = f"{bundled.image}0"
        pinned = f"{later}@{registry.push(later.partition('/')[2])}".encode()
        world.edit("mesh.yaml", ["gitmesh"], __version__)
        world.edit("mesh.yaml", ["registries"], {later.partition("/")[0]: {"mirror": registry.address}})
        copied = copy_module(open_mesh(world.mesh), name, print).changes
        assert pinned in copied[main]

        for path, blob in {**copied, **stamped(files_of(release_files("0.6.0"), main), "0.6.0")}.items():
            world.write(path, blob.decode().replace(old.image, f"{old.image}@sha256:{'a' * 64}"))
        unused = prepare_bundled_update(open_mesh(world.mesh), name, truncate=True)
        assert pinned in unused.changes[main]

        world.write(f"assignments/athens/{name}.yaml", "values: {web.name: wiki.example.org}\n")
        assigned = prepare_bundled_update(open_mesh(world.mesh), name, truncate=True)
        assert pinned in assigned.changes[main]
