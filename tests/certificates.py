"""Throwaway TLS certificates."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat


def self_signed(*names: str, days: int = 30, curve: type[ec.EllipticCurve] = ec.SECP256R1) -> bytes:
    """Return a certificate for `names` that expires in `days`, followed by its key, as PEM."""
    key, now = ec.generate_private_key(curve()), datetime.now(UTC)
    subject = x509.Name.from_rfc4514_string("O=Example")
    start, end = now - timedelta(days=10), now + timedelta(days=days)
    builder = x509.CertificateBuilder(
        subject, subject, key.public_key(), x509.random_serial_number(), start, end
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, names)), critical=False)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return builder.sign(key, SHA256()).public_bytes(Encoding.PEM) + private
