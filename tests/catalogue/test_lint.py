"""`gitmesh catalogue lint`: findings, counts and the shipped definitions."""

from __future__ import annotations

import json
import re
import shlex
import shutil
from pathlib import Path

import jsonschema
import pytest
from click.testing import CliRunner, Result

from gitmesh import explain
from gitmesh.assets import asset
from gitmesh.catalogue.lint import lint
from gitmesh.cli.main import cli
from gitmesh.core.model.refusal import Code
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.yaml.document import read
from tests.cases.test_explain_examples import blocks, write_page_mesh
from tests.cli.small_mesh import commit, git
from tests.real import PROJECT
from tests.template import TEMPLATE

SCHEMA = jsonschema.Draft202012Validator(json.loads((asset("schemas") / "linted.json").read_text()))
IMAGE = f"registry.example.org/app:1@sha256:{'0' * 64}"
RATCHET = "catalogue-ratchet.yaml"


def module(said: str = "", **containers: str) -> dict[str, str]:
    """Return a catalogue with one module whose container has the given keys."""
    keys = "\n".join(f"    {key.replace('_', '-')}: {value}" for key, value in containers.items())
    return {
        "modules/app/module.yaml": f"module: app\n{said}\ncontainers:\n  app:\n    image: {IMAGE}\n{keys}\n",
        "contracts/secret.yaml": (PROJECT / "tests/cases/base/contracts/secret.yaml").read_text(),
    }


LISTED = "exceptions: {api.example.org: 'the only one there is', /srv/app: 'made anew'}"
ENV_FILE = {
    "said": "requires: {key: {module: secret, takes: start}}",
    "env_file": "{reason: it reads nothing else, env: {KEY: '${key:value}'}}",
}


def write_files(folder: Path, files: dict[str, str]) -> Path:
    for path, text in files.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_text(text)
    return folder


def run(folder: Path, *arguments: str, code: int = 0) -> Result:
    done = CliRunner().invoke(cli, ["catalogue", "lint", str(folder), *arguments])
    assert done.exit_code == code, done.output
    return done


def lint_refusals(folder: Path, *arguments: str, code: int = 3) -> list[tuple[str, str, int, int]]:
    """Return (code, file, line, column) for each refusal."""
    output = json.loads(run(folder, *arguments, "--format", "json", code=code).output)
    SCHEMA.validate(output)
    assert output["result"] == ("refused" if code else "clean")
    places = [(each["code"], each["at"]) for each in output["refusals"]]
    return [(code, at["file"], at.get("line", 0), at.get("column", 0)) for code, at in places]


@pytest.mark.rule("A2")
def test_hard_coded_domain_is_refused_at_its_location(tmp_path: Path) -> None:
    write_files(tmp_path, module(env="{API: 'https://api.example.org/'}"))
    assert lint_refusals(tmp_path) == [("name-written-out", "modules/app/module.yaml", 6, 11)]


@pytest.mark.rule("A2")
def test_hard_coded_node_name_is_refused_unless_vendored(tmp_path: Path) -> None:
    own = module(env="{PEER: athens}") | {"nodes/athens.yaml": "address: 10.7.0.11\n"}
    write_files(tmp_path / "own", own)
    assert [each[0] for each in lint_refusals(tmp_path / "own")] == ["name-written-out"]
    vendored = {f"catalogue/shop/{path}" if path[0] in "mc" else path: text for path, text in own.items()}
    write_files(tmp_path / "vendored", vendored)
    assert lint_refusals(tmp_path / "vendored", code=0) == []


@pytest.mark.rule("A3")
def test_hard_coded_script_path_is_refused_at_its_location(tmp_path: Path) -> None:
    write_files(tmp_path, module(files="{/begin: {from: begin.sh}}"))
    write_files(tmp_path, {"modules/app/begin.sh": '#!/bin/sh\ncd "${DATA:-/srv/app}"\n'})
    assert lint_refusals(tmp_path) == [("path-written-out", "modules/app/begin.sh", 2, 13)]


@pytest.mark.rule("A10")
def test_an_unread_field_is_refused_across_the_catalogue(tmp_path: Path) -> None:
    contract = "contract: store\nfields: {host: {type: string}, name: {type: string}}\n"
    provider = (
        "module: store\nrequires: {api: {host: port, listens: 9}}\n"
        "provides: {store: {serves: {host: '${api:host}', name: '${consumer:as}'}}}\n"
    )
    files = module("requires: {files: {module: store}}", env="{HOST: '${files:host}', NAME: app}")
    write_files(
        tmp_path,
        files | {"contracts/store.yaml": contract, "catalogue/shop/modules/store/module.yaml": provider},
    )
    assert lint_refusals(tmp_path) == [("field-unread", "modules/app/module.yaml", 2, 12)]


