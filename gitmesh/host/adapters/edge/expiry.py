"""Find the certificates that Caddy serves although they should have been renewed."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from cryptography import x509
from msgspec import convert

from gitmesh.core.model.declaration import ConsumerSpec
from gitmesh.core.model.edge_certificate import EDGE_CERTIFICATE, CertificateSource
from gitmesh.core.model.node_warning import CERTIFICATE_WARN_SECONDS, NodeWarning, WarningKind
from gitmesh.host.adapters.base import (
    Backend,
    BackendDownError,
    BackendTimeoutError,
    Consumer,
    NotReadyError,
    RejectedError,
)
from gitmesh.host.adapters.edge.adapter import CaddyEdge
from gitmesh.host.adapters.edge.proxy import FrontProxy
from gitmesh.host.adapters.edge.routes import https_port, inline_chain
from gitmesh.host.adapters.edge.site import served_names

_TIMEOUT_SECONDS = 5.0


def expiring_certificates(
    edge: str, backend: Backend, routes: Iterable[ConsumerSpec], automatic: Container[str | None] | None
) -> list[NodeWarning] | None:
    """Return one warning for each certificate near its expiry, or None if Caddy cannot be read.

    Each host name costs a handshake, so `automatic` can limit the names without a supplied certificate.
    """
    if FrontProxy.of(backend):
        return []  # the proxy has the certificates
    found: dict[x509.Certificate, NodeWarning] = {}
    try:
        for certificate, kind, subject, route in _served_certificates(backend, routes, automatic):
            if _is_near_expiry(certificate):
                expires = int(certificate.not_valid_after_utc.timestamp())
                found.setdefault(certificate, NodeWarning(kind, subject, edge, route, expires))
    except (BackendDownError, BackendTimeoutError, RejectedError):
        return None  # provisioning reports these
    return list(found.values())


def _served_certificates(
    backend: Backend, routes: Iterable[ConsumerSpec], automatic: Container[str | None] | None
) -> Iterator[tuple[x509.Certificate, WarningKind, str, str | None]]:
    """Yield (certificate, kind, subject, route). Automatic ones come last, as others may cover a name."""
    caddy = CaddyEdge(_TIMEOUT_SECONDS)
    config = caddy.read_config(backend)
    if (chain := inline_chain(config)) and (source := backend.options.get(EDGE_CERTIFICATE)):
        provided = x509.load_pem_x509_certificate(chain.encode())
        yield provided, WarningKind.PROVIDED_CERTIFICATE, convert(source, CertificateSource).by, None
    for route in sorted(routes, key=lambda each: (not each.asks.get("certificate"), each.to)):
        is_supplied = bool(route.asks.get("certificate"))
        kind = WarningKind.SUPPLIED_CERTIFICATE if is_supplied else WarningKind.AUTOMATIC_CERTIFICATE
        for name in served_names(Consumer(route.to, route.as_, route.asks), "name", "aliases", "redirects"):
            if is_supplied or automatic is None or name in automatic:
                with suppress(NotReadyError):  # a missing or expired certificate is a condition
                    yield caddy.read_certificate(backend, https_port(config), name), kind, name, route.to


def _is_near_expiry(certificate: x509.Certificate) -> bool:
    """Automatic renewals are earlier, with a third of the lifetime left."""
    start, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    return end - datetime.now(UTC) < min(timedelta(seconds=CERTIFICATE_WARN_SECONDS), (end - start) / 4)
