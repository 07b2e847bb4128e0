"""Show the result of a merged change on the forge: one comment, and a commit status that links to it."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cached_property

from gitmesh.app.ci.ledger import MAX_RETRY_SECONDS, MergedChange, RejectedPost
from gitmesh.app.log import warn
from gitmesh.assess.merge_result import MergeResult
from gitmesh.assess.verdict import ChangeState
from gitmesh.forge.base import STATUS_LENGTH, CommitState, Forge, MergedRequest
from gitmesh.forge.client import ForgeError, ForgeProblem
from gitmesh.report.status import merge_comment
from gitmesh.report.status.merge_comment import CommentFacts, render_comment, status_line
from gitmesh.text.safe import safe
from gitmesh.text.wording import shorten_at_word

CONTEXT = "gitmesh/deploy"
TOKEN_ADVICE = "to replace the token: gitmesh forge token"  # noqa: S105 - not a secret
_STATES: Mapping[ChangeState, CommitState] = {
    ChangeState.WAITING: "pending",
    ChangeState.DONE: "success",
    ChangeState.FAILED: "failure",
    ChangeState.SUPERSEDED: "superseded",
}
_DENIED = (ForgeProblem.FORBIDDEN, ForgeProblem.NOT_FOUND)
_FIRST_RETRY_SECONDS = 120
_MAX_PROGRESS_STATUSES = 100
"""GitHub accepts 1,000 statuses for a commit. The rest are kept for a failure and the final result."""


class Poster:
    """Posts during one run of the controller, at the Unix time `now`. Methods raise `ForgeError`."""

    def __init__(self, forge: Forge, now: int, *, comments: bool) -> None:
        self.now = now
        self._forge, self._comments = forge, comments
        self._is_denied = False

    def request_of(self, commit: str) -> MergedRequest | None:
        return self._requests.get(commit)

    def commit_messages(self, request: MergedRequest) -> list[str]:
        with self._tolerating_denial():
            return self._forge.commit_messages(request.number)
        return []

    def adopt_comment(self, change: MergedChange) -> bool | None:
        """Continue from the change's existing comment. Return whether it is final, or None without one."""
        with self._tolerating_denial():
            return self._adopt_comment(change, change.request) if change.request else None
        return None

    def post(self, change: MergedChange, result: MergeResult) -> bool:
        """Post the result unless the forge already shows it, and record that in `change`.

        Return False if the forge has rejected a part, which later calls retry at growing intervals.
        """
        digest = _digest(result)
        if digest == change.shown and not change.rejected:
            return True
        earlier = change.rejected if change.rejected and change.rejected.digest == digest else None
        if earlier and 0 <= self.now - earlier.at < earlier.delay:
            return False
        has_problems = bool(result.verdict and not result.verdict.is_done)
        shows_output = has_problems and self._is_private
        # A forge may mark a pull request as merged a moment after it has moved main.
        change.request = change.request or self.request_of(change.commit)
        lacks_comment = False
        if change.request and self._comments and change.commented != digest:
            with self._tolerating_denial():
                self._comment(change, change.request, result, shows_output=shows_output)
                change.commented = digest
            lacks_comment = change.commented != digest and not self._is_denied
        if change.shown != digest and self._set_status(change, result, shows_output=shows_output):
            change.shown = digest
        delay = min(2 * earlier.delay, MAX_RETRY_SECONDS) if earlier else _FIRST_RETRY_SECONDS
        # Only a status is retried without end, because later problems could change a result that is kept.
        needs_retry = change.shown != digest or (lacks_comment and delay < MAX_RETRY_SECONDS)
        change.rejected = RejectedPost(digest, self.now, delay) if needs_retry else None
        return not needs_retry

    def _set_status(self, change: MergedChange, result: MergeResult, *, shows_output: bool) -> bool:
        """Return False if the forge rejects the status, even without our description and link."""
        state, line = result.state, status_line(result, shows_output=shows_output)
        has_failed = change.failure_line or change.failure_account
        if has_failed and state is ChangeState.SUPERSEDED:
            state, line = ChangeState.FAILED, f"failed, then replaced: {change.failure_line}".rstrip(": ")
        elif state is ChangeState.FAILED:
            change.failure_line = status_line(result, shows_output=False)
        is_new_failure = state is ChangeState.FAILED and change.state is not ChangeState.FAILED
        if change.status_count >= _MAX_PROGRESS_STATUSES and not (result.is_final or is_new_failure):
            return True
        advice, link = self._advice(state), ""
        description = shorten_at_word(line, STATUS_LENGTH - len(advice)) + advice
        if change.request and change.comment_id is not None:
            link = f"{change.request.url}#{self._forge.comment_anchor}{change.comment_id}"
        for details in ((description, link), ("for details, run gitmesh status", "")):
            try:
                self._forge.set_status(change.commit, CONTEXT, _STATES[state], *details)
            except ForgeError as error:
                if not error.is_rejection:
                    raise
                cause = safe(error.message.splitlines()[0])
            else:
                change.state = state
                change.status_count += 1
                return True
        warn(f"warning: cannot set a status: {cause}\n  a later run retries; {TOKEN_ADVICE}")
        return False

    def _advice(self, state: ChangeState) -> str:
        """Return how to get comments. The status is the only place in which users see it without SSH."""
        if self._is_denied:
            return f" (to comment, the token needs {self._forge.comment_access})"
        is_wanted = state is ChangeState.FAILED and not self._comments
        return " (for comments, repeat gitmesh forge token)" if is_wanted else ""

    def _comment(
        self, change: MergedChange, request: MergedRequest, result: MergeResult, *, shows_output: bool
    ) -> None:
        """Write the comment, or only its verdict if the forge rejects the text."""
        forge = self._forge
        is_final = change.has_final_comment or (
            change.comment_id is None and self._adopt_comment(change, request)
        )
        if merge_comment.may_quote_output(change.failure_account) and not self._is_private:
            change.failure_account = merge_comment.brief_failure_account(change.failure_line)
        facts = CommentFacts(
            seconds=self.now - request.merged,
            revert_steps=forge.revert_steps.format(commits=self._link_commits(change)),
            revert_command=change.revert_command,
            replacement=self._link_change(result.replaced_by) if result.replaced_by else "",
            blocker=self._link_change(result.blocked_by) if result.blocked_by else "",
            together=[self._link_change(each) for each in result.scope.together],
            earlier_failure=change.failure_account,
            shows_output=shows_output,
        )
        text = render_comment(result, facts)
        if not is_final:
            try:
                self._write_comment(change, request, text)
            except ForgeError as error:
                if not error.is_rejection:
                    raise
                self._write_comment(change, request, merge_comment.render_bare_comment(result, facts))
        change.has_final_comment |= result.is_final  # it stays, even if the status needs another run
        change.failure_account = merge_comment.failure_account(text) or change.failure_account

    def _write_comment(self, change: MergedChange, request: MergedRequest, text: str) -> None:
        try:
            change.comment_id = self._forge.write_comment(request.number, text, change.comment_id)
        except ForgeError as error:
            if error.problem is not ForgeProblem.NOT_FOUND or change.comment_id is None:
                raise
            change.comment_id = None  # someone has deleted it
            change.comment_id = self._forge.write_comment(request.number, text, None)

    def _link_change(self, commit: str) -> str:
        """Return a link to the pull request that merged `commit`, or else to the commit."""
        if request := self.request_of(commit):
            return f"[{self._forge.request_prefix}{request.number}]({request.url})"
        return f"[{commit[:10]}]({self._forge.url}/commit/{commit})"

    def _link_commits(self, change: MergedChange) -> str:
        url = self._forge.url
        if change.is_series:
            return f"each of [the commits]({url}/compare/{change.base}...{change.commit}) from the newest"
        return f"[the commit]({url}/commit/{change.commit})"

    def _adopt_comment(self, change: MergedChange, request: MergedRequest) -> bool | None:
        if self._author is None:
            return None
        found = self._forge.find_comment(request.number, merge_comment.MARKER, self._author)
        if found is None:
            return None
        change.comment_id = found.id
        change.failure_account = merge_comment.failure_account(found.body) or change.failure_account
        return merge_comment.is_final(found.body)

    @cached_property
    def _author(self) -> str | None:
        """The token's user, or None if the token may not ask. Only the ledger then knows its comments."""
        try:
            return self._forge.user()
        except ForgeError as error:
            if error.problem is not ForgeProblem.FORBIDDEN:
                raise
            return None

    @cached_property
    def _requests(self) -> dict[str, MergedRequest]:
        with self._tolerating_denial():
            return {each.commit: each for each in self._forge.merged_requests()} if self._comments else {}
        return {}

    @cached_property
    def _is_private(self) -> bool:
        """Whether the forge confirms that the repository is private. That can change, so each run asks."""
        try:
            return self._forge.is_private()
        except ForgeError as error:
            if error.problem in (ForgeProblem.RATE_LIMITED, ForgeProblem.UNAVAILABLE):
                raise  # a result is posted only once, so it must not lose its cause
            return False

    @contextmanager
    def _tolerating_denial(self) -> Iterator[None]:
        """Continue with only statuses if the forge refuses a request that comments need."""
        try:
            yield
        except ForgeError as error:
            if not error.is_rejection:
                raise
            self._is_denied |= error.problem in _DENIED
            warn(safe(f"warning: cannot comment: {error.message.splitlines()[0]}"))


def _digest(result: MergeResult) -> str:
    """Identify a result without its messages, whose times and counts would cause a post in every run."""
    causes = result.verdict.selection.causes if result.verdict else ()
    outputs = [(bool(each.condition.lines), bool(each.condition.excerpt)) for each in causes]
    text = render_comment(result, CommentFacts()) + repr((outputs, result.blocked_by, result.replaced_by))
    return hashlib.sha256(text.encode()).hexdigest()
