"""An import lists open questions for review, and the suggested fixes work."""

import os
import re
import shlex
import subprocess

import pytest

from gitmesh.images.registry import RemoteImage
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import put
from tests.cli.commands import test_adopt_imported
from tests.cli.commands.test_adopt_draft import container
from tests.cli.commands.test_adopt_imported import adopt_containers, import_services
from tests.cli.mesh_setup import gitmesh
from tests.template import bundled_module
from tests.world import git

pytestmark = pytest.mark.integration

mesh = test_adopt_imported.mesh
APP = "web: {image: a/b:1, ports: ['80:80'], environment: {DATABASE_URL: 'postgres://wiki:tulip@db/wiki'}}"
SERVER = "db: {image: 'postgres:17', environment: {POSTGRES_USER: wiki, POSTGRES_PASSWORD: tulip}}"


def test_ambiguous_provider_suggests_pin(mesh):
    (mesh / "assignments/delphi/postgres.yaml").write_text("")
    command = re.search(r"gitmesh (pin .*)", import_services(mesh, APP, SERVER).output)[1]
    gitmesh(*shlex.split(command), "--repo", mesh)
    assert gitmesh("check", "--repo", mesh).exit_code == 0
    assert "gitmesh pin" not in import_services(mesh, APP, SERVER).output


def test_mistaken_draft_can_be_recreated(mesh):
    import_services(mesh, APP)
    output = import_services(mesh, APP, SERVER).output
    assert "${database:password}" in output, "what the files say now is shown"
    subprocess.run(shlex.split(re.search(r"rm -r .*", output)[0]), check=True)
    import_services(mesh, APP, SERVER)
    assert "postgres-database" in (mesh / "modules/wiki/module.yaml").read_text()
    assert "rm -r" not in import_services(mesh, APP, SERVER).output


def test_a_folder_without_a_definition_is_not_called_a_module(mesh):
    (mesh / "modules/wiki").mkdir()
    (mesh / "modules/wiki/compose.yaml").write_text("")
    assert "modules/wiki contains files but no module.yaml" in import_services(mesh, APP).output


def test_warns_of_lost_superuser_rights(mesh):
    assert (
        "not a superuser (list the extensions that the application creates under `extensions` of `database`"
        in import_services(mesh, APP, SERVER).output
    )


def test_password_added_later_needs_manual_step(mesh):
    web = "web: {image: a/b:1}"
    output = import_services(
        mesh, web, "db: {image: 'postgres:17', environment: [POSTGRES_HOST_AUTH_METHOD=trust]}"
    ).output
    assert "pg_hba.conf" in output and "service has no password" in output
    output = import_services(mesh, web, SERVER).output
    assert "a new password if it has no data" in output and "service has no password" not in output
    assert "pg_hba.conf and restart the server" in output


def test_a_renamed_service_has_the_port_and_the_layout_of_the_old_one(mesh):
    import_services(mesh, "wbe: {image: a/b:1, ports: ['80:80']}")
    file, compose = mesh / "modules/wiki/module.yaml", mesh.parent / "wiki/compose.yaml"
    first = file.read_text()
    file.write_text(first.partition("  wbe:")[0])
    compose.write_text(compose.read_text().replace("wbe", "web"))
    gitmesh("import", "compose", compose, "--yes", "--repo", mesh)
    assert file.read_text() == first.replace("wbe", "web")


def test_all_merge_conflicts_are_reported_together(mesh):
    import_services(mesh, APP)
    for file in (mesh / "modules/wiki").iterdir():
        file.write_text(f"=======\n{file.read_text()}")
    assert gitmesh("check", "--repo", mesh).output.count("refused[file-conflict]") == 2


def test_service_renamed_in_both_files_is_unchanged(mesh):
    import_services(
        mesh, "wbe: {image: a/b:1, ports: ['80:80'], environment: [SECRET_KEY=tulip]}", "job: {image: a/b:1}"
    )
    file, compose = mesh / "modules/wiki/module.yaml", mesh.parent / "wiki/compose.yaml"
    for each in (file, compose):
        each.write_text(each.read_text().replace("wbe:", "web:").replace("job:", "worker:"))
    renamed = file.read_text().replace("docker.io/a/b", "ghcr.io/fork/c", 1)
    file.write_text(renamed)
    output = gitmesh("import", "compose", compose, "--yes", "--repo", mesh).output
    assert file.read_text() == renamed and "no longer" not in output


