"""Manage the nodes' git accounts on the node that holds the `mesh-git` seat (C6)."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct, field

from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir


class GitAccessResult(Struct):
    """Messages about changed accounts, and (assignment, error) for each failure."""

    changes: list[str] = field(default_factory=list)
    failed: list[tuple[str, str]] = field(default_factory=list)


def account_files(declaration: Declaration) -> list[str]:
    """Return the files that the git accounts on this node depend on, if it manages any."""
    from gitmesh.host.adapters.git import FILE, HOOKS

    return [
        path
        for spec in declaration.assignments.values()
        for each in spec.provides.values()
        if each.accounts is not None
        for path in (f"{each.accounts.keys}/{FILE}", f"{each.location}/{HOOKS}/pre-receive")
    ]


def grant_accounts(root: RootDir, declaration: Declaration, running: Collection[str]) -> GitAccessResult:
    """Update the nodes' git accounts at each running provider to match the declaration."""
    granted = GitAccessResult()
    for id_, spec in sorted(declaration.assignments.items()):
        for provision in spec.provides.values():
            if provision.accounts is None or provision.location is None or id_ not in running:
                continue
            # Imported lazily, because only one node in a mesh needs these.
            from gitmesh.assets import asset
            from gitmesh.host.adapters.base import RejectedError
            from gitmesh.host.adapters.git import grant

            hook = (asset("hooks") / "pre-receive").read_bytes()
            try:
                changed = grant(root, provision.location, provision.accounts, hook)
            except (RejectedError, OSError, ValueError) as error:
                granted.failed.append((id_, f"could not update the nodes' git accounts: {error}"))
                continue
            if changed:
                granted.changes.append(f"{id_}: {len(provision.accounts.nodes)} nodes have a git account")
    return granted
