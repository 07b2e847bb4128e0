"""A lab machine: Debian with systemd, booted from an overlay of the host's files."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.lab.enclosure import CGROUP, CommandResult, Enclosure, child_pids, run_in
from tests.lab.quadlet import INSTALLED, PODMAN_SHIM
from tests.real import PROJECT

# Machines see nothing of the host's /root except the Python installation, if it is there.
_SHARED = [PROJECT, *([Path(sys.base_prefix)] if Path(sys.base_prefix).is_relative_to("/root") else [])]
GENERATOR = "usr/lib/systemd/system-generators/podman-system-generator"
"""Where systemd looks for Quadlet."""
_INSIDE = ("--mount", "--net", "--pid", "--uts", "--ipc")
_CONTAINERS = """\
[containers]
default_ulimits = ["nofile=20000:20000", "nproc=4096:4096"]
keyring = false
pids_limit = 0
[engine]
runtime = "runc"
"""
"""Podman settings for lab machines, which cannot raise limits and have no memory controller."""

NEWER_PODMAN = os.environ.get("GITMESH_PODMAN")
"""A conda-forge environment. Read at import, because tests run without `GITMESH_*` variables."""
_HEALTH = """\
[Service]
ExecStart=sh -c 'while sleep 1; do podman ps --quiet | xargs -rn 1 podman healthcheck run; done'
StandardOutput=null
"""
"""A service that runs health checks, because conda-forge's podman lacks systemd timer support."""
_HELPERS = 'helper_binaries_dir = ["{0}/lib/podman", "/usr/lib/podman"]\nconmon_path = ["/usr/bin/conmon"]\n'

_TAR = "tar --numeric-owner --xattrs --xattrs-include='*' --sparse"
# Remove the host's boot services and local configuration.
_INSTALL = f"""\
set -eu
mkdir -p "$1/overlay" "$1/root" "$1/containers"
mkdir -m 711 "$1/home"
mount -t tmpfs -o "size=$2" tmpfs "$1/overlay"
mkdir "$1/overlay/upper" "$1/overlay/work"
test -z "$4" || {_TAR} -C "$1" -xf "$4"
mount -t overlay overlay -o "lowerdir=$3,upperdir=$1/overlay/upper,workdir=$1/overlay/work" "$1/root"
test "$3" = / && test -z "$4" || exit 0
cd "$1/root"
rm -rf etc/systemd/system/* etc/rc[0-9S].d/* etc/cron* etc/containers etc/gitconfig
rm -rf etc/gitmesh var/lib/gitmesh var/lib/mesh var/log/journal
"""

# Use separate cgroups, or a later boot can fail with "payload subcgroup: busy".
_BOOT = """\
for hierarchy in unified systemd; do
    mkdir -p "/sys/fs/cgroup/$hierarchy/$1" && echo $$ > "/sys/fs/cgroup/$hierarchy/$1/cgroup.procs"
done
shift
export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 SYSTEMD_NSPAWN_API_VFS_WRITABLE=network
exec systemd-nspawn "$@"
"""


