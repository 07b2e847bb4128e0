"""Renders a catalogue update as text, Markdown or JSON (`schemas/vendored.json`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.report import json, markdown, plan
from gitmesh.report.safe import safe


class VendorResult(Struct, frozen=True):
    """A catalogue's update from commit `was` (None if new) to `commit`. `diff` omits `left` lines."""

    name: str
    remote: str
    was: str | None
    commit: str
    sha256: str
    changes: Sequence[tuple[str, str]]
    """The path and action of each changed file in the mesh repository."""
    diff: Sequence[str]
    left: int
    planned: MeshPlan | None = None
    """The plan of this update alone, or None if the mesh is refused before or after it."""
    record: str = ""


def heading(moved: VendorResult) -> str:
    """Return a line with the catalogue's name, old and new commits, and remote."""
    was = f"{moved.was[:12]} -> " if moved.was else ""
    return f"catalogue {moved.name}: {was}{moved.commit[:12]} of {moved.remote}"


def as_text(moved: VendorResult) -> str:
    """Render the diff, the heading and the plan."""
    planned = "" if moved.planned is None else f"\n{plan.as_text(moved.planned, moved.record)}"
    return "\n".join((*map(safe, moved.diff), *_left(moved), safe(heading(moved)))) + "\n" + planned


def as_markdown(moved: VendorResult, refusals: Sequence[Refusal], files: Mapping[str, bytes]) -> str:
    """Render a pull request description. `files` is the updated content to which `refusals` refer."""
    body = "\n".join(map(safe, moved.diff))
    fence = markdown.fence_for(body)
    lines = [
        f"**gitmesh:** {markdown.code(heading(moved))}",
        "",
        *(f"- {action} {markdown.code(path)}" for path, action in moved.changes),
        "",
        f"{fence}diff\n{body}\n{fence}",
        *_left(moved),
        "",
    ]
    planned = "" if moved.planned is None else f"\n{plan.as_markdown(moved.planned, moved.record)}"
    return "\n".join(lines) + planned + markdown.render(refusals, files)


def _left(moved: VendorResult) -> list[str]:
    return [f"{moved.left} more lines; run `git diff` to see them"] if moved.left else []


def as_json(moved: VendorResult, refusals: Sequence[Refusal], files: Mapping[str, bytes]) -> str:
    """Return the update as one line of JSON, in version 1 of the schema."""
    result: dict[str, Json] = {
        "v": 1,
        "result": "refused" if refusals else "resolved",
        "catalogue": moved.name,
        "from": moved.remote,
        "was": moved.was,
        "commit": moved.commit,
        "sha256": moved.sha256,
        "changes": [{"file": path, "action": action} for path, action in moved.changes],
        "diff": list(moved.diff),
        "left": moved.left,
        "plan": None if moved.planned is None else plan.as_json(moved.planned, None, None, moved.record),
        "refusals": json.refused(refusals, files)["refusals"],
    }
    return json.dump(result) + "\n"
