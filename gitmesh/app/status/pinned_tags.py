"""Add the true versions of deployed images to the mesh's status."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.checks.edited_tags import TagHistory
from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.image_versions import confirmation_key
from gitmesh.repo.git.approved_commit import fetch_deployed
from gitmesh.repo.git.log import is_ancestor
from gitmesh.repo.git.run import RepoError

_MAIN = "refs/remotes/origin/main"


def with_pinned_tags(status: MeshStatus, checkout: Checkout) -> MeshStatus:
    """Return `status` with the tag that the digest selects for each image whose tag was edited."""
    clone = checkout.folder
    is_behind = not is_ancestor(clone, status.commit, _MAIN)
    if is_behind:
        fetch_deployed(clone, checkout.mesh.branch)
    history = TagHistory(clone, status.commit, "HEAD")

    @cache
    def confirmations() -> set[tuple[str, str]]:
        # A commit that only confirms a tag changes no declaration, so it is on main but never deployed.
        if not is_behind:
            fetch_deployed(clone, checkout.mesh.branch)
        return {*_exceptions_at(clone, status.commit), *_exceptions_at(clone, _MAIN)}

    services = {}
    for id_, facts in status.services.items():
        module, pinned = facts.instance_of or module_of(id_), {}
        for image in facts.images.values():
            if not history.has_pinned(module, image):
                continue  # an assignment's `images` may give the module's digest another tag
            earlier = history.earlier_tag(module, image)
            if earlier and (module, confirmation_key(image)) not in confirmations():
                pinned[image] = earlier
        services[id_] = replace(facts, pinned_tags=pinned)
    return replace(status, services=services)


def _exceptions_at(clone: Path, revision: str) -> Iterator[tuple[str, str]]:
    """Yield (module, key) for each entry under `exceptions`, or nothing if the clone lacks `revision`."""
    with suppress(CommandError, RepoError):
        for name, module in open_mesh(clone, revision, quiet=True).mesh.modules.items():
            yield from ((name, key) for key in module.exceptions)
