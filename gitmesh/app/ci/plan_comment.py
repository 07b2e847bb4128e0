"""Keep one comment with the check's output on a pull request."""

from __future__ import annotations

from gitmesh.forge.base import Forge
from gitmesh.forge.gitlab import GitLab
from gitmesh.report.refusals.markdown import MAX_COMMENT_CHARS
from gitmesh.text.safe import safe

_MARKER = "<!-- gitmesh plan -->"
_MAX_MERGE_REQUESTS = 20
"""Only the newest are polled, so that opening many cannot delay the next deployment."""


def post_plan_comment(forge: Forge, number: int, commit: str, markdown: str) -> None:
    heading = f"Check of {commit}, as reported by the CI job of this change:"
    forge.upsert_comment(number, _MARKER, f"{heading}\n\n{markdown}")


def relay_check_output(forge: GitLab, relayed: dict[int, int]) -> None:
    """Post the output of new check jobs, and record their IDs in `relayed` by merge request.

    The controller holds the signing key, so it never fetches or parses a merge request's files.
    """
    requests = forge.pull_requests()[:_MAX_MERGE_REQUESTS]
    for number in relayed.keys() - {each.number for each in requests}:
        del relayed[number]
    for request in requests:
        job, commit = forge.finished_job(request.number, "check") or (0, "")
        if job and relayed.get(request.number) != job:
            output = forge.job_artifact(job, "comment.md") or "The check produced no output. See its log."
            post_plan_comment(forge, request.number, commit, _as_inert_block(output))
            relayed[request.number] = job


def _as_inert_block(text: str) -> str:
    """Indent untrusted text as code, which disables mentions, links and quick actions such as /merge."""
    block = "\n".join(f"    {safe(line)}" for line in text[:MAX_COMMENT_CHARS].splitlines())
    return (
        block
        if len(block) <= MAX_COMMENT_CHARS
        else f"{block[:MAX_COMMENT_CHARS]}\n\nThe job's log has the rest."
    )
