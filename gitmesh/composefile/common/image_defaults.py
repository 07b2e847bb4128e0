"""Read how an image runs from its metadata and built-in facts, for the importer and `gitmesh add IMAGE`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from msgspec import Struct

from gitmesh.core.model.mesh import Json
from gitmesh.images import ImageFacts
from gitmesh.images.registry import RemoteImage

_URL = re.compile(
    r"(?P<scheme>https?)://(?:localhost|127\.0\.0\.1|0\.0\.0\.0|\[::1\])(?::(?P<port>[0-9]+))?(?P<path>/[^\s\"'|;&)?]*)?(?=$|[\s\"'|;&)])"
)
_SIMPLE_FETCH = re.compile(
    r"(?:.*/)?(?:curl(?=.* (?:-[a-zA-Z]*f|--fail))|wget)\b"
    r"(?i:(?!.*(?:-H |--header|-d |--data|--post|-X |grep|jq|-u |--user|&& (?!exit|echo))))"
)
"""A check that fails exactly when a page is unavailable. Without `-f`, curl accepts error pages."""


class FetchedPage(Struct, frozen=True):
    """The page that a health check requests from its own container."""

    port: int
    path: str
    is_https: bool


def default_user(facts: ImageFacts | None, seen: RemoteImage | None) -> str | None:
    """Return the user that the image starts as, or None for root or if that is unknown."""
    if facts is not None and facts.user is not None:
        return facts.user
    return None if seen is None or seen.user in ("", "0", "root", "0:0") else seen.user


def declared_volumes(config: Mapping[str, Json]) -> list[str]:
    return sorted({each.rstrip("/") for each in config.get("Volumes") or ()})


def declared_env(config: Mapping[str, Json]) -> dict[str, str]:
    pairs = (each.partition("=") for each in config.get("Env") or ())
    return {name: text for name, _, text in pairs}


def fetched_page(words: Sequence[str]) -> FetchedPage | None:
    """Return the page if a health check's command does nothing but fetch it, otherwise None."""
    command = " ".join(words)
    found = _URL.search(command)
    if found is None or not _SIMPLE_FETCH.match(command):
        return None
    is_https = found["scheme"] == "https"
    return FetchedPage(int(found["port"] or (443 if is_https else 80)), found["path"] or "/", is_https)


def startup_seconds(times: Mapping[str, int], tries: int) -> int:
    """Return how long an engine waits for a health check, given its Compose timings in seconds."""
    waited = times.get("start_period", 0) + tries * (times.get("interval", 30) + times.get("timeout", 0))
    return min(max(60, waited), 3600)
