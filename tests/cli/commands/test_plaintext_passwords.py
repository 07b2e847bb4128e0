"""Every command warns about a plaintext password in an operator value."""

import pytest

from tests.cli.commands.test_adopt_draft import container
from tests.cli.commands.test_adopt_imported import adopt_containers, import_services, mesh, volume
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import FILES, commit, write_mesh

__all__ = ["mesh"]
WEB = "web: {image: a/b:1, volumes: ['data:/data'], environment: {STORE: '${STORE:?}'}}"
COMMANDS = [
    "assign wiki athens --set store=%s",
    "set wiki@athens store %s",
    "set wiki store %s --mesh",
]


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(
    ("value", "warns"),
    [("postgres://u:GMCANARY@db/x", True), ("Host=db;Password=GMCANARY", True), ("https://a.net:8/x", False)],
)
def test_a_typed_password_is_warned_of(mesh, command, value, warns):
    import_services(mesh, WEB)
    output = gitmesh(*(command % value).split(), "--repo", mesh).output
    assert "wrote" in output and "GMCANARY" not in output
    assert ("appears to contain a plaintext password" in output) is warns


def test_adopt_neither_writes_nor_prints_password(mesh):
    import_services(mesh, WEB)
    output = adopt_containers(
        mesh, container("web", "a/b:1", ["STORE=postgres://u:GMCANARY@db/x"], [volume("data")])
    )
    assert "GMCANARY" not in output + (mesh / "assignments/athens/wiki.yaml").read_text()
    assert "appears to contain a password" in output


MODULE = FILES["modules/gitea/module.yaml"].replace(
    "requires:\n",
    "requires:\n  admin-password: {operator: {type: string}, default: ''}\n"
    "  pin-password: {operator: {type: integer}, default: 0}\n"
    "  smtp-password: {module: secret, source: operator, optional: true}\n",
)
MODULE = MODULE.replace("    env:\n", "    env:\n      A: '${admin-password:value} ${pin-password:value}'\n")
OWN = "assignments/athens/gitea.yaml"
PLAINTEXT_LINES = ["admin-password: GMCANARY", "title: 'postgres://u:GMCANARY@db/x'", "pin-password: 424242"]
GATES = ["check --repo", "check --format github --repo", "check --format json --repo", "catalogue lint"]
GATES += ["catalogue lint --format json", "catalogue lint --format github"]


def write_mesh_with_value(folder, path=OWN, line="workers: 3"):
    files = {**FILES, "modules/gitea/module.yaml": MODULE}
    begins = {OWN: files[OWN], "values/gitea.yaml": "mesh:\n"}
    spread = "module: gitea\nlabel: linux\nvalues:\n  web.name: a.example.org\n"
    return write_mesh(folder, {**files, path: f"{begins.get(path, spread)}  {line}\n"})


def hides_passwords(said):
    return "GMCANARY" not in said and "424242" not in said


@pytest.mark.parametrize("gate", GATES)
@pytest.mark.parametrize("line", PLAINTEXT_LINES)
def test_each_gate_warns_of_one_written_by_hand_and_passes(tmp_path, gate, line):
    done = gitmesh(*gate.split(), write_mesh_with_value(tmp_path, line=line))
    assert done.exit_code == 0 and hides_passwords(done.output)
    assert done.output.count("appears to contain a plaintext password") == 1
    assert f"gitmesh hand gitea@athens.{line.partition(':')[0]}" in done.output


@pytest.mark.parametrize("path", ["values/gitea.yaml", "spreads/forges.yaml"])
def test_one_for_many_is_warned_of_once(tmp_path, path):
    output = gitmesh("check", "--repo", write_mesh_with_value(tmp_path, path, PLAINTEXT_LINES[0])).output
    assert (
        output.count("appears to contain a plaintext password") == 1
        and f"--> {path}" in output
        and hides_passwords(output)
    )


@pytest.mark.parametrize(
    "line",
    [
        "admin-pasword-or-password: GMCANARY",
        "pin-password: GMCANARY",
        "smtp-password: GMCANARY\nuses: [smtp-password]",
        "workers: 'Host=db;Password=GMCANARY'",
    ],
)
@pytest.mark.parametrize("form", ["text", "json", "markdown", "sarif"])
def test_no_refusal_of_its_line_shows_it(tmp_path, line, form):
    done = gitmesh("check", "--format", form, "--repo", write_mesh_with_value(tmp_path, line=line))
    assert done.exit_code == 3 and hides_passwords(done.output)


def test_a_plan_does_not_show_it(tmp_path):
    commit(write_mesh_with_value(tmp_path))
    write_mesh_with_value(tmp_path, line="\n  ".join(PLAINTEXT_LINES))
    done = gitmesh("plan", "--base", "HEAD", "--repo", tmp_path)
    assert done.exit_code == 0 and "env A" in done.output and hides_passwords(done.output)


@pytest.mark.parametrize("command", [each.replace("store", "admin-password") for each in COMMANDS])
@pytest.mark.parametrize("form", ["text", "json"])
def test_an_edit_warns_by_the_name(tmp_path, command, form):
    typed = (command % "GMCANARY").replace("wiki", "gitea").split()
    output = gitmesh(*typed, "--format", form, "--repo", write_mesh_with_value(tmp_path)).output
    assert (
        "appears to contain a plaintext password" in output
        and "gitmesh hand" in output
        and hides_passwords(output)
    )


@pytest.mark.parametrize("line", ["admin-password: ''", "admin-password: /run/x", "title: Password reset"])
def test_ordinary_values_cause_no_warning(tmp_path, line):
    done = gitmesh("check", "--repo", write_mesh_with_value(tmp_path, line=line))
    assert done.exit_code == 0 and "[secret-exposed]" not in done.output


def test_secret_variable_of_an_invalid_module_causes_no_warning(tmp_path):
    write_mesh_with_value(tmp_path, line="env.SMTP_PASSWORD: {secret: gitea-athens-smtp}")
    (tmp_path / "modules/gitea/module.yaml").write_text(MODULE.replace("@sha256:", "-"))
    done = gitmesh("check", "--repo", tmp_path)
    assert done.exit_code == 3 and "secret-exposed" not in done.output
