"""Print a mesh's resolution as comparable bytes. Run as a module with `FOLDER [SEED]`.

A separate process is needed to vary the hash seed and locale.
"""

from __future__ import annotations

import random
import sys
from pathlib import Path

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import encode
from gitmesh.core.model.record import EMPTY, to_json
from gitmesh.core.model.refusal import sort_refusals
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load
from gitmesh.report.refusals.terminal import render
from gitmesh.trust.canonical import encode as canonical


def resolved_bytes(folder: Path, seed: str | None = None) -> bytes:
    """Return a mesh's declarations and record, or its refusals. `seed` shuffles the input files."""
    files = list(open_tree(folder).files.items())
    if seed is not None:
        random.Random(seed).shuffle(files)
    mesh, refused = load(dict(files))
    resolution = resolve(mesh, EMPTY)
    refusals = sort_refusals([*refused, *resolution.refusals])
    if refusals:
        return render(refusals, dict(files), colour=False).encode()
    declared = {node: encode(each) for node, each in build_declarations(resolution).items()}
    return canonical({"declared": declared, "record": to_json(resolution.record, mesh.id)})


if __name__ == "__main__":
    sys.stdout.buffer.write(resolved_bytes(Path(sys.argv[1]), *sys.argv[2:]))
