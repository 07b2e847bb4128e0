"""Edit node files and issue one-time enrolment tokens, of which git stores only the public key (C7)."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from gitmesh import fsops
from gitmesh.app.edits.save_edits import edit_errors, write_changes
from gitmesh.app.errors import CommandError, RefusedError, UsageError
from gitmesh.app.keys.first_keys import first_root_digest
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.declare.declarations import build_remotes_spec
from gitmesh.core.model.ids import NAME
from gitmesh.core.model.mesh import Json, Keys, Node
from gitmesh.repo.yaml.edit import drop, put
from gitmesh.trust.enrolment import Token, next_epoch


class NodeFile(Struct, frozen=True):
    """The proposed content of a node's file in the mesh repository."""

    name: str
    blob: bytes

    @property
    def path(self) -> str:
        return f"nodes/{self.name}.yaml"

    def put(self, entries: Mapping[str, Json]) -> NodeFile:
        """Return a copy with these top-level entries set. Raise CommandError if the YAML is uneditable."""
        blob = self.blob
        with edit_errors(self.path):
            for key, value in entries.items():
                blob = put(blob, [key], value)
        return NodeFile(self.name, blob)

    def drop(self, *keys: str) -> NodeFile:
        """Return a copy without these top-level keys. Raise CommandError if the YAML is uneditable."""
        blob = self.blob
        with edit_errors(self.path):
            for key in keys:
                blob = drop(blob, [key])
        return NodeFile(self.name, blob)

    def with_keys(self, keys: Keys, node: Node) -> NodeFile:
        """Return a copy with new public `keys`, and with no token or revocation. Raises CommandError."""
        entries: dict[str, Json] = {"sign": keys.sign, "seal": keys.seal, "epoch": keys.epoch}
        more = {"git": keys.git, "wireguard": keys.wireguard, "forge": keys.forge}
        entries |= {name: key for name, key in more.items() if key is not None}
        outdated = ("state", "successor") if node.state == "revoked" else ()
        return self.put({"keys": entries}).drop("enrol", *outdated)

    def with_architecture(self, arch: str | None) -> NodeFile:
        """Return a copy with `machine.arch`, unless `arch` is unknown. Raises CommandError."""
        with edit_errors(self.path):
            return NodeFile(self.name, put(self.blob, ["machine", "arch"], arch)) if arch else self

    def check(self, checkout: Checkout) -> Checkout:
        """Return `checkout` with this file applied. Raise RefusedError if the file is invalid."""
        after = checkout.with_files({self.path: self.blob})
        refusals = [each for each in after.refused if each.at.file == self.path]
        if refusals:
            answer = f"; {refusals[0].answers[0].text}" if refusals[0].answers else ""
            raise RefusedError(f"{self.path}: {refusals[0].message}{answer}")
        return after


class IssuedToken(Struct, frozen=True):
    """A new enrolment token, and the command that enrols a machine with it."""

    token: Token
    command: str


def is_valid_name(text: str) -> bool:
    """Return whether `text` is a valid name for a node or a mesh."""
    return re.fullmatch(NAME, text, re.ASCII) is not None


def check_node_name(checkout: Checkout, name: str) -> None:
    """Raise CommandError if a node's name or existing file is invalid. Call before writing the file (S61)."""
    if not is_valid_name(name):
        raise UsageError(
            "NAME is not a valid node name\nuse at most 63 characters: a-z, 0-9 and inner hyphens"
        )
    if f"nodes/{name}" in checkout.mesh.broken:
        raise CommandError(f"nodes/{name}.yaml is invalid", "gitmesh check")


def check_keys_are_new(node: Node, keys: Keys) -> None:
    """Raise RefusedError if `node` is revoked (or being replaced) and `keys` reuse any of its old keys."""
    old = node.keys
    if node.state != "revoked" or old is None:
        return
    if old.sign == keys.sign or old.seal == keys.seal or (old.wireguard and old.wireguard == keys.wireguard):
        raise RefusedError(
            f"{node.name} enrolled with revoked or replaced keys, so anyone with a copy could read its "
            "secrets\n"
            "remove the keys on that machine, then enrol again with the same token",
            "sudo rm -r /etc/gitmesh/keys",
        )


def issue_token(checkout: Checkout, file: NodeFile, token_file: Path | None) -> IssuedToken:
    """Generate a token and write its public key to the node's file, invalidating any earlier token.

    The token is also saved to `token_file`, if given. Raises CommandError, RefusedError and OSError.
    """
    sha256 = first_root_digest(checkout.folder)
    token = Token.generate(file.name)
    file = file.put({"enrol": token.key.public_text})
    after = file.check(checkout)
    if token_file is not None:
        if token_file.exists() and not token_file.is_file():
            raise CommandError(
                f"{token_file} is not a regular file\npass a new file name, or omit --token-file"
            )
        if token_file.exists():
            raise CommandError(f"{token_file} already exists", f"rm {shlex.quote(str(token_file))}")
        fsops.write(token_file, token.text.reveal() + b"\n", 0o600)
    write_changes(checkout, {file.path: file.blob})
    return IssuedToken(token, enrol_command(after, file.name, sha256))


def enrol_command(
    checkout: Checkout, node: str, sha256: str, token_args: Sequence[str] = ("--token", "-")
) -> str:
    """Return the shell command that enrols a machine as `node` and pins the trust root `sha256`."""
    mesh = checkout.mesh
    epoch = next_epoch(mesh.nodes[node].keys)
    words = ["gitmesh", "enrol", node, "--origin", mesh.origin]
    words += [] if mesh.mailbox in ("", mesh.origin) else ["--mailbox", mesh.mailbox]
    words += ["--root-sha256", sha256, "--mesh", mesh.id]
    words += [] if epoch == 1 else ["--epoch", str(epoch)]
    words += ["--wireguard"] if mesh.nodes[node].wireguard else []
    if mesh.forge is not None:
        words += [f"--deploy-key={role}" for role in build_remotes_spec(checkout.resolve()[0], node).keys]
    return shlex.join([*words, *token_args])
