"""The plan and progress of a recovery, which are saved in its clone so that the command can continue."""

from __future__ import annotations

from pathlib import Path

import msgspec
from msgspec import Struct

from gitmesh import fsops
from gitmesh.app.edits.lost_data import LostService
from gitmesh.app.edits.lost_moves import ReturnedMove
from gitmesh.app.nodes.preflight import FirstMachine
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.vault.mesh_archive import BUNDLE

JOURNAL, SAVED_BUNDLE = ".git/gitmesh-recovery.json", f".git/{BUNDLE}"


class RecoveryPlan(Struct, kw_only=True):
    """What a recovery does, and the stages that are `done`. It is saved in the clone until the end.

    `node` is the vault's node, and `epoch` that of its lost keys. `taken` is the backup's time, or 0.
    """

    url: str
    host: str
    public: str
    port: str
    address: str | None
    node: str
    epoch: int
    taken: int
    hosts_git: bool
    is_controller: bool
    lost: tuple[str, ...]
    survivors: tuple[str, ...]
    services: tuple[LostService, ...]
    origin_name: str = "origin"
    unverified: tuple[str, ...] = ()
    """The lost nodes that may still run, because they rejected the login or no route to them works."""
    proxy_port: int | None = None
    is_intact: bool = False
    """Whether `host` is the vault's surviving machine, which keeps its data and its node and vault keys."""
    old_controller_keys: tuple[str, ...] = ()
    lost_orphans_below: int = 0
    """The number of the first orphan that cannot be on a lost disk."""
    upgrades: bool = False
    """Whether the mesh is old, so that the recovery also upgrades it and the surviving nodes."""
    returned: tuple[ReturnedMove, ...] = ()
    if_arrived: dict[str, LostService | None] = {}
    """By service whose data was leaving a lost node, what remains to be done if that move has arrived."""
    old_copies: tuple[str, ...] = ()
    """What happens to each old copy in whose place a service starts empty."""
    done: list[str] = []
    proposal: str = ""
    """The pull request that the current stage waits for."""

    @property
    def gone(self) -> tuple[str, ...]:
        """The nodes whose machines are lost."""
        return self.lost if self.is_intact else (self.node, *self.lost)

    def save(self, folder: Path) -> None:
        fsops.write(folder / JOURNAL, msgspec.json.encode(self))

    def machine(self, checkout: Checkout) -> FirstMachine:
        """Return the new machine's settings for the steps shared with `gitmesh start`."""
        return FirstMachine(
            domain="",
            name=checkout.mesh.name,
            node=self.node,
            host=self.host,
            public=self.public,
            port=self.port,
            address=self.address,
            email="",
            folder=checkout.folder,
            keys=Path(),
        )
