"""Scripts that contain secrets can be executed although Debian mounts /run with noexec."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.host.fill.holes import fill
from gitmesh.host.runtimes.base import SECRETS
from gitmesh.host.runtimes.podman import mounts
from gitmesh.host.runtimes.run_options import build_run_options
from tests.host.containers import Podman
from tests.host.sample_declaration import DECLARATION, VALUES


@pytest.mark.real
@pytest.mark.parametrize("path", ["/opt/start", "/opt/with:colon"])
def test_secret_script_stays_executable_after_replacement(podman: Podman, tmp_path: Path, path: str) -> None:
    web = fill(DECLARATION, VALUES).assignments["app@athens"].containers["web"]
    web = replace(web, files={path: replace(web.files["/run/secrets/password"], mode=0o555)})
    options = build_run_options("app@athens", "web", web, (), str).options
    (option,) = (f"--{name}={value}" for name, value in options if path in value)
    run = tmp_path / "run"
    script = run / "app@athens/web" / path[1:]

    def write(word: str) -> None:
        script.parent.mkdir(parents=True, exist_ok=True)
        script.unlink(missing_ok=True)
        script.write_text(f"#!/bin/sh\necho {word}\n")
        script.chmod(0o555)

    run.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "noexec", "run", run], check=True)
    try:
        write("one")
        podman.start("web", "sleep", "60", options=[option.replace(f"/{SECRETS}", str(run))])
        assert podman.run("exec", "web", path) == "one"
        write("two")
        mounts.remount_file(int(podman.run("inspect", "--format={{.State.Pid}}", "web")), script, path)
        assert podman.run("exec", "web", path) == "two"
    finally:
        subprocess.run(["umount", "--lazy", run])
