"""Enrol this machine as a node. Its private keys are generated here and never leave it (C3, C7)."""

from __future__ import annotations

import platform
import re
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.first_keys import (
    check_unclaimed,
    first_root_digest,
    install_node_identity,
    node_path,
    write_node_keys,
)
from gitmesh.app.keys.node_token import is_valid_name
from gitmesh.app.nodes.this_machine import needs_root_error
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.origin import scratch_repo
from gitmesh.core.model.mesh import Keys
from gitmesh.core.model.remotes import KeyRole
from gitmesh.fsops import RootDir
from gitmesh.host.node.enrolment import (
    GIT_KEY,
    enable_units,
    ensure_git_key,
    install_units,
    write_ssh_config,
)
from gitmesh.host.node.home import CACHE, HOME, DamagedStateError
from gitmesh.host.node.installation import GIT_KEYS, Installation, NotEnrolledError, read_installation
from gitmesh.host.node.old_settings import remove_obsolete_setting
from gitmesh.host.node.outbox import send
from gitmesh.host.node.own_keys import OwnKeyPairs, ensure_next_keys
from gitmesh.host.node.programs import ContainerError, has_systemd
from gitmesh.host.node.state import StateStore
from gitmesh.host.node.wireguard import KEY_FILE, ensure_key, missing_package
from gitmesh.host.pull.rename import current_node_name, rename_here
from gitmesh.host.pull.trust_state import trusted_root
from gitmesh.repo.git.objects import MalformedCommitError, read_files
from gitmesh.repo.git.run import is_ssh
from gitmesh.repo.git.transport import RepoError, ResourceLimits, fetch, init_bare, without_credentials
from gitmesh.trust.document_bytes import read_slice_index
from gitmesh.trust.documents import FRESH_REF
from gitmesh.trust.enrolment import FILE, Token, fingerprint, make_enrolment
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import InvalidKeyError
from gitmesh.trust.root import open_root


class SignedEnrolment(Struct, frozen=True):
    """A signed enrolment `document`, with the epoch and fingerprint of the keys that it announces."""

    node: str
    epoch: int
    fingerprint: str
    document: bytes


def enrolment_request(
    root: Path, node: str, origin: str | None, mailbox: str | None, root_sha256: str | None
) -> Installation:
    """Validate the options and return the installation to create under `root`. Raises `UsageError`."""
    if origin is None or root_sha256 is None:
        raise UsageError("enrolment requires --origin and --root-sha256", "gitmesh genesis --show")
    root_sha256 = root_sha256.strip().lower()
    if not re.fullmatch(r"[0-9a-f]{64}", root_sha256, re.ASCII):
        raise UsageError("--root-sha256 must be 64 hex digits", "gitmesh genesis --show")
    _check_name(node)
    return Installation(root, node, origin, mailbox or origin, root_sha256)


def _check_name(node: str) -> None:
    """Raise `UsageError` if `node` is not a well-formed node name."""
    if not is_valid_name(node):
        raise UsageError(
            "NODE is not a valid node name\nuse a-z, 0-9 and inner hyphens, at most 63 characters"
        )


def enrol_without_token(request: Installation, repo: Path | None) -> tuple[Keys, Path | None]:
    """Generate the keys. Return the public keys, and the node file in `repo` that received them, if any."""
    path = None
    if repo is not None:
        checkout = open_mesh(repo)
        path = node_path(checkout, request.node)
        _require_same_root(request, first_root_digest(checkout.folder))
        check_unclaimed(checkout, request.node, request.root)
    try:
        keys = install_node_identity(
            request.node, request.root, request.origin, request.mailbox, request.root_sha256
        )
    except PermissionError as error:
        raise needs_root_error(error, f"gitmesh enrol {request.node} …") from None
    if path is not None:
        write_node_keys(path, keys)
    return keys, path


