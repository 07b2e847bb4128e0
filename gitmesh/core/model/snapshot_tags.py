"""The IDs and tags of restic's snapshots."""

from __future__ import annotations

from collections.abc import Iterable


def short_id(snapshot: str) -> str:
    """Return an ID as restic and gitmesh show it. It may be ambiguous, so never pass it to restic."""
    return snapshot[:8]


def tag_values(tags: Iterable[str], name: str) -> list[str]:
    """Return the values of the tags `name=VALUE`, in order."""
    return [each.partition("=")[2] for each in tags if each.startswith(f"{name}=")]
