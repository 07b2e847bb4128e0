"""The service list: one row per deployed service, derived from the mesh's status. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from gitmesh.assess.backups import backups_of
from gitmesh.assess.outcomes import VersionState, version_state
from gitmesh.assess.overview import Overview
from gitmesh.assess.replicas import Redundancy, ReplicatedService
from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.states import HEALTHY, OVERDUE
from gitmesh.assess.status import APPLIED, FAILED
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import PRODUCTION, Json

_COPY_KEYS = ("id", "node", "state", "serving-version")


class Service(Struct, frozen=True, rename="kebab"):
    """A deployed assignment. `images` is keyed by container, and `version` lists their distinct tags."""

    id: str
    module: str
    node: str
    state: str
    urls: tuple[str, ...]
    images: Mapping[str, str]
    version: str
    last_backup: int | None
    """The Unix time of the newest restore point."""
    reported: str = APPLIED
    """The state in the node's report, which `state` refines."""
    update: str = ""
    environment: str = PRODUCTION
    expires: str = ""
    versions: VersionState = VersionState()
    copies: tuple[Service, ...] = ()
    """Every copy, lead first, if this entry stands for a whole replicated service."""
    serving_copies: int = 0

    @property
    def state_label(self) -> str:
        is_short = self.copies and self.state in (Redundancy.DEGRADED, Redundancy.DOWN)
        return f"{self.state} ({self.serving_copies} of {len(self.copies)})" if is_short else self.state

    @property
    def nodes(self) -> list[str]:
        return [each.node for each in self.copies or (self,)]

    @property
    def json_state(self) -> str:
        """Return the state in version 1 of schemas/list.json, which predates `overdue`."""
        if self.state != OVERDUE:
            return self.state
        return FAILED if self.reported == APPLIED else self.reported

    def as_json(self) -> Json:
        fields = to_builtins(self)
        del fields["reported"], fields["versions"], fields["copies"], fields["serving-copies"]
        if self.copies:
            fields["copies"] = [{key: each.as_json()[key] for key in _COPY_KEYS} for each in self.copies]
        for optional in ("update", "expires"):
            if not fields[optional]:
                del fields[optional]
        serving = self.versions.serving
        return fields | {
            "state": self.json_state,
            "overdue": self.state == OVERDUE,
            "serving-version": None if serving is None else ", ".join(serving),
            "rejected-version": self.version if self.versions.is_rejected else None,
        }


def services_of(overview: Overview) -> list[Service]:
    """Return the overview's services with an entry for each copy, sorted by module and node."""
    status, found = overview.status, []
    backups = backups_of(status).sets
    for node in status.nodes:
        for id_, state in node.assignments.items():
            facts = status.services.get(id_, ServiceFacts())
            versions = version_state(status, node, id_)
            points = backups[id_].points if id_ in backups else ()
            found.append(
                Service(
                    id=id_,
                    module=module_of(id_),
                    node=node.node,
                    state=overview.states[id_],
                    reported=state,
                    environment=facts.environment,
                    expires=facts.expires,
                    urls=facts.urls,
                    images=facts.selected_images(),
                    update=facts.describe_updates(),
                    version=", ".join(versions.declared),
                    versions=versions,
                    last_backup=points[-1].time if points else None,
                )
            )
    return sorted(found, key=lambda each: (each.module, each.node))


def with_merged_copies(services: Sequence[Service], replicated: Iterable[ReplicatedService]) -> list[Service]:
    """Return `services` with one entry for all the copies of a replicated service, under its lead's ID."""
    by_id = {each.id: each for each in services}
    for service in replicated:
        if service.lead in by_id:
            copies = tuple(by_id[id_] for id_ in service.copies if id_ in by_id)
            for each in copies[1:]:
                del by_id[each.id]
            by_id[service.lead] = _merge(service, copies)
    return list(by_id.values())


def _merge(service: ReplicatedService, copies: tuple[Service, ...]) -> Service:
    first = next((each for each in copies if each.state != HEALTHY), copies[0])
    state = first.state if service.state is Redundancy.UP else service.state.value
    serving = len(service.serving)
    return replace(copies[0], state=state, reported=first.reported, copies=copies, serving_copies=serving)


def group_by_environment(services: Iterable[Service]) -> dict[str, list[Service]]:
    """Return the services by environment, production first. If all are in production, the key is ""."""
    groups: dict[str, list[Service]] = {}
    for each in sorted(services, key=lambda each: (each.environment != PRODUCTION, each.environment)):
        groups.setdefault(each.environment, []).append(each)
    return groups if groups.keys() - {PRODUCTION} else {"": groups.get(PRODUCTION, [])}
