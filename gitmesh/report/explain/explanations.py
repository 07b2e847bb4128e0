"""Renders how requirements were resolved, as text or JSON. Neither contains secrets."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.explanation import Explanation, FieldExplanation
from gitmesh.text.safe import safe

_WHY_UNUSED = {
    "not-listed": "the assignment does not list it under `uses`, `pins` or `place`",
    "opted-out": "the assignment lists it under `without`",
    "not-automatic": "`auto-use` does not cover this contract; list the requirement under `uses`",
    "no-provider": "the mesh has no provider; `auto-use` enables it when one is added",
    "cycle": "the assignment would depend on itself",
}


def as_text(rows: Sequence[Explanation], refusals: Iterable[Refusal], record: str) -> str:
    """Render one block per requirement, then the refusals and any note on the `record`."""
    blocks = ["\n".join(map(safe, _requirement_lines(each))) for each in rows]
    refused = [safe(f"refused[{each.code.value}]: {each.subject}: {each.message}") for each in refusals]
    notes = [safe(f"record: {record}")] if record else []
    return "\n\n".join([*blocks, *refused, *notes] or ["no requirements"]) + "\n"


def _requirement_lines(row: Explanation) -> Iterator[str]:
    yield f"{row.id}: {row.contract}"
    if row.why_unused:
        yield f"  not used: {_WHY_UNUSED[row.why_unused]}"
    elif row.by is None:
        yield "  not satisfied"
    else:
        yield f"  satisfied by {row.by} ({row.rule})"
    if row.automatic:
        yield "  enabled by `auto-use`; to opt out, list it under `without`"
    if row.recorded is not None:
        yield f"  recorded: {row.recorded}"
    for other, why in row.others.items():
        yield f"  not {other}: it {why}"
    for part in row.parts:
        yield f"  {part.name} = {_format_field_value(part)}"


def _format_field_value(part: FieldExplanation) -> str:
    if part.hole is not None:
        return f"<{part.hole}: filled in on the node once {part.waits_on} provides it>"
    return part.value if isinstance(part.value, str) else json.dumps(part.value)


def as_json(rows: Sequence[Explanation], refusals: Iterable[Refusal], record: str) -> dict[str, Json]:
    """Return the output of `gitmesh explain ASSIGNMENT` as version 1 of `schemas/explained.json`."""
    return {
        "v": 1,
        "requirements": [_requirement_json(each) for each in rows],
        "refusals": [
            {"code": each.code.value, "subject": each.subject, "message": each.message} for each in refusals
        ],
        "record": record,
    }


def _requirement_json(row: Explanation) -> dict[str, Json]:
    return {
        "id": row.id,
        "kind": row.kind,
        "contract": row.contract,
        "used": row.used,
        "automatic": row.automatic,
        "why_unused": row.why_unused,
        "by": row.by,
        "rule": row.rule,
        "recorded": row.recorded,
        "others": [{"assignment": each, "reason": why} for each, why in row.others.items()],
        "fields": [
            {"name": each.name, "value": each.value, "hole": each.hole, "waits_on": each.waits_on}
            for each in row.parts
        ],
    }
