"""Find the logins that an application has saved in its own files, as Nextcloud does in config.php."""

from __future__ import annotations

from pathlib import Path

from gitmesh.host.backup.points import walk
from gitmesh.host.fill.open_bundle import OpenedBundle

_MAX_SETTINGS_BYTES = 256 << 10
"""Larger files are content, which would take as long to search as to copy."""


def find_saved_logins(folder: Path, bundle: OpenedBundle, assignment: str) -> list[str]:
    """Return the IDs of the assignment's current passwords at providers that files in `folder` contain."""
    passwords = {
        id_: bundle.values.secrets[id_].value.reveal()
        for id_, spec in bundle.declaration.secrets.items()
        if spec.assignment == assignment and spec.by and id_ in bundle.values.secrets
    }
    found: set[str] = set()
    for entry in walk([folder]) if passwords else ():
        if entry.is_file(follow_symlinks=False) and entry.stat().st_size <= _MAX_SETTINGS_BYTES:
            content = Path(entry).read_bytes()
            found.update(id_ for id_, password in passwords.items() if password in content)
    return sorted(found)
