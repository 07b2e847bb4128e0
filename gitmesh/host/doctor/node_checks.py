"""Doctor checks for the node's gitmesh files and git remotes."""

from __future__ import annotations

import os
import platform
import shlex
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from gitmesh import __version__, fsops
from gitmesh.build_info import read_commit
from gitmesh.fsops import RootDir
from gitmesh.host.doctor.examine import Check, DoctorContext, Finding, ok, problem_finding, warning_finding
from gitmesh.host.node.clock import clock_ahead_hint, clock_behind_message
from gitmesh.host.node.enrolment import GIT_KEY
from gitmesh.host.node.installation import read_installation
from gitmesh.host.node.memory import is_in_memory
from gitmesh.host.node.policy import read_policy
from gitmesh.host.node.settings import read_settings
from gitmesh.host.pull.rename import current_node_name, other_name_hint
from gitmesh.host.pull.trust_state import trusted_root
from gitmesh.host.runtimes.base import SECRETS
from gitmesh.repo.git.run import is_ssh
from gitmesh.repo.git.transport import RepoError, ResourceLimits, init_bare, remote_refs, without_credentials
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.documents import FRESH_REF
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.root import is_vault
from gitmesh.vault.approved_secrets import store_location
from gitmesh.vault.run import Vault
from gitmesh.vault.sops import SopsEncryptError
from gitmesh.vault.store import Store

_DAY = 86400
_LOW_BYTES, _CRITICAL_BYTES = 1 << 30, 100 << 20
"""The free disk space below which doctor reports a warning and an error, respectively."""


def check_enrolled(context: DoctorContext) -> Iterator[Finding]:
    """Check that the node is enrolled, and report its name and origin."""
    installation = read_installation(context.root)
    yield ok("enrolled", f"this is node {installation.node} of {without_credentials(installation.origin)}")


def check_config_files(context: DoctorContext) -> Iterator[Finding]:
    """Check that the node's policy and settings files are valid."""
    read_policy(context.root)
    read_settings(context.root)
    yield ok("settings", "the policy and settings files, if any, are valid")


def check_keys(context: DoctorContext) -> Iterator[Finding]:
    """Check that the node's keys exist, are valid and are readable only by their owner."""
    installation = read_installation(context.root)
    installation.sign()
    installation.seal()
    if is_ssh(installation.origin) or (context.root / GIT_KEY).exists():
        try:
            fsops.read_private(context.root / GIT_KEY)
        except fsops.ExposedFileError:
            path = context.root / GIT_KEY
            yield problem_finding(
                "keys", f"{path} is readable by other users, so ssh ignores it", f"chmod 600 {path}"
            )
            return
        except FileNotFoundError:
            yield warning_finding(
                "keys",
                "the sign and seal keys exist, but the git key is missing, so git uses the root user's ssh "
                "keys",
            )
            return
    yield ok("keys", "all keys exist and are readable only by their owner")


def check_clock(context: DoctorContext) -> Iterator[Finding]:
    """Check that the clock is not behind the last deploy. Only another machine can tell if it is ahead."""
    accepted = context.accepted()
    if "deploy.json" not in accepted:
        yield ok("clock", "there is no accepted deploy to compare the clock with yet")
        return
    issued = read_unverified(accepted["deploy.json"], DocumentKind.DEPLOY).payload["issued"]
    if why := clock_behind_message(context.now, int(issued)):
        yield problem_finding("clock", why, "sudo timedatectl set-ntp true")
    else:
        yield ok(
            "clock", "the clock is not behind the last accepted deploy; `gitmesh status` tells if it is ahead"
        )


def check_disk(context: DoctorContext) -> Iterator[Finding]:
    """Check free space on the disks that hold the node's state and service data."""
    declaration = context.declaration()
    folders = ["var/lib/gitmesh", *([] if declaration is None else [declaration.root.lstrip("/")])]
    seen = set()
    for folder in folders:
        path = context.root / folder
        while not path.exists():
            path = path.parent
        found = os.statvfs(path)
        if found.f_fsid in seen:
            continue
        seen.add(found.f_fsid)
        yield _disk_space_finding(str(path), found.f_bavail * found.f_frsize, found.f_favail, found.f_files)


def _disk_space_finding(path: str, free_bytes: int, free_inodes: int, total_inodes: int) -> Finding:
    quoted = shlex.quote(path)
    show = f"du -xh --max-depth=2 {quoted} | sort -h | tail"
    if free_bytes < _CRITICAL_BYTES:
        return problem_finding("disk", f"{path} has {free_bytes >> 20} MB left", show)
    if total_inodes and free_inodes < total_inodes // 100:
        return problem_finding(
            "disk",
            f"{path} can hold {free_inodes} more files",
            f"du -x --inodes -d2 {quoted} | sort -n | tail",
        )
    if free_bytes < _LOW_BYTES:
        return warning_finding("disk", f"{path} has {free_bytes >> 20} MB left", show)
    return ok("disk", f"{path} has {free_bytes >> 30} GB left")


