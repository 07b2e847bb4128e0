"""Prevent a service from starting with a key that does not match its data (S49, decision 31).

A restored vault regenerates keys that its backup lacks. If the secret id is unchanged, the node disputes the
new key (`host.fill.open_bundle`). After a rename, the node recognises the key by its identity. After a move,
the previous node's report identifies the key.
"""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.core.model.format_versions import release_to_record
from gitmesh.core.model.ids import node_of
from gitmesh.host.fill.holes import VAULT
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import WithheldValue, assign_command
from gitmesh.host.node.state import KEYS, KnownKey, StateStore
from gitmesh.host.providers.peer_reports import Reports
from gitmesh.trust.vault_index import KeyOrigin


def without_other_keys(
    state: StateStore, bundle: OpenedBundle, reports: Reports
) -> tuple[OpenedBundle, list[WithheldValue]]:
    """Return the bundle without keys that may not match existing data, and a reason for each such key.

    All other keys are recorded before any service uses them. Raises OSError and `DamagedStateError`.
    """
    # Older report formats cannot list keys.
    known = state.keys() if release_to_record(bundle.declaration.gitmesh) else {}
    applied, withheld = state.applied().assignments, {}
    for secret, key in sorted(bundle.keys.items()):
        id_, had = bundle.declaration.secrets[secret].assignment, known.get(key.identity)
        why = ""
        if had is not None and not key.follows(had.made):
            why = _ways_out(bundle, secret, had.secret, bundle.declaration.node)
        elif had is None or had.secret != secret or id_ not in applied or not applied[id_].digest:
            # Skipped for running services, which must never depend on reaching origin.
            why = _against_former_nodes(bundle, secret, key, had, reports)
        if not why and had is None and key.restored:
            why = _if_forgotten(bundle, secret)
        if why:
            withheld[secret] = WithheldValue(id_, VAULT, secret, why)
        else:
            # Another application may have used this secret id on this node.
            known |= {name: KnownKey(name, was.made) for name, was in known.items() if was.secret == secret}
            known[key.identity] = KnownKey(secret, key.made)
    state.save_keys(known)
    reading = {secret: each for secret, each in bundle.values.secrets.items() if secret not in withheld}
    applying = {secret: each for secret, each in bundle.applying.items() if secret not in withheld}
    allowed = replace(bundle, values=replace(bundle.values, secrets=reading), applying=applying)
    return allowed, list(withheld.values())


def _against_former_nodes(
    bundle: OpenedBundle, secret: str, key: KeyOrigin, had: KnownKey | None, reports: Reports
) -> str:
    """Return why the service's former nodes block `key`, or an empty string.

    Missing reports are ignored if this node or any former node has used exactly this key.
    """
    spec = bundle.declaration.assignments[bundle.declaration.secrets[secret].assignment]
    seen, silent = had is not None and had.made == key.made, ""
    for id_, report in reports.of_former(spec.ran_as):
        node = node_of(id_)
        made = None if report is None else (report.keys or {}).get(key.identity)
        if made is not None and not key.follows(made):
            ways = _ways_out(bundle, secret, id_, node)
            return f"{ways}; if {node} is lost or compromised: gitmesh node revoke {node}"
        seen = seen or made == key.made
        # A restored git host may serve reports that predate the key.
        if report is None or report.deploy_seq < bundle.verified.deploy.seq:
            silent = node
    if seen or not silent:
        return ""
    return (
        f"{silent} has not yet reported which value it used; let {silent} pull; if that machine is "
        f"permanently gone: gitmesh node revoke {silent}"
    )


def _if_forgotten(bundle: OpenedBundle, secret: str) -> str:
    """Return why an unknown key that the vault generated after a restore is withheld.

    The result is empty for an administrator password, because its server can check the value.
    """
    give_up = _fresh_command(bundle, secret)
    if give_up is None:
        return ""
    return (
        "the vault generated a new value after a restore, but existing data needs the old value; restore a "
        f"newer backup of the vault; if no data needs the old value: {give_up}"
    )


def _ways_out(bundle: OpenedBundle, secret: str, before: str, node: str) -> str:
    """Explain how to recover the original key, which `node` holds under the name `used_by`."""
    give_up = _fresh_command(bundle, secret) or f"remove /{KEYS} on {node}"
    return (
        f"the vault's value differs from the one that {before} used and that its data needs; revert any "
        f"move or rename, let {node} pull, and run gitmesh vault recover "
        f"(docs/how-to/recover-vault.md#recover-newer-secrets); if no data needs the old value: {give_up}"
    )


def _fresh_command(bundle: OpenedBundle, secret: str) -> str | None:
    """Return the `--fresh` command that abandons the old key, or None for an administrator password."""
    spec = bundle.declaration.secrets[secret]
    if spec.takes == "apply":
        return None
    return assign_command(spec.assignment, f"--fresh {secret.rpartition('.')[2]}")
