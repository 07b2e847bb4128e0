"""`gitmesh pull`: fetch, verify, fill, admit, hold, apply, provide, report. Each is a module in `steps/`.

Most pulls end earlier, in the glance (`cli.entry_point`, `host.pull.glance`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.fsops import RootDir
from gitmesh.host.apply.history import forget_failures
from gitmesh.host.data.journal import TRANSFERS
from gitmesh.host.node.disks import DISK_FULL_ERRNOS
from gitmesh.host.node.fingerprints import WatchedFiles
from gitmesh.host.node.home import BACKUPS, DOWNLOAD_ATTEMPTS, HOME, UPGRADE_UNDO, apply_lock
from gitmesh.host.node.installation import Installation
from gitmesh.host.node.isolation import confine_network
from gitmesh.host.node.programs import ContainerError, has_systemd
from gitmesh.host.node.release_ledger import forget_job_failures
from gitmesh.host.node.state import StateStore
from gitmesh.host.providers.observation import CHECKED_CONSUMERS
from gitmesh.host.pull.connection import keep_connected
from gitmesh.host.pull.extra_pulls import last_poll_time, plan_follow_up, schedule_extra_pulls
from gitmesh.host.pull.first_logins import with_working_logins
from gitmesh.host.pull.follow_remotes import follow_remotes
from gitmesh.host.pull.glance import GLANCE_FILE, Remote, save_glance
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.new_logins import confirm_new_logins
from gitmesh.host.pull.next_glance import check_providers, is_idle, next_glance, watched_files
from gitmesh.host.pull.pull_result import BackupFindings, Notes, PullResult
from gitmesh.host.pull.reporting.surroundings import Surroundings
from gitmesh.host.pull.steps.admit import admit
from gitmesh.host.pull.steps.apply import apply
from gitmesh.host.pull.steps.fetch import FetchResult, fetch, last_accepted
from gitmesh.host.pull.steps.fill import fill
from gitmesh.host.pull.steps.hold import hold
from gitmesh.host.pull.steps.provide import provide
from gitmesh.host.pull.steps.report import StepResults, report, report_full_disk
from gitmesh.host.pull.steps.verify import VerifyResult, reopen, verify
from gitmesh.host.pull.unfinished_work import update_watch
from gitmesh.host.runtimes.podman.foreign_containers import list_local_containers
from gitmesh.host.runtimes.podman.takeover import allow_takeover
from gitmesh.vault.idle import IDLE_RUN, SETTLED_NODES


def pull(
    installed: Installation,
    now: int,
    retry: bool = False,
    *,
    take_over: Collection[str] = (),
    clock: Callable[[], int] | None = None,
    timed: bool = False,
    progress: Callable[[str], None] = lambda _: None,
) -> PullResult:
    """Run one full pull at the Unix time `now`.

    `retry` retries failed declarations. `take_over` names foreign containers that the mesh may replace, now
    or later. `clock` returns the time after slow steps (default: `now`). `timed` means that the timer started
    the pull.

    Raises `InvalidKeyError`, `DamagedStateError`, `BusyError` and `UnknownContainerError`, and
    `VerificationError` or `RepoError` if there is no accepted deploy to fall back to.
    """
    once = partial(_pull_locked, installed, now, clock=clock, timed=timed, progress=progress)
    result = once(retry=retry, take_over=take_over)
    if any((installed.root / TRANSFERS).glob("*")):
        from gitmesh.host.pull.transfers.worker import start_workers  # lazy: rarely needed

        if start_workers(installed, now, retry=retry):
            changes, result = result.new, once(retry=False, take_over=())
            result.new[:0] = (*changes, "continued a data transfer")
    return result


def _pull_locked(
    installed: Installation,
    now: int,
    *,
    retry: bool,
    take_over: Collection[str],
    clock: Callable[[], int] | None,
    timed: bool,
    progress: Callable[[str], None],
) -> PullResult:
    home = installed.root / HOME
    fsops.make_directory(home, 0o755)
    with apply_lock(home), confine_network(installed.root), RootDir(installed.root) as root:
        if root.exists(UPGRADE_UNDO) or root.entries(TRANSFERS):
            from gitmesh.host.pull.transfers.manual_upgrade import clean_up_upgrade  # lazy: rarely needed

            with suppress(ContainerError):  # the next pull tries again
                clean_up_upgrade(root)  # clean up an interrupted upgrade
        if retry:
            forget_failures(StateStore(root), now)
            forget_job_failures(root)
            root.remove_tree(DOWNLOAD_ATTEMPTS)
            for shortcut in (GLANCE_FILE, CHECKED_CONSUMERS, IDLE_RUN, SETTLED_NODES):
                root.remove(shortcut)
        if take_over:
            allow_takeover(root, list_local_containers(), take_over)
        node = replace(LocalNode.read(installed, root, now), progress=progress)
        try:
            return _run_steps(node, clock, timed=timed)
        except OSError as error:
            if error.errno in DISK_FULL_ERRNOS:
                report_full_disk(node)
            raise


def _run_steps(node: LocalNode, clock: Callable[[], int] | None, *, timed: bool) -> PullResult:
    files = watched_files(node)  # taken first: a pull during which these files change is not idle

    fetched = fetch(node, timed=timed)
    earlier_files = fetched.accepted  # those of the last pull, which a second fetch would no longer show
    verified = verify(node, fetched)
    if timed:
        fetched, verified = _deliver_new_logins(node, fetched, verified)
    work = None
    if verified.current is not None:  # otherwise, as on a paused node, the services stay unchanged
        bundle = with_working_logins(node, verified.current, earlier_files=earlier_files, timed=timed)
        filled = fill(node, bundle)
        admitted = admit(node, filled)  # this and `hold` keep services from starting on the wrong data
        admitted = hold(node, admitted)
        applied = apply(node, admitted, clock)
        provided = provide(node, admitted, applied)  # after `apply`, which starts the providers' servers
        work = StepResults(filled, admitted, applied, provided)
    node, switch = follow_remotes(node, verified)  # before `report`, which then goes to the new mailbox
    backups = _check_backups(node, verified, work)
    result, surroundings = report(node, verified, work, backups, switch)

    # The rest makes the next pull prompt and cheap.
    if timed or has_systemd(node.installed.root):
        _prepare_next_pull(node, verified, result, clock() if clock else node.now, timed=timed)
    if work and files and fetched.documents:
        _save_glance_if_idle(
            node, verified, work, result, surroundings, files=files, remotes=fetched.documents.remotes
        )
    return result


def _deliver_new_logins(
    node: LocalNode, fetched: FetchResult, verified: VerifyResult
) -> tuple[FetchResult, VerifyResult]:
    """Set new consumers' logins on the vault's node. If any are new, repeat steps 1 and 2 to deliver them."""
    if changes := confirm_new_logins(node, verified):
        earlier, fetched = verified.notes, fetch(node, timed=True)
        verified = verify(node, fetched)
        verified.notes.new[:0] = (*earlier.new, *changes)
        verified.notes.remarks[:0] = (each for each in earlier.remarks if each not in verified.notes.remarks)
    return fetched, verified


def _save_glance_if_idle(
    node: LocalNode,
    verified: VerifyResult,
    work: StepResults,
    result: PullResult,
    surroundings: Surroundings,
    *,
    files: WatchedFiles,
    remotes: tuple[Remote, ...],
) -> None:
    """Let the next pulls end early for as long as nothing changes."""
    if (newest := verified.newest) is None:
        return
    providers = check_providers(node, newest, result, work.provided.provision)
    if providers is not None and is_idle(node, newest, result, files):
        with suppress(ContainerError):
            glance = next_glance(
                node,
                newest,
                result,
                files=files,
                remotes=remotes,
                runtime=work.applied.runtime,
                surroundings=surroundings,
                providers=providers,
            )
            save_glance(node.root, glance)


def _prepare_next_pull(
    node: LocalNode, verified: VerifyResult, result: PullResult, now: int, *, timed: bool
) -> None:
    """Keep the connection to git, and schedule the polls and the pull that follow a timed pull."""
    newest, documents = verified.newest, verified.documents
    git_failed = newest is None or any(each.subject == "mailbox" for each in result.failed)
    watch = None
    # A ref that could not be read would look like news to every poll.
    if newest and documents and not git_failed and not documents.refused:
        watch = update_watch(node, newest, documents, now)
    if has_systemd(node.installed.root):
        keep_connected(node.root, node.installed, node.now, git_failed=git_failed)
        if timed:
            schedule_extra_pulls(plan_follow_up(result, watch, now, last_poll_time(node.root.path)))


def _check_backups(node: LocalNode, verified: VerifyResult, work: StepResults | None) -> BackupFindings:
    bundle, notes = verified.current, Notes()
    if bundle is None and verified.paused:  # it goes on saving what it runs, as its backup workers do
        bundle = reopen(node, last_accepted(node).accepted, notes, older_root=True)
    if bundle is None:
        return BackupFindings(remarks=notes.remarks, is_unknown=True)
    if bundle.declaration.backup is None and not node.root.exists(BACKUPS):
        return BackupFindings()
    from gitmesh.host.pull.backups.backup_status import check_backups  # lazy: it loads the database drivers

    return check_backups(node, bundle, None if work is None else work.applied.summary.works)
