"""Grant or withdraw all of an operator's signing and recovery rights in one trust root edit."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.edits.request_edits import request_changes
from gitmesh.app.errors import UsageError, did_you_mean
from gitmesh.app.keys.forced_rotations import (
    manual_steps,
    received_by_person,
    request_rotations,
    stolen_key_advice,
)
from gitmesh.app.keys.key_file import check_no_private_keys, read_public_key
from gitmesh.app.keys.next_root import RootEdit, load_root_chain
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.repo.git.transport import without_credentials
from gitmesh.trust.documents import Recovery, Role, Root
from gitmesh.trust.keys import InvalidKeyError, is_age_recipient
from gitmesh.trust.people import People, canonical_key, display_key, people_file, personal_keys
from gitmesh.trust.sshsig import SshKey

_AGE_PREFIX = "age1"


class OperatorKeyChange(Struct, frozen=True):
    """The keys that `trust join` gives to the operator `name`."""

    name: str
    new: Sequence[str]
    known: Sequence[str]
    """The operator's earlier keys. Empty if the change only records the owner of already trusted keys."""
    replaced: Sequence[str]
    """The keys that the change removes from the trust root."""
    other_names: Sequence[str]
    """The existing operators, if `name` is a new signer. A misspelt name would leave a stolen key trusted."""


def plan_join(checkout: Checkout, name: str, given: Sequence[str]) -> OperatorKeyChange:
    """Parse an operator's `given` keys and find the keys that they replace. Raises UsageError."""
    people = People.read(checkout.files)
    root = _root_to_edit(checkout)
    unowned = people.unowned_keys(root) if root else ()
    new = [_parse_operator_key(each, unowned) for each in given]
    for key in new:
        if people.owner_of(key) not in ("", name):
            raise UsageError(
                f"{display_key(key)} already belongs to {people.owner_of(key)}", "gitmesh trust show"
            )
    known, other_names = people.keys.get(name, ()), []
    if set(new) <= set(unowned):
        known = ()
    elif _has_signing_key(new):
        _check_keys_have_owners(name, [key for key in unowned if key not in new])
        other_names = [] if known else sorted(people.keys)
    replaced = [key for key in _replaced_keys(known, new) if root and key in personal_keys(root)]
    return OperatorKeyChange(name, new, known, replaced, other_names)


def add_operator(checkout: Checkout, change: OperatorKeyChange) -> RootEdit:
    """Return the edit that trusts an operator's new keys and records their owner in trust/NAME.pub."""
    name, new, known = change.name, change.new, change.known
    path, recorded = people_file(name), People.read(checkout.files).keys.get(name, ())
    lines = "".join(f"{key} {name}\n" for key in dict.fromkeys(new) if key not in recorded)
    before = checkout.files.get(path, b"").decode("utf-8", "replace")
    gap = "\n" if before and not before.endswith("\n") else ""
    added, old = [key for key in new if key not in known], _replaced_keys(known, new)
    next_steps = _git_access_steps(checkout, name, added, old) if _has_signing_key(new) else []
    next_steps += stolen_key_advice(checkout, old) if old else []
    files = {path: f"{before}{gap}{lines}".encode(), **(_cancel_reveals_to(checkout, old) if old else {})}
    return RootEdit(lambda root: _root_with_operator(root, known, new), files, next_steps=next_steps)


def remove_operator(checkout: Checkout, name: str, threshold: int | None) -> RootEdit:
    """Return the edit that removes an operator's keys and rotates the secrets that they could read."""
    people = People.read(checkout.files)
    root = _root_to_edit(checkout)
    _check_keys_have_owners(name, people.unowned_keys(root) if root else ())
    if name not in people.keys:
        raise UsageError(
            f"no operator is named `{name}`{did_you_mean(name, list(people.keys))}", "gitmesh trust show"
        )
    removed = people.keys[name]
    exposure = received_by_person(checkout, removed)
    exposure.cut_off.clear()  # a departure is not a theft, so sessions need not end immediately
    fingerprints = _fingerprint_suffix(removed)
    next_steps = [
        f"{_describe_git_host(checkout)}: remove {name}'s account and keys{fingerprints}",
        *manual_steps(exposure),
    ]
    next_steps += _unowned_key_advice(root, people, name) if root else []
    files = {**request_rotations(checkout, exposure), **_cancel_reveals_to(checkout, removed)}
    return RootEdit(
        lambda root: _root_without_operator(root, name, removed, threshold), files, next_steps=next_steps
    )


