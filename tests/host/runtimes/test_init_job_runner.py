"""The recorded failure of an init job while the job runs again."""

from pathlib import Path

import pytest

from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes import init_job_runner
from gitmesh.host.runtimes.job_results import failure_result

UNIT = "hellas.lego.obtain.job.service"


@pytest.mark.parametrize(("digest", "failure"), [("wrong", "exit-code"), ("corrected", None)])
def test_failure_is_kept_until_the_settings_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, digest: str, failure: str | None
) -> None:
    states = iter(("failed", "activating"))
    monkeypatch.setattr(init_job_runner, "systemctl", lambda *_: "")
    monkeypatch.setattr(init_job_runner, "unit_state", lambda _: next(states))
    with RootDir(tmp_path) as root:
        with pytest.raises(ContainerError):
            init_job_runner.run_init_job(root, "obtain", UNIT, "wrong", set())
        root.write(f"{HOME}/failed-jobs/{UNIT}", b"exit-code")
        with pytest.raises(init_job_runner.JobPendingError):
            init_job_runner.run_init_job(root, "obtain", UNIT, digest, set())
        assert failure_result(root, UNIT) == failure
