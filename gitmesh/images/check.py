"""Find newer images with few queries, because a node's downloads share the registry's rate limit."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import cache, partial

from msgspec.structs import replace

from gitmesh.core.model.declaration import registry_of
from gitmesh.core.model.image_check import ImageFinding
from gitmesh.core.model.mesh import Registry
from gitmesh.images import registry, tags
from gitmesh.images.update import ImageLine, newer_tags

_MAX_PROBLEM_LENGTH = 300


def find_newer_images(
    lines: Iterable[ImageLine], registries: Mapping[str, Registry], earlier: Iterable[ImageFinding]
) -> Iterator[ImageFinding]:
    """Yield a finding for each image that is outdated or cannot be checked. Failures keep `earlier` tags."""
    list_tags = cache(partial(registry.tags, registries=registries))
    digest_of = cache(partial(registry.current_digest, registries=registries))
    previous = {(each.module, each.digest): each for each in earlier}
    rate_limits: dict[str, registry.RateLimitError] = {}
    for line in lines:
        if line.digest is None:
            continue
        host, finding = registry_of(line.repository), ImageFinding(line.module, line.digest)
        try:
            if host in rate_limits:
                raise rate_limits[host]
            routine, latest = newer_tags(line, list_tags(line.repository) if tags.parse(line.tag) else [])
            if routine != line.tag or digest_of(f"{line.repository}:{line.tag}") != line.digest:
                finding = replace(finding, update=routine)
            if latest != routine:
                finding = replace(finding, major=latest)
        except registry.RegistryError as error:
            if isinstance(error, registry.RateLimitError):
                rate_limits[host] = error
            finding = previous.get((line.module, line.digest), finding)
            finding = replace(finding, problem=str(error)[:_MAX_PROBLEM_LENGTH])
        if finding.update or finding.major or finding.problem:
            yield finding
