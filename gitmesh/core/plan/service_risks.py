"""Find the privileges, exposure and secrets that a service gains, and the addresses that it loses."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_network

from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, JobSpec, container_holes
from gitmesh.core.model.exclusive_database import is_exclusive
from gitmesh.core.model.hosted import VERIFY_FULL, HostedServer, declared_server
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.route import has_options
from gitmesh.core.plan.certificates import describe_certificates
from gitmesh.core.plan.facts import format_command
from gitmesh.core.plan.requirement_values import chosen_asks, format_age
from gitmesh.core.plan.review import predecessors
from gitmesh.core.plan.risks import PlanRisk, RiskKind
from gitmesh.core.plan.service_sides import ServiceSide, ServiceSides, secrets_in
from gitmesh.core.plan.summaries import sites_of

_GRANT_USES = {
    "privileged": (RiskKind.PRIVILEGED,),
    "host-job": (RiskKind.HOST_JOB,),
    "host-network": (RiskKind.HOST_NAMESPACE,),
    "host-pid": (RiskKind.HOST_NAMESPACE,),
    "cap": (RiskKind.CAPABILITIES,),
    "device": (RiskKind.DEVICE,),
    "access": (RiskKind.HOST_READ, RiskKind.HOST_WRITE),
}
"""The risks that already state what a kind of grant allows."""
_WEAK_TLS = {"require": "without verifying the server", "disable": "without encryption"}


def service_risks(sides: ServiceSides, renamed: Mapping[str, str]) -> Iterator[PlanRisk]:
    id_, old, new = sides.id, sides.old, sides.new
    if new is None:
        if old and not old.assignment.disposable:
            yield PlanRisk(RiskKind.REMOVED, id_)
        return
    # On another node, the same privileges expose another machine.
    before = {renamed.get(each, each) for each in old.nodes} if old else set()
    stays = new.assignment.node in before
    yield from (PlanRisk(RiskKind.REPLICA_ADDED, id_, each) for each in {*new.assignment.replicas} - before)
    if old is not None and old.assignment.replicas:
        yield from (PlanRisk(RiskKind.REPLICA_REMOVED, id_, each) for each in before - {*new.nodes})
    for provider in _shared_queues(new) - _shared_queues(old):
        yield PlanRisk(RiskKind.SINGLE_QUEUE, id_, provider)
    gained = set(_privileges(id_, new)) - set(_privileges(id_, old) if old and stays else ())
    if old and stays:  # a renamed instance keeps its directories by naming their paths
        gained -= {
            PlanRisk(RiskKind.HOST_WRITE, id_, each.location) for each in old.spec.directories.values()
        }
    yield from gained
    for target in {*new.assignment.connects} - {*(old.assignment.connects if old else ())}:
        yield PlanRisk(RiskKind.CONNECTS, id_, target)
    # An unused grant lets a later version of the module take the privilege.
    for grant in {*new.assignment.grants} - {*(old.assignment.grants if old else ())}:
        if not any(each.kind in _GRANT_USES.get(grant.partition(":")[0], ()) for each in gained):
            yield PlanRisk(RiskKind.GRANTED, id_, grant)
    if server := declared_server(new.spec):
        yield from _hosted_server_risks(id_, declared_server(old.spec) if old else None, server)
    if old is not None:
        yield from _edited_host_jobs(id_, old.spec, new.spec)
        yield from _lost_restrictions(id_, old, new)
        yield from _lost_lead_only(id_, old, new)
        yield from _image_risks(id_, old, new)
        yield from _widened_access(id_, old, new)
        yield from _lost_availability(id_, old, new)


def expected_empty(sides: ServiceSides) -> list[str]:
    """Return a new service, or the new requirements of one. If one was also removed, it may be a rename."""
    old, new = sides.old, sides.new
    if old is None:
        return [sides.id]
    if new is None or old.bindings.keys() - new.bindings.keys():
        return []
    return [f"{sides.id}.{name}" for name in new.bindings.keys() - old.bindings.keys()]


def _shared_queues(side: ServiceSide | None) -> set[str]:
    """Return the providers of the queues that several copies of the service use."""
    bindings = side.bindings.values() if side and side.assignment.replicas else ()
    return {each.by for each in bindings if is_exclusive(each.requirement)}


def _privileges(id_: str, side: ServiceSide) -> Iterator[PlanRisk]:
    """Yield everything that the service can do on its node beyond an ordinary container."""
    spec = side.spec
    for name in spec.directories.keys() & side.assignment.place.keys():
        yield PlanRisk(RiskKind.HOST_WRITE, id_, spec.directories[name].location)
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
            yield PlanRisk(RiskKind.PUBLIC_PORT, id_, f"{each.port_text}/{each.protocol}")


def _hosted_server_risks(id_: str, old: HostedServer | None, new: HostedServer) -> Iterator[PlanRisk]:
    """Yield where the logins and data will go, and each way in which they are less protected."""
    was, address = f"{old.host}:{old.port}" if old else "", f"{new.host}:{new.port}"
    if was.lower() != address.lower():
        target = f"{address} (login {new.login}, tls {new.tls})"
        yield PlanRisk(RiskKind.LOGINS_SENT, id_, target, is_text=True)
        if was:
            yield PlanRisk(RiskKind.SERVER_CHANGED, id_, f"{was} → {address}")
    if old and old.login != new.login:
        yield PlanRisk(RiskKind.ADMINISTRATOR_CHANGED, id_, f"{old.login} → {new.login}", is_text=True)
    if new.tls in _WEAK_TLS and (old is None or old.tls not in (new.tls, "disable")):
        yield PlanRisk(RiskKind.TLS_WEAKENED, id_, _WEAK_TLS[new.tls])
    if old and old.tls == new.tls == VERIFY_FULL:
        before, after = (
            describe_certificates(each.authority) or ["public authorities"] for each in (old, new)
        )
        # The difference of `authority` has the expiry dates and fingerprints.
        added = (each.rpartition(", expires ")[0] or each for each in after if each not in before)
        yield from (PlanRisk(RiskKind.AUTHORITY_TRUSTED, id_, each) for each in added)


def _edited_host_jobs(id_: str, old: AssignmentSpec, new: AssignmentSpec) -> Iterator[PlanRisk]:
    """Yield the host jobs whose variables change, since those can decide what the command runs."""
    for name, job in new.jobs.items():
        if job.where == "host" and job.spec != old.jobs.get(name, job).spec:
            yield PlanRisk(RiskKind.HOST_JOB, id_, format_command(job.spec.command), is_text=True)


def _lost_restrictions(id_: str, old: ServiceSide, new: ServiceSide) -> Iterator[PlanRisk]:
    inheriting = {name for name, job in new.spec.jobs.items() if _inherits_restrictions(job, new.spec)}
    earlier = dict(predecessors(old.runs, new.runs))
    for name in {*new.spec.containers, *(new.spec.jobs.keys() - inheriting)}:
        after = new.runs[name]
        # A new one may do whatever an existing container with its image does.
        alike = (e for e in old.spec.containers.values() if repository(e.image) == repository(after.image))
        compared = [earlier[name]] if name in earlier else alike
        yield from min(([*_run_risks(id_, name, each, after)] for each in compared), key=len, default=())


def _run_risks(id_: str, name: str, before: ContainerSpec, after: ContainerSpec) -> Iterator[PlanRisk]:
    if _user_rank(after) > _user_rank(before):
        yield PlanRisk(RiskKind.ROOT_USER, id_, name)
    if {*after.plain.get("groups", ())} - {*before.plain.get("groups", ())}:
        yield PlanRisk(
            RiskKind.SECURITY_SAFEGUARD, id_, "groups", reason="its user will have access to more files"
        )
    kept_before, kept = (each.plain.get("keep-capabilities") for each in (before, after))
    if kept_before is not None and kept is None:
        yield PlanRisk(RiskKind.DEFAULT_CAPABILITIES, id_, name)
    elif kept_before is not None:
        yield from (PlanRisk(RiskKind.CAPABILITIES, id_, each) for each in {*(kept or ())} - {*kept_before})


def _inherits_restrictions(job: JobSpec, spec: AssignmentSpec) -> bool:
    """Return whether the job has its container's user and capabilities, or runs on the host without any."""
    runs = (job.spec, spec.containers.get(job.container or ""))
    own, inherited = (each and (each.user, each.plain.get("keep-capabilities")) for each in runs)
    return own == inherited or job.where == "host"


