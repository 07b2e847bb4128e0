"""`gitmesh enrol`: enrol this machine as a node."""

from __future__ import annotations

import re
import sys
import time
from contextlib import suppress
from pathlib import Path

import click
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.keys.first_keys import check_unclaimed, install, node_path, publish_keys, root_digest
from gitmesh.app.keys.node_token import is_name
from gitmesh.app.nodes.this_machine import needs_root_error, pull_once, repin_root_hint
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.clone import scratch_repo
from gitmesh.cli.node_options import root_option
from gitmesh.cli.output.pull_output import as_text
from gitmesh.core.model.mesh import Keys
from gitmesh.fsops import RootDir
from gitmesh.host.node.enrolment import (
    GIT_KEY,
    SERVICE,
    TIMER,
    UNITS,
    enable_units,
    install_units,
    is_ssh,
    make_git_key,
    write_ssh_config,
)
from gitmesh.host.node.home import CACHE, ETC, HOME, DamagedStateError
from gitmesh.host.node.installation import Installation, NotEnrolledError, read_installation
from gitmesh.host.node.outbox import send
from gitmesh.host.node.own_keys import OwnKeyPairs, make_next_keys
from gitmesh.host.node.programs import ContainerError, has_systemd
from gitmesh.host.node.state import StateStore
from gitmesh.host.node.wireguard import KEY_FILE, make_key, missing_package
from gitmesh.host.pull.rename import current_node_name, rename_here
from gitmesh.host.pull.trust_state import trusted_root
from gitmesh.repo.git.objects import MalformedCommitError, read_files
from gitmesh.repo.git.transport import RepoError, ResourceLimits, fetch, init_bare, without_credentials
from gitmesh.report.safe import safe
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import FRESH_REF
from gitmesh.trust.enrolment import FILE, Token, fingerprint, make_enrolment, one_line
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import InvalidKeyError
from gitmesh.trust.root import open_root
from gitmesh.trust.secret import Secret

_STDIN = 4096


