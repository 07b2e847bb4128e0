"""`gitmesh vault`: the vault's keys on this machine, where secrets stand, and what brings it back (C9)."""

from __future__ import annotations

import json
import shlex
from collections.abc import Collection, Mapping
from pathlib import Path

import click

from gitmesh import fsops
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.nodes.this_machine import file_error
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.clone import access_from, fetch_files
from gitmesh.cli.node_options import root_option
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.deploy.remote_state import newest_root
from gitmesh.host.node.home import CACHE, HOME, DamagedStateError
from gitmesh.host.node.installation import Installation, NotEnrolledError, read_installation
from gitmesh.host.node.state import StateStore
from gitmesh.repo.git.objects import read_files
from gitmesh.repo.git.transport import fetch, init_bare, without_credentials
from gitmesh.report.safe import safe
from gitmesh.report.wording import in_utc
from gitmesh.trust.counters import Counters
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import FRESH_REF, Root, VaultRole
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import AgeKey, read_key
from gitmesh.trust.root import TrustedRoot, open_root, pinned_root
from gitmesh.trust.verify import walk_roots
from gitmesh.vault.approved_secrets import all_roots, roots_of, store_location, vault_signers
from gitmesh.vault.backup import RECOVERED, number_of, open_backup
from gitmesh.vault.backup import recover as bring_back
from gitmesh.vault.keys import PublicHalves, make_keys
from gitmesh.vault.mailbox import BACKUP
from gitmesh.vault.run import KEYS
from gitmesh.vault.sops import SopsEncryptError, SopsReadError
from gitmesh.vault.state import VaultState
from gitmesh.vault.status import SecretStatus, secret_statuses
from gitmesh.vault.store import ORPHANED, RECOVER, Store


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
        vault_keys = make_keys(root)
    except OSError as wrong:
        raise file_error(wrong, root, "sudo gitmesh vault keys") from None
    if form == "json":
        click.echo(json.dumps({"v": 1, "made": vault_keys.new, **_by_name(vault_keys)}))
        return
    click.echo("generated keys:" if vault_keys.new else "existing keys:")
    _show_keys(vault_keys)


def _by_name(of: PublicHalves | VaultRole) -> dict[str, str]:
    return {"sign": of.sign, "seal": of.seal, "age": of.age}


