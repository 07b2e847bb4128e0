"""Check a DNS provider's variables for lego before they are encrypted, while the operator has the file."""

from __future__ import annotations

import re
from codecs import BOM_UTF16_BE, BOM_UTF16_LE

from gitmesh.core.model.edge_certificate import EDGE_CERTIFICATE
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.trust.secret import Secret

LEGO = "lego"
PROVIDER_LIST = "https://go-acme.github.io/lego/dns/ lists the providers and their variables"
CREDENTIALS_HELP = (
    "write your provider's variables to a file, one on each line, such as CF_DNS_API_TOKEN=...\n"
    f"{PROVIDER_LIST}"
)
_VARIABLE = re.compile(rb"(export +)?[A-Z][A-Z0-9_]* *=[^=].*")


class DnsCredentialsError(ValueError):
    """lego could not read the credentials. The message never quotes them."""

    def __init__(self, problem: str) -> None:
        super().__init__(f"{problem}\n{CREDENTIALS_HELP}")


def is_dns_credentials(mesh: Mesh, secret_id: str) -> bool:
    """Return whether the secret is for the bundled lego module, which the mesh may not have yet."""
    assignment, _, requirement = secret_id.partition(".")
    is_bundled = LEGO not in mesh.modules or EDGE_CERTIFICATE in mesh.modules[LEGO].provides
    service = mesh.assignments.get(assignment)
    module = service.source_module if service else module_of(assignment)
    return is_bundled and requirement == "credentials" and module == LEGO


def prepare_dns_credentials(value: Secret) -> Secret:
    """Return the NAME=value lines in UTF-8 without a byte order mark. Raises `DnsCredentialsError`."""
    raw = value.reveal()
    encoding = "utf-16" if raw.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) else "utf-8-sig"
    try:
        converted = raw.decode(encoding).encode()
    except UnicodeDecodeError:
        raise DnsCredentialsError("the credentials are not UTF-8 text") from None
    lines = [line.strip() for line in converted.splitlines()]
    for number, line in enumerate(lines, 1):
        if line and not line.startswith(b"#") and not _VARIABLE.fullmatch(line):
            raise DnsCredentialsError(f"line {number} is not NAME=value with an upper-case name")
    if not any(_VARIABLE.fullmatch(line) for line in lines):
        raise DnsCredentialsError("the credentials have no NAME=value line")
    return Secret(converted)
