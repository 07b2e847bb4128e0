"""A command that `gitmesh status` suggests, and where to run it. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Mesh


class Hint(Struct, frozen=True):
    """A suggested command. Without a `node`, the command runs in the operator's clone."""

    command: str
    node: str = ""
    remark: str = ""
    as_root: bool = True
    needs_key_file: bool = False
    """Whether the operator must first copy a key file to the node."""

    def fill(self, **names: str) -> Hint:
        """Return a copy with the placeholders in `command` and `node` replaced."""
        return replace(self, command=self.command.format(**names), node=self.node.format(**names))

    def __str__(self) -> str:
        where = f"as root on {self.node}" if self.as_root else f"on {self.node}"
        comment = ", ".join(filter(None, (self.node and where, self.remark)))
        return f"{self.command}  # {comment}" if comment else self.command


def controller_hint(command: str, holder: str) -> Hint:
    """Return `command` for the node of the controller's `holder`. CI and git hooks have no holder."""
    return Hint(command, node_of(holder)) if holder else Hint(command, remark="on the controller")


def drop_replica_command(lead: str, replicas: Iterable[str], node: str) -> str:
    """Return the command that leaves `lead` with its `replicas` on all nodes but `node`."""
    others = ",".join(sorted(set(replicas) - {node}))
    return f"gitmesh set {lead} replicas={others}"


def revoke_lost_command(node: str) -> str:
    """Return the command that revokes a dead node without locking out the copies that shared its logins."""
    return f"gitmesh node revoke {node} --lost"


def lost_node_command(node: str, to: str | None = None) -> str:
    """Return the command that restores a lost node's services on the node `to`."""
    return f"gitmesh node remove {node} --to {to or 'NODE'} --lost"


def abandon_commands(old: str, new: str) -> str:
    """Return the commands that restart services whose handover a lost node can no longer confirm."""
    return f"{revoke_lost_command(new)} --sync; gitmesh node remove {old} --cancel"


def new_address_command(node: str) -> str:
    """Return the command that tells the mesh and the clone where a node is now."""
    return f"gitmesh node add {node} --on root@NEW_ADDRESS --public NEW_ADDRESS"


def git_node(mesh: Mesh) -> str | None:
    """Return the node that hosts origin. Its seat may still be held after a migration to a forge."""
    holders = (each.node for each in mesh.assignments.values() if "mesh-git" in each.holds)
    return None if mesh.forge else next(holders, None)


def recover_commands(mesh: Mesh) -> dict[str, str]:
    """Return the command that recovers from the loss of each node with a role, or {} without backups."""
    if (backup := mesh.backup) is None:
        return {}
    keys = f"~/.gitmesh/{mesh.name}"
    options = [f"--key {keys}/root.key --recovery-key {keys}/recovery.age"]
    if backup.url.startswith("sftp:"):  # other credentials are prompted for
        options.append("--storage-key SSH_KEY")
    settings = {
        "--host-key": backup.host_key,
        "--s3-region": backup.s3_region,
        "--s3-lookup": backup.s3_lookup,
    }
    options += [shlex.join(each) for each in settings.items() if each[1]]

    roles = {"mesh-git", "mesh-controller"}
    holders = {each.node for each in mesh.assignments.values() if roles.intersection(each.holds)}
    vault = mesh.nodes.get(mesh.vault or "")
    commands = {}
    for node in holders | {vault.name} if vault else holders:
        # A vault that survives takes over the lost roles.
        host = (vault.public or vault.name) if vault and vault.name != node else "NEW_SERVER"
        recover = shlex.join(["gitmesh", "recover", backup.url, f"root@{host}", "--lost", node])
        commands[node] = " ".join([recover, *options])
    return commands


def outage_hints(node: str, recover: str | None) -> list[Hint]:
    """Return what to do about a node that does not respond. The first command changes nothing."""
    hints = [
        Hint(f"gitmesh what-if {node}"),
        Hint(new_address_command(node), remark="if its address has changed"),
    ]
    return [*hints, Hint(recover, remark="if it is permanently lost")] if recover else hints
