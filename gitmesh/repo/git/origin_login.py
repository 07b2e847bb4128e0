"""Let the git commands in an operator's clone share one SSH login to origin."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

from gitmesh.repo.git.run import SHARED_GIT_LOGIN, is_ssh, query_git, ssh_destination, user_ssh_command
from gitmesh.repo.git.shared_login import log_in_early, sharing_options


def origin_login(clone: Path) -> dict[str, str]:
    """Return the environment variables that make git share its login to origin, or none if it cannot."""
    if host := _origin_host(clone):
        command = user_ssh_command(clone)
        if shared := sharing_options(host, command):
            return {"GIT_SSH_COMMAND": f"{command} {shlex.join([*SHARED_GIT_LOGIN, *shared])}"}
    return {}


def log_in_to_origin(clone: Path) -> None:
    """Begin the login in the background, if origin uses SSH."""
    if host := _origin_host(clone):
        # Git resolves the path of a key in the clone.
        log_in_early(host, SHARED_GIT_LOGIN, user_ssh_command(clone), cwd=clone)


def _origin_host(clone: Path) -> str | None:
    """Return origin's SSH destination, unless pushes use another URL, which may select another key."""
    lines = os.fsdecode(query_git(clone, "remote", "--verbose").stdout).splitlines()
    urls = {each.split("\t")[1].rpartition(" (")[0] for each in lines if each.startswith("origin\t")}
    return ssh_destination(urls.pop()) if len(urls) == 1 and all(map(is_ssh, urls)) else None
