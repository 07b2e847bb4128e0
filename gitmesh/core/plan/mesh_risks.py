"""Find the risks in a commit's data steps, its mesh-wide settings and its nodes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import product

from gitmesh.core.model.hosted import is_hosted_by
from gitmesh.core.model.http_service import is_service_contract
from gitmesh.core.model.ids import assignment_of, node_of, renamed_id
from gitmesh.core.model.mesh import Mesh, Node, RotationMode
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.transfer import Storage
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.plan.availability import Availability, Forecast
from gitmesh.core.plan.compare import differing_keys
from gitmesh.core.plan.node_plan import AssignmentPlan
from gitmesh.core.plan.review import ValueChange
from gitmesh.core.plan.risks import PlanRisk, RiskKind
from gitmesh.core.plan.service_sides import ServiceSide, ServiceSides
from gitmesh.core.resolve import backups
from gitmesh.core.resolve.final_points import missing_servers
from gitmesh.core.resolve.resolver import Resolution

_DATA_STEPS = {
    Verb.PURGE_DATA: RiskKind.PURGED,
    Verb.DROP_VOLUME: RiskKind.VOLUME_DELETED,
    Verb.RESTORE_DATA: RiskKind.RESTORED,
    Verb.BEGIN_EMPTY: RiskKind.STARTS_EMPTY,
    Verb.COPY_DATA: RiskKind.COPIED,
    Verb.SHARE_KEY: RiskKind.KEY_SHARED,
    Verb.WITHHOLD_KEY: RiskKind.KEY_WITHHELD,
    Verb.UPGRADE_DATA: RiskKind.DATA_UPGRADED,
    Verb.STOP_SAVING_LOG: RiskKind.CONTINUOUS_OFF,
    Verb.MOVE_DATA: RiskKind.DATA_MOVED,
    Verb.MOVE_DIRECTORY: RiskKind.DATA_MOVED,
    Verb.TAKE_UP_DATA: RiskKind.DATA_REUSED,
    Verb.CANCEL_TRANSFER: RiskKind.TRANSFER_CANCELLED,
}


def data_risks(
    plans: Iterable[AssignmentPlan], kept: Iterable[Step], added: Collection[str]
) -> Iterator[PlanRisk]:
    """Yield a risk for each step that affects data. It is none that something `added` starts empty."""
    stated = set()
    for step in kept:
        is_added = step.subject in added or assignment_of(step.subject) in added
        is_expected = step.verb is Verb.BEGIN_EMPTY and is_added
        if step.verb in _DATA_STEPS and not is_expected:
            stated.add((_DATA_STEPS[step.verb], step.subject))
            yield PlanRisk(_DATA_STEPS[step.verb], step.subject, ", ".join(step.why))
    for plan in plans:
        for step in plan.steps:
            kind, subject = _DATA_STEPS.get(step.verb), f"{plan.assignment}.{step.subject}"
            if kind and (kind, subject) not in stated:
                yield PlanRisk(kind, subject, ", ".join(step.why))


def trusted_dump_risks(old: Resolution, new: Resolution) -> Iterator[PlanRisk]:
    """Yield each database that a new restore lets its server's superuser load."""
    for id_, transfer in new.record.transfers.items():
        spec = transfer.spec
        for part in spec.parts if spec.trust_dump and id_ not in old.record.transfers else ():
            if part.target.kind is Storage.DATABASE:
                yield PlanRisk(RiskKind.DUMP_TRUSTED, f"{spec.assignment}.{part.name}", part.target.provider)


def final_point_risks(old: Resolution, new: Resolution) -> Iterator[PlanRisk]:
    for id_, server in missing_servers(new.mesh, new.record) - missing_servers(old.mesh, old.record):
        yield PlanRisk(RiskKind.FINAL_POINT_BLOCKED, id_, server)


def version_risks(values: Iterable[ValueChange], services: Iterable[ServiceSides]) -> Iterator[PlanRisk]:
    """Yield the image changes that may leave a service unable to read its data."""
    with_data = set()
    for sides in services:
        if sides.old and sides.new and _has_data(sides.old):
            with_data |= {sides.id, sides.new.assignment.module}
    for each in values:
        if (each.downgrade or each.major) and each.module in with_data:
            kind = RiskKind.DOWNGRADE if each.downgrade else RiskKind.MAJOR_VERSION
            yield PlanRisk(kind, each.module, f"{each.old} → {each.new}")