def test_a_route_to_a_port_that_nothing_publishes_is_warned_of(mesh):
    import_services(mesh, "web: {image: a/b:1, ports: ['80:80']}")
    assert not gitmesh("check", "--repo", mesh).stderr
    file = mesh / "modules/wiki/module.yaml"
    file.write_text(file.read_text().replace("publish: [http]", ""))
    assert "no container publishes it" in gitmesh("check", "--repo", mesh).stderr


@pytest.mark.parametrize(
    ("ours", "theirs", "right"), [("a_b", "a_b", "a-b"), ("app", "wiki", "wiki"), ("app", "web", "web")]
)
def test_mismatched_service_names_block_import(mesh, ours, theirs, right):
    import_services(mesh, "web: {image: a/b:1, ports: ['80:80'], environment: [SECRET_KEY=tulip]}")
    file, compose = mesh / "modules/wiki/module.yaml", mesh.parent / "wiki/compose.yaml"
    first = file.read_text()
    compose.write_text(compose.read_text().replace("web:", f"{theirs}:").replace("a/b:1", "fork/b:2"))
    file.write_text(first.replace("  web:\n", f"  {ours}:\n"))
    assert f" to `{right}` in " in gitmesh("import", "compose", compose, "--yes", "--repo", mesh).output
    file.write_text(file.read_text().replace(f"  {ours}:\n", f"  {right}:\n"))
    gitmesh("import", "compose", compose, "--yes", "--repo", mesh)
    assert file.read_text() == first.replace("  web:\n", f"  {right}:\n").replace("a/b:1", "fork/b:2")


def test_joined_variable_lines_need_review(mesh):
    assert (
        "a missing `-`"
        in import_services(mesh, "web: {image: a/b:1, environment: [WORKERS=8 LOG_LEVEL=info]}").output
    )


def test_unused_new_requirement_needs_review(mesh):
    import_services(mesh, "web: {image: a/b:1, environment: [DOOR=open]}")
    file = mesh / "modules/wiki/module.yaml"
    file.write_text(file.read_text().replace("DOOR: open", "DOOR: shut"))
    output = import_services(mesh, "web: {image: a/b:1, environment: ['DOOR=${DOOR}']}").output
    assert "requires.door: this new requirement is unused" in output


def test_conflict_in_env_file_changes_nothing(mesh):
    web, variables = "web: {image: a/b:1, env_file: .env}", mesh.parent / "wiki/.env"
    variables.write_text("WORKERS=1\n")
    import_services(mesh, web)
    variables.write_text("<<<<<<< HEAD\nWORKERS=2\n=======\nWORKERS=3\n>>>>>>> theirs\n")
    assert "finish the merge; modules/wiki was not changed" in import_services(mesh, web).output


def test_adopted_secret_unfit_for_env_file_becomes_file(mesh):
    import_services(mesh, "web: {image: a/b:1, entrypoint: [serve], environment: [ENCRYPTION_KEY=tu$$lip]}")
    adopt_containers(mesh, container("web", "a/b:1", ["ENCRYPTION_KEY=tu$lip"], []))
    output = gitmesh("import", "compose", mesh.parent / "wiki", "--yes", "--repo", mesh).output
    module = read("module.yaml", (mesh / "modules/wiki/module.yaml").read_bytes())[0]
    web = module["containers"]["web"]
    assert (
        web["env"] == {"ENCRYPTION_KEY_FILE": {"file": "${encryption-key:value}"}} and "env-file" not in web
    )
    assert "export ENCRYPTION_KEY" in web["entrypoint"][2] and "the vault generates a new value" not in output
    assert module["requires"]["encryption-key"]["source"] == "operator"


@pytest.mark.parametrize(
    ("image", "own"), [("wordpress", "WORDPRESS_AUTH_KEY"), ("grafana/grafana", "GF_SMTP_PASSWORD")]
)
def test_unknown_secret_variable_stays_in_env_file(mesh, image, own):
    import_services(mesh, f"web: {{image: {image}, environment: [{own}=tulip, INFLUX_TOKEN=rose]}}")
    web = read("module.yaml", (mesh / "modules/wiki/module.yaml").read_bytes())[0]["containers"]["web"]
    assert list(web["env-file"]["env"]) == ["INFLUX_TOKEN"]


