"""Rebuild the record after origin is restored, by replaying main's commits since the backup (G1, G8).

The result depends only on those commits and the backup's record, so operators and audits agree. Unknowns are
handled conservatively: nodes must confirm a move again unless a later commit requires it to be confirmed, and
each orphan gets an id that was never used.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from gitmesh.core.model.confirmations import confirm_provider_moves
from gitmesh.core.model.frozen_text import FIRST_DEPLOYED, find_first_deployed
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.model.refusal import CANNOT_RUN
from gitmesh.core.resolve.resolver import resolve
from gitmesh.deploy.confirmed_facts import revertible_upgrades, unconfirmed_moves
from gitmesh.repo.git.history import first_parents
from gitmesh.repo.git.log import commits, main_line
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.commit import load
from gitmesh.trust.counters import SKIPPED


def replayed_record(cache: Path, record: Record, since: str, commit: str) -> Record:
    """Return the record with which to resolve `commit`, given the `record` of the earlier commit `since`.

    An empty `since` means the start of main. Commits that are refused or lack a trust root were never
    deployed and are skipped. If a commit marks the first deployed commit, `record` is ignored. Raises
    `RepoError`.
    """
    if since and not says_first(cache, since, commit):
        return _replayed(cache, record, main_line(cache, since, commit))[0]
    return _from_beginning(cache, commit)[0]


def says_first(cache: Path, since: str, commit: str) -> tuple[str, ...]:
    """Return main's commits from the one marked as first deployed up to `commit`, oldest first.

    The latest mark in a commit message after `since` applies; without one, the result is empty. Raises
    `RepoError`.
    """
    for each in commits(cache, since, commit):
        for prefix in find_first_deployed(each.message):
            line = first_parents(cache, commit)[::-1]
            for at, one in enumerate(line):
                if one.startswith(prefix):
                    return line[at:]
    return ()


def first_deployed_command(cache: Path, commit: str) -> str:
    """Return the shell command that forces a replay from the start of main. Raises `RepoError`."""
    return _saying([*_from_beginning(cache, commit)[1], commit][0])


def drafts_advice(cache: Path, commit: str) -> tuple[str, str] | None:
    """Return (advice, command) if `commit` resolves once early commits count as undeployed drafts.

    Returns None otherwise. Raises `RepoError`.
    """
    line, taken = first_parents(cache, commit)[::-1], _from_beginning(cache, commit)[1]
    while taken and (last := taken[-1]) != commit:
        taken = _replayed(cache, EMPTY, line[line.index(last) + 1 :])[1]
        if commit in taken:
            question = (
                f"if the commits on main up to {last[:12]} were drafts that were never deployed, ignore the "
                "fixes above and mark the first deployed commit"
            )
            return question, _saying(taken[0])
    return None


def _saying(first: str) -> str:
    """Return the shell command that marks `first` as the first deployed commit."""
    return f"git commit --allow-empty -m '{FIRST_DEPLOYED}{first[:12]}' && git push origin main"


def _from_beginning(cache: Path, commit: str) -> tuple[Record, list[str]]:
    """Replay all commits up to `commit` that may have been deployed. See `_replay_commits` for the result."""
    if first := says_first(cache, "", commit):
        return _replayed(cache, EMPTY, first)
    line = first_parents(cache, commit)[::-1]
    record, taken = _replayed(cache, EMPTY, line)
    # Drafts from before the first deploy can cause every later commit to be refused, so choose the starting
    # point from which more commits resolve.
    while taken and len(rest := line[line.index(taken[-1]) + 1 :]) > len(taken):
        later, more = _replayed(cache, EMPTY, rest)
        if len(more) <= len(taken):
            break
        record, taken = later, more
    return record, taken


def _replayed(cache: Path, record: Record, line: Sequence[str]) -> tuple[Record, list[str]]:
    """Replay `history`. Return the input record for its last commit, and the commits that resolved."""
    first, owed, taken = record.next_orphan, set[str](), []
    for each in line:
        tree = open_tree(cache, each)
        if "trust/1.root.json" not in tree.files:
            continue
        mesh, refused = load(tree.files, unread=tree.refusals)
        if tree.refusals or {one.code for one in refused} - CANNOT_RUN:
            continue
        if record != EMPTY:  # only an empty record starts in the newest formats
            record = replace(record, next_orphan=max(record.next_orphan, first + SKIPPED))
        record = confirm_provider_moves(record, record.purging.keys() - set(mesh.purges))
        if new := set(mesh.purges) - record.orphans.keys() - record.purging.keys() - owed:
            record, owed = _identified(_all_confirmed(record), mesh, owed | new, first)
        mesh = replace(mesh, purges=tuple(id_ for id_ in mesh.purges if id_ not in owed))
        for before in _guesses(record, owed):
            resolution = resolve(mesh, before)
            if resolution.refusals:
                continue
            if each != line[-1] and resolution.record.gitmesh != before.gitmesh:
                resolution = resolve(mesh, resolution.record)  # new formats begin with the second deploy
            record = before if each == line[-1] else resolution.record
            taken.append(each)
            break
    return replace(record, next_orphan=first) if record.next_orphan == first + SKIPPED else record, taken


def _guesses(record: Record, owed: Collection[str]) -> Iterator[Record]:
    """Yield the records that a commit may have been deployed with, fewest assumptions first."""
    yield record
    confirmed = _all_confirmed(record)
    yield confirmed
    if owed:
        left = {id_: each for id_, each in confirmed.orphans.items() if _lost_id(id_) not in owed}
        yield replace(confirmed, orphans=left)
    if upgrades := revertible_upgrades(record):
        # If this guess is wrong, the node refuses the revert.
        yield confirm_provider_moves(record, upgrades)


def _all_confirmed(record: Record) -> Record:
    """Return `record` as if nodes had confirmed every move that was declared complete.

    Previous machines stay listed, because one may hold a key that the vault has lost (S49).
    """
    return confirm_provider_moves(record, unconfirmed_moves(record))


def _identified(record: Record, mesh: Mesh, owed: set[str], first: int) -> tuple[Record, set[str]]:
    """Match purged ids unknown to the record to replayed orphans. Return the record and unmatched ids.

    `first` is the first orphan number allocated after the backup. Allocation order depends on when deploys
    ran, so ids are matched only if they cover every orphan since then: a guess could purge the wrong data.
    """
    new = {_lost_id(id_): id_ for id_ in record.orphans if int(id_[1:]) >= first + SKIPPED}
    if not new or not new.keys() <= owed:
        return record, owed
    orphans = {id_: each for id_, each in record.orphans.items() if id_ not in new.values()}
    orphans |= {lost: record.orphans[id_] for lost, id_ in new.items() if lost in mesh.purges}
    return replace(record, orphans=orphans), owed - new.keys()


def _lost_id(id_: str) -> str:
    """Return an orphan's id before the restore, assuming that deploys ran as in the replay."""
    return f"o{int(id_[1:]) - SKIPPED}"
