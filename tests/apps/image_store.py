"""A cache of unpacked application images, which machines read as an additional podman store.

The images have several gigabytes, so pushing and pulling them would take longer than their tests.
"""

from __future__ import annotations

import fcntl
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.apps.image import AppImage, load_images
from tests.lab.debian import CACHE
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


def use_store(machine: Machine) -> None:
    """Let the machine's podman find the cached images."""
    store_image("library/caddy", *load_images("caddy").values())  # podman cannot open an empty store
    machine.write("etc/containers/storage.conf", _SETTINGS)
