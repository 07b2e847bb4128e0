"""Reduce a service's neighbours to a readable number of boxes. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from msgspec import Struct

from gitmesh.assess.services import Service
from gitmesh.assess.states import DOWN, HEALTHY
from gitmesh.assess.status import FAILED, ROLLED_BACK
from gitmesh.text.wording import pluralize

MAX_BOXES = 7
BROKEN_STATES = (FAILED, DOWN, ROLLED_BACK)


class DiagramBox(Struct, frozen=True):
    """One service, or a labelled group of services that `search` finds in a table."""

    label: str
    services: Sequence[Service]
    search: str = ""

    @property
    def states(self) -> list[tuple[str, int]]:
        return Counter(each.state for each in self.services).most_common()


def unhealthy_first(services: Iterable[Service]) -> list[Service]:
    return sorted(
        services,
        key=lambda each: (each.state not in BROKEN_STATES, each.state == HEALTHY, each.module, each.node),
    )


def diagram_boxes(services: Sequence[Service]) -> list[DiagramBox]:
    """Return a box per service or, if there are too many, per module. The last box takes any overflow."""
    groups: dict[str, list[Service]] = {}
    for each in unhealthy_first(services):
        groups.setdefault(each.id if len(services) <= MAX_BOXES else each.module, []).append(each)
    boxes = [
        DiagramBox(f"{name} on {len(group)} nodes" if len(group) > 1 else group[0].id, group, f"{name}@")
        for name, group in groups.items()
    ]
    if len(boxes) > MAX_BOXES:
        rest = [each for box in boxes[MAX_BOXES - 1 :] for each in box.services]
        boxes[MAX_BOXES - 1 :] = [DiagramBox(pluralize(len(rest), "more service"), rest)]
    return boxes
