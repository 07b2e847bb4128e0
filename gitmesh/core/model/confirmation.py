"""What a node confirms about the revisions that it runs and routes."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum

from msgspec import Struct, field


class CopyState(StrEnum):
    """What has become of a copy's revision on its node."""

    TRIED = "tried"
    """The node has all its values, but it is starting, has failed or is held back."""
    STOPPED = "stopped"
    RUNNING = "running"
    """It is healthy, and the node cannot request a front page."""
    UNANSWERED = "unanswered"
    """It is healthy, but its front page has not answered yet, or fails."""
    ANSWERED = "answered"


class CopyConfirmation(Struct, frozen=True):
    """The `state` of a copy whose declaration has the digest `revision`, with these versions of `secrets`.

    `site_status` is the server error that the front page answers on purpose.
    """

    revision: str
    state: CopyState
    secrets: Mapping[str, int] = field(default_factory=dict)
    site_status: int | None = None


class Confirmations(Struct, frozen=True):
    """A node's `copies` by assignment, and the `routes` that its edge serves with all their certificates.

    `routes` has the digest of each request, by requirement. A summarised report omits it.
    """

    copies: Mapping[str, CopyConfirmation] = field(default_factory=dict)
    routes: Mapping[str, str] | None = None
