"""The record as it was before origin went back to a backup, made again from main's commits since (G1, G8).

It follows from those commits and the backup's record alone, so that operators and an audit come to the same.
What no commit says is taken on the safe side: a move is confirmed only where a later commit needs that, and
else by the nodes once more; an orphan gets an id that no other had.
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
    """The record to resolve `commit` with, where `record` is that of the earlier commit `since`, which is
    empty for main's beginning. One between them that is refused or has no root was never deployed, and is
    left out. Where one of them says which was deployed first, `record` does not count. Raises RepoError."""
    if since and not says_first(cache, since, commit):
        return _replayed(cache, record, main_line(cache, since, commit))[0]
    return _from_beginning(cache, commit)[0]


def says_first(cache: Path, since: str, commit: str) -> tuple[str, ...]:
    """Main's commits up to `commit`, from the one on that the latest word after `since` calls the first that
    was deployed; none where nobody said so. Raises RepoError."""
    for each in commits(cache, since, commit):
        for prefix in find_first_deployed(each.message):
            line = first_parents(cache, commit)[::-1]
            for at, one in enumerate(line):
                if one.startswith(prefix):
                    return line[at:]
    return ()


def first_deployed_command(cache: Path, commit: str) -> str:
    """What has the record made again from main's beginning, whatever origin has. Raises RepoError."""
    return _saying([*_from_beginning(cache, commit)[1], commit][0])


def drafts_advice(cache: Path, commit: str) -> tuple[str, str] | None:
    """What is to be asked, and the command that says yes, where `commit` is refused only for what may have
    been drafts before the first deploy. Raises RepoError."""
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
    return f"git commit --allow-empty -m '{FIRST_DEPLOYED}{first[:12]}' && git push origin main"


def _from_beginning(cache: Path, commit: str) -> tuple[Record, list[str]]:
    """As `_replayed`, for all of main's commits that may have been deployed."""
    if first := says_first(cache, "", commit):
        return _replayed(cache, EMPTY, first)
    line = first_parents(cache, commit)[::-1]
    record, taken = _replayed(cache, EMPTY, line)
    # Drafts before the first deploy may have all that follows refused, so that the beginning counts after
    # which more commits resolve.
    while taken and len(rest := line[line.index(taken[-1]) + 1 :]) > len(taken):
        later, more = _replayed(cache, EMPTY, rest)
        if len(more) <= len(taken):
            break
        record, taken = later, more
    return record, taken


def _replayed(cache: Path, record: Record, line: Sequence[str]) -> tuple[Record, list[str]]:
    """The record to resolve the last of the commits `line` with, and those of them that resolve."""
    first, owed, taken = record.next_orphan, set[str](), []
    for each in line:
        tree = open_tree(cache, each)
        if "trust/1.root.json" not in tree.files:
            continue
        mesh, refused = load(tree.files, unread=tree.refusals)
        if tree.refusals or {one.code for one in refused} - CANNOT_RUN:
            continue
        if record != EMPTY:  # which alone begins in the newest formats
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
    """What may have stood when a commit was deployed, the one that takes least for granted first."""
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
    """Once nodes have confirmed every move that was said to be done. The machines that were left stay named:
    one may have a key that the vault has forgotten (S49)."""
    return confirm_provider_moves(record, unconfirmed_moves(record))


def _identified(record: Record, mesh: Mesh, owed: set[str], first: int) -> tuple[Record, set[str]]:
    """With the orphans that are meant by `owed`, ids that were purged and that the record does not have, and
    those that are still owed. `first` is the first number that was given after the backup.

    In which order ids were given depends on when deploys ran. So they are told only where they name all that
    was orphaned since: a guess would purge other data.
    """
    new = {_lost_id(id_): id_ for id_ in record.orphans if int(id_[1:]) >= first + SKIPPED}
    if not new or not new.keys() <= owed:
        return record, owed
    orphans = {id_: each for id_, each in record.orphans.items() if id_ not in new.values()}
    orphans |= {lost: record.orphans[id_] for lost, id_ in new.items() if lost in mesh.purges}
    return replace(record, orphans=orphans), owed - new.keys()


def _lost_id(id_: str) -> str:
    """What an orphan was called before the restore, if deploys went as they do here."""
    return f"o{int(id_[1:]) - SKIPPED}"
