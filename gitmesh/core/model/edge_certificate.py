"""A certificate that an assignment, such as lego, keeps renewed for the edge on its own node."""

from __future__ import annotations

from msgspec import Struct

EDGE_CERTIFICATE = "edge-certificate"
"""The contract, and the option that the controller adds for the `edge` adapter."""


class CertificateSource(Struct, frozen=True):
    """The provider's assignment, its directory on the node, and the names that it requests."""

    by: str
    directory: str
    names: list[str]
