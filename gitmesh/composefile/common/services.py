"""The image, container name and host names of a Compose service."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from gitmesh.composefile.common.requirement_names import first_free_name
from gitmesh.composefile.common.substrings import SubstringDict
from gitmesh.composefile.common.value import ComposeValue, blank_unset
from gitmesh.credentials.words import WORD_LISTS, to_module_name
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


def host_names(services: Mapping[str, ComposeValue], names: Mapping[str, str]) -> SubstringDict[str]:
    """Map every host name that services use for each other to the new container name."""
    found: SubstringDict[str] = SubstringDict()
    for service, value in services.items():
        more = [value.text_at("container_name"), value.text_at("hostname")]
        for network in value.under("networks").values():
            more += [each.text for each in network.items_at("aliases")]
        for host in filter(None, (service, *more)):
            found.setdefault(host, names[service])
    for value in services.values():
        for link in value.under("links"):
            other, _, alias = link.partition(":")
            if alias and other in names:
                found.setdefault(alias, names[other])
    return found


def container_names(services: Iterable[str]) -> dict[str, str]:
    """Map each service to a unique container name that is valid in a module."""
    found: dict[str, str] = {}
    taken: set[str] = set()
    for service in services:
        found[service] = first_free_name(to_module_name(service), taken)
        taken.add(found[service])
    return found
