"""What `forge setup` derives from the mesh for previews from CI."""

from __future__ import annotations

from base64 import b64decode

import pytest
from ruamel.yaml import YAML

from gitmesh.app.forge_setup.preview_requests import (
    APPLICATION_WORKFLOW,
    find_preview_obstacle,
    plan_preview_requests,
)
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.forge.connect import FORGES
from tests.ci.changes import add_staging_service
from tests.forge.mock_forges import TOKEN, running_mock
from tests.world import World


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Checkout:
    """A mesh whose staging service lists a sidecar first."""
    world = World.begin(tmp_path_factory.mktemp("world"), enrolled=())
    add_staging_service(world)
    image = f"docker.io/library/redis:8@sha256:{64 * 'a'}"
    module = world.mesh / "modules/shop/module.yaml"
    module.write_text(module.read_text().replace("containers:", f"containers:\n  cache:\n    image: {image}"))
    return open_mesh(world.mesh)


def test_application_workflow_builds_the_image_that_previews_replace(checkout: Checkout) -> None:
    with running_mock("github") as mock:
        origin = FORGES["github"](f"{mock.url}/acme/mesh", TOKEN)
        for change in plan_preview_requests(checkout.mesh, origin, checkout.mesh.previews.ci):
            change.apply()
    file = mock.objects[f"/repos/acme/mesh-preview-requests/contents/{APPLICATION_WORKFLOW}"]
    workflow = YAML(typ="safe").load(b64decode(file["content"]))
    assert workflow["jobs"]["preview"]["env"]["IMAGE"] == "registry.example.org/shop"


@pytest.mark.parametrize("kind", ["gitlab", "forgejo"])
def test_other_forges_are_refused_without_a_request(checkout: Checkout, kind: str) -> None:
    with running_mock("gitlab") as mock:
        origin = FORGES[kind](f"{mock.url}/acme/mesh", TOKEN)
        assert find_preview_obstacle(checkout, origin, checkout.mesh.previews.ci)
    assert not mock.requests
