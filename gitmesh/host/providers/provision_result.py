"""What serving a node's consumers and signing in at its providers begins with, and what comes of it."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.mesh import Json
from gitmesh.host.adapters.base import Adapter, Answers, Inventory
from gitmesh.host.node.consumers import ServedRequirement
from gitmesh.trust.documents import Confirm


class PreviousProvision(Struct, frozen=True):
    """What this node did and said last: its confirms by secret, its answers by the consumer's requirement,
    and whom it served, by `key_of`."""

    confirms: Mapping[str, Confirm] = field(default_factory=dict)
    answers: Mapping[str, Answers] = field(default_factory=dict)
    served: Mapping[str, ServedRequirement] = field(default_factory=dict)


class ProvisionResult(Struct):
    """What came of it: `confirms` by secret, `answers` by the consumer's requirement, and what did not go.

    `served` are the consumers whose resource is there. `found` is what stands at each backend, by its
    provision; `unlisted` has `OpaqueAdapter.now_and_then` of those that can't tell. `did` and `kept`: of
    those that left, what was removed and what stays, in words. `waiting`: a backend that did not answer this
    pull; `busy` has its own reason, by provider. `failed` begins with whose trouble it is: a provider, or one
    consumer's requirement. `remarks` are no trouble. `not_run`: adapters and checks of later versions.
    """

    confirms: dict[str, Confirm] = field(default_factory=dict)
    answers: dict[str, dict[str, Json]] = field(default_factory=dict)
    served: dict[str, ServedRequirement] = field(default_factory=dict)
    found: dict[tuple[str, str], Inventory] = field(default_factory=dict)
    unlisted: dict[tuple[str, str], Adapter] = field(default_factory=dict)
    did: list[str] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    waiting: list[Dependency] = field(default_factory=list)
    busy: dict[str, str] = field(default_factory=dict)
    failed: list[tuple[str, str]] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    not_run: list[str] = field(default_factory=list)
    timed_out: set[tuple[str, str]] = field(default_factory=set)
    """the entries of `failed` that report a backend timeout"""

    def add_timeout(self, provider: str, backend: str) -> None:
        """Record a backend timeout once, however many consumers it affects."""
        failure = (provider, f"{backend} did not respond in time")
        if failure not in self.timed_out:
            self.timed_out.add(failure)
            self.failed.append(failure)