def test_c37_obsolete_image_variable_is_refused(tmp_path: Path) -> None:
    source = "requires: {key: {module: secret, takes: start}}"
    files = module(source, env="{RABBITMQ_DEFAULT_PASS_FILE: {file: '${key:value}'}}")
    write_files(tmp_path, files)
    assert lint_refusals(tmp_path, code=0) == [], "of another image it may be one"
    path = "modules/app/module.yaml"
    write_files(
        tmp_path, {path: files[path].replace("registry.example.org/app:1", "rabbitmq:4.1-management")}
    )
    assert lint_refusals(tmp_path) == [("image-differs", path, 6, 11)]


@pytest.mark.parametrize(
    ("image", "env", "refused"),
    [
        ("postgres:17.6", "", False),
        ("postgres:18.1-alpine", "", True),
        ("docker.io/library/postgres:latest", "", True),
        ("postgres:18.1", "PGDATA: /var/lib/postgresql/data/pgdata", False),
        ("registry.example.org/postgres:18.1", "", False),
    ],
)
def test_c110_outdated_data_path_is_refused(tmp_path: Path, image: str, env: str, refused: bool) -> None:
    source = "requires: {data: {host: directory, owner: '999:999', mode: '0700'}}"
    files = module(source, env=f"{{{env}}}", mounts="{/var/lib/postgresql/data: data}")
    path = "modules/app/module.yaml"
    write_files(tmp_path, {**files, path: files[path].replace("registry.example.org/app:1", image)})
    codes = [each[0] for each in lint_refusals(tmp_path, code=3 if refused else 0)]
    assert codes == ["image-differs"] * refused


def test_lint_checks_definitions_and_ignores_other_mesh_files(tmp_path: Path) -> None:
    files = module(env="{A: '${nowhere:field}'}") | {"mesh.yaml": "mesh: [\n", "nodes/a.yaml": "b: c\n"}
    assert [each[0] for each in lint_refusals(write_files(tmp_path, files))] == ["reference-unknown"]


def test_a_link_among_the_definitions_is_refused(tmp_path: Path) -> None:
    write_files(tmp_path, module())
    (tmp_path / "contracts/other.yaml").symlink_to("secret.yaml")
    assert [each[0] for each in lint_refusals(tmp_path)] == ["file-kind"]


# --- counted findings ----------------------------------------------------------------------------------


@pytest.mark.rule("A2", "A3")
def test_a_listed_exception_is_counted_with_its_reason(tmp_path: Path) -> None:
    files = module(LISTED, env="{API: 'https://api.example.org/'}", files="{/begin: {from: begin.sh}}")
    write_files(tmp_path, files | {"modules/app/begin.sh": 'cd "${DATA:-/srv/app}"\n'})
    output = run(tmp_path).output
    assert "modules/app/module.yaml:2:14: exceptions: api.example.org: the only one there is\n" in output
    assert "exceptions: 2\n" in output
    assert output.endswith("clean\n")


@pytest.mark.rule("A5")
def test_an_env_file_is_listed_with_its_reason_and_counted(tmp_path: Path) -> None:
    write_files(tmp_path, module(**ENV_FILE))
    output = run(tmp_path).output
    assert "modules/app/module.yaml:6:5: env-files: app: it reads nothing else\n" in output


@pytest.mark.rule("A5")
def test_inherited_conditional_env_file_is_counted_once(tmp_path: Path) -> None:
    source = "requires: {key: {module: secret, takes: start, optional: true}}\n"
    source += "jobs: {first: {at: init, like: app, command: [migrate]}}"
    write_files(tmp_path, module(source, when=f"{{key: {{env-file: {ENV_FILE['env_file']}}}}}"))
    listed = run(tmp_path).output
    assert "modules/app/module.yaml:7:18: env-files: app: it reads nothing else\n" in listed
    assert "env-files: 1\n" in listed


@pytest.mark.rule("A5")
def test_secrets_that_operators_set_as_variables_are_counted_once(tmp_path: Path) -> None:
    files = module() | {
        "values/app.yaml": "mesh: {env.SHARED: {secret: a}, env.PLAIN: x, env.KEY_FILE: {secret: b}}\n",
        "assignments/athens/app.yaml": "values: {env.OWN: {secret: c}}\n",
        "assignments/sparta/app.yaml": "",
        "nodes/athens.yaml": "address: 10.7.0.1\n",
        "nodes/sparta.yaml": "address: 10.7.0.2\n",
    }
    result = json.loads(run(write_files(tmp_path, files), "--format", "json").stdout)
    SCHEMA.validate(result)
    assert result["counts"]["env-files"]["count"] == 2
    assert {(each["what"], each["at"]["file"]) for each in result["counted"]} == {
        ("env.OWN", "assignments/athens/app.yaml"),
        ("env.SHARED", "values/app.yaml"),
    }


