"""Plan a commit's effect on the whole mesh by comparing the old and new resolutions (G2)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Set
from itertools import chain

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.data.marker import marker_of
from gitmesh.core.data.orphans import describe_orphan, is_trusted, purge_warning
from gitmesh.core.data.removed_backups import backup_purges
from gitmesh.core.data.renames import apply_node_renames
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.declare.inputs import affected_nodes, digest_inputs, select_nodes
from gitmesh.core.model.backup import RemovedState
from gitmesh.core.model.declaration import (
    AnswerHole,
    AssignmentSpec,
    Declaration,
    ProvisionSpec,
    assignment_holes,
)
from gitmesh.core.model.frozen_text import parse_secret_part
from gitmesh.core.model.hosted import declared_server
from gitmesh.core.model.ids import assignment_of, module_of, node_of, renamed_id
from gitmesh.core.model.isolation import INTERFACE_ADDRESSES
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.plan_steps import Step, Verb, sort_steps
from gitmesh.core.model.port_range import format_ports, recorded_ranges
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.plan.availability import Availability, Forecast, forecast_availability
from gitmesh.core.plan.caller_risks import caller_risks
from gitmesh.core.plan.catalogue_risks import catalogue_risks
from gitmesh.core.plan.contract_risks import contract_risks
from gitmesh.core.plan.destination_risks import login_risks, taken_path_risks
from gitmesh.core.plan.differences import Difference, find_differences
from gitmesh.core.plan.key_risks import exception_risks, key_risks
from gitmesh.core.plan.log_steps import days_kept, log_steps
from gitmesh.core.plan.mesh_risks import (
    data_risks,
    final_point_risks,
    lost_backup_risks,
    node_risks,
    provider_risks,
    secret_read_risks,
    settings_risks,
    shared_credential_risks,
    shared_data_risks,
    trusted_dump_risks,
    version_risks,
)
from gitmesh.core.plan.node_plan import (
    AWAITS_COPY,
    AssignmentPlan,
    RequestedVersion,
    Versions,
    data_path_change_steps,
    host_changes,
    plan_node,
    renewal_step,
)
from gitmesh.core.plan.peer_plan import with_peer_steps
from gitmesh.core.plan.public_changes import PublicChange, public_changes
from gitmesh.core.plan.review import ValueChange, changed_values
from gitmesh.core.plan.risks import PlanRisk, RiskKind, sort_risks
from gitmesh.core.plan.service_changes import Snapshot
from gitmesh.core.plan.service_risks import expected_empty, service_risks
from gitmesh.core.plan.service_sides import DeclaredPart, changed_services
from gitmesh.core.plan.shared_files import SharedChange, shared_changes
from gitmesh.core.plan.stages import Deployed, RolloutPlan, plan_stages, with_warnings
from gitmesh.core.plan.summaries import ServiceSummary, summarise_service
from gitmesh.core.plan.transfer_plan import address_steps, copy_steps, transfer_steps
from gitmesh.core.plan.unstaged import with_unstaged
from gitmesh.core.resolve.bindings import generation_of
from gitmesh.core.resolve.final_points import final_point_note
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.core.resolve.upgrades import upgrade_steps

_EXISTING_DATA_NOTE = "unless it already has data"
_AWAITS_RESTORE = "waits for a restore or `fresh`"

_FOR_CONSUMERS = {Verb.SERVE, Verb.STOP_SERVING, Verb.ENSURE_LOGIN, Verb.RETIRE_LOGIN}
_OF_FIREWALL = {Verb.GUARD_PORT, Verb.UNGUARD_PORT, Verb.OPEN_PATH, Verb.CLOSE_PATH}


class SecretPlan(Struct, frozen=True):
    """A secret's change, its provider, its readers, and the containers (`gitea@athens web`) restarted."""

    step: Step
    applier: str | None
    readers: tuple[str, ...]
    restarts: tuple[str, ...]


