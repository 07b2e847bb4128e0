"""Rebuild the record after origin is restored, by replaying main's commits since the backup (G1, G8).

The result depends only on those commits and the backup's record, so operators and audits agree. Unknowns are
handled conservatively: nodes must confirm a move again unless a later commit requires it to be confirmed, and
each orphan gets an id that was never used.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from gitmesh.core.data.confirmations import apply_confirmations, unconfirmed_moves
from gitmesh.core.data.removed_backups import backup_purges
from gitmesh.core.model.backup import RemovedState
from gitmesh.core.model.frozen_text import FIRST_DEPLOYED, find_first_deployed
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.preview import PREVIEW_PURGE_PREFIX, preview_purge_id
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.model.refusal import CANNOT_RUN
from gitmesh.deploy.confirmed_facts import revertible_upgrades
from gitmesh.deploy.resolve_commit import resolve_commit
from gitmesh.repo.conversions.records import as_once_deployed
from gitmesh.repo.conversions.rules import with_former_choices
from gitmesh.repo.git.history import first_parents
from gitmesh.repo.git.log import commits, main_line
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load_or_refuse
from gitmesh.trust.counters import RESTORE_GAP


def replay_record(cache: Path, record: Record, since: str, commit: str) -> Record:
    """Return the record with which to resolve `commit`, given the `record` of the earlier commit `since`.

    An empty `since` means the start of main. Commits that are refused or lack a trust root were never
    deployed and are skipped. If a commit marks the first deployed commit, `record` is ignored. Raises
    `RepoError`.
    """
    if since and not commits_from_first_deployed(cache, since, commit):
        return _replay_commits(cache, record, main_line(cache, since, commit))[0]
    return _replay_history(cache, commit)[0]


def commits_from_first_deployed(cache: Path, since: str, commit: str) -> tuple[str, ...]:
    """Return main's commits from the one marked as first deployed up to `commit`, oldest first.

    The latest mark in a commit message after `since` applies; no mark gives (). Raises `RepoError`.
    """
    for each in commits(cache, since, commit):
        for prefix in find_first_deployed(each.message):
            history = first_parents(cache, commit)[::-1]
            for at, one in enumerate(history):
                if one.startswith(prefix):
                    return history[at:]
    return ()


def first_deployed_command(cache: Path, commit: str) -> str:
    """Return the shell command that forces a replay from the start of main. Raises `RepoError`."""
    return _mark_first_command([*_replay_history(cache, commit)[1], commit][0])


def drafts_advice(cache: Path, commit: str) -> tuple[str, str] | None:
    """Return (advice, command) if `commit` resolves once early commits count as undeployed drafts.

    Returns None otherwise. Raises `RepoError`.
    """
    history, resolved = first_parents(cache, commit)[::-1], _replay_history(cache, commit)[1]
    while resolved and (last := resolved[-1]) != commit:
        resolved = _replay_commits(cache, EMPTY, history[history.index(last) + 1 :])[1]
        if commit in resolved:
            question = (
                f"if the commits on main up to {last[:12]} were drafts that were never deployed, ignore the "
                "fixes above and mark the first deployed commit"
            )
            return question, _mark_first_command(resolved[0])
    return None


def _mark_first_command(first: str) -> str:
    """Return the shell command that marks `first` as the first deployed commit."""
    return f"git commit --allow-empty -m '{FIRST_DEPLOYED}{first[:12]}' && git push origin main"


def _replay_history(cache: Path, commit: str) -> tuple[Record, list[str]]:
    """Replay main from its likely first deploy. Return `commit`'s input record and the resolved commits."""
    if first := commits_from_first_deployed(cache, "", commit):
        return _replay_commits(cache, EMPTY, first)
    history = first_parents(cache, commit)[::-1]
    record, resolved = _replay_commits(cache, EMPTY, history)
    # Drafts from before the first deploy can cause every later commit to be refused, so choose the starting
    # point from which more commits resolve.
    while resolved and len(rest := history[history.index(resolved[-1]) + 1 :]) > len(resolved):
        later, more = _replay_commits(cache, EMPTY, rest)
        if len(more) <= len(resolved):
            break
        record, resolved = later, more
    return record, resolved


