"""Push the node's changed documents to the mailbox (F7), even if the disk is full.

`repo.git.error_messages.push_failure` explains failed pushes.
"""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.heartbeat import is_staggered, next_heartbeat
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.restarts import RestartTally
from gitmesh.host.apply.outcome_log import logged_outcomes
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.home import REPORT_REQUEST
from gitmesh.host.node.outbox import (
    IN_MEMORY,
    Outbox,
    SentDocument,
    commit_files,
    is_due,
    load_outbox,
    mailbox_ref,
    save_outbox,
    send,
)
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.reporting.capacity import measure_capacity
from gitmesh.host.pull.reporting.git_disk import copy_loose_objects, hosted_repositories
from gitmesh.host.pull.reporting.node_documents import is_report_unchanged, sign_outgoing
from gitmesh.host.pull.reporting.surroundings import data_folders
from gitmesh.host.runtimes.guard.blocked import blocked_connections
from gitmesh.repo.git.transport import RepoError, init_bare


class Sender(Struct, frozen=True):
    """The publisher of a node's documents. `newest` is the latest deploy that the node has seen."""

    node: LocalNode
    newest: OpenedBundle
    restarts: Mapping[str, Mapping[str, RestartTally]] = {}
    """Exact figures for the report. They stay out of the outbox, so that a crash loop makes no report due."""

    def resend_at(self, last: int) -> int:
        """Return the time at which to resend a document that was sent at `last`."""
        return next_heartbeat(self.node.name, self._node_names, last)

    def push(self, contents: Mapping[str, Json]) -> None:
        """Push the documents in `contents` (by ref) that are due. Raises `RepoError` and OSError."""
        outbox = load_outbox(self.node.root)
        due = {
            ref: SentDocument(self._next_seq(outbox.last_sent(ref)), self.node.now, value)
            for ref, value in contents.items()
            if is_due(outbox.last_sent(ref), value, self.node.now, self.resend_at)
            and not self._can_wait(ref, value, outbox)
        }
        if self._report_ref in contents and self._take_report_request():
            ref = self._report_ref
            due[ref] = SentDocument(self._next_seq(outbox.last_sent(ref)), self.node.now, contents[ref])
        if not due:
            return
        # Save sequence numbers before using them. A document with an unconfirmed push is resent.
        save_outbox(self.node.root, Outbox({**outbox.refs, **due}))
        self._sign_and_push(self.node.cache, due)
        pushed = {ref: replace(each, pushed=True) for ref, each in due.items()}
        save_outbox(self.node.root, Outbox({**outbox.refs, **pushed}))

    def report_from_memory(self, contents: Mapping[str, Json]) -> None:
        """Try to push only the report, without writing to disk.

        Its sequence number is lost at the next boot and may be reused, which is harmless for reports.
        """
        ref = self._report_ref
        last = load_outbox(self.node.root).last_sent(ref)
        if not is_due(last, contents[ref], self.node.now, self.resend_at):
            return
        sent = {ref: SentDocument(self._next_seq(last), self.node.now, contents[ref], pushed=True)}
        memory = (self.node.installed.root / IN_MEMORY).parent
        with suppress(OSError, RepoError), tempfile.TemporaryDirectory(dir=memory) as folder:
            cache = Path(folder) / "git"
            init_bare(cache)
            try:
                self._sign_and_push(cache, sent)
            except RepoError:
                if not self._write_to_local_mailbox(cache, sent):
                    raise
            save_outbox(self.node.root, Outbox(sent), IN_MEMORY)

    def _take_report_request(self) -> bool:
        """Return whether the operator has asked for blocked connections, and there are any."""
        if not self.node.root.exists(REPORT_REQUEST):
            return False
        self.node.root.remove(REPORT_REQUEST)
        return bool(blocked_connections(self.node.root, self.newest.declaration))

    def _next_seq(self, last: SentDocument) -> int:
        """Return a sequence number higher than that of `last`.

        It follows the clock, because a node restored from a snapshot has lost its latest numbers. A time
        after the deploy's expiry may be wrong and is ignored.
        """
        return max(last.seq + 1, self.node.now if self.node.now < self.newest.verified.deploy.expires else 0)

    def _write_to_local_mailbox(self, cache: Path, sent: Mapping[str, SentDocument]) -> bool:
        """Write the report directly into the mailbox repository; return False if it is not on this node."""
        installed, ref = self.node.installed, self._report_ref
        for folder in hosted_repositories(self.newest.declaration):
            if installed.mailbox.endswith(folder):
                commit = commit_files(
                    cache, ref, self._sign_documents(sent)[ref], installed.node, self.node.now
                )
                copy_loose_objects(self.node.root, folder, cache, ref, commit)
                return True
        return False

    @property
    def _report_ref(self) -> str:
        return mailbox_ref("report", self.node.name)

    @property
    def _node_names(self) -> list[str]:
        return [name.partition(".")[0] for name in self.newest.declaration.hosts]

    def _can_wait(self, ref: str, content: Json, outbox: Outbox) -> bool:
        """Return whether a report that only names a new deploy can wait for the next heartbeat.

        Otherwise all nodes would push within a minute of each deploy, including the daily renewal. A rollout
        needs the reports of its first nodes, so those never wait.
        """
        last, rollout = outbox.last_sent(ref), self.newest.verified.deploy.rollout
        if (
            ref != self._report_ref
            or not is_staggered(self._node_names)
            or (rollout is not None and self.node.name in rollout.first)
        ):
            return False
        return (
            last.pushed
            and is_report_unchanged(last.said, content)
            and last.when <= self.node.now < self.resend_at(last.when)
        )

    def _sign_documents(self, due: Mapping[str, SentDocument]) -> dict[str, Mapping[str, bytes]]:
        verified = self.newest.verified
        sign = self.node.keys.signing_key(verified.slice.sign)
        capacity, blocked, outcomes = None, None, None
        if self._report_ref in due:
            # The figures always change. They stay out of the outbox, so they never make a report due.
            capacity = measure_capacity(self.node.root.path, data_folders(self.newest.declaration))
            blocked = blocked_connections(self.node.root, self.newest.declaration) or None
            # Every approval extends the lists, and a new result changes other keys of the report too.
            outcomes = logged_outcomes(self.node.root, self.node.name) or None
        restarts = self.restarts or None
        return {
            ref: sign_outgoing(
                ref, sent, verified, sign, capacity, blocked=blocked, outcomes=outcomes, restarts=restarts
            )
            for ref, sent in due.items()
        }

    def _sign_and_push(self, cache: Path, due: Mapping[str, SentDocument]) -> None:
        node = self.node
        send(
            cache,
            node.installed.mailbox,
            self._sign_documents(due),
            node=node.name,
            now=node.now,
            access=node.installed.access(),
        )