class MeshPlan(Struct, frozen=True):
    """All effects of a commit.

    - `nodes`: the plans of changed nodes. `everywhere`: steps for every node.
    - `kept`: steps that keep, move, restore, reclaim or purge data, and the addresses that moves change.
    - `moved`, `renamed`: new assignment IDs and node names, by their old ones.
    - `dropped`: recorded assignments that are removed.
    - `tentative`: new allocations, which may change if another commit merges first.
    - `values`: old and new values. `rollout`: the stages in which nodes receive the changes.
    - `availability`: whether the services whose containers are replaced keep serving, by ID.
    - `public`: the addresses that change for clients outside the mesh.
    - `risks`, `services`, `differences`: what a reviewer reads first.
    """

    nodes: Mapping[str, tuple[AssignmentPlan, ...]]
    everywhere: tuple[Step, ...] = ()
    secrets: tuple[SecretPlan, ...] = ()
    kept: tuple[Step, ...] = ()
    causes: tuple[SharedChange, ...] = ()
    moved: Mapping[str, str] = field(default_factory=dict)
    dropped: tuple[str, ...] = ()
    tentative: tuple[str, ...] = ()
    values: tuple[ValueChange, ...] = ()
    rollout: RolloutPlan = field(default_factory=RolloutPlan)
    renamed: Mapping[str, str] = field(default_factory=dict)
    availability: Mapping[str, Forecast] = field(default_factory=dict)
    public: tuple[PublicChange, ...] = ()
    risks: tuple[PlanRisk, ...] = ()
    services: tuple[ServiceSummary, ...] = ()
    differences: tuple[Difference, ...] = ()

    @property
    def changed(self) -> frozenset[str]:
        """Return the IDs of the assignments that have a plan."""
        return frozenset(each.assignment for planned in self.nodes.values() for each in planned)

    @property
    def affected(self) -> frozenset[str]:
        """Return the IDs of the assignments that have a plan, or whose route or login changes."""
        return self.changed | _served_assignments(self.nodes)

    @property
    def only_serving(self) -> frozenset[str]:
        """Return the IDs of the providers whose only steps are for their consumers."""
        found = set()
        for each in (one for planned in self.nodes.values() for one in planned):
            verbs = {step.verb for step in each.steps}
            if verbs & _FOR_CONSUMERS and verbs <= _FOR_CONSUMERS | _OF_FIREWALL:
                found.add(each.assignment)
        return frozenset(found)


def plan_mesh(old: Resolution, new: Resolution, deployed: Deployed | None = None) -> MeshPlan:
    """Return the plan for deploying `new` over `old`. Neither may have refusals.

    `deployed` is the published form of `old`. Without it, reverts and unfinished rollouts are not recognised.
    """
    old_part, new_part = _affected_parts(old, new)
    before_all, new_nodes = build_declarations(old_part), build_declarations(new_part)
    before, after = _requested_versions(old_part), _requested_versions(new_part)
    removed = old.mesh.nodes.keys() - new.mesh.nodes.keys()
    renamed = {
        each.was: name
        for name, each in new.mesh.nodes.items()
        if each.was in removed and name not in old.mesh.nodes
    }
    # Compare a renamed node with its declaration under the old name.
    old_nodes = {renamed.get(node, node): _with_new_ids(each, renamed) for node, each in before_all.items()}
    record = apply_node_renames(new.mesh, old.record)
    planned = {
        node: plan_node(old_nodes.get(node), new_nodes.get(node), before, after)
        for node in sorted(old_nodes.keys() | new_nodes.keys())
    }
    for node in old_nodes:
        if node not in new.mesh.nodes or new.mesh.nodes[node].state == "revoked":
            planned[node] = tuple(_plans_for_removed_node(node, planned[node]))
    previous_ids = _moved_secret_ids(old, new) | dict.fromkeys(
        _reclaimed_secrets(old, new), "kept with its data"
    )
    carried = {id_: _secret_move_step(id_, was, before, after) for id_, was in previous_ids.items()}
    moved = _moved_assignments(old.record, new.record)
    # Node plans do not compare a moved assignment with its spec under the old ID.
    previous, current = _assignment_specs(before_all), _assignment_specs(new_nodes)
    unseen = {
        id_: tuple(data_path_change_steps(previous[was], current[id_]))
        for was, id_ in moved.items()
        if was in previous and id_ in current
    }
    nodes = {
        node: tuple(
            _with_secret_moves(each, previous_ids, carried, unseen.get(each.assignment, ())) for each in plans
        )
        for node, plans in with_peer_steps(planned, old.mesh, new.mesh)
        if plans
    }
    changed = {each.assignment for plans in nodes.values() for each in plans}
    deployed = deployed or Deployed(_snapshot(old, before_all))
    snapshot = _snapshot(new, new_nodes, deployed)
    dropped = tuple(sorted(old.record.assignments.keys() - new.record.assignments.keys() - moved.keys()))
    rollout = with_warnings(plan_stages(new.mesh, deployed, snapshot, nodes, 0), deployed, snapshot)
    plan = MeshPlan(
        nodes=nodes,
        everywhere=(
            *host_changes(_hosts(before_all), _hosts(new_nodes)),
            *_interface_steps(old.mesh, new.mesh),
            *_remote_steps(old.mesh, new.mesh),
        ),
        secrets=(
            *_plan_secrets(
                old_part,
                new_part,
                nodes,
                old_nodes=before_all,
                new_nodes=new_nodes,
                previous_ids=previous_ids,
                carried=carried,
            ),
            *_rename_rotations(old, new, previous_ids, renamed),
            *_hosted_move_rotations(new_part, new_nodes, moved, renamed),
        ),
        kept=(
            *_data_steps(old.mesh, record, new, new_nodes, moved),
            *transfer_steps(record, new),
            *sort_steps(copy_steps(record, old, new)),
            *upgrade_steps(old.mesh, old.record, new.mesh, new.record, moved),
            *log_steps(old.mesh, new.mesh, moved),
            *sort_steps(address_steps(old_part, new_part, moved)),
        ),
        causes=shared_changes(old, new),
        moved=moved,
        dropped=dropped,
        tentative=tuple(_new_allocations(new.mesh, record, new.record)),
        values=tuple(changed_values(old, new, changed | _served_assignments(nodes))),
        rollout=with_unstaged(rollout, old.mesh, new.mesh, nodes, dropped),
        renamed=renamed,
        availability=forecast_availability(
            chain(*nodes.values()), previous, current, new_part, record, rollouts=rollout.rollouts
        ),
        public=public_changes(old, new),
    )
    return _with_review(plan, DeclaredPart(old, old_part, previous), DeclaredPart(new, new_part, current))


