"""Edits to the trust root's roles and settings, to be applied with `change_root`."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.errors import UsageError
from gitmesh.app.keys.forced_rotations import (
    manual_steps,
    received_by_old_vault,
    request_rotations,
    stolen_key_advice,
)
from gitmesh.app.keys.key_file import check_no_private_keys, read_public_key
from gitmesh.app.keys.next_root import RootEdit, with_roles
from gitmesh.app.workspace.arguments import check_node_exists
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.codec import DecodeError, decode
from gitmesh.trust.documents import Role, Roles, Root, VaultRole
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.fields import Release
from gitmesh.trust.keys import InvalidKeyError, is_age_recipient, raw_sealing_key, raw_signing_key
from gitmesh.trust.people import display_key, is_person_key
from gitmesh.trust.root import check_root

_MAX_LISTED_SECRETS = 5


def approve_by_merge() -> RootEdit:
    """Return the edit that makes the controller key the only approver."""
    return RootEdit(lambda root: with_roles(root, approver=Role(root.roles.deployer.keys, 1)))


def edit_approvers(
    added: Sequence[Path], removed: Sequence[str], threshold: int | None, roots_stay: bool
) -> RootEdit:
    """Return the edit that changes the approvers and, unless `roots_stay`, adapts the root keys to them."""

    def edit(root: Root) -> Root:
        roles = root.roles
        # Drop the controller key: if merging still approved, operator signatures would be pointless.
        kept = roles.approver.keys
        if roles.merges:
            kept = () if added else tuple(each for each in roles.root.keys if is_person_key(each))
        role = _edit_role(kept, added, removed, threshold or roles.approver.threshold, "approvers")
        if set(role.keys) & set(roles.deployer.keys):
            raise UsageError(
                "the controller key signs automatically, so it cannot be an operator's key",
                "gitmesh trust approvers --merge",
            )
        signs = roles.root if roots_stay else _root_role_for_approvers(roles, role)
        return with_roles(root, approver=role, root=signs)

    return RootEdit(edit, key_files=added)


def edit_root_keys(added: Sequence[Path], removed: Sequence[str], threshold: int | None) -> RootEdit:

    def edit(root: Root) -> Root:
        before = root.roles.root
        role = _edit_role(before.keys, added, removed, threshold or before.threshold, "roots")
        return with_roles(root, root=role)

    return RootEdit(edit, key_files=added)


def replace_controller_key(public: str) -> RootEdit:
    """Return the edit that makes `public` the controller key. Raise UsageError if it is invalid."""
    try:
        raw_signing_key(public)
    except InvalidKeyError as error:
        message = (
            f"--set: {error.message}\n"
            "  `gitmesh trust key` prints the controller's public key, and generates the key if needed"
        )
        raise UsageError(message, "sudo gitmesh trust key /etc/gitmesh/controller/deploy.key") from None

    def edit(root: Root) -> Root:
        roles = root.roles
        approver = Role((public,), 1) if roles.merges else roles.approver
        return with_roles(root, deployer=replace(roles.deployer, keys=(public,)), approver=approver)

    return RootEdit(edit)


def require_release(release: str) -> RootEdit:
    """Return the edit that sets the minimum gitmesh version. Raise UsageError if it is invalid."""
    try:
        decode(Release, release, "RELEASE", strict=True)
    except DecodeError as error:
        raise UsageError(str(error)) from None

    def edit(root: Root) -> Root:
        after = replace(root, min_client=release)
        try:
            check_root(after, root.issued)
        except VerificationError as error:
            raise UsageError(error.detail) from None
        return after

    return RootEdit(edit)


def check_recovery_keys(added: Sequence[str], removed: Sequence[str]) -> None:
    """Raise UsageError if any key is private, or an added key is not an age recipient."""
    check_no_private_keys(*added, *removed)
    for each in added:
        if not is_age_recipient(each):
            raise UsageError("--add takes an age recipient, age1…", "age-keygen -y FILE")


def edit_recovery_keys(checkout: Checkout, added: Sequence[str], removed: Sequence[str]) -> RootEdit:
    """Return the edit that adds and removes recovery keys, with advice on rotating exposed secrets."""

    def edit(root: Root) -> Root:
        before = root.recovery.age
        for each in removed:
            if each not in before:
                raise UsageError(f"{each} is not a recovery key", "gitmesh trust show")
        after = tuple(dict.fromkeys(each for each in (*before, *added) if each not in removed))
        if not after:
            raise UsageError(
                "cannot remove the last recovery key, because a lost vault could never be recovered"
            )
        return replace(root, recovery=replace(root.recovery, age=after))

    return RootEdit(edit, next_steps=stolen_key_advice(checkout, removed) if removed else [])


def replace_vault(checkout: Checkout, node: str, path: Path, read_keys: Callable[[], str]) -> RootEdit:
    """Return the edit that names a new vault on `node`, and repeats the old vault's untrusted rotations.

    `read_keys` returns the output of `gitmesh vault keys --format json`; errors refer to it as `path`.
    """

    def edit(root: Root) -> Root:
        return with_roles(root, vault=_read_vault_role(path, read_keys, node, root.roles.vault.epoch + 1))

    check_node_exists(checkout.mesh, node)
    exposure = received_by_old_vault(checkout)
    next_steps = [*manual_steps(exposure), *_handed_secret_advice(checkout)]
    return RootEdit(edit, request_rotations(checkout, exposure), next_steps=next_steps)


def _root_role_for_approvers(roles: Roles, approver: Role) -> Role:
    """Return a root role under which no single person can undo a requirement for several approvers."""
    root = roles.root
    if approver.threshold > root.threshold == 1:
        return approver
    if approver.threshold == 1 or roles.approver.threshold > 1:
        return root
    operator_keys = tuple(key for key in root.keys if is_person_key(key))
    return replace(root, keys=operator_keys) if len(operator_keys) >= root.threshold else approver


def _edit_role(
    before: Sequence[str], added: Sequence[Path], removed: Sequence[str], threshold: int, command: str
) -> Role:
    """Return a role with keys added and removed. Raise UsageError if it cannot meet `threshold`."""
    keys = list(before)
    for each in removed:
        keys.remove(_find_role_key(keys, each, command))
    keys += [key for path in added if (key := read_public_key(path)) not in keys]
    if len(keys) < threshold:
        # Lowering the threshold silently would weaken the policy that the operator asked for.
        raise UsageError(
            f"the threshold ({threshold}) exceeds the number of keys ({len(keys)})\n"
            "  add more operators first",
            "gitmesh trust join NAME FILE",
        )
    return Role(tuple(keys), threshold)


def _find_role_key(keys: Sequence[str], given: str, command: str) -> str:
    """Return the key in `keys` that is `given` as text, a fingerprint or a file. Raises UsageError."""
    check_no_private_keys(given)
    line = read_public_key(Path(given)) if Path(given).is_file() else " ".join(given.split()[:2])
    for key in keys:
        if line in (key, display_key(key)):
            return key
    raise UsageError(f"{given}: the {command} have no such key", "gitmesh trust show")


def _handed_secret_advice(checkout: Checkout) -> tuple[str, ...]:
    """Return a reminder that a new vault cannot decrypt handed secrets that the old vault never imported."""
    names = sorted(checkout.mesh.handed)
    if not names:
        return ()
    which = names[0] if len(names) == 1 else "NAME"
    listing = (
        f" ({', '.join(names[:_MAX_LISTED_SECRETS])}{' …' * (len(names) > _MAX_LISTED_SECRETS)})"
        if len(names) > 1
        else ""
    )
    return (
        "the new vault has only the handed secrets that the old vault imported; if another service needs "
        f"one, supply it again after this is deployed: gitmesh hand {which}{listing}",
    )


def _read_vault_role(path: Path, read_keys: Callable[[], str], node: str, epoch: int) -> VaultRole:
    """Build the vault role from the output of `gitmesh vault keys --format json`. Raises UsageError."""
    try:
        value = json.loads(read_keys())
        found = value.get("keys", value)
        role = VaultRole(str(found["sign"]), str(found["seal"]), str(found["age"]), epoch, node)
        raw_signing_key(role.sign)
        raw_sealing_key(role.seal)
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError, InvalidKeyError):
        raise UsageError(f"{path} is not the output of `gitmesh vault keys --format json`") from None
    if not is_age_recipient(role.age):
        raise UsageError(f"{path}: `age` is not a valid age recipient")
    return role