@pytest.mark.parametrize("file", ["", "compose.yaml"])
def test_two_projects_are_not_merged(mesh, file):
    (mesh.parent / "shop").mkdir()
    for name in ("shop", "wiki"):
        (mesh.parent / name / "compose.yaml").write_text(f"services: {{web: {{image: a/{name}:1}}}}")
    done = gitmesh(
        "import", "compose", "--repo", mesh, mesh.parent / "shop" / file, mesh.parent / "wiki" / file
    )
    assert "import one project at a time" in done.output and not (mesh / "modules/shop").exists()


def test_gitignored_module_file_is_reported(mesh):
    git(mesh, "init", "-q")
    (mesh / ".gitignore").write_text("*.ini\n")
    for file in (mesh.parent / "wiki/app.ini", mesh / "modules/gitea/spare.ini"):
        file.write_text("workers = 2\n")
    output = import_services(mesh, "web: {image: a/b:1, volumes: ['./app.ini:/app.ini:ro']}").output
    add = "git add -f modules/wiki/app.ini"
    assert add in output and add in gitmesh("check", "--repo", mesh).stderr
    git(mesh, *add.split()[1:])
    assert not gitmesh("check", "--repo", mesh).stderr


@pytest.mark.parametrize("variables", ["", ", environment: [PASSWORD=tu$$lip-7]"])
def test_file_password_reaches_command_and_health_check(mesh, variables):
    echo = "echo, --password, tu$$lip-7"
    import_services(
        mesh, f"web: {{image: a/b:1, entrypoint: [{echo}], healthcheck: {{test: [CMD, {echo}]}}{variables}}}"
    )
    adopt_containers(mesh, container("web", "a/b:1", ["PASSWORD=tu$lip-7"], []))
    gitmesh("import", "compose", mesh.parent / "wiki", "--yes", "--repo", mesh)
    web = read("module.yaml", (mesh / "modules/wiki/module.yaml").read_bytes())[0]["containers"]["web"]
    assert "env-file" not in web and len(web["env"]) == 1
    (mesh.parent / "value").write_text("tu$lip-7")
    given = {**dict.fromkeys(web["env"], mesh.parent / "value"), "PATH": os.defpath}
    for command in (web["entrypoint"], web["health"]["command"]):
        assert subprocess.check_output(command, env=given, text=True) == "--password tu$lip-7\n"


@pytest.mark.parametrize("line", ["SMTP_PASSWORD: tulip", "MAIL: 'smtp://ada:tulip@mail.example.net'"])
def test_plaintext_password_warning_hides_value(mesh, line):
    import_services(mesh, "web: {image: a/b:1, environment: [WORKERS=two]}")
    file = mesh / "modules/wiki/module.yaml"
    file.write_text(file.read_text().replace("WORKERS: two", line))
    done = gitmesh("check", "--repo", mesh)
    assert (
        done.exit_code == 0
        and "appears to contain a plaintext password" in done.stderr
        and "tulip" not in done.output
    )


def test_refuses_mount_syntax_in_place(mesh):
    import_services(mesh, test_adopt_imported.WEB)
    assert (
        "only the host path"
        in gitmesh("place", "wiki@athens", "data", "/srv/wiki:/data", "--repo", mesh).output
    )


def test_server_password_moves_from_env_file_to_file(mesh, monkeypatch):
    check = "healthcheck: {test: [CMD, mariadb-admin, ping, -ptu$$lip-7]}"
    import_services(
        mesh, f"db: {{image: 'mariadb:11', environment: [MARIADB_ROOT_PASSWORD=tu$$lip-7], {check}}}"
    )
    file = mesh / "modules/wiki/module.yaml"
    assert "env-file" in file.read_text()
    file.write_text(file.read_text().replace("module: secret", "module: secret, source: operator"))
    gitmesh("import", "compose", mesh.parent / "wiki", "--yes", "--repo", mesh)
    assert "env-file" in file.read_text(), "nothing could set the variable while its entrypoint is unknown"
    image = RemoteImage(f"sha256:{'0' * 64}", config={"Entrypoint": ["start"]})
    monkeypatch.setattr(
        "gitmesh.app.compose_import.drafting.inspect_images",
        lambda names, *_: (dict.fromkeys(names, image), {}),
    )
    output = gitmesh("import", "compose", mesh.parent / "wiki", "--yes", "--repo", mesh).output
    assert "env-file" not in file.read_text() and "keeps the old definition" not in output
    whole, compose = file.read_text(), mesh.parent / "wiki/compose.yaml"
    first = compose.read_text()
    for placeholder in ("change-me-1", ""):
        compose.write_text(first.replace("tu$$lip-7", placeholder))
        gitmesh("import", "compose", compose, "--yes", "--repo", mesh)
        assert file.read_text() == whole


