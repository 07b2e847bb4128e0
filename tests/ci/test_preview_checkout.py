"""The checkout step of the workflow that applications copy, run with real git."""

import os
import subprocess

import pytest
from ruamel.yaml import YAML

from gitmesh.app.ci_files.generate import render_template
from tests.cli.small_mesh import commit, git, write_mesh

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("extra", ["nothing", "submodule", "lfs"])
def test_job_warns_about_what_it_does_not_check_out(tmp_path, extra):
    files = {"Dockerfile": "FROM scratch\n", "logo.png": ""}
    if extra == "lfs":
        files[".gitattributes"] = "*.png filter=lfs\n"
    commit(code := write_mesh(tmp_path / "code.git", files))
    if extra == "submodule":
        commit(library := write_mesh(tmp_path / "library", {"code": "one"}))
        git(code, "-c", "protocol.file.allow=always", "submodule", "add", "-q", str(library), "lib")
        commit(code)
    workflow = YAML(typ="safe").load(render_template("preview-application.yml", "github"))
    head = subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=code, text=True).strip()
    variables = {"GITHUB_SERVER_URL": tmp_path.as_uri(), "GITHUB_REPOSITORY": "code", "COMMIT": head}
    (job := tmp_path / "job").mkdir()

    script = ["bash", "-eo", "pipefail", "-c", workflow["jobs"]["preview"]["steps"][0]["run"]]
    output = subprocess.check_output(script, cwd=job, env=os.environ | variables, text=True)
    assert (job / "Dockerfile").exists()
    assert ("::warning::" in output) == (extra != "nothing")
