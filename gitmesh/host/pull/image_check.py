"""The pull's part in the weekly image check: start its unit when due, and report the last result."""

from __future__ import annotations

import sys
from contextlib import suppress

from msgspec import DecodeError, Struct, json
from msgspec.structs import replace

from gitmesh.core.model.image_check import ImageFinding
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME
from gitmesh.host.node.programs import ContainerError, has_systemd, run
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.host.runtimes.podman.download import inherited_environment

STATE_FILE = f"{HOME}/image-check.json"
INTERVAL_SECONDS = 7 * 86400
RETRY_SECONDS = 86400
_FIRST_DELAY_SECONDS = 3600
"""A new or recovered node needs the registries' rate limits for its downloads."""


class ImageCheckState(Struct, frozen=True):
    """The Unix time of the next check, and the last result. `problem` is why no image could be checked."""

    due: int
    findings: tuple[ImageFinding, ...] = ()
    problem: str = ""

    @classmethod
    def load(cls, root: RootDir) -> ImageCheckState | None:
        """Return the stored state, or None if it is missing or damaged."""
        try:
            return json.decode(root.read(STATE_FILE), type=cls)
        except (OSError, DecodeError, UnicodeDecodeError):
            return None

    def save(self, root: RootDir) -> None:
        root.write(STATE_FILE, json.encode(self))


def follow_image_check(node: LocalNode, result: PullResult, *, is_enabled: bool) -> None:
    """Add the last check to `result`, and start the next one if it is due. A simulated node starts none."""
    with suppress(OSError, ContainerError):  # the check must never fail a pull
        state = ImageCheckState.load(node.root)
        if state is None:
            if is_enabled and has_systemd(node.root.path):
                ImageCheckState(node.now + _FIRST_DELAY_SECONDS).save(node.root)
            return
        if not is_enabled:
            node.root.remove(STATE_FILE)
            return
        result.images = state.findings
        if state.problem:
            result.remarks.append(f"could not check for newer images: {state.problem}")
        was_clock_ahead = state.due > node.now + 2 * INTERVAL_SECONDS
        if (state.due <= node.now or was_clock_ahead) and has_systemd(node.root.path):
            # Saved first, so that a check that dies is not repeated by every pull.
            replace(state, due=node.now + RETRY_SECONDS).save(node.root)
            _start_unit()


def _start_unit() -> None:
    run(
        *("systemd-run", "--quiet", "--collect", "--no-block", "--unit=gitmesh-image-check"),
        *("--description=gitmesh: check for newer images", "--nice=10", "--property=RuntimeMaxSec=12h"),
        *inherited_environment(),
        *(sys.executable, "-P", "-m", "gitmesh", "pull", "--check-images"),
    )
