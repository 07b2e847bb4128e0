"""`gitmesh import compose`: the generated module, the report, and repeated imports."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path

import jsonschema
import pytest
from click.testing import Result

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assets import asset
from gitmesh.catalogue.bundled import release_files, stamped
from gitmesh.repo.yaml.edit import put
from tests.cli.commands.test_node_adopt import adopt, modified_inspect_file, written_assignments
from tests.cli.mesh_setup import gitmesh
from tests.images.local_registry import serving
from tests.template import TEMPLATE

COMPOSE = """\
services:
  web:
    image: example/forge:2
    environment:
      DATABASE_URL: postgres://forge:${PASSWORD}@db:5432/forge
      SITE_URL: https://git.forge.net
    ports: ["8080:3000"]
    volumes: ["data:/data"]
  db:
    image: postgres:16
    environment: {POSTGRES_USER: forge, POSTGRES_PASSWORD: "${PASSWORD}"}
volumes: {data: }
"""
pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def registry(tmp_path_factory):
    with serving(tmp_path_factory.mktemp("registry")) as found:
        for image in ("example/forge:2", "example/forge:3", "library/postgres:16"):
            found.push(image, User="1000", ExposedPorts={"3000/tcp": {}})
        yield found


@pytest.fixture
def mesh(tmp_path: Path, registry) -> Path:
    """The template's mesh, whose images come from the test's own registry."""
    folder = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    file = folder / "mesh.yaml"
    file.write_bytes(put(file.read_bytes(), ["registries", "docker.io", "mirror"], registry.address))
    return folder


@pytest.fixture
def forge(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder `forge` with a compose file and its password."""
    folder = tmp_path_factory.mktemp("composefile") / "forge"
    folder.mkdir()
    (folder / "compose.yaml").write_text(COMPOSE)
    (folder / ".env").write_text("PASSWORD=GMCANARY1\n")
    return folder


def import_compose(mesh: Path, *arguments: str | Path) -> Result:
    return gitmesh("import", "compose", "--repo", mesh, *arguments)


def test_one_command_makes_a_module_that_resolves(mesh: Path, forge: Path) -> None:
    done = import_compose(mesh, forge, "--node", "athens")
    assert done.exit_code == 0, done.output
    lines = done.output.splitlines()
    assert [re.split("[:;]", each)[0] for each in lines if not each.startswith(" ")] == [
        "imported", "needs review", "left out", "wrote modules/forge/module.yaml",
        "wrote modules/forge/imported.yaml", "wrote assignments/athens/forge.yaml",
        "values that were not recognised as secrets are written in plain text",
        "the edit is not deployed yet",
        "directories without a `place` start empty",
        "to keep the data of the running containers, run this before you commit",
    ]  # fmt: skip
    assert f"  {forge}/compose.yaml:7  web.ports: reachable through the route" in lines
    module = (mesh / "modules/forge/module.yaml").read_text()
    assert re.search(r"image: docker.io/example/forge:2@sha256:[0-9a-f]{64}\n", module)
    assert "user: '1000'\n" in module
    assignment = (mesh / "assignments/athens/forge.yaml").read_text()
    assert "web.name: git.forge.net" in assignment and "# data (directory)" in assignment
    assert gitmesh("check", "--repo", mesh).exit_code == 0


def test_lists_files_to_review_for_secrets(mesh: Path, forge: Path) -> None:
    (forge / "site.conf").write_text("word tulip\n")
    (forge / "compose.yaml").write_text(COMPOSE.replace('"data:/data"', '"./site.conf:/site.conf:ro"'))
    (note,) = (each for each in import_compose(mesh, forge).output.splitlines() if "in plain text" in each)
    assert "before you commit, review module.yaml, site.conf, imported.yaml in modules/forge" in note
    assert "in plain text" not in import_compose(mesh, forge).output
    (forge / "site.conf").write_text("word rose\n")
    notes = json.loads(import_compose(mesh, forge, "--yes", "--format", "json").output)["notes"]
    assert "review site.conf, imported.yaml in" in notes[0]


