"""Tell the clean-up of the mesh's registry which images belong to open pull requests.

The clean-up cannot see the forge, and no user can delete a tag. So an image stays while it has the tag
`proposed-KEY` and no image has the tag `closed-KEY`. KEY identifies the branch. See the module's clean.sh.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from contextlib import suppress

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.mesh import Registry
from gitmesh.forge.client import ForgeError
from gitmesh.forge.connect import open_forge
from gitmesh.images.registry import RegistryError, tags
from gitmesh.report.safe import safe

_PROPOSED, _CLOSED = "proposed-", "closed-"


def mark_proposal(
    clone: OperatorClone,
    branch: str,
    repository: str,
    registries: Mapping[str, Registry],
    push_tag: Callable[[str], object],
) -> None:
    """Mark the image that `branch` proposes, and unmark those of pull requests that have ended."""
    try:
        push_tag(_PROPOSED + _branch_key(branch))
    except CommandError as error:
        warn(safe(f"warning: the registry may delete the image if the merge is late: {error.message}"))
        return
    with suppress(CommandError, RegistryError, OSError):  # the next release tries again
        # In this order, because a concurrent release opens its pull request before it marks its image.
        existing = tags(repository, registries)
        still_open = {_branch_key(each) for each in (branch, *_open_branches(clone))}
        marked = {tag.removeprefix(_PROPOSED) for tag in existing if tag.startswith(_PROPOSED)}
        for key in sorted(marked - still_open):
            if _CLOSED + key not in existing:
                push_tag(_CLOSED + key)


def _open_branches(clone: OperatorClone) -> list[str]:
    """Return the branches with an open pull request, or all branches if the forge cannot say."""
    if location := reviewed_forge(clone.folder):
        with suppress(ForgeError):
            return [each.branch for each in open_forge(location.kind, location.url).pull_requests()]
    listed = clone.git("ls-remote", "--heads", "origin")
    return [line.partition("refs/heads/")[2] for line in listed.splitlines()]


def _branch_key(branch: str) -> str:
    return hashlib.sha256(branch.encode()).hexdigest()[:12]