@pytest.mark.parametrize("slip", ["3000", "[{http: 1}]"])
def test_invalid_publish_does_not_abort_import(mesh, slip):
    import_services(mesh, APP)
    file = mesh / "modules/wiki/module.yaml"
    file.write_text(file.read_text().replace("[http]", slip))
    assert "imported:" in import_services(mesh, APP).output


def test_warns_of_docker_socket_mount(mesh):
    output = import_services(
        mesh, "heal: {image: a/b:1, volumes: ['/var/run/docker.sock:/run/engine']}"
    ).output
    assert re.search("does not show the containers.*the mount /run/engine of `heal`", output)


def test_unparsable_env_line_does_not_select_default(mesh):
    web, env = "web: {image: a/b:1, environment: ['SIGNUPS=${SIGNUPS:-true}']}", mesh.parent / "wiki/.env"
    env.write_text("SIGNUPS=false\n")
    import_services(mesh, web)
    env.write_text('SIGNUPS="false\n')
    assert (
        ".env:1: a quote is never closed; modules/wiki was not changed" in import_services(mesh, web).output
    )


def test_existing_file_variable_is_not_overwritten(mesh):
    variables = "{SMTP_PASSWORD: 'tu$$lip\"42', SMTP_PASSWORD_FILE: /x}"
    web = f"web: {{image: a/b:1, environment: {variables}, command: [run, --password, roses4242]}}"
    assert "`SMTP_PASSWORD_FILE` is already in use" in import_services(mesh, web).output


def test_directory_conflict_suggests_sharing(mesh):
    import_services(mesh, "web: {image: a/b:1, volumes: ['data:/data']}")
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
        lambda names, *_: (dict.fromkeys(names, seen), {}),
    )
    node = mesh / "nodes/athens.yaml"
    node.write_bytes(put(node.read_bytes(), ["machine", "arch"], arch))
    done = import_services(mesh, APP, SERVER)
    assert done.exit_code == status
    assert (
        re.findall(r"(\w+)\.image: .* only for amd64, but athens is aarch64", done.output) == ["web"] * status
    )


def test_missing_env_file_is_reported(mesh):
    web = "web: {image: a/b:1, environment: {COLOUR: '${COLOUR}'}}"
    assert "wiki/.env:1  this file does not exist" in import_services(mesh, web).output
    (mesh.parent / "wiki/.env").write_text("")
    assert "this file does not exist" not in import_services(mesh, web).output


def test_unquoted_tmpfs_options_are_left_out(mesh):
    done = import_services(mesh, "web: {image: a/b:1, tmpfs: [/tmp:size=64m,exec]}")
    assert done.exit_code == 1 and "quote each entry" in done.output
    assert gitmesh("check", "--repo", mesh).exit_code == 0


def test_repeated_import_refuses_a_hosted_server_that_nobody_chose(mesh):
    (mesh / "assignments/sparta/postgres.yaml").unlink()
    for path, blob in bundled_module("postgres-external").items():
        (mesh / path).parent.mkdir(parents=True, exist_ok=True)
        (mesh / path).write_bytes(blob)
    hosted = "values: {host: db.example.org, login: admin}\n"
    (mesh / "assignments/sparta/postgres-external.yaml").write_text(hosted)
    module, assignment = mesh / "modules/wiki/module.yaml", mesh / "assignments/athens/wiki.yaml"
    import_services(mesh, "web: {image: a/b:1, ports: ['80:80']}")
    import_services(mesh, APP, SERVER)
    before, command = (
        module.read_bytes(),
        ("import", "compose", mesh.parent / "wiki", "--yes", "--repo", mesh),
    )
    for options in ((), ("--node", "athens")):
        refused = gitmesh(*command, *options)
        assert refused.exit_code == 3 and "database: postgres-external@sparta" in refused.output, (
            refused.output
        )
    assert module.read_bytes() == before

    assignment.write_bytes(put(assignment.read_bytes(), ["pins", "database"], "postgres-external@sparta"))
    done = gitmesh(*command, "--node", "athens")
    assert b"postgres-database" in module.read_bytes(), done.output
