"""A lab mesh set up by docs/how-to/manual-setup.md. Its operator is root on `delphi`."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from itertools import chain, repeat
from pathlib import Path
from typing import Any

import pytest

from tests.lab.lab import Lab
from tests.real import PROJECT

FIRST_NODE = "delphi"
"""The operator's machine, which hosts git, the vault, the controller and the public proxy."""
REPO = "/srv/git/hellas.git"
PAUSES = (0.5, 0.5, 0.5, 1, 1, 1, 2, 2, 3)
"""The seconds between polls. The last value repeats."""

# reset-failed avoids systemd's limit of five starts in ten seconds. Slow pulls continue in the background.
_PULL = """\
systemctl --quiet is-active gitmesh.timer || exit 0
systemctl reset-failed gitmesh.service
timeout 15 systemctl start gitmesh.service
"""

_GUIDE = (PROJECT / "docs/how-to/manual-setup.md").read_text()
_OPERATOR = """\
set -e
ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
echo 'StrictHostKeyChecking accept-new' > ~/.ssh/config
git config --global user.name Ada
git config --global user.email ada@example.org
"""


class LabMesh:
    """Operator commands and status queries for a mesh in a lab."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self._first = lab[FIRST_NODE]

    # --- Prerequisites ---

    def prepare(self) -> None:
        """Give the operator an SSH key for the `git` account and for root on every machine."""
        for machine in self.lab.machines.values():
            machine.shell("install -d -m 0700 ~/.ssh && systemctl --quiet enable --now ssh")
        self._first.shell(_OPERATOR)
        account = next(each for each in code_blocks(_GUIDE) if each.startswith("useradd "))
        self._first.shell(f"set -e\n{account}")
        key = (self._first.home / ".ssh/id_ed25519.pub").read_text()
        for machine in self.lab.machines.values():
            machine.run("tee", "/root/.ssh/authorized_keys", given=key)
        line = next(
            each for each in code_blocks(_GUIDE) if each.startswith('restrict,command="exec git-shell')
        )
        line = line.replace("ssh-ed25519 AAAA… ada", key.strip())
        self._first.run(
            "runuser",
            "-u",
            "git",
            "--",
            "tee",
            "/srv/git/.ssh/authorized_keys",
            given=line,
        )

    # --- Operator commands ---

    def sh(self, script: str, check: bool = True, folder: str = "~/hellas") -> str:
        """Run a script in the operator's clone, and return its output."""
        command = ("bash", "-euo", "pipefail", "-c", f"cd {folder}\n{script}")
        return self._first.run(*command, check=check, within=300).said

    def deploy(self, message: str) -> None:
        """Commit, push and deploy all changes, then fetch the new record."""
        self.sh(f"git add -A && git commit --quiet -m '{message}' && git push --quiet && gitmesh deploy")
        self.sh("git fetch --quiet")

    def file(self, path: str) -> Path:
        """Return the host path of a file in the clone."""
        return self._first.home / "hellas" / path

    def edit(self, path: str, before: str, after: str) -> None:
        """Replace text in a file of the clone."""
        text = self.file(path).read_text()
        assert before in text, f"{path} does not say {before}"
        self.file(path).write_text(text.replace(before, after))

    def use_image(self, name: str, reference: str) -> None:
        """Replace the image `name` with `reference` in all modules."""
        use_image(self.file("modules"), name, reference)

    def image_of(self, module: str) -> str:
        """Return the reference of the module's first image."""
        return re.findall(r"image: (\S+)", self.file(f"modules/{module}/module.yaml").read_text())[0]

    def fit_caddy(self) -> None:
        """Make Caddy use local certificates, because the lab has no public authority."""
        self.edit("modules/caddy/module.yaml", "admin unix/", "local_certs\n          admin unix/")
        # Debian's Caddy is older than this option.
        self.edit("modules/caddy/module.yaml", "          metrics\n", "")

    # --- Status queries ---

    def stands(self, assignment: str) -> str:
        """Return the assignment's state in `gitmesh status`, or "gone"."""
        return str(self._said(assignment).get("state", "gone"))

    def why(self, assignment: str) -> str:
        """Return the reasons why the assignment is waiting or failed."""
        return "; ".join(self._said(assignment).get("why", ()))

    def rotation(self, secret: str) -> tuple[str, list[str]]:
        """Return the rotation's phase and awaited nodes, both empty if none is in progress."""
        running = (each for each in self._status()["rotations"] if each["secret"] == secret)
        return next(((each["phase"], sorted(each["waits-on"])) for each in running), ("", []))

    def _said(self, assignment: str) -> dict[str, Any]:
        name = assignment.partition("@")[2]
        node = next(each for each in self._status()["nodes"] if each["node"] == name)
        found: dict[str, Any] = node["assignments"].get(assignment, {})
        return found

    def _status(self) -> dict[str, Any]:
        output = self.sh("gitmesh status --format json", check=False)
        status: dict[str, Any] = json.loads(output[output.index("{") :])
        return status

    def causes(self) -> dict[str, dict[str, Any]]:
        """Return the causes that `gitmesh status` reports, by subject."""
        return {each["subject"]: each for each in self._status()["causes"]}

    def is_settled(self) -> bool:
        """Return whether every node runs the latest deploy."""
        return bool(self._status().get("settled"))

    def reaches_git(self, node: str) -> bool:
        """Return whether the node's pulls reach git, according to its journal."""
        asked = "journalctl --boot --quiet -t gitmesh -o cat -n 1 --grep='keeps running deploy'"
        output = self.lab[node].shell(asked, check=False)
        return not output or output.startswith("resolved: ")

    def doctor(self, node: str) -> dict[str, str]:
        """Return the states that `gitmesh doctor` reports on the node, by subject."""
        output = self.lab[node].run("gitmesh", "doctor", "--format", "json", check=False).said
        return {each["subject"]: each["state"] for each in json.loads(output)["findings"]}

    def runs(self, node: str, container: str) -> bool:
        """Return whether the container is running on the node."""
        asked = ("podman", "ps", "--quiet", f"--filter=name=^{container}$")
        # The output includes standard error, so look for a container ID.
        return bool(re.search(r"(?m)^[0-9a-f]{12}$", self.lab[node].run(*asked, check=False).said))

    def next_minute(self) -> None:
        """Trigger a pull on every running machine. Faster timers would waste CPU on empty pulls."""
        running = [each for each in self.lab.machines.values() if each.is_on]
        with ThreadPoolExecutor() as together:
            list(together.map(lambda each: each.shell(_PULL, check=False), running))

    def until(self, what: str, holds: Callable[[], object], within: float = 400) -> None:
        """Trigger pulls until `holds` is true, or fail with diagnostics after `within` seconds."""
        end, pauses = time.monotonic() + within, chain(PAUSES, repeat(PAUSES[-1]))
        while not holds():
            if time.monotonic() > end:
                pytest.fail(f"not within {within:.0f} s: {what}\n{self.told()}")
            self.next_minute()
            time.sleep(next(pauses))

    def told(self) -> str:
        """Return the status and recent journal entries, for failure messages."""
        journal = "journalctl --no-pager -q -t gitmesh -n 40 -o cat"
        logs = [f"--- {name}\n{each.shell(journal, check=False)}" for name, each in self.lab.machines.items()]
        return "\n".join([self.sh("gitmesh status", check=False), *logs])


def use_image(modules: Path, name: str, reference: str) -> None:
    """Replace the image `name` with `reference` in every module under `modules`."""
    repository, _, tag = name.partition(":")
    pinned = re.compile(rf"docker\.io/{repository}:{re.escape(tag)}@\S+")
    for file in modules.glob("*/module.yaml"):
        file.write_text(pinned.sub(reference, file.read_text()))


def manual_setup_commands() -> list[str]:
    """Return the commands of docs/how-to/manual-setup.md."""
    return next(each for each in code_blocks(_GUIDE) if each.startswith("gitmesh init ")).splitlines()


def code_blocks(text: str) -> list[str]:
    """Return the fenced code blocks of a Markdown page."""
    return re.findall(r"^```\w*\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
