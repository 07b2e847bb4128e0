"""Serve the certificate that another assignment on the edge's node, such as lego, keeps renewed."""

from __future__ import annotations

from typing import Any

from msgspec import convert

from gitmesh.core.model.edge_certificate import EDGE_CERTIFICATE, CertificateSource
from gitmesh.core.model.hostname import covers_hostname
from gitmesh.core.model.ids import module_of
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import Backend
from gitmesh.host.adapters.edge_routes import with_inline_certificate
from gitmesh.trust.pem import canonical_pem
from gitmesh.trust.secret import Secret

_FILE = "current.pem"


def with_provided_certificate(backend: Backend, config: Any) -> Any:
    """Return Caddy's configuration with the provider's current certificate, or without a former one's."""
    source = _source(backend)
    if source is None:
        return with_inline_certificate(config, None)
    try:
        with RootDir(backend.root) as root:
            pem = canonical_pem(Secret(root.read(f"{source.directory}/{_FILE}")))
    except (OSError, ValueError):
        return config  # sites must stay up while the provider's directory is unmounted, moved or restored
    return with_inline_certificate(config, pem)


def missing_certificate_hint(backend: Backend, name: str) -> str:
    """Return a message suffix that tells whether the provider's certificate will cover `name`."""
    source = _source(backend)
    if source is None:
        return ""
    module = module_of(source.by)
    if covers_hostname(source.names, name):
        return f" from {module}"
    return f" ({module} covers only {', '.join(source.names)}; add the name to its `extra-names`)"


def _source(backend: Backend) -> CertificateSource | None:
    option = backend.options.get(EDGE_CERTIFICATE)
    return None if option is None else convert(option, CertificateSource)
