"""What became of a vendored catalogue: for a person, a pull request, a program (`schemas/vendored.json`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.report import json, markdown, plan
from gitmesh.report.safe import safe


class VendorResult(Struct, frozen=True):
    """A catalogue's move from the commit `was` (None: it is new) to `commit`; `diff` lacks `left` lines."""

    name: str
    remote: str
    was: str | None
    commit: str
    sha256: str
    changes: Sequence[tuple[str, str]]
    """Each path of the mesh repo that differs, and what becomes of it."""
    diff: Sequence[str]
    left: int
    planned: MeshPlan | None = None
    """What this move alone does to the nodes; None where the mesh is refused before or after it."""
    record: str = ""


def heading(moved: VendorResult) -> str:
    """From where to where, in one line."""
    was = f"{moved.was[:12]} -> " if moved.was else ""
    return f"catalogue {moved.name}: {was}{moved.commit[:12]} of {moved.remote}"


def as_text(moved: VendorResult) -> str:
    """The diff, from where to where, and the plan."""
    planned = "" if moved.planned is None else f"\n{plan.as_text(moved.planned, moved.record)}"
    return "\n".join((*map(safe, moved.diff), *_left(moved), safe(heading(moved)))) + "\n" + planned


def as_markdown(moved: VendorResult, refusals: Sequence[Refusal], files: Mapping[str, bytes]) -> str:
    """What a bot says in its pull request; `files` are those after the move, which `refusals` speak of."""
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
    """The same for programs, as one line: version 1."""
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
