"""Plan the steps that take a node from its old declaration to a new one (G2).

Declarations are compared with their holes unfilled, so a plan needs and shows no secrets. Steps name keys,
ports, paths and images, never a key's value. Container actions come from `core.plan.compare`, as on the node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.database_images import database_from_image
from gitmesh.core.model.declaration import (
    DUAL_STACK,
    AnswerHole,
    AssignmentSpec,
    ConsumerSpec,
    ContainerSpec,
    Declaration,
    DirectorySpec,
    Hole,
    LoginHole,
    ProvisionSpec,
    PublishSpec,
    RegistrySpec,
    runs_differently,
)
from gitmesh.core.model.dependencies import sort_by_dependency, unmet_dependencies
from gitmesh.core.model.format_versions import awaits_upgrade
from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.image_versions import shown_image
from gitmesh.core.model.isolation import Isolation
from gitmesh.core.model.lead_alias import NO_ALIAS, LeadAlias
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.core.model.paths import innermost_folder
from gitmesh.core.model.plan_steps import Step, Verb, sort_steps
from gitmesh.core.model.schedule import RELEASE
from gitmesh.core.plan.compare import (
    ContainerAction,
    changed_keys,
    container_fingerprint,
    decide_container_action,
    differing_keys,
)
from gitmesh.core.plan.path_plan import path_steps

AWAITS_COPY = "the service stays down until you copy the data"
_ACTION_VERBS = {
    ContainerAction.START: Verb.START,
    ContainerAction.RECREATE: Verb.RECREATE,
    ContainerAction.RELOAD: Verb.RELOAD,
}
_NO_NODE = Declaration(mesh="", name="", node="", address="", root="")
"""The empty declaration of a node that is not in the mesh."""


class AssignmentPlan(Struct, frozen=True):
    """The ordered steps of an assignment, or of `mesh@<node>`. `change` is new, changed or left."""

    assignment: str
    change: str
    steps: tuple[Step, ...]


class RequestedVersion(PartialStruct, frozen=True):
    """The inputs that determine a secret's value.

    `handed` is the digest of its handed file and is never shown. `hashed` names a hash's algorithm and
    source. `begun` counts regenerations by `fresh`. `fixed` means that data depends on the value.
    """

    NOT_SHOWN = ("handed",)

    generation: int = 0
    handed: str | None = None
    hashed: str | None = None
    begun: int = 0
    fixed: bool = False


Versions = Mapping[str, RequestedVersion]
"""Keyed by secret ID. A missing secret was never rotated or handed."""


class _NodeChange(Struct, frozen=True):
    """A node's old and new declarations and secret versions, with a step for each renewed secret."""

    old: Declaration
    new: Declaration
    before: Versions
    after: Versions
    renewed: Mapping[str, Step]
    old_alias: LeadAlias = NO_ALIAS
    new_alias: LeadAlias = NO_ALIAS
    """The aliases of the assignment that is being planned."""


def plan_node(
    old: Declaration | None,
    new: Declaration | None,
    before: Versions | None = None,
    after: Versions | None = None,
) -> tuple[AssignmentPlan, ...]:
    """Return a node's plans: node settings, removed assignments, then providers before consumers.

    `before` and `after` are the secret versions that the old and new commits request.
    """
    old, new = old or _NO_NODE, new or _NO_NODE
    # The versions cover the whole mesh: reading all of them for each node would be quadratic.
    ids = old.secrets.keys() | new.secrets.keys()
    before = {id_: before[id_] for id_ in ids if before and id_ in before}
    after = {id_: after[id_] for id_ in ids if after and id_ in after}
    # The vault keeps its value if the generation drops or a handed file is removed, so no reader is
    # recreated.
    for id_, old_version in before.items():
        version = after.get(id_, RequestedVersion())
        if version != old_version:
            generation = max(version.generation, old_version.generation)
            after[id_] = replace(version, generation=generation, handed=version.handed or old_version.handed)
    change = _NodeChange(old, new, before, after, _secret_renewal_steps(old, new, before, after))
    previous, current = old.assignments, new.assignments
    if old == new and not change.renewed:
        return ()
    secrets, accepted, waits = _secret_steps(change), _accepted_answer_steps(old, new), _wait_steps(old, new)
    images = _images_used(previous.values())
    planned = []
    for each in (*sorted(previous.keys() - current.keys()), *_sort_providers_first(current)):
        steps = [*secrets.pop(each, ()), *accepted.get(each, ()), *path_steps(old, new, each)]
        steps += [*_assignment_steps(change, previous.get(each), current.get(each)), *waits.get(each, ())]
        if each in current:
            pulled = _images_used([current[each]]) - images
            images |= pulled
            steps += [Step(Verb.PULL_IMAGE, shown_image(image)) for image in sorted(pulled)]
        if steps or runs_differently(previous.get(each), current.get(each)):
            kind = "new" if each not in previous else "changed" if each in current else "left"
            planned.append(AssignmentPlan(each, kind, sort_steps(steps)))
    return (*_plan_node_settings(change, secrets), *planned)


