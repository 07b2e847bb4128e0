"""Exit after Ctrl-C or a closed pipe. An idle pull uses this module, so it must not import Click."""

import os
import sys
from typing import NoReturn

EXIT_INTERRUPTED = 130


def exit_interrupted() -> NoReturn:
    from gitmesh.app.log import interruption_effect  # imported late to keep an idle pull fast
    from gitmesh.text.safe import safe

    effect = safe(interruption_effect())
    print(f"interrupted: {effect}" if effect else "interrupted", file=sys.stderr)
    sys.exit(EXIT_INTERRUPTED)


def exit_broken_pipe() -> NoReturn:
    """Exit with standard output redirected, because Python would flush into the broken pipe again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    sys.exit(1)
