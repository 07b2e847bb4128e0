"""Normalise the output of the official Compose parser and of ours for comparison."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from gitmesh.composefile.common.value import ComposeValue, scalar_text, to_json
from gitmesh.composefile.read.load import Project
from tests.real import PROJECT

PROGRAM = shutil.which("docker-compose", path=PROJECT / ".venv/forge/bin")
"""The conda-forge build that `./dev test` installs. Debian 12 has version 1, which cannot print JSON."""


class OfficialParserError(Exception):
    """The official parser rejected the files."""


def official_services(folder: Path, files: Iterable[str]) -> Any:
    """Return the services from `docker-compose config`, with relative paths. Raises OfficialParserError."""
    named = [word for each in files for word in ("-f", each)]
    done = subprocess.run(
        [str(PROGRAM), *named, "--profile", "*", "config", "--no-normalize", "--format", "json"],
        cwd=folder, capture_output=True, text=True, env={"PATH": os.environ["PATH"], "HOME": "/nowhere"},
    )  # fmt: skip
    if done.returncode:
        raise OfficialParserError(done.stderr.strip().splitlines()[-1])
    parts = json.loads(done.stdout.replace("$$", "$"))["services"]
    return {name: _normalise_official(each, folder) for name, each in parts.items()}


def _normalise_official(part: dict[str, Any], folder: Path) -> dict[str, Any]:
    return {
        "image": part.get("image", ""),
        "environment": {name: value or "" for name, value in (part.get("environment") or {}).items()},
        "command": part.get("command") or [],
        "entrypoint": part.get("entrypoint") or [],
        "ports": sorted(_port(each) for each in part.get("ports", ())),
        "mounts": sorted(_mount(each, folder) for each in part.get("volumes", ())),
        "test": (part.get("healthcheck") or {}).get("test") or [],
        "after": sorted(part.get("depends_on") or ()),
        "configs": sorted(each["source"] for each in part.get("configs", ())),
    }


def our_services(project: Project) -> Any:
    """Return a project's services in the format of `official_services`."""
    return {
        name: _normalise_ours(each, project.folder)
        for name, each in {**project.services, **project.inactive}.items()
    }


def _normalise_ours(part: ComposeValue, folder: Path) -> dict[str, Any]:
    settings = {key: to_json(each) for key, each in part.map.items()}
    return {
        "image": settings.get("image") or "",
        "environment": {
            name: scalar_text(value) for name, value in (settings.get("environment") or {}).items()
        },
        "command": settings.get("command") or [],
        "entrypoint": settings.get("entrypoint") or [],
        "ports": sorted(_port(each) for each in (settings.get("ports") or {}).values()),
        "mounts": sorted(_mount(each, folder) for each in (settings.get("volumes") or {}).values()),
        "test": (settings.get("healthcheck") or {}).get("test") or [],
        "after": sorted(settings.get("depends_on") or ()),
        "configs": sorted(each["source"] for each in (settings.get("configs") or {}).values()),
    }


def _port(port: dict[str, Any]) -> list[str]:
    return [str(port.get(key, "")) for key in ("host_ip", "published", "target")] + [
        port.get("protocol", "tcp")
    ]


def _mount(mount: dict[str, Any], folder: Path) -> list[str]:
    source = mount.get("source", "")
    if mount["type"] == "bind":
        source = os.path.relpath(folder / source, folder)
    return [mount["type"], source, mount["target"], "ro" if mount.get("read_only") else "rw"]
