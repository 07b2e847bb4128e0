"""The result of applying one assignment, and how a step records its failure."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec import field
from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.failed_run import NO_OUTPUT, RunOutput
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.host.apply.placement import Placement, error_reason
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.slots import declared_name

LEFT = "left"


class ApplyResult(PartialStruct, frozen=True):
    """The result of applying one assignment. `failed` maps absolute paths and containers to errors."""

    NOT_COMPARED = ("reasons",)

    assignment: str
    result: str
    """`applied`, `failed` or `left`."""
    changed: tuple[str, ...] = ()
    drifted: tuple[str, ...] = ()
    """Paths and `container <name>` entries whose drift was repaired (E3)."""
    removed: tuple[str, ...] = ()
    stopped: tuple[str, ...] = ()
    started: tuple[str, ...] = ()
    unstarted: tuple[str, ...] = ()
    """Containers that failed to start; `failed` has the errors."""
    reloaded: tuple[str, ...] = ()
    why: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The changes that caused each container to be recreated or reloaded."""
    unset_owners: tuple[str, ...] = ()
    """Paths whose owner could not be set without root privileges."""
    not_run: tuple[str, ...] = ()
    """Jobs and adapters that the runtime does not support."""
    kept: tuple[str, ...] = ()
    """Data directories retained after the assignment was removed (E5), or set aside."""
    failed: Mapping[str, str] = field(default_factory=dict)
    reasons: Mapping[str, Reason] = field(default_factory=dict)
    """Status reasons for the entries of `failed` that have a specific cause."""
    rejected: str = ""
    """Why the new version was given up before it replaced anything."""
    output: RunOutput = NO_OUTPUT
    """The output of the rejected container, which may contain secrets."""
    deferred: bool = False
    """Whether the previous version still serves, because no start-first replacement is healthy."""
    updating: bool = False
    """Whether a start-first update needs another pull."""


def try_step(placement: Placement, subject: str, step: Callable[[], None]) -> bool:
    """Run `step` and return whether it succeeded, recording any failure in `placement`."""
    try:
        step()
    except ContainerError as failed:
        placement.failed[subject], placement.reasons[subject] = str(failed), failed.reason
    except OSError as error:
        placement.failed[subject] = error_reason(error)
    else:
        return True
    return False


def container_subject(container: str) -> str:
    return f"container {container}"


def with_declared_names(result: ApplyResult) -> ApplyResult:
    """Return `result` with the module's container names in place of slots."""

    def names(slots: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(dict.fromkeys(map(declared_name, slots)))

    def subject(what: str) -> str:
        slot = what.removeprefix(container_subject(""))
        return what if slot == what else container_subject(declared_name(slot))

    return replace(
        result,
        stopped=names(result.stopped),
        started=names(result.started),
        unstarted=names(result.unstarted),
        reloaded=names(result.reloaded),
        why={declared_name(slot): why for slot, why in result.why.items()},
        drifted=tuple(map(subject, result.drifted)),
        failed={subject(what): why for what, why in result.failed.items()},
        reasons={subject(what): reason for what, reason in result.reasons.items()},
    )
