"""Decide which containers of a service can run on its lead only (B26)."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from gitmesh.core.definition.checker import suggest
from gitmesh.core.model.mesh import Assignment, Module
from gitmesh.core.model.refusal import Code, Fix, Refusal, RelatedPlace
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_lead_only(draft: ResolutionDraft, lead: Assignment) -> Iterator[Refusal]:
    """Refuse the faulty entries even without replicas, so that adding one later cannot fail on them."""
    if not lead.lead_only:
        return
    module, key_at = draft.mesh.modules[lead.module], lead.at.child("lead-only")
    for number, name in enumerate(lead.lead_only):
        subject, at = f"{lead.id}.{name}", key_at.child(number)
        removal = Fix(f"remove `{name}` from `lead-only`", f"gitmesh set {lead.id} lead-only-={name}")
        if name not in module.containers:
            message = f"`{module.name}` has no container named `{name}`"
            fixes = (suggest(name, module.containers, "container"), removal)
            yield Refusal(Code.KEY_UNKNOWN, subject, message, at, answers=fixes)
        elif cause := _obstacle(module, name, lead.lead_only):
            message = f"`{name}` cannot run on the lead only: {cause}"
            related = (RelatedPlace(module.containers[name].at, "the container is defined here"),)
            yield Refusal(Code.REPLICA_UNSAFE, subject, message, at, related=related, answers=(removal,))


def duplicated_workers(module: Module, lead: Assignment) -> list[str]:
    """Return the containers that every copy runs, although the lead alone could."""
    shared = [name for name in module.containers if lead.replicas and name not in lead.lead_only]
    return [name for name in shared if not _obstacle(module, name, {*lead.lead_only, name})]


def _obstacle(module: Module, name: str, lead_only: Collection[str]) -> str:
    """Return why the container cannot be among `lead_only`, or an empty string."""
    container = module.containers[name]
    if container.all_ports:
        return "it publishes a port, which every copy must serve"
    if container.starts_first:
        return "`update: start-first` runs two of it during a release"
    on_replicas = [each for each in module.containers.values() if each.name not in lead_only]
    if not on_replicas:
        return "a replica would have no container left"
    for other in on_replicas:
        if name in other.plain.get("after", ()):
            return f"`{other.name}` starts after it on every copy"
    for job in module.jobs.values():
        if job.schedule == "init" and name in (job.container, *job.spec.plain.get("after", ())):
            return f"the `at: init` job `{job.name}` needs it on every copy"
    return ""
