"""One run of the alerts job: read the status, probe nodes and sites, and send what is new.

On a replica, the job is a *watcher*, which sends only the loss of the lead's node.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.app.alerts.background import in_background
from gitmesh.app.alerts.clone_place import alerts_clone, choose_clone_home, is_cloned
from gitmesh.app.alerts.probes import NODE_PORTS, Baseline, ProbeResults, probe
from gitmesh.app.alerts.settings import JobSettings, read_settings
from gitmesh.app.errors import CommandError
from gitmesh.app.remote.access import local_declaration, node_errors, this_node
from gitmesh.app.status.alert_files import LAST_RUN, MEMORY, SPARE_FOLDER, TESTED, RunOutcome
from gitmesh.app.status.notify import notified_of, notify
from gitmesh.app.status.query import read_status, status_errors
from gitmesh.app.status.webhook import request_url
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.full_disk import (
    StateFile,
    disk_problem,
    has_room,
    make_private,
    temporary_files_with_room,
)
from gitmesh.assess import findings
from gitmesh.assess.incidents import (
    DOWN,
    SETTLING_SECONDS,
    UNWATCHED,
    AlertFinding,
    Sighting,
    key_of,
    open_incidents,
    track,
)
from gitmesh.assess.notices import TEST_KEY, OpenProblems, problems_in
from gitmesh.assess.overview import Overview
from gitmesh.assess.planned_work import pause_findings, retrying_transfers, with_time_for_repairs
from gitmesh.assess.watcher import watcher_findings
from gitmesh.assess.watchlist import Watchlist, build_watchlist
from gitmesh.core.model.alerts import is_alerts_command
from gitmesh.core.model.ids import node_of
from gitmesh.host.node.home import HOME

GIT_SECONDS = 35.0
"""How long a run waits for git. The probes run meanwhile, which leaves time to send within the minute."""
_FIRST_CLONE_SECONDS = 120.0
"""The wait for a new clone. A clone that is cut off starts again from the beginning."""
_UNDELIVERED_KEY = "undelivered: "


class _Memory(Struct, frozen=True):
    """What the run at the Unix time `ran` knew. `warnings` are the problems that are no incidents."""

    ran: int = 0
    watched: Watchlist = field(default_factory=Watchlist)
    baseline: Baseline = field(default_factory=Baseline)
    sightings: Mapping[str, Sighting] = field(default_factory=dict)
    warnings: OpenProblems = field(default_factory=lambda: OpenProblems({}))

    @property
    def alerted_nodes(self) -> set[str]:
        """Return the nodes whose loss is an incident."""
        leaders = (each.finding for key, each in self.sightings.items() if each.incident == key)
        return {each.subject for each in leaders if each.kind == DOWN}


class _Reading(Struct, frozen=True):
    """The status in git, or the `error` that prevented reading it and the last known watchlist."""

    watched: Watchlist
    overview: Overview | None = None
    error: str = ""
    disk: str = ""
    """Whether the node's disk is `full` or `read-only`."""


def run_alerts(root: Path, history: Path, environment: Mapping[str, str]) -> RunOutcome:
    """Run the job on the node at `root`. Its other files are beside `history`. Raises `CommandError`.

    Without a `history`, it sends a test message and learns again how each site can be reached.
    """
    with node_errors("status --as-node"):
        if not (node := this_node(root)):
            raise CommandError("--as-node was given, but this machine is no node", "gitmesh add alerts")
        settings, folder = read_settings(environment, root), history.parent
        spare = root / SPARE_FOLDER.lstrip("/")
        sent, known = StateFile(history, spare), StateFile(folder / MEMORY, spare)
        with fsops.exclusive_lock(_make_folder(folder, spare)), temporary_files_with_room(spare):
            before, lead = _load(known.current), _lead_node(root)
            # A watcher sends no test message, so it has no history until its first alert.
            memory = _observe(root, node, before, relearn=not (lead or sent.current.exists()), lead=lead)
            unsaved = _save(known, memory)
            if lead:
                settings = replace(settings, heartbeat=None)  # it would hide the lead's silence
                problems = _watcher_problems(memory, lead)
            else:
                problems = _problems(memory, node)
            errors = _send(settings, problems, sent, memory.ran, unsaved)
            outcome = RunOutcome(errors, _unwatched(memory))
            _save(StateFile(folder / LAST_RUN, spare), outcome)
    return outcome


