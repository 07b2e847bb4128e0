"""Choose the version that each assignment runs (G6). Pure.

An assignment normally runs its newest declaration. If that is known to fail, awaits a value or is held by a
rollout, the assignment runs an earlier declaration or is left unchanged.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.frozen_text import SECRET_PART
from gitmesh.core.model.health import rollback_obstacle
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration, follows_lead
from gitmesh.host.node.state import APPLIED, AppliedAssignment, RunHistory

EarlierLookup = Callable[[str, str], FilledAssignment | None]
"""A lookup from (bundle name, assignment id) to the assignment, or None if unavailable. It fills in current
values, so no old secret returns (G6)."""


class ChosenVersions(Struct):
    """The version chosen for each assignment.

    `filled` is the declaration to apply, and `bundles` names the source of each earlier version. `runs` holds
    the versions to check for health, and `held` the ids held by a rollout.
    """

    filled: FilledDeclaration
    held: list[str] = field(default_factory=list)
    bundles: dict[str, str] = field(default_factory=dict)
    runs: dict[str, FilledAssignment] = field(default_factory=dict)
    no_rollback_reasons: dict[str, str] = field(default_factory=dict)
    postponed: set[str] = field(default_factory=set)
    """The ids whose newest version waits until the serving one has its new secrets."""
    outages: set[str] = field(default_factory=set)
    """The ids whose failing version is their last working one, so that there is no change to undo."""


def choose_versions(
    newest: FilledDeclaration,
    earlier: EarlierLookup,
    applied: Mapping[str, AppliedAssignment],
    *,
    histories: Mapping[str, RunHistory],
    on_hold: Collection[str],
    bundle: str,
) -> ChosenVersions:
    """Choose whether each assignment runs its newest version, runs an earlier one or is left unchanged."""
    chosen = ChosenVersions(newest)
    assignments, alone = dict(newest.assignments), set(newest.untouched)
    resting = {id_: why_ for id_, why_ in newest.awaiting_data.items() if id_ not in on_hold}
    for id_ in sorted((newest.declared & applied.keys()) - resting.keys() - newest.untouched):
        new, was, history = newest.assignments.get(id_), applied[id_], histories.get(id_)
        # Nothing excuses a copy from this hold, because the newest version's migration may not have run.
        awaits_proof = id_ in on_hold and new is not None and follows_lead(new.spec)
        if awaits_proof and (was.stopped or not was.bundle):
            chosen.held.append(id_)
            del assignments[id_]
            alone.add(id_)
            continue
        name = _fallback_bundle(new, was, history, id_ in on_hold)
        if name is None:
            serving = earlier(was.bundle, id_) if _outlived_a_release(was, history) else None
            # A new secret also retries the rejected release, but the old password may already be revoked.
            if serving and new and history and _needs_secret_first(serving, new, was, history):
                assignments[id_], chosen.bundles[id_] = serving, was.bundle
                chosen.postponed.add(id_)
            continue
        previous = None if name in ("", bundle) else earlier(name, id_)
        if was_rejected(history, new) and (previous is None or was_rejected(history, previous)):
            continue  # the running containers have older values, and the update leaves them serving
        if new is not None and history is not None and new.digest in history.bad:
            chosen.no_rollback_reasons[id_] = _no_rollback_reason(previous, new, history, bundle)
            if history.worked == bundle or (previous is not None and previous.digest == new.digest):
                chosen.outages.add(id_)
        elif new is not None and (previous is None or previous.digest != new.digest):
            if previous is None and has_rotated_secret(new, was) and (name == bundle or not awaits_proof):
                continue  # only the new version can receive the secret, and a rotation never waits
            chosen.held.append(id_)
        if previous is None or chosen.no_rollback_reasons.get(id_):
            assignments.pop(id_, None)
            alone.add(id_)
            for each in (new, previous, None if was.bundle in ("", bundle) else earlier(was.bundle, id_)):
                if each is not None and each.digest == was.digest:
                    chosen.runs[id_] = each
        elif new is None or previous.digest != new.digest:
            assignments[id_] = previous
            chosen.bundles[id_] = name
    chosen.runs |= assignments
    chosen.filled = replace(
        newest, assignments=assignments, untouched=frozenset(alone), awaiting_data=resting
    )
    return chosen


def was_rejected(history: RunHistory | None, version: FilledAssignment | None) -> bool:
    """Return whether `version` failed before it replaced the running one."""
    failure = history.bad.get(version.digest) if history and version else None
    return failure is not None and failure.rejected


def deploy_number(bundle: str) -> int:
    return int(bundle.partition("-")[0] or 0)


def _outlived_a_release(was: AppliedAssignment, history: RunHistory | None) -> bool:
    """Return whether the applied version still serves because a later one was rejected."""
    failures = history.bad.values() if history and was.result == APPLIED and not was.stopped else ()
    return any(each.rejected and each.deploy > deploy_number(was.bundle) for each in failures)


def _needs_secret_first(
    serving: FilledAssignment, new: FilledAssignment, was: AppliedAssignment, history: RunHistory
) -> bool:
    is_untried = serving.digest not in (was.digest, new.digest, *history.bad)
    return is_untried and has_rotated_secret(serving, was)


def has_rotated_secret(new: FilledAssignment, was: AppliedAssignment) -> bool:
    running = {part: mark for e in was.containers.values() for part, mark in {**e.frame, **e.content}.items()}
    wanted = (item for e in new.containers.values() for item in {**e.marks.frame, **e.marks.content}.items())
    return any(part.startswith(SECRET_PART) and running.get(part, mark) != mark for part, mark in wanted)


def has_renamed_secret(new: FilledAssignment, was: AppliedAssignment) -> bool:
    """Return whether a move has given a secret another ID, under which its value cannot be compared."""
    running = {part for e in was.containers.values() for part in (*e.frame, *e.content)}
    wanted = {part for e in new.containers.values() for part in (*e.marks.frame, *e.marks.content)}
    gone, added = (
        {each.partition(".")[2] for each in parts if each.startswith(SECRET_PART)}
        for parts in (running - wanted, wanted - running)
    )
    return not gone.isdisjoint(added)


def _fallback_bundle(
    new: FilledAssignment | None, was: AppliedAssignment, history: RunHistory | None, on_hold: bool
) -> str | None:
    """Return the name of the bundle to run instead of the newest, or None to run the newest."""
    if new is None:
        return was.bundle
    if history is not None and new.digest in history.bad:
        still_serves = history.bad[new.digest].rejected and was.digest not in history.bad
        return was.bundle if still_serves else history.worked
    return was.bundle if on_hold and was.bundle and new.digest != was.digest else None


def _no_rollback_reason(
    previous: FilledAssignment | None, new: FilledAssignment, history: RunHistory, bundle: str
) -> str:
    """Return why `new` cannot be rolled back to `previous`, or an empty string if it can."""
    if was_rejected(history, new) and previous is not None and previous.digest not in history.bad:
        return ""  # the previous version never stopped
    if history.worked in ("", bundle) or (previous is not None and previous.digest == new.digest):
        return "there is no earlier working version"
    if previous is None:
        return "the last working version is no longer available"
    if previous.digest in history.bad:
        return "the last working version also fails"
    return rollback_obstacle(previous.spec, new.spec) or ""


def can_roll_back(
    running: FilledAssignment, history: RunHistory, earlier: EarlierLookup, bundle: str
) -> bool:
    previous = None if history.worked in ("", bundle) else earlier(history.worked, running.id)
    return not _no_rollback_reason(previous, running, history, bundle)