def _with_review(plan: MeshPlan, before: DeclaredPart, after: DeclaredPart) -> MeshPlan:
    """Return the plan with its risks, its summary of each service, and all old and new values."""
    old, new = before.resolution, after.resolution
    services = changed_services(before, after, plan.affected, plan.moved)
    added = {subject for each in services for subject in expected_empty(each)}
    of_services = [risk for each in services for risk in service_risks(each, plan.renamed)]
    rotated = _rotations_by_reader(plan.secrets, new)
    risks = chain(
        data_risks(chain(*plan.nodes.values()), plan.kept, added),
        contract_risks(old, new, plan.moved),
        final_point_risks(old, new),
        trusted_dump_risks(old, new),
        version_risks(plan.values, services),
        lost_backup_risks(old, new, services),
        secret_read_risks(old, new, services),
        shared_credential_risks(old, services),
        exception_risks(old.mesh, new.mesh, services),
        login_risks(old, new, services, plan.moved),
        taken_path_risks(old, new, services, plan.moved),
        caller_risks(old, new, plan.moved, plan.renamed),
        of_services,
        shared_data_risks(new, of_services),
        provider_risks(new, plan.availability),
        settings_risks(old, new, plan.renamed),
        catalogue_risks(old.mesh, new.mesh),
        node_risks(old.mesh, new.mesh, plan.renamed),
    )
    stated = list(risks)
    return replace(
        plan,
        risks=sort_risks([*stated, *key_risks(old, new, services, plan.renamed, stated)]),
        availability={**_login_forecasts(stated, after.specs), **plan.availability},
        services=tuple(summarise_service(each, rotated.get(each.id, ()), old.mesh) for each in services),
        differences=find_differences(old, new, services, plan.renamed),
    )


def _login_forecasts(risks: Iterable[PlanRisk], specs: Mapping[str, AssignmentSpec]) -> dict[str, Forecast]:
    """Return the services that a new rotation mode may restart. Only the vault knows the active login."""
    ids = {assignment_of(each.subject) for each in risks if each.kind is RiskKind.LOGIN_RENAMED}
    running = (id_ for id_ in sorted(ids & specs.keys()) if specs[id_].containers and not specs[id_].stopped)
    return dict.fromkeys(running, Forecast(Availability.AT_RISK, ("restarts if its login changes",)))


def _rotations_by_reader(secrets: Iterable[SecretPlan], new: Resolution) -> dict[str, list[str]]:
    """Return the secrets that each service receives anew. A supplied one has the operator's name for it."""
    rotated: dict[str, list[str]] = {}
    for each in secrets:
        verb, secret = each.step.verb, new.secrets.get(each.step.subject)
        if secret and (verb is Verb.ROTATE_SECRET or (verb is Verb.TAKE_SECRET and each.restarts)):
            for reader in each.readers:
                if is_trusted(new.mesh, node_of(reader)):
                    rotated.setdefault(reader, []).append(secret.handed or secret.id)
    return rotated