def test_warns_of_committable_plaintext_secrets(mesh, forge):
    subprocess.run(["git", "init", "-q", mesh], check=True)
    assert "warning" not in import_compose(mesh, forge, "--name", "outside").output
    inside = shutil.copytree(forge, mesh / "old")
    (inside / ".env").write_text("PASSWORD=tulip-and-rose\n")
    (mesh / ".gitignore").write_text("")
    assert (
        f"{inside}/compose.yaml, {inside}/.env may contain plaintext secrets"
        in import_compose(mesh, inside).output
    )
    (inside / ".gitignore").write_text("*\n")
    assert "warning" not in import_compose(mesh, inside, "--name", "ignored").output


def test_missing_image_is_reported(mesh: Path, forge: Path) -> None:
    (forge / "compose.yaml").write_text(COMPOSE.replace("example/forge:2", "example/gone:2"))
    done = import_compose(mesh, forge)
    assert re.search(
        r"web.image: the image digest is unknown: \S+/example/gone:2 does not exist; ", done.output
    )
    assert "gitmesh image pin" in done.output


@pytest.mark.parametrize("way", ["pin", "again"])
def test_assignment_is_complete_without_digest(mesh, forge, registry, way):
    text = COMPOSE.replace("example/forge:2", f"example/{way}:2").replace("SITE_URL", "#")
    (forge / "compose.yaml").write_text(text)
    import_compose(mesh, forge, "--node", "athens")
    assignment = (mesh / "assignments/athens/forge.yaml").read_text()
    assert "web.name: forge.example.org" in assignment
    assert "sha256" not in (mesh / "modules/forge/module.yaml").read_text()
    registry.push(f"example/{way}:2", User="1234")
    if way == "pin":
        assert gitmesh("image", "pin", "forge", "--repo", mesh).exit_code == 0
    else:
        assert import_compose(mesh, forge, "--yes").exit_code == 0
        assert "user: '1234'" in (mesh / "modules/forge/module.yaml").read_text()
    assert gitmesh("check", "--repo", mesh).exit_code == 0


def test_unassigned_provider_suggests_assign(mesh, forge):
    assert "not assigned to any node" not in import_compose(mesh, forge, "--dry-run").output
    (mesh / "assignments/sparta/postgres.yaml").unlink()
    assert "\n      gitmesh assign postgres NODE\n" in import_compose(mesh, forge).output


def test_pinned_image_is_inspected(mesh: Path, forge: Path, registry) -> None:
    digest = registry.push("example/pinned:1", User="1234", Volumes={"/spool": {}})
    (forge / "compose.yaml").write_text(COMPOSE.replace("example/forge:2", f"example/pinned:1@{digest}"))
    assert import_compose(mesh, forge).exit_code == 0
    module = (mesh / "modules/forge/module.yaml").read_text()
    assert f"pinned:1@{digest}\n" in module and "1234" in module and "/spool" in module


def test_omitted_settings_are_listed_and_exit_1(mesh: Path, forge: Path) -> None:
    (forge / "compose.yaml").write_text(COMPOSE.replace("    ports:", "    sysctls: {a: 1}\n    ports:"))
    done = import_compose(mesh, forge)
    assert done.exit_code == 1
    assert (
        f"left out: 1\n  {forge}/compose.yaml:7  web.sysctls: a module cannot set kernel parameters"
        in done.output
    )
    assert (mesh / "modules/forge/module.yaml").exists()


def test_control_characters_are_escaped(mesh: Path, forge: Path) -> None:
    file = forge / "compose.yaml"
    file.write_text(file.read_text() + '"x-\\e[2J": {}\n')
    done = import_compose(mesh, forge, "--dry-run")
    assert "x-\\x1b[2J" in done.output and "\x1b" not in done.output


def test_a_dry_run_shows_the_module_and_writes_nothing(mesh: Path, forge: Path) -> None:
    done = import_compose(mesh, forge, "--dry-run", "--node", "athens")
    assert done.exit_code == 0
    assert done.output.startswith("module: forge\n")
    assert "would write modules/forge/module.yaml" in done.output
    assert not (mesh / "modules/forge").exists()
    assert not (mesh / "assignments/athens/forge.yaml").exists()


