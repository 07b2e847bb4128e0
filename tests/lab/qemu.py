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
_KERNEL_OPTIONS = (
    "root=/dev/vda rw console=ttyS0 net.ifnames=0 tsc=reliable "
    # Hardening is expensive to emulate. With random addresses, QEMU cannot reuse translated libraries.
    "norandmaps mitigations=off init_on_alloc=0 hardened_usercopy=off randomize_kstack_offset=off"
)
_NETWORK = f"[Match]\nName=eth0\n[Network]\nAddress={{address}}/24\nGateway={WORLD}.1\n"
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
    root, disk, console = (machine.folder / each for each in ("root", "disk", "console"))

    machine.write("etc/systemd/network/lab.network", _NETWORK.format(address=address))
    machine.run("systemctl", "enable", "systemd-networkd")
    machine.cut_power()
    enclosure.run("mount", "--bind", str(machine.home), f"{root}/root")
    enclosure.run("mount", "--bind", f"{machine.folder}/containers", f"{root}/var/lib/containers")
    enclosure.run("mkfs.ext4", "-q", "-d", str(root), str(disk), "6G", within=600)

    enclosure.run("sh", "-c", _REPLACE_LINK, "sh", name)
    qemu = enclosure.start(
        *(_QEMU, "-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio"),
        # This model lacks the newer vector instructions, which are expensive to emulate.
        *("-accel", "tcg", "-cpu", "qemu64", "-smp", "1", "-m", str(memory_mib)),
        *("-kernel", f"{root}/vmlinuz", "-initrd", f"{root}/initrd.img", "-append", _KERNEL_OPTIONS),
        *("-drive", f"file={disk},format=raw,if=virtio,cache=unsafe", "-device", "virtio-rng-pci"),
        *("-nic", "tap,ifname=qemu,script=no,downscript=no,model=virtio-net-pci"),
        log=console,
    )
    deadline = time.monotonic() + _BOOT_SECONDS
    while enclosure.run("ssh-keyscan", "-t", "ed25519", address, check=False).status:
        if qemu.poll() is not None or time.monotonic() > deadline:
            pytest.fail(f"{name} did not boot under QEMU:\n{console.read_text(errors='replace')[-3000:]}")
        time.sleep(2)
