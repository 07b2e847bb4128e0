"""Minimal Debian root filesystems, with the packages and wheels they need, cached under .venv."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Sequence
from hashlib import sha256
from pathlib import Path

from gitmesh.app.nodes.install import PACKAGES, USERSPACE_WIREGUARD
from gitmesh.build_info import LOCK_FILE
from tests.lab.cache import CACHE, built_once, cache_key
from tests.lab.enclosure import PATH
from tests.lab.machine import Machine
from tests.real import PROJECT, require

_WANTED = (*PACKAGES, USERSPACE_WIREGUARD)
# pip would evaluate the markers for this Python instead of the machine's, so offer every package.
_MARKERS = re.compile(rb" ;.*(?= \\)")
_LOCKED = _MARKERS.sub(b"", (PROJECT / LOCK_FILE).read_bytes())
_OFFERED = sha256(" ".join(_WANTED).encode() + _LOCKED).hexdigest()[:12]
_ENVIRONMENT = {**os.environ, "PATH": PATH}
_PYTHONS = {"bookworm": "3.11", "trixie": "3.13"}

# Lab machines need runc because they cannot run podman's default, crun.
_FETCH = """\
set -eu
offered=$1 python=$2 release=$3 version=$4
shift 4
exec 9> lock && flock 9
if [ ! -e root ]; then
    mirror=$(apt-get indextargets --format '$(SITE)' 'Created-By: Packages' | grep -m 1 '/debian/*$')
    rm -rf root.new
    mmdebstrap --quiet --variant=minbase --include=systemd-sysv,openssh-server,runc \\
        "$release" root.new "$mirror"
    mv root.new root
fi
test ! -e "$offered" || exit 0
rm -rf new && mkdir -p new/debs/partial new/lists/partial
"$python" -m pip download --quiet --no-deps --only-binary=:all: --python-version="$version" -d new/wheels \\
    -r /dev/stdin
apt() {
    apt-get -qq -o "Dir::Etc::sourcelist=$PWD/root/etc/apt/sources.list" -o Dir::Etc::sourceparts=/dev/null \\
        -o "Dir::State::lists=$PWD/new/lists" -o "Dir::State::status=$PWD/root/var/lib/dpkg/status" \\
        -o "Dir::Cache=$PWD/new" -o Dir::Cache::archives=debs -o APT::Sandbox::User=root "$@"
}
apt update
apt install --download-only --no-install-recommends "$@"
rm -r new/lists
cd new/debs
for each in *.deb; do
    dpkg-deb --field "$each"
    printf 'Filename: ./%s\\nSize: %s\\nSHA256: %.64s\\n\\n' \\
        "$each" "$(wc -c < "$each")" "$(sha256sum "$each")"
done > Packages
cd ../.. && mv new "$offered"
"""
_DOWNLOAD = """\
set -eu
cd "$1" && mkdir -p apt/lists/partial partial
sed 'p; s/ trixie / trixie-backports /' "$2/etc/apt/sources.list" > apt/sources.list
options="-qq -o APT::Architecture=$3 -o APT::Architectures=$3 -o APT::Sandbox::User=root
    -o Dir::Etc::sourcelist=$PWD/apt/sources.list -o Dir::Etc::sourceparts=/dev/null
    -o Dir::Etc::trustedparts=$2/etc/apt/trusted.gpg.d -o Dir::State::lists=$PWD/apt/lists
    -o Dir::State::status=/dev/null -o Dir::Cache=$PWD/apt -o Dir::Cache::archives=$PWD"
shift 3
apt-get $options update
apt-get $options install --download-only --no-install-recommends "$@"
rm -r apt partial lock
"""


def bare_debian(release: str) -> Path:
    """Return the release's root filesystem. Skip or fail the test if it cannot be built."""
    require(os.geteuid() == 0, "only root can make a Debian")
    _fetch(release, _OFFERED, _WANTED, _LOCKED)
    return CACHE / release / "root"


def debian_with(release: str, packages: Sequence[str]) -> Path:
    """Return a root filesystem of the release on which systemd and `packages` are installed."""
    bare = bare_debian(release)

    def build(root: Path) -> None:
        options = ("--quiet", "--variant=minbase", f"--include={','.join(('systemd-sysv', *packages))}")
        command = ["mmdebstrap", *options, release, root, bare / "etc/apt/sources.list"]
        done = subprocess.run(command, env=_ENVIRONMENT, input="", capture_output=True, text=True)
        require(done.returncode == 0, f"cannot build Debian {release}: {done.stderr.strip()}")

    return built_once(bare.with_name(f"root-{cache_key(*packages)}"), build)