def _lost_lead_only(id_: str, old: ServiceSide, new: ServiceSide) -> Iterator[PlanRisk]:
    """Yield the containers that replicas start to run. A renamed one is recognised by its command."""
    commands = [each.command for name, each in old.runs.items() if name in old.spec.lead_only]
    for name in new.spec.containers.keys() - new.spec.lead_only if new.assignment.replicas else ():
        is_renamed = name not in old.runs and new.runs[name].command in filter(None, commands)
        if name in old.spec.lead_only or is_renamed:
            yield PlanRisk(RiskKind.RUNS_TWICE, id_, name)


def _user_rank(container: ContainerSpec) -> int:
    """Order the users by privilege: an ordinary one, the image's default, which may be root, and root."""
    if not container.user:
        return 1
    return 2 if container.user.partition(":")[0] in ("0", "root") else 0


def _added_ranges(old: Iterable[str], new: Iterable[str]) -> list[str]:
    """Return the address ranges in `new` that lie in none of `old`."""

    def contains(outer: str, inner: str) -> bool:
        large, small = (ip_network(each, strict=False) for each in (outer, inner))
        return large.overlaps(small) and large.prefixlen <= small.prefixlen

    return [each for each in new if not any(contains(earlier, each) for earlier in old)]


def _image_risks(id_: str, old: ServiceSide, new: ServiceSide) -> Iterator[PlanRisk]:
    """Yield each image repository that replaces another, or that gains an existing secret or directory."""
    before, after = (
        {
            image: {
                item for run in side.spec.runs if repository(run.image) == image for item in _reads(side, run)
            }
            for image in {repository(run.image) for run in side.spec.runs if run.image}
        }
        for side in (old, new)
    )
    existing = old.stable_names(old.secret_ids).union(
        (each.location for each in old.spec.directories.values()), *before.values()
    )
    for image, items in after.items():
        gained = existing & (items - before.get(image, set()))
        if image not in before and (gained or before.keys() - after.keys()):
            yield PlanRisk(RiskKind.IMAGE_SOURCE, id_, image)
        elif gained:
            reason = "that image can read more of the service's secrets or data"
            yield PlanRisk(RiskKind.READERS_ADDED, id_, f"the access of {image}", reason=reason)


