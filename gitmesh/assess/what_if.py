"""Computes the effects of losing a node, from the record and the dependencies. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice

from msgspec import Struct

from gitmesh.assess.hint import (
    abandon_commands,
    drop_replica_command,
    lost_node_command,
    recover_commands,
    revoke_lost_command,
)
from gitmesh.assess.uses import Use, replicated_copies
from gitmesh.core.data.orphans import SQL_CONTRACTS
from gitmesh.core.data.record_format import name_at
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import DataOrigin, Record
from gitmesh.core.model.replicas import all_copies

_VAULT, _GIT, _CONTROLLER = "mesh-vault", "mesh-git", "mesh-controller"
SEAT_EFFECTS = {
    _VAULT: "new secrets, rotations and reveals need the vault; running services are not affected",
    _GIT: "deploys and reports need the git host; nodes keep running their last accepted deploy",
    _CONTROLLER: "renewals need the controller, as do deploys that no hook or workflow runs",
}
"""The operations that are blocked without each seat's holder."""
_MANUAL_STEPS = {
    _GIT: "# first restore the repository from a backup: a clone lacks the vault's secrets",
    _CONTROLLER: "# the controller needs a new key; see `gitmesh help lost-keys`",
}
"""The recovery steps that no command in a clone can perform, by seat."""
_QUEUE_SERVERS = ("redis", "valkey")
_MAX_CANDIDATES = 5
"""The nodes that are tried for one repair. A trial may resolve the whole mesh."""
TakeoverCheck = Callable[[str, str], bool]
"""A function that returns whether the services of a lost node could be assigned to another node."""


class UnreplicatedData(Struct, frozen=True):
    """A requirement's directory or provider resource, of which no other node has a copy."""

    assignment: str
    requirement: str
    where: str
    directory: bool


class LostCopy(Struct, frozen=True):
    """A copy of the replicated service `lead`, and the copies that remain without it."""

    id: str
    lead: str
    remaining: Sequence[str]

    def __str__(self) -> str:
        nodes = ", ".join(map(node_of, self.remaining))
        waits = "; its scheduled jobs, lead-only containers, backups and releases wait for a new lead"
        return f"{module_of(self.id)} keeps running on {nodes}{waits if self.id == self.lead else ''}"

    def steps(self) -> list[str]:
        """Return the commands that let the service continue with its remaining copies."""
        lead, *replicas = self.remaining
        swap = [f"gitmesh move {self.lead} {node_of(lead)}"] if self.id == self.lead else []
        return [*swap, drop_replica_command(lead, map(node_of, replicas), node_of(self.id))]


class Loss(Struct, frozen=True):
    """The effects of losing `node`.

    `stop` lists its assignments, `lack` the broken dependencies of other assignments, `seats` its seats, and
    `kept` the data stored only there. `to` is a node that could take over its assignments. Replicated
    services are only in `copies`. Those that are `stopped` already still have to move.
    """

    node: str
    stop: Sequence[str]
    lack: Sequence[Use]
    seats: Mapping[str, str]
    kept: Sequence[UnreplicatedData]
    to: str
    is_restorable: bool
    copies: Sequence[LostCopy] = ()
    stopped: Collection[str] = ()
    recover: str = ""
    """The command that restores a node with roles from backups, which makes the manual steps unnecessary."""
    is_source: bool = False
    """Whether data is moving away from the node, which a repair then restores at its destination."""
    replaces: Sequence[str] = ()
    """The nodes whose removal is moving their services to this one."""

    @property
    def has_all_secrets(self) -> bool:
        """Return whether the node has both the vault's store and its copy in git."""
        return _VAULT in self.seats and _GIT in self.seats

    @property
    def is_removable(self) -> bool:
        return self.is_restorable and bool(self.stop or self.copies or self.is_source)

    @property
    def removal(self) -> list[str]:
        first = (abandon_commands(each, self.node) for each in self.replaces)
        return [*first, lost_node_command(self.node, self.to)] if self.is_removable else []

    @property
    def repair(self) -> str:
        return self.recover or "; ".join(self.removal)

    @property
    def running(self) -> list[str]:
        return [each for each in self.stop if each not in self.stopped]

    @property
    def running_copies(self) -> list[LostCopy]:
        return [each for each in self.copies if each.lead not in self.stopped]


def is_restorable(node: str, record: Record, *, has_data: bool = True) -> bool:
    """Return whether `gitmesh node remove --lost` can restore the node's services. Data needs backups."""
    has_roles = any(node_of(record.holders.get(seat, "")) == node for seat in SEAT_EFFECTS)
    has_copy = bool(record.backups) or not has_data
    return has_copy and not has_roles


