"""Serve the certificate that another assignment, such as lego, keeps renewed, and explain missing ones."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Any

from msgspec import convert

from gitmesh.core.model.edge_certificate import EDGE_CERTIFICATE, CertificateSource
from gitmesh.core.model.hostname import covers_hostname
from gitmesh.core.model.ids import module_of
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.adapters.base import Backend
from gitmesh.host.adapters.edge.routes import with_inline_certificate
from gitmesh.trust.pem import canonical_pem
from gitmesh.trust.secret import Secret

_FILE = "current.pem"
_PEM_END = re.compile(rb"-----END [A-Z0-9 ]+-----\s*\Z")
_STORED_FILE_ENDS = {"key": _PEM_END, "crt": _PEM_END, "json": re.compile(rb"\}\s*\Z")}
"""How each file of a certificate in Caddy's storage ends, unless a full disk or a power cut truncated it."""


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


def damaged_certificate_folder(pid: int, name: str) -> str:
    """Return the folder in which the Caddy process `pid` has a truncated file for `name`, or ""."""
    folder = name.replace("*", "wildcard_")
    with suppress(OSError, PathEscapeError), RootDir(Path(f"/proc/{pid}/root")) as root:
        certificates = f"{_data_home(pid)}/caddy/certificates"
        for issuer in root.entries(certificates):
            for extension, end in _STORED_FILE_ENDS.items():
                content = root.read_if_there(f"{certificates}/{issuer}/{folder}/{folder}.{extension}")
                if content is not None and not end.search(content):
                    return folder
    return ""


def _data_home(pid: int) -> str:
    """Return the directory, as the process sees it, below which Caddy stores its data."""
    variables = os.fsdecode(Path(f"/proc/{pid}/environ").read_bytes()).split("\0")
    environment = dict(each.partition("=")[::2] for each in variables)
    return environment.get("XDG_DATA_HOME") or f"{environment.get('HOME', '')}/.local/share"


def _source(backend: Backend) -> CertificateSource | None:
    option = backend.options.get(EDGE_CERTIFICATE)
    return None if option is None else convert(option, CertificateSource)
