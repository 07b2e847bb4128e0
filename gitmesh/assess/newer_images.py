"""Match the weekly image check with the deployed images, and describe the result. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.image_check import ImageFinding, ImageVerdict
from gitmesh.text.safe import safe
from gitmesh.text.wording import join_with_and


def with_findings(
    services: Mapping[str, ServiceFacts], findings: Iterable[ImageFinding]
) -> dict[str, ServiceFacts]:
    """Add the findings about images that are still deployed."""
    by_image = {(each.module, each.digest): each for each in findings}
    matched = {}
    for id_, facts in services.items():
        newer = {}
        for container, image in facts.images.items():
            if finding := by_image.get((module_of(id_), image.partition("@")[2])):
                newer[container] = finding
        matched[id_] = replace(facts, newer=newer)
    return matched


def image_notes(status: MeshStatus) -> Iterator[str]:
    """Yield the notes on superseded images, and one for each result of the weekly check but `current`."""
    findings: list[ImageFinding] = []
    superseded: list[str] = []
    for node in status.nodes:
        for id_ in sorted(node.assignments.keys() & status.services.keys()):
            findings += status.services[id_].newer.values()
            superseded += status.services[id_].superseded
    yield from map(safe, dict.fromkeys(superseded))
    if outdated := sorted({each.module for each in findings if each.update}):
        yield f"newer images are available for {join_with_and(outdated)}: gitmesh image update"
    if held := sorted({each.module for each in findings if _is_held_back(each)}):
        yield f"major or unsupported updates exist for {join_with_and(held)}: gitmesh image outdated"
    unordered = (each for each in findings if each.verdict is ImageVerdict.UNKNOWN and not each.problem)
    if unknown := sorted({each.module for each in unordered}):
        yield f"the image tags of {join_with_and(unknown)} cannot be compared: gitmesh image outdated"
    if problems := {each.module: each.problem for each in findings if each.problem}:
        modules = sorted(problems)
        yield f"could not check {join_with_and(modules)} for newer images: {safe(problems[modules[0]])}"


def _is_held_back(finding: ImageFinding) -> bool:
    # Reports in older formats do not tell whether a series is maintained.
    return bool(finding.newest if finding.verdict else finding.major)
