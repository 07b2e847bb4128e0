"""Read the destinations from the environment variables that the `alerts` module gives its job."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.remote.access import local_declaration
from gitmesh.app.status.mail import MailDestination
from gitmesh.app.status.notify import AlertDestination, WebhookDestination
from gitmesh.text.decoding import decode_utf8
from gitmesh.trust.secret import Secret

RECONFIGURE = "gitmesh add alerts"
_IMPLICIT_TLS_PORT = 465


class JobSettings(Struct, frozen=True):
    """The job's settings. A destination's name changes with its settings, which gives it a new history."""

    mesh: str
    destinations: Mapping[str, AlertDestination]
    heartbeat: Secret | None
    authority: str


def read_settings(environment: Mapping[str, str], root: Path) -> JobSettings:
    """Return the settings. Raises `CommandError` if there is no destination, and `OSError`."""
    values = _Variables(environment)
    authority, destinations = values.file("AUTHORITY"), dict[str, AlertDestination]()
    if url := values.file("WEBHOOK").strip():
        destinations[_versioned("webhook", url, authority)] = WebhookDestination(Secret(url), authority)
    if recipient := values.text("EMAIL"):
        if values.text("SERVER"):
            account = _own_account(values, recipient, authority)
            version = (account.host, str(account.port), values.text("TLS"), account.user, account.sender)
            name = _versioned("email", recipient, *version, values.file("PASSWORD"), authority)
            destinations[name] = account
        elif values.text("RELAY_HOST"):  # its rotating login is no reason for a new test message
            destinations[_versioned("email", recipient)] = _relay(values, recipient, root)
        else:
            raise CommandError("`email` is set, but neither `server` nor the requirement `smtp`", RECONFIGURE)
    if not destinations:
        raise CommandError("the alerts job has neither a webhook nor an email address", RECONFIGURE)
    heartbeat = values.file("HEARTBEAT").strip()
    return JobSettings(values.text("MESH"), destinations, Secret(heartbeat) if heartbeat else None, authority)


class _Variables(Struct, frozen=True):
    environment: Mapping[str, str]

    def text(self, name: str) -> str:
        return self.environment.get(f"ALERTS_{name}", "")

    def file(self, name: str) -> str:
        path = self.text(f"{name}_FILE")
        return decode_utf8(Path(path).read_bytes()) if path else ""


def _own_account(values: _Variables, recipient: str, authority: str) -> MailDestination:
    port, tls, user = int(values.text("PORT")), values.text("TLS"), values.text("USER")
    return MailDestination(
        recipient=recipient,
        sender=values.text("SENDER") or (user if "@" in user else recipient),
        host=values.text("SERVER"),
        address=values.text("SERVER"),
        port=port,
        implicit_tls=tls == "implicit" or (tls == "auto" and port == _IMPLICIT_TLS_PORT),
        user=user,
        password=Secret(values.file("PASSWORD")),
        authority=authority,
    )


def _relay(values: _Variables, recipient: str, root: Path) -> MailDestination:
    host = values.text("RELAY_HOST")
    return MailDestination(
        recipient=recipient,
        sender=values.text("RELAY_SENDER"),
        host=host,
        address=local_declaration(root).hosts.get(host, host),  # only containers resolve the nodes' names
        port=int(values.text("RELAY_PORT")),
        implicit_tls=True,
        user=values.text("RELAY_USER"),
        password=Secret(values.file("RELAY_PASSWORD")),
        authority=values.file("RELAY_CERTIFICATE"),
    )


def _versioned(label: str, *settings: str) -> str:
    """Return `label` with a digest that is too short to reveal a secret setting."""
    digest = hashlib.sha256("\0".join(settings).encode()).hexdigest()
    return f"{label}#{digest[:6]}"