def _served_assignments(nodes: Mapping[str, tuple[AssignmentPlan, ...]]) -> set[str]:
    """Return the consumers in providers' plans. A value such as a public name may change nothing else."""
    steps = (step for plans in nodes.values() for each in plans for step in each.steps)
    return {assignment_of(each.subject) for each in steps if each.verb in (Verb.SERVE, Verb.ENSURE_LOGIN)}


def _affected_parts(old: Resolution, new: Resolution) -> tuple[Resolution, Resolution]:
    """Return both resolutions without the nodes for which at most the shared network changes."""
    nodes = affected_nodes(digest_inputs(old), digest_inputs(new))
    return select_nodes(old, nodes), select_nodes(new, nodes)


def _snapshot(of: Resolution, declared: Mapping[str, Declaration], rest: Deployed | None = None) -> Snapshot:
    """Return a snapshot of the `declared` nodes, in which all other nodes are as in `rest`."""

    def assignments(node: str) -> Mapping[str, AssignmentSpec] | None:
        if node not in of.mesh.nodes or not of.mesh.nodes[node].is_member:
            return None
        return (
            declared[node].assignments
            if node in declared
            else rest.current.assignments(node)
            if rest
            else None
        )

    return Snapshot(assignments, lambda: of.record)


def _interface_steps(old: Mesh, new: Mesh) -> Iterator[Step]:
    """Yield the changes to the addresses that every node's firewall treats as a node."""
    for name in sorted(old.nodes.keys() & new.nodes.keys()):
        before, after = (set(mesh.nodes[name].interface_addresses or ()) for mesh in (old, new))
        changes = [f"adds {each}" for each in sorted(after - before)]
        changes += [f"removes {each}" for each in sorted(before - after)]
        if changes:
            yield Step(Verb.CHANGE_NODE, f"{INTERFACE_ADDRESSES} of {name}", tuple(changes))


def _remote_steps(old: Mesh, new: Mesh) -> Iterator[Step]:
    """Yield steps for a changed origin, mailbox or forge host key."""
    if not old.origin:
        return
    for key, before, after in (("origin", old.origin, new.origin), ("mailbox", old.mailbox, new.mailbox)):
        if before != after:
            address = (after or new.origin).rpartition("@")[2]  # a user name or password ends at the last `@`
            yield Step(Verb.CHANGE_NODE, key, (f"to {address}", "once the node can reach it"))
    if old.forge and new.forge and old.forge.host_keys != new.forge.host_keys:
        yield Step(Verb.CHANGE_NODE, "forge host keys")


def _plans_for_removed_node(node: str, plans: tuple[AssignmentPlan, ...]) -> Iterator[AssignmentPlan]:
    """Adjust the plans of a removed or revoked node, which gets no deploy and so changes nothing."""
    runs_on = Step(
        Verb.CHANGE_NODE,
        "removed from the mesh",
        ("keeps running until you run `sudo gitmesh leave` on the node",),
    )
    for each in plans:
        if each.change == "left" and each.assignment != f"mesh@{node}":
            kept = (step for step in each.steps if step.verb is Verb.KEEP_DIRECTORY)
            yield replace(each, steps=(runs_on, *kept))


def _with_new_ids(declaration: Declaration, nodes: Mapping[str, str]) -> Declaration:
    """Return the declaration with node renames applied to the IDs by which a plan matches entries."""
    if not nodes:
        return declaration

    def provision(spec: ProvisionSpec) -> ProvisionSpec:
        consumers = (replace(each, to=renamed_id(each.to, nodes)) for each in spec.consumers)
        return replace(spec, consumers=tuple(consumers))

    assignments = {
        renamed_id(id_, nodes): replace(
            spec,
            needs=tuple(renamed_id(each, nodes) for each in spec.needs),
            provides={contract: provision(each) for contract, each in spec.provides.items()},
        )
        for id_, spec in declaration.assignments.items()
    }
    return replace(declaration, assignments=assignments)


def _rename_rotations(
    old: Resolution, new: Resolution, previous_ids: Mapping[str, str], nodes: Mapping[str, str]
) -> Iterator[SecretPlan]:
    """Yield a rotation for each login whose provider's node is renamed."""
    for id_, each in sorted(new.secrets.items()) if nodes else ():
        before = old.secrets.get(previous_ids.get(id_, id_))
        by = None if before is None else before.applier
        if by and by != each.applier == renamed_id(by, nodes) and each.rotation != "never":
            step = Step(Verb.ROTATE_SECRET, id_, ("its provider's node is renamed",))
            yield SecretPlan(step, each.applier, (each.assignment,), ())


