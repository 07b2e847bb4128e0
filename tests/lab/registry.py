"""A registry for the lab's machines, which have no other network."""

from __future__ import annotations

import json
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
_STORAGE = "/run/registry"
"""The enclosure's link to the registry's files."""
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
        for program in ("docker-registry", "skopeo"):
            require(shutil.which(program), f"{program} is not installed")
        self._around = lab.network.enclosure
        self._folder = folder = lab.folder / "registry"
        folder.mkdir(exist_ok=True)
        (folder / "config.yml").write_text(_CONFIG.format(folder=folder, place=REGISTRY_ADDRESS))
        (folder / "images").mkdir(exist_ok=True)
        self._around.run("ln", "-s", str(folder / "images"), _STORAGE)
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
    """Add the image to the registry that runs in this enclosure, and return its pinned reference.

    This writes the registry's files directly, so that cached layers are linked instead of uploaded.
    """
    storage = Path(f"/proc/{around.first}/root{_STORAGE}").readlink() / "docker/registry/v2"
    repository, _, tag = name.partition(":")
    links = storage / "repositories" / repository
    with TemporaryDirectory(dir=scratch) as temporary:
        folder = Path(temporary, "image")
        digest = image.write(folder)
        manifest = json.loads((folder / "manifest.json").read_text())
        for blob in {each["digest"] for each in (manifest["config"], *manifest["layers"])}:
            _move_blob(folder / blob.removeprefix("sha256:"), storage, blob)
            _link(links / "_layers" / blob.replace(":", "/"), blob)
        _move_blob(folder / "manifest.json", storage, digest)
    _link(links / "_manifests/revisions" / digest.replace(":", "/"), digest)
    _link(links / "_manifests/tags" / (tag or "latest") / "current", digest)
    return f"{REGISTRY_ADDRESS}/{name}@{digest}"


def _move_blob(file: Path, storage: Path, digest: str) -> None:
    name = digest.removeprefix("sha256:")
    folder = storage / "blobs/sha256" / name[:2] / name
    folder.mkdir(parents=True, exist_ok=True)
    file.replace(folder / "data")


def _link(folder: Path, digest: str) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "link").write_text(digest)
