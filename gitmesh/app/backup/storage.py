"""Collect the URL, credential and host key of a backup location from the operator."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Callable, Iterable
from pathlib import Path

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.hand import read_secret_file
from gitmesh.app.log import warn
from gitmesh.app.remote.access import missing_ssh_errors
from gitmesh.app.workspace.input_text import decode_input
from gitmesh.assets import asset
from gitmesh.composefile.read.dotenv import split_assignment
from gitmesh.host.backup.restic import sftp_address, storage_host
from gitmesh.trust.secret import Secret

AskSecret = Callable[[str], str]
"""A function that prompts for the named value."""
_LOGINS = {
    "s3": {"AWS_ACCESS_KEY_ID": "Access key ID", "AWS_SECRET_ACCESS_KEY": "Secret access key"},
    "rest": {"RESTIC_REST_USERNAME": "User name", "RESTIC_REST_PASSWORD": "Password"},
}
"""The environment variables that restic itself reads, with their prompts."""
_SPELLINGS = {
    r"^(?=[\w.-]+@[\w.-]+:)": "sftp:",  # as for scp
    r"^(sftp:[^/]+:|sftp://[^/]+/)~/": r"\1",
    r"^(s3:(?:https?://)?)([\w.-]+)\.(s3[.-][\w.-]+)/?$": r"\1\3/\2",  # the bucket's own host name
}
"""Replacements that turn other unambiguous notations into restic's."""
_AMBIGUITIES = {
    r"(s3|b2|gs)://|b2:|s3:(https?://)?[^/]+/?$": "name both the vendor's S3 endpoint and the bucket: "
    "`s3:https://HOST/BUCKET`",
    r"https?://": "this could be an S3 or a REST server; put `s3:` or `rest:` before the URL",
    r"ssh://|sftp:": "write `sftp:USER@HOST:PATH`, or with a port, `sftp://USER@HOST:PORT/RELATIVE/PATH` or "
    "`sftp://USER@HOST:PORT//ABSOLUTE/PATH`",
}
_QUOTES = "\"'`\u2018\u2019\u201c\u201d"


def read_storage_url(typed: str) -> str:
    """Return a URL in restic's notation. A `UsageError` never quotes it, as it may contain a password."""
    url = re.sub(r"(?i)^(s3:|rest:|sftp:)?(https?:)?", lambda scheme: scheme[0].lower(), typed.strip())
    for pattern, replacement in _SPELLINGS.items():
        url = re.sub(pattern, replacement, url)
    schema = json.loads((asset("schemas") / "mesh.json").read_bytes())
    rule = schema["properties"]["backup"]["properties"]["url"]
    if not re.fullmatch(rule["pattern"], url):
        hints = (hint for pattern, hint in _AMBIGUITIES.items() if re.match(pattern, url))
        raise UsageError(f"invalid storage URL\n{next(hints, rule['errorMessage'])}")
    try:
        storage_host(url)
        if url.startswith("sftp:"):
            sftp_address(url)
    except ValueError:
        raise UsageError("the storage URL has an invalid address or port") from None
    return url


def check_sftp_path(url: str) -> None:
    """Question a new SFTP location that would work, but probably not in the intended folder."""
    if match := re.fullmatch(r"sftp:([^/:]+):(\d{1,5})(/.+)", url):
        login, number, path = match.groups()
        warn(f"warning: {number} is read as a folder; for a port, write sftp://{login}:{number}{path}")
    if match := re.fullmatch(r"(sftp://[^/]+)/([^/.].*)", url):
        server, path = match.groups()
        warn(f"{path} is relative to the user's home directory; for /{path}, use {server}//{path}")


def read_credential(url: str, file: Path | None, ask: AskSecret | None) -> Secret:
    """Return the credential from `file`, restic's environment variables or prompts. Raises `UsageError`."""
    kind = url.partition(":")[0]
    if kind == "sftp":
        return _read_ssh_key(file)
    if file is not None:
        login = _read_login(file, _LOGINS[kind])
    elif all(map(os.environ.get, _LOGINS[kind])):
        warn(f"using the credential in {' and '.join(_LOGINS[kind])}")
        login = ":".join(os.environ[each] for each in _LOGINS[kind]).strip()
    elif ask is not None:
        login = ":".join(ask(each).strip() for each in _LOGINS[kind].values())
    else:
        raise UsageError(
            f"the storage needs a credential\nset {' and '.join(_LOGINS[kind])}, or pass --storage-key FILE"
        )
    if kind == "s3":  # unlike passwords, access keys contain no spaces or quotes
        login = re.sub(r"\s*:\s*", ":", login)
    has_quoted_key = kind == "s3" and login.endswith(tuple(_QUOTES))
    if has_quoted_key or not re.fullmatch(rf"[^:\s{{{_QUOTES}][^:\s]*:.+", login):
        raise UsageError(
            "the credential must be one line, USER:PASSWORD or KEY_ID:SECRET, without quotes or JSON\n"
            f"a file may instead set {' and '.join(_LOGINS[kind])}, once each"
        )
    return Secret(os.fsencode(login))


def _read_login(file: Path, variables: Iterable[str]) -> str:
    """Return the values of `variables` in an environment file or AWS profile, or else the whole text."""
    text = decode_input(read_secret_file(file).reveal(), file)
    assignments = list(filter(None, map(split_assignment, text.split("\n"))))
    values = []
    for variable in variables:
        found = [value.strip() for name, value in assignments if name.upper() == variable and value.strip()]
        if len(found) != 1:
            return text.strip()
        values.append(re.sub(r"""^(["'])(.+)\1$""", r"\2", found[0]))
    return ":".join(values)


def _read_ssh_key(file: Path | None) -> Secret:
    create = "ssh-keygen -t ed25519 -N '' -f ~/.ssh/gitmesh-backup  # then authorise it on the server"
    if file is None:
        raise UsageError("SFTP needs --storage-key with an SSH key that is used only for backups", create)
    key = read_secret_file(file)
    if not _ssh_output("ssh-keygen", "-y", "-P", "", "-f", str(file)):
        raise UsageError(f"{file} must be an SSH private key with mode 0600 and no passphrase", create)
    return key


def find_host_key(url: str) -> str:
    """Return an SFTP server's key from the operator's known hosts, or else from the server; "" for others."""
    if not url.startswith("sftp:"):
        return ""
    _, host, port = sftp_address(url)
    known = _host_keys("ssh-keygen", "-F", host if port == 22 else f"[{host}]:{port}")
    keys = known or _host_keys("ssh-keyscan", "-p", str(port), host)
    if not keys:
        raise CommandError(
            f"no SSH server responds at {host}:{port}\nif only nodes can reach it, pass --host-key"
        )
    key = max(keys, key=lambda each: each.startswith("ssh-ed25519"))
    if not known:
        warn(f"warning: {host} is not in your known hosts, so its current key is trusted: {key}")
    return key


def _host_keys(*command: str) -> list[str]:
    return re.findall(r"^[^#@\s]\S* ([a-z0-9-]+ [\w+/=]+)", _ssh_output(*command), re.MULTILINE)


def _ssh_output(*command: str) -> str:
    with missing_ssh_errors():
        return subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        ).stdout
