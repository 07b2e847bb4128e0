"""Add the changes of the trust root to a plan. They are published, but the mesh model does not hold them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.plan.differences import Difference, Scope
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.core.plan.risks import PlanRisk, RiskKind, sort_risks
from gitmesh.repo.load.roots import PENDING_ROOT_PATH, newest_root_blob

_Files = Mapping[str, bytes]
_KEY_HOLDERS = {
    "root": RiskKind.ROOT_SIGNERS,
    "approver": RiskKind.APPROVERS,
    "recovery": RiskKind.RECOVERY_KEYS,
}


def with_trust_changes(plan: MeshPlan, old: _Files, new: _Files) -> MeshPlan:
    """Return the plan with the differences of the newest and the pending root. Both must have loaded."""
    current, newest, pending = newest_root_blob(old), newest_root_blob(new), new.get(PENDING_ROOT_PATH)
    differences = [*_compare_roots("trust root", current, newest, new)]
    if pending != old.get(PENDING_ROOT_PATH):
        differences += _compare_roots("pending trust root", newest, pending, new)
    risks = [_trust_risk(each) for each in differences if each.key != "version"]
    return replace(
        plan, differences=(*plan.differences, *differences), risks=sort_risks([*plan.risks, *risks])
    )


def _trust_risk(difference: Difference) -> PlanRisk:
    if kind := _KEY_HOLDERS.get(difference.key):
        return PlanRisk(kind, difference.subject, difference.new or "none")
    return PlanRisk(RiskKind.TRUST_CHANGED, difference.subject, difference.key)


def _compare_roots(subject: str, old: bytes | None, new: bytes | None, files: _Files) -> Iterator[Difference]:
    if old == new:
        return
    if new is None:
        yield Difference(Scope.TRUST, subject, "version", "present", None, is_text=False)
        return
    # Lazy: the signature libraries are slow to load. The loader has verified both roots.
    from gitmesh.trust.document_bytes import unverified_document
    from gitmesh.trust.documents import Root
    from gitmesh.trust.people import People
    from gitmesh.trust.root import MAX_ROOT_BYTES
    from gitmesh.trust.succession import root_differences

    before = unverified_document(Root, old, MAX_ROOT_BYTES) if old else None
    after = unverified_document(Root, new, MAX_ROOT_BYTES)
    changes: dict[str, tuple[str | None, str]] = {
        "version": (str(before.version) if before else None, str(after.version))
    }
    if before:
        changes |= root_differences(before, after, People.read(files))
    for key, (was, now) in changes.items():
        yield Difference(Scope.TRUST, subject, key, was, now, is_text=False)
