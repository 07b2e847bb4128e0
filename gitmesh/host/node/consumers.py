"""The stored list of provisioned consumers, from which later pulls detect removals (D5, G12).

`host.providers.served_consumers` adds each consumer before it is provisioned.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.core.model.declaration import Declaration, FillableText
from gitmesh.core.model.mesh import Json

ELSEWHERE = "elsewhere"
"""The `mark` of a resource that was created before its provider moved to this node."""


class ServedRequirement(Struct, frozen=True):
    """The stored state of the resource provisioned for the consumer requirement `to`.

    - `mark`: a fingerprint of the parameters; empty until the resource exists.
    - `login`: whether the consumer has a credential.
    - `left`: the first deploy in which this node found the consumer removed, or 0.
    - `begun`: the number of fresh starts that commits had requested.
    - `gone`: the Unix time since when the resource is missing, or 0.
    - `lingers`: the time since when a retired login still has sessions.
    - `closed`, `purged`: whether a removed consumer's logins, and also its data, were deleted.
    - `disposable`: whether it was a preview, which is forgotten after its purge.
    - `answered`: the answer of the module's own program, which uses it to find a renamed resource.
    - `connections`: the declared connection limit that was applied, or 0.
    """

    to: str
    mark: str = ""
    login: bool = False
    left: int = 0
    begun: int = 0
    gone: int = 0
    lingers: int = 0
    closed: bool = False
    purged: bool = False
    disposable: bool = False
    answered: Mapping[str, Json] = field(default_factory=dict)
    connections: int = 0

    def may_create(self, begun: int, moved: bool) -> bool:
        """Return whether the resource may start empty: new and not `moved` here, or `begun` has risen."""
        return begun > self.begun if self.mark else not moved


class ServedConsumers(Struct, frozen=True):
    """All served requirements by `resource_key`, and the purged orphans still listed for purging."""

    consumers: Mapping[str, ServedRequirement] = field(default_factory=dict)
    purged: tuple[str, ...] = ()


class ProgramInputs(Struct, frozen=True):
    """The declared values with which an `exec` provisioner served a consumer. Secrets are unfilled holes.

    `mark` is that of its `ServedRequirement`.
    """

    mark: str = ""
    asks: Mapping[str, Json] = field(default_factory=dict)
    serves: Mapping[str, FillableText] = field(default_factory=dict)


def resource_key(provider: str, contract: str, as_: str) -> str:
    """Return the key that identifies a resource by provider, contract and consumer identity."""
    return f"{provider}/{contract}/{as_}"


def declared_keys(declaration: Declaration) -> set[str]:
    """Return the `resource_key` of every declared consumer of this node's providers."""
    return {
        resource_key(id_, contract, each.as_)
        for id_, spec in declaration.assignments.items()
        for contract, provision in spec.provides.items()
        for each in provision.consumers
    }
