"""Real containers that run the host's programs, so that tests need no image."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

CONFIGURATION = """
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
"""


class Podman:
    """A podman wrapper with a private store; `command` is the command prefix."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.command = ("podman", "--root", str(folder / "store"), "--runroot", str(folder / "run"))

    def run(self, *arguments: str, given: str = "") -> str:
        """Run podman with `given` as standard input and return its output."""
        done = subprocess.run([*self.command, *arguments], capture_output=True, text=True, input=given)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def start(
        self,
        name: str,
        *program: str,
        mounts: Mapping[Path, str] | None = None,
        kept: Mapping[Path, str] | None = None,
        environment: Mapping[str, str] | None = None,
        options: Sequence[str] = (),
        network: str = "none",
    ) -> None:
        """Start a container with the host's /usr, as user 1001 and by default without a network.

        `kept` lists writable mounts and `mounts` lists read-only mounts.
        """
        root = self.folder / name
        for each in ("usr", "etc", "tmp", "proc", "sys", "dev", "run", "opt"):
            (root / each).mkdir(parents=True)
        for each in ("bin", "lib", "lib64", "sbin"):
            (root / each).symlink_to(f"usr/{each}")
        shared = {Path("/usr"): "/usr", **(mounts or {})}
        volumes = [f"--volume={where}:{path}:ro" for where, path in shared.items()]
        volumes += [f"--volume={where}:{path}" for where, path in (kept or {}).items()]
        given = [f"--env={variable}={value}" for variable, value in (environment or {}).items()]
        options = ("--init", f"--network={network}", "--user=1001:1001", *volumes, *given, *options)
        self.run("run", "--detach", f"--name={name}", *options, "--rootfs", str(root), *program)

    def end(self) -> None:
        """Remove all containers and unmount the store.

        Each exiting container starts a podman cleanup process. If two overlap, the store stays mounted.
        """
        self.run("rm", "--all", "--force", "--time=0")
        while subprocess.run(["pgrep", "-f", str(self.folder)], capture_output=True).stdout:
            time.sleep(0.05)
        subprocess.run(["umount", "--quiet", self.folder / "store/overlay"])
