"""Renders the result of `node adopt`, given in the format of `schemas/edited.json`, as text."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from gitmesh.core.model.mesh import Json
from gitmesh.report.safe import safe


def adopt_lines(found: Mapping[str, Json]) -> Iterator[str]:
    """Yield lines that list the drafted modules, the adoptions and the containers not adopted."""
    for each in found["drafted"]:
        yield safe(f"drafted module `{each['module']}` from {', '.join(each['containers'])}")
        yield from _under("note: ", each["notes"])
        yield from _under("first: ", each["first"])
        yield from _under("left out: ", each["left_out"])
    for each in found["adoptions"]:
        id_, there = each["assignment"], ", ".join(map(_named, each["containers"]))
        if each["against"]:
            yield f"not adopted as {id_}: {there}"
            yield from _under("", each["against"])
            continue
        yield f"{id_} takes over {there}"
        yield from _under("", [f"{key} stays {value}" for key, value in each["stays"].items()])
        yield from _under("first: ", each["first"])
        yield from _under("note: ", each["notes"])
        if each["changes"] is None:
            yield (
                "  cannot show the changes until the mesh resolves: run `gitmesh check`, then repeat this "
                "command"
            )
        else:
            yield from _under("changes: ", each["changes"]) or ["  nothing changes"]
    for each in found["left_alone"]:
        yield f"not adopted: {_named(each)}: {each['why']}"
        yield from _under(
            "", [f"{way['text']}: {way.get('options') or way['command']}" for way in each["ways"]]
        )


def _named(container: Json) -> str:
    return f"{container['name']} ({container['engine']})"


def _under(label: str, lines: Sequence[str]) -> list[str]:
    return [safe(f"  {label}{each}") for each in lines]
