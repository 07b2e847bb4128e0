"""The weekly pull request of docs/how-to/update-images.md, with git, skopeo, a registry and a mock forge."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from gitmesh.app.ci_files.generate import TEMPLATES
from gitmesh.forge.connect import open_forge
from gitmesh.repo.yaml.document import read
from tests.cli.small_mesh import FILES, commit, git
from tests.forge.mock_forges import running_mock
from tests.images.local_registry import serving
from tests.real import PROJECT

pytestmark = pytest.mark.real

GUIDE = (PROJECT / "docs/how-to/update-images.md").read_text()
WORKFLOW = re.search(r"(?ms)^```yaml\n(# \.github/workflows/.*?)^```", GUIDE)[1]
TOKEN = "token-of-the-job"
"""Not a canary, because CI passes its secrets in the environment."""
NOTES = "module: notes\ncontainers:\n  app:\n    image: docker.io/example/notes:1.0"


def scripts(text):
    (job,) = read("workflow.yml", text.encode())[0]["jobs"].values()
    return [step["run"] for step in job["steps"]], job.get("env", {})


@pytest.mark.system
def test_one_pull_request_is_opened_for_the_updates(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.forge.mock_forges.TOKEN", TOKEN)
    (clone, install, update), variables = scripts(WORKFLOW)
    generated = (TEMPLATES / "preview-requests.yml").read_text().replace("__KIND__", "github")
    assert all(line in generated for line in install.splitlines()), "the preview tests run these lines"

    with serving(tmp_path) as registry, running_mock("github") as mock:
        url, digest = f"{mock.url}/acme/mesh", registry.push("example/notes:1.0")
        forge = open_forge("github", url, TOKEN)
        forge.create()
        settings = f"forge: {{kind: github, url: '{url}'}}\n"
        settings += f"registries: {{docker.io: {{mirror: '{registry.address}'}}}}\n"
        files = {
            "mesh.yaml": f"{FILES['mesh.yaml']}{settings}",
            "nodes/athens.yaml": FILES["nodes/athens.yaml"],
            "assignments/athens/notes.yaml": "{}\n",
            "modules/notes/module.yaml": f"{NOTES}@{digest}\n",
        }
        for path, text in files.items():
            (tmp_path / "seed" / path).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / "seed" / path).write_text(text)
        commit(tmp_path / "seed")
        git(tmp_path, "clone", "-q", "--bare", "seed", "acme/mesh.git")
        values = {"SERVER": f"{tmp_path}/", "REPOSITORY": "acme/mesh", "GITMESH_FORGE_TOKEN": TOKEN}
        assert values.keys() == variables.keys()
        environment = os.environ | values | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}

        def run_job(name, code=0):
            (folder := tmp_path / name).mkdir()
            job = subprocess.run(
                ["bash", "-ec", f"{clone}\n{update}"], cwd=folder, env=environment, check=False
            )
            assert job.returncode == code
            return forge.pull_requests()

        assert not run_job("nothing-new")
        newer = registry.push("example/notes:1.1")
        (request,) = run_job("first-week")
        assert run_job("second-week") == [request]
        origin = tmp_path / "acme/mesh.git"
        assert git(origin, "rev-list", "--count", "main") == "1"

        (missing := tmp_path / "seed/modules/gone/module.yaml").parent.mkdir()
        missing.write_text(f"{NOTES.replace('notes', 'gone')}@{digest}\n")
        commit(tmp_path / "seed")
        git(tmp_path / "seed", "push", "-q", str(origin), "HEAD:main")
        (partial,) = (each for each in run_job("failed-lookup", 1) if each != request)
    for each in (request, partial):
        assert newer in git(origin, "show", f"{each.branch}:modules/notes/module.yaml")
