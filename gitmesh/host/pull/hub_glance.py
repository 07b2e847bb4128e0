"""The glance of a hub: a node with so many consumers or secrets that a full pull takes seconds.

A hub also compares the vault's inputs and one observation of each server. Some of its many neighbours are
usually down, so waits that depend only on compared inputs are repeated from the snapshot. A smaller node
uses this only for its vault and its git accounts.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.condition import Condition, escalate_overdue
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.trait import Trait
from gitmesh.fsops import RootDir
from gitmesh.host.adapters import adapter
from gitmesh.host.adapters.base import Backend, NoAdapterError, ObservingAdapter
from gitmesh.host.node.fingerprints import WatchedFiles
from gitmesh.host.node.home import CACHE
from gitmesh.host.node.installation import Installation, read_installation
from gitmesh.host.node.isolation import confine_network
from gitmesh.host.providers.observation import server_state
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.trust.documents import WHOLE_REF, ApplyFailure, ReportedWait
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import InvalidKeyError, SealingKey, raw_sealing_key, read_key
from gitmesh.trust.seal import open_issued, seal_issued
from gitmesh.vault.idle import last_idle_run
from gitmesh.vault.mailbox import Mailbox
from gitmesh.vault.paths import KEYS


class WatchedServer(Struct, frozen=True):
    """A backend and its `observation.server_state`. The `admin` password is sealed to the node's own key."""

    adapter: str
    address: str | None
    port: int | None
    login: str | None
    admin: str | None
    location: str | None
    serves: Mapping[str, str]
    state: str
    options: Mapping[str, Json] = {}
    names: Mapping[str, str] = {}

    @classmethod
    def capture(cls, node: Installation, name: str, backend: Backend, state: str) -> WatchedServer:
        own, admin = raw_sealing_key(node.seal().public_text), None
        if backend.admin is not None:
            admin = seal_issued(backend.admin, "", node.node, epoch=0, secret=name, vault=own)
        return cls(
            adapter=name,
            address=backend.address,
            port=backend.port,
            login=backend.login,
            admin=admin,
            location=backend.location,
            serves=backend.serves,
            state=state,
            options=backend.options,
            names=backend.names,
        )

    def is_unchanged(self, node: Installation) -> bool:
        found, admin = adapter(self.adapter), None
        if self.admin is not None:
            admin = open_issued(self.admin, "", node.node, epoch=0, secret=self.adapter, key=node.seal())
        backend = Backend(
            self.address,
            self.port,
            self.login,
            admin,
            self.location,
            options=self.options,
            serves=self.serves,
            names=self.names,
            root=node.root,
        )
        with confine_network(node.root):
            return isinstance(found, ObservingAdapter) and server_state(found, backend) == self.state


class HubSnapshot(Struct, frozen=True):
    """A hub's servers, git `accounts` and problems. `vault` is the deploy's digest if the vault runs here."""

    servers: tuple[WatchedServer, ...]
    accounts: WatchedFiles
    vault: str | None
    waiting: tuple[ReportedWait, ...]
    failed: tuple[ApplyFailure, ...]
    conditions: tuple[Condition, ...]

    def repeat(self, root: RootDir, idle: PullResult, now: int) -> PullResult | None:
        """Return `idle` with the ongoing problems, or None after a change. Raises `RepoError` and OSError."""
        with suppress(InvalidKeyError, VerificationError, NoAdapterError):
            node = read_installation(root.path)
            if (
                all(escalate_overdue(each, now) == each for each in self.conditions)
                and self.accounts == WatchedFiles.capture(root, (), self.accounts.paths)
                and (self.vault is None or _is_vault_idle(node, self.vault, now))
                and all(each.is_unchanged(node) for each in self.servers)
            ):
                return replace(
                    idle, waiting=[*self.waiting], failed=[*self.failed], conditions=[*self.conditions]
                )
        return None


def is_repeatable(result: PullResult) -> bool:
    """Return whether a pull changed nothing, and a hub's glance would notice the end of all its problems."""
    explained = {ApplyFailure(each.subject, each.message) for each in result.conditions}
    return (
        not (result.new or result.stale or result.paused or result.unanswered)
        and all(
            each.reason.has(Trait.SILENT_BACKEND | Trait.AWAITS_MAIL | Trait.UNREACHABLE)
            for each in result.conditions
        )
        and explained.issuperset(result.failed)
    )


def _is_vault_idle(node: Installation, deploy: str, now: int) -> bool:
    idle = last_idle_run(node.root, deploy)
    if idle is None:
        return False
    also = [WHOLE_REF] if node.mailbox == node.origin else []
    mailbox = Mailbox.connect(node.root / CACHE, node.mailbox, node.access(), also)
    return idle.is_current(node.root, mailbox, read_key(node.root / KEYS / "seal", SealingKey), now)
