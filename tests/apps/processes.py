"""Run a bundled module's containers as processes in their test images, without booting a machine."""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from subprocess import Popen
from typing import Any

from gitmesh.core.model.file_formats import render
from tests.apps.browser import Browser
from tests.apps.bundled import module_folder, read_module, select_images
from tests.apps.wait import wait_until
from tests.lab.enclosure import PATH, CommandResult, Enclosure, enclosure, in_network_of
from tests.lab.image import parse_changes

_MOUNT = """\
cd "$1" && mkdir -m 755 root work
mount -t overlay overlay -o "lowerdir=$2,upperdir=files,workdir=work" root
mount --rbind /dev root/dev
mount -t tmpfs tmpfs root/dev/shm
mount -t proc proc root/proc
"""


@dataclass
class ModuleProcesses:
    """Containers that share a loopback network. `values` has the value of each `${REFERENCE}`."""

    enclosure: Enclosure
    folder: Path
    module: str
    values: Mapping[str, Any]
    started: list[Popen[bytes]] = field(default_factory=list)
    authority = Path(os.devnull)

    def start(self, name: str, *variables: str) -> None:
        """Start a container, with additional environment variables as NAME=VALUE."""
        containers, folder = read_module(self.module)["containers"], self.folder / name
        container = containers[name]
        image = select_images(self.module, upstream=False)[container["image"]]
        hosts = {"/etc/hosts": f"127.0.0.1 localhost {' '.join(containers)}\n"}
        for path, file in (container["files"] | hosts).items():
            written = folder / f"files{self._fill(path)}"
            written.parent.mkdir(parents=True, exist_ok=True)
            written.write_text(self._render(file))
            written.chmod(0o555)
        layers = ":".join(str(each / "files") for each in reversed(image.build()))
        self.enclosure.run("sh", "-ec", _MOUNT, "sh", str(folder), layers)
        for path, mount in container.get("mounts", {}).items():
            options = {"from": mount} if isinstance(mount, str) else mount
            source, mode = self.folder / options["from"], "ro" if options.get("read-only") else "rw"
            source.mkdir(exist_ok=True)
            os.chown(source, *map(int, container["user"].split(":")))
            self.enclosure.run("mount", "--mkdir", "-o", f"bind,{mode}", str(source), f"{folder}/root{path}")
        entrypoint = container.get("entrypoint") or parse_changes(image.changes).get("Entrypoint", ())
        command = (*variables, *entrypoint, *container.get("command", ()))
        self.started.append(self.enclosure.start(*self._enter(name), *command, log=folder / "log"))

    def exec(self, name: str, *command: str) -> CommandResult:
        return self.enclosure.run(*self._enter(name), *command, check=False)

    def browser(self, url: str) -> Browser:
        return Browser(self, url, "127.0.0.1")

    def await_port(self, port: int) -> None:
        def is_open() -> bool:
            assert all(each.poll() is None for each in self.started)
            with in_network_of(self.enclosure.first), socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        wait_until(is_open, within=120)

    def _enter(self, name: str) -> list[str]:
        user = read_module(self.module)["containers"][name]["user"]
        environment = (f"PATH={PATH}:/opt/conda/bin", "HOME=/dev/shm")
        return ["chroot", f"--userspec={user}", f"{self.folder}/{name}/root", "env", "-i", *environment]

    def _render(self, file: Any) -> str:
        if isinstance(file, str):
            return self._fill(file)
        if "from" in file:
            return (module_folder(self.module) / file["from"]).read_text()
        (format_,) = file.keys() - {"each"}
        return render(format_, self._fill(file[format_]))

    def _fill(self, tree: Any) -> Any:
        if isinstance(tree, dict):
            return {key: self._fill(each) for key, each in tree.items()}
        if not isinstance(tree, str):
            return tree
        if whole := re.fullmatch(r"\$\{([^}]+)\}", tree):
            return self.values[whole[1]]
        return re.sub(r"\$\{([^}]+)\}", lambda found: self.values[found[1]], tree)


@contextmanager
def module_processes(folder: Path, module: str, values: Mapping[str, Any]) -> Iterator[ModuleProcesses]:
    """Yield the module with no container started. On exit, end its processes and print their logs."""
    try:
        with enclosure() as around:
            processes = ModuleProcesses(around, folder, module, values)
            yield processes
        for each in processes.started:
            each.wait()
    finally:
        print(*(each.read_text()[-3000:] for each in folder.glob("*/log")))