# --- node settings ----------------------------------------------------------------------------------


def _plan_node_settings(change: _NodeChange, secrets: Mapping[str, list[Step]]) -> Iterator[AssignmentPlan]:
    """Yield the plan for node settings that belong to no assignment, if any changed."""
    old, new = change.old, change.new
    kind = "new" if old is _NO_NODE else "left" if new is _NO_NODE else "changed"
    own = f"mesh@{old.node if kind == 'left' else new.node}"
    steps = [*secrets.get(own, ()), *_registry_steps(old, new), *_wireguard_steps(old, new)]
    if kind == "changed":
        for key, before, after in (("address", old.address, new.address), ("root", old.root, new.root)):
            if before != after:
                steps.append(Step(Verb.CHANGE_NODE, key, (f"{before} to {after}",)))
        if old.node != new.node:
            why = (f"{old.node} to {new.node}", "the same machine with the same data")
            steps.append(Step(Verb.CHANGE_NODE, "name", why))
        if old.name != new.name:
            steps.append(Step(Verb.CHANGE_NODE, "mesh", (f"{old.name} to {new.name}",)))
        if old.isolation != new.isolation and Isolation.ENFORCE in (old.isolation, new.isolation):
            effect = "blocked" if new.isolation is Isolation.ENFORCE else "no longer blocked"
            steps.append(Step(Verb.CHANGE_NODE, "isolation", (f"undeclared connections are {effect}",)))
        if old.gitmesh != new.gitmesh:
            release = "the installed release" if new.gitmesh is None else new.gitmesh
            steps.append(Step(Verb.CHANGE_NODE, "gitmesh", (f"to {release}",)))
    if steps or kind != "changed":
        yield AssignmentPlan(own, kind, sort_steps(steps))


def _wireguard_steps(old: Declaration, new: Declaration) -> Iterator[Step]:
    if new is _NO_NODE:
        return
    before, after = old.wireguard, new.wireguard
    if (before and before.port) != (after and after.port):
        yield Step(Verb.CHANGE_NODE, "wireguard", (f"at UDP port {after.port}" if after else "removed",))


def _registry_steps(old: Declaration, new: Declaration) -> Iterator[Step]:
    none = RegistrySpec()
    for each in differing_keys(old.registries, new.registries):
        keys = changed_keys(old.registries.get(each, none), new.registries.get(each, none))
        yield Step(Verb.CHANGE_REGISTRY, each, tuple(keys))


def host_changes(before: Mapping[str, str], after: Mapping[str, str]) -> tuple[Step, ...]:
    """Return steps for private host names that were added, removed or given a new address."""
    gone = [Step(Verb.FORGET_HOST, name) for name in sorted(before.keys() - after.keys())]
    added = [
        Step(Verb.LEARN_HOST, name, (address,))
        for name, address in sorted(after.items())
        if before.get(name) != address
    ]
    return (*added, *gone)


def _sort_providers_first(assignments: Mapping[str, AssignmentSpec]) -> list[str]:
    return sort_by_dependency(
        {each: sorted({*spec.needs} & assignments.keys()) for each, spec in sorted(assignments.items())}
    )


# --- secrets and waits ---------------------------------------------------------------------------------


