"""The diagram stays small without losing a service or hiding a failure."""

import pytest

from gitmesh.assess.services import Service
from gitmesh.report.web.diagram import MAX_BOXES, diagram_boxes


def service(module: str, node: str, state: str = "healthy") -> Service:
    return Service(f"{module}@{node}", module, node, state, (), {}, "", None)


@pytest.mark.parametrize(("modules", "nodes", "count"), [(2, 2, 5), (2, 300, 3), (300, 2, MAX_BOXES)])
def test_services_are_grouped_with_failures_first(modules: int, nodes: int, count: int) -> None:
    services = [service(f"app{module}", f"n{node}") for module in range(modules) for node in range(nodes)]
    services.append(service("wiki", "n0", "failed"))
    boxes = diagram_boxes(services)
    assert (len(boxes), boxes[0].label) == (count, "wiki@n0")
    assert sum(number for box in boxes for _, number in box.states) == len(services)
