"""Find the plaintext passwords that a change would add to git's history, where a warning comes too late."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from pathlib import Path

from gitmesh.app.checks.plaintext_passwords import ExposedValue, find_exposures
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import git_output
from gitmesh.core.model.refusal import Refusal, sort_refusals
from gitmesh.repo.git.run import query_git

_SPELLING = re.compile(r"""[\s'"\\]+""")
"""What YAML may write differently."""


def new_exposures(after: Checkout, paths: Collection[str], parents: Sequence[str]) -> list[ExposedValue]:
    """Return the exposures in the changed `paths` whose values the commits `parents` do not have yet."""
    found = [each for each in find_exposures(after.mesh) if each.file in paths]
    if not (found and parents):
        return found
    # A move or a rename takes a known password to another file.
    before = open_mesh(after.folder, parents[0])  # `like` would write the refused draft to the cache
    known = {one for each in find_exposures(before.mesh) for one in each.credentials}
    unknown = (each for each in found if not known.issuperset(each.credentials))
    return [each for each in unknown if not _was_committed(after.folder, each, parents)]


def staged_credential_refusals(folder: Path) -> tuple[Refusal, ...]:
    """Return a refusal for each clear credential that the next commit would introduce."""
    staged = open_mesh(folder, staged=True, quiet=True)
    heads = (git_output(folder, "rev-parse", "--verify", each) for each in ("HEAD", "MERGE_HEAD"))
    found = new_exposures(staged, staged.files.keys(), [each for each in heads if each])
    return sort_refusals([each.warning for each in found if each.is_clear])


def _was_committed(folder: Path, exposure: ExposedValue, parents: Sequence[str]) -> bool:
    """Return whether an earlier version of the file had the values, which a rollback or restore returns."""
    file = exposure.file
    pattern = f"assignments/*/{file.rpartition('/')[2]}" if file.startswith("assignments/") else file
    pieces = [piece for each in exposure.credentials for piece in _SPELLING.split(each.value) if piece]
    if exposure.warning.at.keys:  # a copied file has no key for its text
        pieces.append(str(exposure.warning.at.keys[-1]))
    wanted = [re.compile(rf"(?<![^\W_]){re.escape(each)}(?![^\W_])|-\w{re.escape(each)}") for each in pieces]
    listing = ("log", "--format=", "--raw", "--no-abbrev", "--no-renames", "--diff-filter=AM")
    for line in (git_output(folder, *listing, *parents, "--", pattern) or "").splitlines():
        if line.startswith(":"):
            earlier = query_git(folder, "cat-file", "blob", line.split()[3]).stdout.decode(errors="replace")
            if all(each.search(earlier) for each in wanted):
                return True
    return False
