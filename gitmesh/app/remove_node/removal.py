"""What remains of a node's removal, as read from main, and the edits that move its services and seats."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec import Struct

from gitmesh.app.edits.allowances import clear_spent_allowances
from gitmesh.app.edits.assignment_draft import open_assignment
from gitmesh.app.edits.assignment_edits import pin_provider, unassign_module
from gitmesh.app.edits.lost_data import without_spare_certificates
from gitmesh.app.edits.rename_edits import move_in_files
from gitmesh.app.edits.replica_edits import replace_replicas, with_copies_on
from gitmesh.app.edits.request_edits import request_changes
from gitmesh.app.edits.save_edits import MeshEdit
from gitmesh.app.errors import RefusedError, UsageError
from gitmesh.app.keys.node_token import NodeFile
from gitmesh.app.roles.seats import CONTROLLER, GIT, VAULT, find_holder, take_seat
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import git_output
from gitmesh.assess.hint import lost_node_command, revoke_lost_command
from gitmesh.core.model.ids import assignment_path, module_of
from gitmesh.core.model.mesh import Assignment, Node
from gitmesh.core.model.replicas import lead_of
from gitmesh.core.resolve.backups import is_dumped
from gitmesh.core.resolve.edge_certificates import certificate_providers

_ROLES = (GIT, CONTROLLER, VAULT)


class Removal(Struct, frozen=True):
    """The removal of the node `old` as of `checkout`. `new` is empty if nothing has to move."""

    checkout: Checkout
    old: str
    new: str

    @classmethod
    def of(cls, checkout: Checkout, old: str, to: str | None, *, is_lost: bool = False) -> Removal:
        """Return the removal that main has begun, or a new one. Raises `CommandError`."""
        node = require_node(checkout.mesh, old)
        if checkout.resolve()[1]:
            raise RefusedError("main does not resolve; nothing was changed", "gitmesh check")
        if node.state == "revoked" and not (node.retired or is_lost):
            raise RefusedError(
                f"{old} is revoked, so its data cannot be copied, and its removal cannot be cancelled",
                lost_node_command(old, to or node.successor),
            )
        if node.retired and is_lost:
            raise RefusedError(f"{old} is retired, and has no services", revoke_lost_command(old))
        if to == old:
            raise UsageError("--to must name another node")
        if to and node.successor not in (None, to) and not is_lost:
            raise RefusedError(
                f"{old} is already moving to {node.successor}", f"gitmesh node remove {old} --cancel"
            )
        if new := to or node.successor or "":
            require_node(checkout.mesh, new)
        return cls(checkout, old, new)

    @property
    def node(self) -> Node:
        return self.checkout.mesh.nodes[self.old]

    @property
    def assignments(self) -> list[Assignment]:
        return [each for _, each in sorted(self.checkout.mesh.assignments.items()) if each.node == self.old]

    @property
    def services(self) -> list[str]:
        """Return the assignments that transfers move. Those of a spread end with the node."""
        own = (each.id for each in self.assignments if not (each.spread or {*each.holds} & {*_ROLES}))
        ending = {*self.merged, *self.spare_certificates}
        return [id_ for id_ in own if id_ not in ending]

    @property
    def spare_certificates(self) -> list[str]:
        """Return the old node's providers of the edge's certificate that the new node also runs."""
        mesh = self.checkout.mesh
        own = (each.id for each in certificate_providers(mesh) if each.node == self.old and not each.spread)
        return [id_ for id_ in own if self.target_of(id_) in mesh.assignments]

    @property
    def replicas(self) -> list[str]:
        """Return the replicas on the old node. They have no data to move."""
        leads = self.checkout.mesh.assignments.values()
        return sorted(f"{each.module}@{self.old}" for each in leads if self.old in each.replicas)

    @property
    def copies(self) -> list[str]:
        """Return the services and replicas that the new node takes over."""
        return [*self.services, *self.replicas]

    @property
    def redundant(self) -> list[str]:
        """Return the `copies` that end with the old node, because the new one has a copy already."""
        return [id_ for id_ in self.copies if self._lead_of(self.target_of(id_)) == self._lead_of(id_)]

    def _lead_of(self, id_: str) -> Assignment | None:
        return self.checkout.mesh.assignments.get(lead_of(self.checkout.mesh, id_))

    @property
    def merged(self) -> list[str]:
        """Return the servers that the new node also runs. Only their consumers' databases or buckets move."""
        mesh, found = self.checkout.mesh, []
        for each in self.assignments:
            provisions = mesh.modules[each.module].provides.values()
            is_server = bool(provisions) and all(map(is_dumped, provisions))
            target = mesh.assignments.get(self.target_of(each.id))
            if is_server and not each.spread and target and target.environment == each.environment:
                found.append(each.id)
        return found

    @property
    def databases(self) -> dict[tuple[str, str], str]:
        """Return the `merged` server of each consumer and requirement that still uses one."""
        merged = self.merged
        bindings = self.checkout.resolve()[0].bindings if merged else {}
        return {key: each.by for key, each in bindings.items() if each.by in merged}

    @property
    def moved_databases(self) -> dict[tuple[str, str], str]:
        """Return the `databases` that main has pinned to the new node's servers since the removal began."""
        servers = {self.target_of(id_): id_ for id_ in self.merged}
        start, current, found = self.at_start(), self.checkout.mesh.assignments, {}
        for before in start.checkout.mesh.assignments.values():
            if now := current.get(before.id) or current.get(self.target_of(before.id)):
                for name, server in now.pins.items():
                    if server in servers and before.pins.get(name) != server:
                        found[now.id, name] = servers[server]
        return found

    @property
    def roles(self) -> list[str]:
        """Return the seats that the new node must take, including the controller in a git hook."""
        held = {seat for each in self.assignments for seat in each.holds}
        if self.checkout.mesh.forge:
            held.discard(GIT)  # the forge has replaced its repository
        if GIT in held and not find_holder(self.checkout, CONTROLLER):
            held.add(CONTROLLER)
        return [seat for seat in _ROLES if seat in held]

    @property
    def arrived(self) -> list[str]:
        """Return the services and replicas that main has moved to the new node since the removal began."""
        targets = (self.target_of(id_) for id_ in self.at_start().copies)
        return [id_ for id_ in targets if self._lead_of(id_)]

    @property
    def affected(self) -> list[str]:
        """Return the services that have moved, or whose databases have."""
        return sorted({*self.arrived, *(id_ for id_, _ in self.moved_databases)})

    def target_of(self, id_: str) -> str:
        return f"{module_of(id_)}@{self.new}"

    def at(self, commit: str | None) -> Removal:
        return Removal(open_mesh(self.checkout.folder, commit, like=self.checkout), self.old, self.new)

    def at_start(self) -> Removal:
        """Return the removal before its first commit, which a merge may have squashed or renamed."""
        if not self.node.successor:
            return self
        search = ("log", "--first-parent", "-1", "-s", "--format=%H", "-Ssuccessor:")
        return self.at(f"{git_output(self.checkout.folder, *search, '--', self._file.path)}^")

    def with_services_moved(self) -> Checkout:
        after = move_services(self.with_databases_moved(), self.services, self.new)
        after = replace_replicas(after, self.old, self.new)
        after = without_spare_certificates(after, self.spare_certificates)
        if CONTROLLER in self.roles and (holder := find_holder(after, CONTROLLER)) and holder.fresh:
            draft, _ = open_assignment(after, holder.id)
            draft.drop(["fresh"])  # it applies once, and the controller's move sets it again
            after = draft.after()
        return Removal(after, self.old, self.new).with_successor()

    def with_databases_moved(self) -> Checkout:
        return _pin(self.checkout, {key: self.target_of(server) for key, server in self.databases.items()})

    def with_successor(self) -> Checkout:
        return self.checkout.with_files({self._file.path: self._file.put({"successor": self.new}).blob})

    def with_services_returned(self) -> Checkout:
        start = self.at_start()
        leads = self.checkout.mesh.assignments.keys() & map(self.target_of, start.services)
        after = move_services(_pin(self.checkout, self.moved_databases), sorted(leads), self.old)
        after = start._with_copies_returned(after)
        return after.with_files({self._file.path: self._file.drop("successor").blob})

    def _with_copies_returned(self, after: Checkout) -> Checkout:
        """Return `after` with the replicas and certificates that the old node has in this `checkout`."""
        for id_ in self.replicas:
            after = replace_replicas(after, self.new, self.old, module_of(id_))
        for id_ in self.redundant:
            for lead in after.assignments_of(module_of(id_)):
                after = with_copies_on(after, lead, {*lead.replicas, self.old, self.new})
        for path in map(assignment_path, self.spare_certificates):
            after = after.with_files({path: self.checkout.files[path], **clear_spent_allowances(after)})
        return after

    def with_seats_moved(self) -> Checkout:
        """Return the mesh with the vault and the controller on the new node."""
        after = self.checkout
        if VAULT in self.roles:
            after = take_seat(after, VAULT, self.new).after()
        if CONTROLLER in self.roles:
            draft = take_seat(after, CONTROLLER, self.new)
            if holder := find_holder(after, CONTROLLER):
                for name in after.record.of(holder.id).places:
                    draft.add("fresh", name)
            after = draft.after()
        return after

    def without_unused_servers(self) -> Checkout:
        """Return the mesh without a git host that a forge has replaced, and without the `merged` servers."""
        after = self.checkout
        if GIT not in self.roles and (holder := find_holder(after, GIT)) and holder.node == self.old:
            after = after.with_files({holder.at.file: None})
        for id_ in self.merged:
            server, target = after.mesh.assignments[id_], self.target_of(id_)
            draft, _ = open_assignment(after, target)
            draft.put_each("holds", list(server.holds))
            after = after.with_files({**unassign_module(after, server).changes, draft.path: draft.blob})
            chosen = (key for key, provider in after.mesh.choose.items() if provider == id_)
            after = after.with_files(request_changes(after, "choose", {(key,): target for key in chosen}))
        return after

    @property
    def _file(self) -> NodeFile:
        return NodeFile(self.old, self.checkout.files[f"nodes/{self.old}.yaml"])


def _pin(checkout: Checkout, providers: Mapping[tuple[str, str], str]) -> Checkout:
    for requirement, provider in providers.items():
        checkout = checkout.with_files(pin_provider(checkout, [requirement], provider).changes)
    return checkout


def move_services(checkout: Checkout, ids: Collection[str], node: str) -> Checkout:
    changes = move_in_files(checkout, {id_: f"{module_of(id_)}@{node}" for id_ in ids})
    return checkout.with_files(MeshEdit(checkout, changes).final_changes())
