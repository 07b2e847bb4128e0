"""Where the folders lie that gitmesh ships beside its code."""

from __future__ import annotations

from pathlib import Path

_PACKAGE = Path(__file__).resolve().parent
ASSETS = ("schemas", "mesh-repo-template", "hooks")


def asset(name: str) -> Path:
    """The folder `schemas`, `mesh-repo-template` or `hooks`: inside an installed package, or at the top
    of a checkout. Raises `ValueError` for another name, `FileNotFoundError` for a broken installation."""
    if name not in ASSETS:
        raise ValueError(f"unknown asset {name!r}; expected one of {', '.join(ASSETS)}")
    for base in (_PACKAGE / "_assets", _PACKAGE.parent):
        if (base / name).is_dir():
            return base / name
    raise FileNotFoundError(f"the {name} directory is missing from this gitmesh installation")