def _reads(side: ServiceSide, run: ContainerSpec) -> set[str]:
    """Return the stable names of the run's secrets, and the locations of its directories and volumes."""
    return (
        side.stable_names(secrets_in(container_holes(run)))
        | {each.location for each in run.mounts.values() if each.kind == "volume"}
        | {
            directory.location
            for directory in side.spec.directories.values()
            if any(is_at_or_below(each.location, directory.location) for each in run.mounts.values())
        }
    )


def _widened_access(id_: str, old: ServiceSide, new: ServiceSide) -> Iterator[PlanRisk]:
    before, after = old.assignment, new.assignment
    if before.outbound is not None:
        added = ["any address"] if after.outbound is None else _added_ranges(before.outbound, after.outbound)
        yield from (PlanRisk(RiskKind.CONNECTS, id_, each) for each in added)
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
        ranges = _added_ranges(old["allow"], new["allow"]) if new.get("allow") else ["any address"]
        yield from (PlanRisk(RiskKind.ACCESS_WIDENED, id_, each) for each in ranges)
    for path in {*old.get("private-paths", ())} - {*new.get("private-paths", ())}:
        yield PlanRisk(RiskKind.ACCESS_WIDENED, id_, f"visitors of {path}")


def _lost_availability(id_: str, old: ServiceSide, new: ServiceSide) -> Iterator[PlanRisk]:
    remaining = {url for site in sites_of(new) for url in (site.url, *site.other_urls)}
    for site in sites_of(old):
        yield from (PlanRisk(RiskKind.URL_GONE, id_, url) for url in {site.url, *site.other_urls} - remaining)
    for name in old.secrets.keys() & new.secrets.keys():
        was, now = old.secrets[name].max_age, new.secrets[name].max_age
        if now is not None and (was is None or now < was):
            yield PlanRisk(RiskKind.MAX_AGE, new.secrets[name].id, format_age(now))
