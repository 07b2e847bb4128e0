"""The everyday changes that each take one command, on a bare repository and on a forge."""

from __future__ import annotations

import re
from collections.abc import Callable

from tests.lab.lab import Lab
from tests.lab.machine import Machine
from tests.lab.quick_start import SECOND, SERVER, run_on_laptop

_CONTAINER = "example.gitea.gitea"


def publish_patch(machine: Machine, image: str, version: str) -> str:
    """Push a variant of the machine's Gitea `image` as `version`, and return its reference with a digest."""
    tag = f"{image.partition('@')[0].rpartition(':')[0]}:{version}"
    machine.shell(
        f"podman create --name new {image} && podman commit -q --change LABEL=new={version} new {tag} "
        f"&& podman rm new && podman push -q --digestfile ~/digest {tag} && podman rmi {tag}"
    )
    return f"{tag}@{machine.shell('cat ~/digest')}"


def check_everyday_changes(lab: Lab, change: Callable[[str], object]) -> None:
    """Change and finally remove the only Gitea, which is on the second node and has no data on the first.

    `change` runs a command line in the clone, and returns once its change is deployed.
    """

    def inside(script: str) -> str:
        output = run_on_laptop(lab, f"cd example && gitmesh exec gitea -- bash -c '{script}'").said
        return output.strip().rpartition("\n")[2]  # warnings on standard error come first

    def running_image(node: str) -> str:
        listing = f"podman ps --no-trunc --filter 'name=^{_CONTAINER}$' --format '{{{{.Image}}}}'"
        return lab[node].shell(listing).strip()

    change("gitmesh set gitea env.COLOUR=green --sync")
    assert inside("echo $COLOUR") == "green"
    change("printf a-long-secret-value | gitmesh set gitea env.TOKEN --secret --sync")
    assert inside("echo $TOKEN") == "a-long-secret-value"

    old = running_image(SECOND)
    # Start from the original image, because podman rejects the history of a variant.
    definition = run_on_laptop(lab, "cat modules/gitea/module.yaml").said
    new = publish_patch(lab[SECOND], re.findall(r"image: (\S+)", definition)[0], "29.0.2-rootless")
    change("gitmesh image set gitea 29.0.2-rootless --sync")
    assert new.partition("@")[2] in running_image(SECOND)
    change("gitmesh rollback gitea --sync")
    assert running_image(SECOND) == old
    assert inside("echo $COLOUR $TOKEN") == "green a-long-secret-value"

    inside("echo kept > /var/lib/gitea/note")
    change("gitmesh stop gitea --sync")
    assert not running_image(SECOND)
    change("gitmesh resume gitea --sync")
    assert running_image(SECOND) == old

    change(f"gitmesh move gitea {SERVER} --sync")
    assert running_image(SERVER) and not running_image(SECOND)
    assert inside("echo $(< /var/lib/gitea/note)") == "kept"
    change("gitmesh remove gitea --sync")
    assert not running_image(SERVER)
    assert lab[SERVER].shell("cat /var/lib/mesh/gitea/data/note").strip() == "kept"
