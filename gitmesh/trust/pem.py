"""Write a TLS certificate chain and its key in the PEM form that Caddy can load."""

from __future__ import annotations

import re

from gitmesh.trust.secret import Secret

_INTACT_BLOCK = re.compile(
    rb"(?m)^-----BEGIN ([A-Z0-9 ]+)-----[ \t]*\r?\n[A-Za-z0-9+/=\s]*\n-----END \1-----[ \t]*\r?$"
)
"""Go skips a block unless each marker has a line to itself, whereas `cryptography` finds it anywhere."""


def canonical_pem(pem: Secret) -> Secret:
    """Return the certificates in their order, followed by the key. Raises `ValueError`."""
    # Imported lazily: most pulls parse no certificate.
    from cryptography import x509
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.serialization import (
        Encoding,
        NoEncryption,
        PrivateFormat,
        load_pem_private_key,
    )

    try:
        chain = x509.load_pem_x509_certificates(pem.reveal())
        key = load_pem_private_key(pem.reveal(), None)
    except (TypeError, UnsupportedAlgorithm, x509.InvalidVersion):
        raise ValueError("the key or a certificate has an unsupported format") from None
    certificates = b"".join(each.public_bytes(Encoding.PEM) for each in chain)
    return Secret(certificates + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


def repair_pem(pem: Secret) -> Secret:
    """Return the canonical form of a stored certificate if Caddy would skip one of its blocks.

    Release 0.3.0 stored the operator's bytes. Intact values are kept, because a change restarts Caddy.
    """
    if len(_INTACT_BLOCK.findall(pem.reveal())) == pem.reveal().count(b"-----BEGIN "):
        return pem
    try:
        return canonical_pem(pem)
    except ValueError:
        return pem  # Caddy rejects this route alone, whereas an error here would block the whole edge
