"""Keep one comment with the check's output on a pull request."""

from __future__ import annotations

from gitmesh.app.ci.ledger import FeedbackLedger
from gitmesh.app.log import warn
from gitmesh.forge.base import Forge
from gitmesh.forge.client import ForgeError
from gitmesh.forge.gitlab import GitLab
from gitmesh.report.refusals.markdown import MAX_COMMENT_CHARS
from gitmesh.text.safe import safe

_MARKER = "<!-- gitmesh plan -->"
_MAX_MERGE_REQUESTS = 20
"""Only the newest are polled, so that opening many cannot delay the next deployment."""


def post_plan_comment(forge: Forge, number: int, commit: str, markdown: str) -> None:
    heading = f"Check of {commit}, as reported by the CI job of this change:"
    try:
        forge.upsert_comment(number, _MARKER, f"{heading}\n\n{markdown}")
    except ForgeError as error:
        if not error.is_rejection:
            raise
        # Reviewers must not be left with the plan of an earlier commit.
        forge.upsert_comment(
            number, _MARKER, f"{heading}\n\nThe forge rejected the output. See the job's log."
        )


def relay_check_output(forge: GitLab, ledger: FeedbackLedger) -> None:
    """Post the output of new check jobs, and record them in `ledger`.

    The controller holds the signing key, so it never fetches or parses a merge request's files.
    """
    requests = forge.pull_requests()[:_MAX_MERGE_REQUESTS]
    states = forge.pipeline_states(requests) if requests else {}
    ledger.jobs = {number: job for number, job in ledger.jobs.items() if number in states}
    ledger.pipelines = {number: old for number, old in ledger.pipelines.items() if states.get(number) == old}
    for number, state in states.items():
        if number not in ledger.pipelines:
            _relay_job(forge, number, ledger.jobs)
        if state is not None:
            ledger.pipelines[number] = state


def _relay_job(forge: GitLab, number: int, relayed: dict[int, int]) -> None:
    """Post the output of a merge request's newest check. Rejected output is not tried again."""
    job, commit = forge.finished_job(number, "check") or (0, "")
    if not job or relayed.get(number) == job:
        return
    try:
        output = forge.job_artifact(job, "comment.md") or "The check produced no output. See its log."
        post_plan_comment(forge, number, commit, _as_inert_block(output))
    except ForgeError as error:
        if not error.is_rejection:
            raise
        warn(safe(f"warning: cannot comment: {error.message.splitlines()[0]}"))
    relayed[number] = job


def _as_inert_block(text: str) -> str:
    """Indent untrusted text as code, which disables mentions, links and quick actions such as /merge."""
    block = "\n".join(f"    {safe(line)}" for line in text[:MAX_COMMENT_CHARS].splitlines())
    return (
        block
        if len(block) <= MAX_COMMENT_CHARS
        else f"{block[:MAX_COMMENT_CHARS]}\n\nThe job's log has the rest."
    )
