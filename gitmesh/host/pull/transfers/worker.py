"""Advance a transfer outside the pull: read the peers' reports, run the next step and report it.

With systemd, each transfer has a service that polls git until the outcome. Otherwise, each pull is followed
by the steps that are possible without waiting.
"""

from __future__ import annotations

import os
import secrets
import sys
import time
from collections.abc import Callable
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from gitmesh.core.data import handover
from gitmesh.core.data.handover import FINAL, OUTCOMES, AwaitPeers, Enter, has_reached
from gitmesh.core.model.codec import encode
from gitmesh.core.model.condition import Condition, with_start_times
from gitmesh.core.model.controller_job import CONTROLLER_UNITS
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.trait import Trait
from gitmesh.core.model.transfer import Offer, Storage, TransferProgress
from gitmesh.core.model.transfer import TransferPhase as Phase
from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.host.backup import relay
from gitmesh.host.backup.restore_space import check_restore
from gitmesh.host.data import joint_cutover, stop_order
from gitmesh.host.data.drivers import rsync
from gitmesh.host.data.drivers.base import (
    DownloadError,
    NoSpaceError,
    NotYetError,
    PartContext,
    RehearsalError,
    SourceDriver,
    TransferError,
)
from gitmesh.host.data.executor import Executor, RemoteExports
from gitmesh.host.data.journal import TRANSFERS, VOLATILE, load_journals, load_state
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.redact import without_secrets
from gitmesh.host.node.data_lock import data_lock, is_fenced
from gitmesh.host.node.disks import full_disks
from gitmesh.host.node.home import HOME, SERVICE, BusyError, apply_lock, between_pulls
from gitmesh.host.node.installation import Installation
from gitmesh.host.node.outbox import load_outbox, mailbox_ref
from gitmesh.host.node.packages import install_package
from gitmesh.host.node.programs import has_systemd, run
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.reporting.node_documents import last_reported
from gitmesh.host.pull.reporting.send import Sender
from gitmesh.host.pull.reporting.transfer_reports import (
    TransferObstacle,
    fetch_progress,
    reported_progress,
    transfer_findings,
)
from gitmesh.host.pull.steps.fetch import last_accepted
from gitmesh.host.pull.steps.verify import reopen
from gitmesh.host.pull.transfers.drivers import source_driver, target_driver
from gitmesh.host.runtimes.podman.download import INHERITED_ENV_SUFFIXES
from gitmesh.host.runtimes.units import description_lines
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.keys import raw_sealing_key
from gitmesh.trust.seal import open_issued, seal_issued
from gitmesh.trust.secret import Secret

_CUT_OVER_POLL_SECONDS, _POLL_SECONDS, _STUCK_POLL_SECONDS = 0.5, 2, 20
_MAX_QUICK_POLLS = 120
"""Git hosts limit request rates, and a second matters little in a long cut-over."""
_PROGRESS_SECONDS, _MAX_PROGRESS_SECONDS = 15, 120
"""Each progress report is a push, so a long step reports less often."""
_MAX_BACK_OFF_SECONDS = 1800
_FOLLOW_UP_PULLS, _FOLLOW_UP_SECONDS = 12, 2.5
"""The pulls after a provider has moved, in which the vault and the nodes exchange new logins."""


