"""Every command warns about a plaintext password in an operator value."""

import json
import re
from textwrap import indent

import pytest

from tests.cli.commands.test_adopt_draft import container
from tests.cli.commands.test_adopt_imported import adopt_containers, import_services, mesh, volume
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import FILES, commit, write_mesh
from tests.world import git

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
    return "GMCANARY" not in said and "424242" not in said and "Tulip" not in said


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


TOOL = "modules/tool/module.yaml"
HOOK = ("check", "--staged", "--format=json", "--repo")
IN_MODULES = {
    "containers.tool.command": "command: [run, --password, Tulip7]",
    "containers.tool.entrypoint": "entrypoint: [sh, -c, 'PGPASSWORD=Tulip7 psql']",
    "containers.tool.health.command": "health: {command: [redis-cli, -a, Tulip7, ping]}",
    "containers.tool.files./etc/a": "files: {/etc/a: 'password = Tulip7'}",
    "containers.tool.files./etc/b": "files: {/etc/b: {from: b.conf}}",
    "containers.tool.files./etc/c.json.password": "files: {/etc/c: {json: {password: Tulip7}}}",
    "URL": "env-file: {reason: none, env: {URL: 'amqp://a:Tulip7@b'}}",
    "DB_PASSWORD_FILE": "env: {DB_PASSWORD_FILE: {file: Tulip7}}",
}


def stage_tool(folder, line, exceptions=""):
    image = f"image: 'registry.example.org/tool:1@sha256:{'1' * 64}'"
    module = f"module: tool\nexceptions: {{{exceptions}}}\ncontainers:\n  tool: {{{image}, {line}}}\n"
    source = {"modules/tool/b.conf": "password: Tulip7\n"} if "b.conf" in line else {}
    write_mesh(folder, {TOOL: module, "assignments/athens/tool.yaml": "{}\n", **source})
    git(folder, "add", "-A")


@pytest.mark.parametrize(("name", "line"), IN_MODULES.items())
def test_hook_refuses_a_password_in_a_module_until_it_is_declared_public(tmp_path, name, line):
    commit(write_mesh_with_value(tmp_path))
    stage_tool(tmp_path, line)
    done = gitmesh(*HOOK, tmp_path)
    assert done.exit_code == 3 and hides_passwords(done.output)
    assert [each["code"] for each in json.loads(done.stdout)["refusals"]] == ["secret-exposed"]
    plan = gitmesh("plan", "--base=HEAD", "--verbose", "--repo", tmp_path)
    assert plan.exit_code == 0 and hides_passwords(plan.output)

    stage_tool(tmp_path, line, f"'{name}': a sample")
    done = gitmesh(*HOOK, tmp_path)
    assert done.exit_code == 0 and "secret-exposed" not in done.output and "key-unknown" not in done.output
    assert (
        f"declared public: {name}" in gitmesh("plan", "--base=HEAD", "--verbose", "--repo", tmp_path).output
    )


CONFIGURATION = [
    "# the sunshine service\f",
    '#    - "discord://token@channel"',
    "broker: amqp://app:sunshine@host",
    "",
    "password: Tulip7",
]


