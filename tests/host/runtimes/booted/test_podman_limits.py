"""`check` warns about a container setting exactly if podman cannot run a container with it."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.catalogue.lint import lint
from gitmesh.core.definition.podman_limits import CAPABILITIES, podman_warnings
from gitmesh.core.model.declaration import ContainerSpec
from gitmesh.core.model.mesh import Module
from gitmesh.host.runtimes.run_options import _bind_option, _health_options, _passthrough_options
from gitmesh.repo.load.commit import load
from tests.cli.mesh_setup import gitmesh
from tests.host.runtimes.booted.image import image_root
from tests.lab.machine import _CONTAINERS
from tests.real import require
from tests.template import TEMPLATE

IMAGE = "localhost/box:1"
DATA = "requires: {data: {host: directory, owner: '999:999', mode: '0700'}}"
SETTINGS = [
    # The setting, a value that works, and values that do not.
    ("limits: {memory: %s}", "16M", "512", "64k"),
    ("limits: {cpus: %s}", "'0'", "'0.009'", "999999999"),
    ("limits: {nofile: %s}", "16", "3", "2147483648"),
    ("shm: %s", "1t", "99999999999t"),
    ("user: '%s'", "2147483647", "2147483648", "1:4294967296"),
    ("stop: {signal: %s}", "SIGRTMIN+15", "RTMIN+16", "SIG15"),
    ("capabilities: [%s]", "CAP_CHOWN, KILL", "NET_ADMN", "CAP_ALL"),
    ("health: {command: [sh], within: %s}", "15250w", "15251w"),
    ("tmpfs: {'%s': 1m}", "/a,b", "/a:b", "/proc"),
    ("mounts: {'%s': data}", "/a:b", "/a:b,c", "/"),
    ("mounts: {/a: data}, tmpfs: {%s: 1m}", "/a/b", "/a/"),
]
CASES = [(setting % value, value == values[0]) for setting, *values in SETTINGS for value in values]
NAMES = [("a__b/c--d.e", True), ("App", False), ("a//b", False), ("a-", False), ("a" * 256, False)]

Podman = Callable[..., subprocess.CompletedProcess[bytes]]


def mesh(setting: str, more: str, image: str = "app:1") -> dict[str, bytes]:
    """Return the template plus an assigned module whose container has `setting`."""
    container = f"{{image: 'docker.io/library/{image}@sha256:{'0' * 64}', {setting}}}"
    module = f"module: app\n{more}\ncontainers:\n  app: {container}\n"
    added = {"modules/app/module.yaml": module.encode(), "assignments/athens/app.yaml": b""}
    return {**open_mesh(TEMPLATE).files, **added}


def module_with(setting: str, image: str = "app:1") -> Module:
    loaded, _ = load(mesh(setting, DATA if "data" in setting else "", image))
    return loaded.modules["app"]


@pytest.mark.parametrize(("setting", "works"), [*CASES, ("reload: {signal: RELOAD}", False)])
def test_warns_about_unusable_settings(setting: str, works: bool) -> None:
    assert len(podman_warnings(module_with(setting))) == (0 if works else 1)


def test_warns_about_invalid_image_names() -> None:
    assert [(name, not podman_warnings(module_with("", f"{name}:1"))) for name, _ in NAMES] == NAMES


def test_check_and_lint_warn_once_about_an_inherited_value(tmp_path: Path) -> None:
    files = mesh("limits: {memory: 512}", "jobs: {first: {at: init, like: app, command: [migrate]}}")
    for path, blob in files.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_bytes(blob)
    text, data = (gitmesh("check", "--repo", tmp_path, "--format", form) for form in ("text", "json"))
    assert [each["code"] for each in json.loads(data.stdout)["warnings"]] == ["schema"]
    assert text.exit_code == 0 and re.findall(r"warning\[(.*?)\]", text.stderr) == ["schema"]
    assert [each.at.keys for each in lint(files).warnings] == [("containers", "app", "limits", "memory")]


@pytest.fixture(scope="module")
def podman() -> Iterator[Podman]:
    """Yield a function that runs podman with a temporary store that contains `IMAGE`."""
    require(os.geteuid() == 0 and shutil.which("podman"), "podman needs root, and to be there")
    with TemporaryDirectory(prefix="gm") as store:
        Path(store, "conf").write_text(_CONTAINERS)
        environment = {**os.environ, "CONTAINERS_CONF": f"{store}/conf"}
        program = [
            "podman", f"--root={store}/root", f"--runroot={store}/run", "--storage-driver=vfs",
            "--cgroup-manager=cgroupfs", "--events-backend=file",
        ]  # fmt: skip

        def run(*arguments: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
            return subprocess.run([*program, *arguments], input=stdin, env=environment, capture_output=True)

        run("import", "-", IMAGE, stdin=image_root()).check_returncode()
        yield run


@pytest.mark.real
@pytest.mark.parametrize(("setting", "works"), CASES)
def test_podman_agrees_on_settings(podman: Podman, setting: str, works: bool, tmp_path: Path) -> None:
    container = module_with(setting).containers["app"]
    options = [
        ("user", container.user or "0"),
        ("ulimit", "nproc=4096:4096"),  # any --ulimit discards the configured defaults
        *([] if "nofile" in setting else [("ulimit", "nofile=1024:1024")]),
        *_passthrough_options(container.plain),
        *_health_options(ContainerSpec(IMAGE, health=container.health)),
        *(_bind_option(str(tmp_path), path, read_only=False) for path in container.mounts),
    ]
    arguments = (f"--{name}={value}" for name, value in options)
    done = podman("run", "--rm", "--network=none", *arguments, IMAGE, "sh", "-c", ":")
    assert (done.returncode == 0) is works, done.stderr


@pytest.mark.real
def test_podman_agrees_on_names(podman: Podman) -> None:
    assert [(name, not podman("tag", IMAGE, f"localhost/{name}:1").returncode) for name, _ in NAMES] == NAMES
    podman("create", "--network=none", f"--cap-add={','.join(CAPABILITIES)}", IMAGE, "sh").check_returncode()