def enrol_with_token(
    request: Installation,
    mesh: str,
    token: Token,
    *,
    epoch: int,
    account: bool,
    wireguard: bool,
    check_origin: bool,
    deploy_keys: Collection[KeyRole] = (),
) -> SignedEnrolment:
    """Generate any missing keys and return their enrolment in the mesh with ID `mesh`, signed with `token`.

    `account` adds an SSH key for git. Raises `CommandError`, `InvalidKeyError` and `OSError`.
    """
    if token.node != request.node:
        raise UsageError(f"this token is for node `{token.node}`, not `{request.node}`")
    if check_origin:
        _check_origin_root(request)
    if wireguard:
        _check_wireguard(request.root)
    keys = _make_keys(request, epoch, account, deploy_keys)
    if wireguard:
        keys = replace(keys, wireguard=_wireguard_key(request.root))
    sign = read_installation(request.root).sign()
    arch = platform.machine()
    document = make_enrolment(
        mesh, request.node, keys, sign=sign, known=token.key, issued=int(time.time()), arch=arch
    )
    return SignedEnrolment(request.node, epoch, fingerprint(mesh, request.node, keys), document)


def _check_origin_root(request: Installation) -> None:
    """Raise `UsageError` if origin's first trust root does not have the requested digest.

    If origin is unreadable, as it is over SSH until the node is accepted, the first pull does this check.
    """
    try:
        with scratch_repo() as cache:
            refs = fetch(
                cache, request.origin, [FRESH_REF], ResourceLimits(seconds=20), request.access(), newest=True
            )
            first = open_root(read_files(cache, refs[FRESH_REF])["trust/1.root.json"]).digest
    except (RepoError, MalformedCommitError, VerificationError, InvalidKeyError, KeyError):
        return
    _require_same_root(request, first)


def _require_same_root(request: Installation, first: str) -> None:
    """Raise `UsageError` if the requested digest differs from that of the mesh's `first` trust root."""
    if first != request.root_sha256:
        raise UsageError(
            "--root-sha256 does not match the mesh's first trust root; nothing was created\n"
            "get the digest from a clone that you trust, then enrol again",
            "gitmesh genesis --show",
        )


def _make_keys(request: Installation, epoch: int, account: bool, deploy_keys: Collection[KeyRole]) -> Keys:
    """Write the node's settings and missing keys, and return the public keys. `account` adds git's key."""
    keys = install_node_identity(
        request.node, request.root, request.origin, request.mailbox, request.root_sha256
    )
    keys = replace(keys, epoch=epoch)
    if (account or deploy_keys) and (is_ssh(request.origin) or is_ssh(request.mailbox)):
        keys = replace(keys, git=ensure_git_key(request.root), forge=_forge_keys(request.root, deploy_keys))
        write_ssh_config(request.root, {KeyRole.NODE, *deploy_keys})
    return keys


def _forge_keys(root: Path, roles: Collection[KeyRole]) -> dict[str, str] | None:
    """Return the public deploy keys of `roles` other than the node's git key, generating missing keys."""
    return {role.value: ensure_git_key(root, role) for role in roles if role is not KeyRole.NODE} or None


def _check_wireguard(root: Path) -> None:
    """Raise `CommandError` if the machine runs systemd and lacks a package that WireGuard needs."""
    if has_systemd(root) and (package := missing_package()):
        raise CommandError(f"{package} is not installed on this machine", f"apt-get install {package}")


def _wireguard_key(root: Path) -> str:
    """Return the node's public WireGuard key, generating the key if needed. Raises `CommandError`."""
    try:
        with RootDir(root) as files:
            return ensure_key(files)
    except ContainerError as error:
        raise CommandError(str(error)) from None


def rename_this_node(root: Path, node: str) -> str:
    """Rename this node to `node`, keeping its keys, and return its previous name. Raises `CommandError`."""
    _check_name(node)
    try:
        _check_deployed_name(root, node)
        return rename_here(root, node)
    except NotEnrolledError as error:
        raise CommandError(str(error), "gitmesh node add NODE") from None
    except DamagedStateError as error:
        raise CommandError(str(error)) from None
    except PermissionError as error:
        raise needs_root_error(error, f"gitmesh enrol {node} --renamed") from None