def start_workers(installed: Installation, now: int, *, retry: bool) -> bool:
    """Start or run the workers of unfinished transfers. Return whether any has already made progress."""
    with RootDir(installed.root) as root:
        before = load_journals(root)
        for id_, journal in before.items():
            if retry:
                root.remove(f"{VOLATILE}/{id_}/back-off")
            if retry and journal.progress.phase is Phase.ABORTED:
                root.write(f"{VOLATILE}/{id_}/retry-{journal.progress.attempt}", b"")
            if journal.is_finished:
                continue
            if has_systemd(installed.root):
                properties = (*description_lines(f"transfers the data of {journal.transfer.assignment}"),
                              ("SyslogIdentifier", "gitmesh"), ("UMask", "0077"), ("LimitCORE", "0"),
                              ("Restart", "on-failure"), ("RestartSec", "5"))  # fmt: skip
                run(  # this fails harmlessly if the service is running
                    *("systemd-run", "--quiet", "--collect", f"--unit=gitmesh-transfer-{id_}"),
                    *(f"--property={key}={value}" for key, value in properties),
                    *(f"--setenv={name}" for name in os.environ if name.endswith(INHERITED_ENV_SUFFIXES)),
                    *(sys.executable, "-P", "-m", "gitmesh", "pull", f"--transfer={id_}"),
                )
            else:
                _TransferWorker(installed, root, id_, lambda: now, lambda _: None).advance()
        return not has_systemd(installed.root) and load_journals(root) != before


def run_worker(installed: Installation, id_: str, log: Callable[[str], None]) -> None:
    """Work on a transfer until it has an outcome, then have the node apply that outcome."""
    with RootDir(installed.root) as root:
        worker = _TransferWorker(installed, root, id_, lambda: int(time.time()), log)
        while (delay := worker.advance()) is not None:
            time.sleep(delay)
        journal = load_journals(root).get(id_)
    if journal and journal.is_finished:
        for _ in range(_FOLLOW_UP_PULLS if journal.transfer.holds else 2):
            next_start = time.monotonic() + _FOLLOW_UP_SECONDS
            run("systemctl", "reset-failed", SERVICE)  # a group's workers could exceed the start rate limit
            run("systemctl", "start", SERVICE)
            time.sleep(max(0, next_start - time.monotonic()))
        # The next move or purge needs a deploy that records this outcome. Other nodes have no such unit.
        run("systemctl", "start", "--all", "--no-block", CONTROLLER_UNITS)


