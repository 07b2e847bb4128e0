"""The recorded failure of an init job while the job runs again."""

from pathlib import Path

import pytest

from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME
from gitmesh.host.runtimes.job_results import failure_result
from gitmesh.host.runtimes.podman import init_job_runner

INIT, FREQUENT = "hellas.lego.obtain.job.service", "hellas.lego.renew.job.service"


@pytest.mark.parametrize(("digest", "failure"), [("wrong", "exit-code"), ("corrected", None)])
def test_failure_is_kept_until_the_settings_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, digest: str, failure: str | None
) -> None:
    for program in ("systemctl", "run"):
        monkeypatch.setattr(init_job_runner, program, lambda *_: "")
    with RootDir(tmp_path) as root:
        init_job_runner.forget_outdated_failures(root, INIT, "wrong", [FREQUENT])
        for unit in (INIT, FREQUENT):
            root.write(f"{HOME}/failed-jobs/{unit}", b"exit-code")
        init_job_runner.forget_outdated_failures(root, INIT, digest, [FREQUENT])
        assert failure_result(root, INIT) == failure_result(root, FREQUENT) == failure
