"""The image and container name of a Compose service."""

from __future__ import annotations

import re
from collections.abc import Iterable

from gitmesh.composefile.common.requirement_names import first_free_name
from gitmesh.composefile.common.value import ComposeValue, blank_unset
from gitmesh.credentials.word_lists import WORD_LISTS
from gitmesh.credentials.words import to_module_name
from gitmesh.images.registry import full_image_name

IMAGE_NAME = re.compile(r"[][A-Za-z0-9_./:@-]+")


def image_of(service: ComposeValue) -> str:
    """Return a service's full image name, or an empty string. An unset tag becomes `latest`."""
    name = blank_unset(service.text_at("image")).rstrip(":")
    return full_image_name(name) if name else ""


def short_image(service: ComposeValue) -> str:
    """Return the last path component of a service's image, without its tag."""
    return image_of(service).partition("@")[0].rpartition("/")[2].partition(":")[0]


def is_store(service: ComposeValue) -> bool:
    """Return whether a service's image is a data store, which only other services use."""
    return short_image(service) in WORD_LISTS["stores"]


def container_names(services: Iterable[str]) -> dict[str, str]:
    """Map each service to a unique container name that is valid in a module."""
    found: dict[str, str] = {}
    taken: set[str] = set()
    for service in services:
        found[service] = first_free_name(to_module_name(service), taken)
        taken.add(found[service])
    return found