def renewal_step(id_: str, before: RequestedVersion, after: RequestedVersion) -> Step | None:
    """Return the step that rotates a secret or takes its new handed value, or None if neither applies."""
    if after.begun > before.begun:
        return Step(
            Verb.ROTATE_SECRET, id_, ("regenerated", "data encrypted with the old value becomes unreadable")
        )
    if before.generation < after.generation:
        return Step(Verb.ROTATE_SECRET, id_, (f"generation {before.generation} to {after.generation}",))
    if after.handed not in (None, before.handed):
        risk = ("existing data may need the previous value",) if after.fixed else ()
        return Step(Verb.TAKE_SECRET, id_, ("new value supplied", *risk))
    if before.hashed != after.hashed:
        return Step(Verb.ROTATE_SECRET, id_, (f"{before.hashed} to {after.hashed}",))
    return None


def _secret_renewal_steps(
    old: Declaration, new: Declaration, before: Versions, after: Versions
) -> dict[str, Step]:
    none = RequestedVersion()
    alike = sorted(old.secrets.keys() & new.secrets.keys())
    steps = ((each, renewal_step(each, before.get(each, none), after.get(each, none))) for each in alike)
    return {each: step for each, step in steps if step is not None}


def _secret_steps(change: _NodeChange) -> dict[str, list[Step]]:
    """Return the steps for added, removed and renewed secrets, by consumer."""
    before, after = change.old.secrets, change.new.secrets
    steps: dict[str, list[Step]] = {}
    for id_ in sorted(before.keys() ^ after.keys()):
        verb, spec = (Verb.MAKE_SECRET, after[id_]) if id_ in after else (Verb.DROP_SECRET, before[id_])
        if id_ in after and change.after.get(id_, RequestedVersion()).handed is not None:
            verb = Verb.TAKE_SECRET
        steps.setdefault(spec.assignment, []).append(Step(verb, id_))
    for id_, step in change.renewed.items():
        steps.setdefault(after[id_].assignment, []).append(step)
    return steps


def _accepted_answer_steps(old: Declaration, new: Declaration) -> dict[str, list[Step]]:
    """Return the steps that accept changed provider answers, by assignment (B12)."""
    steps: dict[str, list[Step]] = {}
    for to, after in sorted(new.answers.items()):
        before = old.answers.get(to)
        if before is not None and before.generation != after.generation:
            why = (f"generation {before.generation} to {after.generation}", f"the new value from {after.by}")
            steps.setdefault(assignment_of(to), []).append(Step(Verb.ACCEPT_ANSWER, to, why))
    return steps


def _wait_steps(old: Declaration, new: Declaration) -> dict[str, list[Step]]:
    """Return wait steps for the secrets and answers that `old` lacked, by assignment (B11)."""
    answers = {to: each.fields for to, each in old.answers.items()}
    steps: dict[str, list[Step]] = {}
    for each in unmet_dependencies(new, old.secrets, answers):
        steps.setdefault(each.assignment, []).append(Step(Verb.WAIT, each.requirement, (f"on {each.on}",)))
    return steps


# --- one assignment ------------------------------------------------------------------------------------


def _assignment_steps(
    change: _NodeChange, old: AssignmentSpec | None, new: AssignmentSpec | None
) -> Iterator[Step]:
    before, after = old or AssignmentSpec(""), new or AssignmentSpec("")
    change = replace(change, old_alias=before.lead_alias, new_alias=after.lead_alias)
    if old is not None and new is not None and old.as_ != new.as_:
        yield Step(Verb.CHANGE_IDENTITY, new.as_, (f"was {old.as_}",))
    yield from _directory_steps(before, after)
    yield from _dropped_volume_steps(before, after, carries=not awaits_upgrade(change.new.gitmesh))
    yield from _guard_steps(before, after)
    yield from _port_steps(before, after)
    yield from host_changes(before.hosts, after.hosts)
    for name in sorted(before.containers.keys() | after.containers.keys()):
        for step in _container_steps(change, name, before.containers.get(name), after.containers.get(name)):
            is_deferred = after.stopped and name in after.containers
            yield replace(step, why=(*step.why, "when resumed")) if is_deferred else step
    yield from _stop_and_resume_steps(before, after)
    yield from data_path_change_steps(before, after)
    yield from _job_steps(change, before, after)
    yield from _provision_steps(change, before, after)
    for name in sorted(before.checks.keys() & after.checks.keys()):
        if before.checks[name] != after.checks[name]:
            yield Step(Verb.CHANGE_CHECK, name, tuple(changed_keys(before.checks[name], after.checks[name])))
    if old is not None and new is not None:
        added = (f"after {each}" for each in after.needs if each not in before.needs)
        gone = (f"no longer after {each}" for each in before.needs if each not in after.needs)
        why = (*added, *gone)
        if why:
            yield Step(Verb.CHANGE_ORDER, "start", why)


