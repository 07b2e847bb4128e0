"""Validate an operator's TLS certificate before it replaces one that works."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from datetime import UTC, datetime

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from gitmesh.app.errors import RefusedError
from gitmesh.core.model.hostname import covers_hostname
from gitmesh.core.model.route import certificate_requirement, has_options
from gitmesh.core.resolve.checks.routes import route_claims
from gitmesh.core.resolve.fields import UnreadableFieldError
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.trust.pem import canonical_pem
from gitmesh.trust.secret import Secret

_SUPPLY_BOTH = "supply the certificate chain and its unencrypted key, as from `cat fullchain.pem privkey.pem`"
_TLS_CURVES = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)


def prepare_certificate(
    resolution: Resolution, readers: Collection[str], value: Secret
) -> tuple[Secret, list[str]]:
    """Return the value to store and notes about it. A route's certificate is stored in canonical PEM.

    Raises `RefusedError` if the certificate is unusable.
    """
    routes = (each for each in resolution.bindings.values() if has_options(each.contract))
    by_id = {f"{each.consumer.id}.{certificate_requirement(each.requirement).name}": each for each in routes}
    if not (using := [by_id[each] for each in readers if each in by_id]):
        return value, []
    _check_blocks(value)
    try:
        value = canonical_pem(value)
        leaf = _server_certificate(value)
        names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        raise RefusedError(
            "the certificate has no subject alternative name, which browsers require\n"
            "supply a certificate that lists the route's names in that extension"
        ) from None
    except (ValueError, UnsupportedAlgorithm, x509.DuplicateExtension):
        raise RefusedError(
            f"a certificate or the key is damaged or has an unsupported format\n{_SUPPLY_BOTH}"
        ) from None
    end = leaf.not_valid_after_utc
    if end < datetime.now(UTC):
        raise RefusedError(f"the certificate expired on {end:%Y-%m-%d}\nsupply a renewed certificate")
    covered = names.get_values_for_type(x509.DNSName)
    summary = f"the certificate covers {', '.join(covered)}"
    for route in using:
        with suppress(UnreadableFieldError):
            hosts = [host for _, host, _ in route_claims(resolution.reader, route)]
            missing = [each for each in hosts if not covers_hostname(covered, each)]
            # The remaining names get automatic certificates, but wildcards cannot.
            if needed := [each for each in missing if missing == hosts or "*" in each]:
                fix = "supply a certificate for that name, or change the route's names first"
                raise RefusedError(f"{summary}, but {route.consumer.id} serves {needed[0]}\n{fix}")
    return value, [f"{summary}; supply a new one before {end:%Y-%m-%d}"]


def _check_blocks(value: Secret) -> None:
    """Raise `RefusedError` unless the value has PEM blocks for a certificate and an unencrypted key."""
    raw = value.reveal()
    if b"CERTIFICATE-----" not in raw:
        raise RefusedError(f"the value contains no certificate in PEM format\n{_SUPPLY_BOTH}")
    if b"PRIVATE KEY-----" not in raw:
        raise RefusedError(f"the value contains no private key in PEM format\n{_SUPPLY_BOTH}")
    if b"BEGIN ENCRYPTED PRIVATE KEY" in raw or b"Proc-Type: 4,ENCRYPTED" in raw:
        raise RefusedError(
            "the private key is encrypted\n"
            "supply it decrypted, as from `openssl pkey -in privkey.pem | cat fullchain.pem -`"
        )


def _server_certificate(pem: Secret) -> x509.Certificate:
    """Return the first certificate. Raise `RefusedError` unless Caddy can serve it with the key."""
    leaf, *issuers = x509.load_pem_x509_certificates(pem.reveal())
    key = load_pem_private_key(pem.reveal(), None).public_key()
    if key != leaf.public_key():
        if any(key == each.public_key() for each in issuers):
            raise RefusedError(
                "the chain is in the wrong order\nput the server's certificate first, followed by its issuers"
            )
        raise RefusedError(f"the key does not belong to the first certificate\n{_SUPPLY_BOTH}")
    has_tls_curve = isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, _TLS_CURVES)
    if not (has_tls_curve or isinstance(key, rsa.RSAPublicKey | ed25519.Ed25519PublicKey)):
        raise RefusedError(
            "Caddy does not support this type of key\n"
            "supply a certificate for an RSA, Ed25519, P-256, P-384 or P-521 key"
        )
    return leaf
