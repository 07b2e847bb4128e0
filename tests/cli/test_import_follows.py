"""A repeated import updates routes and ports, and its report matches the written module."""

import re
import shutil

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from tests.cli.test_adopt_imported import mesh
from tests.cli.test_import_keeps import LESS, again, anew, gitmesh, leaves, module, refusals, take_out
from tests.composefile.app_templates import written
from tests.real import shared

pytestmark = pytest.mark.integration

__all__ = ["mesh"]
A, B = "a: {image: x/a:1, ports: ['8081:80']}", "b: {image: x/b:1, ports: ['8082:80']}"


def routed(mesh):
    said = module(mesh)
    port = said["requires"]["web"]["upstream"][2:].partition(":")[0]
    return [name for name, each in said["containers"].items() if port in each.get("publish", ())]


def ports(mesh):
    return sorted(each["listens"] for each in module(mesh)["requires"].values() if "listens" in each)


def test_the_label_that_is_asked_for_moves_the_route(mesh):
    assert "caddy: NAME" in anew(mesh, A, B) and routed(mesh) == ["a"]
    refused, labelled = refusals(mesh), B.replace("}", ", labels: {caddy: b.birds.net}}")
    assert "changes from `a` to `b`" in anew(mesh, A, labelled)
    assert routed(mesh) == ["b"] and ports(mesh) == [80, 80] and refusals(mesh) == refused
    assert "nothing was written" in anew(mesh, A, labelled)


def test_the_route_goes_with_a_renamed_service(mesh):
    anew(mesh, A)
    take_out(mesh, "containers", "a")
    anew(mesh, B)
    assert routed(mesh) == ["b"] and ports(mesh) == [80]


def test_a_port_changes_and_closes_with_the_files(mesh):
    anew(mesh, A.replace("]", ", '22:22']"))
    anew(mesh, A.replace(":80'", ":3000'"))
    assert ports(mesh) == [3000] and module(mesh)["containers"]["a"]["publish"] == ["http"]


def test_a_service_that_stays_keeps_its_port(mesh):
    anew(mesh, A, "s: {image: x/s:1, ports: ['22:22']}")
    refused = refusals(mesh)
    anew(mesh, A)
    assert ports(mesh) == [22, 80] and refusals(mesh) == refused


def test_a_route_that_was_taken_out_is_not_said_to_be_there(mesh):
    anew(mesh, A)
    take_out(mesh, "requires", "web")
    taken = anew(mesh, A).partition("needs review")[0]
    assert "publicly reachable" not in taken and "reachable through the route" not in taken


@pytest.mark.parametrize(
    ("how", "what"), [("another database", "DATABASE_URL"), ("a file without its key", "app.ini")]
)
def test_what_is_overruled_is_not_taken_over(mesh, how, what):
    again(mesh)
    taken, _, asks = again(mesh, LESS[how]).partition("needs review")
    assert what not in taken and what in asks


def test_the_name_of_a_new_route_is_not_lost_without_a_node(mesh):
    anew(mesh, A, B)
    labelled = (each.replace("}", f", labels: {{caddy: {each[0]}.birds.net}}}}") for each in (A, B))
    (mesh.parent / "wiki/compose.yaml").write_text(f"services: {{{', '.join(labelled)}}}")
    done = gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki", "--yes")
    assert re.search(r"gitmesh set wiki@athens \S+ b.birds.net", done.output)


@pytest.mark.parametrize("node", [(), ("--node", "athens")])
def test_a_route_that_is_said_to_be_off_is_off_until_a_person_uses_it(mesh, node):
    def is_on():
        return ("wiki@athens", "web") in open_mesh(mesh).resolve()[0].bindings

    anew(mesh, A)
    assert is_on()
    refused, private = refusals(mesh), A.replace("8081", "127.0.0.1:8081")
    (mesh.parent / "wiki/compose.yaml").write_text(f"services: {{{private}}}")
    said = gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki", *node, "--yes").output
    assert "--use web" in said and not is_on() and refusals(mesh) == refused
    gitmesh("pin", "--repo", mesh, "wiki@athens", "web", "caddy@delphi")
    assert "route is disabled" not in anew(mesh, private) and is_on()


def changed(more):
    return A.replace("}", f", {more}}}")


@pytest.mark.parametrize(
    ("first", "then", "asked"),
    [
        (A.replace("8081", "127.0.0.1:8081"), A, "was disabled and is now enabled"),
        (
            changed("volumes: ['/mnt/a/media:/m']"),
            changed("volumes: ['/mnt/b/media:/m']"),
            "media=/mnt/b/media",
        ),
        (A, changed("labels: {caddy: a.birds.net}"), "web.name a.birds.net"),
    ],
)
def test_what_differs_from_a_first_import_or_lets_people_in_is_asked(mesh, first, then, asked):
    anew(mesh, first)
    assert asked in anew(mesh, then).partition("needs review")[2]


@pytest.mark.parametrize("then", [A, changed("labels: {caddy: b.birds.net}")])
def test_the_list_has_the_name_that_the_assignment_has(mesh, then):
    anew(mesh, changed("labels: {caddy: a.birds.net}"))
    assert re.findall("publicly reachable.*", anew(mesh, then)) == ["publicly reachable at a.birds.net"]


def test_a_name_that_no_assignment_gets_is_asked_for(mesh):
    (mesh.parent / "wiki/compose.yaml").write_text(f"services: {{{changed('labels: {caddy: a.birds.net}')}}}")
    said = gitmesh("import", "compose", "--repo", mesh, mesh.parent / "wiki").output
    assert "gitmesh assign wiki NODE --set web.name=a.birds.net" in said


