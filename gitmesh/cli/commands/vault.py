"""`gitmesh vault`: generate vault keys, show the state of secrets, and recover the store (C9)."""

from __future__ import annotations

import json
from pathlib import Path

import click

from gitmesh.app.nodes.this_machine import file_error
from gitmesh.app.secrets.vault import keys_by_name, read_vault_status, recover_store, remove_recovered_command
from gitmesh.cli.node_options import root_option
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.text.safe import safe
from gitmesh.text.wording import in_utc
from gitmesh.vault.keys import VaultPublicKeys, ensure_vault_keys
from gitmesh.vault.status import SecretStatus
from gitmesh.vault.store import ORPHANED


@click.group(epilog="Example: gitmesh vault status")
def vault() -> None:
    """Inspect or recover the vault on this machine."""


@vault.command(epilog="Example: gitmesh vault keys --format json")
@root_option
@format_option
def keys(root: Path, form: str) -> None:
    """Generate vault keys and print the public keys.

    The keys are stored on this machine, and take effect once the trust root lists them. If keys already
    exist, prints their public keys instead.
    """
    try:
        vault_keys = ensure_vault_keys(root)
    except OSError as error:
        raise file_error(error, root, "sudo gitmesh vault keys") from None
    if form == "json":
        click.echo(json.dumps({"v": 1, "made": vault_keys.new, **keys_by_name(vault_keys)}))
        return
    click.echo("generated keys:" if vault_keys.new else "existing keys:")
    _print_keys(vault_keys)


def _print_keys(public_keys: VaultPublicKeys) -> None:
    for name, text in keys_by_name(public_keys).items():
        click.echo(f"  {name}: {text}")


@vault.command(epilog="Example: gitmesh vault recover --key recovery.age --repo ~/hellas")
@click.option(
    "--key",
    "key_file",
    type=click.Path(path_type=Path, dir_okay=False),
    required=True,
    help="The recovery key file.",
)
@click.option("--mailbox", help="The mailbox URL. Default: the mailbox that this node was enrolled with.")
@repo_option
@root_option
@format_option
def recover(key_file: Path, mailbox: str | None, repo: Path | None, root: Path, form: str) -> None:
    """Restore the vault's store from the mailbox backup.

    Run this on a machine whose store is missing or older than the backup. A newer store is kept.

    Decrypts each file with the recovery key and encrypts it to this machine's vault keys, which are generated
    if needed. Once the trust root lists those keys, the next pull installs the restored store and reports
    where it kept the previous one.

    The backup's signature is verified against the trust roots in --repo. Without --repo, an enrolled node
    fetches them from origin.
    """
    result = recover_store(root, key_file, repo, mailbox)
    backup, vault_keys = result.backup, result.keys
    if form == "json":
        document = {"v": 1, "backup": backup.seq, "saved": backup.issued, "secrets": dict(backup.secrets)}
        click.echo(json.dumps({**document, "keys": keys_by_name(vault_keys), "in-root": result.is_trusted}))
        return
    when = in_utc(backup.issued)
    click.echo(f"restored backup {backup.seq}, created {when}: {sum(backup.secrets.values())} secrets")
    owner_labels = {ORPHANED: "orphaned data"}
    shown = (f"{owner_labels.get(node, node)} ({count})" for node, count in sorted(backup.secrets.items()))
    click.echo(f"  {', '.join(shown)}")
    if result.is_trusted:
        click.echo("next: gitmesh pull")
        return
    click.echo("next: add these vault keys to the trust root, deploy the change, and pull on this node:")
    _print_keys(vault_keys)
    click.echo("  gitmesh explain seat-break-glass")
    click.echo(
        "every secret of the mesh is now stored here; if this machine will not be the "
        f"vault, run: {remove_recovered_command(root)}"
    )


@vault.command(epilog="Example: gitmesh vault status --format json")
@root_option
@format_option
def status(root: Path, form: str) -> None:
    """Show the state of each secret and the last backup.

    Lists each secret's kind, version, recipients and rotation phase, what it is waiting for, and to whom it
    is revealed. The information comes from the vault's last run on this node. Secret values are never shown.
    """
    with report_errors_as(form):
        secrets, state = read_vault_status(root)
    if form == "json":
        backup = {"seq": state.backup.seq, "saved": state.backup.issued}
        document = {"v": 1, "backup": backup, "secrets": [_secret_json(each) for each in secrets]}
        click.echo(json.dumps({**document, "orphans": sorted(state.orphans)}))
        return
    when = in_utc(state.backup.issued)
    waiting = sum(bool(each.waits) for each in secrets)
    saved = f"saved as backup {state.backup.seq}, {when}" if state.backup.seq else "never saved"
    click.echo(f"{len(secrets)} secrets, {waiting} of them waiting; {saved}")
    for each in secrets:
        readers = ", ".join(f"{node} ({role})" for node, role in sorted(each.readers.items())) or "nobody"
        version = f"version {each.version}, {each.phase}" if each.version else "no value yet"
        click.echo(safe(f"{each.secret}  {each.kind}, {version}; for {readers}"))
        if each.waits:
            since = f", since {in_utc(each.since)}" if each.since else ""
            click.echo(safe(f"  waiting for: {each.waits}{since}"))
        if each.window:
            click.echo(
                "  single login, changed in place: during a rotation, its consumer "
                f"cannot sign in {each.window}"
            )
        if each.revealed:
            done = f"after reading it: gitmesh reveal {each.secret} --done"
            click.echo(safe(f"  revealed to {each.reveal}; {done}"))
        elif each.reveal is not None:
            click.echo(safe(f"  to be revealed to {each.reveal}"))
    if state.orphans:
        click.echo(safe(f"kept for orphaned data: {', '.join(sorted(state.orphans))}"))


def _secret_json(each: SecretStatus) -> dict[str, object]:
    return {
        "secret": each.secret,
        "kind": each.kind,
        "version": each.version,
        "phase": each.phase,
        "readers": dict(each.readers),
        "waits": each.waits,
        "since": each.since,
        "window": each.window,
        "reveal": None if each.reveal is None else {"to": each.reveal, "done": each.revealed},
    }
