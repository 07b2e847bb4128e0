"""Detect the width and colour support of standard output."""

from __future__ import annotations

import shutil
import sys

from gitmesh.cli.output.terminal import supports_colour
from gitmesh.report.screen import PIPE, Screen


def stdout_screen() -> Screen:
    if not sys.stdout.isatty():
        return PIPE
    return Screen(shutil.get_terminal_size().columns, supports_colour(sys.stdout))