def _has_signing_key(keys: Sequence[str]) -> bool:
    return any(not key.startswith(_AGE_PREFIX) for key in keys)


def _root_to_edit(checkout: Checkout) -> Root | None:
    """Return the pending trust root, or else the newest, or None before genesis."""
    chain = load_root_chain(checkout)
    found = chain.pending or chain.newest
    return None if found is None else found.root


def _check_keys_have_owners(name: str, unowned: Sequence[str]) -> None:
    """Raise UsageError if any key is unowned, because it may belong to `name` and stay trusted unnoticed."""
    if unowned:
        names = ", ".join(map(display_key, unowned))
        raise UsageError(
            f"these keys have no recorded owner and would stay trusted even if they belong to {name}: "
            f"{names}\n  record the owner of each key first",
            f"gitmesh trust join NAME {display_key(unowned[0])}",
        )


def _unowned_key_advice(root: Root, people: People, name: str) -> list[str]:
    """Return advice on removing unowned keys, such as those from genesis, which `name` may have copied."""
    return [
        f"if {name} has a copy of this unowned {kind} key, run: gitmesh trust {command} --remove {key}"
        for kind, command, keys in (
            ("root", "roots", root.roles.root.keys),
            ("recovery", "recovery --add age1…", root.recovery.age),
        )
        for key in keys
        if not people.owner_of(key)
    ]


def _replaced_keys(known: Sequence[str], new: Sequence[str]) -> list[str]:
    """Return the `known` keys that are superseded by a `new` key of the same kind (SSH or age)."""
    kinds = {key.startswith(_AGE_PREFIX) for key in new}
    return [key for key in known if key not in new and key.startswith(_AGE_PREFIX) in kinds]


def _git_access_steps(checkout: Checkout, name: str, new: Sequence[str], old: Sequence[str]) -> list[str]:
    """Return the manual steps that update an operator's git access, which the trust root does not control."""
    where = _describe_git_host(checkout)
    steps = (
        [f"{where}: allow {name} to read the repository and merge into main{_fingerprint_suffix(new)}"]
        if new
        else []
    )
    if _fingerprint_suffix(old):
        steps.append(f"{where}: remove the old key, which still has git access{_fingerprint_suffix(old)}")
    return steps


def _fingerprint_suffix(keys: Sequence[str]) -> str:
    """Return a colon and the fingerprints of the SSH keys in `keys`, or an empty string if there are none."""
    found = ", ".join(display_key(key) for key in keys if not key.startswith(_AGE_PREFIX))
    return f": {found}" if found else ""


def _cancel_reveals_to(checkout: Checkout, removed: Sequence[str]) -> dict[str, bytes | None]:
    """Return the file changes that remove the reveal requests addressed to the `removed` keys."""
    lines = [id_ for id_, key in checkout.mesh.reveals.items() if canonical_key(key) in removed]
    return request_changes(checkout, "reveals", {(each,): None for each in lines}) if lines else {}


