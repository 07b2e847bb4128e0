"""The public URLs and images of deployed assignments. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from gitmesh.core.model.declaration_outline import DeclarationOutline
from gitmesh.core.model.hosted import HOSTED
from gitmesh.core.model.hostname import normalise_name
from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.image_check import ImageFinding
from gitmesh.core.model.image_versions import tag_of
from gitmesh.core.model.mesh import PRODUCTION
from gitmesh.core.model.record import Record
from gitmesh.core.model.replicas import all_copies


class ServiceFacts(Struct, frozen=True):
    """What the deployment declares for an assignment. `images` is keyed by container."""

    urls: tuple[str, ...] = ()
    images: Mapping[str, str] = field(default_factory=dict)
    pinned_tags: Mapping[str, str] = field(default_factory=dict)
    """The tag that the digest selects, for each image whose tag was edited."""
    newer: Mapping[str, ImageFinding] = field(default_factory=dict)
    """The findings of the weekly image check, by container."""
    superseded: tuple[str, ...] = ()
    """Notes on images that are older than the module or this release provides for."""
    environment: str = PRODUCTION
    instance_of: str | None = None
    expires: str = ""
    with_ports: tuple[str, ...] = ()
    """The containers that publish a port."""
    hosted: tuple[str, ...] = ()
    """The IDs of its databases on hosted servers."""
    is_held_lead: bool = False
    """Whether it takes over from a former lead only in a further deployment of main."""

    def describe_updates(self) -> str:
        """Return the newer tags, or an empty string."""
        updates = []
        for container, finding in self.newer.items():
            if finding.update == tag_of(self.images[container]):
                updates.append("new build")
            elif finding.update:
                updates.append(finding.update)
            elif finding.major:
                updates.append(f"{finding.major} (major)")
        return ", ".join(dict.fromkeys(updates))

    def selected_images(self) -> dict[str, str]:
        """Return each container's image, named with the tag that its digest selects."""
        selected = dict(self.images)
        for container, image in self.images.items():
            if tag := self.pinned_tags.get(image):
                selected[container] = image.replace(f":{tag_of(image)}@", f":{tag}@")
        return selected


def service_facts(declarations: Iterable[DeclarationOutline], record: Record) -> dict[str, ServiceFacts]:
    """Return the facts of each assignment, by ID."""
    specs = {id_: spec for each in declarations for id_, spec in each.assignments.items()}
    urls: dict[str, list[str]] = {}
    hosted: dict[str, list[str]] = {}
    for spec in specs.values():
        for provision in spec.provides.values():
            for database in provision.consumers if HOSTED in provision.options else ():
                hosted.setdefault(assignment_of(database.to), []).append(database.to)
        for route in spec.provides["route"].consumers if "route" in spec.provides else ():
            if name := route.asks.get("name"):
                url = f"https://{normalise_name(name)}{route.asks.get('path', '')}"
                urls.setdefault(assignment_of(route.to), []).append(url)
    leads = all_copies(record)
    return {
        id_: ServiceFacts(
            tuple(dict.fromkeys(urls.get(id_, ()))),  # every edge declares the same routes
            {name: each.image for name, each in spec.containers.items()},
            environment=record.of(leads.get(id_, id_)).environment or PRODUCTION,
            instance_of=record.of(leads.get(id_, id_)).instance_of,
            with_ports=tuple(name for name, each in spec.containers.items() if each.publish),
            hosted=tuple(hosted.get(id_, ())),
            is_held_lead=spec.awaits_lead,
        )
        for id_, spec in specs.items()
    }