def _lead_node(root: Path) -> str:
    """Return the alerting node if this node only watches it, or else an empty string."""
    for spec in local_declaration(root).assignments.values():
        if spec.lead and any(is_alerts_command(each.spec.command) for each in spec.jobs.values()):
            return node_of(spec.lead)
    return ""


def _make_folder(folder: Path, spare: Path) -> Path:
    """Create and return `folder`, or `spare` if the disk has no room even for that."""
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError:
        if not make_private(spare):
            raise
        return spare
    return folder


def _save(file: StateFile, content: Struct) -> list[str]:
    """Return an error instead of raising it, because the alert must still be sent."""
    try:
        file.write(msgspec.json.encode(content))
    except OSError as error:
        return [f"cannot save {file.path}: {error.strerror}"]
    return []


def _load(file: Path) -> _Memory:
    """Return the memory. It can be learned again, so a damaged file must not stop the alerts."""
    with suppress(FileNotFoundError, msgspec.DecodeError):
        return msgspec.json.decode(file.read_bytes(), type=_Memory)
    return _Memory()


def _observe(root: Path, node: str, before: _Memory, *, relearn: bool, lead: str = "") -> _Memory:
    """Read git while probing the last known targets, and return the updated memory."""
    home = choose_clone_home(root)
    limit = GIT_SECONDS if is_cloned(root, home) else _FIRST_CLONE_SECONDS
    now, deadline = int(time.time()), time.monotonic() + limit
    pending = in_background(partial(_read_git, root, node, home))
    known = {} if relearn else before.baseline.sites
    results = probe(before.watched, known)
    reading = _with_disk_problem(_await_reading(pending, deadline, before.watched), root, home)
    results = _with_new_targets(results, before.watched, reading.watched)
    baseline = results.learn(before.baseline, reading.watched)
    if lead:
        # If the service leaves a dead node, the alert about that node must still end only with its cause.
        guarded = {lead, *before.alerted_nodes}
        dead = [each for each in results.dead_nodes(baseline) if each in guarded]
        failed = results.failed_sites(baseline, reading.watched)
        is_isolated = len(results.nodes) > 1 and not any(results.nodes.values())
        found = list(watcher_findings(reading.watched, dead, failed, node, lead, is_isolated=is_isolated))
        if lead in reading.watched.nodes.keys() - baseline.nodes.keys():
            found.append(findings.unwatched_node_finding(lead, node, NODE_PORTS))
    else:
        found = list(_findings(node, reading, results, baseline, before))
    # The causes become incidents, which leaves the expiries and warnings.
    warnings = problems_in(replace(reading.overview, causes=())) if reading.overview else before.warnings
    return _Memory(now, reading.watched, baseline, track(before.sightings, found, before.ran, now), warnings)


def _read_git(root: Path, node: str, home: str) -> _Reading:
    with status_errors(None, advise=False), alerts_clone(root, home) as (clone, credentials):
        overview = read_status(clone, credentials, all_repairs=True)
        return _Reading(build_watchlist(overview.status, open_mesh(clone, quiet=True).mesh, node), overview)


def _with_disk_problem(reading: _Reading, root: Path, home: str) -> _Reading:
    """Add the disk's state. If the clone had no room, the git host is not to blame for the error."""
    disk = disk_problem(root / HOME)
    if reading.error and not has_room(root / home):
        return replace(reading, error="", disk=disk or "full")
    return replace(reading, disk=disk)


def _await_reading(pending: Future[_Reading], deadline: float, last_known: Watchlist) -> _Reading:
    try:
        return pending.result(max(0, deadline - time.monotonic()))
    except TimeoutError:
        return _Reading(last_known, error="the git host did not respond in time")
    except CommandError as error:
        return _Reading(last_known, error=error.message)
    except OSError as error:
        return _Reading(last_known, error=str(error))


def _with_new_targets(results: ProbeResults, old: Watchlist, new: Watchlist) -> ProbeResults:
    """Add the results for the targets that git has just revealed."""
    nodes = {name: address for name, address in new.nodes.items() if old.nodes.get(name) != address}
    added = probe(Watchlist(nodes, tuple(each for each in new.sites if each not in results.sites)), {})
    return ProbeResults({**results.nodes, **added.nodes}, {**results.sites, **added.sites})


