"""Warn about trust roots in which one lost key blocks everything or one person can decide alone."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from gitmesh.trust.documents import Role, Root
from gitmesh.trust.people import People, display_key, is_person_key


def root_risks(root: Root, people: People) -> tuple[str, ...]:
    """Return warnings about key loss, bypassable thresholds and keys without an owner."""
    return (
        *_key_loss_warnings(root),
        *_threshold_bypass_warnings(root, people),
        *_unowned_key_warnings(root, people),
    )


def removed_keys(roots: Sequence[Root]) -> dict[str, int]:
    """Map each former key that the last of `roots` lacks to the version that removed it."""
    ended = {key: each.version + 1 for each in roots for key in _all_keys(each)}
    return {key: version for key, version in ended.items() if key not in _all_keys(roots[-1])}


def readmission_warnings(earlier: Sequence[Root], root: Root, people: People) -> Iterator[str]:
    """Yield a warning for keys in `root` that may be stolen.

    These were removed by one of the `earlier` roots (oldest first), or belong to the vault being replaced.
    """
    out = removed_keys(earlier)
    before = earlier[-1]
    for key in sorted(_all_keys(root) & out.keys()):
        yield (
            f"{people.describe(key)} is added again after trust root {out[key]} removed it; "
            "check that the key was not lost or stolen"
        )
    renamed = replace(before.roles.vault, node=root.roles.vault.node)
    if root.roles.vault != renamed and _vault_keys(root) & _vault_keys(before):
        yield (
            "the new vault reuses a key of the old vault. If that key was stolen, "
            "move /etc/gitmesh/vault aside on the node and start again; see `gitmesh help recover-vault`"
        )


def _all_keys(root: Root) -> set[str]:
    roles = root.roles
    signing = {*roles.root.keys, *roles.approver.keys, *roles.deployer.keys}
    return signing | _vault_keys(root) | set(root.recovery.age)


def _vault_keys(root: Root) -> set[str]:
    vault = root.roles.vault
    return {vault.sign, vault.seal, vault.age}


def _key_loss_warnings(root: Root) -> Iterator[str]:
    """Yield a warning for each role that needs all of its keys and so cannot survive losing one."""
    for name, role, consequence in (
        ("root", root.roles.root, "the trust root can never be updated and the mesh must be recreated"),
        (
            "approver",
            root.roles.approver,
            "nothing can be approved until a new trust root lists other approvers",
        ),
    ):
        count = len(role.keys)
        if role.threshold == count and not (name == "approver" and root.roles.merges):
            yield f"{name}: {count} of {count} keys must sign; if one key is lost, {consequence}"


def _threshold_bypass_warnings(root: Root, people: People) -> Iterator[str]:
    """Yield a warning for each way in which fewer people than intended could make a change."""
    roles = root.roles
    required, key_count = roles.approver.threshold, len(roles.root.keys)
    if roles.root.threshold == 1 and key_count > 2:
        yield (
            f"root: any one of {key_count} keys can change everything; require two: "
            "gitmesh trust roots --threshold 2"
        )
    shared_keys = [key for key in roles.root.keys if not is_person_key(key) and not people.owner_of(key)]
    if 1 < roles.root.threshold <= len(shared_keys) + 1:
        for key in shared_keys:
            remove = f"gitmesh trust roots --remove {key}"
            yield (
                f"anyone who holds {key} and their own root key can change the trust root alone; "
                f"remove the shared key: {remove}"
            )
    if required == 1:
        return
    if roles.root.threshold < required:
        keys = ", ".join(map(people.describe, roles.root.keys))
        yield (
            f"approvals need {required} signatures, but {roles.root.threshold} of these root keys can change "
            f"that rule: {keys}"
        )
    for key in roles.deployer.keys:
        if key in roles.approver.keys:
            yield (
                f"the controller's key signs automatically and counts towards the {required} required "
                f"approvals: {key}"
            )
    for name, role in (("approver", roles.approver), ("root", roles.root)):
        for person in _people_meeting_threshold(role, people):
            yield f"{person} has {role.threshold} keys of the role {name}, enough to meet its threshold alone"


def _unowned_key_warnings(root: Root, people: People) -> Iterator[str]:
    for key in people.unowned_keys(root):
        yield f"key {display_key(key)} has no recorded owner: gitmesh trust join NAME {display_key(key)}"


def _people_meeting_threshold(role: Role, people: People) -> Iterator[str]:
    """Yield the people who hold enough keys to meet a multi-signature threshold alone."""
    if role.threshold > 1:
        for person, keys in people.keys.items():
            if len(set(keys) & set(role.keys)) >= role.threshold:
                yield person
