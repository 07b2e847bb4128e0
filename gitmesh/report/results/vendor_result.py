"""Renders a catalogue update as text, Markdown or JSON (`schemas/vendored.json`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.model.vendored import catalogue_of
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.report.plans import plan, plan_markdown
from gitmesh.report.refusals import json, markdown
from gitmesh.text.safe import safe


class VendorResult(Struct, frozen=True):
    """A catalogue's update from commit `was` (None if new) to `commit`. `diff` omits `left` lines."""

    name: str
    remote: str
    was: str | None
    commit: str | None
    """None for the definitions that are bundled with gitmesh."""
    sha256: str
    changes: Sequence[tuple[str, str]]
    """The path and action of each changed file in the mesh repository."""
    diff: Sequence[str]
    left: int
    planned: MeshPlan | None = None
    """The plan of this update alone, or None if the mesh is refused before or after it."""
    record: str = ""
    conflicts: Sequence[str] = ()
    """The files in which local edits conflict with the update."""
    notes: Sequence[str] = ()
    """Warnings about the superseded images that services run after the update."""
    tag: str | None = None
    versions: str = ""
    """The old and new tags, or the commits where there is no tag."""


def heading(update: VendorResult) -> str:
    """Return a line with the catalogue's name, old and new commits, and remote."""
    if update.commit is None:
        conflicts = f"; your edits conflict in {', '.join(update.conflicts)}" if update.conflicts else ""
        return f"merged with the definitions of {update.remote}{conflicts}"
    was = f"{update.was[:12]} -> " if update.was and update.was != update.commit else ""
    commits = f"{was}{update.commit[:12]}"
    versions = f"{update.versions} ({commits})" if update.tag else commits
    return f"catalogue {update.name}: {versions} of {update.remote}"


def as_text(update: VendorResult, *, verbose: bool) -> str:
    """Render the diff, the heading and the plan."""
    planned = "" if update.planned is None else f"\n{plan.as_text(update.planned, '', verbose=verbose)}"
    # A vendored catalogue's diff does not cover the mesh's own files.
    own = [
        f"  {action} {path}" for path, action in update.changes if update.commit and not catalogue_of(path)
    ]
    lines = [*update.diff, *_omitted_lines_note(update), heading(update), *own]
    return "\n".join(map(safe, lines)) + "\n" + planned


def as_summary(update: VendorResult) -> str:
    """Render the heading, the changed files and a short plan."""
    lines = [safe(heading(update)), *(safe(f"  {action} {path}") for path, action in update.changes)]
    if update.planned is not None:
        lines.append(plan.as_review(update.planned))
    return "\n".join([*lines, "for the diff and the full plan, pass --verbose", ""])


def as_markdown(update: VendorResult, refusals: Sequence[Refusal], files: Mapping[str, bytes]) -> str:
    """Render a pull request description. `files` is the updated content to which `refusals` refer."""
    body = "\n".join(map(safe, update.diff))
    fence = markdown.fence_for(body)
    lines = [
        f"**gitmesh:** {markdown.code(heading(update))}",
        "",
        *(f"- {action} {markdown.code(path)}" for path, action in update.changes),
        *(f"- {markdown.code(note)}" for note in update.notes),
        "",
        f"{fence}diff\n{body}\n{fence}",
        *_omitted_lines_note(update),
        "",
    ]
    planned = "" if update.planned is None else f"\n{plan_markdown.as_markdown(update.planned, '')}"
    return "\n".join(lines) + planned + markdown.render(refusals, files)


def _omitted_lines_note(update: VendorResult) -> list[str]:
    return [f"{update.left} more lines; run `git diff` to see them"] if update.left else []


def as_json(update: VendorResult, refusals: Sequence[Refusal], files: Mapping[str, bytes]) -> str:
    """Return the update as one line of JSON, in version 1 of the schema."""
    result: dict[str, Json] = {
        "v": 1,
        "result": "refused" if refusals or update.conflicts else "resolved",
        "catalogue": update.name,
        "from": update.remote,
        "tag": update.tag,
        "was": update.was,
        "commit": update.commit,
        "sha256": update.sha256,
        "changes": [{"file": path, "action": action} for path, action in update.changes],
        "diff": list(update.diff),
        "conflicts": list(update.conflicts),
        "notes": list(update.notes),
        "left": update.left,
        "plan": None if update.planned is None else plan.as_json(update.planned, None, None, update.record),
        "refusals": json.refused_result(refusals, files)["refusals"],
    }
    return json.dump(result) + "\n"