def test_a_secret_that_turns_out_to_be_read_once_is_not_rotated(mesh):
    anew(mesh, changed("environment: {PASSWORD: GMCANARY1}"))
    anew(mesh, changed("environment: {PASSWORD: GMCANARY1, ADMIN_PASSWORD: GMCANARY1}"))
    assert module(mesh)["requires"]["password"]["takes"] == "first-start"


@pytest.mark.parametrize("name", ["umami", "hedgedoc"])
@pytest.mark.parametrize(
    "override",
    [
        "NAME: {ports: ['127.0.0.1:8081:3000']}",
        "NAME: {labels: {caddy: b.birds.net}, user: '1234'}",
        "extra: {image: x/e:1, restart: always, volumes: ['./e:/data'], environment: {E_SECRET: GMCANARY1}}",
    ],
)
def test_importing_again_gives_what_a_first_import_gives(mesh, name, override):
    folder = written(shared("templates") / name, mesh.parent / name).folder
    fresh = shutil.copytree(mesh, mesh.parent / "fresh")
    arguments = ("import", "compose", folder, "--name", "wiki", "--node", "athens", "--yes", "--repo")
    gitmesh(*arguments, mesh)
    (folder / "compose.override.yaml").write_text(f"services: {{{override.replace('NAME', name)}}}")
    said = gitmesh(*arguments, mesh).output
    asked = said.partition("needs review")[2]
    gitmesh(*arguments, fresh)
    has, wants = leaves(module(mesh)), leaves(module(fresh))
    assert "compose.override.yaml" in said
    assert not [at for at in has | wants if has.get(at) != wants.get(at) and at[-1] not in asked]


@pytest.mark.parametrize("slip", ["{8081: 3000}", "'8081:${PORT}'", "'8081;3000', '9000:9000'"])
def test_a_port_that_cannot_be_read_does_not_move_the_route(mesh, slip):
    anew(mesh, "a: {image: x/a:1, ports: ['8081:3000']}")
    assert "was not changed" in anew(mesh, f"a: {{image: x/a:1, ports: [{slip}]}}")
    assert ports(mesh) == [3000]


def test_another_project_of_the_same_name_is_not_merged_in(mesh):
    anew(mesh, A)
    assert "--name" in anew(mesh, B) and list(module(mesh)["containers"]) == ["a"]


def test_a_project_under_a_new_name_is_asked_about(mesh, tmp_path):
    for name, service, is_asked in (("one", A, False), ("other", B, False), ("renamed", A, True)):
        (tmp_path / name).mkdir()
        (tmp_path / name / "compose.yaml").write_text(f"services:\n  {service}\n")
        assert (
            "--name one" in gitmesh("import", "compose", "--repo", mesh, tmp_path / name).output
        ) is is_asked


def test_each_import_names_where_the_module_differs_from_the_files(mesh):
    """Simulate a revert that omitted `imported.yaml`, so the module differs without new input."""
    again(mesh)
    assert "is up to date" in again(mesh)
    copy, file = mesh / "modules/wiki/plain.conf", mesh / "modules/wiki/module.yaml"
    copy.write_text("a = 0\n")
    file.write_text(file.read_text().replace("MODE: fast", "MODE: slow"))
    take_out(mesh, "containers", "web", "health")
    said = again(mesh)
    assert 'containers.web.env.MODE: keeps your edit; the imported value is "fast"' in said
    assert "containers.web.health: stays removed" in said and "plain.conf: keeps your edit" in said
    assert "is up to date" not in said and "directory as plain.conf" not in said
    assert "delete this file and import again" in said
    copy.unlink()
    file.write_text(file.read_text().replace("MODE: slow", "MODE: '${web:url}'"))
    said = again(mesh)
    assert "plain.conf: keeps" not in said and copy.read_text() == "a = 1\n"
    assert "MODE: keeps your edit; the imported value is plain text" in said


def test_a_file_that_compose_passes_over_is_asked_about(mesh):
    again(mesh)
    assert "this file was not read" not in again(mesh)
    for name in ("docker-compose.yml", "docker-compose.override.yml"):
        (mesh.parent / "wiki" / name).write_text("services: {}")
        assert f"{name}:1  this file was not read" in again(mesh)


@pytest.mark.parametrize("name", ["module.yaml", "imported.yaml"])
@pytest.mark.parametrize("text", ["", "# module: wiki\n", "- a\n"])
def test_a_file_of_the_module_that_was_emptied_is_named(mesh, name, text):
    again(mesh)
    (mesh / "modules/wiki" / name).write_text(text)
    assert re.search(rf"modules/wiki/{name}.*restore the file from git", again(mesh))
    assert (mesh / "modules/wiki" / name).read_text() == text


def test_a_module_yaml_that_is_gone_is_named(mesh):
    again(mesh)
    (mesh / "modules/wiki/module.yaml").unlink()
    assert "modules/wiki/module.yaml is missing" in again(mesh)


def test_a_mounted_file_with_an_open_merge_is_not_copied(mesh):
    again(mesh)
    said = again(mesh, ("plain.conf", "a = 1", "b = 1\n<<<<<<< HEAD\na = 2\n=======\na = 3\n>>>>>>> other"))
    assert "plain.conf:2  web.volumes: unresolved git merge conflict" in said.partition("left out")[2]
    assert (mesh / "modules/wiki/plain.conf").read_text() == "a = 1\n"