def _stop_and_resume_steps(before: AssignmentSpec, after: AssignmentSpec) -> Iterator[Step]:
    if before.stopped == after.stopped:
        return
    why = ("until resumed",) if after.stopped else ("resumed",)
    for name in sorted(before.containers.keys() & after.containers.keys()):
        yield Step(Verb.STOP if after.stopped else Verb.START, name, why)
    for name in sorted(before.jobs.keys() & after.jobs.keys()):
        yield Step(Verb.DROP_JOB if after.stopped else Verb.ADD_JOB, name, why)


def data_path_change_steps(before: AssignmentSpec, after: AssignmentSpec) -> Iterator[Step]:
    """Yield a step for each container whose data path changes, so that it would silently start empty."""
    if any(each.earlier for each in after.directories.values()):
        return  # a pending upgrade creates the data at the new path
    pairs = [(name, name) for name in sorted(before.containers.keys() & after.containers.keys())]
    gone, added = before.containers.keys() - after.containers, after.containers.keys() - before.containers
    if len(gone) == len(added) == 1:
        pairs.append((gone.pop(), added.pop()))  # assume a rename
    for was, name in pairs:
        old, new = _describe_data_path(before.containers[was]), _describe_data_path(after.containers[name])
        if None not in (old, new) and old != new:
            yield Step(Verb.BEGIN_EMPTY, name, (f"the data is {old}, but the container would look {new}",))
        elif old is None:
            previous, current = _directory_mounts(before, was), _directory_mounts(after, name)
            for path, (first, location) in sorted(previous.items()):
                now_first, now_location = current.get(path, (None, None))
                if first != now_first and location != now_location:
                    why = (
                        f"`{first}` is no longer mounted at {path}",
                        "unless the software now uses another path",
                    )
                    yield Step(Verb.BEGIN_EMPTY, name, why)


def _directory_mounts(spec: AssignmentSpec, container: str) -> dict[str, tuple[str, str]]:
    """Map the container's writable directory mounts to (original requirement name, host path)."""
    names = {
        location: (each.was or name, location)
        for name, each in spec.directories.items()
        for location in (each.location, *(f"{each.location}/{sub}" for sub in each.subs))
    }
    mounts = spec.containers[container].mounts.items()
    return {
        path: names[each.location] for path, each in mounts if each.location in names and not each.read_only
    }


def _describe_data_path(container: ContainerSpec) -> str | None:
    """Describe a database server's data path relative to its mount; None for other containers."""
    server = database_from_image(container.image)
    folder = None if server is None else container.env.get(server.folder, server.usual)
    if not isinstance(folder, str):
        return None
    mount = innermost_folder(folder, container.mounts)
    if mount is None:
        return "outside its mounts"
    return f"in .{folder.rstrip('/').removeprefix(mount.rstrip('/'))}/ of its mount"


def _directory_steps(before: AssignmentSpec, after: AssignmentSpec) -> Iterator[Step]:
    """Yield steps for changed directories. Unlike volumes, undeclared directories are kept (E5)."""
    previous, current = _directories_by_original_name(before), _directories_by_original_name(after)
    for first in sorted(previous.keys() | current.keys()):
        # If only one side has the directory, use that spec for both.
        (_, old), (name, new) = previous.get(first) or current[first], current.get(first) or previous[first]
        if first not in current:
            yield Step(Verb.KEEP_DIRECTORY, name, (old.location,))
        elif first not in previous:
            yield Step(Verb.MAKE_DIRECTORY, name, (new.location,))
        elif old.location != new.location:
            waits = () if new.moved and new.left is None else (AWAITS_COPY,)
            why = (f"{old.location} to {new.location}", *waits)
            yield Step(Verb.MOVE_DIRECTORY, name, why)
        elif old != new:
            yield Step(Verb.CHANGE_DIRECTORY, name, tuple(changed_keys(old, new)))


