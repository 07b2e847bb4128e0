"""Release jobs need their own container, and the record keeps their images in order."""

from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from tests.core.commit_sequence import resolve_next


def files(digit: str = "a", where: str = "like") -> dict[str, str]:
    return {
        "modules/tool/module.yaml": "module: tool\n"
        f"containers: {{tool: {{image: 'docker.io/library/tool:1@sha256:{digit * 64}'}}}}\n"
        f"jobs: {{migrate: {{at: release, {where}: tool, command: [migrate]}}}}\n",
        "assignments/athens/tool.yaml": "{}\n",
    }


def test_release_job_needs_its_own_container():
    assert resolve_next(EMPTY, files(where="in"))[1] == {Code.SCHEMA}


def test_order_of_releases_survives_a_revert_and_a_move():
    moved = files("b")
    del moved["assignments/athens/tool.yaml"]
    moved["assignments/sparta/tool.yaml"] = "as: tool_athens\n"
    record = EMPTY
    for commit in (files("b"), files("a"), files("b"), moved):
        resolution, refusals = resolve_next(record, commit)
        assert not refusals
        record = resolution.record
    assert record.of("tool@sparta").release_images == (f"sha256:{'b' * 64}", f"sha256:{'a' * 64}")