def _hosted_move_rotations(
    new: Resolution, declared: Mapping[str, Declaration], moved: Mapping[str, str], nodes: Mapping[str, str]
) -> Iterator[SecretPlan]:
    """Yield a rotation for each login on a hosted server whose module moves, with the restarts it causes."""
    specs = _assignment_specs(declared)
    arrived = {id_ for was, id_ in moved.items() if id_ in specs and renamed_id(was, nodes) != id_}
    providers = {id_ for id_ in arrived if declared_server(specs[id_])}
    logins = {id_: each.applier for id_, each in new.secrets.items() if each.applier in providers}
    for id_, readers in sorted(_secret_readers(declared, logins.keys()).items()):
        running = (each for each in readers if not specs[each].stopped)
        restarts = (f"{each} {name}" for each in running for name in _containers_reading(specs[each], id_))
        step = Step(Verb.ROTATE_SECRET, id_, ("its provider moves",))
        yield SecretPlan(step, logins[id_], tuple(readers), tuple(restarts))


def _containers_reading(spec: AssignmentSpec, secret: str) -> Iterator[str]:
    for name, container in spec.containers.items():
        holes = assignment_holes(AssignmentSpec(spec.as_, containers={name: container}))
        if any(not isinstance(each, AnswerHole) and each.secret == secret for each in holes):
            yield name


def _requested_versions(resolution: Resolution) -> dict[str, RequestedVersion]:
    mesh = resolution.mesh
    return {
        id_: RequestedVersion(
            generation_of(mesh, each),
            None if each.handed is None else mesh.handed.get(each.handed),
            None if each.of is None else f"{each.form} of {each.of}",
            _fresh_count(resolution.record, id_),
            each.takes in ("never", "first-start"),
        )
        for id_, each in resolution.secrets.items()
    }


def _fresh_count(record: Record, secret: str) -> int:
    """Return how often `fresh` regenerated a secret that cannot be rotated; 0 for other secrets."""
    assignment, _, name = secret.partition(".")
    entry = record.of(assignment)
    return entry.begun.get(name, 0) if name in entry.secrets else 0


def _moved_secret_ids(old: Resolution, new: Resolution) -> dict[str, str]:
    """Map the new ID of each moved or renamed secret to its old ID (G8)."""
    gone = {old.record.known_as(id_): id_ for id_ in old.secrets.keys() - new.secrets.keys()}
    added = {id_: new.record.known_as(id_) for id_ in new.secrets.keys() - old.secrets.keys()}
    return {id_: gone[known] for id_, known in added.items() if known in gone}


def _reclaimed_secrets(old: Resolution, new: Resolution) -> Iterator[str]:
    """Yield the IDs of newly required secrets whose earlier values the vault has kept."""
    for id_ in new.secrets.keys() - old.secrets.keys():
        assignment, _, name = id_.partition(".")
        entry = new.record.of(assignment)
        previous = old.record.unassigned.get(entry.as_) or old.record.assignments.get(assignment)
        # A handed value may differ from the kept value.
        if new.secrets[id_].handed is not None:
            continue
        if (
            previous is not None
            and name in previous.secrets
            and entry.begun.get(name) == previous.begun.get(name)
        ):
            yield id_


def _assignment_specs(declarations: Mapping[str, Declaration]) -> dict[str, AssignmentSpec]:
    return {id_: spec for each in declarations.values() for id_, spec in each.assignments.items()}


def _secret_move_step(id_: str, was: str, before: Versions, after: Versions) -> Step:
    """Return the step for a secret that moves from ID `was`: a renewal if due, otherwise a move."""
    renewal = renewal_step(id_, before[was], after[id_]) if was in before and not after[id_].hashed else None
    step = renewal or Step(Verb.MOVE_SECRET, id_)
    return replace(step, why=(f"was {was}", *step.why))


def _with_secret_moves(
    planned: AssignmentPlan,
    previous_ids: Mapping[str, str],
    carried: Mapping[str, Step],
    more: tuple[Step, ...],
) -> AssignmentPlan:
    """Return the plan with moved secrets' create and drop steps replaced, and `more` steps added."""
    old_ids = {previous_ids[each.subject] for each in planned.steps if each.subject in previous_ids}
    if not old_ids and not more:
        return planned
    stay = (
        each for each in planned.steps if each.verb is not Verb.DROP_SECRET or each.subject not in old_ids
    )
    steps = dict.fromkeys((*(_replace_if_moved(each, carried) for each in stay), *more))
    return replace(planned, steps=sort_steps(steps))


