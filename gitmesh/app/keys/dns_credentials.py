"""Check a DNS provider's variables for lego before they are encrypted, while the operator has the file."""

from __future__ import annotations

import re

from gitmesh.composefile.read.dotenv import split_assignment
from gitmesh.core.model.edge_certificate import EDGE_CERTIFICATE
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.text.decoding import EncodingError, decode_text
from gitmesh.trust.secret import Secret

LEGO = "lego"
PROVIDER_LIST = "https://go-acme.github.io/lego/dns/ lists the providers and their variables"
CREDENTIALS_HELP = (
    "write your provider's variables to a file, one on each line, such as CF_DNS_API_TOKEN=...\n"
    f"{PROVIDER_LIST}"
)
_NAME = re.compile(r"[A-Z][A-Z0-9_]*")
_CONTINUATION = re.compile(r"[ \t]+\\[ \t]*(?=\r?$)", re.MULTILINE)
"""Ends each line of the shell commands in lego's documentation."""
_QUOTED = re.compile(r""" *("[^"]+"|'[^']+')(?:[ \t]+#.*)?""")
_COMMENT = re.compile(r"( *(?:[^\s#]|#\S)\S*)[ \t]+#.*")
_QUOTES = "\"'`\u00ab\u00bb\u2018\u2019\u201a\u201c\u201d\u201e"
_MISREAD_VALUES = {
    r"\S\s+[A-Z][A-Z0-9_]*=[^=]": "has a second variable",
    r"\s#|^#(?:\s|$)": "has a comment that would become part of the value",
    rf"^ *[{_QUOTES}]": "has quotes that are not one pair of straight quotes around a value",
    r"[;\\]$": "ends in a semicolon or backslash",
}
"""Shell syntax that the module's script would pass to lego as part of an unquoted value."""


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
    try:
        text = _CONTINUATION.sub("", decode_text(value.reveal(), "credentials"))
    except EncodingError as error:
        raise DnsCredentialsError(f"line {error.line}: {error.cause}; {error.fix}") from None
    lines = [line.strip(" \t\r") for line in text.split("\n")]
    for number, line in enumerate(lines, 1):
        if problem := _line_problem(line):
            raise DnsCredentialsError(f"line {number} {problem}")
    if not any(map(split_assignment, lines)):
        raise DnsCredentialsError("the credentials have no NAME=value line")
    return Secret(text.encode())


def _line_problem(line: str) -> str | None:
    """Return why the module's `renew.sh` would misread the line, or None."""
    if "\r" in line:
        return "ends in a carriage return (CR) alone; save the file with LF or CRLF line endings"
    if not line or line.startswith("#"):
        return None
    name, written = split_assignment(line) or ("", "")
    has_tab_around_name = "\t" in line.removesuffix(written)
    if not _NAME.fullmatch(name) or has_tab_around_name or written[:1] in ("", "="):
        return "is not NAME=value with an upper-case name"
    quoted = _QUOTED.fullmatch(written)
    without_comment = quoted or _COMMENT.fullmatch(written)
    value = without_comment[1] if without_comment else written
    if not value.isprintable():
        return "has a tab or an invisible character in its value"
    for pattern, problem in () if quoted else _MISREAD_VALUES.items():
        if re.search(pattern, value):
            return f"{problem}; if the value is correct, put it in single quotes"
    return None
