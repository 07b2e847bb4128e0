"""Move git, the controller and the vault to a node that generates its own keys for them."""

from __future__ import annotations

import json
from pathlib import Path

from msgspec import Struct

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.deploy_keys import update_node_keys
from gitmesh.app.keys.next_root import RootEdit, RootSigning, change_root, load_root_chain, load_signer
from gitmesh.app.log import warn
from gitmesh.app.remote.access import route_in
from gitmesh.app.remote.shell_steps import ShellStep, StepCallback, run_step, run_steps
from gitmesh.app.remove_node.commits import write_mesh
from gitmesh.app.remove_node.git_host import GitHostMove
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.roles.controller_access import generate_forge_keys, rehearsal_step
from gitmesh.app.roles.remote_genesis import generate_remote_keys
from gitmesh.app.roles.seats import (
    CONTROLLER,
    GIT,
    VAULT,
    host_git,
    with_role_keys,
)
from gitmesh.app.roles.start_steps import recover_vault_step
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.deploy.remote_state import newest_root
from gitmesh.trust.documents import Root
from gitmesh.trust.keys import AgeKey, read_key
from gitmesh.trust.sshsig import raw_key

_VAULT_STATUS = "gitmesh vault status --format json || echo '{}'"


class RoleMove(Struct, frozen=True):
    """The move of the roles that the old node has in `removal`. Methods raise `CommandError`."""

    removal: Removal
    signing: RootSigning
    recovery_key: Path | None
    on_step: StepCallback

    def check_keys(self) -> None:
        """Refuse missing or wrong keys before anything has moved."""
        checkout, roles = self.removal.checkout, self.removal.roles
        if VAULT not in roles and CONTROLLER not in roles:
            return
        if load_root_chain(checkout).pending:
            raise CommandError("another trust change is unfinished; sign or delete it", "gitmesh trust show")
        if not self.signing.keys:
            folder = f"~/.gitmesh/{checkout.mesh.name}"
            options = f"--key {folder}/root.key" + f" --recovery-key {folder}/recovery.age" * (VAULT in roles)
            raise UsageError(
                f"the roles of {self.removal.old} need a new trust root\npass your keys, as in: {options}"
            )
        trusted = set(map(raw_key, newest_root(checkout.files).root.roles.root.keys))
        for path in self.signing.keys:
            if raw_key(load_signer(path).public_text) not in trusted:
                raise UsageError(f"{path} is not a root key of this mesh", "gitmesh trust show")
        if VAULT in roles:
            self._checked_recovery_key()

    def write(self) -> None:
        """Prepare and test the new node, then write the seats and the trust root to the clone."""
        removal, checkout = self.removal, self.removal.checkout
        mesh, route = checkout.mesh, route_in(checkout, removal.new)
        after, origins = removal.with_seats_moved(), [mesh.origin]
        if GIT in removal.roles:
            git = GitHostMove(removal, self.on_step)
            git.prepare()
            after = host_git(after, git.machine)
            origins = [f"ssh://git@127.0.0.1:{git.machine.port}{git.machine.repo}", git.machine.origin]
        if CONTROLLER in removal.roles and mesh.forge and mesh.forge.host_keys:
            after = after.with_files(generate_forge_keys(after, removal.new, route))
        write_mesh(checkout, after)

        if CONTROLLER in removal.roles:
            for line in update_node_keys(checkout.folder, removal.new):
                warn(line)
            mailbox = None if after.mesh.mailbox == after.mesh.origin else after.mesh.mailbox
            branch = None if GIT in removal.roles else mesh.branch
            run_steps([rehearsal_step(route, origins, mailbox, branch)], self.on_step)
        if removal.roles != [GIT]:
            self._write_root()

    def take_over(self) -> None:
        """Start the roles on the new node, once main and any approval name it."""
        removal, steps = self.removal, self._vault_steps()
        git = GitHostMove(removal, self.on_step) if GIT in removal.roles else None
        if git:
            git.copy()
        run_steps(steps, self.on_step)
        if CONTROLLER in removal.roles or GIT in removal.roles:
            self._deploy()
        if git:
            git.announce()

    def complete(self, current: Removal) -> None:
        """Do what is left of `take_over` when the roles' commit is already deployed."""
        may_move_git = GIT in self.removal.roles and not current.node.retired
        if may_move_git and not GitHostMove(self.removal, self.on_step).is_complete():
            self.take_over()
        elif current.checkout.mesh.vault == current.new:
            run_steps(self._vault_steps(), self.on_step)

    def _deploy(self) -> None:
        """Deploy main from the new node, and also fail if the controller only holds it back."""
        node = self.removal.new
        route = route_in(self.removal.checkout, node)
        step = ShellStep(route, "gitmesh deploy --format json", purpose=f"Deploy from {node}.")
        output = run_step(step, self.on_step)
        try:
            held = json.loads(output.splitlines()[-1])["held"]  # a login script may print a greeting
        except (ValueError, LookupError, TypeError):
            raise CommandError(f"{node} did not report the result of its deploy", "gitmesh status") from None
        if held is not None:
            raise CommandError(f"{node} did not deploy main: {held}", "gitmesh status")

    def _vault_steps(self) -> list[ShellStep]:
        """Return the step that restores the vault's store, unless the new node already uses it."""
        if VAULT not in self.removal.roles:
            return []
        route = route_in(self.removal.checkout, self.removal.new)
        status = ShellStep(route, _VAULT_STATUS).run().splitlines()[-1]
        if json.loads(status).get("backup", {}).get("seq"):  # a vault without its store reports 0
            return []
        return [recover_vault_step(route, self._checked_recovery_key())]

    def _write_root(self) -> None:
        removal, folder = self.removal, self.removal.checkout.folder
        vault, controller = generate_remote_keys(route_in(removal.checkout, removal.new), removal.new)

        def edit(root: Root) -> Root:
            roles = removal.roles
            return with_role_keys(
                root, vault if VAULT in roles else None, controller if CONTROLLER in roles else None
            )

        change_root(open_mesh(folder), RootEdit(edit), self.signing)

    def _checked_recovery_key(self) -> Path:
        if self.recovery_key is None:
            raise UsageError("the new vault needs the recovery key\npass recovery.age with --recovery-key")
        recipients = newest_root(self.removal.checkout.files).root.recovery.age
        if read_key(self.recovery_key, AgeKey).public_text not in recipients:
            raise UsageError(f"{self.recovery_key} is not a recovery key of this mesh", "gitmesh trust show")
        return self.recovery_key
