"""Find the privileges, exposure and secrets that a service gains, and the addresses that it loses."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.isolation import NO_OUTBOUND
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.route import has_options
from gitmesh.core.plan.facts import format_command
from gitmesh.core.plan.requirement_values import chosen_asks, format_age
from gitmesh.core.plan.risks import PlanRisk, RiskKind
from gitmesh.core.plan.service_sides import ServiceSide, ServiceSides
from gitmesh.core.plan.summaries import sites_of


def service_risks(sides: ServiceSides) -> Iterator[PlanRisk]:
    id_, old, new = sides.id, sides.old, sides.new
    if new is None:
        if old and not old.assignment.disposable:
            yield PlanRisk(RiskKind.REMOVED, id_)
        return
    # On another node, the same privileges expose another machine.
    stays = old is not None and old.assignment.node == new.assignment.node
    gained = set(_privileges(id_, new.spec)) - set(_privileges(id_, old.spec) if old and stays else ())
    yield from gained
    yield from set(_permissions(id_, new)) - set(_permissions(id_, old) if old else ())
    if not gained:  # an unused grant lets a later version of the module take the privilege
        granted = {*new.assignment.grants} - {*(old.assignment.grants if old else ())}
        yield from (PlanRisk(RiskKind.GRANTED, id_, each) for each in granted)
    if old is not None:
        yield from _replaced_images(id_, old.spec, new.spec)
        yield from _widened_access(id_, old, new)
        yield from _lost_availability(id_, old, new)


def _privileges(id_: str, spec: AssignmentSpec) -> Iterator[PlanRisk]:
    """Yield everything that the service can do on its node beyond an ordinary container."""
    for job in spec.jobs.values():
        if job.where == "host":
            yield PlanRisk(RiskKind.HOST_JOB, id_, format_command(job.spec.command), is_text=True)
    for container in spec.runs:
        yield from _container_privileges(id_, container)


def _container_privileges(id_: str, container: ContainerSpec) -> Iterator[PlanRisk]:
    if container.plain.get("privileged"):
        yield PlanRisk(RiskKind.PRIVILEGED, id_)
    for key, what in (("network", "network"), ("pid", "processes")):
        if container.plain.get(key) == "host":
            yield PlanRisk(RiskKind.HOST_NAMESPACE, id_, what)
    for capability in container.plain.get("capabilities", ()):
        yield PlanRisk(RiskKind.CAPABILITIES, id_, capability)
    for mount in container.mounts.values():
        if mount.kind == "device":
            yield PlanRisk(RiskKind.DEVICE, id_, mount.location)
        elif mount.kind == "access":
            yield PlanRisk(
                RiskKind.HOST_READ if mount.read_only else RiskKind.HOST_WRITE, id_, mount.location
            )
    for each in container.publish:
        if each.reach == "public":
            yield PlanRisk(RiskKind.PUBLIC_PORT, id_, f"{each.port}/{each.protocol}")


def _permissions(id_: str, side: ServiceSide) -> Iterator[PlanRisk]:
    """Yield what the service may read or reach in the rest of the mesh."""
    for secret in side.secrets.values():
        if secret.handed:
            yield PlanRisk(RiskKind.SECRET_READ, id_, secret.handed)
    for target in side.assignment.connects:
        yield PlanRisk(RiskKind.CONNECTS, id_, target)


def _replaced_images(id_: str, old: AssignmentSpec, new: AssignmentSpec) -> Iterator[PlanRisk]:
    before, after = ({repository(each.image) for each in spec.runs if each.image} for spec in (old, new))
    if before - after:
        yield from (PlanRisk(RiskKind.IMAGE_SOURCE, id_, each) for each in after - before)


def _widened_access(id_: str, old: ServiceSide, new: ServiceSide) -> Iterator[PlanRisk]:
    before, after = old.assignment, new.assignment
    if before.environment != after.environment:
        yield PlanRisk(RiskKind.ENVIRONMENT_CROSSED, id_, after.environment)
    if after.shared and not before.shared:
        yield PlanRisk(RiskKind.ENVIRONMENT_CROSSED, id_, "every environment")
    if before.outbound is not None:
        added = ["any address"] if after.outbound is None else {*after.outbound} - {*before.outbound}
        yield from (PlanRisk(RiskKind.CONNECTS, id_, each) for each in added if each != NO_OUTBOUND)
    for name in old.bindings.keys() & new.bindings.keys():
        if has_options(old.bindings[name].contract) and has_options(new.bindings[name].contract):
            options = (chosen_asks(side.reader, side.bindings[name]) for side in (old, new))
            yield from _widened_route(id_, *options)


def _widened_route(id_: str, old: Mapping[str, Json], new: Mapping[str, Json]) -> Iterator[PlanRisk]:
    def added(option: str) -> set[str]:
        return {*new.get(option, ())} - {*old.get(option, ())}

    if old.get("sign-in") and not new.get("sign-in"):
        yield PlanRisk(RiskKind.SIGN_IN_OFF, id_, str(new.get("name", "")))
    elif old.get("sign-in"):
        yield from (PlanRisk(RiskKind.SIGN_IN_OFF, id_, path) for path in added("public-paths"))
        if old.get("groups"):
            groups = [f"group {each}" for each in added("groups")] if new.get("groups") else ["every user"]
            yield from (PlanRisk(RiskKind.ACCESS_WIDENED, id_, each) for each in groups)
    if old.get("allow"):
        ranges = added("allow") if new.get("allow") else ["any address"]
        yield from (PlanRisk(RiskKind.ACCESS_WIDENED, id_, each) for each in ranges)
    for path in {*old.get("private-paths", ())} - {*new.get("private-paths", ())}:
        yield PlanRisk(RiskKind.ACCESS_WIDENED, id_, f"visitors of {path}")


def _lost_availability(id_: str, old: ServiceSide, new: ServiceSide) -> Iterator[PlanRisk]:
    if new.spec.stopped and not old.spec.stopped:
        yield PlanRisk(RiskKind.STOPPED, id_)
    remaining = {url for site in sites_of(new) for url in (site.url, *site.other_urls)}
    for site in sites_of(old):
        yield from (PlanRisk(RiskKind.URL_GONE, id_, url) for url in {site.url, *site.other_urls} - remaining)
    for name in old.secrets.keys() & new.secrets.keys():
        was, now = old.secrets[name].max_age, new.secrets[name].max_age
        if now is not None and (was is None or now < was):
            yield PlanRisk(RiskKind.MAX_AGE, new.secrets[name].id, format_age(now))
