"""Locate podman's Quadlet generator, or download Debian 13's, which also runs on Debian 12."""

from __future__ import annotations

import os
import subprocess
from functools import cache
from pathlib import Path

from tests.real import PROJECT, require

INSTALLED = Path("/usr/libexec/podman/quadlet")
CACHE = PROJECT / ".venv/quadlet"
"""A cache that lasts as long as the virtual environment."""
_FETCH = """\
set -eu
# Two files of tests may ask at once.
exec 9> lock && flock 9
test ! -e quadlet || exit 0
mkdir -p lists/partial archives/partial
mirror=$(apt-get indextargets --format '$(SITE)' 'Created-By: Packages' | grep -m 1 '/debian/*$')
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" > trixie.list
set -- -qq -o "Dir::Etc::sourcelist=$PWD/trixie.list" -o Dir::Etc::sourceparts=/dev/null \\
    -o "Dir::State::lists=$PWD/lists" -o "Dir::Cache=$PWD" -o APT::Sandbox::User=root
apt-get "$@" update
apt-get "$@" download podman/trixie
dpkg-deb --fsys-tarfile podman_*.deb | tar -x --to-stdout ./usr/libexec/podman/quadlet > quadlet.new
chmod 755 quadlet.new
mv quadlet.new quadlet
rm -r lists archives podman_*.deb trixie.list
"""

PODMAN_SHIM = """\
#!/bin/sh
case "$2 $3" in
"create --ignore")
    kind=$1
    shift 3
    for name; do :; done
    podman.old "$kind" exists "$name" || exec podman.old "$kind" create "$@"
    exit ;;
esac
# A container's id lies in a file that `rm` takes away too, and that may be missing.
file=/run/${PODMAN_SYSTEMD_UNIT%.service}.cid
case "$1 $*" in
"run "*--cidfile=*) rm -f "$file" ;;
"rm "*--cidfile=*) [ -e "$file" ] || exit 0 ;;
esac
exec podman.old "$@"
"""
"""A wrapper that gives podman before 4.4 the behaviour that a newer Quadlet expects.

Real machines have matching versions.
"""


@cache
def quadlet() -> Path:
    """Return the generator's path, downloading it if needed. Skip or fail the test if unavailable."""
    if INSTALLED.exists():
        return INSTALLED
    found = CACHE / "quadlet"
    if not found.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        environment = {**os.environ, "LC_ALL": "C.UTF-8"}
        result = subprocess.run(
            ["sh", "-c", _FETCH], cwd=CACHE, env=environment, capture_output=True, text=True, check=False
        )
        require(result.returncode == 0, f"podman's Quadlet could not be fetched: {result.stderr.strip()}")
    return found
