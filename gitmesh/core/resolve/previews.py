"""Refuse previews that could harm other services or their data, or that exceed the mesh's limit."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from gitmesh.core.model.format_keys import KeyScope
from gitmesh.core.model.mesh import PRODUCTION, Assignment, Mesh, Requirement
from gitmesh.core.model.preview import preview_refusal
from gitmesh.core.model.refusal import Code, Cost, Fix, Refusal, drop_fix
from gitmesh.core.resolve.grants import container_grants
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_previews(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Yield at most one refusal for each preview, and one for the limit."""
    previews = [(each, used) for each, used in draft.demand.needed if each.disposable]
    if not previews:
        return
    durable = _owners_of_durable_data(draft)
    shared_secrets = {
        each.assignment: each.handed
        for each in draft.secrets.values()
        if each.handed in draft.mesh.shared_secrets
    }
    for preview, requirements in previews:
        at = preview.at.child("disposable")
        if not draft.key_gate.allows(KeyScope.ASSIGNMENT, "disposable"):
            yield from draft.key_gate.check(
                KeyScope.ASSIGNMENT, "disposable", preview.id, "this is a preview", at
            )
        elif preview.id in durable:
            message = "an existing service, or the data that it left, cannot become disposable"
            fix = drop_fix("remove `disposable`, or give the preview another number")
            yield Refusal(Code.PREVIEW_REFUSED, preview.id, message, at, answers=(fix,))
        elif risk := next(_risks(draft.mesh, preview, requirements), None):
            yield preview_refusal(
                preview.id, preview.at, f"a preview cannot {risk}", "preview a service that does not"
            )
        elif secret := shared_secrets.get(preview.id):
            message = f"a preview cannot read `{secret}`, which is shared with other environments"
            yield preview_refusal(
                preview.id, preview.at, message, f"supply a separate secret for {preview.environment}"
            )
    yield from _check_limit(draft, [each for each, _ in previews])


def _owners_of_durable_data(draft: ResolutionDraft) -> set[str]:
    """Return the assignments that continue an ordinary service, or take its identity or orphans."""
    record = draft.record
    owners = {id_ for id_, entry in record.assignments.items() if not entry.disposable}
    owners.update(each.assignment for each in draft.taken_up.values() if not each.orphan.disposable)
    identities = {*record.backups, *record.unassigned, *(record.of(id_).as_ for id_ in owners)}
    return owners | {id_ for id_, entry in draft.entries.items() if entry.as_ in identities}


def _risks(mesh: Mesh, preview: Assignment, requirements: Sequence[Requirement]) -> Iterator[str]:
    """Yield the ways in which an unreviewed image would reach beyond its own containers and data."""
    module = mesh.modules[preview.module]
    if preview.environment == PRODUCTION or preview.shared:
        yield "run in production or be shared with it"
    if module.provides or preview.holds:
        yield "provide a contract or hold a seat"
    if grants := [grant for each in module.runs for grant, _ in container_grants(each)]:
        yield f"have the grant `{grants[0]}`"
    if preview.place or preview.from_:
        yield "use `place` or `from`"
    if any(job.where == "host" for job in module.jobs.values()):
        yield "run a job on the host"
    for each in requirements:
        if each.contract in ("access", "device"):
            yield f"use the host path `{each.name}`"
        elif each.contract == "port" and ("number" in each.asks or each.asks.get("reach") == "public"):
            yield f"use the fixed or public port `{each.name}`"


def _check_limit(draft: ResolutionDraft, previews: Sequence[Assignment]) -> Iterator[Refusal]:
    limit = draft.mesh.previews.limit
    if len(previews) > limit:
        newest = max(previews, key=lambda each: (each.id not in draft.record.assignments, each.disposable))
        yield Refusal(
            Code.PREVIEW_LIMIT,
            newest.id,
            f"the mesh's limit for open previews is {limit}, and this would make {len(previews)}",
            newest.at,
            answers=(
                Fix(
                    "close another preview, or all expired ones",
                    "gitmesh preview --prune",
                    cost=Cost.LOSES_DATA,
                ),
                Fix("or raise `previews.limit` in mesh.yaml"),
            ),
        )
