"""Every entry in the runtime table can be imported and has a bench."""

import subprocess
import sys

import pytest

from gitmesh.host.node import runtime_table
from gitmesh.host.node.runtime_table import RUNTIMES, detect_runtime, import_entry
from tests.host.runtimes.booted.benches import bench_of
from tests.real import PROJECT


@pytest.mark.parametrize("name", RUNTIMES)
def test_a_runtime_has_its_code_and_a_bench(name):
    entry = RUNTIMES[name]
    assert callable(import_entry(entry.factory))
    assert entry.snapshot is None or callable(import_entry(entry.snapshot).still)
    assert bench_of(name)


def test_missing_bench_error_explains_the_fix():
    with pytest.raises(pytest.fail.Exception, match=r"`other` has no bench.*booted/benches\.py"):
        bench_of("other")


@pytest.mark.parametrize(
    ("systemd", "podman", "generator", "name"),
    [
        (True, "podman", True, "quadlet"),
        (True, "podman", False, "podman"),
        (True, None, True, "files"),
        (False, "podman", True, "files"),
    ],
)
def test_first_suitable_runtime_is_detected(monkeypatch, tmp_path, systemd, podman, generator, name):
    monkeypatch.setattr(runtime_table, "has_systemd", lambda root: systemd)
    monkeypatch.setattr("shutil.which", {"podman": podman}.get)
    if generator:
        (tmp_path / runtime_table._GENERATOR).mkdir(parents=True)
    assert detect_runtime(tmp_path) == name


def test_a_glance_loads_no_runtime():
    program = "import sys, gitmesh.host.pull.glance; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], cwd=PROJECT, text=True)
    assert "gitmesh.host.pull.glance" in loaded and "gitmesh.host.runtimes" not in loaded
