"""The part of `gitmesh start` that obtains a wildcard certificate through the operator's DNS provider."""

from __future__ import annotations

import re
import shlex
from ipaddress import ip_address
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import UsageError
from gitmesh.app.keys.dns_credentials import (
    CREDENTIALS_HELP,
    LEGO,
    PROVIDER_LIST,
    DnsCredentialsError,
    prepare_dns_credentials,
)
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.core.model.hostname import LOCAL_SUFFIXES
from gitmesh.core.model.wireguard import PRIVATE_NETWORKS
from gitmesh.trust.secret import Secret

DNS_CHALLENGE_GUIDE = "`gitmesh help tls without-open-ports`"


class DnsAccount(Struct, frozen=True):
    """lego's code for a DNS provider, and that provider's environment variables."""

    provider: str
    credentials: Secret


def read_dns_account(domain: str, provider: str | None, file: Path | None) -> DnsAccount | None:
    """Return the account that the options describe, or None if both are absent. Raises `UsageError`."""
    if provider is None and file is None:
        return None
    from gitmesh.app.keys.hand import read_secret_file  # imported late because a wait does not need it

    if provider is None or file is None:
        raise UsageError(f"pass both --dns-provider and --dns-credentials\n{CREDENTIALS_HELP}")
    if not re.fullmatch("[a-z0-9-]+", provider):
        raise UsageError(f"--dns-provider must be a code such as cloudflare or route53\n{PROVIDER_LIST}")
    if f".{domain}".endswith(LOCAL_SUFFIXES):
        raise UsageError(
            f"public authorities do not certify the local domain {domain}\n"
            "use a domain of your own, or a free one from a provider such as DuckDNS"
        )
    try:
        credentials = read_secret_file(file)
    except (UsageError, OSError):
        # The argument is not quoted, because it may be the token itself.
        raise UsageError(f"--dns-credentials must name a readable file\n{CREDENTIALS_HELP}") from None
    try:
        return DnsAccount(provider, prepare_dns_credentials(credentials))
    except DnsCredentialsError as error:
        raise UsageError(f"{file}: {error}") from None


def is_private_address(host: str) -> bool:
    """Return whether `host` is an IPv4 address of a home network or VPN, rather than a name or public."""
    try:
        return any(ip_address(host) in each for each in PRIVATE_NETWORKS)
    except ValueError:
        return False


def rebind_hint(address: str) -> str:
    """Return a suffix for the advice to create a DNS record, because routers hide private answers."""
    hint = "; if the record exists, exempt the domain from your router's DNS rebind protection"
    return hint if is_private_address(address) else ""


def certificate_step(account: DnsAccount, folder: Path, node: str) -> ShellStep:
    """Return the step that adds lego to a deployed mesh, or corrects its account, and waits for it."""
    hand = ["gitmesh", "hand", "--new", f"{LEGO}@{node}.credentials", "--stdin"]
    add = ["gitmesh", "add", LEGO, "--node", node, "--set", f"provider={account.provider}", "--yes"]
    return ShellStep(
        folder,
        f"{shlex.join(hand)}\n{shlex.join(add)}",
        account.credentials.reveal,
        "Encrypt the DNS credentials for the vault, and obtain the certificate. This can take a few minutes.",
    )
