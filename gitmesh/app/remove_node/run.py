"""The stages of `gitmesh node remove`. Each finds its work in main and the deployment, so a rerun resumes.

Services move first, while the old node still has git and the controller and can deploy a cancellation.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.keys.deploy_keys import update_node_keys
from gitmesh.app.keys.next_root import RootSigning
from gitmesh.app.log import warn
from gitmesh.app.nodes.retirement import retire_node
from gitmesh.app.remote.access import ssh_prefix_lookup
from gitmesh.app.remote.shell_steps import ShellStep, StepCallback
from gitmesh.app.remote.ssh import SshError
from gitmesh.app.remove_node.commits import (
    SIGN_HINT,
    OperatorNeededError,
    RemovalCommit,
    RemovalState,
    StageCommits,
    write_mesh,
)
from gitmesh.app.remove_node.old_machine import OldMachine
from gitmesh.app.remove_node.plan import RemovalPreview, dns_changes, preview_removal
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.remove_node.role_move import RoleMove
from gitmesh.app.remove_node.waits import RemovalWaits
from gitmesh.app.roles.old_nodes import reconnect_script
from gitmesh.app.roles.seats import GIT, find_holder
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.old_mesh import require_upgraded
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.hint import abandon_commands
from gitmesh.trust.succession import PENDING_ROOT_PATH


class RemovalRun(Struct, kw_only=True):
    """One run in `clone`. Methods raise `CommandError`, `RepoError` and `OperatorNeededError`.

    `review` receives the preview before the first change, and raises to prevent it.
    """

    clone: OperatorClone
    old: str
    to: str | None
    waits: RemovalWaits
    review: Callable[[RemovalPreview], None]
    on_step: StepCallback
    notes: list[str] = []
    """What the operator should know or do afterwards."""

    @property
    def _commits(self) -> StageCommits:
        return StageCommits(self.clone, self.old)

    def _announce(self, purpose: str) -> None:
        self.on_step(ShellStep(self.clone.folder, "", purpose=purpose))


class NodeRemoval(RemovalRun, kw_only=True):
    signing: RootSigning
    recovery_key: Path | None
    dns_changed: bool

    def preview(self) -> RemovalPreview:
        removal = Removal.of(open_mesh(self.clone.folder, "HEAD").fetched(), self.old, self.to)
        require_upgraded(removal.checkout)
        _check_has_target(removal)
        return preview_removal(removal)

    def run(self) -> None:
        self._check_start()
        self._move_services()
        self._move_roles()
        self._start_roles()
        self._retire()
        self._shut_down()

    def cancel(self) -> None:
        removal = self._read()
        has_left = removal.node.retired or OldMachine(removal).is_uninstalled
        if has_left or removal.roles != removal.at_start().roles:
            raise RefusedError(
                f"it is too late to cancel, because main moves the roles of {self.old}, or it has left\n"
                "finish the removal, or see `gitmesh help replace-server if-something-fails`"
            )
        for kind in (RemovalCommit.SERVICES, RemovalCommit.ROLES, RemovalCommit.RETIREMENT):
            if proposal := self._commits.find_proposal(kind):
                self.notes.append(f"close {proposal.url or proposal.branch} without merging it")
        if removal.new:  # first, because main no longer names it once a pull request is merged
            self.notes += update_node_keys(self.clone.folder, removal.new)
            if removal.checkout.mesh.nodes[
                removal.new
            ].is_member:  # now, because the wait may not end without it
                warn(f"if {removal.new} is permanently lost: {abandon_commands(self.old, removal.new)}")
        if removal.node.successor:
            if dns_changes(removal):
                self.notes.append(f"if you have changed DNS records, point them to {self.old} again")
            self._publish(RemovalCommit.CANCELLATION, _write_returned_services)
        self.waits.running(self._read().copies)  # a lost successor never confirms the end of a transfer
        self.notes += self.waits.settle(self.notes)

    def _check_start(self) -> None:
        removal = self._read()
        require_upgraded(removal.checkout)
        _check_has_target(removal)
        if removal.new and removal.checkout.mesh.nodes[removal.new].state == "revoked":
            raise RefusedError(
                f"{removal.new} has left the mesh, so it cannot take over\n"
                "see `gitmesh help replace-server if-something-fails`",
                f"gitmesh node remove {self.old} --cancel",
            )
        self._role_move(removal).check_keys()

    def _move_services(self) -> None:
        removal = self._read()
        has_begun = removal.node.successor or removal.node.retired
        if has_begun and not (removal.copies or removal.databases):
            return
        is_empty = not (removal.copies or removal.roles or removal.merged)
        if not self._commits.find_proposal(RemovalCommit.RETIREMENT if is_empty else RemovalCommit.SERVICES):
            self.waits.recorded(self.old)  # the record must know where all data is
            removal = self._read()
            preview = preview_removal(removal)
            if is_empty and self.to:
                preview.warnings.append(f"{self.old} has no services or roles, so nothing moves to {self.to}")
            if self.dns_changed and preview.public:
                preview.warnings.append(
                    f"with --dns-changed, clients that still use {self.old} fail as soon as it is retired"
                )
            self.review(preview)
        if not is_empty:
            self._announce(f"Copy the data while the services run, then start them on {removal.new}.")
            self._publish(RemovalCommit.SERVICES, _write_moved_services)

    def _move_roles(self) -> None:
        removal = self._read()
        if not removal.roles:
            return
        self.waits.running(removal.affected, self.old)
        removal = self._read()
        # Retiring in the same commit saves a pull request. The built-in git host needs none, and must move
        # before DNS does, because nodes may know it by one of the sites' names.
        retires = GIT not in removal.roles and not OldMachine(removal).needs_tunnel
        if retires:
            self._require_dns(removal)

        def write(draft: Removal) -> None:
            self._announce("Move the roles. Once this commit is on main, --cancel no longer works.")
            self._role_move(draft).write()
            if retires and not (draft.checkout.folder / PENDING_ROOT_PATH).exists():
                self._write_retirement(draft.checkout.folder)

        self._publish(RemovalCommit.ROLES, write)

    def _start_roles(self) -> None:
        """Let the new node take the roles that main gives it, and wait until the other nodes follow."""
        removal = self._read()
        start = removal.at_start()
        if not start.roles:
            return
        deployed = removal.at(removal.checkout.deployed_commit())
        if deployed.roles:
            if PENDING_ROOT_PATH in removal.checkout.files:
                raise OperatorNeededError(RemovalState.AWAITS_SIGNATURES, SIGN_HINT)
            self.waits.require_approval()
            self._role_move(deployed).take_over()
        else:  # a deployment has not waited for this command, or an earlier run was interrupted after it
            self._role_move(start).complete(removal)

        checkout = self._read().checkout
        if GIT in start.roles:
            self.notes.append(f"in other clones: git remote set-url origin {checkout.mesh.origin}")
            members = {name for name, node in checkout.mesh.nodes.items() if node.is_member}
            script = shlex.quote(reconnect_script(checkout.mesh.origin).replace("\n", "; "))
            for name in self.waits.followed(members - {self.old}):
                ssh = ssh_prefix_lookup(checkout.folder)(name)
                self.notes.append(f"{name} is offline; when it is back, reconnect it: {ssh} {script}")
        holders = (find_holder(checkout, seat) for seat in start.roles)
        self.waits.running([each.id for each in holders if each], self.old)

    def _require_dns(self, removal: Removal) -> None:
        if not self.dns_changed and (changes := dns_changes(removal)):
            confirm = "when clients use the new address, add --dns-changed"
            raise OperatorNeededError(RemovalState.AWAITS_DNS, *changes, confirm)

    def _write_retirement(self, folder: Path) -> None:
        checkout = open_mesh(folder).fetched()
        removal = Removal(checkout, self.old, checkout.mesh.nodes[self.old].successor or "")
        write_mesh(checkout, removal.without_unused_servers())
        edit = retire_node(open_mesh(folder), self.old)
        write_changes(edit.checkout, edit.final_changes())

    def _retire(self) -> None:
        """Retire a node whose roles already run elsewhere, so that its keys can be deleted."""
        removal = self._read()
        if removal.node.retired:
            return
        self.waits.running(removal.affected, self.old)
        self._require_dns(removal)
        self._announce(f"Retire {self.old}.")

        def uninstall_through_tunnel() -> None:
            if (machine := OldMachine(removal)).needs_tunnel:
                with suppress(SshError):  # an offline node can retire too, and the last stage reports it
                    machine.uninstall(self.on_step)

        self._commits.publish(
            RemovalCommit.RETIREMENT,
            lambda main: self._write_retirement(main.folder),
            uninstall_through_tunnel,
        )

    def _shut_down(self) -> None:
        removal = self._read()
        self.waits.deployed()
        checkout = removal.checkout
        self.notes += update_node_keys(checkout.folder, self.old, revoke=True)
        self.notes += retire_node(checkout, self.old).notes
        try:
            OldMachine(removal).uninstall(self.on_step)
        except CommandError as error:
            raise CommandError(
                f"{self.old} is retired, but may still start services at boot: {error.message}\n"
                "the only remaining step is to uninstall it, unless that is already done",
                OldMachine(removal).manual_uninstall,
            ) from None
        self._announce("Wait for the secrets to rotate.")
        self.notes += self.waits.settle(self.notes)

    def _read(self) -> Removal:
        """Return the removal as origin's main has it. The working tree may have the operator's edits."""
        return Removal.of(open_mesh(self.clone.folder, self._commits.update().commit), self.old, self.to)

    def _publish(self, kind: RemovalCommit, write: Callable[[Removal], None]) -> None:
        self._commits.publish(kind, lambda checkout: write(Removal.of(checkout, self.old, self.to)))

    def _role_move(self, removal: Removal) -> RoleMove:
        return RoleMove(removal, self.signing, self.recovery_key, self.on_step)


def _write_moved_services(draft: Removal) -> None:
    write_mesh(draft.checkout, draft.with_services_moved())


def _write_returned_services(draft: Removal) -> None:
    write_mesh(draft.checkout, draft.with_services_returned())


def _check_has_target(removal: Removal) -> None:
    if not removal.new and (remaining := [*removal.copies, *removal.roles]):
        raise UsageError(
            f"{removal.old} still has {', '.join(remaining)}", f"gitmesh node remove {removal.old} --to NODE"
        )
