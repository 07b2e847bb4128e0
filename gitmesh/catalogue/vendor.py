"""Vendor external catalogues into `catalogue/<name>/`, pinned by commit and digest (G15).

Remote content is untrusted. It is fetched into a separate repository under the limits of
`repo.git.transport`. The mesh's path grammar then rejects links, submodules, invalid names and oversized
files.
"""

from __future__ import annotations

import difflib
import re
import tempfile
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Refusal
from gitmesh.repo.git.transport import RepoError, fetch, init_bare
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.catalogues import SEATS, digest, group_vendored_files
from gitmesh.repo.yaml.edit import put

VENDORED_PATHS = ("modules/", "contracts/", SEATS)
"""The only paths that are copied from a catalogue repository."""
MAX_DIFF_LINES = 400
MAX_LINE_LENGTH = 200
_BRANCHES = ("main", "master")
_COMMIT = re.compile(r"[0-9a-f]{40}(?:[0-9a-f]{24})?", re.ASCII)
_AT = re.compile(r"(?P<remote>.+)@(?P<commit>[A-Za-z0-9._-]+)", re.ASCII)


class Pin(Struct, frozen=True):
    """The remote, commit and content digest of a vendored catalogue."""

    remote: str
    commit: str
    sha256: str

    def json(self) -> dict[str, Json]:
        """Return the pin's entry for catalogue.yaml."""
        return {"from": self.remote, "commit": self.commit, "sha256": self.sha256}


class CatalogueCommit(Struct, frozen=True):
    """A fetched commit with its files by path and the refusals from reading them."""

    commit: str
    files: Mapping[str, bytes]
    refusals: tuple[Refusal, ...]


def split_remote(given: str) -> tuple[str, str | None]:
    """Split `REMOTE[@REVISION]` into (remote, revision or None). A revision has no `/` or `:`."""
    match = _AT.fullmatch(given)
    return (given, None) if match is None else (match["remote"], match["commit"])


def fetch_catalogue(remote: str, revision: str | None = None) -> CatalogueCommit:
    """Fetch a catalogue at a commit, tag or branch (default: main, then master).

    Raises `RepoError` if the fetch fails, or the revision is missing or has no definitions.
    """
    with tempfile.TemporaryDirectory(prefix="gitmesh-") as folder:
        repo = Path(folder) / "catalogue.git"
        init_bare(repo)
        refs = fetch(repo, remote, ["refs/heads/*:refs/heads/*", "refs/tags/*:refs/tags/*"])
        tree = open_tree(repo, _resolve_revision(remote, revision, refs))
    files = {path: blob for path, blob in tree.files.items() if path.startswith(VENDORED_PATHS)}
    refusals = tuple(each for each in tree.refusals if each.at.file.startswith(VENDORED_PATHS))
    if not files and not refusals:
        raise RepoError(f"{remote} has no modules/ or contracts/ directory at {tree.commit}")
    assert tree.commit is not None
    return CatalogueCommit(tree.commit, files, refusals)


def _resolve_revision(remote: str, revision: str | None, refs: Mapping[str, str]) -> str:
    """Return the object ID of a full commit ID, tag or branch (default: main, then master)."""
    if revision is not None and _COMMIT.fullmatch(revision):
        return revision
    branches = _BRANCHES if revision is None else (revision,)
    for ref in (f"refs/{kind}/{name}" for name in branches for kind in ("tags", "heads")):
        if ref in refs:
            return refs[ref]
    named = ", ".join(sorted(each.split("/", 2)[2] for each in refs)[:20]) or "none"
    wanted = "branch main or master" if revision is None else f"tag or branch {revision}"
    raise RepoError(f"{remote} has no {wanted}; available: {named}")


def vendored_files(files: Mapping[str, bytes], name: str) -> dict[str, bytes]:
    """Return the files of the vendored catalogue `name`, by path within the catalogue."""
    return group_vendored_files(files).get(name, {})


def changed_paths(before: Mapping[str, bytes], after: Mapping[str, bytes]) -> list[tuple[str, str]]:
    """Return (path, "added", "changed" or "removed") for each path that differs."""
    return [
        (path, "added" if path not in before else "removed" if path not in after else "changed")
        for path in sorted({*before, *after})
        if before.get(path) != after.get(path)
    ]


def diff(
    before: Mapping[str, bytes], after: Mapping[str, bytes], name: str = "", *, truncate: bool = True
) -> tuple[list[str], int]:
    """Return the lines of a unified diff and the number of omitted lines.

    Paths are relative to the catalogue `name`, or else to the mesh.
    """
    folder = name and f"catalogue/{name}/"
    lines = [
        line for path, _ in changed_paths(before, after) for line in _diff_file(before, after, folder, path)
    ]
    if not truncate:
        return lines, 0
    shown = [
        line if len(line) <= MAX_LINE_LENGTH else f"{line[:MAX_LINE_LENGTH]}…"
        for line in lines[:MAX_DIFF_LINES]
    ]
    return shown, max(len(lines) - MAX_DIFF_LINES, 0)


def _diff_file(before: Mapping[str, bytes], after: Mapping[str, bytes], folder: str, path: str) -> list[str]:
    try:
        one, other = (files.get(path, b"").decode().splitlines() for files in (before, after))
    except UnicodeDecodeError:
        return [f"binary file {folder}{path} differs"]
    old = f"a/{folder}{path}" if path in before else "/dev/null"
    new = f"b/{folder}{path}" if path in after else "/dev/null"
    return list(difflib.unified_diff(one, other, old, new, lineterm=""))


def with_pin(blob: bytes, name: str, pin: Pin) -> bytes:
    """Return the catalogue.yaml content `blob` with `name` pinned. Raises `UneditableError`."""
    for key, value in pin.json().items():
        blob = put(blob, [name, key], value)
    return blob


def pin_of(remote: str, catalogue_commit: CatalogueCommit) -> Pin:
    """Return the pin for a fetched commit."""
    return Pin(remote, catalogue_commit.commit, digest(catalogue_commit.files))
