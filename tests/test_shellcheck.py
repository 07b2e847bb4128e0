"""The lint finds and renders generated scripts, so that ShellCheck sees their faults."""

import json
import shutil
import subprocess
from types import ModuleType

import pytest

from tests.real import require
from tools.generated_scripts import workflows
from tools.generated_scripts.python_source import UnrenderedScriptError, python_scripts
from tools.shellcheck import write_generated_scripts

UNQUOTED = 2086
SOURCES = {
    "step": "def f(host):\n    return ShellStep(host, 'rm ARGUMENT')",
    "keyword": "def f(host):\n    return ShellStep(host, script='rm ARGUMENT')",
    "lines": "def f(host, x):\n    a = ['ls']\n    if x:\n        a.append('rm ARGUMENT')\n"
    "    return ShellStep(host, '; '.join(a))",
    "else": "def f(host, x):\n    return ShellStep(host, 'ls' if x else f'rm {repo} ARGUMENT')",
    "helper": "def g():\n    return 'rm ARGUMENT'\ndef f(host):\n    return ShellStep(host, g())",
    "arguments": "def f():\n    run('podman', 'exec', 'sh', '-c', 'rm ARGUMENT')",
    "file": "TEXT = '#!/bin/sh\\nrm ARGUMENT'",
    "unit": "TEXT = '''[Service]\\nExecStart=/bin/sh -c 'rm ARGUMENT'\\n'''",
}


def scripts_in(source):
    module = ModuleType("example")
    exec(source, vars(module))
    return python_scripts("example.py", source, lambda: module)


def findings(scripts, folder):
    require(shutil.which("shellcheck"), "ShellCheck is not installed")
    command = ["shellcheck", "--format=json", *write_generated_scripts(scripts, folder)]
    return {each["code"] for each in json.loads(subprocess.run(command, capture_output=True).stdout)}


@pytest.mark.real
@pytest.mark.parametrize("kind", SOURCES)
@pytest.mark.parametrize(("argument", "codes"), [("$1", {UNQUOTED}), ('"$1"', set())])
def test_fault_in_a_new_script_is_found(kind, argument, codes, tmp_path):
    assert findings(scripts_in(SOURCES[kind].replace("ARGUMENT", argument)), tmp_path) == codes


@pytest.mark.real
@pytest.mark.parametrize("text", ["steps:\n  - run: rm $HOME", "job:\n  script: [ls, rm $HOME]"])
def test_fault_in_a_new_workflow_is_found(text, tmp_path, monkeypatch):
    (tmp_path / "new.yml").write_text(text)
    monkeypatch.setattr(workflows, "TEMPLATES", tmp_path)
    monkeypatch.setattr("gitmesh.app.ci_files.generate.TEMPLATES", tmp_path)
    assert findings(workflows.workflow_scripts(), tmp_path) == {UNQUOTED}


@pytest.mark.parametrize(
    "statement",
    [
        "ShellStep(host, unknown)",
        "f'test -e {unknown} || true'",
        "ShellStep(host, subprocess.getoutput('true'))",
    ],
)
def test_script_that_cannot_be_rendered_fails(statement):
    with pytest.raises(UnrenderedScriptError):
        scripts_in(f"import subprocess\ndef f(host, unknown):\n    return {statement}")
