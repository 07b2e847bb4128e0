"""A registry for the lab's machines, which have no other network."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor

from tests.lab.image import Image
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

    def publish(self, name: str, image: Image) -> str:
        """Push the image, and return its pinned reference."""
        files = self._folder / name.replace("/", "-").replace(":", "-")
        digest = image.write(files)
        plainly = ("--insecure-policy", "--dest-tls-verify=false", "--preserve-digests")
        self._around.run(
            "skopeo", "copy", "--quiet", *plainly, f"dir:{files}", f"docker://{REGISTRY_ADDRESS}/{name}"
        )
        shutil.rmtree(files)
        return f"{REGISTRY_ADDRESS}/{name}@{digest}"

    def publish_all(self, images: dict[str, Image]) -> dict[str, str]:
        """Push the images, and return their pinned references by name."""
        with ThreadPoolExecutor(2) as together:
            return dict(zip(images, together.map(self.publish, images.keys(), images.values()), strict=True))
