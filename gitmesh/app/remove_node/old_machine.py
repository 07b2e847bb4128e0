"""Uninstall the node that is being removed."""

from __future__ import annotations

from msgspec import Struct

from gitmesh.app.errors import CommandError
from gitmesh.app.remote.access import HERE, route_in, ssh_settings
from gitmesh.app.remote.shell_steps import ShellStep, StepCallback, run_steps
from gitmesh.app.remote.ssh import SshError
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.roles.old_nodes import find_node
from gitmesh.app.roles.seats import CONTROLLER, VAULT
from gitmesh.app.workspace.local_git import git_output
from gitmesh.host.node.installation import CONTROLLER_KEY, NODE_FILE
from gitmesh.vault.paths import KEYS

_ROLE_KEYS = {VAULT: KEYS, CONTROLLER: CONTROLLER_KEY}
"""`gitmesh leave` keeps these. Once replaced, they must not return if the machine joins again."""


class OldMachine(Struct, frozen=True):
    """The machine of a removal's old node."""

    removal: Removal

    @property
    def needs_tunnel(self) -> bool:
        """Return whether SSH reaches it through the mesh's WireGuard network, which retirement closes."""
        node = self.removal.node
        if not node.wireguard:
            return False
        host = route_in(self.removal.checkout, node.name).host
        return host != HERE and ssh_settings(host).get("hostname") == node.address

    @property
    def is_uninstalled(self) -> bool:
        """Return whether this clone has seen the uninstall succeed. The machine may be unreachable by now."""
        return bool(git_output(self.removal.checkout.folder, "config", "--local", self._setting))

    def uninstall(self, on_step: StepCallback) -> None:
        """Ensure that the machine starts nothing at boot. Raises `SshError` and `CommandError`."""
        removal, checkout = self.removal, self.removal.checkout
        if self.is_uninstalled or removal.node.keys is None:
            return
        try:
            route = find_node(checkout, removal.old, route_in(checkout, removal.new or removal.old).host)
        except SshError:
            raise
        except CommandError:
            # Either it is uninstalled already, or the DNS change has pointed its host name to the new node.
            check = f"test ! -e /{NODE_FILE} || {{ echo 'this address leads to another node'; exit 1; }}"
            ShellStep(route_in(checkout, removal.old), check).run()
        else:
            lines = [*self._key_removals, "gitmesh leave --yes" + " --keep-tunnel" * self.needs_tunnel]
            run_steps(
                [ShellStep(route, "\n".join(lines), purpose=f"Uninstall {removal.old}, keeping its data.")],
                on_step,
            )
        git_output(checkout.folder, "config", "--local", self._setting, "true")

    @property
    def manual_uninstall(self) -> str:
        """Return the command that an operator runs on the machine if `uninstall` fails."""
        # `leave` comes first because it asks, and the old host name may now lead to the new node.
        commands = " && ".join(f"sudo {each}" for each in ("gitmesh leave", *self._key_removals))
        return f"{commands}  # on {self.removal.old}"

    @property
    def _key_removals(self) -> list[str]:
        moved = self.removal.at_start().roles
        return [f"rm -rf /{path}" for seat, path in _ROLE_KEYS.items() if seat in moved]

    @property
    def _setting(self) -> str:
        keys = self.removal.node.keys
        return f"gitmesh.{keys.sign if keys else self.removal.old}.uninstalled"
