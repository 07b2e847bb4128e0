"""Shell scripts that run locally or over SSH. Operators see them on request, and if they fail."""

from __future__ import annotations

import shlex
import subprocess
import sys
from collections.abc import Callable, Iterable
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.log import ticking
from gitmesh.app.remote.access import HERE, Route
from gitmesh.app.remote.ssh import SshError, run_as_root

_EXPORT_PATH = "export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_ERROR_TAIL_LINES = 25


class ShellStep(Struct, frozen=True):
    """A shell script that is safe to run again.

    If `place` is a route or an SSH destination, the script runs there as root. If it is a path, the script
    runs in that folder as the current user. `stdin` is called at run time to produce the input. `purpose` is
    a heading for this step and for following steps that have none.
    """

    place: Route | str | Path
    script: str
    stdin: Callable[[], bytes] = bytes
    purpose: str = ""

    @property
    def route(self) -> Route:
        if isinstance(self.place, Path):
            return Route(HERE)
        return Route(self.place) if isinstance(self.place, str) else self.place

    def transcript(self) -> list[str]:
        """Return the script's lines, each with a shell prompt that shows where it runs."""
        prompt = f"{self.place.name}$" if isinstance(self.place, Path) else f"{self.route.host}#"
        return [f"{prompt.removeprefix(HERE)} {line}" for line in self.script.splitlines()]

    def run(self) -> str:
        """Run the script and return its output. Raises `SshError`, or `CommandError` with the last lines."""
        route, words = self.route, ["sh", "-ec", f"{self._prelude()}\n{self.script}"]
        if route.host == HERE:
            done = subprocess.run(words, input=self.stdin(), capture_output=True, check=False)
        else:
            done = run_as_root(route, words, self.stdin())
        if done.returncode:
            tail = (done.stdout + done.stderr).decode(errors="replace").splitlines()[-_ERROR_TAIL_LINES:]
            where = "this machine" if route.host == HERE else route.host
            raise CommandError(
                "\n  ".join([f"the command failed on {where} (exit {done.returncode}):", *tail])
            )
        return done.stdout.decode(errors="replace")

    def _prelude(self) -> str:
        if isinstance(self.place, Path):
            this = shlex.join([sys.executable, "-P", "-m", "gitmesh"])
            return f'gitmesh() {{ {this} "$@"; }}\ncd {shlex.quote(str(self.place.absolute()))}'
        prelude = f"{_EXPORT_PATH}; umask 022; cd /"
        # Scripts trust the SSH keys of SUDO_USER like root's, but a local sudo may have needed a password.
        return f"{prelude}; unset SUDO_USER" if self.route.host == HERE else prelude


StepCallback = Callable[[ShellStep], None]
"""A function that receives each step just before it runs."""


def run_step(step: ShellStep, on_step: StepCallback) -> str:
    """Announce the step, run it and return its output. If its script fails, the error includes the script."""
    on_step(step)
    try:
        with ticking():
            return step.run()
    except CommandError as error:
        if isinstance(error, SshError) or not step.script:
            raise
        script = "\n  ".join(["the failed step's commands:", *step.transcript()])
        raise CommandError(f"{error.message}\n{script}", error.command) from None


def run_steps(steps: Iterable[ShellStep], on_step: StepCallback) -> None:
    """Run the steps in order. Raise `CommandError` at the first failure."""
    for step in steps:
        run_step(step, on_step)