@dataclass
class Machine:
    """A machine that stores container data and /root in `folder`, and all other files in memory."""

    name: str
    enclosure: Enclosure
    folder: Path
    hosts: Mapping[str, str] = field(default_factory=dict)
    """The entries of /etc/hosts."""
    quadlet: Path | None = None
    """The Quadlet generator to install, if any."""
    ssh: str = ""
    """A separate network namespace for the SSH server, if any."""
    size: str = "1g"
    """The size of the in-memory disk."""
    debian: Path = Path("/")
    """The base filesystem. gitmesh is installed only if this is the host's."""
    _booted: subprocess.Popen[bytes] | None = None

    @property
    def files(self) -> Path:
        """The host path of the root directory, without inner mounts. Also valid while powered off."""
        return Path(f"/proc/{self.enclosure.first}/root{self.folder}/root")

    @property
    def home(self) -> Path:
        """The host path of the machine's /root."""
        return self.folder / "home"

    def install(self, archive: Path | None = None) -> None:
        """Create the machine's filesystem without booting it. `archive` is the result of `save`."""
        arguments = (self.folder, self.size, self.debian, archive or "")
        self.enclosure.run("sh", "-c", _INSTALL, "sh", *map(str, arguments))
        if archive:
            return
        names = "".join(f"{address} {name}\n" for name, address in self.hosts.items())
        for path, text in {
            "etc/hostname": f"{self.name}\n",
            "etc/hosts": f"127.0.0.1 localhost\n{names}",
            "etc/machine-id": "",
            # The default post-quantum key exchange costs more than a whole pull.
            "etc/ssh/sshd_config.d/lab.conf": "KexAlgorithms curve25519-sha256\n",
            "etc/containers/containers.conf": _CONTAINERS,
            "etc/containers/policy.json": '{"default": [{"type": "insecureAcceptAnything"}]}\n',
        }.items():
            self.write(path, text)
        if self.debian != Path("/"):
            return
        if self.ssh:
            there = f"[Service]\nNetworkNamespacePath=/run/netns/{self.ssh}\n"
            self.write("etc/systemd/system/ssh.service.d/lab.conf", there)
        program = self.files / "usr/local/bin/gitmesh"
        program.unlink(missing_ok=True)
        program.symlink_to(PROJECT / ".venv/bin/gitmesh")
        if self.quadlet is not None:
            self.add_quadlet(self.quadlet)

    def save(self, archive: Path) -> None:
        """Archive everything that the machine has written. It must be off."""
        script = f'{_TAR} -C "$1" -cf "$2" overlay/upper containers home'
        self.enclosure.run("sh", "-c", script, "sh", str(self.folder), str(archive))

    def add_quadlet(self, generator: Path) -> None:
        """Install the Quadlet generator, as a Debian upgrade would."""
        (self.files / GENERATOR).parent.mkdir(parents=True, exist_ok=True)
        if newer := NEWER_PODMAN:
            (self.files / "usr/bin/podman").unlink()
            (self.files / "usr/bin/podman").symlink_to(f"{newer}/bin/podman")
            self.write("etc/containers/containers.conf", _CONTAINERS + _HELPERS.format(newer))
            (self.files / "etc/containers/registries.conf").touch()
            self.write("etc/systemd/system/health.service", _HEALTH)
            self.write("etc/systemd/system/multi-user.target.d/health.conf", "[Unit]\nWants=health.service\n")
            # conda-forge's build has its own /etc, and its Quadlet a path that systemd can't read.
            shutil.rmtree(self.files / newer[1:] / "etc/containers")
            (self.files / newer[1:] / "etc/containers").symlink_to("/etc/containers")
            self.write(
                GENERATOR, f'#!/bin/sh\nPODMAN=/usr/bin/podman exec {newer}/libexec/podman/quadlet "$@"\n'
            )
            (self.files / GENERATOR).chmod(0o755)
            return
        if generator != INSTALLED:
            shutil.copy(self.files / "usr/bin/podman", self.files / "usr/bin/podman.old")
            self.write("usr/bin/podman.new", PODMAN_SHIM)
            (self.files / "usr/bin/podman.new").chmod(0o755)
            (self.files / "usr/bin/podman.new").rename(self.files / "usr/bin/podman")
        shutil.copy(generator, self.files / GENERATOR)

    def write(self, path: str, text: str) -> None:
        """Create or replace a file on the machine."""
        file = self.files / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.unlink(missing_ok=True)
        file.write_text(text)

    # --- Power ---

    def boot(self) -> None:
        """Boot the machine, and wait until systemd has finished starting."""
        space = f"{CGROUP}-{self.enclosure.first}-{self.name}"
        self._booted = self.enclosure.start(
            *("sh", "-c", _BOOT, "sh", space),
            *("--quiet", "--boot", f"--directory={self.folder}/root", f"--machine={self.name}"),
            *("--register=no", "--keep-unit", "--capability=all", "--system-call-filter=@keyring bpf"),
            *(f"--network-namespace-path=/run/netns/{self.name}", "--console=pipe", "--tmpfs=/tmp"),
            *(f"--bind={self.folder}/containers:/var/lib/containers", f"--bind={self.folder}/home:/root"),
            *(f"--bind-ro={each}" for each in _SHARED),
            *([f"--bind=/run/netns/{self.ssh}"] if self.ssh else []),
            log=self.folder / "console",
        )
        self._await_boot()

    def reboot(self) -> None:
        """Shut down cleanly and boot again."""
        assert self._booted is not None
        self.run("systemctl", "reboot", check=False)
        self._booted.wait(timeout=120)
        self.boot()

    def power_off(self) -> None:
        """Shut down cleanly."""
        assert self._booted is not None
        self.run("systemctl", "poweroff", check=False)
        self._booted.wait(timeout=120)

    def cut_power(self) -> None:
        """Kill all of the machine's processes immediately."""
        assert self._booted is not None
        init = self._init()
        if init is not None:
            self.enclosure.kill(init)
        self._booted.wait()
        # The network namespace survives, so flush the NAT rules as a real power failure would.
        inside = ("nsenter", f"--net=/run/netns/{self.name}", "--")
        for verb in ("--flush", "--delete-chain"):
            self.enclosure.run(*inside, "iptables", "--table", "nat", verb)
        self.enclosure.run(*inside, "nft", "delete", "table", "inet", "netavark", check=False)  # podman 5

    def _await_boot(self) -> None:
        output = ""
        for _ in range(600):
            if self._init() is not None:
                output = self.run("systemctl", "is-system-running", check=False).said.strip()
                if output in ("running", "degraded"):
                    return
            time.sleep(0.25)
        console = (self.folder / "console").read_text(errors="replace")
        pytest.fail(f"{self.name} did not boot: {output}\n{console[-3000:]}")

    @property
    def is_on(self) -> bool:
        return self._init() is not None

    def _init(self) -> int | None:
        """Return the host PID of the machine's init, or None if it is off."""
        assert self._booted is not None
        with suppress(OSError, ValueError):
            (nspawn,) = child_pids(self._booted.pid)
            (init,) = child_pids(nspawn)
            if Path(f"/proc/{init}/comm").read_text() == "systemd\n":
                return init
        return None

    # --- Commands ---

    def run(
        self, *command: str, given: str | bytes = b"", check: bool = True, within: float = 120
    ) -> CommandResult:
        """Run a command on the machine as root. See `run_in`."""
        init = self._init()
        if init is None:
            pytest.fail(f"{self.name} is off")
        return run_in(init, _INSIDE, command, given=given, check=check, within=within)

    def entry_command(self) -> list[str]:
        """Return the prefix that runs a command on the machine, valid until the next boot."""
        return ["nsenter", f"--target={self._init()}", *_INSIDE, "--"]

    def network_of(self, pid: str) -> Path:
        """Return the host path of the network namespace of one of the machine's processes."""
        return Path(f"/proc/{self._init()}/root/proc/{pid}/ns/net")

    def reaches(self, host: str, port: int) -> bool:
        """Return whether a TCP connection succeeds within two seconds."""
        return self.run("busybox", "nc", "-w", "2", host, str(port), check=False).status == 0

    @contextmanager
    def full_disk(self) -> Iterator[None]:
        """Fill the disk completely for the duration of the context."""
        filling = "cat /dev/zero > /var/filling 2>/dev/null; cat /dev/zero >> /var/filling"
        self.shell(filling, check=False)
        try:
            yield
        finally:
            self.shell("rm /var/filling")

    def shell(self, script: str, check: bool = True) -> str:
        """Run a shell script as root, and return its output."""
        return self.run("sh", "-c", script, check=check).said