def _directories_by_original_name(spec: AssignmentSpec) -> dict[str, tuple[str, DirectorySpec]]:
    """Map original names to (current name, spec), clearing `was` and `earlier` for comparison."""
    return {
        each.was or name: (name, replace(each, was=None, earlier=None))
        for name, each in spec.directories.items()
    }


def _dropped_volume_steps(before: AssignmentSpec, after: AssignmentSpec, *, carries: bool) -> Iterator[Step]:
    """Yield the volumes that are deleted. A node that `carries` copies one into a directory of its name."""
    directories = _directories_by_original_name(after) if carries else {}
    for each in sorted(_volumes_of(before) - _volumes_of(after)):
        if each.partition("-")[2] not in directories:
            yield Step(Verb.DROP_VOLUME, each.removeprefix("volume:"), ("deletes its contents",))


def _volumes_of(spec: AssignmentSpec) -> set[str]:
    mounts = (mount for each in spec.runs for mount in each.mounts.values())
    return {each.location for each in mounts if each.kind == "volume"}


def _guard_steps(old: AssignmentSpec, new: AssignmentSpec) -> Iterator[Step]:
    before, after = (
        {f"{each.address}:{each.port}": each.sources for each in spec.guards} for spec in (old, new)
    )
    for port in differing_keys(before, after):
        sources = tuple(f"reachable from {each}" for each in after.get(port, ()))
        yield Step(Verb.GUARD_PORT if port in after else Verb.UNGUARD_PORT, port, sources)


def _port_steps(before: AssignmentSpec, after: AssignmentSpec) -> Iterator[Step]:
    """Yield steps for ports that open, close or change their number, address or reach."""
    old, new = _published_ports(before), _published_ports(after)
    for key in sorted(old.keys() | new.keys()):
        if key not in new:
            yield Step(Verb.CLOSE_PORT, _format_port(old[key]), (old[key].reach,))
        elif key not in old:
            yield Step(Verb.OPEN_PORT, _format_port(new[key]), (new[key].reach,))
        elif old[key] != new[key]:
            why = (
                f"from {_format_port(old[key])} {_format_reach(old[key])}",
                f"to {_format_reach(new[key])}",
            )
            yield Step(Verb.MOVE_PORT, _format_port(new[key]), why)


def _published_ports(spec: AssignmentSpec) -> dict[tuple[str, int, str], PublishSpec]:
    """Return the published ports by (container, container port, protocol)."""
    return {
        (name, each.listens, each.protocol): each
        for name, container in spec.containers.items()
        for each in container.publish
    }


def _format_reach(spec: PublishSpec) -> str:
    return f"{spec.reach} with IPv6" if spec.address == DUAL_STACK else spec.reach


def _format_port(spec: PublishSpec) -> str:
    return f"{spec.port_text}/{spec.protocol}"


def _container_steps(
    change: _NodeChange, name: str, old: ContainerSpec | None, new: ContainerSpec | None
) -> Iterator[Step]:
    if new is None:
        yield Step(Verb.STOP, name)
    elif old is None:
        yield Step(Verb.START, name)
    else:
        action, why = _compare_containers(change, old, new)
        if change.old.node != change.new.node:
            # Container labels include the assignment ID, and thus the node's name.
            action, why = ContainerAction.RECREATE, ("the node's name", *why)
        if action in _ACTION_VERBS:
            yield Step(_ACTION_VERBS[action], name, why)


def _compare_containers(
    change: _NodeChange, old: ContainerSpec, new: ContainerSpec
) -> tuple[ContainerAction, tuple[str, ...]]:
    """Return the (action, reasons) that the node will choose for an existing container."""
    if old == new and not change.renewed:
        return ContainerAction.KEEP, ()
    old_version = _hole_version_lookup(change.old, change.before)
    new_version = _hole_version_lookup(change.new, change.after)
    before = container_fingerprint(old, change.old.secrets, old_version, change.old_alias)
    after = container_fingerprint(new, change.new.secrets, new_version, change.new_alias)
    decision = decide_container_action(before, after, reloads="reload" in new.plain)
    return decision.fate, tuple(map(change.new_alias.current_part, decision.why))


