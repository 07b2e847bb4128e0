"""Imports take most of a quick command's time, so each loads only the code that it needs."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.commands.test_status_progress import healthy_world
from tests.world import NOW

PROGRAM = """\
import atexit, sys, time
from gitmesh.cli.entry_point import main
time.time = lambda: {now}
atexit.register(lambda: print(*sys.modules))
main()
"""
HEAVY = {
    "cryptography",
    "gitmesh.core.resolve.resolver",
    "gitmesh.deploy.run",
    "gitmesh.forge",
    "jinja2",
    "jsonschema",
    "pygit2",
    "rich",
    "ruamel.yaml",
}


def modules_of(*arguments: str | Path, now: int = NOW) -> set[str]:
    """Run gitmesh in a new process, and return the modules that it imported."""
    command = [sys.executable, "-c", PROGRAM.format(now=now), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    modules = set(done.stdout.splitlines()[-1].split())
    assert "gitmesh.cli.main" in modules
    return modules


def test_default_help_imports_no_command() -> None:
    assert not modules_of("--help") & {*HEAVY, "gitmesh.cli.commands", "gitmesh.core", "msgspec"}


@pytest.mark.parametrize(
    ("module", "unneeded"),
    [
        ("app.publish.edit_scope", "gitmesh.core.plan.mesh_plan"),
        ("cli.commands.add", "cryptography"),
        ("cli.commands.image", "gitmesh.app.status.published"),
    ],
)
def test_slow_imports_do_not_delay_a_push(module: str, unneeded: str) -> None:
    program = f"import sys, gitmesh.{module}; print(*sys.modules)"
    assert unneeded not in subprocess.check_output([sys.executable, "-c", program], text=True).split()


@pytest.mark.integration
def test_status_and_list_avoid_heavy_imports(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    world = healthy_world(tmp_path, monkeypatch)
    for command in ("status", "list"):
        modules = modules_of(command, "--repo", world.mesh, now=world.now)
        assert not modules & HEAVY
        assert sum(name.startswith("gitmesh.") for name in modules) < 265
