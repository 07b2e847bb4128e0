"""A cache of unpacked application images, which machines read as an additional podman store.

The images have several gigabytes, so pushing and pulling them would take longer than their tests.
`python -m tests.apps.image_store` fills the cache.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory

from gitmesh.app.workspace.shipped import shipped_modules
from tests.apps.bundled import select_images
from tests.apps.image import AppImage
from tests.lab.cache import CACHE
from tests.lab.enclosure import run_on_host
from tests.lab.machine import Machine
from tests.lab.registry import REGISTRY_ADDRESS

STORE = CACHE / "unpacked"
_SETTINGS = f"""\
[storage]
driver = "overlay"
graphroot = "/var/lib/containers/storage"
runroot = "/run/containers/storage"
[storage.options]
additionalimagestores = ["{STORE}/storage"]
"""


def use_store(machine: Machine) -> None:
    """Let the machine's podman find the cached images."""
    # Unpacking blocks podman on every machine, so parallel runs unpack everything first. Others need one
    # image, because podman cannot open an empty store.
    _store_modules(shipped_modules() if "PYTEST_XDIST_WORKER" in os.environ else ["caddy"])
    machine.write("etc/containers/storage.conf", _SETTINGS)


def store_image(name: str, image: AppImage) -> str:
    """Unpack the image unless it is cached, and return its pinned reference in the lab's registry."""
    STORE.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory() as folder, (STORE / "lock").open("w") as lock:
        digest = image.write(Path(folder, "image"))
        # Modules may have different images of one name, and a tag can refer to only one of them.
        tagged = f"{REGISTRY_ADDRESS}/{name.partition(':')[0]}:{digest[-16:]}"
        stamp = STORE / tagged.replace("/", "_")
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists():
            places = (f"dir:{folder}/image", f"containers-storage:[overlay@{STORE}/storage+{folder}]{tagged}")
            copy = ("skopeo", "copy", "--quiet", "--insecure-policy", "--preserve-digests", *places)
            run_on_host(("unshare", "--mount", *copy), within=1800)
            stamp.touch()
    return f"{REGISTRY_ADDRESS}/{name}@{digest}"


def lab_name(reference: str) -> str:
    """Return an upstream image's repository and tag, without its registry."""
    return reference.partition("@")[0].partition("/")[2]


def _store_modules(modules: Iterable[str]) -> None:
    for module in modules:
        for reference, image in select_images(module, upstream=False).items():
            store_image(lab_name(reference), image)


if __name__ == "__main__":
    _store_modules(shipped_modules())
