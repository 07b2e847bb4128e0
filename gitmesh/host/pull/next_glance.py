"""Build the snapshot that an idle pull saves for the next glance (`host.pull.glance`)."""

from __future__ import annotations

from msgspec import Struct

from gitmesh import __version__
from gitmesh.core.model import codec
from gitmesh.core.model.declaration import stopped_assignments
from gitmesh.core.model.restarts import has_just_restarted
from gitmesh.host.data.journal import load_journals
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node import wireguard
from gitmesh.host.node.consumers import declared_keys
from gitmesh.host.node.fingerprints import WatchedFiles
from gitmesh.host.node.home import ETC, HOME, REPORT_REQUEST, DamagedStateError
from gitmesh.host.node.log_idle import late_uploaders
from gitmesh.host.node.markers import MARKER, can_have_marker
from gitmesh.host.node.outbox import load_outbox
from gitmesh.host.node.runtime_table import detect_runtime
from gitmesh.host.providers import observation
from gitmesh.host.providers.git_access import account_files
from gitmesh.host.providers.provision import ProvisionResult
from gitmesh.host.pull.glance import Glance, Remote
from gitmesh.host.pull.hub_glance import HubSnapshot, WatchedServer, is_repeatable
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.host.pull.reporting.send import Sender
from gitmesh.host.pull.reporting.surroundings import Surroundings
from gitmesh.host.runtimes.base import SECRETS, Runtime
from gitmesh.host.runtimes.relay_unit import RELAY_RUNNING
from gitmesh.trust.documents import RunState
from gitmesh.trust.root import is_vault

_MANY_SECRETS = 200
"""A vault with more secrets makes its node a hub."""
_UNTESTED_SECONDS = 210
"""How long glances may stand in for the tests of a provider's logins. Every fourth minute's pull is full."""


def watched_files(node: LocalNode) -> WatchedFiles | None:
    """Return a snapshot of the node's configuration, state and applied files, or None on error."""
    try:
        applied = node.state.applied().assignments.values()
        directories = {directory.location for each in applied for directory in each.directories.values()}
        marked = (f"{each}/{MARKER}" for each in directories if can_have_marker(node.root, each))
        network = (f"/{each}" for each in wireguard.managed_files(node.root))
        signals = (RELAY_RUNNING, REPORT_REQUEST)
        paths = sorted(directories.union(marked, network, signals, *(each.files for each in applied)))
        return WatchedFiles.capture(node.root, (ETC, HOME, SECRETS), paths)
    except (OSError, DamagedStateError):
        return None


class IdleProviders(Struct, frozen=True):
    """What a glance needs for the node's vault and providers.

    It compares the `hub` snapshot, if there is one. `skips_logins` means that a server is not in it.
    """

    hub: HubSnapshot | None
    skips_logins: bool


def check_providers(
    node: LocalNode, newest: OpenedBundle, result: PullResult, provided: ProvisionResult
) -> IdleProviders | None:
    """Return what the next glance needs, or None if the vault, a provider or a wait needs a full pull."""
    served, declaration, verified = node.state.served(), newest.declaration, newest.verified
    has_vault, accounts = is_vault(verified.trusted.root, node.name), account_files(declaration)
    if declaration.purging and (served.consumers or served.purged or has_vault or accounts):
        return None
    declared, skips_logins = declared_keys(declaration), False
    for key, each in served.consumers.items():
        provider, contract, _ = key.split("/")
        if provider in declaration.assignments:
            if key not in declared and not each.closed:
                return None  # its removal awaits a report, which a glance does not read
            skips_logins |= (provider, contract) not in provided.steady
    is_hub = len(served.consumers) > observation.MANY_CONSUMERS or len(verified.slice.secrets) > _MANY_SECRETS
    if not (result.settled or (is_hub and not skips_logins and is_repeatable(result))):
        return None
    if not (is_hub or has_vault or accounts):
        return IdleProviders(None, skips_logins)
    servers = tuple(
        WatchedServer.capture(
            node.installed, declaration.assignments[id_].provides[contract].adapter or "", *each
        )
        for (id_, contract), each in provided.steady.items()
    )
    hub = HubSnapshot(
        servers=servers,
        accounts=WatchedFiles.capture(node.root, (), accounts),
        vault=verified.deploy_sha256 if has_vault else None,
        waiting=tuple(result.waiting),
        failed=tuple(result.failed),
        conditions=tuple(result.conditions),
    )
    return IdleProviders(hub, skips_logins)


def is_idle(node: LocalNode, newest: OpenedBundle, result: PullResult, before: WatchedFiles) -> bool:
    """Return whether the next pull has no work. `before` is the file snapshot from this pull's start."""
    bundle = node.state.accepted_name()
    applied = node.state.applied().assignments
    stopped = {each.assignment for each in result.stands if each.way is RunState.STOPPED}
    return not (
        (result.remotes is not None and result.remotes.problem is not None)
        # A repaired drift is only reported for a while and needs no work.
        or any(each.way not in (RunState.DRIFTED, RunState.STOPPED) for each in result.stands)
        or newest.verified.deploy.rollout is not None
        # A glance schedules no follow-up to look for the next restart.
        or any(has_just_restarted(each.restarts, node.now) for each in result.restarts or ())
        # A glance does not read the reports that request a stopped server.
        or (newest.declaration.backup is not None and any(newest.declaration.backup.readers()))
        # Nor would it notice that the command for which a stopped server runs has been killed.
        or any(id_ in applied and not applied[id_].stopped for id_ in stopped_assignments(newest.declaration))
        or not all(each.is_finished for each in load_journals(node.root).values())
        or any(
            each.worked != bundle for id_, each in node.state.run_histories().items() if id_ not in stopped
        )
        or not all(each.pushed for each in load_outbox(node.root).sent_as(node.name))
        # Files changed during this pull need another pull. This check is the slowest, so it comes last.
        or before != watched_files(node)
    )


def next_glance(
    node: LocalNode,
    newest: OpenedBundle,
    result: PullResult,
    *,
    files: WatchedFiles,
    remotes: tuple[Remote, ...],
    runtime: Runtime,
    surroundings: Surroundings,
    providers: IdleProviders,
) -> Glance:
    """Return the snapshot for the next pull to compare. Raises `ContainerError`."""
    times = [each.when for each in load_outbox(node.root).sent_as(node.name)]
    expires = min(newest.verified.deploy.expires, newest.verified.approval.expires)
    if result.backups and result.backups.wake is not None:
        expires = min(expires, result.backups.wake)
    if providers.skips_logins:
        expires = min(expires, node.now + _UNTESTED_SECONDS)
    fits = detect_runtime(node.root.path)
    return Glance(
        node=node.name,
        seq=result.seq,
        runs=result.runs or (),
        previews=result.previews,
        late_logs=late_uploaders(node.root.path, node.now),
        remarks=tuple(result.remarks),
        since=max(times),
        until=min(expires, Sender(node, newest).resend_at(min(times))),
        files=files,
        remotes=remotes,
        fitting=fits,
        runtime=node.installed.runtime or fits,
        snapshot=codec.encode(runtime.snapshot()),
        release=__version__,
        neighbours=surroundings.neighbours,
        disks=surroundings.disks,
        warnings=result.warnings,
        peers=surroundings.peers,
        hub=codec.encode(providers.hub),
        skips_logins=providers.skips_logins,
    )