@click.command(
    epilog="Example: gitmesh enrol athens --origin ssh://git@git.example.org/hellas.git "
    "--root-sha256 $SHA256 --mesh $MESH --token -"
)
@click.argument("node", required=False)
@root_option
@click.option("--origin", help="URL of the mesh repository that the node pulls from.")
@click.option("--mailbox", help="URL of the repository that the node reports to. Default: the origin.")
@click.option(
    "--root-sha256", metavar="HEX", help="Digest of the first trust root, from `gitmesh genesis --show`."
)
@click.option("--mesh", metavar="HEX", help="Mesh ID, as printed by `gitmesh node add`.")
@click.option("--token", metavar="-", help="Pass `-` to read the one-time token from standard input.")
@click.option(
    "--token-file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Read the one-time token from a file that only its owner can read.",
)
@click.option(
    "--epoch", type=click.IntRange(min=1), default=1, help="Key epoch, as printed by `gitmesh node replace`."
)
@click.option(
    "--wireguard",
    is_flag=True,
    help="Also generate a WireGuard key. `gitmesh node add` prints this option if it is needed.",
)
@click.option("--renew", is_flag=True, help="Generate replacement keys for an enrolled node.")
@click.option(
    "--renamed", is_flag=True, help="Switch this node to its new name NODE, after the rename is deployed."
)
@click.option("--timer", is_flag=True, help="Only reinstall and start the pull timer.")
@click.option(
    "--pull/--no-pull", default=True, help="Pull once after enrolling (default), or skip that pull."
)
@click.option(
    "--account/--no-account",
    default=True,
    help="Access git over SSH with the node's own key (default), or with the root user's SSH configuration.",
)
@click.option(
    "--print",
    "printed",
    is_flag=True,
    help="Print only the enrolment document on standard output instead of sending it. For use over SSH.",
)
@click.option(
    "--repo",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    help="Without a token: write the public keys into this local clone instead of only printing them.",
)
def enrol(
    node: str | None,
    root: Path,
    origin: str | None,
    mailbox: str | None,
    root_sha256: str | None,
    mesh: str | None,
    token: str | None,
    token_file: Path | None,
    epoch: int,
    wireguard: bool,
    renew: bool,
    renamed: bool,
    timer: bool,
    pull: bool,
    account: bool,
    printed: bool,
    repo: Path | None,
) -> None:
    """Enrol this machine as a node of the mesh.

    Generates the keys of NODE. The private keys never leave this machine, and running the command again keeps
    them.

    With the one-time token from `gitmesh node add`, the public keys are signed and sent to the mailbox, and
    the machine starts pulling every minute. Accept the keys with `gitmesh node accept`. Without a token, the
    public keys are printed or written into a local clone.

    --renew generates replacement keys and signs them with the current keys, for `gitmesh node accept`. The
    old keys are deleted once the new keys are approved and all secrets are sealed to them.

    --timer rewrites the pull service and timer to use the gitmesh installation that runs this command.
    """
    if timer:
        _renew_timer(root)
        return
    if renew:
        _renew(root, node)
        return
    if node is None:
        raise UsageError("the NODE argument is required", "gitmesh node add NODE")
    if renamed:
        _rename(root, node)
        return
    if origin is None or root_sha256 is None:
        raise UsageError("enrolment requires --origin and --root-sha256", "gitmesh genesis --show")
    root_sha256 = root_sha256.strip().lower()
    if not re.fullmatch(r"[0-9a-f]{64}", root_sha256, re.ASCII):
        raise UsageError("--root-sha256 must be 64 hex digits", "gitmesh genesis --show")
    _check_name(node)
    request = Installation(root, node, origin, mailbox or origin, root_sha256)
    if token is None and token_file is None:
        _without_token(request, repo)
        return
    if mesh is None or not re.fullmatch(r"[0-9a-f]{32}", mesh, re.ASCII):
        raise UsageError(
            "enrolling with a token requires --mesh with the mesh ID (32 hex digits)",
            f"gitmesh node add {node}",
        )
    given = _token(token, token_file)
    if given.node != node:
        raise UsageError(f"this token is for node `{given.node}`, not `{node}`")
    try:
        if not printed:
            _check_root(request)
        if wireguard:
            _check_wireguard(root)
        keys = _make_keys(request, epoch, account)
        if wireguard:
            keys = replace(keys, wireguard=_wireguard_key(root))
        if printed:
            click.echo(one_line(_signed(request, mesh, given, keys)))
            _begin_pulls(root, err=True)
            return
        _with_token(request, mesh, given, keys)
        if pull:
            _first_pull(root)
        _begin_pulls(root)
    except PermissionError as wrong:
        raise needs_root_error(wrong, f"gitmesh enrol {node} …") from None


def _check_name(node: str) -> None:
    if not is_name(node):
        raise UsageError(
            "NODE is not a valid node name\nuse a-z, 0-9 and inner hyphens, at most 63 characters"
        )


def _without_token(request: Installation, repo: Path | None) -> None:
    path = None
    if repo is not None:
        checkout = open_mesh(repo)
        path = node_path(checkout, request.node)
        _same_root(request, root_digest(checkout.folder))
        check_unclaimed(checkout, request.node, request.root)
    try:
        keys = install(request.node, request.root, request.origin, request.mailbox, request.root_sha256)
    except PermissionError as wrong:
        raise needs_root_error(wrong, f"gitmesh enrol {request.node} …") from None
    line = f"keys: {{sign: '{keys.sign}', seal: '{keys.seal}', epoch: {keys.epoch}}}"
    if path is None:
        click.echo(f"put this line into nodes/{request.node}.yaml, and commit it:\n{line}")
        return
    publish_keys(path, keys)
    click.echo(f"{path}: {line}\nnext: commit and deploy this change")


