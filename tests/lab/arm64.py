"""An emulated arm64 server with Debian 13.

The host cannot run arm64 programs, so it only unpacks the packages. A first boot installs them, and the
resulting disk is cached.
"""

from __future__ import annotations

import os
import shlex
import shutil
from base64 import b64encode
from pathlib import Path

import pytest

from gitmesh.app.nodes.install import PACKAGES
from tests.lab.cache import CACHE, built_once, cache_key
from tests.lab.debian import arm64_wheels, downloaded_packages
from tests.lab.enclosure import PATH, run_on_host
from tests.lab.lab import Lab
from tests.lab.qemu import KERNEL_OPTIONS, NETWORK, QEMU_OPTIONS, boot_in_place_of
from tests.lab.quick_start import LAPTOP, run_on_laptop
from tests.real import require

_QEMU = "qemu-system-aarch64"
_SYSTEM = ("?essential", "apt", "systemd-sysv", "udev", "kmod", "apparmor", *PACKAGES)
_INSTALLED = "all packages are installed"
# The packages are repacked, because decompression is expensive to emulate.
_UNPACK = """\
set -eu
cd "$1" && mkdir -p root/debs
for each in "$2"/*.deb; do
    dpkg-deb --extract "$each" root
    dpkg-deb --raw-extract "$each" package
    dpkg-deb --nocheck -Znone --build package "root/debs/${each##*/}"
    rm -r package
done
dpkg-deb --extract "$3"/linux-image-[0-9]*.deb package
cp -a package/usr/lib/modules root/usr/lib && mv package/boot/vmlinuz-* kernel
install /dev/stdin root/install
mkfs.ext4 -q -d root disk 8G
rm -r root package
"""
_FIRST_BOOT = f"""\
#!/bin/sh -e
export PATH={PATH} DEBIAN_FRONTEND=noninteractive
mount -t proc proc /proc
ln -s mawk /usr/bin/awk
dpkg --force-depends --install /debs/base-passwd_* /debs/base-files_*
dpkg --force-depends --unpack /debs/*.deb 2> /dev/null
dpkg --configure --pending
depmod
systemctl enable systemd-networkd
rm -r /debs /install
sync
echo s > /proc/sysrq-trigger
echo {_INSTALLED}
"""


def _command(disk: Path, kernel: Path, options: str) -> list[str]:
    """Return QEMU's command. Debian's cloud kernel needs no initrd for an NVMe disk."""
    options = f"root=/dev/nvme0n1 rootwait console=ttyAMA0 panic=-1 {KERNEL_OPTIONS} {options}"
    return [
        # Ampere's Altra, which many providers rent out, has these cores.
        *(_QEMU, "-machine", "virt", "-cpu", "neoverse-n1", "-m", "2048"),
        *("-kernel", str(kernel), "-append", options),
        *("-drive", f"file={disk},format=raw,if=none,id=disk,cache=unsafe"),
        *("-device", "nvme,drive=disk,serial=lab"),
    ]


def arm64_debian() -> Path:
    """Return a cached folder with a `kernel`, and a `disk` that has the packages of a node."""
    require(os.uname().machine == "x86_64", "the scenario needs an x86-64 host")
    require(shutil.which(_QEMU), f"{_QEMU} is not installed")

    def build(folder: Path) -> None:
        packages = [downloaded_packages("arm64", each) for each in (_SYSTEM, ["linux-image-cloud-arm64"])]
        unpack = ["sh", "-c", _UNPACK, "sh", *map(str, (folder, *packages))]
        run_on_host(unpack, given=_FIRST_BOOT, within=1800)
        boot = _command(folder / "disk", folder / "kernel", "init=/install quiet")
        log = folder / "console"
        run_on_host(["sh", "-c", f'"$@" > {log}', "sh", *boot, *QEMU_OPTIONS], within=3600)
        if _INSTALLED not in (console := log.read_text(errors="replace")):
            pytest.fail(f"the first boot did not install Debian:\n{console[-5000:]}")

    return built_once(CACHE / "trixie" / f"arm64-{cache_key(_SYSTEM, _UNPACK, _FIRST_BOOT)}", build)


def replace_with_arm64(booted: Lab, name: str) -> None:
    """Replace a machine of the public network with an arm64 server. Only SSH can run commands on it."""
    machine, address, debian = booted[name], booted.addresses[name], arm64_debian()
    machine.cut_power()
    disk = machine.folder / "disk"
    run_on_host(["cp", "--sparse=always", str(debian / "disk"), str(disk)], within=600)
    credentials = {
        "ssh.authorized_keys.root": (booted[LAPTOP].home / ".ssh/id_ed25519.pub").read_text(),
        "network.network.lab": NETWORK.format(address=address),
    }
    options = [
        f"systemd.set_credential_binary={x}:{b64encode(y.encode()).decode()}" for x, y in credentials.items()
    ]
    boot_in_place_of(booted, name, *_command(disk, debian / "kernel", " ".join(options)))

    files = "hostname hosts resolv.conf containers/registries.conf ssh/sshd_config.d/lab.conf"
    settings = shlex.quote(
        "tar -C / -x && hostname -F /etc/hostname && systemctl reload ssh && "
        "printf '[global]\\nno-index = true\\nfind-links = /var/cache/wheels\\n' > /etc/pip.conf"
    )
    shutil.copytree(arm64_wheels(), machine.files / "var/cache/wheels")
    archive = booted[LAPTOP].home / "settings.tar"
    paths = ["var/cache/wheels", *(f"etc/{each}" for each in files.split())]
    run_on_host(["tar", "-C", str(machine.files), "-cf", str(archive), *paths])
    run_on_laptop(booted, f"ssh root@{address} {settings} < {archive.name}")
