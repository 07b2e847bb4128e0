"""Which release's bundled modules a mesh gets, and the warning about their superseded images."""

import json

import pytest

from gitmesh import __version__
from tests.cli.mesh_setup import gitmesh
from tests.years.released import unpack

pytestmark = pytest.mark.integration

GITEA = "modules/gitea/module.yaml"
UPDATE = "gitmesh catalogue update gitea"


def assign(world):
    done = gitmesh("assign", "gitea", "athens", "--repo", world.mesh)
    assert done.exit_code == 0, done.output
    return done.output


@pytest.mark.parametrize("release", ["0.2.0", "0.3.0"])
def test_superseded_image_is_reported_until_it_is_replaced(release, tmp_path):
    world = unpack(release, tmp_path)
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    output = assign(world)
    assert "1.25.3" in output and UPDATE in output
    own_image = f"docker.io/gitea/gitea:1.25.99-rootless@sha256:{'b' * 64}"
    world.edit(GITEA, ["containers", "gitea", "image"], own_image)
    assert UPDATE not in assign(world)


def test_status_and_catalogue_update_name_an_override_that_hides_a_newer_image(world):
    def notes():
        world.commit_push()
        world.deploy()
        status, updated = (
            gitmesh(*command, "--format=json", "--repo", world.mesh)
            for command in (["status"], ["catalogue", "update", "--bundled", "--yes"])
        )
        assert (status.exit_code, updated.exit_code) == (0, 0)
        services = [each["assignments"] for each in json.loads(status.stdout)["nodes"]]
        noted = [id_ for each in services for id_ in each if "image-notes" in each[id_]]
        return noted, json.loads(updated.stdout)["notes"]

    assert notes() == ([], [])
    world.edit("assignments/sparta/postgres.yaml", ["images"], {"postgres": f"18.1@sha256:{'b' * 64}"})
    noted, (note,) = notes()
    fix = "gitmesh image set postgres@sparta --unset"
    assert noted == ["postgres@sparta"] and note.endswith(fix)
    assert fix in gitmesh("status", "--repo", world.mesh).stdout


def test_update_is_summarised_unless_verbose(tmp_path):
    world = unpack("0.4.0", tmp_path)
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.commit_push()
    assert not world.deploy().refusals
    short, full = (
        gitmesh("catalogue", "update", "route", *options, "--repo", world.mesh).stdout
        for options in ([], ["--verbose"])
    )
    assert "contracts/route.yaml" in short and "--verbose" in short and "\n@@ " not in short
    assert "\n@@ " in full