class _TransferWorker:
    """One transfer's connection to the other participants."""

    _node: LocalNode
    _bundle: OpenedBundle
    _executor: Executor

    def __init__(
        self,
        installed: Installation,
        root: RootDir,
        id_: str,
        clock: Callable[[], int],
        log: Callable[[str], None],
    ) -> None:
        self._installed, self._root, self._id, self._clock = installed, root, id_, clock
        self._peers: dict[str, TransferProgress] = {}
        self._log, self._bundle_name, self._quick_polls = log, "", 0
        self._published: object = None
        self._shown_at = self._entered_at = time.monotonic()
        self._back_off = self._tried_at = self._retry_at = 0

    @property
    def _own(self) -> TransferProgress:
        return self._executor.journal.progress

    @property
    def _is_downloading(self) -> bool:
        """Return whether this is a restore whose data this node has not staged yet."""
        is_early = self._own.phase in (Phase.PREPARING, Phase.OFFERED)
        return is_early and self._executor.transfer.has_source(Storage.POINT)

    @property
    def _is_relaying(self) -> bool:
        """Return whether this node downloads parts for providers."""
        has_point = any(not each.source.log for each in self._executor.outgoing)
        return self._is_downloading and has_point

    def advance(self) -> float | None:
        """Run all possible steps. Return the seconds until the next try, or None if nothing is left."""
        with suppress(BusyError, FileNotFoundError), apply_lock(self._root.path / TRANSFERS / self._id):
            if not self._load():
                return None
            if self._clock() < self._retry_at and self._root.exists(f"{VOLATILE}/{self._id}/back-off"):
                return _STUCK_POLL_SECONDS
            self._tried_at = self._clock()
            try:
                self._read_peers()
                with data_lock(self._root.path, self._executor.transfer.as_):
                    delay = self._run_steps()
            except joint_cutover.GroupNotReadyError as why:
                self._note(str(why))
                self._executor.record(error="")
                delay = self._quick_poll() if why.is_urgent else _POLL_SECONDS
            except (BusyError, NotYetError) as why:
                joint_cutover.withhold_stop(self._root, self._executor.journal)
                self._note(str(why))
                if isinstance(why, NotYetError) and self._is_downloading:
                    self._executor.record(
                        error=""
                    )  # the last error is outdated, and this wait can last hours
                delay = _POLL_SECONDS
            except Exception as error:  # whatever went wrong, the application must not stay stopped
                joint_cutover.withhold_stop(self._root, self._executor.journal)
                delay = self._fail(error)
            self._publish()
            return delay
        return None

    def _load(self) -> bool:
        """Read the journal and the newest accepted declaration. Return False if either is missing."""
        node = self._node = LocalNode.read(self._installed, self._root, self._clock())
        journal, name = load_journals(self._root).get(self._id), node.state.accepted_name()
        if name != self._bundle_name and (bundle := reopen(node, last_accepted(node).accepted, Notes())):
            self._bundle, self._bundle_name = bundle, name
            self._retry_at = 0  # the deployment may fix the cause or cancel the transfer
        if journal is None or not self._bundle_name:
            return False
        self._executor = Executor(
            root=self._root,
            node=node.name,
            journal=replace(
                journal, transfer=self._bundle.declaration.transfers.get(self._id, journal.transfer)
            ),
            source=self._source,
            target=partial(target_driver, node, self._bundle),
            doing=self._show_progress,
        )
        return True

    def _source(self, context: PartContext) -> SourceDriver | None:
        if context.part.source.kind is Storage.POINT:
            context = replace(context, doing=self._show_download)
        return source_driver(self._node, self._bundle, context)

    def _run_steps(self) -> float | None:
        while self._load():  # a revert may arrive during a long step
            executor = self._executor
            executor.settle()
            step = self._next_step()
            if isinstance(step, AwaitPeers):
                self._store_batches()
                self._serve()
                return self._await(step)
            self._enter(step)
        return None

    def _enter(self, step: Enter) -> None:
        executor, phase = self._executor, step.phase
        self._check_obstacle(phase)
        if executor.transfer.group:
            joint_cutover.await_group(self._root, executor.node, executor.journal, phase, self._clock())
        copies = phase in (Phase.READY, Phase.STAGED) and executor.incoming
        if (
            phase is Phase.OFFERED
            and (executor.incoming or executor.outgoing)
            and has_systemd(self._root.path)
        ):
            install_package("rsync")
        elif phase is Phase.STOPPED:
            self._serve()  # after a reboot
        elif copies and executor.outgoing:
            self._serve()  # let the peers copy at the same time
            self._publish()
        remote = self._remote_exports() if copies else {}
        if copies or (phase is Phase.OFFERED and executor.outgoing):
            self._check_space()
        if phase is Phase.OFFERED and self._is_relaying and relay.offer_next_batch(executor):
            self._back_off = 0
            return
        self._note("copying")
        self._shown_at = self._entered_at = time.monotonic()
        if phase is Phase.RELEASED:
            relay.offer_late_changes(executor)
        elif phase is Phase.STAGED:
            relay.stage_late_changes(executor, remote)
        # Let a running pull finish before the stop, or it would delay the report of that stop.
        stops = phase is Phase.STOPPED and executor.journal.writers
        with between_pulls(self._root.path / HOME) if stops else nullcontext():
            if stops and executor.transfer.group and has_systemd(self._root.path):
                stop_order.await_turn(self._root, executor.journal)
            executor.enter(step, remote, self._clock())
        self._back_off = 0
        if phase is Phase.STOPPED:
            self._quick_polls = 0  # waiting for the group's slowest copy may have used them up
        self._log(f"{executor.transfer.assignment}: transfer {self._id} is {phase}")
        if copies and phase is Phase.READY:
            self._read_peers()

    def _check_space(self) -> None:
        if self._is_downloading:
            check_restore(self._executor, self._peers.get(self._executor.transfer.reader))

    def _store_batches(self) -> None:
        """On a target's node, accept what the reader of a restore has offered so far."""
        executor = self._executor
        reader = self._peers.get(executor.transfer.reader)
        if reader is None or reader.attempt != self._own.attempt or reader.relayed is None:
            return
        if self._is_downloading and executor.incoming:
            remote = self._remote_exports()
            self._check_space()
            relay.store_batches(executor, reader, remote)
            self._back_off = 0

    def _read_peers(self) -> None:
        transfer = self._executor.transfer
        # This cache is in memory, so that a node with a full disk still learns the outcome.
        cache, names = (
            self._root.path / VOLATILE / self._id / "git",
            transfer.nodes.keys() - {self._node.name},
        )
        self._peers |= fetch_progress(self._node, cache, self._bundle.declaration.mesh, transfer, names)

    def _next_step(self) -> Enter | AwaitPeers:
        transfer, name, own = self._executor.transfer, self._node.name, self._own
        if self._id not in self._bundle.declaration.transfers:
            return handover.step_when_withdrawn(transfer, name, own)
        for id_, earlier in load_journals(self._root).items() if own.phase is Phase.PREPARING else ():
            if id_ == self._id:
                break
            if id_ == transfer.undoes and earlier.progress.phase is Phase.CANCELLED:
                return Enter(Phase.CANCELLED)
            is_open = not earlier.is_finished or is_fenced(self._root.path, transfer.as_)
            if earlier.transfer.as_ == transfer.as_ and is_open:
                raise NotYetError("waiting for the previous transfer to end")
        if own.phase is Phase.READY and is_fenced(self._root.path, transfer.as_):
            return Enter(Phase.STOPPED)  # finish an interrupted stop
        is_retried = self._root.exists(f"{VOLATILE}/{self._id}/retry-{own.attempt}")
        if is_retried and own.phase is Phase.ABORTED and name == transfer.leader:
            return Enter(Phase.PREPARING)
        if transfer.group:
            return joint_cutover.next_step(
                self._root, name, self._executor.journal, self._peers, self._clock()
            )
        return handover.next_step(transfer, name, own, self._peers, self._clock())

    def _check_obstacle(self, phase: Phase) -> None:
        """Raise an error if `phase` leads to the cut-over, but the application could not start afterwards."""
        stops = phase is Phase.STOPPED and self._node.name == handover.stopping_node(self._executor.transfer)
        if phase is Phase.READY or (stops and not is_fenced(self._root.path, self._executor.transfer.as_)):
            obstacle = load_state(self._root, f"{VOLATILE}/{self._id}/obstacle", TransferObstacle)
            if obstacle is None or self._last_report().get("paused"):
                raise NotYetError(f"waiting for {self._node.name} to pull")
            if obstacle.why:
                raise (TransferError if obstacle.is_error else NotYetError)(obstacle.why)

    def _await(self, step: AwaitPeers) -> float | None:
        """Record what the node is waiting for, and return the polling interval."""
        if not step.nodes:
            return None
        reader = self._peers.get(self._executor.transfer.reader, TransferProgress())
        if self._is_downloading and (batch := sum((reader.relayed or {}).values())):
            self._note(f"waiting for {', '.join(step.nodes)} after batch {batch}")
        elif self._own.phase is not Phase.PREPARING or not any((self._own.relayed or {}).values()):
            self._note(f"waiting for {', '.join(step.nodes)}")  # between batches, keep showing the bytes
        is_late = self._clock() - self._executor.journal.started > handover.SILENT_SECONDS
        joined = {name for name, each in self._peers.items() if each.attempt == self._own.attempt}
        absent = [each for each in step.nodes if each in step.silent or (is_late and each not in joined)]
        why = (
            f"{each} is paused or not reporting (if it is lost: gitmesh what-if {each})" for each in absent
        )
        self._executor.record(error="; ".join(why))
        everyone = (self._own, *(self._peers.get(each) for each in step.nodes), *self._peers.values())
        if not absent and all(has_reached(each, Phase.READY) for each in everyone):
            return self._quick_poll()
        return _STUCK_POLL_SECONDS if any(each and each.error for each in everyone) else _POLL_SECONDS

    def _quick_poll(self) -> float:
        self._quick_polls += 1
        return _CUT_OVER_POLL_SECONDS if self._quick_polls < _MAX_QUICK_POLLS else _POLL_SECONDS

    def _fail(self, error: Exception) -> float:
        """Abort a failed rehearsal, a restore without space or an undecided cut-over. Retry other steps."""
        executor, fix = self._executor, isinstance(error, TransferError) and error.command
        lines = (*(str(error) or repr(error)).splitlines(), *([f"try: {fix}"] if fix else ()))
        why = without_secrets(f"on {executor.node}, {'; '.join(map(str.strip, lines))}", self._bundle)[:1000]
        if why != self._own.error:
            self._log(f"{executor.transfer.assignment}: transfer {self._id} failed {why}")
        is_down = has_reached(self._own, Phase.STOPPED) or (
            self._own.phase is Phase.READY and is_fenced(self._root.path, executor.transfer.as_)
        )
        if self._own.phase is Phase.READY and joint_cutover.is_switching(self._root, executor.journal):
            is_down = True  # the stopped members would wait for this one indefinitely
        places = (HOME, *(each.target.location for each in executor.incoming))
        is_full = any(full_disks(self._root.path, places))
        is_refused = self._is_downloading and (is_full or isinstance(error, NoSpaceError))
        aborts = is_down or is_refused or isinstance(error, RehearsalError)
        if aborts and handover.may_give_up(executor.transfer, executor.node, self._own):
            executor.enter(Enter(Phase.ABORTED, why), {}, self._clock())
            with suppress(Exception):  # the next try reports this
                executor.settle()
            return 0
        if self._is_downloading:
            self._delay_next_try(error)
        elif self._own.phase is Phase.OFFERED and is_full:
            executor.discard()  # other services need the space
        executor.record(error=self._own.error or why if self._own.phase is Phase.ABORTED else why)
        return _STUCK_POLL_SECONDS

    def _delay_next_try(self, error: Exception) -> None:
        """Double the wait after a costly try. A download that worked for long starts it afresh."""
        duration, is_download = self._clock() - self._tried_at, isinstance(error, DownloadError)
        if not is_download and duration < _STUCK_POLL_SECONDS:  # such as a provider that is still starting
            return
        doubled = 0 if is_download and duration > _MAX_BACK_OFF_SECONDS else 2 * self._back_off
        self._back_off = min(doubled or _STUCK_POLL_SECONDS, _MAX_BACK_OFF_SECONDS)
        self._retry_at = self._clock() + self._back_off
        self._root.write(f"{VOLATILE}/{self._id}/back-off", b"")  # `pull --retry` removes it

    # --- rsync between nodes ---

    def _address(self, name: str) -> str:
        """Return a participant's address. Nodes in folders (`--root`) all use this machine."""
        is_real = self._root.path.resolve() == Path("/")
        return self._executor.transfer.nodes[name].address if is_real else "127.0.0.1"

    def _serve(self) -> None:
        """Keep the rsync daemon running while this node has exports. Each start has new passwords."""
        executor, name, nodes = self._executor, self._node.name, self._executor.transfer.nodes
        has_exports = self._own.phase is not Phase.PREPARING or self._own.relayed is not None
        if not executor.outgoing or not has_exports or self._own.phase in OUTCOMES:
            return
        if self._own.offer and rsync.daemon_pid(executor.daemon_home):
            return
        executor.record(offer=None)
        shares, passwords, exports = {}, {}, executor.journal.exports
        for part in executor.outgoing:
            reader = part.target.node
            passwords[reader] = Secret(secrets.token_hex(32).encode())
            for kind, folder in (
                ("data", Path(exports[part.name][0])),
                ("changes", executor.changes_folder(part)),
            ):
                shares[f"{kind}.{part.name}"] = rsync.Share(folder, reader, self._address(reader))
        fixed = rsync.GROUP_PORTS if executor.transfer.group else rsync.PORTS
        ports = fixed if has_systemd(self._root.path) else (0,)
        with exclusive_lock(self._root.path / TRANSFERS):  # other workers would choose the same port
            port = rsync.start_daemon(executor.daemon_home, self._address(name), ports, shares, passwords)
        seal = partial(seal_issued, mesh=self._bundle.declaration.mesh, node=name, epoch=0, secret=self._id)
        sealed = {to: seal(each, vault=raw_sealing_key(nodes[to].seal)) for to, each in passwords.items()}
        executor.record(offer=Offer(port, sealed, {part: size for part, (_, size) in exports.items()}))

    def _remote_exports(self) -> RemoteExports:
        found, name, mesh = {}, self._node.name, self._bundle.declaration.mesh
        key = self._node.keys.for_slice(self._bundle.files["slice.json"]).seal
        for part in (each for each in self._executor.incoming if each.source.node != name):
            peer = part.source.node
            if (offer := self._peers[peer].offer) is None:
                if self._peers[peer].error:
                    raise TransferError(f"{peer} is not serving its data")
                raise NotYetError(f"waiting for {peer}")
            password = open_issued(offer.passwords[name], mesh, peer, epoch=0, secret=self._id, key=key)
            url = f"rsync://{name}@[{self._address(peer)}]:{offer.port}"
            origin = rsync.RsyncOrigin(
                f"{url}/data.{part.name}", f"{url}/changes.{part.name}/files", password
            )
            found[part.name] = (origin, offer.sizes[part.name])
        return found

    # --- reporting ---

    def _note(self, activity: str) -> None:
        self._root.update(f"{VOLATILE}/{self._id}/activity", without_secrets(activity, self._bundle).encode())

    def _is_progress_due(self) -> bool:
        interval = _PROGRESS_SECONDS + (self._shown_at - self._entered_at) / 10
        return time.monotonic() > self._shown_at + min(interval, _MAX_PROGRESS_SECONDS)

    def _show_download(self, activity: str) -> None:
        """Report a download, which can take days, and interrupt it once the restore is cancelled."""
        self._note(activity)
        if not self._is_progress_due():
            return
        running = self._executor
        running.record(error="")  # the storage responds again
        try:
            self._load()
            self._read_peers()
            step = self._next_step()
        finally:
            self._executor = running
        if isinstance(step, Enter) and step.phase in OUTCOMES:
            raise NotYetError("stopping the download")
        self._show_progress(activity)

    def _show_progress(self, activity: str) -> None:
        if self._is_progress_due():
            self._shown_at = time.monotonic()
            self._note(activity)
            with suppress(BusyError), apply_lock(self._root.path / HOME):  # a driver may hold this lock
                self._push_report()

    def _last_report(self) -> dict[str, Json]:
        return dict(load_outbox(self._root).last_sent(mailbox_ref("report", self._node.name)).said or {})

    def _publish(self) -> None:
        if self._published != self._own and self._executor.transfer.nodes:
            with exclusive_lock(self._root.path / HOME):
                self._push_report()

    def _push_report(self) -> None:
        """Push the last pull's report with the current progress, which is much faster than another pull."""
        node, content = replace(self._node, now=self._clock()), self._last_report()
        if "transfers" not in content:
            return
        before = last_reported(load_outbox(self._root), node.name, "conditions", Condition)
        found = with_start_times((each.condition for each in transfer_findings(node)), before, node.now)
        others = (each for each in before if not each.reason.has(Trait.TRANSFER))
        if self._own.phase not in FINAL:  # otherwise the pull that starts the application replaces them
            content["conditions"] = encode(tuple(dict.fromkeys((*others, *found))))
        content["transfers"] = encode(reported_progress(node, is_paused=bool(content.get("paused"))))
        sender, contents = Sender(node, self._bundle), {mailbox_ref("report", node.name): content}
        try:
            sender.push(contents)
            self._published = self._own
        except (RepoError, OSError):
            sender.report_from_memory(contents)
