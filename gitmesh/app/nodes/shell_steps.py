"""Shell scripts that run locally or over SSH. Commands display them so that operators learn the steps."""

from __future__ import annotations

import shlex
import subprocess
import sys
from collections.abc import Callable, Iterable
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.access import HERE, missing_ssh_errors

_KEY_ONLY_OPTIONS = ("-o", "PasswordAuthentication=no", "-o", "KbdInteractiveAuthentication=no")
"""SSH options that require a key, because git and later commands cannot prompt for a password."""
_EXPORT_PATH = "export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_ERROR_TAIL_LINES = 15


class ShellStep(Struct, frozen=True):
    """A shell script that is safe to run again.

    If `place` is an SSH destination, the script runs there as root. If it is a path, the script runs in that
    folder as the current user. `stdin` is called at run time to produce the input. `purpose` is a heading for
    this step and for following steps that have none.
    """

    place: str | Path
    script: str
    stdin: Callable[[], bytes] = bytes
    purpose: str = ""

    def run(self) -> str:
        """Run the script and return its output. On failure, raise `CommandError` with the last lines."""
        with missing_ssh_errors():
            done = subprocess.run(self._command(), input=self.stdin(), capture_output=True, check=False)
        if done.returncode:
            tail = (done.stdout + done.stderr).decode(errors="replace").splitlines()[-_ERROR_TAIL_LINES:]
            where = "this machine" if isinstance(self.place, Path) or self.place == HERE else self.place
            raise CommandError(
                "\n  ".join([f"the command failed on {where} (exit {done.returncode}):", *tail])
            )
        return done.stdout.decode(errors="replace")

    def _command(self) -> list[str]:
        if isinstance(self.place, Path):
            this = shlex.join([sys.executable, "-P", "-m", "gitmesh"])
            folder = shlex.quote(str(self.place.absolute()))
            return ["sh", "-ec", f'gitmesh() {{ {this} "$@"; }}\ncd {folder}\n{self.script}']
        words = ["sh", "-ec", f"{_EXPORT_PATH}; umask 022; cd /\n{self.script}"]
        if self.place == HERE:
            return words
        return ["ssh", *_KEY_ONLY_OPTIONS, "-o", "ConnectTimeout=20", "--", self.place, shlex.join(words)]


StepCallback = Callable[[ShellStep], None]
"""A function that receives each step just before it runs."""


def run_steps(steps: Iterable[ShellStep], on_step: StepCallback) -> None:
    """Run the steps in order. Raise `CommandError` at the first failure."""
    for step in steps:
        on_step(step)
        step.run()
