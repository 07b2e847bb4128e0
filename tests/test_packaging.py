"""The lock file, the supported platforms and the installed wheel."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from zipfile import ZipFile

import pytest

from gitmesh import __version__
from gitmesh.app.nodes.own_wheel import WHEEL, build_requirements, build_wheel
from gitmesh.build_info import COMMIT_FILE, LOCK_FILE
from tests.real import PROJECT
from tests.wheel import installed_wheel, run, uv

LOCK = PROJECT / LOCK_FILE


def pins(lock):
    return re.findall(r"^\w.*", lock.read_text(), re.MULTILINE)


def test_lock_names_no_index():
    assert not re.search(r"://|^-", LOCK.read_text(), re.MULTILINE)


@pytest.mark.real
def test_lock_matches_the_dependencies_and_the_tested_versions(tmp_path):
    (tmp_path / "gitmesh").mkdir()
    for name in ("pyproject.toml", "constraints.txt", LOCK_FILE):
        shutil.copy(PROJECT / name, tmp_path / name)
    _, _, *arguments = shlex.split(LOCK.read_text().splitlines()[1])
    uv(*arguments, cwd=tmp_path)
    assert pins(tmp_path / LOCK_FILE) == pins(LOCK), "run the command in the header of the lock file"


@pytest.mark.real
@pytest.mark.parametrize("python", ["3.11", "3.12", "3.13", "3.14", "3.15"])
@pytest.mark.parametrize(
    "platform", ["x86_64-manylinux_2_28", "aarch64-manylinux_2_28", "aarch64-apple-darwin"]
)
@pytest.mark.system(except_for=["x86_64-*-3.11", "*-darwin-3.15"])
def test_no_compiler_is_needed(tmp_path, platform, python):
    target = ("--python", sys.executable, "--python-version", python, "--python-platform", platform)
    install = ("pip", "install", "--dry-run", "--target", tmp_path, "--only-binary=:all:", *target)
    uv(*install, "--require-hashes", "-r", LOCK)

    # A workstation takes the newest versions, even if they have no wheels.
    uv("pip", "compile", *target, PROJECT / "pyproject.toml", "-o", tmp_path / "newest.txt")
    uv(*install, "-r", tmp_path / "newest.txt")


@pytest.mark.real
def test_pip_refuses_a_wheel_that_differs_from_the_requirements(tmp_path):
    wheel = build_wheel()
    (tmp_path / "requirements.txt").write_bytes(build_requirements(WHEEL, wheel))
    pip = [sys.executable, "-m", "pip", "install", "--dry-run", "-r", "requirements.txt"]
    for content, code in ((wheel, 0), (wheel + b"\0", 1)):
        (tmp_path / WHEEL).write_bytes(content)
        done = subprocess.run(pip, cwd=tmp_path, capture_output=True, text=True)
        assert done.returncode == code, done.stderr


@pytest.fixture(scope="module")
def prefix():
    with installed_wheel() as installed:
        yield installed


@pytest.mark.real
@pytest.mark.system
def test_wheel_knows_its_commit_and_passes_it_to_nodes(prefix, tmp_path):
    commit = run("git", "rev-parse", "--short=12", "HEAD", cwd=PROJECT).strip()
    assert run(prefix / "bin/gitmesh", "--version") == f"gitmesh {__version__}\n"
    doctor = [prefix / "bin/gitmesh", "doctor", "--root", tmp_path, "--format", "json"]
    findings = json.loads(subprocess.run(doctor, capture_output=True).stdout)["findings"]
    assert [commit in each["message"] for each in findings if each["subject"] == "build"] == [True]

    save = "import gitmesh.app.nodes.own_wheel as own; open(own.WHEEL, 'wb').write(own.build_wheel())"
    run(prefix / "bin/python", "-c", save, cwd=tmp_path)
    with ZipFile(tmp_path / WHEEL) as sent:
        assert sent.read(COMMIT_FILE).decode().startswith(commit)
        assert sent.read(LOCK_FILE) == LOCK.read_bytes()


@pytest.mark.real
@pytest.mark.system
def test_demo_runs_from_the_wheel(prefix, tmp_path):
    environment = {**os.environ, "PATH": f"{prefix}/bin:{os.environ['PATH']}"}
    run("gitmesh", "demo", "--keep", "kept", cwd=tmp_path, env=environment)
    (mesh_file,) = tmp_path.glob("kept/*/mesh.yaml")
    run("gitmesh", "status", cwd=mesh_file.parent, env=environment)
