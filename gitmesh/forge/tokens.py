"""Find the operator's token in the environment or the forge's CLI. gitmesh never stores it."""

from __future__ import annotations

import os
import subprocess
from urllib.parse import urlsplit

from gitmesh.forge.github import is_github_cloud


def token_variables(kind: str, url: str) -> tuple[str, ...]:
    """Return the environment variables to try, in order. Like gh, keep GitHub.com tokens from other hosts."""
    is_cloud = is_github_cloud(urlsplit(url).netloc)
    conventional = {
        "github": ("GH_TOKEN", "GITHUB_TOKEN") if is_cloud else ("GH_ENTERPRISE_TOKEN",),
        "gitlab": ("GITLAB_TOKEN",),
        "gitea": ("GITEA_TOKEN",),
        "forgejo": ("FORGEJO_TOKEN", "GITEA_TOKEN"),
    }
    return ("GITMESH_FORGE_TOKEN", *conventional[kind])


def find_token(kind: str, url: str) -> str:
    """Return the token for the forge at `url`, or "" if there is none."""
    for name in token_variables(kind, url):
        if token := os.environ.get(name, "").strip():
            return token
    scheme, host = urlsplit(url)[:2]
    if kind == "github":
        return _cli_output("gh", "auth", "token", "--hostname", host)
    if kind == "gitlab":
        return _cli_output("glab", "config", "get", "token", "--host", host)
    answer = _cli_output("tea", "login", "helper", "get", stdin=f"protocol={scheme}\nhost={host}\n\n")
    return answer.partition("password=")[2].partition("\n")[0]


def _cli_output(*command: str, stdin: str = "") -> str:
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=30, check=True)
    except (OSError, subprocess.SubprocessError):
        return ""
    return done.stdout.strip()
