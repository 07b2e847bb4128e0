"""Run the real wait against a script of statuses. Only the clock, SSH and the mailbox are replaced."""

from msgspec.structs import replace

from gitmesh.app.workspace.local_git import git_output
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.core.model.condition import MAIN, Condition, Severity

SEQ, APPROVED = 7, 1_800_000_000
ROUND_SECONDS = 20


def node(name, *conditions, seq=SEQ, **fields):
    """Return a node's status. Pass its assignments as `**runs(ID)`."""
    assignments = {key: fields.pop(key) for key in list(fields) if "@" in key}
    return NodeStatus(name, seq, 0, assignments=assignments, conditions=conditions, **fields)


def runs(*ids, state="applied"):
    return dict.fromkeys(ids, state)


def failed(subject, reason, since=APPROVED + 1, message="has failed", **fields):
    return Condition(subject, reason, message, Severity.FAILED, since, **fields)


def waiting(subject, reason, message="is waiting", **fields):
    return Condition(subject, reason, message, Severity.WAITING, APPROVED + 1, **fields)


def status(*nodes, **fields):
    return MeshStatus("hellas", SEQ, "", nodes, now=APPROVED + 9, approved=APPROVED, **fields)


class ScriptedNodes:
    """Stands in for the `Waker` and the status reader. The last status of a script repeats.

    A woken node ends its pull before the next reading, unless it is `offline` or `stuck`.
    """

    def __init__(self, monkeypatch):
        self.clock, self.switched = 1000, []
        self.report()
        monkeypatch.setattr("gitmesh.app.waiting.sync_rounds.Waker", lambda _: self)
        monkeypatch.setattr("gitmesh.app.waiting.sync_rounds.status_reader", self._reader)
        for module in ("poller", "await_deployment"):
            monkeypatch.setattr(f"gitmesh.app.waiting.{module}.monotonic", lambda: self.clock)

    def report(self, *script, offline=(), stuck=(), finished=()):
        """Start a script, whose entries are statuses, errors, or functions that return a status."""
        self.script, self.offline, self.stuck, self.readings = script, offline, stuck, 0
        self.finished, self.unreachable, self.busy, self.woken = dict(finished), {}, set(), set()

    def _reader(self, folder, **_):
        main = git_output(folder, "rev-parse", "origin/main")
        earlier = git_output(folder, "rev-parse", "--verify", "origin/main^") or "0" * 40

        def read():
            entry = self.script[min(self.readings, len(self.script) - 1)]
            self.readings += 1
            assert self.readings < 1000, "the wait does not end"
            if isinstance(entry, Exception):
                raise entry
            if callable(entry):
                entry = entry()
            is_pending = any(each.subject == MAIN for each in entry.conditions)
            return replace(entry, commit=entry.commit or (earlier if is_pending else main))

        return read

    def wake(self, name, _script, tag, _every):
        self.woken.add(name)
        if name in self.offline:
            self.unreachable[name] = "No route to host"
        elif name not in self.stuck:
            self.finished[name] = tag

    def wait(self, _seconds):
        self.clock += ROUND_SECONDS

    def close(self):
        pass