def test_reimport_applies_changes_and_keeps_edits(mesh: Path, forge: Path) -> None:
    import_compose(mesh, forge)
    file = mesh / "modules/forge/module.yaml"
    edited = file.read_text().replace(
        "health: {tcp: http, within: 5m}", "health: {tcp: http, within: 9m}  # slow"
    )
    edited = edited.replace("listens: 3000", "listens: 3001")
    file.write_text(edited)
    again = import_compose(mesh, forge)
    assert again.exit_code == 0
    assert "modules/forge differs only by the edits above; nothing was written" in again.output

    new = COMPOSE.replace("3000", "4000").replace("forge:2", "forge:3")
    (forge / "compose.yaml").write_text(new.replace("    ports:", "    mem_limit: 1g\n    ports:"))
    shown = import_compose(mesh, forge)
    assert shown.exit_code == 1
    assert "nothing was written; pass --yes" in shown.output
    assert file.read_text() == edited
    done = import_compose(mesh, forge, "--yes")
    assert done.exit_code == 0
    assert (
        "requires.http.listens: keeps your edit; the imported value changed from 3000 to 4000" in done.output
    )
    assert re.search(r"containers.web.image: was \S+forge:2\S+, is now \S+forge:3", shown.output)
    assert 'containers.web.limits: is new: {"memory": "1g"}' in shown.output
    text = file.read_text()
    assert "listens: 3001" in text and "forge:3@" in text and "memory: 1g" in text
    assert "within: 9m}  # slow" in text
    assert "nothing was written" in import_compose(mesh, forge).output


def test_reimport_keeps_assignment_values(mesh: Path, forge: Path) -> None:
    import_compose(mesh, forge, "--node", "athens")
    assert gitmesh("set", "--repo", mesh, "forge@athens", "web.name", "code.forge.net").exit_code == 0
    before = (mesh / "assignments/athens/forge.yaml").read_text()
    again = import_compose(mesh, forge, "--node", "athens")
    assert again.exit_code == 0
    assert "keeps code.forge.net, but the Compose files specify git.forge.net" in again.output
    assert (mesh / "assignments/athens/forge.yaml").read_text() == before


def test_json_output(mesh: Path, forge: Path) -> None:
    done = import_compose(mesh, forge, "--node", "athens", "--format", "json")
    parsed = json.loads(done.stdout)
    jsonschema.validate(parsed, json.loads((asset("schemas") / "edited.json").read_text()))
    assert parsed["result"] == "resolved"
    assert {each["action"] for each in parsed["changes"]} == {"added"}
    port = next(each for each in parsed["lists"]["taken"] if each["about"] == "web.ports")
    assert (port["file"], port["line"], port["command"]) == (f"{forge}/compose.yaml", 7, None)
    assert parsed["lists"]["left"] == []


WRONG = [
    ("services: {web: {image: a}", 1, "compose.yaml:"),
    ("services: {}\n", 1, "has no `services`"),
    ("services:\n  a: {image: b, profiles: [x]}\n", 1, "no service is enabled"),
]


@pytest.mark.parametrize(("text", "code", "words"), WRONG)
def test_a_broken_file_writes_nothing(mesh: Path, forge: Path, text: str, code: int, words: str) -> None:
    (forge / "compose.yaml").write_text(text)
    done = import_compose(mesh, forge)
    assert (done.exit_code, words in str(done.exception) + done.output) == (code, True)
    assert not (mesh / "modules/forge").exists()


def test_handwritten_module_is_not_overwritten(mesh: Path, forge: Path) -> None:
    before = (mesh / "modules/gitea/module.yaml").read_bytes()
    done = import_compose(mesh, forge, "--name", "gitea")
    assert done.exit_code == 2
    assert "no record of an import" in str(done.exception) + done.output
    assert (mesh / "modules/gitea/module.yaml").read_bytes() == before


@pytest.mark.parametrize(
    "touched", ["README.md", "modules/umami/module.yaml", "assignments/athens/umami.yaml"]
)
def test_only_an_untouched_starter_module_is_replaced(mesh: Path, forge: Path, touched: str) -> None:
    for assignment in mesh.glob("assignments/*/umami.yaml"):
        assignment.unlink()
    main = "modules/umami/module.yaml"
    (mesh / main).write_bytes(stamped(release_files())[main])
    with (mesh / touched).open("a") as file:
        file.write("# mine\n")
    done = import_compose(mesh, forge, "--name", "umami")
    assert done.exit_code == (0 if touched == "README.md" else 2), done.output


def test_a_data_folder_of_a_few_texts_is_not_taken_for_configuration(mesh: Path, forge: Path) -> None:
    (forge / "compose.yaml").write_text(COMPOSE.replace("data:/data", "./data:/srv"))
    (forge / "data").mkdir()
    (forge / "data/notes.json").write_text("{}")
    assert f"--place data={forge}/data" in import_compose(mesh, forge).output
    assert not (mesh / "modules/forge/notes.json").exists()


