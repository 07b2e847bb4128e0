"""Refuse previews that could harm other services or their data, or that exceed the mesh's limit."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from gitmesh.core.model.ids import assignment_of, module_of
from gitmesh.core.model.mesh import PRODUCTION, Assignment, Mesh, Requirement
from gitmesh.core.model.preview import close_fix, preview_number, preview_refusal
from gitmesh.core.model.refusal import Code, Cost, Fix, Refusal, drop_fix
from gitmesh.core.resolve.checks.crossings import own_secret_fix, supplied_secrets
from gitmesh.core.resolve.grants import container_grants, host_jobs
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_previews(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Yield the most basic problem of each preview, and one refusal for the limit."""
    previews = [(each, used) for each, used in draft.demand.needed if each.disposable]
    if not previews:
        return
    durable = _owners_of_durable_data(draft)
    for preview, requirements in previews:
        if preview.id in durable:
            message = "an existing service, or the data that it left, cannot become disposable"
            fix = drop_fix("remove `disposable`, or give the preview another number")
            yield preview_refusal(preview.id, preview.at, message, fix)
        elif risk := next(_risks(draft.mesh, preview, requirements), None):
            fix = Fix("preview a service that does not")
            yield preview_refusal(preview.id, preview.at, f"a preview cannot {risk}", fix)
        else:
            yield from _check_shared_secrets(draft, preview, requirements)
    yield from _check_limit(draft, [each for each, _ in previews])


def without_inherited_refusals(mesh: Mesh, refusals: Sequence[Refusal]) -> Iterator[Refusal]:
    """Omit a preview's refusal if its template has the same one, because fixing that fixes both."""
    refused = {(module_of(each.subject), each.subject.partition(".")[2], each.code) for each in refusals}
    for each in refusals:
        id_, _, requirement = each.subject.partition(".")
        disposable = mesh.assignments[id_].disposable if id_ in mesh.assignments else None
        if not (disposable and (disposable.of, requirement, each.code) in refused):
            yield each


def with_close_fix(draft: ResolutionDraft, refusal: Refusal) -> Refusal:
    """Offer to close deployed previews, which inherit every change but not what its refusals ask for."""
    preview = draft.mesh.assignments.get(assignment_of(refusal.subject))
    is_deployed = preview and draft.record.of(preview.id).disposable
    if preview and preview.disposable and is_deployed and refusal.code is not Code.PREVIEW_LIMIT:
        return replace(refusal, answers=(*refusal.answers, close_fix(preview.disposable.of)))
    return refusal


def _check_shared_secrets(
    draft: ResolutionDraft, preview: Assignment, requirements: Sequence[Requirement]
) -> Iterator[Refusal]:
    """Refuse secrets that production may use, including those that a provider passes on."""
    mesh = draft.mesh
    for binding in filter(None, (draft.bindings.get((preview.id, each.name)) for each in requirements)):
        for secret in sorted({*supplied_secrets(draft, binding)} & {*mesh.shared_secrets}):
            assert preview.disposable is not None
            template = mesh.assignments.get(f"{preview.disposable.of}@{preview.node}", preview)
            message = f"a preview runs unreviewed code, so it cannot read the shared secret `{secret}`"
            fix = own_secret_fix(mesh, replace(binding, consumer=template), secret)
            yield preview_refusal(preview.id, preview.at, message, fix)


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
    if host_jobs(module):
        yield "run a job on the host"
    for each in requirements:
        if each.contract in ("access", "device"):
            yield f"use the host path `{each.name}`"
        elif each.contract == "port" and ("number" in each.asks or each.asks.get("reach") == "public"):
            yield f"use the fixed or public port `{each.name}`"


def _check_limit(draft: ResolutionDraft, previews: Sequence[Assignment]) -> Iterator[Refusal]:
    limit = draft.mesh.previews.limit
    if len(previews) > limit:
        by_age = sorted(previews, key=lambda each: (each.id not in draft.record.assignments, each.disposable))
        newest, surplus = by_age[-1], by_age[: len(previews) - limit]
        close = " && ".join(
            f"gitmesh preview {each.disposable.of} {preview_number(each.module)} --close"
            for each in surplus
            if each.disposable
        )
        yield Refusal(
            Code.PREVIEW_LIMIT,
            newest.id,
            f"the mesh's limit for open previews is {limit}, and this would make {len(previews)}",
            newest.at,
            answers=(
                Fix("raise `previews.limit` in mesh.yaml"),
                Fix("or close the oldest previews", close, cost=Cost.LOSES_DATA),
            ),
        )