def _has_data(side: ServiceSide) -> bool:
    mounts = (mount for each in side.spec.runs for mount in each.mounts.values())
    contracts = (each.contract for each in side.bindings.values())
    return (
        bool(side.spec.directories)
        or any(each.kind in ("volume", "access") and not each.read_only for each in mounts)
        or any(each.keeps_content or each.name == backups.BUCKET for each in contracts)
        or bool(_supplied(side))  # it may be the address of a database outside the mesh
    )


def secret_read_risks(
    old: Resolution, new: Resolution, services: Iterable[ServiceSides]
) -> Iterator[PlanRisk]:
    """Yield each supplied secret that a service gains, unless it is new and has no other reader."""
    gained = [(each.id, name) for each in services for name in _supplied(each.new) - _supplied(each.old)]
    if not gained:
        return
    before, after = _readers_by_supplied_secret(old), _readers_by_supplied_secret(new)
    for id_, name in gained:
        if name in old.mesh.handed or name in before or after[name] != (id_,):
            yield PlanRisk(RiskKind.SECRET_READ, id_, name, others=before.get(name, ()))


def shared_credential_risks(old: Resolution, services: Iterable[ServiceSides]) -> Iterator[PlanRisk]:
    """Yield each existing secret that a provider shares with all its consumers, and that a service gains."""
    for sides in services:
        for id_ in _shared_credentials(sides.new) - _shared_credentials(sides.old):
            if id_ in old.secrets and old.secrets[id_].own:
                yield PlanRisk(RiskKind.CREDENTIAL_SHARED, sides.id, id_)


def _shared_credentials(side: ServiceSide | None) -> set[str]:
    """Return the IDs of the secrets of the service's providers that its containers and jobs read."""
    providers = {each.by for each in side.bindings.values() if each.by != side.assignment.id} if side else ()
    return {each for each in (side.secret_ids if side else ()) if assignment_of(each) in providers}


def _supplied(side: ServiceSide | None) -> set[str]:
    return {each.handed for each in side.secrets.values() if each.handed} if side else set()


def _readers_by_supplied_secret(resolution: Resolution) -> dict[str, tuple[str, ...]]:
    readers: dict[str, set[str]] = {}
    for secret in resolution.secrets.values():
        if secret.handed:
            readers.setdefault(secret.handed, set()).add(secret.assignment)
    return {name: tuple(sorted(ids)) for name, ids in readers.items()}


def lost_backup_risks(
    old: Resolution, new: Resolution, services: Iterable[ServiceSides]
) -> Iterator[PlanRisk]:
    """Yield the data that stays in use but leaves the backups, unless `backup.exclude` is the cause."""
    for sides in services if old.mesh.backup and new.mesh.backup else ():
        if sides.old is None or sides.new is None:
            continue
        id_, was = sides.id, sides.old.assignment.id
        saved = {old.record.of(was).was.get(name, name) for name in _backed_up(old, was)}
        for name in sides.new.bindings.keys() - _backed_up(new, id_):
            excluded = [backups.exclusions(each.mesh, id_, name) is None for each in (old, new)]
            if new.record.of(id_).was.get(name, name) in saved and excluded != [False, True]:
                yield PlanRisk(RiskKind.BACKUPS_OFF, f"{id_}.{name}")


def _backed_up(resolution: Resolution, id_: str) -> set[str]:
    """Return the requirements whose data is saved with the service, or in its provider's directories."""
    mesh, record = resolution.mesh, resolution.record
    if not backups.is_application(mesh, id_):
        return set()
    entry, dumped = record.of(id_), set(backups.dumped_requirements(mesh, record, id_))
    saved = {name for name in (*entry.places, *dumped) if backups.exclusions(mesh, id_, name) is not None}
    for name in entry.resources.keys() - dumped:
        contract, provider = mesh.contracts[entry.resources[name].contract], entry.providers[name]
        has_data = contract.keeps_content or contract.name == backups.BUCKET
        if has_data and not is_hosted_by(mesh, provider, contract.name):
            places = record.of(provider).places
            if any(backups.exclusions(mesh, provider, each) is not None for each in places):
                saved.add(name)
    return saved