def _show_keys(of: PublicHalves) -> None:
    for name, text in _by_name(of).items():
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
    try:
        recovery = read_key(key_file, AgeKey).public_text
        roots, trusted, url = _roots(repo, root, mailbox)
        # Also one that a later root took out: a vault that was lost before it ran under that root saved
        # nothing that another opens.
        if not any(recovery in each.root.recovery.age for each in all_roots(roots, trusted)):
            raise CommandError(
                f"the key in {key_file} ({recovery}) is not a recovery key of trust root "
                f"{trusted.root.version}",
                "gitmesh trust show",
            )
        files = _saved(root, url)
        mesh, signers = trusted.root.mesh, vault_signers(roots, trusted)
        _keep_newer(root, files, mesh, signers)
        _say_whose(root, trusted.root)
        vault_keys = make_keys(root)
        recipients = (vault_keys.age, *trusted.root.recovery.age)
        done = bring_back(files, mesh, signers, key_file, root / KEYS / "age", recipients, root)
    except FileNotFoundError as wrong:
        raise UsageError(f"{wrong.filename} does not exist") from None
    except VerificationError as wrong:
        raise CommandError(f"the backup failed verification: {wrong.message}") from None
    except (SopsReadError, SopsEncryptError) as wrong:
        raise _not_opened(str(wrong), recovery, trusted.root) from None
    except OSError as wrong:
        raise file_error(wrong, root, "sudo gitmesh vault recover …") from None
    named = _by_name(trusted.root.roles.vault) == _by_name(vault_keys)
    if form == "json":
        document = {"v": 1, "backup": done.seq, "saved": done.issued, "secrets": dict(done.secrets)}
        click.echo(json.dumps({**document, "keys": _by_name(vault_keys), "in-root": named}))
        return
    when = in_utc(done.issued)
    click.echo(f"restored backup {done.seq}, created {when}: {sum(done.secrets.values())} secrets")
    whose = {ORPHANED: "orphaned data"}
    shown = (f"{whose.get(node, node)} ({count})" for node, count in sorted(done.secrets.items()))
    click.echo(f"  {', '.join(shown)}")
    if named:
        click.echo("next: gitmesh pull")
        return
    click.echo("next: add these vault keys to the trust root, deploy the change, and pull on this node:")
    _show_keys(vault_keys)
    click.echo("  gitmesh explain seat-break-glass")
    click.echo(
        "every secret of the mesh is now stored here; if this machine will not be the "
        f"vault, run: {_removes(root)}"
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
        try:
            found, state = _standings(root)
        except SopsReadError as wrong:
            raise CommandError(str(wrong), f"sudo {RECOVER}") from None
        except OSError as wrong:
            raise file_error(wrong, root, "sudo gitmesh vault status") from None
    if form == "json":
        backup = {"seq": state.backup.seq, "saved": state.backup.issued}
        document = {"v": 1, "backup": backup, "secrets": [_as_json(each) for each in found]}
        click.echo(json.dumps({**document, "orphans": sorted(state.orphans)}))
        return
    when = in_utc(state.backup.issued)
    waiting = sum(bool(each.waits) for each in found)
    saved = f"saved as backup {state.backup.seq}, {when}" if state.backup.seq else "never saved"
    click.echo(f"{len(found)} secrets, {waiting} of them waiting; {saved}")
    for each in found:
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


def _as_json(each: SecretStatus) -> dict[str, object]:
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


def _standings(root: Path) -> tuple[tuple[SecretStatus, ...], VaultState]:
    if not root.is_dir():
        raise CommandError(f"{root} is not a folder", "pass the node's root directory as --root")
    place, files = _place(root)
    if place is None:
        raise CommandError(
            "no vault runs on this node: its approved declaration has no vault store", "gitmesh pull"
        )
    try:
        mine = read_slice(files.get("slice.json", b""))
    except VerificationError as wrong:
        raise CommandError(wrong.message, "gitmesh pull") from None
    store = Store(place, root / KEYS / "age", ())
    kept = store.read_state()
    if damaged := store.damaged():
        raise SopsReadError("; ".join(damaged.values()))
    if not kept and store.nodes():
        raise SopsReadError("the vault's state is missing or empty")
    state = VaultState.from_json(kept) if kept else VaultState()
    return secret_statuses(mine.secrets, state), state


def _place(root: Path) -> tuple[Path | None, Mapping[str, bytes]]:
    """Where this node's vault has its store, None where none runs here, and what is approved for the node."""
    if not root.is_dir():
        return None, {}
    with fsops.RootDir(root) as folder:
        files = StateStore(folder).accepted() or {}
    return store_location(root, files), files


def _keep_newer(root: Path, files: Mapping[str, bytes], mesh: str, signers: Collection[bytes]) -> None:
    """Refuse to bring back an older store than the one that this node's vault has. Raises CommandError,
    `VerificationError`, `SopsReadError` and OSError."""
    backup = open_backup(files, mesh, signers)
    try:
        place, _ = _place(root)
    except DamagedStateError:
        return  # the pull mends that, and looks again
    if place is None:
        return
    store = Store(place, root / KEYS / "age", ())
    mine = number_of(store)
    # Of a newer store the pull replaces only the files that do not open.
    if mine.seq <= backup.seq or not (root / KEYS / "age").exists() or store.damaged():
        return
    here, there = (f"{each.seq} of {in_utc(each.issued)}" for each in (mine, backup))
    raise CommandError(
        f"the store in {place} was kept because it is newer (backup {here}) than the mailbox's copy (backup "
        f"{there})\n  the next pull backs it up to the mailbox again",
        "sudo gitmesh pull",
    )


def _not_opened(why: str, recovery: str, root: Root) -> CommandError:
    message = f"the backup could not be decrypted: {why}"
    if recovery in root.recovery.age:
        return CommandError(message)
    other = f"trust root {root.version} no longer lists this recovery key\n  use a current recovery key"
    return CommandError(f"{message}; {other}", "gitmesh trust show")


def _say_whose(root: Path, trusted: Root) -> None:
    """Say it, before anything is written, where this node is not the one that the vault runs on."""
    try:
        node = read_installation(root).node
    except NotEnrolledError:
        return
    named = trusted.roles.vault.node
    if node != named:
        message = (
            f"warning: restoring every secret of the mesh to {node}, although trust root {trusted.version} "
            f"names {named} as the vault's node"
        )
        click.echo(f"{message}\n  to remove the secrets again, run: {_removes(root)}", err=True)


def _removes(root: Path) -> str:
    """The command that removes a store that was brought back."""
    return f"sudo rm -r {shlex.quote(str(root / RECOVERED))}"


# --- where a backup comes from -------------------------------------------------------------------------


def _roots(
    repo: Path | None, root: Path, mailbox: str | None
) -> tuple[Mapping[int, bytes], TrustedRoot, str]:
    """The roots by version, the newest of them, and the mailbox's URL. Raises CommandError, UsageError,
    VerificationError and RepoError."""
    try:
        installation = read_installation(root)
    except NotEnrolledError as wrong:
        if repo is None:
            command = "gitmesh vault recover --key RECOVERY.age --repo CLONE"
            raise CommandError(
                f"--repo is required to read the trust roots, because {wrong}", command
            ) from None
    else:
        mailbox = mailbox or installation.mailbox
        if repo is None:
            return *_pinned(installation), mailbox
    checkout = open_mesh(repo)
    url = mailbox or checkout.mesh.mailbox
    if not url:
        raise UsageError(
            "mesh.yaml defines no mailbox, and --mailbox was not passed",
            "gitmesh vault recover --mailbox URL …",
        )
    return roots_of(checkout.files), newest_root(checkout.files), url


def _pinned(installation: Installation) -> tuple[Mapping[int, bytes], TrustedRoot]:
    """The roots on origin, from the one that this node was given by hand."""
    cache = installation.root / CACHE
    cache.parent.mkdir(parents=True, exist_ok=True)
    init_bare(cache)
    commit = fetch(cache, installation.origin, [FRESH_REF], access=installation.access()).get(FRESH_REF)
    roots = {} if commit is None else roots_of(read_files(cache, commit))
    first = pinned_root(roots.get(1, b""), installation.root_sha256)
    trusted, _, _ = walk_roots(first, roots, Counters(root_version=1))
    before = installation.root / HOME / "trust/root.json"
    if before.exists() and (seen := open_root(before.read_bytes()).root.version) > trusted.root.version:
        raise CommandError(
            f"origin has trust root {trusted.root.version}, but this node has already "
            f"accepted trust root {seen}"
        )
    return roots, trusted


def _saved(root: Path, url: str) -> dict[str, bytes]:
    """The files of the backup in the mailbox at `url`. Raises CommandError, RepoError."""
    try:
        access = read_installation(root).access()
    except NotEnrolledError:
        access = access_from(Path(), None)
    files = fetch_files(url, BACKUP, access)
    if files is None:
        raise CommandError(f"{without_credentials(url)} has no {BACKUP}")
    return files
