"""Encode and decode declarations: unsigned canonical JSON, bound by the digest in the node's slice."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import TypeVar

import msgspec

from gitmesh.core.model import size_limits
from gitmesh.core.model.codec import DecodeError, decode_document, encode_document
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.declaration_outline import DeclarationOutline
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.network import NETWORK_PATH, Network, with_network, without_network
from gitmesh.trust import canonical
from gitmesh.trust.canonical import NotCanonicalError
from gitmesh.trust.document_bytes import check_version
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.parts import (
    DECLARATION,
    EMPTY,
    PARTS,
    join_document,
    require_file,
    split_document,
    verified_parts,
    without_parts,
)

_Document = TypeVar("_Document")


def declaration_files(declaration: Declaration, kept: Mapping[str, str] = EMPTY) -> dict[str, bytes]:
    """Return a declaration's published files, by path in its node's folder. See `split_document`."""
    return split_document(DECLARATION, encode_document(without_network(declaration)), kept)


def network_blob(network: Network) -> bytes:
    return canonical.encode(encode_document(network))


def read_declaration(blob: bytes, files: Mapping[str, bytes] = EMPTY, folder: str = "") -> Declaration:
    """Decode an approved declaration with its parts and the network, which the caller has verified.

    Raises `VerificationError`: malformed, version, missing, digest.
    """
    value = _parse(blob, "declaration")
    if PARTS not in value:
        return _decode(Declaration, value, "declaration")
    network = read_network(require_file(files.get(NETWORK_PATH), NETWORK_PATH, size_limits.PART))
    value = join_document(DECLARATION, value, files, folder)
    return with_network(_decode(Declaration, value, "declaration"), network)


def read_declaration_index(blob: bytes) -> Declaration:
    """Decode a declaration without its parts and the network. Raises like `read_declaration`."""
    return _decode(Declaration, without_parts(_parse(blob, "declaration")), "declaration")


def read_outline(blob: bytes, files: Mapping[str, bytes], folder: str) -> DeclarationOutline:
    """Decode the outline of an approved declaration and its parts. Raises like `read_declaration`."""
    try:
        outline = msgspec.json.decode(blob, type=DeclarationOutline)
        for part in verified_parts(DECLARATION, blob, files, folder).values():
            for id_, spec in msgspec.json.decode(part, type=DeclarationOutline).assignments.items():
                for contract, provision in spec.provides.items():
                    outline.assignments[id_].provides[contract].consumers.extend(provision.consumers)
    except (msgspec.DecodeError, ValueError, KeyError, RecursionError):
        raise VerificationError(VerificationReason.MALFORMED, "the declaration is malformed") from None
    return outline


@lru_cache(maxsize=2)
def read_network(blob: bytes) -> Network:
    """Decode the network, once for all declarations of a deploy. Raises like `read_declaration`."""
    return _decode(Network, _parse(blob, "network"), "network")


def _parse(blob: bytes, name: str) -> Json:
    try:
        value = canonical.decode(blob, size_limits.DECLARATION)
    except NotCanonicalError as error:
        raise VerificationError(VerificationReason.MALFORMED, f"the {name}: {error}") from None
    check_version(value, f"the {name}")
    return value


def _decode(kind: type[_Document], value: Json, name: str) -> _Document:
    try:
        return decode_document(kind, value, name)
    except DecodeError as error:
        raise VerificationError(VerificationReason.MALFORMED, f"the {name}: {error}") from None
