"""Run a lab machine on Debian's own kernel, under QEMU's software emulation.

systemd-nspawn shares the host's kernel, so its machines cannot rely on crun, AppArmor, kernel WireGuard or a
memory limit. Emulation is slow, so prepare the machine in systemd-nspawn before moving it.
"""

from __future__ import annotations

import os
import shutil
import time
from pathlib import Path

import pytest

from gitmesh.app.nodes.install import PACKAGES
from tests.lab.debian import debian_with
from tests.lab.lab import Lab
from tests.lab.network import WORLD
from tests.real import require

_QEMU = "qemu-system-x86_64"
_BOOT_SECONDS = 600
KERNEL_OPTIONS = (
    "rw net.ifnames=0 "
    # Hardening is expensive to emulate. With random addresses, QEMU cannot reuse translated libraries.
    "norandmaps mitigations=off init_on_alloc=0 hardened_usercopy=off randomize_kstack_offset=off"
)
QEMU_OPTIONS = (
    *("-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio"),
    *("-accel", "tcg", "-smp", "1", "-device", "virtio-rng-pci"),
)
NETWORK = f"[Match]\nName=eth0\n[Network]\nAddress={{address}}/24\nGateway={WORLD}.1\n"
_REPLACE_LINK = """\
set -e
ip -n "$1" link delete world
ip tuntap add qemu mode tap
ip link set qemu master world up
ip neighbour flush dev world
"""


def debian_with_kernel() -> Path:
    """Return a cached Debian 13 root filesystem with a kernel, AppArmor and the packages of a node."""
    require(os.uname().machine == "x86_64", "the emulated machine needs an x86-64 host")
    require(shutil.which(_QEMU), f"{_QEMU} is not installed")
    # No container runtime is listed, so that apt selects the same one as on a user's server.
    return debian_with("trixie", ("linux-image-cloud-amd64", "apparmor", *PACKAGES))


def move_to_qemu(booted: Lab, name: str, memory_mib: int) -> None:
    """Reboot a machine of the public network under QEMU. Afterwards, only SSH can run commands on it."""
    machine, address, enclosure = booted[name], booted.addresses[name], booted.network.enclosure
    root, disk = machine.folder / "root", machine.folder / "disk"

    machine.write("etc/systemd/network/lab.network", NETWORK.format(address=address))
    machine.run("systemctl", "enable", "systemd-networkd")
    machine.cut_power()
    enclosure.run("mount", "--bind", str(machine.home), f"{root}/root")
    enclosure.run("mount", "--bind", f"{machine.folder}/containers", f"{root}/var/lib/containers")
    enclosure.run("mkfs.ext4", "-q", "-d", str(root), str(disk), "6G", within=600)

    options = f"root=/dev/vda console=ttyS0 tsc=reliable {KERNEL_OPTIONS}"
    boot_in_place_of(
        booted,
        name,
        # This model lacks the newer vector instructions, which are expensive to emulate.
        *(_QEMU, "-cpu", "qemu64", "-m", str(memory_mib)),
        *("-kernel", f"{root}/vmlinuz", "-initrd", f"{root}/initrd.img", "-append", options),
        *("-drive", f"file={disk},format=raw,if=virtio,cache=unsafe"),
    )


def boot_in_place_of(booted: Lab, name: str, *command: str) -> None:
    """Run QEMU with the link of a machine that is off, and wait for its SSH server."""
    address, enclosure, folder = booted.addresses[name], booted.network.enclosure, booted[name].folder
    enclosure.run("sh", "-c", _REPLACE_LINK, "sh", name)
    qemu = enclosure.start(
        *(*command, *QEMU_OPTIONS, "-pidfile", f"{folder}/qemu.pid"),
        *("-nic", "tap,ifname=qemu,script=no,downscript=no,model=virtio-net-pci"),
        log=(console := folder / "console"),
    )
    deadline = time.monotonic() + _BOOT_SECONDS
    while enclosure.run("ssh-keyscan", "-t", "ed25519", address, check=False).status:
        if qemu.poll() is not None or time.monotonic() > deadline:
            pytest.fail(f"{name} did not boot under QEMU:\n{console.read_text(errors='replace')[-3000:]}")
        time.sleep(2)


def cut_qemu_power(booted: Lab, name: str) -> None:
    """Stop an emulated machine immediately."""
    process = (booted[name].folder / "qemu.pid").read_text().strip()
    booted.network.enclosure.run("sh", "-c", f"kill -KILL {process}")
