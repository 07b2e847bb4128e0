"""Prevent a service from starting with a key that does not match its data (S49, decision 3).

A restored vault regenerates keys that its backup lacks. If the secret id is unchanged, the node disputes the
new key (`host.fill.open_bundle`). After a rename, the node recognises the key by its identity. After a move,
the previous node's report identifies the key.
"""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.core.model.ids import node_of
from gitmesh.host.fill.holes import VAULT
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.fill.result import WithheldValue, assign_command
from gitmesh.host.node.state import KEYS, KnownKey, StateStore
from gitmesh.host.providers.peer_reports import PeerReports
from gitmesh.trust.vault_index import KeyOrigin


def withhold_mismatched_keys(
    state: StateStore, bundle: OpenedBundle, reports: PeerReports
) -> tuple[OpenedBundle, list[WithheldValue]]:
    """Return the bundle without data-bound secrets (keys) that may not match their data, with reasons.

    All other keys are saved to `state` before any service uses them. Raises OSError and `DamagedStateError`.
    """
    known = state.keys()
    applied, withheld = state.applied().assignments, {}
    for secret, key in sorted(bundle.keys.items()):
        id_, known_key = bundle.declaration.secrets[secret].assignment, known.get(key.identity)
        why = ""
        if known_key is not None and not key.follows(known_key.made):
            why = _mismatch_message(bundle, secret, known_key.secret, bundle.declaration.node)
        elif known_key is None or known_key.secret != secret or id_ not in applied or not applied[id_].digest:
            # Skipped for running services, which must never depend on reaching origin.
            why = _former_node_problem(bundle, secret, key, known_key, reports)
        if not why and known_key is None and key.restored:
            why = _regenerated_key_problem(bundle, secret)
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


def _former_node_problem(
    bundle: OpenedBundle, secret: str, key: KeyOrigin, known_key: KnownKey | None, reports: PeerReports
) -> str:
    """Return why to withhold `key`: a former node used another value or has not reported; else "".

    Missing reports are ignored if this node or any former node has used exactly this key.
    """
    spec = bundle.declaration.assignments[bundle.declaration.secrets[secret].assignment]
    seen, unreported_node = known_key is not None and known_key.made == key.made, ""
    writers = (each.writer for each in bundle.declaration.transfers.values() if each.as_ == spec.as_)
    for id_, report in reports.former_reports((*spec.ran_as, *writers)):
        node = node_of(id_)
        made = None if report is None else (report.keys or {}).get(key.identity)
        if made is not None and not key.follows(made):
            message = _mismatch_message(bundle, secret, id_, node)
            lost = f"if {node} is lost (omit --lost if it is compromised)"
            return f"{message}; {lost}: gitmesh node revoke {node} --lost"
        seen = seen or made == key.made
        # A restored git host may serve reports that predate the key.
        if report is None or report.deploy_seq < bundle.verified.deploy.seq:
            unreported_node = node
    if seen or not unreported_node:
        return ""
    return (
        f"{unreported_node} has not yet reported which value it used; let {unreported_node} pull; "
        f"if that machine is permanently gone: gitmesh node revoke {unreported_node} --lost"
    )


def _regenerated_key_problem(bundle: OpenedBundle, secret: str) -> str:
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


def _mismatch_message(bundle: OpenedBundle, secret: str, used_by: str, node: str) -> str:
    """Explain how to recover the secret's original value, which `used_by` used on `node`."""
    give_up = _fresh_command(bundle, secret) or f"remove /{KEYS} on {node}"
    return (
        f"the vault's value differs from the one that {used_by} used and that its data needs; revert any "
        f"move or rename, let {node} pull, and run gitmesh vault recover "
        f"(see `gitmesh help recover-vault recover-newer-secrets`); if no data needs the old value: {give_up}"
    )


def _fresh_command(bundle: OpenedBundle, secret: str) -> str | None:
    """Return the `--fresh` command that abandons the old key, or None for an administrator password."""
    spec = bundle.declaration.secrets[secret]
    if spec.takes == "apply":
        return None
    return assign_command(spec.assignment, f"--fresh {secret.rpartition('.')[2]}")
