"""A repeated import updates routes and ports, and its report matches the written module."""

import re
import shutil

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from tests.cli.commands.test_adopt_imported import mesh
from tests.cli.commands.test_reimport_preserves import (
    LOSSY_CHANGES,
    gitmesh,
    import_project,
    leaves,
    read_module,
    refusals,
    reimport_services,
    remove_from_module,
)
from tests.composefile.app_templates import write_template
from tests.real import shared

pytestmark = pytest.mark.integration

__all__ = ["mesh"]
A, B = "a: {image: x/a:1, ports: ['8081:80']}", "b: {image: x/b:1, ports: ['8082:80']}"


def routed_containers(mesh):
    said = read_module(mesh)
    port = said["requires"]["web"]["upstream"][2:].partition(":")[0]
    return [name for name, each in said["containers"].items() if port in each.get("publish", ())]


def ports(mesh):
    return sorted(each["listens"] for each in read_module(mesh)["requires"].values() if "listens" in each)


def test_suggested_label_moves_route(mesh):
    assert "caddy: NAME" in reimport_services(mesh, A, B) and routed_containers(mesh) == ["a"]
    refused, labelled = refusals(mesh), B.replace("}", ", labels: {caddy: b.birds.net}}")
    assert "changes from `a` to `b`" in reimport_services(mesh, A, labelled)
    assert routed_containers(mesh) == ["b"] and ports(mesh) == [80, 80] and refusals(mesh) == refused
    assert "nothing was written" in reimport_services(mesh, A, labelled)


def test_the_route_goes_with_a_renamed_service(mesh):
    reimport_services(mesh, A)
    remove_from_module(mesh, "containers", "a")
    reimport_services(mesh, B)
    assert routed_containers(mesh) == ["b"] and ports(mesh) == [80]


def test_a_port_changes_and_closes_with_the_files(mesh):
    reimport_services(mesh, A.replace("]", ", '22:22']"))
    reimport_services(mesh, A.replace(":80'", ":3000'"))
    assert ports(mesh) == [3000] and read_module(mesh)["containers"]["a"]["publish"] == ["http"]


def test_a_service_that_stays_keeps_its_port(mesh):
    reimport_services(mesh, A, "s: {image: x/s:1, ports: ['22:22']}")
    refused = refusals(mesh)
    reimport_services(mesh, A)
    assert ports(mesh) == [22, 80] and refusals(mesh) == refused


def test_removed_route_is_not_reported(mesh):
    reimport_services(mesh, A)
    remove_from_module(mesh, "requires", "web")
    taken = reimport_services(mesh, A).partition("needs review")[0]
    assert "publicly reachable" not in taken and "reachable through the route" not in taken


@pytest.mark.parametrize(
    ("how", "what"), [("another database", "DATABASE_URL"), ("a file without its key", "app.ini")]
)
def test_overruled_change_is_listed_for_review(mesh, how, what):
    import_project(mesh)
    taken, _, asks = import_project(mesh, LOSSY_CHANGES[how]).partition("needs review")
    assert what not in taken and what in asks


def test_the_name_of_a_new_route_is_not_lost_without_a_node(mesh):
    reimport_services(mesh, A, B)
    labelled = (each.replace("}", f", labels: {{caddy: {each[0]}.birds.net}}}}") for each in (A, B))
    (mesh.parent / "wiki/compose.yaml").write_text(f"services: {{{', '.join(labelled)}}}")
    done = gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki", "--yes")
    assert re.search(r"gitmesh set wiki@athens \S+=b.birds.net", done.output)


@pytest.mark.parametrize("node", [(), ("--node", "athens")])
def test_disabled_route_stays_off_until_used(mesh, node):
    def is_on():
        return ("wiki@athens", "web") in open_mesh(mesh).resolve()[0].bindings

    reimport_services(mesh, A)
    assert is_on()
    refused, private = refusals(mesh), A.replace("8081", "127.0.0.1:8081")
    (mesh.parent / "wiki/compose.yaml").write_text(f"services: {{{private}}}")
    output = gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki", *node, "--yes").output
    assert "--use web" in output and not is_on() and refusals(mesh) == refused
    gitmesh("pin", "--repo", mesh, "wiki@athens", "web", "caddy@delphi")
    assert "route is disabled" not in reimport_services(mesh, private) and is_on()


def service_with(more):
    return A.replace("}", f", {more}}}")


@pytest.mark.parametrize(
    ("first", "then", "asked"),
    [
        (A.replace("8081", "127.0.0.1:8081"), A, "was disabled and is now enabled"),
        (
            service_with("volumes: ['/mnt/a/media:/m']"),
            service_with("volumes: ['/mnt/b/media:/m']"),
            "media=/mnt/b/media",
        ),
        (A, service_with("labels: {caddy: a.birds.net}"), "web.name=a.birds.net"),
    ],
)
def test_changed_exposure_or_placement_needs_review(mesh, first, then, asked):
    reimport_services(mesh, first)
    assert asked in reimport_services(mesh, then).partition("needs review")[2]


@pytest.mark.parametrize("then", [A, service_with("labels: {caddy: b.birds.net}")])
def test_report_shows_assigned_public_name(mesh, then):
    reimport_services(mesh, service_with("labels: {caddy: a.birds.net}"))
    assert re.findall("publicly reachable.*", reimport_services(mesh, then)) == [
        "publicly reachable at a.birds.net"
    ]


def test_public_name_without_node_suggests_assign(mesh):
    (mesh.parent / "wiki/compose.yaml").write_text(
        f"services: {{{service_with('labels: {caddy: a.birds.net}')}}}"
    )
    output = gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki").output
    assert "gitmesh assign wiki NODE --set web.name=a.birds.net" in output


