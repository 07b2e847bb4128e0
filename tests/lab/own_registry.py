"""The bundled `registry` module in the quick start's lab."""

import re
import shutil

from tests.apps.images.registry import IMAGES
from tests.lab.quick_start import LAPTOP, SERVER, run_on_laptop
from tests.lab.registry import push_image
from tests.real import PROJECT

HOST = "registry.example.org"
_REGISTRY = IMAGES["docker.io/library/registry"]


def offer_registry(booted):
    """Make the laptop's module, in ~/registry, use the lab's images. Only the laptop resolves `HOST`."""
    home = booted[LAPTOP].home
    bundled = PROJECT / "catalogue/modules/registry"
    module = shutil.copytree(bundled, home / "registry") / "module.yaml"
    images = {
        "registry": push_image(booted.network.enclosure, home, "library/registry:3.1.5", _REGISTRY),
        "caddy": re.findall(r"image: (\S+)", (home / "modules/caddy/module.yaml").read_text())[0],
    }
    module.write_text(
        re.sub(r"docker.io/library/(\w+)\S+", lambda found: images[found[1]], module.read_text())
    )
    booted[LAPTOP].run("mount", "--bind", "/root/registry", str(bundled))
    run_on_laptop(booted, f"echo {booted.addresses[SERVER]} {HOST} >> /etc/hosts")