def _replace_if_moved(step: Step, carried: Mapping[str, Step]) -> Step:
    """Replace a step that creates a secret with its `carried` step, if the secret only moved."""
    return carried.get(step.subject, step) if step.verb in (Verb.MAKE_SECRET, Verb.TAKE_SECRET) else step


def _hosts(declarations: Mapping[str, Declaration]) -> Mapping[str, str]:
    """Return the compared nodes' addresses by private host name, which every declaration repeats."""
    return next((each.hosts for each in declarations.values()), {})


def _plan_secrets(
    old: Resolution,
    new: Resolution,
    nodes: Mapping[str, tuple[AssignmentPlan, ...]],
    *,
    old_nodes: Mapping[str, Declaration],
    new_nodes: Mapping[str, Declaration],
    previous_ids: Mapping[str, str],
    carried: Mapping[str, Step],
) -> Iterator[SecretPlan]:
    """Yield a plan per changed secret. `carried` has the steps of moved secrets, by new ID."""
    before, after = _needed_versions(old, old_nodes), _needed_versions(new, new_nodes)
    ids = (before.keys() | after.keys()) - set(previous_ids.values())
    asked = {id_: _secret_step(id_, before.get(id_), after.get(id_)) for id_ in ids}
    steps = {id_: _replace_if_moved(step, carried) for id_, step in sorted(asked.items()) if step is not None}
    # A dropped secret lists its former readers.
    readers = _secret_readers(old_nodes, steps.keys() - after.keys()) | _secret_readers(
        new_nodes, steps.keys() & after.keys()
    )
    restarts = _restarts_by_secret(nodes)
    left = {each.assignment for each in new.record.orphans.values()} - new.mesh.assignments.keys()
    for id_, step in steps.items():
        secret = new.secrets.get(id_) or old.secrets[id_]
        if step.verb is Verb.DROP_SECRET and secret.handed and secret.assignment in new.mesh.assignments:
            step = replace(step, why=("existing data may need this secret", "if it was renamed, set `was`"))
        elif step.verb is Verb.DROP_SECRET and secret.own and secret.assignment in left:
            step = replace(step, why=("the vault keeps it with the data",))
        begins = step.verb in (Verb.MAKE_SECRET, Verb.MOVE_SECRET)
        restarted = () if begins else tuple(restarts.get(id_, ()))
        yield SecretPlan(step, secret.applier, tuple(readers.get(id_, ())), restarted)


def _needed_versions(
    resolution: Resolution, declarations: Mapping[str, Declaration]
) -> dict[str, RequestedVersion]:
    """Return the requested secret versions, except unread hashes, which the vault never generates."""
    received = {id_ for declaration in declarations.values() for id_ in declaration.secrets}
    return {
        id_: version
        for id_, version in _requested_versions(resolution).items()
        if version.hashed is None or id_ in received
    }


def _secret_step(id_: str, before: RequestedVersion | None, after: RequestedVersion | None) -> Step | None:
    if after is None:
        return Step(Verb.DROP_SECRET, id_)
    if before is None:
        return Step(Verb.MAKE_SECRET if after.handed is None else Verb.TAKE_SECRET, id_)
    return renewal_step(id_, before, after)


def _secret_readers(declarations: Mapping[str, Declaration], wanted: Set[str]) -> dict[str, list[str]]:
    readers: dict[str, set[str]] = {}
    for declaration in declarations.values():
        if not declaration.secrets.keys() & wanted:
            continue
        for id_, spec in declaration.assignments.items():
            for hole in assignment_holes(spec):
                if not isinstance(hole, AnswerHole) and hole.secret in wanted:
                    readers.setdefault(hole.secret, set()).add(id_)
    return {secret: sorted(each) for secret, each in readers.items()}


def _restarts_by_secret(nodes: Mapping[str, tuple[AssignmentPlan, ...]]) -> dict[str, list[str]]:
    """Return the containers that each secret's new value recreates or reloads."""
    found: dict[str, list[str]] = {}
    for planned in nodes.values():
        for each in planned:
            for step in each.steps:
                if step.verb in (Verb.RECREATE, Verb.RELOAD):
                    secrets = set(filter(None, map(parse_secret_part, step.why)))
                    for secret in sorted(secrets):
                        found.setdefault(secret, []).append(f"{each.assignment} {step.subject}")
    return found


