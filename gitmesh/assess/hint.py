"""A command that `gitmesh status` suggests, and where to run it. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace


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
