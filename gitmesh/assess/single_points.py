"""Finds the services without which each site fails, and that have only one copy. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from gitmesh.assess.uses import Use
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.record import Record
from gitmesh.core.model.replicas import copies


class SitePart(Struct, frozen=True, kw_only=True):
    """An assignment that a site relies on as its `role`, and the `copies` that remain of it."""

    assignment: str
    role: str
    copies: tuple[str, ...]
    is_essential: bool = True
    """False if the site only has its address, and so may merely lose a feature with it."""
    is_hosted: bool = False

    def __str__(self) -> str:
        return f"{self.copies[0] if self.copies else self.assignment} ({self.role})"

    def as_json(self) -> Json:
        return {
            "assignment": self.copies[0] if self.copies else self.assignment,
            "role": self.role,
            "essential": self.is_essential,
        }


class SiteExposure(Struct, frozen=True):
    """A `service` with a route, and all `parts` of its site."""

    service: str
    parts: Sequence[SitePart]

    def _with_copies(self, count: int) -> list[SitePart]:
        return [each for each in self.parts if len(each.copies) == count and not each.is_hosted]

    @property
    def lost(self) -> list[SitePart]:
        return self._with_copies(0)

    @property
    def single_points(self) -> list[SitePart]:
        return self._with_copies(1)

    @property
    def outside(self) -> list[SitePart]:
        return [each for each in self.parts if each.is_hosted]

    @property
    def serves(self) -> bool:
        return not any(each.is_essential for each in self.lost)

    def __str__(self) -> str:
        name, points = module_of(self.service), self.single_points
        if not self.serves:
            return f"{name}: down without {_listed([each for each in self.lost if each.is_essential])}"
        clauses = [_listed([each for each in points if each.is_essential]) or "none"]
        if optional := [each for each in points if not each.is_essential]:
            clauses.append(f"may also lose a feature with {_listed(optional)}")
        if self.outside:
            clauses.append(f"outside the mesh: the server of {_listed(self.outside)}")
        return f"{name}: {'; '.join(clauses)}"

    def as_json(self) -> Json:
        return {
            "service": self.service,
            "serves": self.serves,
            "lost": [each.as_json() for each in self.lost],
            "single-points": [each.as_json() for each in self.single_points],
            "outside": [each.as_json() for each in self.outside],
        }


def _listed(parts: Sequence[SitePart]) -> str:
    return ", ".join(map(str, parts))


def site_exposures(record: Record, uses: Sequence[Use], lost: str | None = None) -> list[SiteExposure]:
    """Return each site but previews, as it is or after the loss of the node `lost`."""
    by_consumer: dict[str, list[Use]] = {}
    for use in uses:
        by_consumer.setdefault(use.consumer, []).append(use)

    def remaining(id_: str) -> tuple[str, ...]:
        return tuple(each for each in copies(record, id_) if node_of(each) != lost)

    found = []
    for id_, entry in sorted(record.assignments.items()):
        if entry.disposable or not any(use.route for use in by_consumer.get(id_, ())):
            continue
        parts = {id_: SitePart(assignment=id_, role="application", copies=remaining(id_))}
        for use, is_essential in _providers_of(id_, by_consumer):
            part = SitePart(
                assignment=use.provider,
                role=_role(use, id_),
                copies=(use.provider,) if use.hosted else remaining(use.provider),
                is_essential=is_essential,
                is_hosted=use.hosted,
            )
            parts.setdefault(use.provider, part)
        found.append(SiteExposure(id_, list(parts.values())))
    return found


def _providers_of(site: str, by_consumer: Mapping[str, Sequence[Use]]) -> Iterator[tuple[Use, bool]]:
    """Yield the site's essential uses, direct or indirect, and then its own other uses."""
    pending, visited = [site], {site}
    for consumer in pending:
        for use in by_consumer.get(consumer, ()):
            # Only visitors need a route, and they visit only the site and its sign-on.
            if use.needed or (use.is_essential and consumer in visited):
                yield use, True
                if use.provider not in pending and not use.hosted:
                    pending.append(use.provider)
                if use.sign_in:
                    visited.add(use.provider)
    yield from ((use, False) for use in by_consumer[site] if not use.is_essential)


def _role(use: Use, site: str) -> str:
    role = "edge" if use.route else "sign-on" if use.sign_in else use.requirement
    return role if use.consumer == site else f"{role} of {module_of(use.consumer)}"