def _check_deployed_name(root: Path, node: str) -> None:
    """Raise `CommandError` if the deployment has another name for this node's keys.

    If the deployed name cannot be determined, trust the operator.
    """
    installation = read_installation(root)
    with suppress(RepoError, InvalidKeyError), scratch_repo() as cache:
        if (name := current_node_name(cache, installation)) not in (None, node):
            raise CommandError(
                f"this machine is named `{name}` in the current deployment; nothing was changed\n"
                f"to name it `{node}`, deploy the rename and run this command again",
                None if name == installation.node else f"sudo gitmesh enrol {name} --renamed",
            )


def renew_keys(root: Path, node: str | None) -> SignedEnrolment:
    """Generate replacement keys and return their enrolment, signed with the current keys."""
    try:
        installation = read_installation(root)
        if node not in (None, installation.node):
            raise UsageError(f"this machine is enrolled as `{installation.node}`")
        with RootDir(root) as files:
            accepted = StateStore(files).accepted()
            if accepted is None:
                raise CommandError("this node has not accepted a deploy yet", "gitmesh pull")
            mesh = trusted_root(files).root.mesh
        approved, own = read_slice_index(accepted["slice.json"]), OwnKeyPairs.read(root)
        if (approved.sign, approved.seal) != (own.signs[0].public_text, own.seals[0].public_text):
            raise CommandError("this node's approved keys differ from the keys in use", "gitmesh pull")
        next_keys = ensure_next_keys(root)
        git = ensure_git_key(root) if (root / GIT_KEY).exists() else None
        wireguard = _wireguard_key(root) if (root / KEY_FILE).exists() else None
        forge = _forge_keys(root, [role for role, path in GIT_KEYS.items() if (root / path).exists()])
        keys = Keys(
            next_keys.sign.public_text,
            next_keys.seal.public_text,
            approved.epoch + 1,
            git=git,
            wireguard=wireguard,
            forge=forge,
        )
    except NotEnrolledError as error:
        raise CommandError(str(error), "gitmesh node add NODE") from None
    except PermissionError as error:
        raise needs_root_error(error, "gitmesh enrol --renew") from None
    document = make_enrolment(
        mesh, installation.node, keys, sign=next_keys.sign, known=own.signs[0], issued=int(time.time())
    )
    return SignedEnrolment(
        installation.node, keys.epoch, fingerprint(mesh, installation.node, keys), document
    )


def send_enrolment(root: Path, document: bytes) -> tuple[str, str]:
    """Push an enrolment to the mailbox. Return the mailbox URL, without credentials, and the ref.

    Raises `RepoError` if the mailbox is unreachable. Over SSH, a node has no account until it is accepted.
    """
    installation = read_installation(root)
    cache = root / CACHE
    ref = f"refs/gitmesh/enrol/{installation.node}"
    fsops.make_directory(root / "var", 0o755)
    fsops.make_directory(root / "var/lib", 0o755)
    fsops.make_directory(root / HOME, 0o755)
    init_bare(cache)
    files = {ref: {FILE: document}}
    send(
        cache,
        installation.mailbox,
        files,
        node=installation.node,
        now=int(time.time()),
        access=installation.access(),
    )
    return without_credentials(installation.mailbox), ref


def reinstall_timer(root: Path) -> bool:
    """Reinstall an enrolled node's pull timer and return whether it was started. Raises `CommandError`."""
    try:
        read_installation(root)
        return install_timer(root)
    except NotEnrolledError as error:
        raise CommandError(str(error), "gitmesh enrol NODE --origin URL --root-sha256 HEX") from None
    except PermissionError as error:
        raise needs_root_error(error, "gitmesh enrol --timer") from None


def install_timer(root: Path) -> bool:
    """Write the pull service and timer, and return whether the timer was started."""
    remove_obsolete_setting(root)
    install_units(root)
    return enable_units(root)
