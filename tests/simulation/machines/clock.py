"""One clock for gitmesh and git, which moves only when a step or a sleeping command advances it."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable

import pytest

START = 1_700_000_000
"""In the past, so that comparing it with a file's real time gives the same result on any date."""


class Clock:
    def __init__(self) -> None:
        self._seconds = 0.0
        self._is_installed = False
        self.on_advance: Callable[[float], None] = lambda _seconds: None

    @property
    def now(self) -> int:
        return int(self._seconds)

    def set(self, seconds: float) -> None:
        self._seconds = seconds
        os.environ["GIT_AUTHOR_DATE"] = os.environ["GIT_COMMITTER_DATE"] = f"{self.now} +0000"

    def advance(self, seconds: float) -> None:
        self.set(self._seconds + seconds)
        self.on_advance(seconds)

    def install(self, patch: pytest.MonkeyPatch) -> None:
        """Replace the functions of `time`, also in the modules that have imported them by name."""
        for variable in ("GIT_AUTHOR_DATE", "GIT_COMMITTER_DATE"):
            patch.setenv(variable, "")
        self.set(START)
        patch.setattr(self, "_is_installed", True)
        modules = [module for name, module in sys.modules.items() if name.startswith("gitmesh.")]
        for name, simulated in {"time": self._read, "monotonic": self._read, "sleep": self.advance}.items():
            real = getattr(time, name)
            replacement = self._only_for_gitmesh(real, simulated)
            for module in (time, *modules):
                if vars(module).get(name) is real:
                    patch.setattr(module, name, replacement)

    def _read(self) -> float:
        return self._seconds

    def _only_for_gitmesh(self, real, simulated):
        """Keep real time for libraries, which wait for real processes, and for later tests."""

        def call(*arguments):
            is_gitmesh = sys._getframe(1).f_globals.get("__name__", "").startswith("gitmesh.")
            return simulated(*arguments) if is_gitmesh and self._is_installed else real(*arguments)

        return call