def provider_risks(new: Resolution, availability: Mapping[str, Forecast]) -> Iterator[PlanRisk]:
    """Yield each interrupted provider whose consumers notice it.

    Callers of a service are like its visitors: a release is routine, and only a stop concerns them.
    """
    interrupted = {id_ for id_, each in availability.items() if each.state is Availability.INTERRUPTED}
    consumers: dict[str, set[str]] = {}
    for (id_, _), binding in new.bindings.items() if interrupted else ():
        is_routine = is_service_contract(new.mesh, binding.contract.name) and (
            binding.consumer.stopped or not new.mesh.assignments[binding.by].stopped
        )
        if binding.by in interrupted and binding.by != id_ and not is_routine:
            consumers.setdefault(binding.by, set()).add(id_)
    for provider, ids in consumers.items():
        yield PlanRisk(RiskKind.PROVIDER_INTERRUPTED, provider, first_and_more(sorted(ids), 6))


def shared_data_risks(new: Resolution, risks: Iterable[PlanRisk]) -> Iterator[PlanRisk]:
    """Yield the other services whose directories overlap a path to which `risks` give access."""
    by_node: dict[str, list[PlanRisk]] = {}
    for risk in risks:
        if risk.kind in (RiskKind.HOST_READ, RiskKind.HOST_WRITE):
            by_node.setdefault(node_of(risk.subject), []).append(risk)
    for id_, owner in new.mesh.assignments.items() if by_node else ():
        for risk, place in product(by_node.get(owner.node, ()), new.record.of(id_).places.values()):
            overlaps = is_at_or_below(place, risk.detail) or is_at_or_below(risk.detail, place)
            if overlaps and risk.subject != id_:
                crosses = new.mesh.assignments[risk.subject].environment != owner.environment
                whose = f"{id_} in {owner.environment}" if crosses else id_
                yield PlanRisk(RiskKind.OTHER_DATA, risk.subject, whose)


def settings_risks(old: Resolution, new: Resolution, renamed: Mapping[str, str]) -> Iterator[PlanRisk]:
    yield from _source_risks(old.mesh, new.mesh)
    yield from _secret_risks(old, new)
    for seat, holder in old.holders.items():
        if renamed_id(holder, renamed) != new.holders.get(seat):
            yield PlanRisk(RiskKind.SEAT_MOVED, seat, f"{holder} → {new.holders.get(seat, 'nobody')}")


def _source_risks(old: Mesh, new: Mesh) -> Iterator[PlanRisk]:
    """Yield the changes to where nodes get their deployments and images, and to who may push."""
    if old.origin and old.origin != new.origin:
        yield PlanRisk(RiskKind.SOURCE_CHANGED, "origin", new.origin, is_text=True)
    if old.origin and old.mailbox != new.mailbox and new.mailbox != new.origin:
        yield PlanRisk(RiskKind.SOURCE_CHANGED, "mailbox", new.mailbox or new.origin, is_text=True)
    for host, registry in new.registries.items():
        if registry.mirror and (host not in old.registries or old.registries[host].mirror != registry.mirror):
            yield PlanRisk(RiskKind.SOURCE_CHANGED, host, registry.mirror)
    if (ci := new.previews.ci) and (old.previews.ci is None or old.previews.ci.account != ci.account):
        yield PlanRisk(RiskKind.UNREVIEWED_PUSHES, ci.account)


def _secret_risks(old: Resolution, new: Resolution) -> Iterator[PlanRisk]:
    before, after = old.mesh, new.mesh
    for name in differing_keys(before.handed, after.handed):
        is_replaced = name in before.handed and name in after.handed
        for secret in new.secrets.values() if is_replaced else ():
            if secret.handed == name and RotationMode(secret.takes).once:
                yield PlanRisk(RiskKind.KEY_REPLACED, secret.id)


def node_risks(old: Mesh, new: Mesh, renamed: Mapping[str, str]) -> Iterator[PlanRisk]:
    before = {renamed.get(name, name): each for name, each in old.nodes.items()}
    for name in differing_keys(before, new.nodes):
        yield from _risks_of_node(name, before.get(name), new.nodes.get(name))


def _risks_of_node(name: str, old: Node | None, new: Node | None) -> Iterator[PlanRisk]:
    was_member = old is not None and old.is_member
    if new is None or new.state == "revoked":
        if old is not None and old.state != "revoked":
            yield PlanRisk(RiskKind.NODE_REVOKED, name)
        return
    if was_member and not new.is_member:
        yield PlanRisk(RiskKind.NODE_REVOKED, name)
    if (new.is_member and not was_member) or (new.enrol and new.enrol != (old and old.enrol)):
        yield PlanRisk(RiskKind.NODE_JOINS, name)
    if old is None:
        return
    if old.keys and new.keys and (old.keys.sign, old.keys.seal) != (new.keys.sign, new.keys.seal):
        yield PlanRisk(RiskKind.NODE_KEYS, name)
