"""Describe a change in a commit subject."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from gitmesh.core.model.image_overrides import effective_pins
from gitmesh.core.model.mesh import Assignment, Mesh

_NAMED_ITEMS = 3


def describe_new_images(before: Mesh, after: Mesh) -> str:
    """Return the services whose images differ and their new tags, such as `shop 1.4.2`, or ""."""
    releases = []
    for id_, assignment in sorted(after.assignments.items()):
        if id_ not in before.assignments or assignment.disposable:
            continue
        old, new = _pins(before, before.assignments[id_]), _pins(after, assignment)
        tags = [pin.partition("@")[0] for name, pin in new.items() if pin != old.get(name)]
        if tags:
            releases.append(f"{assignment.module} {tags[0]}")
    return abbreviate(list(dict.fromkeys(releases)))


def describe_files(paths: Iterable[str]) -> str:
    """Return the services and modules that the files define, and the paths of other files."""
    names = []
    for path in sorted(paths):
        match path.removesuffix(".yaml").split("/"):
            case ["assignments", node, service]:
                names.append(f"{service}@{node}")
            case ["modules", module, *_]:
                names.append(f"the module {module}")
            case _:
                names.append(path)
    return abbreviate(list(dict.fromkeys(names)))


def abbreviate(items: Sequence[str]) -> str:
    """Join as many items as suit a subject, and count the others."""
    others = len(items) - _NAMED_ITEMS
    return ", ".join(items[:_NAMED_ITEMS]) + (f" and {others} more" if others > 0 else "")


def _pins(mesh: Mesh, assignment: Assignment) -> dict[str, str]:
    module = mesh.modules.get(assignment.module)
    return effective_pins(module, assignment.images) if module else {}