@pytest.mark.parametrize(
    ("variable", "user"), [("MYSQL_ROOT_PASSWORD", "root"), ("MARIADB_PASSWORD_FILE", "ada")]
)
def test_a_mariadb_is_dumped_by_a_login_that_its_container_has(
    mesh: Path, forge: Path, variable: str, user: str
) -> None:
    def change(there) -> None:
        there["server"]["Config"] |= {"Image": "example/forge:2", "Env": ["DB_HOST=db"]}
        there["server"]["Mounts"][0]["Destination"] = "/data"
        there["db"]["Config"] |= {
            "Image": "mariadb:16",
            "Env": ["MYSQL_USER=ada", "MYSQL_DATABASE=forge", f"{variable}=x"],
        }

    text = COMPOSE.replace("postgres", "mariadb").replace("{POSTGRES", "{MYSQL_DATABASE: forge, MYSQL")
    (forge / "compose.yaml").write_text(text.replace("POSTGRES", "MYSQL"))
    import_compose(mesh, forge, "--node", "athens")
    adopt(mesh, source=modified_inspect_file(mesh, change))
    source = open_mesh(mesh).mesh.assignments["forge@athens"].awaited["database"]
    assert (source.database, source.user, source.password_in) == ("forge", user, variable)


@pytest.mark.parametrize("shared", [False, True])
def test_adopted_service_waits_for_database_copy(mesh: Path, forge: Path, shared: bool) -> None:
    def change(there) -> None:
        there["server"]["Config"] |= {
            "Image": "example/forge:2",
            "Env": ["DATABASE_URL=postgres://a:b@db/My-forge"],
        }
        there["server"]["Mounts"][0]["Destination"] = "/data"
        there["mail"]["Config"]["Env"] += ["DB_HOST=db"] if shared else []

    running = modified_inspect_file(mesh, change)
    shutil.rmtree(mesh / "assignments/athens")
    assert "gitmesh import compose /srv/forge/compose.yaml\n" in adopt(mesh, source=running).output
    import_compose(mesh, forge, "--node", "athens")
    done = adopt(mesh, source=running)
    assert "`gitmesh status` prints the command" in done.output and "--take-over" not in done.output
    assert written_assignments(mesh).keys() == {"forge"}, "its old server becomes no provider"
    resolution, refused = open_mesh(mesh).resolve()
    assert not refused
    said = resolution.mesh.assignments["forge@athens"]
    source = said.awaited["database"]
    assert (said.place["data"], said.as_) == ("/srv/forge/gitea", None)
    assert (source.container, source.database, source.user) == ("forge-db-1", "My-forge", "gitea")
    assert source.stop == (("forge-server-1",) if shared else ("forge-server-1", "forge-db-1"))

    assert gitmesh("assign", "--repo", mesh, "forge", "athens", "--moved", "database").exit_code == 0
    assert gitmesh("move", "--repo", mesh, "forge@athens", "delphi").exit_code == 0
    assert not open_mesh(mesh).mesh.assignments["forge@delphi"].awaited, "it is copied once"


def test_adoption_requires_existing_encryption_key(mesh: Path, forge: Path) -> None:
    def change(there) -> None:
        there["server"]["Config"] |= {
            "Image": "example/forge:2",
            "Env": ["ENCRYPTION_KEY=GMCANARY2", "DATABASE_URL=postgres://a:b@db/forge"],
        }
        there["server"]["Mounts"][0]["Destination"] = "/data"

    (forge / "compose.yaml").write_text(
        COMPOSE.replace("SITE_URL: https://git.forge.net", "ENCRYPTION_KEY: a")
    )
    shutil.rmtree(mesh / "assignments/athens")
    import_compose(mesh, forge, "--node", "athens")
    done = adopt(mesh, source=modified_inspect_file(mesh, change))
    assert re.search(
        r"first: supply the secret `encryption-key`: ssh (-J \S+ )?root@\S+ 'docker ", done.output
    )
    assert [each.subject for each in open_mesh(mesh).resolve()[1]] == ["forge@athens.encryption-key"]


def test_other_name_warns_of_start_without_data(mesh: Path, forge: Path) -> None:
    assert "would start the service without data" in import_compose(mesh, forge, "--name", "other").output


