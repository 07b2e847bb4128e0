"""The context that every pull step receives."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from msgspec import Struct

from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.node.accepted_declaration import load_accepted_declaration
from gitmesh.host.node.home import CACHE
from gitmesh.host.node.installation import Installation
from gitmesh.host.node.own_keys import OwnKeyPairs
from gitmesh.host.node.policy import Policy, read_policy
from gitmesh.host.node.state import StateStore


class LocalNode(Struct, frozen=True, kw_only=True):
    """An enrolled node with its files, state, keys and policy, at the Unix time `now`."""

    installed: Installation
    root: RootDir
    now: int
    state: StateStore
    keys: OwnKeyPairs
    policy: Policy
    progress: Callable[[str], None] = lambda _: None

    @classmethod
    def read(cls, installed: Installation, root: RootDir, now: int) -> LocalNode:
        """Load the node's keys and policy. Raises `InvalidKeyError` and `DamagedStateError`."""
        own, policy = OwnKeyPairs.read(installed.root), read_policy(installed.root)
        return cls(installed=installed, root=root, now=now, state=StateStore(root), keys=own, policy=policy)

    @property
    def name(self) -> str:
        return self.installed.node

    @property
    def cache(self) -> Path:
        """Return the bare repository that the node fetches into."""
        return self.installed.root / CACHE

    def applied_ids(self) -> tuple[str, ...]:
        """Return the ids of applied assignments, including removed ones that could not be stopped."""
        return tuple(sorted(self.state.applied().assignments))

    def applied_declaration(self, id_: str) -> Declaration | None:
        """Return the declaration from which an assignment was last applied, or None."""
        applied = self.state.applied().assignments.get(id_)
        return load_accepted_declaration(self.state, applied.bundle) if applied else None
