"""An import lists open questions for review, and the suggested fixes work."""

import os
import re
import shlex
import subprocess

import pytest

from gitmesh.images.registry import RemoteImage
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put
from tests.cli import test_adopt_imported
from tests.cli.begun import gitmesh
from tests.cli.test_adopt_draft import container
from tests.cli.test_adopt_imported import adopted, imported
from tests.world import git

pytestmark = pytest.mark.integration

mesh = test_adopt_imported.mesh
APP = "web: {image: a/b:1, ports: ['80:80'], environment: {DATABASE_URL: 'postgres://wiki:tulip@db/wiki'}}"
SERVER = "db: {image: 'postgres:17', environment: {POSTGRES_USER: wiki, POSTGRES_PASSWORD: tulip}}"


def test_of_two_providers_one_is_asked_for(mesh):
    (mesh / "assignments/delphi/postgres.yaml").write_text("")
    command = re.search(r"gitmesh (pin .*)", imported(mesh, APP, SERVER).output)[1]
    gitmesh(*shlex.split(command), "--repo", mesh)
    assert gitmesh("check", "--repo", mesh).exit_code == 0
    assert "gitmesh pin" not in imported(mesh, APP, SERVER).output


def test_a_draft_that_keeps_a_slip_can_be_begun_anew(mesh):
    imported(mesh, APP)
    said = imported(mesh, APP, SERVER).output
    assert "${database:password}" in said, "what the files say now is shown"
    subprocess.run(shlex.split(re.search(r"rm -r .*", said)[0]), check=True)
    imported(mesh, APP, SERVER)
    assert "postgres-database" in (mesh / "modules/wiki/module.yaml").read_text()
    assert "rm -r" not in imported(mesh, APP, SERVER).output


def test_a_folder_without_a_definition_is_not_called_a_module(mesh):
    (mesh / "modules/wiki").mkdir()
    (mesh / "modules/wiki/compose.yaml").write_text("")
    assert "modules/wiki contains files but no module.yaml" in imported(mesh, APP).output


def test_an_application_is_told_that_it_is_no_superuser_any_more(mesh):
    assert (
        "not a superuser (list the extensions that the application creates under `extensions` of `database`"
        in imported(mesh, APP, SERVER).output
    )


def test_a_password_that_comes_after_the_data_has_to_be_set_by_hand(mesh):
    web = "web: {image: a/b:1}"
    said = imported(
        mesh, web, "db: {image: 'postgres:17', environment: [POSTGRES_HOST_AUTH_METHOD=trust]}"
    ).output
    assert "pg_hba.conf" in said and "service has no password" in said
    said = imported(mesh, web, SERVER).output
    assert "a new password if it has no data" in said and "service has no password" not in said
    assert "pg_hba.conf and restart the server" in said


def test_a_renamed_service_has_the_port_and_the_layout_of_the_old_one(mesh):
    imported(mesh, "wbe: {image: a/b:1, ports: ['80:80']}")
    file, compose = mesh / "modules/wiki/module.yaml", mesh.parent / "wiki/compose.yaml"
    first = file.read_text()
    file.write_text(first.partition("  wbe:")[0])
    compose.write_text(compose.read_text().replace("wbe", "web"))
    gitmesh("import", "compose", compose, "--yes", "--repo", mesh)
    assert file.read_text() == first.replace("wbe", "web")


def test_all_conflicts_of_a_module_are_said_at_once(mesh):
    imported(mesh, APP)
    for file in (mesh / "modules/wiki").iterdir():
        file.write_text(f"=======\n{file.read_text()}")
    assert gitmesh("check", "--repo", mesh).output.count("refused[file-conflict]") == 2


def test_a_service_that_is_renamed_in_both_places_keeps_all_that_it_has(mesh):
    imported(
        mesh, "wbe: {image: a/b:1, ports: ['80:80'], environment: [SECRET_KEY=tulip]}", "job: {image: a/b:1}"
    )
    file, compose = mesh / "modules/wiki/module.yaml", mesh.parent / "wiki/compose.yaml"
    for each in (file, compose):
        each.write_text(each.read_text().replace("wbe:", "web:").replace("job:", "worker:"))
    renamed = file.read_text().replace("docker.io/a/b", "ghcr.io/fork/c", 1)
    file.write_text(renamed)
    said = gitmesh("import", "compose", compose, "--yes", "--repo", mesh).output
    assert file.read_text() == renamed and "no longer" not in said


