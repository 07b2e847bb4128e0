"""A Hatch hook that records the source commit in wheels and source archives."""

from __future__ import annotations

import runpy
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class CommitHook(BuildHookInterface):  # type: ignore[type-arg]  # its parameters differ between releases
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._scratch = TemporaryDirectory()
        if version == "editable":
            return  # an editable installation asks git
        build_info = runpy.run_path(f"{self.root}/gitmesh/build_info.py")
        recorded = Path(self._scratch.name, "COMMIT")
        recorded.write_text(build_info["read_commit"]())
        build_data["force_include"][str(recorded)] = build_info["COMMIT_FILE"]

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._scratch.cleanup()