def check_secrets(context: DoctorContext) -> Iterator[Finding]:
    """Check that the secrets directory is on a memory file system."""
    path = context.root / SECRETS
    if is_in_memory(path):
        yield ok("secrets", f"{path} is kept in memory")
    else:
        yield warning_finding(
            "secrets",
            # Mounting it now would hide the running system's files.
            f"{path} is on a disk, so secrets persist there; have /run mounted as a tmpfs at boot",
            "findmnt --target /run",
        )


def check_remotes(context: DoctorContext) -> Iterator[Finding]:
    """Check that origin and the mailbox are reachable with the credentials that a pull uses."""
    if shutil.which("git") is None:
        yield problem_finding("git", "git is not installed", "apt-get install git")
        return
    installation = read_installation(context.root)
    for name, url in {"origin": installation.origin, "mailbox": installation.mailbox}.items():
        if name == "mailbox" and url == installation.origin:
            continue
        shown = without_credentials(url)
        try:
            refs = remote_refs(url, [FRESH_REF], ResourceLimits(seconds=20), installation.access())
        except RepoError as why:
            yield problem_finding(name, why.message, why.command or "")
            continue
        if name == "origin" and not refs:
            yield warning_finding(
                name,
                f"{shown} is reachable, but nothing has been deployed yet by the controller",
                "gitmesh deploy",
            )
        else:
            yield ok(name, f"{shown} is reachable")


def check_name(context: DoctorContext) -> Iterator[Finding]:
    """Check that the mesh still lists this machine's keys under its enrolled name."""
    installation = read_installation(context.root)
    if not context.accepted():
        return  # approval may be pending; `check_accepted` reports this
    with tempfile.TemporaryDirectory(prefix="gitmesh-doctor-") as folder:
        cache = Path(folder) / "git"
        init_bare(cache)
        name = current_node_name(cache, installation)
    if name is None:
        yield problem_finding("name", "no node of the mesh has this machine's keys", "gitmesh pull")
    elif name != installation.node:
        yield problem_finding("name", *other_name_hint(context.accepted(), name))
    else:
        yield ok("name", f"the mesh also calls this node {name}")


def check_accepted(context: DoctorContext) -> Iterator[Finding]:
    """Check that the node has accepted a deploy that has not expired."""
    accepted = context.accepted()
    if not accepted:
        yield warning_finding("declaration", "this node has not accepted a deploy yet", "gitmesh pull")
        return
    read_declaration(accepted["declaration.json"], accepted)
    deploy = read_unverified(accepted["deploy.json"], DocumentKind.DEPLOY).payload
    left = int(deploy["expires"]) - context.now
    if left <= 0:
        yield problem_finding(
            "declaration",
            f"deploy {deploy['seq']} has expired, but its services keep running; "
            f"{clock_ahead_hint(context.now)}",
            "gitmesh pull",
        )
    else:
        yield ok("declaration", f"deploy {deploy['seq']}, valid for {left // _DAY} more days")


def describe_build(context: DoctorContext) -> Iterator[Finding]:
    """Report the source commit, because many builds share one version number."""
    yield ok("build", f"gitmesh {__version__}, commit {read_commit()}, Python {platform.python_version()}")


def check_release(context: DoctorContext) -> Iterator[Finding]:
    """Check that the running gitmesh version is the declared version."""
    declaration = context.declaration()
    wanted = None if declaration is None else declaration.gitmesh
    if wanted in (None, __version__):
        yield ok("release", f"gitmesh {__version__}{'' if wanted is None else ', as declared'}")
    else:
        message = f"gitmesh {wanted} is declared, but {__version__} is running"
        yield warning_finding("release", message, "gitmesh upgrade  # in the mesh repository")


def check_vault(context: DoctorContext) -> Iterator[Finding]:
    """Check the vault's keys and that its store can be decrypted, if this is the vault node."""
    try:
        with RootDir(context.root) as files:
            root = trusted_root(files).root
    except FileNotFoundError:
        return  # no pull yet; `check_accepted` reports this
    if not is_vault(root, read_installation(context.root).node):
        return
    vault = Vault.load(context.root, root)
    place = store_location(context.root, context.accepted())
    if place is None:
        yield warning_finding(
            "vault", "the approval declares no vault store on this node", "gitmesh vault status"
        )
        return
    store = Store(place, vault.age_file, (root.roles.vault.age, *root.recovery.age))
    try:
        damaged = list(store.damaged().values())
    except SopsEncryptError as why:
        damaged = [str(why)]
    for each in damaged:
        yield problem_finding("vault", each, "gitmesh vault recover --help")
    if not damaged:
        yield ok(
            "vault", f"the store in {place} can be decrypted and has secrets for {len(store.nodes())} nodes"
        )


CHECKS: Mapping[str, Check] = {
    "enrolled": check_enrolled,
    "settings": check_config_files,
    "keys": check_keys,
    "clock": check_clock,
    "disk": check_disk,
    "secrets": check_secrets,
    "origin": check_remotes,
    "name": check_name,
    "declaration": check_accepted,
    "release": check_release,
    "build": describe_build,
    "vault": check_vault,
}