def _hole_version_lookup(declaration: Declaration, versions: Versions) -> Callable[[Hole], Json]:
    """Return a function that gives a hole's version. A login is versioned only if there are two."""
    none = RequestedVersion()

    def version(hole: Hole) -> Json:
        if isinstance(hole, AnswerHole):
            return None
        spec, asked = declaration.secrets.get(hole.secret), versions.get(hole.secret, none)
        if isinstance(hole, LoginHole) and (spec is None or spec.logins is None):
            return None
        return [asked.generation, asked.handed, asked.hashed, asked.begun]

    return version


def _job_steps(change: _NodeChange, before: AssignmentSpec, after: AssignmentSpec) -> Iterator[Step]:
    for name in sorted(before.jobs.keys() | after.jobs.keys()):
        old, new = before.jobs.get(name), after.jobs.get(name)
        if new is None:
            yield Step(Verb.DROP_JOB, name)
        elif old is None:
            yield Step(Verb.ADD_JOB, name, (new.schedule,))
        else:
            own = tuple(changed_keys(replace(old, spec=new.spec), new))
            why = (*own, *_compare_containers(change, old.spec, new.spec)[1])
            is_release = (old.spec.image, old.spec.command) != (new.spec.image, new.spec.command)
            if new.schedule == RELEASE and (own or is_release):
                why = (*why, "runs before the update, unless this release has run before")
            if why:
                yield Step(Verb.CHANGE_JOB, name, why)


# --- provisions -------------------------------------------------------------------------------------


def _provision_steps(change: _NodeChange, before: AssignmentSpec, after: AssignmentSpec) -> Iterator[Step]:
    for contract in sorted(before.provides.keys() | after.provides.keys()):
        old = before.provides.get(contract, ProvisionSpec())
        new = after.provides.get(contract, ProvisionSpec())
        if contract in before.provides and contract in after.provides:
            own = replace(old, consumers=new.consumers, accounts=new.accounts)
            keys = (*changed_keys(own, new), *_account_changes(old, new))
            if keys:
                yield Step(Verb.CHANGE_PROVISION, contract, keys)
        yield from _consumer_steps(change, contract, old, new)


def _account_changes(old: ProvisionSpec, new: ProvisionSpec) -> Iterator[str]:
    before = {} if old.accounts is None else old.accounts.nodes
    after = {} if new.accounts is None else new.accounts.nodes
    for node in differing_keys(before, after):
        yield f"account of {node}" if node in after else f"no account of {node}"


def _consumer_steps(
    change: _NodeChange, contract: str, old: ProvisionSpec, new: ProvisionSpec
) -> Iterator[Step]:
    """Yield steps for added, changed and removed consumers. A retired login's data is kept (D5)."""
    before = {each.to: each for each in old.consumers}
    after = {each.to: each for each in new.consumers}
    in_use = {each.as_ for each in new.consumers}  # a consumer that moves keeps its identity
    purged = {f"{each.assignment}.{each.requirement}" for each in change.new.purging.values()}
    for to in sorted(before.keys() | after.keys()):
        if to not in after:
            yield Step(Verb.RETIRE_LOGIN if before[to].secret else Verb.STOP_SERVING, to)
            is_left = before[to].as_ not in in_use and to not in purged
            if old.adapter is not None and before[to].secret and is_left:
                yield Step(Verb.KEEP_DATA, f"{contract} {old.name_of(before[to].as_)}", (f"of {to}",))
        elif to not in before:
            yield Step(_consumer_verb(after[to]), to, (new.name_of(after[to].as_),))
        else:
            comparable = replace(before[to], moved=after[to].moved, connects=after[to].connects)
            keys = tuple(changed_keys(comparable, after[to]))
            if after[to].secret in change.renewed:
                keys += (f"secret {after[to].secret}",)
            if keys:
                yield Step(_consumer_verb(after[to]), to, keys)


def _consumer_verb(consumer: ConsumerSpec) -> Verb:
    """Return `ENSURE_LOGIN` for a consumer with a credential, otherwise `SERVE`, as for a route."""
    return Verb.ENSURE_LOGIN if consumer.secret else Verb.SERVE


def _images_used(assignments: Iterable[AssignmentSpec]) -> set[str]:
    return {each.image for spec in assignments for each in spec.runs if each.image}
