"""Tell the clean-up of the mesh's registry which images belong to open pull requests.

The clean-up cannot see the forge, and no user can delete a tag. So an image stays while it has the tag
`proposed-KEY` and no image has the tag `closed-KEY`. KEY identifies the branch, and has a suffix if a
repeated release has opened that branch again. See the module's clean.sh.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from itertools import count

from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.workspace.mesh_forge import reviewed_forge
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.mesh import Registry
from gitmesh.forge.client import ForgeError
from gitmesh.forge.connect import open_forge
from gitmesh.images.registry import RegistryError, tags
from gitmesh.text.safe import safe

_PROPOSED, _CLOSED = "proposed-", "closed-"


def mark_proposal(
    clone: OperatorClone,
    branch: str | None,
    repository: str,
    registries: Mapping[str, Registry],
    push_tag: Callable[[str], object],
    *,
    closed: Collection[str] = (),
) -> None:
    """Mark the image that any `branch` proposes, and unmark those of pull requests that have ended.

    The forge may still list the branches that this release has just `closed`.
    """
    existing: Collection[str] = ()
    with suppress(CommandError, RegistryError, OSError):  # the next release tries again
        # Before the forge is asked: a concurrent release opens its pull request before it marks its image.
        existing = tags(repository, registries)
    try:
        if branch:
            push_tag(_PROPOSED + _unclosed_key(branch, existing))
    except CommandError as error:
        warn(safe(f"warning: the registry may delete the image if the merge is late: {error.message}"))
        return
    with suppress(CommandError, OSError):
        still_open = {_branch_key(each) for each in (branch, *_open_branches(clone)) if each}
        still_open -= set(map(_branch_key, closed))
        marked = {tag.removeprefix(_PROPOSED) for tag in existing if tag.startswith(_PROPOSED)}
        for key in sorted(marked):
            if key.partition("-")[0] not in still_open and _CLOSED + key not in existing:
                push_tag(_CLOSED + key)


def _unclosed_key(branch: str, existing: Collection[str]) -> str:
    keys = (_branch_key(branch) + (f"-{number}" if number else "") for number in count())
    return next(each for each in keys if _CLOSED + each not in existing)


def _open_branches(clone: OperatorClone) -> list[str]:
    """Return the branches with an open pull request, or all branches if the forge cannot say."""
    if location := reviewed_forge(clone.folder):
        with suppress(ForgeError):
            return [each.branch for each in open_forge(location.kind, location.url).pull_requests()]
    listed = clone.git("ls-remote", "--heads", "origin")
    return [line.partition("refs/heads/")[2] for line in listed.splitlines()]


def _branch_key(branch: str) -> str:
    return hashlib.sha256(branch.encode()).hexdigest()[:12]
