"""Let the previous release set up a site, and upgrade that site as docs/how-to/upgrade.md describes.

The machines run gitmesh from the checkout. A mount hides its package behind the release until the upgrade.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from gitmesh import __version__
from gitmesh.app.remote.waker import START_NEW_PULL
from gitmesh.host.node.home import HOME
from tests.apps.bundled import UPSTREAM, UpstreamImage, select_images, split_reference
from tests.apps.image import AppImage, load_images
from tests.apps.site import Site
from tests.apps.wait import wait_until
from tests.lab.lab import Lab
from tests.real import PROJECT
from tests.years.released_programs import PREVIOUS, install_release

_PACKAGE = PROJECT / "gitmesh"


def use_previous_release(modules: Sequence[str], site: Site, booted: Lab) -> None:
    """Make every machine run that release, with the lab's images and certificates for `modules`."""
    installed = site.folder / "release"
    install_release(PREVIOUS, installed)
    for module in modules:
        (file,) = installed.glob(f"gitmesh/_assets/*/modules/{module}/module.yaml")
        site.pin_images(file, _released_images(module, file))
        file.write_text(file.read_text().replace("admin unix/", "local_certs\n          admin unix/"))
    for machine in booted.machines.values():
        shutil.copytree(installed / "gitmesh", machine.home / "release")
        machine.shell(f"chmod -R a+rX ~/release && mount --bind ~/release {_PACKAGE}")
        assert machine.shell("gitmesh --version").split() == ["gitmesh", PREVIOUS]


def _released_images(module: str, file: Path) -> dict[str, AppImage | UpstreamImage]:
    """Return the image to run for each reference in a released module's file."""
    current, images = select_images(module), {}
    for reference in re.findall(r"(?m)^ +image: (\S+)", file.read_text()):
        if reference in current:
            images[reference] = current[reference]
        elif UPSTREAM:
            images[reference] = UpstreamImage(reference)
        else:  # the same software, but an update to a new tag must also change the digest
            image = load_images(module)[split_reference(reference)[0]]
            images[reference] = replace(image, changes=(*image.changes, "ENV SUPERSEDED=1"))
    return images


def upgrade_site(site: Site, *other_nodes: str) -> None:
    """Install the checkout's gitmesh on all nodes, select it in the mesh, and update its modules."""

    def run_on_nodes(script: str) -> None:
        for shell in ("sh -c", *(f"ssh {each}" for each in other_nodes)):
            site.sh(f"{shell} {shlex.quote(script)}")

    def all_nodes_report_this_version() -> bool:
        run_on_nodes(f"({START_NEW_PULL}) || true")
        plan = json.loads(site.sh("gitmesh upgrade --dry-run --format json 2> /dev/null"))
        return {each["version"] for each in plan["nodes"]} == {__version__}

    run_on_nodes(f"flock /{HOME} umount --lazy {_PACKAGE} && gitmesh enrol --timer")
    wait_until(all_nodes_report_this_version)
    site.sh("gitmesh upgrade --yes")
    site.sh("gitmesh catalogue update --bundled --yes")
    site.deploy("Update the modules")
