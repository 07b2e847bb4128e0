"""The README's example is valid and its refusal is real output. GITMESH_BLESS=1 updates the refusal."""

import os
import re
import shlex
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from gitmesh.cli.main import cli
from tests.real import PROJECT
from tests.template import TEMPLATE

README = PROJECT / "README.md"


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Enter a copy of the template whose only application is the README's example."""
    folder = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    shutil.rmtree(folder / "assignments/athens")
    module, assignment = re.findall(r"(?ms)^```yaml\n(# (\S+)\n.*?)^```", README.read_text())
    for content, name in (module, assignment):
        (folder / name).parent.mkdir()
        (folder / name).write_text(content)
    monkeypatch.chdir(folder)
    return folder


def run(command: str, exit_code: int = 0) -> str:
    result = CliRunner().invoke(cli, shlex.split(command))
    assert result.exit_code == exit_code, result.output
    return result.output


@pytest.mark.usefixtures("mesh")
def test_example_resolves() -> None:
    run("check")


@pytest.mark.rule("B10")
def test_refusal_is_current_and_its_command_fixes_it(mesh: Path) -> None:
    (mesh / "assignments/delphi/postgres.yaml").touch()
    printed = run("check", exit_code=3).partition("\n\n")[0]
    quoted = re.compile(r"(?ms)^refused\[.*?(?=\n```)")
    if os.environ.get("GITMESH_BLESS") == "1":
        README.write_text(quoted.sub(lambda _: printed, README.read_text()))
    assert quoted.findall(README.read_text()) == [printed]
    run(re.findall(r"gitmesh (pin .*)", printed)[0])
    run("check")
