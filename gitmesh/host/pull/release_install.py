"""Install a gitmesh release and its locked dependencies into a new virtual environment.

An unrelated project has the name `gitmesh` on PyPI. The wheel is therefore downloaded on its own, never from
pip's default index, and inspected before anything is installed.
"""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit
from zipfile import ZipFile

from gitmesh.build_info import LOCK_FILE
from gitmesh.host.node.settings import PIP, SETTINGS_FILE

_TIMEOUT_SECONDS = 600
"""The timeout for each installation command and for the first pull."""
_IDENTIFYING_FILE = "gitmesh/_assets/mesh-repo-template/mesh.yaml"
"""A file in the wheel of every release."""
_PIP = ("-m", "pip", "--disable-pip-version-check", "--no-input")
_PRINT_PUBLIC_HOST = "from pip._internal.models.index import PyPI; print(PyPI.netloc)"


class BrokenReleaseError(Exception):
    """A release could not be installed, or cannot pull on this machine."""


def install_release(folder: Path, version: str, source: str) -> None:
    """Install `version` in `folder`, from the node's `releases` setting. Raises `BrokenReleaseError`."""
    run_command([sys.executable, "-m", "venv", str(folder)], "apt-get install python3-venv")
    python = str(folder / "bin/python")
    if source == PIP:
        settings = _read_pip_settings(python)
    else:
        settings = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": Path(source).as_uri()}

    install = [python, *_PIP, "install", "--quiet", "--only-binary=:all:"]
    with TemporaryDirectory(dir=folder) as downloads:
        wheel = _download_wheel(python, version, settings, Path(downloads))
        with ZipFile(wheel) as archive:
            if LOCK_FILE in archive.namelist():  # releases before 0.4.0 have none
                lock = archive.extract(LOCK_FILE, downloads)
                run_command([*install, "--require-hashes", "--requirement", lock], environment=settings)
                install.append("--no-deps")
        run_command([*install, str(wheel)], environment=settings)


def _read_pip_settings(python: str) -> dict[str, str]:
    """Return the configuration of `pip install` as environment variables, which override its files."""
    lines = run_command([python, *_PIP, "config", "list"], environment={"PIP_QUIET": "0"}).stdout.splitlines()
    settings = {}
    for section in ("global.", "install.", ":env:."):  # in pip's order of precedence
        for line in lines:
            if line.startswith(section):
                option, _, quoted = line.removeprefix(section).partition("=")
                settings[f"PIP_{option.upper().replace('-', '_')}"] = ast.literal_eval(quoted)
    return settings


def _download_wheel(python: str, version: str, settings: Mapping[str, str], downloads: Path) -> Path:
    """Download the release's wheel from the first private source that has it."""
    # pip treats all sources as equal, so ask one at a time: a mirror of PyPI must not hide the real wheel.
    sources = [{"PIP_NO_INDEX": "1"}] if settings.get("PIP_FIND_LINKS") else []
    indexes = settings.get("PIP_EXTRA_INDEX_URL", "").split() + settings.get("PIP_INDEX_URL", "").split()
    if indexes:
        public_host = run_command([python, "-c", _PRINT_PUBLIC_HOST]).stdout.strip()
        private = [index for index in indexes if urlsplit(index).hostname != public_host]
        sources += [{"PIP_INDEX_URL": index, "PIP_EXTRA_INDEX_URL": index} for index in private]
    if not sources:
        raise BrokenReleaseError(
            "pip has no private index, and the gitmesh package on PyPI is an unrelated project; set "
            f"`extra-index-url` in /etc/pip.conf, or `releases` in /{SETTINGS_FILE} to a directory of wheels"
        )

    download = [python, *_PIP, "download", "--quiet", "--no-deps", "--only-binary=:all:"]
    download += ["--dest", str(downloads), f"gitmesh=={version}"]
    failures = []
    for source in sources:
        try:
            run_command(download, environment={**settings, **source})
        except BrokenReleaseError as failure:
            failures.append(str(failure))
            continue
        (wheel,) = downloads.glob("*.whl")
        with ZipFile(wheel) as archive:
            if _IDENTIFYING_FILE in archive.namelist():
                return wheel
        wheel.unlink()
        failures.append(f"{wheel.name} belongs to an unrelated project; add the release to your own index")
    raise BrokenReleaseError("; ".join(dict.fromkeys(failures)))


def run_command(
    command: list[str],
    fix: str = "",
    codes: tuple[int, ...] = (0,),
    environment: Mapping[str, str] | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run a command. Raise `BrokenReleaseError` with its last line unless it exits with one of `codes`."""
    try:
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=_TIMEOUT_SECONDS,
            umask=0o022,
            cwd="/",
            env={**os.environ, **(environment or {})},
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as why:
        raise BrokenReleaseError(f"{Path(command[0]).name}: {why}") from None
    if done.returncode not in codes:
        raise BrokenReleaseError(last_output_line(done) + (f"; try: {fix}" if fix else ""))
    return done


def last_output_line(done: subprocess.CompletedProcess[str]) -> str:
    """Return the last line that starts an error of pip, or else the last line."""
    lines = (done.stderr.strip() or done.stdout.strip()).split("\n")
    errors = [line for line in lines if line.startswith("ERROR: ")]
    return (errors or lines)[-1][:200] or f"exit code {done.returncode}"
