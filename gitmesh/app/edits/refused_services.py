"""Find the lost services whose recovery would be refused, so that the others can be recovered."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from gitmesh.app.checks.stages import describe_refusal
from gitmesh.app.edits.lost_data import LostService
from gitmesh.app.errors import CommandError
from gitmesh.core.model.refusal import Code, Refusal

RecoveryCheck = Callable[[Sequence[LostService]], Sequence[Refusal]]
"""A function that returns the refusals of the commits that recover the services, or raises `CommandError`."""


def mark_refused(services: Sequence[LostService], check: RecoveryCheck) -> tuple[LostService, ...]:
    """Return `services`, in which those that cannot be restored or moved are marked as `refused`."""
    if not _problem(check, services) or _problem(check, ()):
        return tuple(services)
    # Servers come first, because restores need them. Some services can move only together.
    accepted = [each for each in services if not each.is_restored]
    if _problem(check, accepted):
        accepted = []
    for service in sorted(services, key=lambda each: each.is_restored):
        if service not in accepted:
            accepted.append(_feasible_part(check, accepted, service))
    by_id = {each.id: each for each in accepted}
    return tuple(by_id[each.id] for each in services)


def _feasible_part(
    check: RecoveryCheck, accepted: Sequence[LostService], service: LostService
) -> LostService:
    """Return the whole service if possible, or else without its restore, or else without any change."""
    if not (problem := _problem(check, [*accepted, service])):
        return service
    refused = replace(service, refused=problem)
    if not _problem(check, [*accepted, refused]):
        return refused
    return replace(refused, target=service.id, fresh=(), stranded=service.target != service.id)


def _problem(check: RecoveryCheck, services: Sequence[LostService]) -> str:
    """Return why the recovery of `services` would be refused, or ""."""
    try:
        refusals = check(services)
    except CommandError as error:
        return error.message
    if refusals and refusals[0].code is Code.TRANSFER_PENDING:
        # The refusal advises waiting, but that transfer may itself wait for the lost data.
        return "another transfer of its data is unfinished"
    return describe_refusal(refusals[0]) if refusals else ""