def test_a_route_to_a_port_that_nothing_publishes_is_warned_of(mesh):
    imported(mesh, "web: {image: a/b:1, ports: ['80:80']}")
    assert not gitmesh("check", "--repo", mesh).stderr
    file = mesh / "modules/wiki/module.yaml"
    file.write_text(file.read_text().replace("publish: [http]", ""))
    assert "no container publishes it" in gitmesh("check", "--repo", mesh).stderr


@pytest.mark.parametrize(
    ("ours", "theirs", "right"), [("a_b", "a_b", "a-b"), ("app", "wiki", "wiki"), ("app", "web", "web")]
)
def test_a_service_with_two_names_is_not_imported_until_it_has_one(mesh, ours, theirs, right):
    imported(mesh, "web: {image: a/b:1, ports: ['80:80'], environment: [SECRET_KEY=tulip]}")
    file, compose = mesh / "modules/wiki/module.yaml", mesh.parent / "wiki/compose.yaml"
    first = file.read_text()
    compose.write_text(compose.read_text().replace("web:", f"{theirs}:").replace("a/b:1", "fork/b:2"))
    file.write_text(first.replace("  web:\n", f"  {ours}:\n"))
    assert f" to `{right}` in " in gitmesh("import", "compose", compose, "--yes", "--repo", mesh).output
    file.write_text(file.read_text().replace(f"  {ours}:\n", f"  {right}:\n"))
    gitmesh("import", "compose", compose, "--yes", "--repo", mesh)
    assert file.read_text() == first.replace("  web:\n", f"  {right}:\n").replace("a/b:1", "fork/b:2")


def test_a_variable_that_has_swallowed_the_next_line_is_asked_about(mesh):
    assert (
        "a missing `-`"
        in imported(mesh, "web: {image: a/b:1, environment: [WORKERS=8 LOG_LEVEL=info]}").output
    )


def test_what_is_required_anew_and_reaches_no_container_is_asked_about(mesh):
    imported(mesh, "web: {image: a/b:1, environment: [DOOR=open]}")
    file = mesh / "modules/wiki/module.yaml"
    file.write_text(file.read_text().replace("DOOR: open", "DOOR: shut"))
    said = imported(mesh, "web: {image: a/b:1, environment: ['DOOR=${DOOR}']}").output
    assert "requires.door: this new requirement is unused" in said


def test_a_conflict_in_the_file_of_variables_changes_no_module(mesh):
    web, variables = "web: {image: a/b:1, env_file: .env}", mesh.parent / "wiki/.env"
    variables.write_text("WORKERS=1\n")
    imported(mesh, web)
    variables.write_text("<<<<<<< HEAD\nWORKERS=2\n=======\nWORKERS=3\n>>>>>>> theirs\n")
    assert "finish the merge; modules/wiki was not changed" in imported(mesh, web).output


def test_an_adopted_key_that_no_env_file_can_hold_becomes_a_file_at_the_next_import(mesh):
    imported(mesh, "web: {image: a/b:1, entrypoint: [serve], environment: [ENCRYPTION_KEY=tu$$lip]}")
    adopted(mesh, container("web", "a/b:1", ["ENCRYPTION_KEY=tu$lip"], []))
    said = gitmesh("import", "compose", mesh.parent / "wiki", "--yes", "--repo", mesh).output
    module = read("module.yaml", (mesh / "modules/wiki/module.yaml").read_bytes())[0]
    web = module["containers"]["web"]
    assert (
        web["env"] == {"ENCRYPTION_KEY_FILE": {"file": "${encryption-key:value}"}} and "env-file" not in web
    )
    assert "export ENCRYPTION_KEY" in web["entrypoint"][2] and "the vault generates a new value" not in said
    assert module["requires"]["encryption-key"]["source"] == "operator"


@pytest.mark.parametrize(
    ("image", "own"), [("wordpress", "WORDPRESS_AUTH_KEY"), ("grafana/grafana", "GF_SMTP_PASSWORD")]
)
def test_a_variable_that_an_image_does_not_know_stays_one(mesh, image, own):
    imported(mesh, f"web: {{image: {image}, environment: [{own}=tulip, INFLUX_TOKEN=rose]}}")
    web = read("module.yaml", (mesh / "modules/wiki/module.yaml").read_bytes())[0]["containers"]["web"]
    assert list(web["env-file"]["env"]) == ["INFLUX_TOKEN"]


