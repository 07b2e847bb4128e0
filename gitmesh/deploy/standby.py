"""Decide whether CI or a node's job deploys a mesh that has both.

Two controllers cannot fork the deployments, because each push names the deploy that it follows. However, if
they run different releases, each could keep replacing the other's. So CI marks its deploys, and the job
yields.
"""

from __future__ import annotations

from pathlib import Path

from gitmesh.repo.git.run import query_git

ROLE_VARIABLE = "GITMESH_CONTROLLER"
CI, STANDBY = "ci", "unless-ci"
"""The variable's values in the workflow and in the node's job."""
STATUS_TOKEN_VARIABLE = "GITMESH_FORGE_LOGIN_FILE"  # noqa: S105 - not a secret
"""Set in the controller's job by `gitmesh forge token`. Without it, a deploy loads no forge client."""
CI_TRAILER = "Controller: ci"
_YIELD_SECONDS = 3 * 86400
"""A daily workflow renews the deploy at least every second day, so an older one means that CI stopped."""


class LeftToCiError(Exception):
    """The node's job has nothing to do. The message gives the reason."""


def is_deployed_by_ci(cache: Path, commit: str | None, now: int) -> bool:
    """Return whether CI recently published `commit`, which is the current deploy or None."""
    if commit is None:
        return False
    lines = query_git(cache, "log", "-1", "--format=%ct%n%b", commit).stdout.splitlines()
    return CI_TRAILER.encode() in lines and abs(now - int(lines[0])) < _YIELD_SECONDS
