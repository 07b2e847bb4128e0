"""Run the real wait against a script of statuses. Only the clock, SSH and the mailbox are replaced."""

from msgspec.structs import replace

from gitmesh.app.workspace.local_git import git_output
from gitmesh.assess.reported_facts import with_facts
from gitmesh.assess.serving import Serving, serving_version
from gitmesh.assess.status import APPLIED, STOPPED, MeshStatus, NodeStatus
from gitmesh.core.model.condition import MAIN, Condition, Severity
from gitmesh.core.model.confirmation import Confirmations, CopyConfirmation, CopyState
from gitmesh.core.model.service_outcomes import ConfigResult

SEQ, APPROVED = 7, 1_800_000_000
ROUND_SECONDS = 20


def node(name, *conditions, seq=SEQ, **fields):
    """Return a node's status. Pass its assignments as `**runs(ID)`."""
    assignments = {key: fields.pop(key) for key in list(fields) if "@" in key}
    return NodeStatus(name, seq, 0, assignments=assignments, conditions=conditions, **fields)


def runs(*ids, state="applied"):
    return dict.fromkeys(ids, state)


def failed(subject, reason, since=APPROVED + 1, message="has failed", **fields):
    return with_facts(Condition(subject, reason, message, Severity.FAILED, since, **fields))


def waiting(subject, reason, message="is waiting", **fields):
    return with_facts(Condition(subject, reason, message, Severity.WAITING, APPROVED + 1, **fields))


def status(*nodes, with_pages=(), **fields):
    mesh = MeshStatus("hellas", SEQ, "", nodes, now=APPROVED + 9, approved=APPROVED, **fields)
    return with_confirmations(mesh, with_pages)


def with_confirmations(mesh, with_pages=()):
    """Return the status in which a node without `confirmed` confirms what its report shows."""
    nodes = [
        replace(each, confirmed=each.confirmed or _confirmations(mesh, each, with_pages))
        for each in mesh.nodes
    ]
    return replace(mesh, nodes=nodes)


def without_confirmations(mesh, *names):
    """Return the status in which these nodes report as releases before 0.7.0 did."""
    return replace(mesh, nodes=[replace(e, confirmed=None) if e.node in names else e for e in mesh.nodes])


def _confirmations(mesh, node, with_pages):
    copies = {id_: _copy_confirmation(node, id_, id_ in with_pages) for id_ in node.assignments}
    edges = {mesh.lead_of(id_) for id_ in node.assignments if serving_version(node, id_) is Serving.CURRENT}
    served = (each for each in mesh.uses if each.route and each.provider in edges)
    return Confirmations(copies, {f"{each.consumer}.{each.requirement}": "" for each in served})


def _copy_confirmation(node, id_, has_page):
    state, outcomes = node.assignments[id_], node.outcomes.get(id_)
    has_condition = any(each.subject == id_ for each in node.conditions)
    is_running = state == APPLIED or (has_condition and serving_version(node, id_) is Serving.CURRENT)
    if not is_running:
        return CopyConfirmation("", CopyState.STOPPED if state == STOPPED else CopyState.TRIED)
    if not (outcomes and has_page):
        return CopyConfirmation("", CopyState.RUNNING)
    answer = CopyState.ANSWERED if outcomes[-1].result is ConfigResult.HEALTHY else CopyState.UNANSWERED
    return CopyConfirmation("", answer, site_status=outcomes[-1].site_status)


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
