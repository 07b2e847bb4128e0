"""Decide which refs a node polls, and whether the work to which it is a party has made progress.

Progress is a change in what the node is asked to do, or in what it tells other parties. A deploy for other
nodes, a renewal and a resent document are none, so they make no node poll quickly.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.model.controller_job import CONTROLLER_MODULE
from gitmesh.core.model.heartbeat import TIMER_SECONDS, shortest_interval
from gitmesh.core.model.ids import module_of
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.outbox import load_outbox, mailbox_ref
from gitmesh.host.pull.extra_pulls import WATCH_FILE, Watch, load_watch
from gitmesh.host.pull.fetch_documents import FetchedDocuments
from gitmesh.host.pull.glance import Remote
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.node_rollout import held_assignments
from gitmesh.host.pull.poll_script import QuickPolls, WatchedRefs
from gitmesh.trust.documents import FRESH_REF
from gitmesh.trust.shortcuts import fingerprint, save_shortcut
from gitmesh.vault.mailbox import CONFIRMS, SEALED

_CONTROLLER_INPUTS = ("refs/heads/main", "refs/gitmesh/approval")
_ANSWERS = "refs/gitmesh/answers/"
_DEPLOY_SECONDS = 5
"""How long the controller usually needs in a small mesh, once it has seen a merge."""


def update_watch(node: LocalNode, newest: OpenedBundle, fetched: FetchedDocuments, now: int) -> Watch:
    """Save and return the node's watch."""
    declaration, installed, vault_refs = newest.declaration, node.installed, fetched.vault_refs
    has_controller = CONTROLLER_MODULE in map(module_of, declaration.assignments)
    work = fingerprint(
        _node_work(node, newest),
        vault_refs and {ref: commit for ref, commit in vault_refs.items() if ref.startswith(SEALED)},
        has_controller and _controller_work(newest),
    )
    last, shared = load_watch(installed.root), shortest_interval(len(declaration.hosts))
    interval = max(declaration.poll_interval, shared)
    origin, mailbox = fetched.remotes[0], fetched.remotes[-1]
    idle = [_watched(origin, (FRESH_REF,), _commits_below(origin.commits, FRESH_REF))]
    busy = [*idle, _mailbox_refs(mailbox, vault_refs)]
    inputs, merges = _watched(origin, _CONTROLLER_INPUTS, None), []
    if has_controller:
        merges.append(replace(inputs, is_awaited=True))
        if _awaits_reports(newest):
            # Only the vault's refs show the end of a rotation.
            busy.append(_watched(mailbox, (mailbox_ref("report", "*"), f"{SEALED}*"), None))
    if shared < interval < TIMER_SECONDS:  # the node's wait then overlaps the controller's
        quick = QuickPolls(count=(interval + _DEPLOY_SECONDS) // shared, gap=shared)
        merges.append(replace(inputs, quick_polls=quick))
    watch = Watch(
        work=work,
        since=min(last.since, now) if last is not None and last.work == work else now,
        # Everybody waits for these two, and a mesh has only one of each.
        shortest=1 if has_controller or vault_refs is not None else shared,
        interval=interval,
        # Merges come first, because the node's own poll then sees what a woken controller has published.
        idle=(*merges, *idle),
        busy=(*merges, *busy),
    )
    if watch != last:
        save_shortcut(installed.root / WATCH_FILE, watch)
    return watch


def _node_work(node: LocalNode, bundle: OpenedBundle) -> tuple[object, ...]:
    """Return what the node is asked to do and what it has told other parties, without secret values."""
    secrets = (*bundle.values.secrets.items(), *bundle.applying.items())
    told = load_outbox(node.root).refs.items()
    return (
        bundle.verified.slice,
        [(id_, each.slot, each.version, each.phase) for id_, each in secrets],
        bundle.values.answers,
        bundle.called_versions,
        # A new version of a called service does not change its callers' slices.
        any(each.called for each in bundle.declaration.assignments.values())
        and bundle.verified.approval.source,
        sorted(held_assignments(bundle.verified.deploy.rollout, bundle.declaration)),
        {ref: each.said for ref, each in told if ref.startswith((CONFIRMS, _ANSWERS))},
    )


def _controller_work(bundle: OpenedBundle) -> tuple[object, ...]:
    """Return the deployed commit and its progress, which reports advance and the forge is told about."""
    deploy = bundle.verified.deploy
    return bundle.verified.approval.source.commit, deploy.rollout, deploy.confirmed


def _awaits_reports(bundle: OpenedBundle) -> bool:
    """Return whether the controller has a rollout to advance, or polls a forge that awaits each result."""
    specs = bundle.declaration.assignments.items()
    jobs = (job for id_, spec in specs if module_of(id_) == CONTROLLER_MODULE for job in spec.jobs.values())
    polls_forge = any("--if-changed" in job.spec.command for job in jobs)
    return polls_forge or bundle.verified.deploy.rollout is not None


def _mailbox_refs(mailbox: Remote, vault_refs: Mapping[str, str] | None) -> WatchedRefs:
    """Return the refs that other parties write for this node. A vault writes its own sealed ref."""
    prefixes = (_ANSWERS, SEALED) if vault_refs is None else (_ANSWERS,)
    patterns = tuple(ref for ref in mailbox.asked if ref.startswith(prefixes))
    commits = _commits_below(mailbox.commits, *prefixes)
    if vault_refs is None:
        return _watched(mailbox, patterns, commits)
    return _watched(mailbox, (*patterns, f"{CONFIRMS}*"), commits | _commits_below(vault_refs, CONFIRMS))


def _commits_below(commits: Mapping[str, str], *prefixes: str) -> dict[str, str]:
    return {ref: commit for ref, commit in commits.items() if ref.startswith(prefixes)}


def _watched(remote: Remote, patterns: tuple[str, ...], commits: Mapping[str, str] | None) -> WatchedRefs:
    return WatchedRefs(remote.url, remote.ssh, remote.credentials, patterns, commits)
