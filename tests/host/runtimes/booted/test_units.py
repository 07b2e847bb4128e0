"""Quadlet files and plain systemd units are valid and describe the same containers."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, DirectorySpec, JobSpec, MountSpec, qualify_image
from gitmesh.host.fill.holes import fill
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.markers import expectations
from gitmesh.host.runtimes.job_units import job_files
from gitmesh.host.runtimes.units import MeshOwner, assignment_units, render_quadlet, render_service
from tests.host.runtimes.booted.full_declaration import (
    APP,
    DATA,
    MESH,
    box,
    full_declaration,
    values,
    with_app,
)
from tests.lab.quadlet import quadlet as generator

IMAGE = f"docker.io/library/box:1@sha256:{'1' * 64}"
OWNED = MeshOwner(MESH, "hellas", expectations(full_declaration(IMAGE)))
SINCE_4_4 = {"ContainerName", "Image", "Exec", "Environment", "Label", "PodmanArgs"}
"""Keys that the first Quadlet release supports. It rejects files with unknown keys."""
LIMITS = {"limits": {"memory": "256m", "cpus": "1.5", "nofile": 1024}, "shm": 1048576}


def filled() -> FilledAssignment:
    declared = full_declaration(IMAGE, bounded=box(IMAGE, plain=LIMITS))
    return fill(declared, values()).assignments[APP]


def test_unit_contains_resource_limits() -> None:
    units = {unit.name: unit for unit in assignment_units(OWNED, filled())}
    for printer in (render_quadlet, render_service):
        _, text = printer(units["hellas.app.bounded"])
        for limit in ("--memory=256m", "--cpus=1.5", "--ulimit=nofile=1024:1024", "--shm-size=1048576"):
            assert limit in text


@pytest.mark.rule("G8")
def test_directory_users_run_the_start_guard() -> None:
    """Containers and jobs that mount the directory or part of it are guarded; parent mounts are not."""
    declared = full_declaration(
        IMAGE,
        part=box(IMAGE, mounts={"/x": MountSpec("/srv/theirs/data/books", kind="access")}),
        all=box(IMAGE, mounts={"/x": MountSpec("/srv", kind="access")}),
    )
    theirs = AssignmentSpec("theirs_athens", {"data": DirectorySpec("/srv/theirs/data", "0:0", "0755")})
    declared = replace(declared, assignments={**declared.assignments, "theirs@athens": theirs})
    owned = replace(OWNED, directories=expectations(declared))
    app = fill(declared, values()).assignments[APP]
    asks = {}
    for printer in (render_quadlet, render_service):
        asks |= {
            unit.container: _start_guard_arguments(printer(unit)[1]) for unit in assignment_units(owned, app)
        }
        kept = "/var/lib/gitmesh/content/app_athens/data"
        assert asks["web"] == f"{DATA} {kept} {DATA}/logs {kept}%%2Flogs"
        assert asks["part"] == "/srv/theirs/data /var/lib/gitmesh/content/theirs_athens/data"
        assert asks["all"] == asks["peer"] == ""
    jobs = {
        whose: _start_guard_arguments(text)
        for path, text, whose in job_files(owned, app)
        if path.endswith(".service")
    }
    assert jobs["first.job"] == jobs["outside.job"] == asks["web"] and jobs["often.job"] == ""


def test_job_waits_for_its_access_mounts() -> None:
    like = box(IMAGE, mounts={"/x": MountSpec("/srv/backups", kind="access")})
    declared = with_app(full_declaration(IMAGE), jobs={"backup": JobSpec("daily", "like", "web", like)})
    (_, text, _), _ = job_files(OWNED, fill(declared, values()).assignments[APP])
    assert "RequiresMountsFor=/srv/backups\n" in text


def _start_guard_arguments(text: str) -> str:
    """Return the arguments that the unit passes to the start guard."""
    lines = (line for line in text.splitlines() if line.startswith("ExecStartPre=+/bin/sh "))
    return next(lines, "").partition("may-start ")[2]


@pytest.mark.real
def test_podmans_generator_makes_the_same_services(tmp_path: Path) -> None:
    units = list(assignment_units(OWNED, filled()))
    for unit in units:
        path, text = render_quadlet(unit)
        keys = text.partition("[Container]\n")[2].partition("\n\n")[0].splitlines()
        assert {each.partition("=")[0] for each in keys} <= SINCE_4_4
        (tmp_path / Path(path).name).write_text(text)
    environment = {**os.environ, "QUADLET_UNIT_DIRS": str(tmp_path)}
    done = subprocess.run([generator(), "-dryrun"], env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    made = {block.partition("---\n")[0]: block for block in done.stdout.split("\n---")}
    made = {name.removeprefix("---"): text for name, text in made.items()}
    assert made.keys() == {unit.service_name for unit in units if unit.container}
    for unit in units:
        if unit.container:
            ours = set(_run(render_service(unit)[1]))
            theirs = set(_run(made[unit.service_name]))
            # Quadlet writes some options as two words, and keeps podman's id in a file.
            assert {each for each in ours if each.startswith(("--volume", "--label"))} <= {
                *theirs, *(f"--label={each}" for each in theirs)
            }  # fmt: skip


def _run(text: str) -> list[str]:
    line = next(line for line in text.splitlines() if line.startswith("ExecStart="))
    return shlex.split(line.replace("\\", ""))


@pytest.mark.real
def test_units_pass_systemd_verify(tmp_path: Path) -> None:
    names = []
    written = [render_service(unit) for unit in assignment_units(OWNED, filled())]
    written += [(path, text) for path, text, _ in job_files(OWNED, filled())]
    for path, text in written:
        (tmp_path / Path(path).name).write_text(text.replace("/usr/bin/podman", "/bin/true"))
        names.append(Path(path).name)
    environment = {**os.environ, "SYSTEMD_UNIT_PATH": f"{tmp_path}:"}
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", *names], env=environment, capture_output=True, text=True
    )
    complaints = [line for line in done.stderr.splitlines() if "hellas." in line]
    assert complaints == []


def test_short_image_names_default_to_docker_hub() -> None:
    digest = f"@sha256:{'1' * 64}"
    for given, meant in {
        "postgres:17": "docker.io/library/postgres:17",
        "gitea/gitea:1": "docker.io/gitea/gitea:1",
        "docker.io/caddy:2": "docker.io/library/caddy:2",
        "ghcr.io/a/b:1": "ghcr.io/a/b:1",
        "localhost/b:1": "localhost/b:1",
        "reg:5000/b:1": "reg:5000/b:1",
    }.items():
        assert qualify_image(given + digest) == meant + digest


def test_init_jobs_keep_their_order_at_boot() -> None:
    """Jobs that need no container run first, which prevents ordering cycles."""
    early = JobSpec("init", "like", "web", box(IMAGE))
    late = replace(early, spec=box(IMAGE, plain={"after": ["peer"]}))
    jobs = {"a": late, "b": early, "c": early, "d": replace(early, schedule="daily")}
    app = fill(with_app(full_declaration(IMAGE), jobs=jobs), values()).assignments[APP]
    after = {
        whose: re.findall(r"^After=hellas\.app\.(\w+)\.job\.service$", text, re.MULTILINE)
        for path, text, whose in job_files(OWNED, app)
        if path.endswith(".service")
    }
    assert after == {"a.job": ["b", "c"], "b.job": [], "c.job": ["b"], "d.job": []}