def _root_with_operator(root: Root, known: Sequence[str], new: Sequence[str]) -> Root:
    """Return `root` with an operator's `new` keys in place of their `known` keys of the same kind."""
    roles = root.roles
    sign = [key for key in new if not key.startswith(_AGE_PREFIX)]
    read = [key for key in new if key.startswith(_AGE_PREFIX)]
    if sign and not roles.merges:
        roles = replace(roles, approver=_replace_role_keys(roles.approver, known, sign))
    had_root_key = not set(known).isdisjoint(roles.root.keys)
    if sign and (had_root_key or roles.merges or roles.root.threshold >= roles.approver.threshold):
        # In any other case, a root key would let an approver bypass the approval threshold.
        roles = replace(roles, root=_replace_role_keys(roles.root, known, sign))
    age = _replace_keys(root.recovery.age, known, read) if read else root.recovery.age
    return replace(root, roles=roles, recovery=Recovery(age))


def _replace_role_keys(role: Role, known: Sequence[str], new: Sequence[str]) -> Role:
    return replace(role, keys=_replace_keys(role.keys, known, new))


def _replace_keys(keys: Sequence[str], known: Sequence[str], new: Sequence[str]) -> tuple[str, ...]:
    """Return `keys` without the `known` keys and with the `new` keys appended."""
    return tuple(dict.fromkeys([*(key for key in keys if key not in known), *new]))


def _root_without_operator(root: Root, name: str, removed: Sequence[str], threshold: int | None) -> Root:
    """Return `root` without an operator's `removed` keys. Raise UsageError if too few keys would remain."""
    roles = root.roles
    age = tuple(key for key in root.recovery.age if key not in removed)
    if not age and root.recovery.age:
        raise UsageError(
            f"only {name} has a recovery key, and without one a lost vault could never be recovered",
            "gitmesh trust join OTHER age1…",
        )
    role, approver = (
        _role_without_operator(each, name, removed, threshold) for each in (roles.root, roles.approver)
    )
    return replace(root, roles=replace(roles, root=role, approver=approver), recovery=Recovery(age))


def _role_without_operator(role: Role, name: str, removed: Sequence[str], threshold: int | None) -> Role:
    """Return `role` without the `removed` keys. Raise UsageError if the rest cannot meet the threshold."""
    keys = tuple(key for key in role.keys if key not in removed)
    if keys == role.keys:
        return role
    if not keys:
        raise UsageError(f"{name} is the only operator who can sign", "gitmesh trust join OTHER FILE")
    needed = threshold or role.threshold
    if len(keys) < needed:
        others = f"{needed} signatures are required, but removing {name} leaves only {len(keys)} of the keys"
        raise UsageError(others, f"gitmesh trust leave {name} --threshold {len(keys)}")
    return Role(keys, needed)


def _parse_operator_key(text: str, unowned: Sequence[str]) -> str:
    """Parse a key given as text, a file name or the fingerprint of an `unowned` key. Raises UsageError."""
    check_no_private_keys(text)
    text = text.strip("\u201c\u201d\u2018\u2019")  # a shell keeps curly quotes pasted from chat or email
    if text in ("ssh-ed25519", "sk-ssh-ed25519@openssh.com"):
        raise UsageError(
            "a public key must be a single argument\n  put it in straight quotes, or pass its file name"
        )
    if text.startswith("SHA256:"):
        found = next((key for key in unowned if display_key(key) == text), None)
        if found is None:
            raise UsageError(
                f"{text}: the trust root has no unowned key with this fingerprint", "gitmesh trust show"
            )
        return found
    if text.startswith(_AGE_PREFIX):
        if is_age_recipient(text):
            return text
        raise UsageError(f"{text} is not a valid age recipient", "age-keygen -y FILE")
    if not text.startswith(("ssh-", "sk-")):
        found = read_public_key(Path(text), only=True)
        if found.startswith("ed25519:"):
            raise UsageError(
                f"{text} is a machine key, not an operator's SSH key", "gitmesh trust roots --add FILE"
            )
        return found
    try:
        return str(SshKey.parse(text))
    except InvalidKeyError as error:
        raise UsageError(error.message, error.fix) from None


def _describe_git_host(checkout: Checkout) -> str:
    """Return "on HOST" for the mesh's origin, without credentials."""
    return f"on {urlsplit(checkout.mesh.origin).hostname or without_credentials(checkout.mesh.origin)}"
