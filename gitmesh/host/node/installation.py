"""What enrolment left on a node: its name, its remotes, the root it trusts, and its keys."""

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
"""Where it is there, the only ssh configuration of a pull: the key of the node's account, its known hosts."""
SOCKETS = "run/gitmesh/ssh"
"""Where ssh finds the connections that are kept open (`host.pull.connection`)."""
CREDENTIALS = f"{ETC}/credentials"
"""Where it is there, the node's access to a forge over https, in the form of git's store of credentials."""
_KEYS = ("node", "origin", "mailbox", "root_sha256")
_RUNTIME = "runtime"


class NotEnrolledError(Exception):
    """This is no enrolled node; the text says what is missing."""


class Installation(Struct, frozen=True):
    """An enrolled node, whose files are all below `root`."""

    root: Path
    node: str
    origin: str
    mailbox: str
    root_sha256: str
    runtime: str | None = None
    """the runtime that somebody chose for this machine; else the one that fits it"""

    def sign(self) -> SigningKey:
        """The node's signing key. Raises `InvalidKeyError` and OSError."""
        return read_own_key(self.root, "keys/sign", SigningKey)

    def seal(self) -> SealingKey:
        """The node's sealing key. Raises `InvalidKeyError` and OSError."""
        return read_own_key(self.root, "keys/seal", SealingKey)

    def access(self) -> Access:
        """How its remotes are reached: by the node's own `ssh_config`, else as the user's ssh does; over
        https with its own credentials. Raises `InvalidKeyError` where others may read those."""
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
    """A key in use of the node below `root`, by its `name` in `ETC`. Raises OSError, and `InvalidKeyError`,
    which has the way out where the key is lost or damaged."""
    path = root / ETC / name
    try:
        return read_key(path, kind)
    except FileNotFoundError:
        what = f"{path} does not exist"
    except InvalidKeyError as wrong:
        if wrong.fix is not None:
            raise
        what = wrong.message
    raise InvalidKeyError(
        f"{what}; restore the key from a backup. Without a backup, this machine needs new keys: move "
        f"{path.parent} aside, run the following command in the mesh repository, and enrol the machine "
        "again as it instructs",
        f"gitmesh node replace {read_installation(root).node}",
    )


def known_origin(root: Path) -> str:
    """The origin of the node whose files are below `root`; empty where it has not enrolled."""
    try:
        return read_installation(root).origin
    except NotEnrolledError:
        return ""


def read_installation(root: Path) -> Installation:
    """The node whose files are below `root`. Raises `NotEnrolledError`."""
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