def _same_root(request: Installation, first: str) -> None:
    """Raise `UsageError` if the requested digest differs from that of the mesh's `first` trust root."""
    if first != request.root_sha256:
        raise UsageError(
            "--root-sha256 does not match the mesh's first trust root; nothing was created\n"
            "get the digest from a clone that you trust, then enrol again",
            "gitmesh genesis --show",
        )


def _token(text: str | None, file: Path | None) -> Token:
    """Read the token from standard input (`text` is "-") or from `file`. Errors never quote the token."""
    if (text is None) is (file is None):
        raise UsageError("pass either --token - or --token-file, not both")
    try:
        if file is not None:
            given = Secret(fsops.read_private(file))
        elif text != "-":
            raise UsageError(
                "a token on the command line is visible to every user of this machine\n"
                "request a new token and pass it on standard input",
                "gitmesh enrol NODE … --token -",
            )
        elif sys.stdin.isatty():
            given = Secret(click.prompt("token", hide_input=True))
        else:
            given = Secret(sys.stdin.buffer.read(_STDIN))
        return Token.parse(given)
    except InvalidKeyError as wrong:
        raise UsageError(wrong.message, "gitmesh node add NODE") from None
    except fsops.ExposedFileError:
        raise CommandError(
            f"the token file {file} is accessible to other users", f"chmod 600 {file}"
        ) from None


def _check_root(request: Installation) -> None:
    """Compare the requested trust root with origin's, before anything is created.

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
    _same_root(request, first)


def _make_keys(request: Installation, epoch: int, account: bool) -> Keys:
    """Generate any missing node keys, with an SSH key for git if `account` is set. Return the public keys."""
    keys = install(request.node, request.root, request.origin, request.mailbox, request.root_sha256)
    keys = replace(keys, epoch=epoch)
    if account and (is_ssh(request.origin) or is_ssh(request.mailbox)):
        keys = replace(keys, git=make_git_key(request.root))
        write_ssh_config(request.root)
    return keys


def _check_wireguard(root: Path) -> None:
    """Raise `CommandError` if a package that WireGuard needs is missing."""
    if has_systemd(root) and (package := missing_package()):
        raise CommandError(f"{package} is not installed on this machine", f"apt-get install {package}")


def _wireguard_key(root: Path) -> str:
    """Return the node's public WireGuard key, generating the key if needed. Raises `CommandError`."""
    try:
        with RootDir(root) as files:
            return make_key(files)
    except ContainerError as wrong:
        raise CommandError(str(wrong)) from None


def _signed(request: Installation, mesh: str, token: Token, keys: Keys) -> bytes:
    """The enrolment. Raises `InvalidKeyError`."""
    sign = read_installation(request.root).sign()
    return make_enrolment(mesh, request.node, keys, sign, token.key, int(time.time()))


def _with_token(request: Installation, mesh: str, token: Token, keys: Keys) -> None:
    """Show the fingerprint, and send the signed keys or print what is to be handed over."""
    click.echo(
        f"the keys of {request.node} are in {request.root / ETC / 'keys'} and never leave this machine"
    )
    click.echo("check that `gitmesh node accept` shows the same fingerprint:")
    click.echo(f"  {fingerprint(mesh, request.node, keys)}")
    hand_in(request.root, _signed(request, mesh, token, keys))


def _rename(root: Path, node: str) -> None:
    """Rename this node to `node`, keeping its keys, and return its previous name. Raises `CommandError`."""
    _check_name(node)
    try:
        _check_called(root, node)
        before = rename_here(root, node)
    except NotEnrolledError as wrong:
        raise CommandError(str(wrong), "gitmesh node add NODE") from None
    except DamagedStateError as wrong:
        raise CommandError(str(wrong)) from None
    except PermissionError as wrong:
        raise needs_root_error(wrong, f"gitmesh enrol {node} --renamed") from None
    click.echo(f"this node was renamed from `{before}` to `{node}`, effective from its next pull")


def _check_called(root: Path, node: str) -> None:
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