def _new_allocations(mesh: Mesh, old: Record, new: Record) -> Iterator[str]:
    """Describe the ports and identities that `new` allocates for the first time."""
    taken = {each.as_ for each in old.assignments.values()}
    recorded = {
        (each.as_, node): ports for each in old.assignments.values() for node, ports in each.replicas.items()
    }
    recorded |= {(each.as_, node_of(id_)): each.ports for id_, each in old.assignments.items()}
    for id_, each in sorted(new.assignments.items()):
        before = old.of(id_).ports or recorded.get((each.as_, node_of(id_)), {})
        if each.as_ not in taken:
            yield f"identity {each.as_} of {id_}"
        for name, ports in sorted(recorded_ranges(mesh, id_, each.ports).items()):
            if before.get(name) != ports.start:
                yield f"port {format_ports(ports.start, len(ports))} of {id_}.{name}"
        for node, numbers in sorted(each.replicas.items()):
            known = recorded.get((each.as_, node), {})
            for name, ports in sorted(recorded_ranges(mesh, id_, numbers).items()):
                if known.get(name) != ports.start:
                    yield f"port {format_ports(ports.start, len(ports))} of {module_of(id_)}@{node}.{name}"


def _moved_assignments(old: Record, new: Record) -> dict[str, str]:
    """Map old to new assignment IDs for identities that moved (G8)."""
    added = {each.as_: id_ for id_, each in new.assignments.items() if id_ not in old.assignments}
    return {
        id_: added[each.as_]
        for id_, each in sorted(old.assignments.items())
        if id_ not in new.assignments and each.as_ in added
    }


def _database_import_steps(old: Mesh, old_id: str, new: Mesh, id_: str) -> Iterator[Step]:
    """Yield a step for each external database that the assignment starts waiting for."""
    before = old.assignments[old_id].awaited if old_id in old.assignments else {}
    after = new.assignments[id_].awaited if id_ in new.assignments else {}
    for name in sorted(after.keys() - before.keys()):
        yield Step(Verb.MOVE_DATA, f"{id_}.{name}", (f"from {after[name].where}", AWAITS_COPY))


def _data_steps(
    old: Mesh, before: Record, new: Resolution, declared: Mapping[str, Declaration], moved: Mapping[str, str]
) -> Iterator[Step]:
    """Yield steps for data that is orphaned, reclaimed, purged, moved or started empty (G8).

    `before` must use current node names. `moved` maps IDs in the `old` mesh to new IDs. `declared` has
    the affected nodes.
    """
    after, old_ids = new.record, {new_id: old_id for old_id, new_id in moved.items()}
    for id_ in sorted(after.orphans.keys() - before.orphans.keys()):
        orphan = after.orphans[id_]
        why = (f"orphan {id_}", f"was {orphan.assignment}.{orphan.requirement}")
        final = filter(None, [final_point_note(new.mesh, after, id_)])
        yield Step(Verb.KEEP_DATA, describe_orphan(orphan), (*why, *final))
    for id_, taken in sorted(new.taken_up.items()):
        if taken.requirement in after.of(taken.assignment).transferring:
            yield Step(
                Verb.KEEP_DATA,
                describe_orphan(taken.orphan),
                (f"was orphan {id_}", "set aside for the incoming data"),
            )
            continue
        why = (f"orphan {id_}", f"by {taken.assignment}.{taken.requirement}")
        purged = (
            (f"if the node has already purged the data, the service {_AWAITS_RESTORE}",)
            if id_ in before.purging
            else ()
        )
        yield Step(Verb.TAKE_UP_DATA, describe_orphan(taken.orphan), (*why, *purged))
    for id_ in sorted(after.purging.keys() - before.purging.keys()):
        orphan = after.purging[id_]
        days = days_kept(new.mesh, orphan.where)
        kept = f"stays in the server's continuous backups for about {days} days" if days else ""
        warning = filter(None, [purge_warning(after, orphan), kept])
        yield Step(Verb.PURGE_DATA, describe_orphan(orphan), (f"orphan {id_}", *warning))
    for id_, identity in backup_purges(after, RemovedState.PURGING).items():
        if before.removed_backups.get(identity) is RemovedState.KEPT:
            yield Step(Verb.PURGE_DATA, f"all backups of {identity}", (f"request {id_}",))
    renamed = _moved_assignments(before, after)
    names = {new_id: old_id for old_id, new_id in renamed.items()}
    reclaimed = {(taken.assignment, taken.requirement) for taken in new.taken_up.values()}
    for id_, name, step in _transferred_directories(before, after):
        reclaimed.add((id_, name))
        yield step
    for id_, each in sorted(after.assignments.items()):
        if node_of(id_) not in declared:
            continue
        earlier = before.of(names.get(id_, id_))
        for name, why_empty in _empty_starts(new.mesh, id_, earlier, each, renamed):
            # An existing vault store is never reset, regardless of `fresh` (S49).
            again = name in earlier.places and _is_vault_store(declared, id_, name)
            if (id_, name) in reclaimed or again:
                continue
            if not earlier.as_ and each.had.get(name) == each.begun.get(name, 0):
                yield Step(
                    Verb.MOVE_DATA, f"{id_}.{name}", ("from a backup, since it was purged", _AWAITS_RESTORE)
                )
            else:
                yield Step(Verb.BEGIN_EMPTY, f"{id_}.{name}", why_empty)
        yield from _database_import_steps(old, old_ids.get(id_, id_), new.mesh, id_)
        for name, provider in sorted(each.data_at.items()):
            if earlier.data_at.get(name) != provider:
                why = (f"from {provider}", AWAITS_COPY)
                yield Step(Verb.MOVE_DATA, f"{id_}.{name}", why)
        for name, origin in sorted(each.moving.items()):
            if earlier.moving.get(name) != origin:
                why = (f"from {origin.location} on {origin.node}", AWAITS_COPY)
                if origin.node != node_of(id_) and _is_vault_store(declared, id_, name):
                    why = ("from its backup", "restore it with gitmesh vault recover")
                yield Step(Verb.MOVE_DATA, f"{id_}.{name}", why)
        for name, provider in sorted(each.leaving.items()):
            if earlier.leaving.get(name) != provider and name not in each.transferring:
                yield Step(
                    Verb.LEAVE_PROVIDER, f"{id_}.{name}", (provider, "the data stays at that provider")
                )


