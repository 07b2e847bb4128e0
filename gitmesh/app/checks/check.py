"""Validate a mesh and collect its refusals and warnings."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from gitmesh.app.checks.edited_tags import edited_tag_refusals, edited_tag_warnings
from gitmesh.app.checks.git_hints import gitignore_warnings, irreversible_refusals, with_history
from gitmesh.app.checks.mesh_warnings import mesh_warnings
from gitmesh.app.checks.plaintext_passwords import plaintext_password_warnings, unused_declaration_warnings
from gitmesh.app.errors import CommandError
from gitmesh.app.log import warn
from gitmesh.app.workspace.behind_main import merge_with_deployed
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.clone_layout import warn_about_layout
from gitmesh.app.workspace.old_mesh import old_mesh_refusals
from gitmesh.core.model.refusal import Refusal, sort_refusals
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.deploy.size_estimate import may_be_oversized
from gitmesh.text.safe import safe


class CheckedMesh(Struct, frozen=True):
    """A checkout with its resolution and every refusal that would stop its deployment."""

    checkout: Checkout
    resolution: Resolution
    refusals: tuple[Refusal, ...]

    def warnings(self, *, working_tree: bool) -> tuple[Refusal, ...]:
        """Return all warnings. For a `working_tree`, these include mesh files that git ignores."""
        found = self.checkout.warnings  # also if the mesh is refused: an ignored file may be the cause
        if working_tree:
            found += tuple(gitignore_warnings(self.checkout))
        if not self.refusals:
            found += (*edited_tag_warnings(self.checkout), *unused_declaration_warnings(self.checkout.mesh))
            found = sort_refusals([*found, *mesh_warnings(self.checkout, self.resolution)])
        return found + plaintext_password_warnings(self.checkout.mesh)


def check_checkout(checkout: Checkout, *, signs_root: bool = False, only_plans: bool = False) -> CheckedMesh:
    """Resolve a checkout, and add the fixes that git history suggests to its refusals.

    `signs_root` skips the comparison with the deployed keys, for a draft that still lacks its trust root.
    A caller that `only_plans` shows what an edited tag would do, and warns about it.
    """
    resolution, refusals = checkout.resolve()
    refusals = old_mesh_refusals(checkout) or refusals
    if not (refusals or signs_root):
        refusals = irreversible_refusals(checkout, merged=bool(checkout.on_branch))
    if not (refusals or only_plans):
        refusals = edited_tag_refusals(checkout)
    if not refusals and may_be_oversized(resolution, checkout.files):
        from gitmesh.deploy.oversized import size_refusals  # imported late: it loads the builders

        refusals = size_refusals(resolution, checkout.files)
    return CheckedMesh(checkout, resolution, refusals and with_history(checkout, refusals))


def open_to_check(repo: Path | None, revision: str | None, *, staged: bool) -> Checkout:
    """Open `revision` as it is, or the index or working tree as if merged with the deployed commit.

    If that merge conflicts, a branch that resolves is returned unmerged, so that it can still take commits.
    """
    checkout = open_mesh(repo, revision, staged=staged, quiet=True)
    if revision is None and not staged and not checkout.refused:
        checkout = checkout.fetched("; origin could not be fetched")
    warn_about_layout(checkout.folder, origin_lacks_main=checkout.origin_lacks_main)
    if revision is not None:
        return checkout
    try:
        return merge_with_deployed(checkout)
    except CommandError as conflict:
        if checkout.resolve()[1]:
            raise
        warn(safe(f"warning: {conflict.message}; checking this branch without merging ({conflict.command})"))
        return checkout
