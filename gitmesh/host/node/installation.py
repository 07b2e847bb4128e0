"""Read an enrolled node's name, remotes, pinned trust root and keys."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.remotes import KeyRole
from gitmesh.host.node.home import ETC
from gitmesh.host.node.runtime_table import RUNTIMES
from gitmesh.repo.git.transport import Access
from gitmesh.repo.yaml import document
from gitmesh.trust.keys import InvalidKeyError, Key, SealingKey, SigningKey, read_key

NODE_FILE = f"{ETC}/node.yaml"
CONTROLLER_KEY = f"{ETC}/controller/deploy.key"
GIT_KEYS = {
    KeyRole.NODE: f"{ETC}/keys/git",
    KeyRole.NODE_MAILBOX: f"{ETC}/keys/git-mailbox",
    KeyRole.CONTROLLER: f"{ETC}/controller/git-origin",
    KeyRole.CONTROLLER_MAILBOX: f"{ETC}/controller/git-mailbox",
}
"""The private keys for git, in OpenSSH format because only ssh reads them."""
SSH_FILES = {KeyRole.NODE: f"{ETC}/ssh_config", KeyRole.CONTROLLER: f"{ETC}/controller/ssh_config"}
"""If present, the only ssh configuration that a pull or a deploy uses. It names the key and known hosts."""
TRIAL_SUFFIX = ".trial"
"""Marks an ssh configuration that applies only to testing new remotes."""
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
    on_trial: bool = False
    """Whether these remotes are being tested before the node switches to them."""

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
        own, https = self._ssh_access(KeyRole.NODE, KeyRole.NODE_MAILBOX), self.root.absolute() / CREDENTIALS
        if self.root == Path("/") and not self.on_trial:
            # A separate mailbox key cannot use the shared connection, which is logged in with origin's key.
            own = replace(own, ssh=(*own.ssh, "-o", "ControlMaster=no", "-o", f"ControlPath=/{SOCKETS}/%C"))
        try:
            fsops.read_private(https)
        except FileNotFoundError:
            return own
        except fsops.ExposedFileError:
            raise InvalidKeyError(f"{https} is readable by other users", f"chmod 600 {https}") from None
        return replace(own, credentials=https)

    def controller_access(self) -> Access:
        """Return the controller's deploy keys if it has switched to them, or else the user's git access."""
        return replace(self._ssh_access(KeyRole.CONTROLLER, KeyRole.CONTROLLER_MAILBOX), helpers=Path())

    def _ssh_access(self, role: KeyRole, mailbox_role: KeyRole) -> Access:
        root = self.root.absolute()
        config, mailbox_key = root / SSH_FILES[role], root / GIT_KEYS[mailbox_role]
        if self.on_trial and not config.exists():
            config = config.with_suffix(TRIAL_SUFFIX)
        if not config.exists():
            return Access()
        ssh = ("-F", str(config))
        if self.mailbox == self.origin or not mailbox_key.exists():
            return Access(ssh)
        # ssh offers this key before the configured one, which a previous host may still expect.
        return Access(ssh, ssh_by_url={self.mailbox: (*ssh, "-i", str(mailbox_key))})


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