@pytest.mark.parametrize("file", ["", "compose.yaml"])
def test_two_projects_are_not_laid_over_each_other(mesh, file):
    (mesh.parent / "shop").mkdir()
    for name in ("shop", "wiki"):
        (mesh.parent / name / "compose.yaml").write_text(f"services: {{web: {{image: a/{name}:1}}}}")
    done = gitmesh(
        "import", "compose", "--repo", mesh, mesh.parent / "shop" / file, mesh.parent / "wiki" / file
    )
    assert "import one project at a time" in done.output and not (mesh / "modules/shop").exists()


def test_a_file_of_the_module_that_git_ignores_is_named_until_it_is_added(mesh):
    git(mesh, "init", "-q")
    (mesh / ".gitignore").write_text("*.ini\n")
    for file in (mesh.parent / "wiki/app.ini", mesh / "modules/gitea/spare.ini"):
        file.write_text("workers = 2\n")
    said = imported(mesh, "web: {image: a/b:1, volumes: ['./app.ini:/app.ini:ro']}").output
    add = "git add -f modules/wiki/app.ini"
    assert add in said and add in gitmesh("check", "--repo", mesh).stderr
    git(mesh, *add.split()[1:])
    assert not gitmesh("check", "--repo", mesh).stderr


@pytest.mark.parametrize("variables", ["", ", environment: [PASSWORD=tu$$lip-7]"])
def test_such_a_password_reaches_a_command_and_a_health_check(mesh, variables):
    echo = "echo, --password, tu$$lip-7"
    imported(
        mesh, f"web: {{image: a/b:1, entrypoint: [{echo}], healthcheck: {{test: [CMD, {echo}]}}{variables}}}"
    )
    adopted(mesh, container("web", "a/b:1", ["PASSWORD=tu$lip-7"], []))
    gitmesh("import", "compose", mesh.parent / "wiki", "--yes", "--repo", mesh)
    web = read("module.yaml", (mesh / "modules/wiki/module.yaml").read_bytes())[0]["containers"]["web"]
    assert "env-file" not in web and len(web["env"]) == 1
    (mesh.parent / "value").write_text("tu$lip-7")
    given = {**dict.fromkeys(web["env"], mesh.parent / "value"), "PATH": os.defpath}
    for command in (web["entrypoint"], web["health"]["command"]):
        assert subprocess.check_output(command, env=given, text=True) == "--password tu$lip-7\n"


@pytest.mark.parametrize("line", ["SMTP_PASSWORD: tulip", "MAIL: 'smtp://ada:tulip@mail.example.net'"])
def test_a_password_that_is_typed_into_a_module_is_warned_of_and_not_shown(mesh, line):
    imported(mesh, "web: {image: a/b:1, environment: [WORKERS=two]}")
    file = mesh / "modules/wiki/module.yaml"
    file.write_text(file.read_text().replace("WORKERS: two", line))
    done = gitmesh("check", "--repo", mesh)
    assert (
        done.exit_code == 0
        and "appears to contain a plaintext password" in done.stderr
        and "tulip" not in done.output
    )


def test_a_place_that_is_written_as_a_mount_of_compose_is_warned_of(mesh):
    imported(mesh, test_adopt_imported.WEB)
    assert (
        "only the host path"
        in gitmesh("place", "wiki@athens", "data", "/srv/wiki:/data", "--repo", mesh).output
    )


def test_such_a_password_leaves_the_env_file_of_a_server_that_takes_a_file_too(mesh, monkeypatch):
    check = "healthcheck: {test: [CMD, mariadb-admin, ping, -ptu$$lip-7]}"
    imported(mesh, f"db: {{image: 'mariadb:11', environment: [MARIADB_ROOT_PASSWORD=tu$$lip-7], {check}}}")
    file = mesh / "modules/wiki/module.yaml"
    assert "env-file" in file.read_text()
    file.write_text(file.read_text().replace("module: secret", "module: secret, source: operator"))
    gitmesh("import", "compose", mesh.parent / "wiki", "--yes", "--repo", mesh)
    assert "env-file" in file.read_text(), "nothing could set the variable while its entrypoint is unknown"
    image = RemoteImage(f"sha256:{'0' * 64}", config={"Entrypoint": ["start"]})
    monkeypatch.setattr(
        "gitmesh.app.compose_import.drafting.inspect_images",
        lambda names, _: (dict.fromkeys(names, image), {}),
    )
    said = gitmesh("import", "compose", mesh.parent / "wiki", "--yes", "--repo", mesh).output
    assert "env-file" not in file.read_text() and "keeps the old definition" not in said
    whole, compose = file.read_text(), mesh.parent / "wiki/compose.yaml"
    first = compose.read_text()
    for placeholder in ("change-me-1", ""):
        compose.write_text(first.replace("tu$$lip-7", placeholder))
        gitmesh("import", "compose", compose, "--yes", "--repo", mesh)
        assert file.read_text() == whole


