"""A registry for the lab's machines, which have no other network."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Protocol

from tests.lab.enclosure import Enclosure
from tests.lab.lab import Lab
from tests.lab.network import MESH
from tests.real import require

REGISTRY_ADDRESS = f"{MESH}.1:5000"
_CONFIG = """\
version: 0.1
storage: {{filesystem: {{rootdirectory: {folder}/images}}}}
http: {{addr: '{place}'}}
log: {{level: error}}
"""
_TRUST = f'[[registry]]\nlocation = "{REGISTRY_ADDRESS}"\ninsecure = true\n'
"""Podman configuration that allows this registry without TLS."""


class WritableImage(Protocol):
    def write(self, folder: Path) -> str:
        """Create `folder` in skopeo's `dir:` format, and return the image's digest."""


class Registry:
    """Debian's docker-registry, running in the lab's enclosure."""

    def __init__(self, lab: Lab) -> None:
        require(shutil.which("skopeo"), "skopeo is not installed")
        self._around = lab.network.enclosure
        self._folder = folder = lab.folder / "registry"
        folder.mkdir()
        (folder / "config.yml").write_text(_CONFIG.format(folder=folder, place=REGISTRY_ADDRESS))
        self._around.start("docker-registry", "serve", str(folder / "config.yml"), log=folder / "log")
        for machine in lab.machines.values():
            machine.write("etc/containers/registries.conf", _TRUST)

    def publish(self, name: str, image: WritableImage) -> str:
        """Push the image, and return its pinned reference."""
        return push_image(self._around, self._folder, name, image)

    def publish_all(self, images: dict[str, WritableImage]) -> dict[str, str]:
        """Push the images, and return their pinned references by name."""
        with ThreadPoolExecutor(2) as together:
            return dict(zip(images, together.map(self.publish, images.keys(), images.values()), strict=True))


def push_image(around: Enclosure, scratch: Path, name: str, image: WritableImage) -> str:
    """Push the image to the registry that runs in this enclosure, and return its pinned reference."""
    with TemporaryDirectory(dir=scratch) as folder:
        digest = image.write(Path(folder, "image"))
        plainly = ("--insecure-policy", "--dest-tls-verify=false", "--preserve-digests")
        places = (f"dir:{folder}/image", f"docker://{REGISTRY_ADDRESS}/{name}")
        around.run("skopeo", "copy", "--quiet", *plainly, *places, within=900)
    return f"{REGISTRY_ADDRESS}/{name}@{digest}"
