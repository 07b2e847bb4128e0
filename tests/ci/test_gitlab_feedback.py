"""On GitLab, the controller also posts the check's output. The mock validates the requests."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from gitmesh.app.ci.feedback import deploy_with_feedback
from gitmesh.app.ci.ledger import FeedbackLedger
from gitmesh.app.ci.plan_comment import relay_check_output
from gitmesh.deploy.standby import STATUS_TOKEN_VARIABLE
from gitmesh.forge.connect import open_forge
from tests.forge.mock_forges import TOKEN, MockForge, running_mock
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
PROJECT = "/projects/acme%2Fmesh"


def test_check_output_is_relayed_once_as_inert_text(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with running_mock("gitlab") as mock:
        forge = open_forge("gitlab", f"{mock.url}/acme/mesh", TOKEN)
        forge.create()
        forge.open_pull_request("change", "Change")
        (tmp_path / "login").write_text(f"gitlab {forge.url} {TOKEN}")
        monkeypatch.setenv(STATUS_TOKEN_VARIABLE, str(tmp_path / "login"))
        job, notes = {"id": 1, "name": "check", "status": "running"}, []
        pipeline = {"id": 8, "sha": "a" * 40, "ref": "refs/merge-requests/1/head", "status": "running"}
        mock.objects |= {
            f"{PROJECT}/pipelines": [pipeline],
            f"{PROJECT}/merge_requests/1/notes": notes,
            f"{PROJECT}/merge_requests/1/pipelines": [pipeline],
            f"{PROJECT}/pipelines/8/jobs": [job],
            f"{PROJECT}/jobs/1/artifacts/comment.md": b"```\n/merge\r@all\n" + b"\xff\0" * 70_000,
        }

        def writes_of_a_run() -> list[str]:
            earlier = len(mock.requests)
            deploy_with_feedback(world.controller(), 0)
            return [method for method, _, _ in mock.requests[earlier:] if method != "GET"]

        assert writes_of_a_run() == ["POST"] and not notes
        job["status"] = "success"
        assert writes_of_a_run() == ["POST"]
        assert "\n\n    ```\n    /merge\n    @all\n" in notes[0]["body"] and len(notes[0]["body"]) < 65_536
        assert writes_of_a_run() == []

        job.update(id=2, status="failed")  # without an artifact
        for response in ((503, {}, {}), (200, [{"unexpected": 1}], {})):
            mock.overrides[f"{PROJECT}/merge_requests"] = response
            assert writes_of_a_run() == []
            world.pass_time(60)
        mock.overrides.clear()
        assert writes_of_a_run() == ["PUT"] and "/merge" not in notes[0]["body"]
    (tmp_path / "login").unlink()


Relay = tuple[MockForge, Callable[[], list[str]]]


@pytest.fixture
def relay(monkeypatch: pytest.MonkeyPatch) -> Iterator[Relay]:
    """Yield a mock with 20 checked merge requests, and a run that returns the methods of its requests."""
    monkeypatch.setattr("tests.forge.mock_forges._PAGE_SIZE", 50)
    with running_mock("gitlab") as mock:
        forge, ledger = open_forge("gitlab", f"{mock.url}/acme/mesh", TOKEN), FeedbackLedger()
        forge.create()
        for number in range(1, 21):
            forge.open_pull_request(f"change-{number}", "Change")
            ref = f"refs/merge-requests/{number}/head" if number > 1 else "change-1"
            pipeline = {"id": number, "sha": "a" * 40, "ref": ref, "status": "success", "updated_at": "1"}
            mock.objects[f"{PROJECT}/pipelines"].append(pipeline)
            mock.objects |= {
                f"{PROJECT}/merge_requests/{number}/pipelines": [pipeline],
                f"{PROJECT}/pipelines/{number}/jobs": [{"id": number, "name": "check", "status": "success"}],
                f"{PROJECT}/jobs/{number}/artifacts/comment.md": f"plan {number}".encode(),
            }

        def run() -> list[str]:
            mock.requests.clear()
            relay_check_output(forge, ledger)
            return [method for method, _, _ in mock.requests]

        yield mock, run


@pytest.mark.parametrize("number", [1, 2])
def test_only_merge_requests_with_pipeline_activity_are_polled(relay: Relay, number: int) -> None:
    mock, run = relay
    assert run().count("POST") == 20
    assert run() == ["GET", "GET"]

    # Someone retries the job between two runs, which changes neither the commit nor the pipeline's status.
    mock.objects[f"{PROJECT}/pipelines/{number}/jobs"][0]["id"] = 99
    mock.objects[f"{PROJECT}/pipelines"][number - 1]["updated_at"] = "2"
    assert run().count("PUT") == 1
    assert run() == ["GET", "GET"]


@pytest.mark.parametrize("accepts_short_text", [True, False])
def test_a_rejected_plan_blocks_no_other_and_is_not_repeated(relay: Relay, accepts_short_text: bool) -> None:
    mock, run = relay
    mock.objects[f"{PROJECT}/jobs/1/artifacts/comment.md"] = b"spam"
    mock.forbidden_text = "spam" if accepts_short_text else f"Check of {'b' * 40}"
    mock.objects[f"{PROJECT}/merge_requests/1/pipelines"][0]["sha"] = "b" * 40
    run()
    counts = [len(mock.objects[f"{PROJECT}/merge_requests/{number}/notes"]) for number in (1, 20)]
    assert counts == [int(accepts_short_text), 1]
    assert set(run()) == {"GET"}