def test_utf_16_is_read_and_another_encoding_is_named_at_its_line(mesh: Path, forge: Path) -> None:
    (forge / "compose.yaml").write_text(f"\n# café\n{COMPOSE}", "latin-1")
    assert "compose.yaml:2  the file is neither UTF-8" in import_compose(mesh, forge).output
    (forge / "compose.yaml").write_text(COMPOSE, "utf-16", newline="\r\n")
    assert import_compose(mesh, forge).exit_code == 0


@pytest.mark.parametrize("name", ["module.yaml", "imported.yaml"])
def test_merge_conflict_blocks_reimport_until_fixed(mesh: Path, forge: Path, name: str) -> None:
    import_compose(mesh, forge)
    file = mesh / "modules/forge" / name
    whole = file.read_text()
    file.write_text(f"{whole}<<<<<<< HEAD\n")
    (forge / "compose.yaml").write_text(COMPOSE.replace("forge:2", "forge:3"))
    done = import_compose(mesh, forge, "--yes")
    assert done.exit_code == 1 and name in done.output
    file.write_text(whole)
    import_compose(mesh, forge, "--yes")
    assert "forge:3@" in file.with_name("module.yaml").read_text()


def test_new_files_and_removals_are_reported(mesh: Path, forge: Path) -> None:
    assert "gitmesh check" in import_compose(mesh, forge).output
    (forge / "compose.yaml").write_text(COMPOSE.replace('    volumes: ["data:/data"]\n', ""))
    output = import_compose(mesh, forge).output
    assert "requires.data: the Compose files no longer contain" in output and "start empty" not in output


def test_broken_yaml_takes_no_service_out_of_a_module(mesh: Path, forge: Path) -> None:
    import_compose(mesh, forge)
    before = open_mesh(mesh).files
    (forge / "compose.yaml").write_text(COMPOSE.replace("postgres:16", "postgres: 16"))
    done = import_compose(mesh, forge, "--yes")
    assert done.exit_code != 0 and "compose.yaml:10: " in done.output
    assert open_mesh(mesh).files == before


def test_a_service_keeps_its_data_and_keys_when_others_come_and_go(mesh: Path, forge: Path) -> None:
    def containers(*parts: str):
        keys = "{image: example/forge:2, volumes: ['./X/data:/data'], environment: {APP_KEY: GMCANARY1X}}"
        text = "".join(f"  {each}: {keys.replace('X', each)}\n" for each in parts)
        (forge / "compose.yaml").write_text(f"services:\n{text}")
        assert import_compose(mesh, forge, "--yes").exit_code == 0
        found = open_mesh(mesh).mesh.modules["forge"].containers
        return {name: (each.mounts["/data"].requirement, each.env_file) for name, each in found.items()}

    first, second, third = containers("a"), containers("b", "a"), containers("c", "b")
    assert second["a"] == first["a"] and third["b"] == second["b"]
    assert third["c"][0] not in (second["a"][0], second["b"][0])


def test_unmounted_edited_file_is_reported(mesh: Path, forge: Path) -> None:
    (forge / "compose.yaml").write_text(COMPOSE.replace("data:/data", "./a.ini:/a.ini"))
    (forge / "a.ini").write_text("a=1")
    import_compose(mesh, forge)
    (mesh / "modules/forge/a.ini").write_text("a=2")
    (forge / "a.ini").write_text("password=GMCANARY2")
    assert "a.ini: is no longer mounted" in import_compose(mesh, forge).output


def test_reimport_does_not_assign_second_node(mesh: Path, forge: Path) -> None:
    import_compose(mesh, forge, "--node", "sparta")
    done = import_compose(mesh, forge, "--node", "athens")
    assert done.exit_code == 2 and "gitmesh assign forge athens" in done.output
    assert not (mesh / "assignments/athens/forge.yaml").exists()


def test_possible_project_mismatch_suggests_options(mesh: Path, forge: Path) -> None:
    import_compose(mesh, forge)
    (forge / "compose.yaml").write_text("services: {other: {image: example/forge:3}}")
    assert "--name" in import_compose(mesh, forge).output
    (mesh / "modules/forge/imported.yaml").unlink()
    assert "imported.yaml" in import_compose(mesh, forge).output


