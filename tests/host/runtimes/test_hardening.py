"""The sandbox of the controller's job, and the warning about secrets in swap."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.core.model.controller_job import is_controller
from gitmesh.fsops import RootDir
from gitmesh.host.runtimes import boot_secrets


@pytest.mark.parametrize("words", ["", "--wait 60", "--wait=60", "--format json --restored", "--format=json"])
def test_harmless_arguments_leave_the_controller_its_sandbox(words: str) -> None:
    assert is_controller(["/usr/local/bin/gitmesh", "deploy", *words.split()])
    assert not is_controller(["gitmesh", "deploy", *words.split(), "--cache", "/srv/cache"])
    assert not is_controller(["gitmesh", "pull", *words.split()])


@pytest.mark.rule("C10")
def test_secrets_that_may_be_swapped_out_are_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    swaps = tmp_path / "swaps"
    monkeypatch.setattr(boot_secrets, "run", lambda *_: None)  # nothing could be mounted
    monkeypatch.setattr(boot_secrets, "Path", lambda _: swaps)
    with RootDir(tmp_path) as root:
        swaps.write_text("Filename Type Size Used Priority\n")
        assert boot_secrets.keep_out_of_swap(root) == []
        swaps.write_text("Filename Type Size Used Priority\n/dev/sda2 partition 999420 0 -2\n")
        (remark,) = boot_secrets.keep_out_of_swap(root)
    assert "may be swapped out" in remark
