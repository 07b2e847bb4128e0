"""Check a deploy's files against the size limits of their readers."""

from __future__ import annotations

from collections.abc import Mapping

from gitmesh.core.model import size_limits
from gitmesh.core.model.network import NETWORK_PATH
from gitmesh.repo.git.lazy_files import entries_of

SHRINK_HINT = "gitmesh plan  # then revert the change, remove assignments or split the mesh"


def describe_oversized(files: Mapping[str, bytes]) -> str:
    """Describe the first limit that `files` exceed, or return an empty string if all fit."""
    entries = entries_of(files)
    sizes = [(path, len(entries[path]), _size_limit(path, NETWORK_PATH in files)) for path in sorted(files)]
    sizes.append(("the deploy", sum(map(len, entries.values())), size_limits.COMMIT))
    for name, size, limit in sizes:
        if size > limit:
            return f"{name} would have {size:,} bytes, but its readers accept at most {limit:,}"
    return ""


def _size_limit(path: str, is_split: bool) -> int:
    match path.split("/"):
        case ["approval.json" | "deploy.json"] | ["shards", _]:
            return min(size_limits.HEAD, size_limits.FILE)
        case ["nodes", _, "declaration.json"]:
            return min(size_limits.DECLARATION, size_limits.FILE)
        case ["nodes", _, _, _] | ["network.json"]:
            return min(size_limits.PART, size_limits.FILE)
        case ["record.json"] if is_split:  # `status` before 0.3.0 reads no file above FILE
            return size_limits.RECORD
        case _:
            return size_limits.FILE
