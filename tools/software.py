"""Install the programs listed in `software.toml`. `./dev` imports this before .venv exists."""

from __future__ import annotations

import contextlib
import functools
import os
import shutil
import subprocess
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

PROJECT = Path(__file__).resolve().parent.parent
CONDA_PREFIX = PROJECT / ".venv/forge"
POLICY = Path("/usr/sbin/policy-rc.d")
SBIN = "/usr/local/sbin:/usr/sbin:/sbin"


class Package(NamedTuple):
    """One entry of `software.toml`, which describes the fields."""

    name: str
    provides: str
    tier: str
    tests: Sequence[str]
    units: Sequence[str] = ()
    conda: bool = False
    npm: bool = False

    @property
    def is_debian(self) -> bool:
        return not (self.conda or self.npm)

    def is_installed(self) -> bool:
        if not self.is_debian:
            return (CONDA_PREFIX / "bin" / self.provides).exists()
        if self.provides.startswith("/"):
            return any(Path("/").glob(self.provides[1:]))
        return has_program(self.provides)

    def is_needed_by(self, path: Path) -> bool:
        """Return whether a test in the file or directory `path` uses this package."""
        users = (user for pattern in self.tests for user in (PROJECT / "tests").glob(pattern))
        return any(user.is_relative_to(path) or path.is_relative_to(user) for user in users)


def load_packages() -> list[Package]:
    groups = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
    return [
        Package(**package, tier=group["tier"], tests=group["tests"])
        for group in groups.values()
        for package in group["packages"]
    ]


def log(text: str) -> None:
    # Flushed, so that the line appears before the output of the next child process.
    print(f"dev: {text}", flush=True)


def has_program(name: str) -> bool:
    """Return whether a program is on PATH or in an sbin directory."""
    return shutil.which(name, path=f"{os.environ.get('PATH', os.defpath)}:{SBIN}") is not None


def install_missing(packages: Sequence[Package]) -> list[Package]:
    """Install the packages that this user can install, and return those that are still missing."""
    missing = [each for each in packages if not each.is_installed()]
    debian = [each for each in missing if each.is_debian]
    if debian and install_debian([each.name for each in debian]):
        _disable_units([unit for each in debian for unit in each.units])
    if (conda := [each.name for each in missing if each.conda]) and has_program("micromamba"):
        log(f"installing {', '.join(conda)} from conda-forge")
        verb = "install" if CONDA_PREFIX.exists() else "create"
        _run_quietly("micromamba", verb, "-y", "-q", "-p", str(CONDA_PREFIX), "-c", "conda-forge", *conda)
    if (npm := [each.name for each in missing if each.npm]) and (CONDA_PREFIX / "bin/npm").exists():
        log(f"installing {', '.join(npm)} from npm")
        client = f"{CONDA_PREFIX}/bin/node", f"{CONDA_PREFIX}/bin/npm"
        _run_quietly(*client, "install", "--global", "--ignore-scripts", f"--prefix={CONDA_PREFIX}", *npm)
    return [each for each in missing if not each.is_installed()]


def describe_missing(missing: Sequence[Package]) -> str:
    """Name the missing packages and how to install them."""
    sources = {
        "`sudo apt-get install {}`": [each.name for each in missing if each.is_debian],
        "micromamba, to install {}": [each.name for each in missing if not each.is_debian],
    }
    return " or ".join(text.format(" ".join(names)) for text, names in sources.items() if names)


def install_debian(names: Sequence[str]) -> bool:
    """Install Debian packages without starting their services. Return False on failure or if not root."""
    if os.geteuid() != 0 or not has_program("apt-get"):
        return False
    log(f"installing {', '.join(names)} from Debian (no service is started)")
    with _services_blocked():
        _update_package_lists()
        return _run_quietly("apt-get", "-qq", "install", "-y", "--no-install-recommends", *names)


@functools.cache
def _update_package_lists() -> None:
    # A failure is not fatal: the existing lists may be recent enough.
    _run_quietly("apt-get", "-qq", "update")


def _run_quietly(*command: str) -> bool:
    """Run a command without prompts, print its output only if it fails, and return whether it succeeded."""
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    done = subprocess.run(command, env=environment, text=True, stdin=subprocess.DEVNULL, capture_output=True)
    if done.returncode:
        log(f"{command[0]} failed: {(done.stderr or done.stdout).strip()}")
    return done.returncode == 0


@contextlib.contextmanager
def _services_blocked() -> Iterator[None]:
    """Stop package scripts from starting services, unless the machine already has its own policy."""
    if POLICY.exists() or POLICY.is_symlink():
        yield
        return
    POLICY.write_text("#!/bin/sh\nexit 101\n")
    POLICY.chmod(0o755)
    try:
        yield
    finally:
        POLICY.unlink()


def _disable_units(units: Sequence[str]) -> None:
    """Keep newly installed services from starting at the next boot: tests start their own instances."""
    if units and Path("/run/systemd/system").is_dir() and _run_quietly("systemctl", "disable", *units):
        log(f"disabled {', '.join(units)}")
