"""Choose the client for a repository's web URL."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from urllib.parse import urlsplit

from gitmesh.forge.base import Forge
from gitmesh.forge.client import ApiClient, ForgeError, ForgeProblem
from gitmesh.forge.gitea import Forgejo, Gitea
from gitmesh.forge.github import GitHub, is_github_cloud
from gitmesh.forge.gitlab import GitLab
from gitmesh.forge.tokens import find_token, token_variables

FORGES: Mapping[str, type[Forge]] = {"github": GitHub, "gitlab": GitLab, "gitea": Gitea, "forgejo": Forgejo}

_WEB_URL = (
    r"https?://([A-Za-z0-9][A-Za-z0-9.-]*|\[[0-9a-fA-F:]+\])(:[0-9]{1,5})?(/[A-Za-z0-9_][A-Za-z0-9_.-]*){2,}"
)
_PUBLIC_HOSTS = {"gitlab.com": "gitlab", "gitea.com": "gitea", "codeberg.org": "forgejo"}
_PROBES = {
    "forgejo": "/api/forgejo/v1/version",  # first, because Forgejo also serves Gitea's path
    "gitea": "/api/v1/version",
    "gitlab": "/api/v4/version",
    "github": "/api/v3/meta",
}


def normalise_url(url: str) -> str:
    """Return a repository's web URL without a trailing slash or `.git`. Raises ForgeError."""
    url = url.rstrip("/").removesuffix(".git")
    with suppress(ValueError):  # an invalid port or IPv6 address
        parts = urlsplit(url)
        host = parts.netloc.lower()
        is_subpage = is_github_cloud(host) and parts.path.count("/") > 2
        if re.fullmatch(_WEB_URL, url) and parts.port != 0 and not is_subpage:
            return f"{parts.scheme}://{host}{parts.path}"
    # The URL is not quoted, because it may contain a token.
    message = "expected a repository's web URL without credentials, such as https://github.com/acme/mesh"
    raise ForgeError(ForgeProblem.INVALID, message)


def detect_kind(url: str) -> str | None:
    """Identify a forge by its host name or anonymous requests. Raises ForgeError if it is unreachable."""
    url = normalise_url(url)
    host = urlsplit(url).netloc
    if known := "github" if is_github_cloud(host) else _PUBLIC_HOSTS.get(host):
        return known
    for kind, path in _PROBES.items():
        try:
            ApiClient(FORGES[kind].split_url(url)[0]).request("GET", path)
        except ForgeError as error:
            if error.problem in (ForgeProblem.UNAVAILABLE, ForgeProblem.RATE_LIMITED):
                raise
            # A private server reveals its API by demanding a login in JSON.
            if not error.reason or error.problem not in (ForgeProblem.BAD_TOKEN, ForgeProblem.FORBIDDEN):
                continue
        return kind
    return None


def open_forge(kind: str, url: str, token: str | None = None) -> Forge:
    """Return a client that uses `token` (default: the operator's). Raises ForgeError if there is none.

    The token is sent to `url`, so that must not come from an unreviewed branch.
    """
    url = normalise_url(url)
    forge = FORGES[kind](url, find_token(kind, url) if token is None else token)
    if not forge.token:
        fix = f"{forge.token_hint} and export it as {token_variables(kind, url)[1]}"
        raise ForgeError(ForgeProblem.NO_TOKEN, f"no token for {forge.server} was found\n{fix}")
    return forge