def test_a_ratchet_is_accepted_and_has_no_effect(tmp_path: Path) -> None:
    write_files(tmp_path, module(LISTED) | {RATCHET: "exceptions: 1\n"})
    assert lint_refusals(tmp_path, code=0) == []
    assert (tmp_path / RATCHET).read_text() == "exceptions: 1\n"


def test_a_folder_without_definitions_is_not_called_clean(tmp_path: Path) -> None:
    assert "has no modules/" in run(write_files(tmp_path, {"README.md": ""}), code=2).output


# --- output formats and shipped definitions ------------------------------------------------------------


def test_github_format_prints_annotations(tmp_path: Path) -> None:
    write_files(tmp_path, module(env="{API: 'https://api.example.org/'}"))
    output = run(tmp_path, "--format", "github", code=3).output
    assert output.startswith("::error file=modules/app/module.yaml,line=6,endLine=6,col=11,")


def test_staged_option_lints_the_index(tmp_path: Path) -> None:
    commit(write_files(tmp_path, module(env="{API: x}")))
    write_files(tmp_path, module(env="{API: 'https://api.example.org/'}"))
    assert lint_refusals(tmp_path, "--staged", code=0) == []
    git(tmp_path, "add", "-A")
    assert [each[0] for each in lint_refusals(tmp_path, "--staged")] == ["name-written-out"]


def test_pre_commit_hook_runs_lint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hooks, refused = read("hooks.yaml", b"hooks:\n" + (PROJECT / ".pre-commit-hooks.yaml").read_bytes())
    assert refused == []
    (hook,) = [each for each in hooks["hooks"] if each["id"] == "gitmesh-catalogue-lint"]
    commit(write_files(tmp_path, module(env="{API: 'https://api.example.org/'}")))
    monkeypatch.chdir(tmp_path)
    done = CliRunner().invoke(cli, shlex.split(hook["entry"])[1:])
    assert done.exit_code == 3 and "refused[name-written-out]" in done.output


@pytest.mark.parametrize("code", [Code.NAME_WRITTEN_OUT, Code.PATH_WRITTEN_OUT, Code.IMAGE_DIFFERS])
def test_explain_example_fails_lint_with_only_its_code(code: Code, tmp_path: Path) -> None:
    page = explain.page(code.value)
    assert len(blocks(page)) == len(re.findall(r"^```\w", page, re.MULTILINE))
    write_page_mesh(tmp_path, blocks(page))
    assert {each[0] for each in lint_refusals(tmp_path)} == {code.value}


def test_the_template_is_clean() -> None:
    assert run(TEMPLATE).output.endswith("\nclean\n")


def test_the_example_mesh_is_clean(example_mesh: Path) -> None:
    files = {
        each.relative_to(example_mesh).as_posix(): each.read_bytes()
        for each in example_mesh.rglob("*")
        if each.is_file()
    }
    said = lint(files)
    assert said.refusals == ()
    assert {each.kind for each in said.counted} == {"env-files"}


def test_lint_finds_mesh_from_subdirectory(tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "modules/app").mkdir(parents=True)
    (tmp_path / "mesh.yaml").write_text("")
    (tmp_path / "modules/app/module.yaml").write_text("module: another\n")
    monkeypatch.chdir(tmp_path / "modules/app")
    done = CliRunner().invoke(cli, ["catalogue", "lint"])
    assert done.exit_code == 3 and "modules/app/module.yaml" in done.output


@pytest.mark.rule("A2")
def test_imported_names_only_warn_but_added_names_are_refused(tmp_path: Path) -> None:
    imported = module(env="{API: api.example.com}")
    drafted = read("module.yaml", imported["modules/app/module.yaml"].encode())[0]
    write_files(
        tmp_path, imported | {"modules/app/imported.yaml": json.dumps({"drafted": drafted, "beside": {}})}
    )
    assert lint_refusals(tmp_path, code=0) == []
    assert "name-written-out" in run(tmp_path).output
    write_files(tmp_path, module(env="{API: api.example.com, PROXY_HOST: proxy.example.com}"))
    assert [each[0] for each in lint_refusals(tmp_path)] == ["name-written-out"]


def test_node_may_be_named_like_a_word_in_a_bundled_module(tmp_path: Path) -> None:
    folder = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    assert not lint(open_tree(folder).files).refusals
    write_files(folder, {"nodes/test.yaml": "address: 10.7.0.99\n"})
    assert lint(open_tree(folder).files).refusals
    assert lint_refusals(folder, code=0) == []
