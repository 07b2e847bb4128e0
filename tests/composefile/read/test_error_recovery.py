"""Legacy and partly broken files still produce a result."""

from __future__ import annotations

import json
import shutil

import pytest

from gitmesh.composefile.common.ledger import Disposition
from tests.cli.mesh_setup import gitmesh
from tests.composefile.drafts import draft_compose, ledger_messages, run_import
from tests.template import TEMPLATE


def test_version_1_file_is_imported(folder):
    text = "web:\n  extends: {file: base.yml, service: a}\n  net: host\n  log_driver: none\n"
    done = draft_compose(folder, f"{text}db:\n  image: c/d:1\n", base__yml="a: {image: a/b:1}\n")
    assert list(done.module["containers"]) == ["web", "db"]
    assert done.module["containers"]["web"]["network"] == "host"
    assert "log_driver" in ledger_messages(done, Disposition.LEFT)[""]


def test_image_before_a_broken_line_is_imported(folder):
    done = draft_compose(folder, "services:\n  web:\n    image: a/b:1\n     ports: [80]\n    user: ann\n")
    assert done.module["containers"]["web"]["user"] == "ann"
    assert [each.at.line for each in done.ledger.with_outcome(Disposition.LEFT)] == [4]


def test_pasted_code_fence_is_ignored(folder):
    assert draft_compose(folder, "```yaml\nservices:\n  web:\n    image: a/b:1\n```\n").module["containers"]


@pytest.mark.real
@pytest.mark.parametrize(
    ("keys", "line"), [("image: a: b", 3), ("image: “a/b:1”", 3), ("build: .", 2), ("image: 'a/b:1", 3)]
)
def test_nothing_is_written_if_no_service_can_be_imported(folder, keys, line):
    mesh = shutil.copytree(TEMPLATE, folder / "mesh")
    (folder / "compose.yaml").write_text(f"services:\n  web:\n    {keys}\n")
    command = ("import", "compose", folder, "--repo", mesh, "--name", "app", "--node", "athens")
    done = gitmesh(*command)
    assert done.exit_code == 1 and "left out: 1" in done.stdout and "nothing was written" in done.stdout
    told = json.loads(gitmesh(*command, "--format", "json").stdout)
    assert ([each["line"] for each in told["lists"]["left"]], told["result"]) == ([line], "failed")
    assert not list(mesh.rglob("app*"))


def test_a_module_above_the_file_size_limit_is_an_error_and_is_not_written(folder):
    variables = "".join(f", V{each}: *text" for each in range(70))
    service = f"{{image: a/b:1, environment: {{V: &text {'lorem ipsum ' * 330}{variables}}}}}"
    (folder / "compose.yaml").write_text(f"services: {{web: {service}}}")
    assert json.loads(run_import(folder, "--format", "json").stdout)["result"] == "failed"
    assert not (folder / "mesh/modules/app").exists()
