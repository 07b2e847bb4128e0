"""Commands summarise their output about many nodes, and `--verbose` lists everything."""

import time

import pytest

from gitmesh.text.wording import MANY_NODES
from tests.cli.mesh_setup import gitmesh
from tests.deploy.fleet import create_fleet

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
NODES = [f"node{number:02}" for number in range(MANY_NODES + 2)]


@pytest.mark.system
def test_only_verbose_output_names_every_node(tmp_path):
    def run(*command, code=0):
        done = gitmesh(*command)
        assert done.exit_code == code, done.output
        named = sum(node in done.output for node in NODES)
        assert named == len(NODES) if "--verbose" in command else 0 < named < MANY_NODES, done.output
        return done.output

    world = create_fleet(tmp_path, dict.fromkeys(NODES, "prod"), int(time.time()))
    world.edit("modules/batch/module.yaml", ["requires", "token"], {"module": "secret"})
    world.edit(
        "modules/batch/module.yaml", ["containers", "main", "files"], {"/t": {"text": "${token:value}"}}
    )
    world.commit_push()
    world.deploy()
    repo, root = ("--repo", world.mesh), ("--root", world.root("delphi"))
    for version, flags in enumerate(([], ["--verbose"]), 3):
        world.write("values/web.yaml", f"mesh: {{workers: {version}}}\n")
        world.write("rotations.yaml", "".join(f"batch@{node}.token: {version}\n" for node in NODES))
        run("plan", *repo, *flags)
        world.commit_push()
        assert "values/web.yaml" in run("deploy", *root, *flags)
        run("pull", *root, *flags)
        run("status", *repo, *flags)
    for node in NODES:
        world.edit(f"nodes/{node}.yaml", ["colour"], "red")
    assert "rotations.yaml" not in run("check", *repo, code=3)
    run("check", *repo, "--verbose", code=3)
