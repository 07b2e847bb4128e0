"""Read an enrolled node's name, remotes, pinned trust root and keys."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from gitmesh import fsops
from gitmesh.host.node.home import ETC
from gitmesh.host.node.runtime_table import RUNTIMES
from gitmesh.repo.git.transport import Access
from gitmesh.repo.yaml import document
from gitmesh.trust.keys import InvalidKeyError, Key, SealingKey, SigningKey, read_key

NODE_FILE = f"{ETC}/node.yaml"
SSH_FILE = f"{ETC}/ssh_config"
"""If present, the only ssh configuration that a pull uses. It names the git key and known hosts."""
SOCKETS = "run/gitmesh/ssh"
"""The control sockets of persistent ssh connections (`host.pull.connection`)."""
CREDENTIALS = f"{ETC}/credentials"
"""Optional HTTPS credentials for the forge, in git-credential-store format."""
_KEYS = ("node", "origin", "mailbox", "root_sha256")
_RUNTIME = "runtime"


class NotEnrolledError(Exception):
    """The machine is not an enrolled node. The message states what is missing."""


class Installation(Struct, frozen=True):
    """An enrolled node, whose files are all below `root`."""

    root: Path
    node: str
    origin: str
    mailbox: str
    root_sha256: str
    runtime: str | None = None
    """The runtime that an operator selected, or None to detect it."""

    def sign(self) -> SigningKey:
        """Read the node's signing key. Raises `InvalidKeyError` and OSError."""
        return read_own_key(self.root, "keys/sign", SigningKey)

    def seal(self) -> SealingKey:
        """Read the node's sealing key. Raises `InvalidKeyError` and OSError."""
        return read_own_key(self.root, "keys/seal", SealingKey)

    def access(self) -> Access:
        """Return the ssh options and HTTPS credentials for the node's remotes.

        Without its own `ssh_config`, the node uses the user's. Raises `InvalidKeyError` if other users can
        read the credentials.
        """
        ssh, https = (self.root.absolute() / each for each in (SSH_FILE, CREDENTIALS))
        own: tuple[str, ...] = ("-F", str(ssh)) if ssh.exists() else ()
        if self.root == Path("/"):
            own += ("-o", "ControlMaster=no", "-o", f"ControlPath=/{SOCKETS}/%C")
        try:
            fsops.read_private(https)
        except FileNotFoundError:
            return Access(own)
        except fsops.ExposedFileError:
            raise InvalidKeyError(f"{https} is readable by other users", f"chmod 600 {https}") from None
        return Access(own, https)


def read_own_key(root: Path, name: str, kind: type[Key]) -> Key:
    """Read the node's private signing or sealing key from the file `name` in /etc/gitmesh.

    Raises OSError, and `InvalidKeyError` with recovery instructions if the key is lost or damaged.
    """
    path = root / ETC / name
    try:
        return read_key(path, kind)
    except FileNotFoundError:
        what = f"{path} does not exist"
    except InvalidKeyError as error:
        if error.fix is not None:
            raise
        what = error.message
    raise InvalidKeyError(
        f"{what}; restore the key from a backup. Without a backup, this machine needs new keys: move "
        f"{path.parent} aside, run the following command in the mesh repository, and enrol the machine "
        "again as it instructs",
        f"gitmesh node replace {read_installation(root).node}",
    )


def known_origin(root: Path) -> str:
    """Return the node's origin URL, or an empty string if the node is not enrolled."""
    try:
        return read_installation(root).origin
    except NotEnrolledError:
        return ""


def read_installation(root: Path) -> Installation:
    """Read node.yaml below `root`. Raises `NotEnrolledError` if it is missing or invalid."""
    path = root / NODE_FILE
    try:
        value, refusals = document.read(str(path), path.read_bytes())
    except FileNotFoundError:
        raise NotEnrolledError(f"this node is not enrolled: {path} does not exist") from None
    texts = isinstance(value, dict) and all(isinstance(each, str) for each in value.values())
    if refusals or not texts or value.keys() - {_RUNTIME} != set(_KEYS):
        raise NotEnrolledError(
            f"{path} must contain exactly the keys {', '.join(_KEYS)}, and optionally `{_RUNTIME}`"
        )
    if _RUNTIME in value and value[_RUNTIME] not in RUNTIMES:
        raise NotEnrolledError(f"{path}: unknown runtime; expected one of {', '.join(sorted(RUNTIMES))}")
    node, origin, mailbox, root_sha256 = (value[key] for key in _KEYS)
    return Installation(
        root=root,
        node=node,
        origin=origin,
        mailbox=mailbox,
        root_sha256=root_sha256,
        runtime=value.get(_RUNTIME),
    )