@pytest.mark.parametrize(
    ("content", "file", "lines_before"),
    [("{from: c.conf}", "modules/tool/c.conf", 0), ("|", TOOL, 6), ("\n        text: |-", TOOL, 7)],
    ids=["copied", "inline", "text"],
)
def test_a_finding_in_a_file_names_its_line(tmp_path, content, file, lines_before):
    commit(write_mesh_with_value(tmp_path))
    image = f"registry.example.org/tool:1@sha256:{'1' * 64}"
    module = f"module: tool\ncontainers:\n  tool:\n    image: {image}\n    files:\n      /etc/c: {content}\n"

    def check(lines):
        text = "".join(f"{each}\n" for each in lines)
        inline = {TOOL: module + indent(text.replace("\f", ""), " " * 10)}
        write_mesh(tmp_path, {TOOL: module, **(inline if file == TOOL else {file: text})})
        git(tmp_path, "add", "-A")
        return gitmesh(*HOOK, tmp_path)

    assert check(CONFIGURATION[:2]).exit_code == 0
    done = check(CONFIGURATION)
    assert done.exit_code == 3 and hides_passwords(done.output) and "sunshine" not in done.output
    (refusal,) = json.loads(done.stdout)["refusals"]
    places = [(each["at"]["file"], each["at"]["line"]) for each in (refusal, *refusal["related"])]
    assert places == [(file, lines_before + number) for number in (3, 5)]

    entry, path = re.search(r"`(exceptions: .*)` to (\S+)", refusal["answers"][-1]["text"]).groups()
    refused = (tmp_path / path).read_text()
    (tmp_path / path).write_text(f"{refused}{entry}\n")
    git(tmp_path, "add", "-A")
    assert gitmesh(*HOOK, tmp_path).exit_code == 0

    assert check(CONFIGURATION).exit_code == 3
    commit(tmp_path)
    assert check(["", *CONFIGURATION]).exit_code == 0


def test_hook_accepts_committed_passwords_and_plain_check_accepts_new_ones(tmp_path):
    commit(write_mesh_with_value(tmp_path))
    stage_tool(tmp_path, "command: [run, --password, Tulip7]")
    assert gitmesh("check", "--repo", tmp_path).exit_code == 0
    assert gitmesh(*HOOK, tmp_path).exit_code == 3
    assert gitmesh(*HOOK, tmp_path, "--reject-credentials").exit_code == 3
    commit(tmp_path)
    stage_tool(tmp_path, "command: [run, --password, Tulip7, --quiet]")
    assert gitmesh(*HOOK, tmp_path).exit_code == 0
    stage_tool(tmp_path, "command: [run, --password, Tulip]")
    assert gitmesh(*HOOK, tmp_path).exit_code == 3


@pytest.mark.parametrize("form", ["text", "json", "markdown"])
def test_plan_shows_only_the_values_that_are_declared_public(tmp_path, form):
    sha = "9fceb02d0ae598e95dc970b74767f19372d61af8"
    commit(write_mesh_with_value(tmp_path, line="env.CACHE_KEY: Tulip-old"))
    write_mesh_with_value(tmp_path, line=f"env.GIT_SHA: {sha}\n  env.CACHE_KEY: v42x\n  env.SITE_KEY: Tulip")
    command = ("plan", "--base=HEAD", f"--format={form}", "--repo", tmp_path)
    assert gitmesh(*HOOK, tmp_path).exit_code == 0
    assert not any(each in gitmesh(*command).output for each in (sha, "v42x", "Tulip"))
    declared = "exceptions: {GIT_SHA: names the commit, CACHE_KEY: names the cache}\n"
    write_mesh(tmp_path, {"modules/gitea/module.yaml": MODULE + declared})
    assert not any(each in gitmesh(*command).output for each in (sha, "v42x", "Tulip"))
    git(tmp_path, "commit", "-qm", "Declare two values public", "modules/gitea/module.yaml")
    shown = gitmesh(*command).output
    assert all(each in shown for each in (sha, "v42x")) and hides_passwords(shown)


def test_misspelt_declaration_is_reported(tmp_path):
    write_mesh_with_value(tmp_path, line="env.CACHE_KEY: v42")
    write_mesh(tmp_path, {"modules/gitea/module.yaml": MODULE + "exceptions: {CACHEKEY: names the cache}\n"})
    warnings = json.loads(gitmesh("check", "--format=json", "--repo", tmp_path).stdout)["warnings"]
    assert {"key-unknown", "secret-exposed"} <= {each["code"] for each in warnings}


def test_no_command_is_advised_while_the_module_is_invalid(tmp_path):
    mesh = write_mesh_with_value(tmp_path, line="env.DB_PASSWORD: Tulip-93kfjs82")
    (mesh / "modules/gitea/module.yaml").write_text(f"{MODULE}unknown: 1\n")
    output = gitmesh("check", "--repo", mesh).output
    assert "secret-exposed" in output and "gitmesh hand" not in output and hides_passwords(output)