def losses_of(
    lost: Iterable[str],
    nodes: Sequence[str],
    record: Record,
    uses: Sequence[Use],
    stopped: Collection[str] = (),
    *,
    queues: Iterable[UnreplicatedData] = (),
    mesh: Mesh | None = None,
    fits: TakeoverCheck = lambda *_: True,
) -> dict[str, Loss]:
    """Return the effects of losing each of the `lost` nodes alone, indexing the mesh only once."""
    assigned, stored, served = defaultdict(list), defaultdict(list), defaultdict(list)
    replicated, copies = replicated_copies(record), defaultdict(list)
    for id_ in sorted(record.assignments.keys() - replicated.keys()):
        assigned[node_of(id_)].append(id_)
    for lead, ids in replicated.items():
        for id_ in ids:
            copies[node_of(id_)].append(LostCopy(id_, lead, [each for each in ids if each != id_]))
    for holder, data in data_locations(record, hosted_providers(uses)):
        if not (data.directory and data.assignment in replicated):  # each edge has its own directories
            stored[holder].append(data)
    for queue in queues:
        stored[node_of(queue.assignment)].append(queue)
    leads = all_copies(record)
    for use in uses:
        if not use.hosted and leads.get(use.consumer) not in stopped:
            served[use.provider].append(use)
    found, recover = {}, recover_commands(mesh) if mesh and record.backups else {}
    targets = sorted(each for each in nodes if not _successor(mesh, each))
    sources, replaced = set(_move_sources(record)), defaultdict(list)
    for name, member in sorted(mesh.nodes.items()) if mesh else ():
        if member.successor and member.is_member:
            replaced[member.successor].append(name)
    moving = {each.spec.assignment for each in record.transfers.values() if each.spec.is_move}
    for node in lost:
        stop = assigned[node]
        seats = {
            seat: holder for seat, holder in record.holders.items() if holder in stop and seat in SEAT_EFFECTS
        }
        kept = [each for each in stored[node] if each.assignment != seats.get(_VAULT)]
        if _GIT in seats:
            where = "the bare repository, which has the copy of the vault's store"
            kept.append(UnreplicatedData(seats[_GIT], "repo", where, directory=False))
        leaving = sorted({each.assignment for each in kept}.intersection(moving).difference(stop))
        lack = [each for each in _broken_uses([*stop, *leaving], served) if node_of(each.consumer) != node]
        restorable = is_restorable(node, record, has_data=bool(kept))
        able = _new_nodes(node, [*targets, *replaced[node]], assigned, mesh if restorable else None)
        to = next(
            (each for each in islice(able, _MAX_CANDIDATES) if not restorable or fits(node, each)), "NODE"
        )
        found[node] = Loss(
            node=node,
            stop=stop,
            lack=lack,
            seats=seats,
            kept=kept,
            to=to,
            is_restorable=restorable,
            copies=copies[node],
            stopped=stopped,
            recover=recover.get(node, ""),
            is_source=node in sources,
            replaces=replaced[node],
        )
    return found


def _successor(mesh: Mesh | None, node: str) -> str | None:
    return mesh.nodes[node].successor if mesh and node in mesh.nodes else None


def _move_sources(record: Record) -> Iterator[str]:
    for entry in record.assignments.values():
        yield from (each.node for each in entry.moving.values())
        yield from map(node_of, entry.data_at.values())
    for transfer in record.transfers.values():
        yield from (each.node for each in transfer.origins.values() if transfer.spec.is_move)


def _new_nodes(
    lost: str, nodes: Sequence[str], assigned: Mapping[str, Sequence[str]], mesh: Mesh | None
) -> Iterator[str]:
    """Yield the nodes that can take all services, the best first. A node runs each module at most once."""

    def can_take(node: str, *, may_merge: bool) -> bool:
        modules = set(map(module_of, assigned.get(node, ())))
        shared = (each for each in assigned.get(lost, ()) if module_of(each) in modules)
        return node != lost and all(may_merge and mesh and _can_end(mesh, each, node) for each in shared)

    if (begun := _successor(mesh, lost)) and begun in nodes and can_take(begun, may_merge=True):
        yield begun
    yield from (each for may_merge in (False, True) for each in nodes if can_take(each, may_merge=may_merge))


def _can_end(mesh: Mesh, id_: str, node: str) -> bool:
    """Return whether a removal ends the assignment: it is spread, or `node` can take its databases."""
    own, other = mesh.assignments.get(id_), mesh.assignments.get(f"{module_of(id_)}@{node}")
    if own is None or other is None:
        return False
    provided = mesh.modules[own.module].provides if own.module in mesh.modules else {}
    is_server = any(each in provided for each in SQL_CONTRACTS)
    return bool(own.spread) or (is_server and own.environment == other.environment)


def _broken_uses(stop: Sequence[str], served: Mapping[str, Sequence[Use]]) -> list[Use]:
    """Return the uses that break, directly or transitively, if the assignments in `stop` are lost."""
    down, found = list(stop), []
    known = set(stop)
    for provider in down:
        for each in served.get(provider, ()):
            found += [each] * (each.consumer not in stop)
            if each.needed and each.consumer not in known:
                known.add(each.consumer)
                down.append(each.consumer)
    return found


def hosted_providers(uses: Iterable[Use]) -> set[str]:
    return {each.provider for each in uses if each.hosted}


