"""Lines of shell that run here or on a machine, and are shown as they run, so that one learns them."""

from __future__ import annotations

import shlex
import subprocess
import sys
from collections.abc import Callable, Iterable
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.ssh_forward import HERE, needs_ssh

_BY_KEY = ("-o", "PasswordAuthentication=no", "-o", "KbdInteractiveAuthentication=no")
"""git and the next commands sign in without anybody to ask for a password."""
_ROOTS_PATH = "export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_LAST_LINES = 15


class ShellStep(Struct, frozen=True):
    """A `script` for root on the machine that ssh reaches as `place`, or for this user in the folder `place`.
    `given` makes its standard input, once it runs. `purpose` says in words what it and the next ones
    without one are for. Each can be run again."""

    place: str | Path
    script: str
    given: Callable[[], bytes] = bytes
    purpose: str = ""

    def run(self) -> str:
        """What it prints. Raises CommandError, with the last that it said."""
        with needs_ssh():
            done = subprocess.run(self._command(), input=self.given(), capture_output=True, check=False)
        if done.returncode:
            tail = (done.stdout + done.stderr).decode(errors="replace").splitlines()[-_LAST_LINES:]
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
        words = ["sh", "-ec", f"{_ROOTS_PATH}; umask 022; cd /\n{self.script}"]
        if self.place == HERE:
            return words
        return ["ssh", *_BY_KEY, "-o", "ConnectTimeout=20", "--", self.place, shlex.join(words)]


StepCallback = Callable[[ShellStep], None]
"""A function that receives each step just before it runs."""


def run_steps(steps: Iterable[ShellStep], on_step: StepCallback) -> None:
    """Show and run each, until one fails. Raises CommandError."""
    for step in steps:
        on_step(step)
        step.run()