def node_debian(release: str) -> Path:
    """Return a root filesystem that already has the packages which gitmesh would install."""
    return debian_with(release, ("runc", *_WANTED))


def downloaded_packages(architecture: str, packages: Sequence[str]) -> Path:
    """Return a folder with Debian 13's `packages` and all of their dependencies, for any architecture."""

    def build(folder: Path) -> None:
        _build("sh", "-c", _DOWNLOAD, "sh", folder, bare_debian("trixie"), architecture, *packages)

    return built_once(CACHE / "trixie" / f"debs-{architecture}-{cache_key(*packages)}", build)


def arm64_wheels() -> Path:
    """Return a folder with gitmesh's locked dependencies for Debian 13 on arm64."""
    # pip does not derive the older tags from that of Debian 13's C library.
    platforms = [
        f"--platform=manylinux{each}_aarch64" for each in ("2014", *(f"_2_{x}" for x in range(17, 42)))
    ]
    options = ("--quiet", "--no-deps", "--only-binary=:all:", f"--python-version={_PYTHONS['trixie']}")

    def build(folder: Path) -> None:
        download = (sys.executable, "-m", "pip", "download", *options, *platforms)
        _build(*download, "-d", folder, "-r", "/dev/stdin", given=_LOCKED)

    return built_once(CACHE / "trixie" / f"wheels-arm64-{cache_key(_LOCKED)}", build)


def offer_wheels(machine: Machine, lock: bytes) -> None:
    """Also let a bare machine's pip install what another release has locked."""
    suite, wanted = machine.debian.parent.name, _MARKERS.sub(b"", lock)
    options = ("--quiet", "--no-deps", "--only-binary=:all:", f"--python-version={_PYTHONS[suite]}")

    def build(folder: Path) -> None:
        _build(
            sys.executable, "-m", "pip", "download", *options, "-d", folder, "-r", "/dev/stdin", given=wanted
        )

    folder = built_once(CACHE / suite / f"wheels-{cache_key(wanted)}", build)
    machine.shell(f"echo '    {folder}' >> /etc/pip.conf")


def _build(*command: str | Path, given: bytes = b"") -> None:
    done = subprocess.run(command, env=_ENVIRONMENT, input=given, capture_output=True)
    require(done.returncode == 0, f"a download failed: {done.stderr.decode().strip()}")


def install_packages(machine: Machine, *packages: str) -> None:
    """Install further packages on one booted bare machine."""
    folder = machine.debian.with_name("+".join(packages))
    _fetch(folder.parent.name, folder.name, packages, b"")
    install = f"DEBIAN_FRONTEND=noninteractive apt-get -qq install {folder}/debs/*.deb"
    machine.run("sh", "-c", install, within=600)


def replace_root_login(machine: Machine) -> None:
    """Move root's SSH keys to a new user `admin`, who has passwordless sudo."""
    install_packages(machine, "sudo")
    machine.shell(
        "useradd --create-home admin && mkdir /home/admin/.ssh && "
        "mv /root/.ssh/authorized_keys /home/admin/.ssh && chown -R admin: /home/admin && "
        "echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin"
    )


def _fetch(release: str, folder: str, packages: Sequence[str], requirements: bytes) -> None:
    (CACHE / release).mkdir(parents=True, exist_ok=True)
    result = subprocess.run(
        ["sh", "-c", _FETCH, "sh", folder, sys.executable, release, _PYTHONS[release], *packages],
        cwd=CACHE / release, env=_ENVIRONMENT, input=requirements, capture_output=True,
    )  # fmt: skip
    require(result.returncode == 0, f"no bare Debian could be made: {result.stderr.decode().strip()}")


def offer_packages(machine: Machine) -> None:
    """Point the machine's apt and pip at the local cache."""
    offered = machine.debian.with_name(_OFFERED)
    machine.write("etc/apt/sources.list", f"deb [trusted=yes] file:{offered}/debs ./\n")
    machine.write("etc/pip.conf", f"[global]\nno-index = true\nfind-links = {offered}/wheels\n")
