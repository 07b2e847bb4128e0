"""The bundled modules, their scenarios, and the images that tests run them with."""

from __future__ import annotations

import os
import subprocess
from dataclasses import dataclass
from functools import cache
from hashlib import sha256
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType
from typing import Any

from gitmesh.repo.yaml.document import read
from tests.apps.image import AppImage, load_images
from tests.real import PROJECT

MODULES = PROJECT / "mesh-repo-template/modules"
"""The template's modules, which take precedence over those in `catalogue/`."""
# Read at import, because tests run without `GITMESH_*` variables and with an empty HOME.
UPSTREAM = os.environ.get("GITMESH_APPS_UPSTREAM") == "1"
_ENVIRONMENT = dict(os.environ)


@dataclass(frozen=True)
class UpstreamImage:
    """The image that a module names. The host downloads it, because the test machine has no internet."""

    reference: str

    def write(self, folder: Path) -> str:
        """Download the image for this architecture in skopeo's `dir:` format, and return its digest."""
        # skopeo refuses a reference that has both a tag and a digest.
        digest = self.reference.partition("@")[2]
        source = f"{split_reference(self.reference)[0]}@{digest}" if digest else self.reference
        options = ("--quiet", "--insecure-policy", "--remove-signatures", "--retry-times=3")
        command = ("skopeo", "copy", *options, f"docker://{source}", f"dir:{folder}")
        subprocess.run(command, env=_ENVIRONMENT, check=True, timeout=1800)
        return f"sha256:{sha256((folder / 'manifest.json').read_bytes()).hexdigest()}"

    def identify(self) -> dict[str, str]:
        return {"source": "upstream image", "version": split_reference(self.reference)[1]}


def split_reference(reference: str) -> tuple[str, str]:
    """Return an image's repository and tag."""
    repository, _, tag = reference.partition("@")[0].rpartition(":")
    return repository, tag


def module_folder(module: str) -> Path:
    return MODULES / module if (MODULES / module).exists() else PROJECT / "catalogue/modules" / module


@cache
def read_module(module: str) -> dict[str, Any]:
    return read(module, (module_folder(module) / "module.yaml").read_bytes())[0]


def select_images(module: str, upstream: bool = UPSTREAM) -> dict[str, AppImage | UpstreamImage]:
    """Return the image to run for each reference in the module, starting with the main one."""
    definition = read_module(module)
    parts = [*definition.get("containers", {}).values(), *definition.get("jobs", {}).values()]
    references = [each["image"] for each in parts if "image" in each]
    if upstream:
        return {each: UpstreamImage(each) for each in references}
    images = load_images(module)
    return {each: images[split_reference(each)[0]] for each in references} if images else {}


def load_scenario(module: str) -> ModuleType:
    """Return the module's scenario, which is empty if it has no file."""
    name = f"tests.apps.scenarios.{module.replace('-', '_')}"
    return import_module(name) if find_spec(name) else ModuleType(name)


def list_tested_grades(module: str, upstream: bool = UPSTREAM) -> list[str]:
    """Return the grades that the module can earn on a machine, in the order of their tests."""
    # lego needs a DNS provider, which only tests/lab/test_home_server.py has.
    if module == "lego" or not select_images(module, upstream):
        return []
    functions = {"restores": "delete", "single-sign-on": "sign_in"}
    return ["runs", *(grade for grade, name in functions.items() if hasattr(load_scenario(module), name))]