def _findings(
    node: str, reading: _Reading, results: ProbeResults, baseline: Baseline, before: _Memory
) -> Iterator[AlertFinding]:
    """Yield this run's findings, causes before symptoms."""
    watched, overview = reading.watched, reading.overview
    status = overview.status if overview else None
    yield from findings.dead_node_findings(watched, results.dead_nodes(baseline), node)
    if overview:
        reported = findings.reported_findings(overview, watched, node)
        yield from with_time_for_repairs(reported, overview, watched)
        yield from pause_findings(overview, watched)
    if reading.disk:
        yield findings.disk_finding(watched, node, reading.disk, f"/{HOME}")
    if reading.error:
        yield findings.git_finding(watched, reading.error, node)
    earlier = (each.finding for each in before.sightings.values() if each.last == before.ran)
    yield from findings.unassessed(earlier, status)
    busy = findings.deploying(status) | retrying_transfers(status) if status else set()
    if _uptime() < SETTLING_SECONDS:
        busy.add(node)
    failed = results.failed_sites(baseline, watched)
    starting = watched.failing_with(busy)
    pausable = watched.failing_with(findings.backing_up(status) if status else ())
    yield from findings.site_findings(watched, failed, starting, pausable)
    for each in sorted(watched.nodes.keys() - baseline.nodes.keys()):
        yield findings.unwatched_node_finding(each, node, NODE_PORTS)
    unknown = [each for each in watched.sites if each.url not in baseline.sites]
    yield from findings.unwatched_site_findings(unknown, node, starting)


def _uptime() -> float:
    return time.clock_gettime(time.CLOCK_MONOTONIC)


def _problems(memory: _Memory, node: str) -> OpenProblems:
    """Return the open problems. The test message is one that never ends, so each destination gets it once."""
    incidents, warnings = open_incidents(memory.sightings, memory.ran), memory.warnings
    test = {TEST_KEY: f"this is a test message from {node}, which will send the mesh's alerts here"}
    return OpenProblems({**test, **incidents.causes, **warnings.causes}, incidents.unknown + warnings.unknown)


def _watcher_problems(memory: _Memory, lead: str) -> OpenProblems:
    """Return the open problems about lost nodes. A former lead leaves all others to its successor."""
    incidents = open_incidents(memory.sightings, memory.ran)
    own = (f"({DOWN})", key_of(lead, UNWATCHED), _UNDELIVERED_KEY)
    causes = {key: text for key, text in incidents.causes.items() if key.endswith(own)}
    return OpenProblems(causes, incidents.unknown, scope=own)


def _send(
    settings: JobSettings, problems: OpenProblems, history: StateFile, now: int, unsaved: list[str]
) -> list[str]:
    """Deliver the notices, and return the errors, including `unsaved`. Any of them stops the heartbeat."""
    tested = notified_of(TEST_KEY, history.current)
    send = partial(
        notify,
        settings.mesh,
        settings.destinations,
        history_file=history.path,
        now=now,
        memory=history.memory,
    )
    errors = list(send(replace(problems, unknown=(*problems.unknown, _UNDELIVERED_KEY))))
    if len(errors) < len(settings.destinations):  # tell a destination that works whether the other does
        undelivered = {_UNDELIVERED_KEY: "\n".join(errors)} if errors else {}
        errors = list(send(replace(problems, causes={**problems.causes, **undelivered})))
    if notified_of(TEST_KEY, history.current) - tested:
        with suppress(OSError):  # without this file, `gitmesh add alerts` only repeats the test
            fsops.write(history.path.with_name(TESTED), b"", 0o600)
    errors += unsaved
    if settings.heartbeat is None or errors:
        return errors
    failure = request_url(settings.heartbeat.reveal().decode(), None, now, settings.authority)
    return [f"could not request the heartbeat URL: {failure.cause}"] if failure else []


def _unwatched(memory: _Memory) -> list[str]:
    """Return a note for each target that has never responded."""
    current = (each.finding for each in memory.sightings.values() if each.last == memory.ran)
    return [each.text for each in current if each.kind == UNWATCHED]
