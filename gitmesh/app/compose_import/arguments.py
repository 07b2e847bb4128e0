"""The arguments of an import, from which its messages build complete commands."""

from __future__ import annotations

import shlex
from pathlib import Path

from msgspec import Struct


class ImportArguments(Struct, frozen=True, kw_only=True):
    """The Compose files to import, and the options that decide the module's contents."""

    files: tuple[Path, ...]
    name: str | None = None
    node: str | None = None
    profiles: tuple[str, ...] = ()
    plain: tuple[str, ...] = ()
    """The variables that the user confirms to be ordinary settings."""

    @property
    def command(self) -> str:
        """Return the shell command for this import."""
        options = [("--name", self.name), ("--node", self.node)]
        options += [("--profile", each) for each in self.profiles]
        options += [("--plain", each) for each in self.plain]
        given = [word for option, value in options if value is not None for word in (option, value)]
        return shlex.join(("gitmesh", "import", "compose", *map(str, self.files), *given))
