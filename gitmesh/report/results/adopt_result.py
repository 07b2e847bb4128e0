"""Renders the result of `node adopt`, given in the format of `schemas/edited.json`, as text."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from gitmesh.core.model.mesh import Json
from gitmesh.text.safe import safe


def adopt_lines(result: Mapping[str, Json]) -> Iterator[str]:
    """Yield lines that list the drafted modules, the adoptions and the containers not adopted."""
    for each in result["drafted"]:
        yield safe(f"drafted module `{each['module']}` from {', '.join(each['containers'])}")
        yield from _detail_lines("note: ", each["notes"])
        yield from _detail_lines("first: ", each["first"])
        yield from _detail_lines("left out: ", each["left_out"])
    for each in result["adoptions"]:
        id_, containers = each["assignment"], ", ".join(map(_container_label, each["containers"]))
        if each["against"]:
            yield f"not adopted as {id_}: {containers}"
            yield from _detail_lines("", each["against"])
            continue
        yield f"{id_} takes over {containers}"
        yield from _detail_lines("", [f"{key} stays {value}" for key, value in each["stays"].items()])
        yield from _detail_lines("first: ", each["first"])
        yield from _detail_lines("note: ", each["notes"])
        if each["changes"] is None:
            yield (
                "  cannot show the changes until the mesh resolves: run `gitmesh check`, then repeat this "
                "command"
            )
        else:
            yield from _detail_lines("changes: ", each["changes"]) or ["  nothing changes"]
    for each in result["left_alone"]:
        yield f"not adopted: {_container_label(each)}: {each['why']}"
        yield from _detail_lines(
            "", [f"{way['text']}: {way.get('options') or way['command']}" for way in each["ways"]]
        )


def _container_label(container: Json) -> str:
    return f"{container['name']} ({container['engine']})"


def _detail_lines(label: str, lines: Sequence[str]) -> list[str]:
    return [safe(f"  {label}{each}") for each in lines]
