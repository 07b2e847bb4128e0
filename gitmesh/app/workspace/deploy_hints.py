"""`gitmesh deploy` publishes a person's edits in a workstation's clone, and elsewhere runs the controller."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from gitmesh.app.errors import CommandError, expected_errors
from gitmesh.app.log import is_attended
from gitmesh.app.workspace.checkout import find_enclosing_mesh, open_mesh

COMMIT_AND_SYNC = "gitmesh sync --commit"
"""Publishes the clone's edits on any machine, with or without a terminal."""
PUSH_AND_SYNC = "git push && gitmesh sync"
_DEPLOY = "gitmesh deploy"
_CONTROLLER_COMMANDS = (_DEPLOY, f"{_DEPLOY} --restored")


def is_workstation(root: Path = Path("/")) -> bool:
    """Return whether this process is certainly not the controller."""
    # Imported late, because only a terminal needs them.
    from gitmesh.deploy.standby import ROLE_VARIABLE, STATUS_TOKEN_VARIABLE
    from gitmesh.host.node.home import CONTROLLER_CACHE
    from gitmesh.host.node.installation import CONTROLLER_KEY

    if ROLE_VARIABLE in os.environ or STATUS_TOKEN_VARIABLE in os.environ:
        return False
    # The cache reveals a controller that has lost its key.
    return _is_absent(root / CONTROLLER_KEY) and _is_absent(root / CONTROLLER_CACHE)


def _is_absent(path: Path) -> bool:
    """A path that only root can see may exist. Someone who forgets sudo must not publish edits instead."""
    try:
        path.lstat()
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def publish_command(*, enters_clone: bool = False) -> str:
    """Return the command with which the reader publishes edits, here or after a `cd` that `enters_clone`."""
    can_deploy = is_attended() and (enters_clone or find_enclosing_mesh()) and is_workstation()
    return _DEPLOY if can_deploy else COMMIT_AND_SYNC


def fix_for_terminal(command: str) -> str:
    """Return an error's `command`, which is written for scripts, as a person in this folder must run it."""
    publishing = next((each for each in (COMMIT_AND_SYNC, PUSH_AND_SYNC) if command.endswith(each)), "")
    if not (publishing or command in _CONTROLLER_COMMANDS):
        return command
    if not (find_enclosing_mesh() and is_workstation()):
        return command
    if publishing:
        return command.removesuffix(publishing) + _DEPLOY
    from gitmesh.assess.hint import controller_hint  # imported late, because few errors need it

    return str(controller_hint(command, _controller_holder()))


def _controller_holder() -> str:
    with suppress(CommandError, OSError), expected_errors():  # this must not hide the error being printed
        assignments = open_mesh(None, quiet=True).mesh.assignments
        return next((id_ for id_, each in assignments.items() if "mesh-controller" in each.holds), "")
    return ""
