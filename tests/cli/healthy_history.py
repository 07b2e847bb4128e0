"""Stand in for the nodes' reports and the backup storage, in tests of rollbacks that run no pulls."""

from __future__ import annotations

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from gitmesh.cli.main import cli
from gitmesh.core.model.service_outcomes import ConfigResult
from tests.world import World


def assume_healthy(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the history show every deployment that has run as healthy."""
    monkeypatch.setattr(
        "gitmesh.assess.history._with_outcome", lambda entry, *_: replace(entry, result=ConfigResult.HEALTHY)
    )


def turn_backups_on(world: World) -> None:
    """Edit the working tree. The storage does not exist, so no backup succeeds."""
    world.edit("mesh.yaml", ["backup"], {"url": "rest:http://storage.invalid/mesh"})
    done = CliRunner().invoke(
        cli, ["hand", "--new", "backup-storage", "--stdin", f"--repo={world.mesh}"], "KEY=value"
    )
    assert done.exit_code == 0, done.output