def test_secret_can_become_first_start_only(mesh):
    reimport_services(mesh, service_with("environment: {PASSWORD: GMCANARY1}"))
    reimport_services(mesh, service_with("environment: {PASSWORD: GMCANARY1, ADMIN_PASSWORD: GMCANARY1}"))
    assert read_module(mesh)["requires"]["password"]["takes"] == "first-start"


@pytest.mark.parametrize("name", ["umami", "hedgedoc"])
@pytest.mark.parametrize(
    "override",
    [
        "NAME: {ports: ['127.0.0.1:8081:3000']}",
        "NAME: {labels: {caddy: b.birds.net}, user: '1234'}",
        "extra: {image: x/e:1, restart: always, volumes: ['./e:/data'], environment: {E_SECRET: GMCANARY1}}",
    ],
)
@pytest.mark.system
def test_reimport_matches_fresh_import(mesh, name, override):
    folder = write_template(shared("templates") / name, mesh.parent / name).folder
    fresh = shutil.copytree(mesh, mesh.parent / "fresh")
    arguments = ("import", "compose", folder, "--name", "wiki", "--node", "athens", "--yes", "--repo")
    gitmesh(*arguments, mesh)
    (folder / "compose.override.yaml").write_text(f"services: {{{override.replace('NAME', name)}}}")
    output = gitmesh(*arguments, mesh).output
    asked = output.partition("needs review")[2]
    gitmesh(*arguments, fresh)
    has, wants = leaves(read_module(mesh)), leaves(read_module(fresh))
    assert "compose.override.yaml" in output
    assert not [at for at in has | wants if has.get(at) != wants.get(at) and at[-1] not in asked]


@pytest.mark.parametrize("slip", ["{8081: 3000}", "'8081:${PORT}'", "'8081;3000', '9000:9000'"])
def test_a_port_that_cannot_be_read_does_not_move_the_route(mesh, slip):
    reimport_services(mesh, "a: {image: x/a:1, ports: ['8081:3000']}")
    assert "was not changed" in reimport_services(mesh, f"a: {{image: x/a:1, ports: [{slip}]}}")
    assert ports(mesh) == [3000]


def test_another_project_of_the_same_name_is_not_merged_in(mesh):
    reimport_services(mesh, A)
    assert "--name" in reimport_services(mesh, B) and list(read_module(mesh)["containers"]) == ["a"]


def test_a_project_under_a_new_name_is_asked_about(mesh, tmp_path):
    for name, service, is_asked in (("one", A, False), ("other", B, False), ("renamed", A, True)):
        (tmp_path / name).mkdir()
        (tmp_path / name / "compose.yaml").write_text(f"services:\n  {service}\n")
        assert (
            "--name one" in gitmesh("import", "compose", "--repo", mesh, tmp_path / name).output
        ) is is_asked


def test_each_import_names_where_the_module_differs_from_the_files(mesh):
    """Simulate a revert that omitted `imported.yaml`, so the module differs without new input."""
    import_project(mesh)
    assert "is up to date" in import_project(mesh)
    copy, file = mesh / "modules/wiki/plain.conf", mesh / "modules/wiki/module.yaml"
    copy.write_text("a = 0\n")
    file.write_text(file.read_text().replace("MODE: fast", "MODE: slow"))
    remove_from_module(mesh, "containers", "web", "health")
    output = import_project(mesh)
    assert 'containers.web.env.MODE: keeps your edit; the imported value is "fast"' in output
    assert "containers.web.health: stays removed" in output and "plain.conf: keeps your edit" in output
    assert "is up to date" not in output and "directory as plain.conf" not in output
    assert "delete this file and import again" in output
    copy.unlink()
    file.write_text(file.read_text().replace("MODE: slow", "MODE: '${web:url}'"))
    output = import_project(mesh)
    assert "plain.conf: keeps" not in output and copy.read_text() == "a = 1\n"
    assert "MODE: keeps your edit; the imported value is plain text" in output


def test_shadowed_compose_file_is_reported(mesh):
    import_project(mesh)
    assert "this file was not read" not in import_project(mesh)
    for name in ("docker-compose.yml", "docker-compose.override.yml"):
        (mesh.parent / "wiki" / name).write_text("services: {}")
        assert f"{name}:1  this file was not read" in import_project(mesh)


@pytest.mark.parametrize("name", ["module.yaml", "imported.yaml"])
@pytest.mark.parametrize("text", ["", "# module: wiki\n", "- a\n"])
def test_a_file_of_the_module_that_was_emptied_is_named(mesh, name, text):
    import_project(mesh)
    (mesh / "modules/wiki" / name).write_text(text)
    assert re.search(rf"modules/wiki/{name}.*restore the file from git", import_project(mesh))
    assert (mesh / "modules/wiki" / name).read_text() == text


def test_missing_module_yaml_is_reported(mesh):
    import_project(mesh)
    (mesh / "modules/wiki/module.yaml").unlink()
    assert "modules/wiki/module.yaml is missing" in import_project(mesh)


def test_conflicted_mounted_file_is_not_copied(mesh):
    import_project(mesh)
    output = import_project(
        mesh, ("plain.conf", "a = 1", "b = 1\n<<<<<<< HEAD\na = 2\n=======\na = 3\n>>>>>>> other")
    )
    assert "plain.conf:2  web.volumes: unresolved git merge conflict" in output.partition("left out")[2]
    assert (mesh / "modules/wiki/plain.conf").read_text() == "a = 1\n"