def data_locations(record: Record, hosted: Collection[str] = ()) -> Iterator[tuple[str, UnreplicatedData]]:
    """Yield each directory, resource and orphan with the node that stores it, or "" if that is `hosted`."""
    for id_, entry in sorted(record.assignments.items()):
        # Until a transfer's receipt, either end may have the only complete copy.
        for transfer in record.transfers_of(entry.as_)[-1:]:
            for name, copy in sorted(transfer.origins.items()):
                if copy.node != transfer.targets[name].node:
                    where = f"{copy.where} (being moved)"
                    yield copy.node, UnreplicatedData(id_, name, where, directory=False)
        for name, location in sorted(entry.places.items()):
            # Data stays at its old location until a commit confirms the move.
            origin = entry.moving.get(name, DataOrigin(node_of(id_), location))
            yield origin.node, UnreplicatedData(id_, name, origin.location, directory=True)
        for name, resource in sorted(entry.resources.items()):
            provider = entry.data_at.get(name) or entry.providers.get(name, "")
            where = f"{name_at(entry, name, provider) or resource.as_} at {provider}"
            node = "" if provider in hosted else node_of(provider)
            yield node, UnreplicatedData(id_, name, where, directory=False)
    for id_, orphan in record.orphans.items():
        where = f"{orphan.where} (orphan {id_})"
        node = "" if orphan.where in hosted else orphan.node
        yield node, UnreplicatedData(orphan.assignment, orphan.requirement, where, directory=False)


def private_queues(specs: Mapping[str, AssignmentSpec]) -> Iterator[UnreplicatedData]:
    """Yield the volumes of the services' own Redis servers. The record lists no volumes."""
    for id_, spec in sorted(specs.items()):
        for name, container in spec.containers.items():
            is_queue = repository(container.image).rpartition("/")[2] in _QUEUE_SERVERS
            for mount in container.mounts.values() if is_queue else ():
                if mount.kind == "volume":
                    volume = mount.location.removeprefix("volume:").removeprefix(f"{spec.as_}-")
                    where = f"the volume of its own {name}, with any waiting jobs (not in backups)"
                    yield UnreplicatedData(id_, volume, where, directory=False)


def move_steps(loss: Loss) -> list[str]:
    """Return the commands that move the lost node's assignments. `#` lines are manual steps."""
    moves = [each for each in loss.stop if each != loss.seats.get(_GIT)]
    if loss.is_restorable or not (moves or loss.copies):
        return loss.removal
    steps = [_MANUAL_STEPS[each] for each in _MANUAL_STEPS if each in loss.seats]
    # A moved service starts only after its old node reports that it stopped, or is revoked.
    steps += ["# omit --lost if someone else may have the machine", revoke_lost_command(loss.node)]
    steps += [f"gitmesh move {each} {loss.to}" for each in moves]
    steps += [step for each in loss.copies for step in each.steps()]
    if _VAULT in loss.seats:
        steps.append(
            f"# as root on {loss.to}: gitmesh vault keys --format json > ~/vault.json; copy that file here"
        )
        steps.append(f"gitmesh trust vault --node {loss.to} --public ~/vault.json --key ROOT_KEY")
    steps.append("gitmesh sync --commit")
    if _VAULT in loss.seats:
        steps.append(f"# once that is deployed, on {loss.to}: sudo gitmesh vault recover --key RECOVERY_KEY")
    moved: dict[str, str] = {}
    for each in loss.kept:
        if each.directory and each.assignment in moves:
            moved[each.assignment] = f"{moved.get(each.assignment, '')} --moved {each.requirement}"
    if moved:
        steps.append(
            f"# once {loss.to} has pulled the deploy, for each application: gitmesh restore NAME --at latest"
        )
        steps.append("# without restore points, restore each backup to the path that status shows; then:")
        steps.append("git fetch")
        steps += [f"gitmesh assign {module_of(id_)} {loss.to}{options}" for id_, options in moved.items()]
        steps.append("gitmesh sync --commit")
    return [*steps, f"# once all services are running: git rm nodes/{loss.node}.yaml"]


def replace_steps(loss: Loss) -> list[str]:
    """Return the commands that replace the lost node under the same name. `#` lines are manual steps."""
    if loss.recover:
        return [loss.recover]
    page = "`gitmesh help disaster-recovery replace-a-node`"
    if _VAULT in loss.seats:
        page = "`gitmesh help disaster-recovery replace-the-genesis-node`"
    first = [_MANUAL_STEPS[each] for each in _MANUAL_STEPS if each in loss.seats]
    if _GIT in loss.seats or _VAULT in loss.seats:
        guide = "`gitmesh help disaster-recovery restore-the-first-node`"
        first.insert(0, f"# with backups, use `gitmesh recover` (see {guide}). Otherwise:")
    return [
        *first,
        f"gitmesh node replace {loss.node}",
        f"# the command prints the next steps; full guide: {page}",
    ]
