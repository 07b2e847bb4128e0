"""`gitmesh doctor` on healthy, damaged and unenrolled machines."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import jsonschema
import pytest
from click.testing import CliRunner, Result

from gitmesh.assets import asset
from gitmesh.cli.main import cli
from tests.host.settled_mesh import copy_of, origin_offline
from tests.world import DAY, World

pytestmark = pytest.mark.integration

LINE = re.compile(r"(ok|doubtful|wrong) +[a-z ]+: \S.*| +try: \S.*")


def doctor(world: World, node: str = "athens", *options: str, now: int = 0) -> Result:
    """Run `doctor` at `now`, which defaults to the world's time."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.time", lambda: float(now or world.now))
        done = CliRunner().invoke(cli, ["doctor", "--root", str(world.root(node)), *options])
    assert done.exit_code in (0, 1) and "could not be checked" not in done.output, done.output
    return done


def problems(done: Result) -> dict[str, str]:
    """Return each reported problem and its fix command, by subject."""
    assert all(LINE.fullmatch(line) for line in done.output.splitlines()), done.output
    found = re.findall(r"^wrong +([a-z ]+): (.*)\n(?: +try: (.*)\n)?", done.output, re.MULTILINE)
    assert done.exit_code == bool(found)
    return {subject: f"{message} => {command}" for subject, message, command in found}


@pytest.mark.parametrize("node", ["athens", "delphi"])
def test_healthy_node_has_no_problems(world: World, node: str) -> None:
    done = doctor(world, node)
    assert problems(done) == {}
    assert f"ok        enrolled: this is node {node} of file://" in done.output
    assert ("ok        vault: the store in" in done.output) is (node == "delphi")


def test_json_output(world: World) -> None:
    (world.root("athens") / "etc/gitmesh/policy.yaml").write_text("[")
    done = doctor(world, "athens", "--format", "json")
    parsed = json.loads(done.output)
    jsonschema.validate(parsed, json.loads((asset("schemas") / "doctor.json").read_text()))
    assert (done.exit_code, parsed["wrong"]) == (1, 1)
    (finding,) = [each for each in parsed["findings"] if each["state"] == "wrong"]
    assert finding["subject"] == "settings" and "policy.yaml" in finding["message"]


def test_unenrolled_machine_gets_one_hint(tmp_path: Path) -> None:
    done = CliRunner().invoke(cli, ["doctor", "--root", str(tmp_path)])
    assert problems(done) == {
        "enrolled": f"this node is not enrolled: {tmp_path}/etc/gitmesh/node.yaml does not exist"
        " => gitmesh enrol NODE --origin URL --root-sha256 HEX"
    }


def test_broken_installation_is_reported(tmp_path: Path) -> None:
    program = "import sys; sys.modules['nacl'] = None\nfrom gitmesh.cli.main import main\nmain(sys.argv[1:])"
    command = [sys.executable, "-c", program, "doctor", "--root", str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (1, "")
    assert (
        done.stderr.startswith("error: the gitmesh installation is broken: ")
        and "Traceback" not in done.stderr
    )


def _expose_git_key(root: Path) -> None:
    (root / "etc/gitmesh/keys/git").write_text("a key")
    (root / "etc/gitmesh/keys/git").chmod(0o640)


def _remove_store_key(root: Path) -> None:
    (root / "etc/gitmesh/vault/age").unlink()


BROKEN: dict[str, tuple[str, Callable[[Path], object], str]] = {
    "a key that others may read": ("athens", _expose_git_key, "chmod 600 "),
    "a key that is gone": ("athens", lambda root: (root / "etc/gitmesh/keys/seal").unlink(), "seal"),
    "a vault without its keys": ("delphi", _remove_store_key, "gitmesh vault recover"),
    "settings that are none": (
        "athens",
        lambda root: (root / "etc/gitmesh/settings.yaml").write_text("x: 1"),
        "settings.yaml",
    ),
}


@pytest.mark.parametrize("what", BROKEN)
def test_problem_is_reported_with_fix(world: World, what: str) -> None:
    node, break_it, said = BROKEN[what]
    break_it(world.root(node))
    (found,) = problems(doctor(world, node)).values()
    assert said in found


def test_unreachable_origin_is_reported(world: World) -> None:
    with origin_offline(world):
        assert list(problems(doctor(world))) == ["origin"]


def test_a_clock_that_is_behind(world: World) -> None:
    found = problems(doctor(world, now=world.now - 600))
    assert list(found) == ["clock"]
    assert found["clock"].endswith("timedatectl set-ntp true")


def test_a_deploy_that_has_expired(world: World) -> None:
    found = problems(doctor(world, now=world.now + 30 * DAY))
    assert list(found) == ["declaration"]
    assert found["declaration"].startswith(
        "deploy 1 has expired, but its services keep running; this machine's clock shows 20"
    )


@pytest.mark.rule("E2")
@pytest.mark.parametrize("damage", ["gone", "empty", "garbage", "folder"])
@pytest.mark.system(except_for=["garbage"])
def test_damaged_file_does_not_stop_other_checks(settled: World, tmp_path: Path, damage: str) -> None:
    """Damage each file of a node in turn. The remaining checks must still run."""
    world = copy_of(settled, tmp_path / "world")
    root = world.root("delphi")
    kept = [path for path in root.glob("etc/gitmesh/**/*") if path.is_file()]
    kept += [path for path in root.glob("var/lib/gitmesh/**/*") if path.is_file() and "git/" not in str(path)]
    assert len(kept) > 15
    for path in kept:
        blob, mode = path.read_bytes(), path.stat().st_mode
        path.unlink()
        if damage == "folder":
            path.mkdir()
        elif damage != "gone":
            path.write_bytes(b"" if damage == "empty" else b'{"v": [\xff\x00')
            path.chmod(mode)
        output = doctor(world, "delphi").output
        assert "disk: " in output and "secrets: " in output, path
        if path.is_dir():
            shutil.rmtree(path)
        path.write_bytes(blob)
        path.chmod(mode)
    assert problems(doctor(world, "delphi")) == {}
