"""Compare the dataset state machine with the code that it replaces, over generated histories.

Usage: python -m tests.core.data.compare_resolvers HISTORIES
"""

from __future__ import annotations

import sys
from collections import Counter
from contextlib import ExitStack
from types import SimpleNamespace
from unittest.mock import patch

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.declare import declarations
from gitmesh.core.model.confirmations import confirm_provider_moves
from gitmesh.core.resolve import checks, moves, next_record, orphans, resolver, successors, unassigned_data
from tests.core.data.histories import history, load_commit

COUNTS: Counter[str] = Counter()


def old_update(*arguments):
    update = next_record.RecordUpdate(*arguments)
    return SimpleNamespace(next_entry=update.settled, tracks_data=update.counts)


OLD = {
    resolver: {
        "RecordUpdate": old_update,
        "with_stamps": orphans.with_returns,
        "resume_entry": unassigned_data.resumed_record,
        "rename_unassigned_requirements": unassigned_data.follow_renames,
        **{name: getattr(orphans, name) for name in ("orphans_in_transit", "update_orphans", "with_purged")},
        **{name: getattr(successors, name) for name in ("apply_node_renames", "follow_moves", "successors")},
        **{name: getattr(unassigned_data, name) for name in ("with_returning", "with_unassigned")},
    },
    checks: {
        "check_moves": moves.check_moves,
        "check_returns": moves.check_returns,
        "check_orphans": orphans.check_orphans,
        "check_older_copies": unassigned_data.check_older,
    },
    declarations: {
        "moved_to": orphans.moved_to,
        "read_directory": lambda entry, name, _: SimpleNamespace(
            must_exist=next_record.has_moved_in(entry, name)
        ),
        "read_resource": lambda entry, name: SimpleNamespace(
            is_claimed_copy=next_record.has_arrived(entry, name),
            may_not_have_left=next_record.may_never_have_left(entry, name),
        ),
    },
}


def confirm_both(record, facts):
    COUNTS["confirmed facts"] += len(facts)
    new = apply_confirmations(record, facts)
    assert new == confirm_provider_moves(record, facts), (record, facts)
    return new


def decisions(resolution):
    return resolution.record, resolution.refusals or declarations.build_declarations(resolution)


if __name__ == "__main__":
    for seed in range(int(sys.argv[1])):
        for step in history(seed, "0.2.0" if seed % 5 else "0.1.0", confirm_both):
            with ExitStack() as stack:
                for module, names in OLD.items():
                    stack.enter_context(patch.multiple(module, **names))
                old = decisions(resolver.resolve(load_commit(step.commit), step.before))
            assert decisions(step.resolution) == old, (seed, step.commit, step.before)
            codes = {str(each.code) for each in step.resolution.refusals}
            COUNTS.update(["commits", *(codes or ["accepted", step.action])])
        load_commit.cache_clear()
    print(dict(COUNTS))
