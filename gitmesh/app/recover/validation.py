"""Check the result of a recovery in advance, and leave out the services that would make it fail."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from gitmesh.app.checks.stages import as_deployed, check_stages, describe_refusal
from gitmesh.app.edits.lost_data import (
    LostService,
    clear_confirmations,
    describe_old_copies,
    restore_services,
)
from gitmesh.app.edits.refused_services import mark_refused
from gitmesh.app.edits.save_edits import edit_errors
from gitmesh.app.errors import RefusedError
from gitmesh.app.recover.commits import with_roles_moved
from gitmesh.app.recover.journal import RecoveryPlan
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import has_other_architecture, image_architecture
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.resolve.checks.architecture_checks import point_architecture, postgres_directories
from gitmesh.repo.yaml.edit import put


def feasible_services(checkout: Checkout, plan: RecoveryPlan) -> tuple[LostService, ...]:
    """Return the plan's services as they can be recovered once the keys in `checkout` are replaced."""
    after = _with_new_keys(checkout, plan)
    if after.resolve()[1]:
        return plan.services  # no service is at fault, and `require_valid_result` refuses the recovery
    return without_refused(as_deployed(after), plan.services)


def skip_foreign_files(checkout: Checkout, plan: RecoveryPlan, machine: str) -> RecoveryPlan:
    """Return the plan without restores of PostgreSQL's files that do not fit the architecture `machine`.

    The resolver cannot tell in advance, because the new machine has no keys yet.
    """
    mesh, record = checkout.mesh, checkout.record

    def as_checked(service: LostService) -> LostService:
        if not (machine and service.point and service.is_restored and node_of(service.target) == plan.node):
            return service
        files = postgres_directories(mesh.modules[module_of(service.id)]).intersection(service.parts)
        arch = point_architecture(mesh, record, record.of(service.id).as_, service.point.generation)
        if not (files and arch) or image_architecture(arch) == image_architecture(machine):
            return service
        problem = (
            f"its PostgreSQL files can give wrong query results on {machine}; use a machine that is {arch}, "
            "or see `gitmesh help move-service move-between-x86-64-and-arm64`"
        )
        return replace(service, refused=problem)

    if_arrived = {id_: each and as_checked(each) for id_, each in plan.if_arrived.items()}
    return replace(plan, services=tuple(map(as_checked, plan.services)), if_arrived=if_arrived)


def with_architecture(checkout: Checkout, node: str, machine: str) -> Checkout:
    """Return the mesh as it will be once `node` runs on a machine of this architecture."""
    if not has_other_architecture(checkout.mesh.nodes[node], machine):
        return checkout
    with edit_errors(path := f"nodes/{node}.yaml"):
        return checkout.with_files({path: put(checkout.files[path], ["machine", "arch"], machine)})


def old_copy_notes(checkout: Checkout, plan: RecoveryPlan) -> tuple[str, ...]:
    before = as_deployed(_with_new_keys(checkout, plan))
    if before.resolve()[1]:
        return ()
    return tuple(describe_old_copies(before, _with_services(before, plan.services), plan.services))


def require_valid_result(checkout: Checkout, plan: RecoveryPlan) -> None:
    """Raise `RefusedError` unless both commits of the recovery would deploy."""
    refusals = check_stages(
        checkout,
        lambda each: _with_new_keys(each, plan),
        lambda each: _with_services(each, without_refused(each, plan.services)),
        signs_root=True,
    )
    if refusals:
        lines = ["the recovered mesh would be refused, so nothing was changed"]
        lines += [*map(describe_refusal, refusals), f"commit a fix in {checkout.folder}"]
        raise RefusedError("\n".join(lines), f"gitmesh explain {refusals[0].code}")


def without_refused(checkout: Checkout, services: Sequence[LostService]) -> tuple[LostService, ...]:
    """Return `services`, in which those that `checkout` cannot restore or move are marked as `refused`."""
    return mark_refused(services, lambda chosen: _refusals(checkout, chosen))


def _refusals(checkout: Checkout, services: Sequence[LostService]) -> Sequence[Refusal]:
    return check_stages(checkout, lambda each: _with_services(each, services), signs_root=True)


def _with_services(checkout: Checkout, services: Sequence[LostService]) -> Checkout:
    return checkout.with_files(restore_services(checkout, services))


def _with_new_keys(checkout: Checkout, plan: RecoveryPlan) -> Checkout:
    """Return the mesh after the first commit. A new epoch stands for the keys, which do not exist yet."""
    after = with_roles_moved(checkout, plan)
    changes = dict(clear_confirmations(after, plan.services))
    if not plan.is_intact and after.mesh.nodes[plan.node].keys:
        with edit_errors(path := f"nodes/{plan.node}.yaml"):
            changes[path] = put(after.files[path], ["keys", "epoch"], plan.epoch + 1)
    return after.with_files(changes)
