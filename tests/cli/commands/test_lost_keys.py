"""Commands suggest a fix if a node has lost an identity file."""

from __future__ import annotations

import re
import shutil

import pytest

from tests.cli.mesh_setup import gitmesh
from tests.world import World

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("lost", ["keys", "keys/seal", "keys/sign", "node.yaml"])
def test_pull_boot_and_doctor_suggest_fix(world: World, lost: str) -> None:
    root = world.root("athens")
    path = root / "etc/gitmesh" / lost
    path.rename(root / "aside")
    if lost == "keys/sign":
        path.touch(0o600)
    way = "gitmesh enrol NODE" if lost == "node.yaml" else "gitmesh node replace athens"
    for command in ("pull", "boot", "doctor"):
        done = gitmesh(command, "--root", root)
        assert done.exit_code == 1 and way in done.output, done.output


def test_same_machine_recovers_with_new_keys(world: World) -> None:
    for key in ("origin", "mailbox"):
        world.edit("mesh.yaml", [key], world.origin)
    root, token = world.root("athens"), world.folder / "token"
    before = world.pull("athens")
    shutil.rmtree(root / "etc/gitmesh/keys")
    given = gitmesh("node", "replace", "athens", "--token-file", token, "--repo", world.mesh).output
    world.commit_push()
    (line,) = re.findall(r"gitmesh (enrol .*) --token -$", given, re.MULTILINE)
    enrolled = gitmesh(*line.split(), "--token-file", token, "--no-pull", "--root", root).output
    (fingerprint,) = re.findall(r"[a-z]{5}(?:-[a-z]{5}){4}", enrolled)
    assert (
        gitmesh("node", "accept", "athens", "--fingerprint", fingerprint, "--repo", world.mesh).exit_code == 0
    )
    world.commit_push()
    assert not world.deploy(world.pass_time(60)).refusals
    for node in ("delphi", "sparta", "athens") * 3:
        world.pass_time(60)
        pulled = world.pull(node)
    assert (pulled.seq, pulled.stale, pulled.failed, pulled.waiting) == (2, "", [], before.waiting)
