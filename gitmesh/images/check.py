"""Find newer images with few queries, because a node's downloads share the registry's rate limit."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import cache, partial

from msgspec.structs import replace

from gitmesh.core.model.declaration import registry_of
from gitmesh.core.model.image_check import ImageFinding, ImageVerdict
from gitmesh.core.model.mesh import Registry
from gitmesh.images import registry
from gitmesh.images.update import ImageLine, TagLister, judge_tag, newer_tags

_MAX_PROBLEM_LENGTH = 300


def find_newer_images(
    lines: Iterable[ImageLine], registries: Mapping[str, Registry], earlier: Iterable[ImageFinding]
) -> Iterator[ImageFinding]:
    """Yield a finding for each image that is not current or has a major update. Failures keep `earlier`."""
    lines = list(lines)
    lister = TagLister(lines)
    digest_of = cache(partial(registry.current_digest, registries=registries))
    previous = {(each.module, each.digest): each for each in earlier}
    rate_limits: dict[str, registry.RateLimitError] = {}
    for line in lines:
        if line.digest is None:
            continue
        host = registry_of(line.repository)
        try:
            if host in rate_limits:
                raise rate_limits[host]
            known = lister.tags_for(line, registries)
            routine, latest = newer_tags(line, known)
            standing = judge_tag(line, routine, known)
            finding = ImageFinding(line.module, line.digest, verdict=standing.verdict, newest=standing.newest)
            if routine != line.tag or digest_of(f"{line.repository}:{line.tag}") != line.digest:
                finding = replace(finding, update=routine, verdict=ImageVerdict.OUTDATED)
            if latest != routine:
                finding = replace(finding, major=latest)
        except registry.RegistryError as error:
            if isinstance(error, registry.RateLimitError):
                rate_limits[host] = error
            finding = previous.get((line.module, line.digest), ImageFinding(line.module, line.digest))
            if finding.verdict in (None, ImageVerdict.CURRENT):
                finding = replace(finding, verdict=ImageVerdict.UNKNOWN)
            finding = replace(finding, problem=str(error)[:_MAX_PROBLEM_LENGTH])
        if finding.verdict is not ImageVerdict.CURRENT or finding.major:
            yield finding
