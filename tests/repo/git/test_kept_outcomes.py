"""The outcomes in the deploy branch's commit messages."""

import subprocess

import pytest

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from gitmesh.repo.git.kept_outcomes import kept_outcomes, outcome_line

pytestmark = pytest.mark.integration


def test_an_outcome_keeps_its_reason_and_the_secrets_that_it_worked_with(tmp_path):
    outcomes = [
        ConfigOutcome(1, 2, result, 10, reason, with_secrets=with_secrets)
        for result, reason in [(ConfigResult.HEALTHY, None), (ConfigResult.FAILED, Reason.UNHEALTHY)]
        for with_secrets in (None, 0, 2)
    ]
    message = "\n".join(["Deploy", "", *(outcome_line("shop@athens", each) for each in outcomes)])
    git = ["git", "-C", str(tmp_path), "-c", "user.name=Ada", "-c", "user.email=ada@example.org"]
    subprocess.run([*git, "init", "--quiet"], check=True)
    subprocess.run([*git, "commit", "--quiet", "--allow-empty", "--message", message], check=True)
    assert kept_outcomes(tmp_path, "HEAD") == {"shop@athens": outcomes}
