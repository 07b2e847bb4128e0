"""The isolation mode that `start` selects."""

from __future__ import annotations

import pytest

from gitmesh.cli.commands import start
from tests.cli.commands import test_start
from tests.cli.commands.test_start import Laptop

pytestmark = pytest.mark.integration
laptop = test_start.laptop


@pytest.mark.parametrize(
    ("terminal", "flags", "enforces"),
    [
        (True, "", True),
        (True, "--yes", False),
        (True, "--isolation report", False),
        (False, "", False),
        (False, "--yes --isolation enforce", True),
    ],
)
def test_scripts_must_opt_in(
    laptop: Laptop, monkeypatch: pytest.MonkeyPatch, terminal: bool, flags: str, enforces: bool
) -> None:
    monkeypatch.setattr(start, "is_interactive", lambda: terminal)
    done = laptop.start("--dry-run", "--no-alerts", *flags.split())
    assert done.exit_code == 0, done.output
    assert ("isolation: enforce" in done.output) == enforces


def test_a_repeated_run_keeps_the_mode(laptop: Laptop, monkeypatch: pytest.MonkeyPatch) -> None:
    laptop.init()
    monkeypatch.setattr(start, "is_interactive", lambda: True)
    assert laptop.start("--dry-run").exit_code == 0
    assert laptop.start("--dry-run", "--isolation", "enforce").exit_code == 1
