"""Validate an operator's TLS certificate before it replaces one that works."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from datetime import UTC, datetime

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from gitmesh.app.errors import RefusedError
from gitmesh.core.model.hostname import covers_hostname
from gitmesh.core.model.route import certificate_requirement, has_options
from gitmesh.core.resolve.fields import UnreadableFieldError
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.core.resolve.routes import route_claims
from gitmesh.trust.secret import Secret


def check_certificate(resolution: Resolution, readers: Collection[str], value: Secret) -> list[str]:
    """Describe the certificate if a route reads `value` as one. Raises `RefusedError` if it is unusable."""
    routes = (each for each in resolution.bindings.values() if has_options(each.contract))
    by_id = {f"{each.consumer.id}.{certificate_requirement(each.requirement).name}": each for each in routes}
    if not (using := [by_id[each] for each in readers if each in by_id]):
        return []
    fix = "supply the certificate chain and its unencrypted key, as from `cat fullchain.pem privkey.pem`"
    try:
        leaf = x509.load_pem_x509_certificate(value.reveal())
        key = load_pem_private_key(value.reveal(), None)
        names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (ValueError, TypeError, UnsupportedAlgorithm, x509.ExtensionNotFound):
        raise RefusedError(f"the value is not a server certificate and key in PEM format\n{fix}") from None
    if key.public_key() != leaf.public_key():
        raise RefusedError(f"the key does not belong to the first certificate\n{fix}")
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
    return [f"{summary}; supply a new one before {end:%Y-%m-%d}"]
