"""The golden cases as mesh files, for any test that needs a small mesh."""

from __future__ import annotations

import json
from pathlib import Path

from gitmesh.core.model.record import Record, from_json
from gitmesh.core.model.refusal import Refusal, sort_refusals
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load

HERE = Path(__file__).parent
REFUSED = sorted(each.name for each in (HERE / "refused").iterdir())
RESOLVED = sorted(each.name for each in (HERE / "resolved").iterdir())
NOT_MESH = {"expected.txt", "expected.json", "removed", "record.json"}


def mesh_files(case: Path) -> dict[str, bytes]:
    """Return the base mesh overlaid with the case's files."""
    files = _files(HERE / "base") | {
        name: blob for name, blob in _files(case).items() if name not in NOT_MESH
    }
    removed = case / "removed"
    for name in removed.read_text().split() if removed.exists() else []:
        del files[name]
    return files


def _files(folder: Path) -> dict[str, bytes]:
    return {
        str(each.relative_to(folder)): each.read_bytes()
        for each in sorted(folder.rglob("*"))
        if each.is_file()
    }


def record_of(case: Path) -> Record:
    """Return the case's record, or an empty record if it has none."""
    kept = case / "record.json"
    return from_json(json.loads(kept.read_text())) if kept.exists() else Record()


def refusals_of(case: Path) -> tuple[dict[str, bytes], tuple[Refusal, ...]]:
    """Return the case's files and refusals."""
    files = mesh_files(case)
    mesh, refusals = load(files)
    resolution = resolve(mesh, record_of(case))
    return files, sort_refusals([*refusals, *resolution.refusals])
