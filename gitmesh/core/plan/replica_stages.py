"""Stage the changes of a replicated service: first its lead, then all replicas together (G20).

Only the lead runs the migration, so neither labels nor `rollout.skip` nor a revert can change this order. The
last stage needs no proof, so a dead replica blocks nothing.
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct

from gitmesh.core.model.ids import node_of
from gitmesh.core.model.replicas import copies
from gitmesh.core.model.rollout import LEAD_STAGE, REPLICA_STAGE, ModuleRollout, Stage
from gitmesh.core.model.transfer import Storage
from gitmesh.core.plan.service_changes import Snapshot, has_new_locations, has_new_settings


class ReplicatedChange(Struct, frozen=True):
    """The service of `lead` in two deployments, whose declarations differ at most on `nodes`."""

    lead: str
    old: Snapshot
    new: Snapshot
    nodes: Collection[str]

    @property
    def replicas(self) -> list[str]:
        """Return the replicas that should run, which excludes those on unenrolled and revoked nodes."""
        ids = copies(self.new.record(), self.lead)[1:]
        return [id_ for id_ in ids if (spec := self.new.spec(id_)) and not spec.stopped]

    def rollout(self, ongoing: ModuleRollout | None, seq: int) -> ModuleRollout | None:
        """Return the service's rollout in deploy `seq`, or None if no replica has to wait."""
        if not (replicas := self.replicas):
            return None
        stages = (
            Stage(LEAD_STAGE, (node_of(self.lead),)),
            Stage(REPLICA_STAGE, tuple(map(node_of, replicas))),
        )
        if self._is_restored() or any(map(self._is_edited, replicas)):
            return ModuleRollout(stages, since=seq)
        if ongoing is None:
            return None
        is_same_proof = ongoing.stages[0] == stages[0] and not self._is_edited(self.lead)
        return ModuleRollout(stages, since=ongoing.since if is_same_proof else seq)

    def is_only_relocated(self) -> bool:
        """Return whether the replicas keep their images, but cannot work at their old ports or providers."""
        former_lead = ""
        for id_ in self.replicas:
            was = self.old.spec(id_)
            if was is None or was.stopped or self.old.images(id_) != self.new.images(id_):
                return False
            former_lead = was.lead or id_
        if not former_lead or self._is_restored():
            return False
        return has_new_locations(self.old, former_lead, self.new, self.lead)

    def _is_edited(self, id_: str) -> bool:
        """Return whether the copy is new, resumed or changed."""
        if node_of(id_) not in self.nodes:
            return False
        was = self.old.spec(id_)
        return was is None or was.stopped or has_new_settings(id_, self.old, self.new)

    def _is_restored(self) -> bool:
        """Return whether a restore begins, after which the lead migrates the data again."""
        record = self.new.record()
        return any(
            each.spec.has_source(Storage.POINT) and each.spec.id not in self.old.record().transfers
            for each in record.transfers_of(record.of(self.lead).as_)
        )
