"""Where the command `gitmesh` begins.

A node pulls each minute, and mostly nothing is new. To load what reads a command line takes longer than to
find that out, so a plain pull begins with a glance, and the rest is loaded where that leaves something to do.
"""

from __future__ import annotations

import atexit
import gc
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

from gitmesh.cli.exits import exit_broken_pipe, exit_interrupted


def main() -> NoReturn:
    """Run one command and exit."""
    # Python looks for cycles to free while it imports, and through all that was read once more as it ends.
    gc.disable()
    atexit.register(gc.freeze)
    asked = plain_pull(sys.argv[1:])
    if asked is not None:
        try:
            _glance(*asked)
        except KeyboardInterrupt:
            exit_interrupted()
        except BrokenPipeError:
            exit_broken_pipe()
    from gitmesh.cli.main import main as run

    run()


def plain_pull(arguments: Sequence[str]) -> tuple[Path, str] | None:
    """The root and the format of a `gitmesh pull` that nothing else was said to; None for anything else."""
    if arguments[:1] != ["pull"]:
        return None
    from gitmesh.cli.output.pull_output import FORMS

    options = dict(zip(arguments[1::2], arguments[2::2], strict=False))
    form = options.get("--format", FORMS[0])
    if 2 * len(options) != len(arguments) - 1 or options.keys() - {"--root", "--format"} or form not in FORMS:
        return None
    return Path(options.get("--root", "/")), form


def _glance(root: Path, form: str) -> None:
    """End here where nothing is new."""
    from gitmesh.cli.output.pull_output import print_pull
    from gitmesh.host.pull.glance import glance

    now = int(time.time())
    result = glance(root, now)
    if result is not None:
        code = print_pull(root, result, form, now)
        sys.stdout.flush()
        sys.exit(code)