def _transferred_directories(before: Record, after: Record) -> Iterator[tuple[str, str, Step]]:
    """Yield (assignment, requirement, step) for directories that pass directly to another identity."""
    was = {
        (node_of(id_), where): (each.as_, f"{id_}.{name}")
        for id_, each in before.assignments.items()
        for name, where in each.places.items()
        if name not in each.moving
    }
    for id_, each in sorted(after.assignments.items()):
        for name, where in sorted(each.places.items()):
            identity, owner = was.get((node_of(id_), where), (each.as_, ""))
            if identity != each.as_:
                why = (f"was {owner}", f"by {id_}.{name}")
                yield id_, name, Step(Verb.TAKE_UP_DATA, f"{where} on {node_of(id_)}", why)


def _is_vault_store(declared: Mapping[str, Declaration], id_: str, name: str) -> bool:
    """Return whether a directory is the vault's store, which is restored from backup, not copied."""
    node = node_of(id_)
    spec = declared[node].assignments.get(id_) if node in declared else None
    return spec is not None and name in spec.directories and marker_of("", spec, name) is None


def _empty_starts(
    mesh: Mesh, id_: str, before: AssignmentRecord, after: AssignmentRecord, renamed: Mapping[str, str]
) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield (requirement, reasons) for each directory or resource that is expected to start empty.

    The reasons warn if data may exist anyway: `fresh` deletes nothing, and a plan cannot see the contents of
    a path that the operator chose, as after an adoption.
    """
    assignment = mesh.assignments[id_]
    previous = {before.was.get(name, name): name for name in (*before.places, *before.resources)}
    where = dict(after.places)
    for name, resource in after.resources.items():
        if mesh.contracts[resource.contract].keeps_content:
            where[name] = after.providers[name]
    for name, place in sorted(where.items()):
        old = previous.get(after.was.get(name, name), "")
        is_fresh = after.begun.get(name, 0) > before.begun.get(old, 0)
        provider = before.data_at.get(old, before.providers.get(old))
        elsewhere = name in after.resources and renamed.get(str(provider), provider) != place
        under_way = name in after.data_at or name in after.moving or after.has_moved(name)
        under_way |= name in (*assignment.awaited, *after.transferring)
        same_location = _used_same_location(before, after, name, renamed)
        if is_fresh or ((not old or elsewhere) and not under_way and not same_location):
            unknown = same_location or name in assignment.place
            yield name, (f"at {place}", _EXISTING_DATA_NOTE) if unknown else (f"at {place}",)


def _used_same_location(
    before: AssignmentRecord, after: AssignmentRecord, name: str, renamed: Mapping[str, str]
) -> bool:
    """Return whether the requirement's location was already in use by this assignment, under any name."""
    if name in after.places:
        return after.places[name] in before.places.values()
    same = (old for old, resource in before.resources.items() if resource == after.resources[name])
    providers = (before.data_at.get(old, before.providers[old]) for old in same)
    return any(renamed.get(each, each) == after.providers[name] for each in providers)
