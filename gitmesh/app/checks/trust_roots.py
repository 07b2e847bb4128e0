"""Read the trust roots in a clone and compare them with the roots seen at origin."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.git_advice import pull_command
from gitmesh.app.workspace.local_git import committed_text, git_output, state_folder
from gitmesh.trust.errors import VerificationError

if TYPE_CHECKING:
    from gitmesh.app.workspace.checkout import Checkout
    from gitmesh.trust.root import TrustedRoot


def newest_verified_root(checkout: Checkout) -> TrustedRoot:
    """Return the newest trust root of `verified_roots`. Raises CommandError if there is none."""
    from gitmesh.trust.succession import PENDING_ROOT_PATH

    found = verified_roots(checkout)
    if not found and PENDING_ROOT_PATH in checkout.files:
        raise CommandError(
            f"{PENDING_ROOT_PATH} does not have enough signatures yet", "gitmesh trust sign --key FILE"
        )
    if not found:
        raise CommandError("main has no trust/1.root.json: genesis has not run yet", "gitmesh genesis")
    return found[-1]


def verified_roots(checkout: Checkout, *, keep: bool = True) -> tuple[TrustedRoot, ...]:
    """Return the clone's trust roots, oldest first. With `keep`, pin the first in the git directory.

    Raises CommandError if they do not continue the chain that this clone saw before.
    """
    from gitmesh.trust.anchor import Anchor, root_chain

    state = state_folder(checkout.folder)
    try:
        chain = root_chain(checkout.files)
        if state is not None:
            anchor = Anchor(state / "origin.roots.json")
            (anchor.pin_first if keep else anchor.check)(chain)
    except VerificationError as error:
        raise CommandError(f"trust/: {error.message}", "gitmesh check") from None
    return chain


def removed_roots(folder: Path) -> list[TrustedRoot]:
    """Return the readable trust roots that were removed from the clone for a new genesis."""
    from gitmesh.trust.root import open_root

    removal = git_output(folder, "rev-list", "-1", "HEAD", "--", "trust/1.root.json")
    if removal is None:
        return []
    commit = "HEAD" if git_output(folder, "cat-file", "-t", "HEAD:trust/1.root.json") else f"{removal}^"
    roots: list[TrustedRoot] = []
    with suppress(VerificationError):
        while text := committed_text(folder, commit, f"trust/{len(roots) + 1}.root.json"):
            roots.append(open_root(text.encode()))
    return roots


def check_root_is_newest(checkout: Checkout, version: int) -> None:
    """Raise CommandError if origin or a commit had a trust root newer than `version`.

    No node would accept a second root with the same number.
    """
    from gitmesh.app.checks.git_hints import irreversible_refusals
    from gitmesh.deploy.irreversible import restore_root_command

    path = f"trust/{version + 1}.root.json"
    reverted = any(each.subject == path for each in irreversible_refusals(checkout, merged=False))
    if reverted or _origin_had_root(checkout, version + 1):
        deployed_on = checkout.mesh.branch if _is_root_deployed(checkout, version + 1) else None
        raise CommandError(
            f"this clone is missing {path}, which was already pushed to origin\n"
            "a trust change cannot be reverted; undo it with another `gitmesh trust` command\n"
            f"if a commit removed the file, restore it: {restore_root_command(path, deployed_on)}",
            pull_command(checkout.folder),
        )


def root_warnings(checkout: Checkout, version: int) -> list[str]:
    """Return reasons why nodes may not use the clone's newest root, `version`. Does not fetch."""
    removal = git_output(checkout.folder, "rev-list", "-1", "HEAD", "--", f"trust/{version + 1}.root.json")
    if _origin_had_root(checkout, version + 1) or (
        removal and _has_root(checkout, f"{removal}^", version + 1)
    ):
        return [
            f"this clone is missing trust root {version + 1}; if it was deployed, nodes keep using it even "
            f"after a revert: {pull_command(checkout.folder)} && gitmesh status"
        ]
    if _is_root_deployed(checkout, 1) and not _is_root_deployed(checkout, version):
        return [
            f"trust root {version} is not deployed as of the last fetch, so it is not in effect yet: "
            "gitmesh status"
        ]
    return []


def _origin_had_root(checkout: Checkout, version: int) -> bool:
    from gitmesh.trust.anchor import Anchor

    state = state_folder(checkout.folder)
    if state is None:
        return False
    return Anchor(state / "origin.roots.json").count() >= version or _is_root_deployed(checkout, version)


def _is_root_deployed(checkout: Checkout, version: int) -> bool:
    """Return whether the deploy branch, as last fetched, has this version of the trust root."""
    return _has_root(checkout, f"refs/remotes/origin/{checkout.mesh.branch}", version)


def _has_root(checkout: Checkout, commit: str, version: int) -> bool:
    """Return whether `commit` has this version of the trust root, from the current genesis."""
    first = "trust/1.root.json"
    if git_output(checkout.folder, "cat-file", "-t", f"{commit}:trust/{version}.root.json") is None:
        return False
    return committed_text(checkout.folder, commit, first) == checkout.files[first].decode().strip()
