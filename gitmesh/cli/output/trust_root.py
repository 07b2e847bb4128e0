"""Render trust roots and their changes as text or JSON."""

from __future__ import annotations

import json
import time
from collections.abc import Sequence

import click

from gitmesh.app.keys.next_root import (
    EXPIRY_WARNING_SECONDS,
    RootAlreadySigned,
    RootChain,
    RootUnchanged,
    RootUpdate,
    RootWritten,
    signing_warnings,
    voided_signers,
)
from gitmesh.cli.output.edits import print_staged
from gitmesh.text.wording import day_of
from gitmesh.trust.document_bytes import payload_of
from gitmesh.trust.documents import Root
from gitmesh.trust.people import People
from gitmesh.trust.root_risks import root_risks
from gitmesh.trust.succession import PendingRoot, describe_vault, root_differences


def print_root_update(update: RootUpdate, form: str, *, unconfirmed: bool) -> None:
    """Print the result of a trust command. `unconfirmed` means that it signed without being able to ask."""
    if form == "json":
        click.echo(json.dumps(_update_json(update)))
    elif isinstance(update, RootWritten):
        _print_written(update, unconfirmed)
    elif isinstance(update, RootUnchanged):
        _print_unchanged(update)
    else:
        version = update.pending.root.version
        click.echo(f"trust root {version} is already signed with the given key(s); nothing was written")
        print_missing_signatures(update.pending, update.people)
        _print_next_steps(update)


def _update_json(update: RootUpdate) -> dict[str, object]:
    if isinstance(update, RootUnchanged):
        return {
            "v": 1,
            "wrote": next(iter(update.written), None),
            "lacks": [],
            "left": list(update.next_steps),
        }
    if isinstance(update, RootAlreadySigned):
        return {
            "v": 1,
            "wrote": None,
            "lacks": _missing_signatures_json(update.pending),
            "void": [],
            "left": list(update.next_steps),
        }
    chain, pending = update.chain, update.pending
    return {
        "v": 1,
        "wrote": pending.path,
        "lacks": _missing_signatures_json(pending),
        "void": list(voided_signers(chain, pending)),
        "left": list(update.next_steps),
        "changes": _changes_json(chain, pending),
        "beware": signing_warnings(chain, pending),
    }


def _print_unchanged(update: RootUnchanged) -> None:
    if update.staged:
        print_staged("text")
    which = (
        "the trust root" if update.pending is None else f"pending trust root {update.pending.root.version}"
    )
    changed = {"wrote": update.written, "removed": update.removed}
    done = "; ".join(f"{verb} {' and '.join(paths)}" for verb, paths in changed.items() if paths)
    click.echo(f"{which} is already up to date; {done or 'nothing was written'}")
    if update.pending is not None:
        click.echo("next: gitmesh trust sign --key FILE")
    _print_next_steps(update)


def _print_next_steps(update: RootUpdate) -> None:
    for step in update.next_steps:
        click.echo(f"left to do: {step}")


def _print_written(update: RootWritten, unconfirmed: bool) -> None:
    if unconfirmed:
        # This is allowed for scripts: the signature has no effect until it is pushed.
        click.echo(
            "signed without confirmation because there is no terminal; review the changes before you commit"
        )
    click.echo(f"wrote {' and '.join(update.files)}")
    if update.pending.lacks:
        print_missing_signatures(update.pending, update.chain.people)
        click.echo("once it is on main, have each signer run: gitmesh trust sign --key FILE --sync")
    else:
        click.echo("the trust root has enough signatures")
    _print_next_steps(update)
    if update.staged:
        print_staged("text")


def print_root(root: Root, people: People) -> None:
    """Print a trust root's expiry, roles, keys and risks."""
    roles = root.roles
    click.echo(f"trust root {root.version}, valid until {day_of(root.expires)}")
    if root.expires < time.time() + EXPIRY_WARNING_SECONDS:
        when = "has expired" if root.expires <= time.time() else "expires soon"
        click.echo(f"  the trust root {when}: gitmesh trust renew --key FILE")
    who = "the controller key approves every merge" if roles.merges else "operators approve"
    for name, role in (("root", roles.root), ("approver", roles.approver)):
        suffix = f" ({who})" if name == "approver" else ""
        click.echo(f"  {name}: {role.threshold} of {len(role.keys)}{suffix}")
        _print_keys(role.keys, people)
    click.echo(f"  deployer: {', '.join(roles.deployer.keys)}")
    click.echo(f"  vault: {describe_vault(roles.vault)}")
    click.echo(f"  recovery: {', '.join(map(people.describe, root.recovery.age))}")
    click.echo(f"  gitmesh: {root.min_client} or later")
    _print_warnings(root_risks(root, people))


def print_root_change(chain: RootChain, pending: PendingRoot) -> None:
    """Print how `pending` differs from the current trust root, with warnings and voided signatures."""
    people = chain.people
    if chain.newest is None:
        print_root(pending.root, people)
        return
    before = chain.newest.root
    click.echo(f"changes in trust root {pending.root.version}, valid until {day_of(pending.root.expires)}:")
    changes = root_differences(before, pending.root, people)
    for name, (old_value, new_value) in changes.items():
        click.echo(f"  {name}\n    was      {old_value}\n    will be  {new_value}")
    if not changes:
        click.echo("  no changes to keys or settings")
    _print_warnings(signing_warnings(chain, pending))
    if void := voided_signers(chain, pending):
        click.echo("the pending trust root changed, so these keys must sign again:")
        _print_keys(void, people)


def _changes_json(chain: RootChain, pending: PendingRoot) -> dict[str, dict[str, str]]:
    """Return the old and new values, so that a calling program can show the change that it signed."""
    if chain.newest is None:
        return {}
    changes = root_differences(chain.newest.root, pending.root, chain.people)
    return {
        name: {"was": old_value, "will-be": new_value} for name, (old_value, new_value) in changes.items()
    }


def _print_warnings(sentences: Sequence[str]) -> None:
    for each in sentences:
        click.echo(f"  warning: {each}")


def print_missing_signatures(pending: PendingRoot, people: People) -> None:
    for lack in pending.lacks:
        click.echo(f"  needs {lack.count} more signature(s) from these keys of trust root {lack.version}:")
        _print_keys(lack.keys, people)


def _print_keys(keys: Sequence[str], people: People) -> None:
    for key in keys:
        click.echo(f"    {people.describe(key)}")


def root_chain_json(chain: RootChain, warnings: Sequence[str]) -> dict[str, object]:
    """Return the JSON for `trust show`. `warnings` explain why nodes may be using another trust root."""
    newest, pending = chain.newest, chain.pending
    following = (
        None
        if pending is None
        else {"version": pending.root.version, "lacks": _missing_signatures_json(pending)}
    )
    return {
        "v": 1,
        "first_sha256": chain.chain[0].digest if chain.chain else None,
        "root": None if newest is None else payload_of(newest.root),
        "next": following,
        "people": {name: list(keys) for name, keys in chain.people.keys.items()},
        "beware": [] if newest is None else [*warnings, *root_risks(newest.root, chain.people)],
    }


def _missing_signatures_json(pending: PendingRoot) -> list[dict[str, object]]:
    return [
        {"root": each.version, "signatures": each.count, "keys": list(each.keys)} for each in pending.lacks
    ]
