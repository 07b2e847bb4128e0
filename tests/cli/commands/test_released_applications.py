"""Updating the applications of a 0.4.0 mesh to new series, and undoing that. No container runs."""

import re
import shlex

import pytest

from gitmesh import __version__
from gitmesh.app.backup.restored_images import image_resets
from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.restore_request import next_request, put_restore_request, reset_images, saved_data
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.catalogue.bundled import contracts_of, files_of, module_path, release_files, stamped
from gitmesh.catalogue.bundled_images import bundled_images
from gitmesh.core.model.backup import Point
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.resolve.upgrade_attempts import upgrade_images
from gitmesh.core.resolve.upgrades import image_data_versions
from tests.cli.commands.test_rollback import deploy, roll_back
from tests.cli.healthy_history import assume_healthy
from tests.cli.mesh_setup import gitmesh
from tests.images.local_registry import serving
from tests.world import git
from tests.years.released import BACKUPS, unpack

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.in_process_git]

OLD_VERSIONS = {
    "immich": "3.1",
    "jellyfin": "10.11",
    "n8n": "2.40",
    "ntfy": "2.29",
    "paperless-ngx": "3.0",
    "pgadmin": "9.18",
    "sso": "1.27",
    "umami": "2.20",
    "uptime-kuma": "2.5",
}
MIGRATING = [name for name in OLD_VERSIONS if name != "uptime-kuma"]
DATABASE_TAG = "14-vectorchord0.4.3-pgvectors0.2.0"
INSTANCE = "module: umami\nvalues: {web.name: visits.example.org}\npins: {database: postgres@sparta}\n"


@pytest.fixture
def world(tmp_path, monkeypatch):
    """A mesh that has deployed these modules of 0.4.0, and a registry with the new images."""
    assume_healthy(monkeypatch)
    made, released = unpack("0.4.0", tmp_path / "released", BACKUPS), release_files("0.4.0")
    with serving(tmp_path) as registry:
        made.round()  # the controller waits until each node reports this release
        made.edit("mesh.yaml", ["gitmesh"], __version__)
        mirror = {"mirror": registry.address}
        made.edit("mesh.yaml", ["registries"], {"docker.io": mirror, "ghcr.io": mirror})
        for name in OLD_VERSIONS:
            main = module_path(name)
            files = files_of(released, main) | {path: released[path] for path in contracts_of(released, main)}
            files[main] = re.sub(rb"(?m)^    image: [^@\s]+$", rb"\g<0>@sha256:" + b"5a" * 32, files[main])
            for path, blob in stamped(files, "0.4.0").items():
                made.write(path, blob.decode())
            pins = "pins: {database: postgres@sparta}\n" if b"postgres-database" in files[main] else ""
            made.write(f"assignments/athens/{name}.yaml", f"values: {{web.name: {name}.example.org}}\n{pins}")
            for line in bundled_images(name):
                registry.push(f"{line.repository.partition('/')[2]}:{line.tag}")
        made.edit("assignments/athens/sso.yaml", ["shared"], True)  # the mesh's preview signs in with it
        deploy(made)
        yield made


def deployed(world, name):
    """Return the recorded version of the application's data, and whether its image is known to migrate it."""
    checkout = open_mesh(world.mesh)
    entry, container = checkout.record.of(f"{name}@athens"), bundled_images(name)[0].keys[1]
    module = module_with_images(checkout.mesh, checkout.mesh.assignments[f"{name}@athens"])
    return entry.versions[container], module.containers[container].image in upgrade_images(
        entry, abandoned=False
    )


def request_restore(world, name, commit):
    """Write what `gitmesh restore` commits for a point of `commit`, and return its upgrade commands."""
    before, id_ = open_mesh(world.mesh), f"{name}@athens"
    point = Point(generation=1, time=1_700_000_000, id="ab" * 32, commit=commit)
    images = reset_images(before, id_, point)
    draft = AssignmentDraft.of(before.with_files(images), name, "athens")
    put_restore_request(draft, point, next_request(before, id_), saved_data(before, id_, point))
    for path, blob in {**images, draft.path: draft.blob}.items():
        world.write(path, blob.decode())
    return [shlex.split(each.upgrade) for each in image_resets(before.mesh, open_mesh(world.mesh).mesh, id_)]


def test_update_migrates_the_data_and_only_a_restore_undoes_it(world):
    old = git(world.mesh, "rev-parse", "HEAD").strip()
    assert {name: deployed(world, name)[0] for name in OLD_VERSIONS} == OLD_VERSIONS

    deploy(world, "catalogue update --bundled --yes")
    modules = open_mesh(world.mesh).mesh.modules
    for name in OLD_VERSIONS:
        for line in bundled_images(name):
            tag = DATABASE_TAG if (name, line.keys[1]) == ("immich", "database") else line.tag
            assert modules[name].containers[line.keys[1]].image.startswith(f"{line.repository}:{tag}@")
    assert [name for name in OLD_VERSIONS if deployed(world, name)[1]] == MIGRATING
    for name in MIGRATING:
        refused = roll_back(world, f"{name} --yes", code=3)
        assert refused["error"]["command"] == f"gitmesh restore {name}@athens --at TIME"

    upgrades = [command for name in MIGRATING for command in request_restore(world, name, old)]
    deploy(world)
    assert {name: deployed(world, name)[0] for name in OLD_VERSIONS} == OLD_VERSIONS

    for command in upgrades:
        # The local registry has other digests than the template.
        words = [each.partition("@sha256:")[0] for each in command[1:] if each != "--sync"]
        assert gitmesh(*words, "--repo", world.mesh).exit_code == 0
    again = open_mesh(world.mesh).mesh.modules
    assert all(image_data_versions(again[name]) == image_data_versions(modules[name]) for name in MIGRATING)


def test_umami_2_keeps_its_data_version_as_an_override(world):
    world.write("assignments/athens/visits.yaml", INSTANCE)
    old = deploy(world)
    deploy(world, "catalogue update umami --yes")
    roll_back(world, "umami@athens --yes", code=3)

    request_restore(world, "umami", old)
    deploy(world)
    checkout = open_mesh(world.mesh)
    assert checkout.mesh.assignments["umami@athens"].images
    assert deployed(world, "umami")[0] == "2.20" != checkout.record.of("visits@athens").versions["umami"]
