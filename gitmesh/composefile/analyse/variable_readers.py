"""Find readers of a variable other than the image's entrypoint, which alone supports `NAME_FILE`.

A false match only costs an `env-file`, whereas a missed reader would find its variable unset.
"""

from __future__ import annotations

import re

from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.common.services import short_image
from gitmesh.composefile.common.value import scalars


def other_reader(analysis: Analysis, service: str, variable: str) -> str:
    """Describe what else in the service may read `variable`, or return an empty string."""
    value = analysis.project.services[service]
    config = analysis.image_config(value)
    if "entrypoint" in value.map and value.map["entrypoint"].content is not None:
        return "its own entrypoint"
    command = [each.text for each in value.items_at("command")]
    usual = (short_image(value), *(config.get("Cmd") or ())[:1])
    # Entrypoints read secret files only for their own server, and run other programs directly.
    if command and not command[0].startswith("-") and command[0] not in usual:
        return "its own command"
    named = re.compile(rf"(?<!\w){re.escape(variable)}(?!\w)")
    health = " ".join(each.text for each in scalars(value.map.get("healthcheck", value.with_content(None))))
    others = (each.text for each in value.under("environment").values() if variable not in each.variables)
    texts = {
        "its command": " ".join(command),
        "its health check": f"{health} {config.get('Healthcheck') or ''}",
        "another variable": " ".join(each for each in others if "$" in each),
    }
    for who, text in texts.items():
        if named.search(text):
            return who
    # A mounted script may be on another machine or too large to read.
    if any(each.target in health for each in analysis.mounted(service)):
        return "its health check"
    return next(("a mounted file" for _, text in analysis.mounted_texts(service) if named.search(text)), "")