@pytest.mark.parametrize("slip", ["3000", "[{http: 1}]"])
def test_a_slip_under_publish_ends_no_import(mesh, slip):
    imported(mesh, APP)
    file = mesh / "modules/wiki/module.yaml"
    file.write_text(file.read_text().replace("[http]", slip))
    assert "imported:" in imported(mesh, APP).output


def test_who_only_mounts_the_socket_of_docker_is_told_that_it_sees_nothing(mesh):
    said = imported(mesh, "heal: {image: a/b:1, volumes: ['/var/run/docker.sock:/run/engine']}").output
    assert re.search("does not show the containers.*the mount /run/engine of `heal`", said)


def test_an_unread_line_of_variables_lets_no_default_take_its_place(mesh):
    web, env = "web: {image: a/b:1, environment: ['SIGNUPS=${SIGNUPS:-true}']}", mesh.parent / "wiki/.env"
    env.write_text("SIGNUPS=false\n")
    imported(mesh, web)
    env.write_text('SIGNUPS="false\n')
    assert ".env:1: a quote is never closed; modules/wiki was not changed" in imported(mesh, web).output


def test_a_secret_takes_no_file_variable_that_is_set(mesh):
    variables = "{SMTP_PASSWORD: 'tu$$lip\"42', SMTP_PASSWORD_FILE: /x}"
    web = f"web: {{image: a/b:1, environment: {variables}, command: [run, --password, roses4242]}}"
    assert "`SMTP_PASSWORD_FILE` is already in use" in imported(mesh, web).output


def test_two_modules_on_one_folder_are_told_how_to_share_it(mesh):
    imported(mesh, "web: {image: a/b:1, volumes: ['data:/data']}")
    gitmesh("place", "wiki@athens", "data", "/srv/media", "--repo", mesh)
    other = mesh / "modules/zoo/module.yaml"
    other.parent.mkdir()
    text = (mesh / "modules/wiki/module.yaml").read_text()
    other.write_text(text.replace("module: wiki", "module: zoo"))
    (mesh / "assignments/athens/zoo.yaml").write_text(
        "values: {web.name: zoo.example.org}\nplace: {data: /srv/media}\n"
    )
    line, file = re.search(r"`(data: .*)` in (\S+)", gitmesh("check", "--repo", mesh).output).groups()
    (mesh / file).write_text(re.sub(r"data: +\{host: directory\}", line, (mesh / file).read_text()))
    grant = re.search(r"gitmesh (assign .*)", gitmesh("check", "--repo", mesh).output)[1]
    gitmesh(*shlex.split(grant), "--repo", mesh)
    assert gitmesh("check", "--repo", mesh).exit_code == 0


@pytest.mark.parametrize(("arch", "status"), [("aarch64", 1), ("x86_64", 0)])
def test_an_image_that_its_node_cannot_run_is_left_out(mesh, monkeypatch, arch, status):
    seen = RemoteImage(f"sha256:{'0' * 64}", architectures=("amd64",))
    monkeypatch.setattr(
        "gitmesh.app.compose_import.drafting.inspect_images",
        lambda names, _: (dict.fromkeys(names, seen), {}),
    )
    node = mesh / "nodes/athens.yaml"
    node.write_bytes(put(node.read_bytes(), ["machine", "arch"], arch))
    done = imported(mesh, APP, SERVER)
    assert done.exit_code == status
    assert (
        re.findall(r"(\w+)\.image: .* only for amd64, but athens is aarch64", done.output) == ["web"] * status
    )


def test_a_missing_file_of_variables_is_named(mesh):
    web = "web: {image: a/b:1, environment: {COLOUR: '${COLOUR}'}}"
    assert "wiki/.env:1  this file does not exist" in imported(mesh, web).output
    (mesh.parent / "wiki/.env").write_text("")
    assert "this file does not exist" not in imported(mesh, web).output


def test_options_of_a_tmpfs_that_yaml_cut_off_are_left_out(mesh):
    done = imported(mesh, "web: {image: a/b:1, tmpfs: [/tmp:size=64m,exec]}")
    assert done.exit_code == 1 and "quote each entry" in done.output
    assert gitmesh("check", "--repo", mesh).exit_code == 0
