"""The result of `gitmesh exec --job`, from systemd's messages. tests/lab/test_releases.py runs real jobs."""

import pytest

from gitmesh.host.node.programs import ContainerError
from gitmesh.host.operate.manual_job import job_exit_code
from gitmesh.host.runtimes.last_run import STARTING, SUCCEEDED


def event(message_id, **fields):
    return {"_PID": "1", "MESSAGE_ID": message_id, **fields}


def exited(command, code, status):
    return event("98e322203f7a4ed290d09fe03c09fe15", COMMAND=command, EXIT_CODE=code, EXIT_STATUS=str(status))


BEGAN = event(STARTING)
DONE = event("39f53479d3a045ac8e11786248231fbf")


@pytest.mark.parametrize(
    ("events", "start_code", "code"),
    [
        ([BEGAN, event(SUCCEEDED), DONE], 0, 0),
        pytest.param([event(SUCCEEDED), DONE], 0, 0, id="joined-a-run-that-had-just-begun"),
        ([BEGAN, exited("ExecStart", "exited", 7)], 1, 7),
        ([BEGAN, exited("ExecStart", "killed", 15)], 1, 143),
    ],
)
def test_exit_code_is_that_of_the_job(events, start_code, code):
    assert job_exit_code(events, start_code, "") == code


@pytest.mark.parametrize(
    ("events", "start_code"),
    [
        pytest.param([DONE], 0, id="fenced"),
        pytest.param([BEGAN, event("0e4284a0caca4bfc81c0bb6786972673"), DONE], 0, id="skipped"),
        pytest.param([BEGAN, DONE], 0, id="skipped-without-a-message"),
        pytest.param([BEGAN, exited("ExecStartPre", "exited", 1)], 1, id="data-missing"),
        pytest.param([BEGAN, exited("ExecStart", "exited", 0)], 1, id="cut-off"),
    ],
)
def test_job_that_did_not_complete_is_no_success(events, start_code):
    with pytest.raises(ContainerError):
        job_exit_code(events, start_code, "")