def _renew(root: Path, node: str | None) -> None:
    """Generate replacement keys and return an enrolment signed with the current keys. Raises `CommandError`."""
    try:
        installation = read_installation(root)
        if node not in (None, installation.node):
            raise UsageError(f"this machine is enrolled as `{installation.node}`")
        with RootDir(root) as files:
            accepted = StateStore(files).accepted()
            if accepted is None:
                raise CommandError("this node has not accepted a deploy yet", "gitmesh pull")
            mesh = trusted_root(files).root.mesh
        mine, own = read_slice(accepted["slice.json"]), OwnKeyPairs.read(root)
        if (mine.sign, mine.seal) != (own.signs[0].public_text, own.seals[0].public_text):
            raise CommandError("this node's approved keys differ from the keys in use", "gitmesh pull")
        next_keys = make_next_keys(root)
        git = make_git_key(root) if (root / GIT_KEY).exists() else None
        wireguard = _wireguard_key(root) if (root / KEY_FILE).exists() else None
        keys = Keys(next_keys.sign.public_text, next_keys.seal.public_text, mine.epoch + 1, git, wireguard)
    except NotEnrolledError as wrong:
        raise CommandError(str(wrong), "gitmesh node add NODE") from None
    except PermissionError as wrong:
        raise needs_root_error(wrong, "gitmesh enrol --renew") from None
    click.echo(f"fingerprint of the new keys of {installation.node}, epoch {keys.epoch}:")
    click.echo(f"  {fingerprint(mesh, installation.node, keys)}")
    hand_in(
        root, make_enrolment(mesh, installation.node, keys, next_keys.sign, own.signs[0], int(time.time()))
    )


def hand_in(root: Path, blob: bytes) -> None:
    """Send an enrolment to the mailbox, or print it where that can't be reached yet: over ssh a node has no
    account before it is accepted."""
    installation = read_installation(root)
    cache = root / CACHE
    ref = f"refs/gitmesh/enrol/{installation.node}"
    fsops.make_directory(root / "var", 0o755)
    fsops.make_directory(root / "var/lib", 0o755)
    fsops.make_directory(root / HOME, 0o755)
    try:
        init_bare(cache)
        files = {ref: {FILE: blob}}
        send(cache, installation.mailbox, files, installation.node, int(time.time()), installation.access())
    except RepoError as wrong:
        click.echo(f"the mailbox cannot be reached yet: {wrong.message}")
        click.echo(f"next, in a clone: gitmesh node accept {installation.node} --document -, with this line:")
        click.echo(one_line(blob))
        return
    click.echo(f"sent to {without_credentials(installation.mailbox)}, {ref}")
    click.echo(f"next, in a clone: gitmesh node accept {installation.node}")


def _first_pull(root: Path) -> None:
    """Pull once and print the result. A missing approval is normal for a new node.

    Raises `CommandError` if origin has a different trust root, because waiting cannot fix that.
    """
    try:
        result = pull_once(root)
    except (VerificationError, RepoError) as wrong:
        if command := repin_root_hint(root, wrong):
            raise CommandError(str(wrong), command) from None
        click.echo(safe(f"waiting for approval: {wrong}"))
    else:
        click.echo(as_text(result))


def _renew_timer(root: Path) -> None:
    """Reinstall an enrolled node's pull timer and return whether it was started. Raises `CommandError`."""
    try:
        read_installation(root)
        _begin_pulls(root)
    except NotEnrolledError as wrong:
        raise CommandError(str(wrong), "gitmesh enrol NODE --origin URL --root-sha256 HEX") from None
    except PermissionError as wrong:
        raise needs_root_error(wrong, "gitmesh enrol --timer") from None


def _begin_pulls(root: Path, err: bool = False) -> None:
    install_units(root)
    if enable_units(root):
        click.echo(f"this node now pulls every minute; check with: systemctl status {TIMER}", err=err)
    else:
        click.echo(
            f"wrote {SERVICE} and {TIMER} to {root / UNITS}\n"
            f"next, on the node: systemctl enable --now {TIMER}",
            err=err,
        )