def _replay_commits(cache: Path, record: Record, history: Sequence[str]) -> tuple[Record, list[str]]:
    """Replay `history`. Return the input record for its last commit, and the commits that resolved."""
    first, unmatched, resolved = record.next_orphan, set[str](), []
    for each in history:
        tree = open_tree(cache, each)
        if "trust/1.root.json" not in tree.files:
            continue
        mesh, refused = load_or_refuse(tree.files, unread=tree.refusals)
        if tree.refusals or {one.code for one in refused} - CANNOT_RUN:
            continue
        if record != EMPTY:  # an empty record marks the first deployment
            record = replace(record, next_orphan=max(record.next_orphan, first + RESTORE_GAP))
        record = apply_confirmations(record, _ended_purges(record, mesh))
        known = {*record.orphans, *record.purging, *backup_purges(record, *RemovedState)}
        known.update(id_ for id_ in mesh.purges if id_.startswith(PREVIEW_PURGE_PREFIX))
        if new := set(mesh.purges) - known - unmatched:
            record, unmatched = _match_purged_orphans(
                _confirm_all_moves(record), mesh, unmatched | new, first
            )
        purges = tuple(id_ for id_ in mesh.purges if id_ not in unmatched)
        mesh = with_former_choices(replace(mesh, purges=purges))
        for before in _candidate_records(record, unmatched):
            resolution = resolve_commit(mesh, before, tree.files, is_refused=False, is_past=True)
            if resolution.refusals:
                continue
            record = (
                before if each == history[-1] else _assume_transfers_done(as_once_deployed(resolution.record))
            )
            resolved.append(each)
            break
    return replace(
        record, next_orphan=first
    ) if record.next_orphan == first + RESTORE_GAP else record, resolved


def _ended_purges(record: Record, mesh: Mesh) -> list[str]:
    """Return the orphans whose purge is no longer requested, and so is assumed to be complete."""
    return [
        id_
        for id_, each in record.purging.items()
        if id_ not in mesh.purges and preview_purge_id(each.assignment) not in mesh.purges
    ]


def _candidate_records(record: Record, unmatched: Collection[str]) -> Iterator[Record]:
    """Yield the records that a commit may have been deployed with, fewest assumptions first."""
    yield record
    confirmed = _confirm_all_moves(record)
    yield confirmed
    if confirmed.final_points:  # a server can be removed only after them
        yield (confirmed := replace(confirmed, final_points={}))
    if unmatched:
        left = {
            id_: each for id_, each in confirmed.orphans.items() if _id_before_restore(id_) not in unmatched
        }
        yield replace(confirmed, orphans=left)
    if upgrades := revertible_upgrades(record):
        # If this guess is wrong, the node refuses the revert.
        yield apply_confirmations(record, upgrades)


def _confirm_all_moves(record: Record) -> Record:
    """Return `record` as if nodes had confirmed every move that was declared complete.

    Previous machines stay listed, because one may hold a key that the vault has lost (S49).
    """
    return _assume_transfers_done(apply_confirmations(record, unconfirmed_moves(record)))


def _assume_transfers_done(record: Record) -> Record:
    """Return `record` without open transfers, because repeating one would replace newer data.

    If a transfer never ran, its service waits for the data, which remains as an orphan.
    """
    return apply_confirmations(record, [f"{id_}:done" for id_ in record.transfers])


def _match_purged_orphans(
    record: Record, mesh: Mesh, unmatched: set[str], first: int
) -> tuple[Record, set[str]]:
    """Match purged ids unknown to the record to replayed orphans. Return the record and unmatched ids.

    `first` is the first orphan number allocated after the backup. Allocation order depends on when deploys
    ran, so ids are matched only if they cover every orphan since then: a guess could purge the wrong data.
    """
    new = {_id_before_restore(id_): id_ for id_ in record.orphans if int(id_[1:]) >= first + RESTORE_GAP}
    if not new or not new.keys() <= unmatched:
        return record, unmatched
    orphans = {id_: each for id_, each in record.orphans.items() if id_ not in new.values()}
    orphans |= {lost: record.orphans[id_] for lost, id_ in new.items() if lost in mesh.purges}
    return replace(record, orphans=orphans), unmatched - new.keys()


def _id_before_restore(id_: str) -> str:
    """Return an orphan's id before the restore, assuming that deploys ran as in the replay."""
    return f"o{int(id_[1:]) - RESTORE_GAP}"