def test_reimport_keeps_assignment_and_adds_headings(mesh: Path, forge: Path) -> None:
    more = "    environment:\n      COLOUR: ${COLOUR}\n      SMTP_PASSWORD: ${SMTP_PASSWORD}\n"
    text = COMPOSE.replace("    environment:\n", more)
    (forge / "compose.yaml").write_text(text)
    assert "      gitmesh assign" in import_compose(mesh, forge, "--node", "athens").output
    answers = ("--set", "colour=red", "--use", "smtp-password")
    gitmesh("assign", "forge", "athens", *answers, "--repo", mesh)
    (forge / "compose.yaml").write_text(text.replace('"data:/data"', '"data:/data", "./more:/more"'))
    assert "      gitmesh assign" not in import_compose(mesh, forge, "--node", "athens", "--yes").output
    assert "database" not in open_mesh(mesh).mesh.assignments["forge@athens"].pins
    assert "# more (directory)" in (mesh / "assignments/athens/forge.yaml").read_text()


@pytest.mark.parametrize("form", ["text", "json"])
def test_explain_masks_passwords(mesh: Path, forge: Path, form: str) -> None:
    more = "    environment:\n      RELAY: ${RELAY}\n"
    (forge / "compose.yaml").write_text(COMPOSE.replace("    environment:\n", more))
    import_compose(mesh, forge, "--node", "athens")
    gitmesh("set", "forge@athens", "relay", "smtp://me:cnryP4ss@mail.x.org", "--repo", mesh)
    output = gitmesh("explain", "forge@athens", "--repo", mesh, "--format", form).output
    assert "********" in output and "cnry" not in output and "git.forge.net" in output


def test_a_misspelt_key_is_refused_without_its_password(mesh: Path, forge: Path) -> None:
    more = "    environment:\n      SMTP_PASSWORD: ${SMTP_PASSWORD}\n"
    (forge / "compose.yaml").write_text(COMPOSE.replace("    environment:\n", more))
    import_compose(mesh, forge, "--node", "athens")
    file = mesh / "assignments/athens/forge.yaml"
    file.write_bytes(put(file.read_bytes(), ["values", "smtp-pasword"], "cnryP4ss"))
    output = gitmesh("check", "--repo", mesh).output
    assert "smtp-pasword" in output and "cnry" not in output


@pytest.mark.parametrize("gone", [".env", "a.env", "b.env", "more.yaml", "base.yaml", "app.conf"])
@pytest.mark.system(except_for=[".env", "more.yaml"])
def test_missing_input_file_removes_nothing(mesh, forge, gone):
    web = (
        "image: example/forge:2, env_file: [a.env, {path: b.env, required: false}], "
        "extends: {file: base.yaml, service: base}, environment: {MODE: '${MODE:-a}'}, "
        "volumes: ['./app.conf:/etc/app.conf:ro']"
    )
    files = {
        "compose.yaml": f"include: [more.yaml]\nservices: {{web: {{{web}}}}}",
        "more.yaml": "services: {worker: {image: example/forge:2}}",
        "base.yaml": "services: {base: {environment: {C: 1}, command: [serve]}}",
        ".env": "MODE=b",
        "a.env": "A=1",
        "b.env": "B=1",
        "app.conf": "a = 1",
    }
    for name, text in files.items():
        (forge / name).write_text(text)
    command = ("import", "compose", str(forge), "--repo", str(mesh), "--yes")
    gitmesh(*command)
    before = (mesh / "modules/forge/module.yaml").read_text()
    (forge / gone).unlink()
    done = gitmesh(*command)
    assert done.exit_code and gone in done.output
    assert re.search("was not changed|keeps the old definition", done.output)
    assert (mesh / "modules/forge/module.yaml").read_text() == before


@pytest.mark.parametrize("form", ["text", "json"])
def test_secret_leak_aborts_import_with_redacted_report(mesh, forge, form) -> None:
    (forge / "compose.yaml").write_text(
        "services:\n  web:\n    image: example/forge:2\n    environment: {PASSWORD: GMCANARYtulip4Ever}\n"
        "    volumes: ['GMCANARYtulip4Ever:/GMCANARYtulip4Ever']\n    dns: 10.0.0.1\n"
    )
    done = import_compose(mesh, forge, "--dry-run", "--format", form)
    assert done.exit_code == 1 and "gmcanary" not in done.output.lower()
    assert all(each in done.output for each in ("web.image", "web.volumes", "web.dns", "another value"))
    assert import_compose(mesh, forge).exit_code == 1 and not (mesh / "modules/forge").exists()
