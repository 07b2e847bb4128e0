"""`gitmesh add --instance`, and the commands that edit an instance afterwards."""

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from tests.cli.commands.test_add import add
from tests.cli.commands.test_add_bundled import ON_ATHENS, assert_unchanged, committed, prepare, upgrade
from tests.cli.mesh_setup import gitmesh
from tests.world import git

pytestmark = pytest.mark.integration


def edit(world, *words):
    done = gitmesh(*words, "--repo", world.mesh)
    assert done.exit_code == 0, (done.output, done.exception)
    resolution, refusals = open_mesh(world.mesh).resolve()
    assert not refusals
    return resolution


def test_bundled_module_is_copied_for_an_instance(world):
    git(world.mesh, "rm", "-rq", "--ignore-unmatch", "modules/umami", "assignments/*/umami.yaml")
    world.edit("assignments/athens/gitea.yaml", ["uses"], [])
    prepare(world)
    add(world, "umami", "--instance", "visits", *ON_ATHENS)
    add(world, "visits", "--yes")
    add(world, "gitea", "--instance", "visits", *ON_ATHENS, code=2)
    add(world, "visits", "--instance", "clicks", *ON_ATHENS, code=2)
    services = committed(world).mesh.assignments
    assert services["visits@athens"].values["web.name"] == "visits.example.org"
    assert [id_ for id_, each in services.items() if each.source_module == "umami"] == ["visits@athens"]


def test_unusable_name_writes_nothing(world):
    prepare(world)
    for name in ("", "../x", "x" * 64, "postgres", "wordpress", "athens", "mesh"):
        add(world, "gitea", "--instance", name, *ON_ATHENS, code=2)
    assert_unchanged(world)


@pytest.mark.parametrize("node", ["athens", "sparta"])
def test_second_provider_takes_no_consumer_or_seat(world, node):
    world.write("assignments/athens/umami.yaml", "values: {web.name: umami.example.org}\n")
    world.edit("assignments/athens/gitea.yaml", ["pins", "stats"], "umami@sparta")
    prepare(world)
    before = committed(world)
    add(world, "postgres", "--instance", "reports", "--node", node, "--yes")
    after = committed(world)
    assert after.holders == before.holders
    assert all(after.bindings[key].by == each.by for key, each in before.bindings.items())


def test_instance_keeps_its_data_through_renames(world):
    world.write("assignments/athens/code.yaml", "module: gitea\nvalues: {web.name: code.example.org}\n")
    upgrade(world)
    deployed = committed(world).record.of("code@athens")
    assert gitmesh("move", "code", "gitea", "--repo", world.mesh).exit_code == 2
    git(world.mesh, "mv", "assignments/athens/code.yaml", "assignments/athens/lab.yaml")
    edit(world, "move", "code", "lab")
    git(world.mesh, "mv", "modules/gitea", "modules/forge")
    edit(world, "move", "gitea", "forge")
    entry = edit(world, "remove", "forge@athens").record.of("lab@athens")
    assert (entry.instance_of, entry.places, entry.resources) == (
        "forge",
        deployed.places,
        deployed.resources,
    )
    assert edit(world, "assign", "lab@delphi").mesh.assignments["lab@delphi"].instance_of == "forge"
