"""A real Gitea in the quick start's lab, and the commands that move a mesh there."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tests.forge.gitea_server import SETUP_SCOPES, GiteaServer, running_gitea
from tests.lab.enclosure import in_network_of
from tests.lab.lab import Lab
from tests.lab.network import WORLD
from tests.lab.quick_start import LAPTOP, SERVER
from tests.lab.workstation import REPOSITORY

WITH_TOKEN = "export GITEA_TOKEN=$(cat ~/forge-token)"
_RULES = f"/repos/{REPOSITORY}/branch_protections/main"


@contextmanager
def lab_gitea(lab: Lab) -> Iterator[GiteaServer]:
    """Run Gitea, and give the laptop `~/forge-token` for commands and `~/status-token` for the controller.

    Only threads in the enclosure's network can call its API.
    """
    with in_network_of(lab.network.enclosure.first), running_gitea(f"{WORLD}.1") as gitea:
        (lab[LAPTOP].home / "forge-token").write_text(gitea.create_token(*SETUP_SCOPES))
        status_token = gitea.create_token("write:repository", "write:issue", "read:user")
        (lab[LAPTOP].home / "status-token").write_text(status_token)
        yield gitea


def setup_command(gitea: GiteaServer) -> str:
    return f"gitmesh forge setup {gitea.url}/{REPOSITORY} --ssh-key ~/.ssh/id_ed25519.pub"


def pull_request_in(output: str) -> int:
    return int(re.findall(r"/pulls/(\d+)", output)[0])


def require_checks(gitea: GiteaServer, is_required: bool) -> None:
    """Set whether a pull request needs a passed check, and a branch that is up to date."""
    gitea.api("PATCH", _RULES, {"enable_status_check": is_required, "block_on_outdated_branch": is_required})


def move_to_forge(gitea: GiteaServer, run: Callable[[str], str]) -> None:
    """Move the mesh, retire its git host and let it post statuses. Afterwards, merges need no check.

    `run` runs a line in the laptop's clone, with `WITH_TOKEN`, and returns its output.
    """
    run(setup_command(gitea))
    require_checks(gitea, False)
    for line in (f"gitmesh remove gitmesh-git@{SERVER} --pr", "gitmesh forge token --pr < ~/status-token"):
        gitea.merge(REPOSITORY, pull_request_in(run(line)))
    run("git pull -q && gitmesh sync")
