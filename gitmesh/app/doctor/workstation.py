"""Check an operator's workstation: its programs, its keys and the current clone."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path

from gitmesh import fsops
from gitmesh.app.checks.check import check_checkout
from gitmesh.app.errors import CommandError, install_command
from gitmesh.app.nodes.install import VENV
from gitmesh.app.remote.access import in_a_clone, ssh_settings
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.clone_layout import LAYOUT_GUIDE, subfolder_problem
from gitmesh.app.workspace.local_git import clone_origin_url
from gitmesh.app.workspace.origin import operator_access
from gitmesh.assess.hint import git_node, new_address_command
from gitmesh.host.doctor.examine import (
    Check,
    DoctorContext,
    Finding,
    ok,
    problem_finding,
    run_query,
    warning_finding,
)
from gitmesh.host.doctor.node_checks import describe_build
from gitmesh.host.node.programs import has_systemd
from gitmesh.repo.git.origin_branches import LOCAL_MAIN, describe_missing_main
from gitmesh.repo.git.transport import RepoError, ResourceLimits, remote_refs, without_credentials

_OLDEST_GIT = (2, 32)
"""Older versions cannot be told to ignore the user's configuration."""
_NODE_FOLDERS = ("/etc/gitmesh", "/var/lib/gitmesh")
_IDENTITY_FILE = re.compile(r"^identityfile (.+)$", re.MULTILINE)


def is_workstation() -> bool:
    """Return whether this machine is neither a node nor a server that is being prepared as one."""
    if sys.platform != "linux":
        return True
    if sys.prefix.startswith(VENV) or any(map(os.path.exists, _NODE_FOLDERS)):
        return False
    if os.geteuid() != 0 or not has_systemd(Path("/")):
        return True
    # A server is enrolled by hand with sudo, often from a clone. No workstation check needs sudo.
    return in_a_clone() and "SUDO_USER" not in os.environ


def workstation_checks(find_engine: Callable[[], str]) -> Mapping[str, Check]:
    """Return the checks by subject. `find_engine` names a working build engine, or raises `CommandError`."""
    return {
        "machine": _describe_machine,
        "build": describe_build,
        "git": _check_git,
        "ssh": _check_ssh,
        "clone": _check_clone,
        "engine": partial(_check_engine, find_engine),
        "skopeo": _describe_image_lookups,
    }


def _install_command(debian: str, macos: str) -> str:
    return macos if sys.platform == "darwin" else f"sudo apt-get install {debian}"


def _describe_machine(_: DoctorContext) -> Iterator[Finding]:
    yield ok("machine", "this is a workstation; to check a node, run `sudo gitmesh doctor` there")


def _check_git(_: DoctorContext) -> Iterator[Finding]:
    # Without the developer tools, macOS has a `git` that only offers to install them.
    version = re.match(r"git version (\d+)\.(\d+)\S*", run_query("git", "--version").out)
    if version is None:
        yield problem_finding(
            "git", "git is not installed", _install_command("git", "xcode-select --install")
        )
    elif (int(version[1]), int(version[2])) < _OLDEST_GIT:
        oldest = ".".join(map(str, _OLDEST_GIT))
        message = f"{version[0]} is older than {oldest}, so your git settings may disturb gitmesh"
        yield warning_finding("git", message, _install_command("git", "brew install git"))
    else:
        yield ok("git", version[0])


def _check_ssh(_: DoctorContext) -> Iterator[Finding]:
    if shutil.which("ssh") is None:
        fix = _install_command("openssh-client", "brew install openssh")
        yield problem_finding("ssh", "ssh is not installed", fix)
        return
    settings = run_query("ssh", "-G", "localhost")
    if settings.code != 0:
        cause = settings.error.partition("\n")[0]
        yield problem_finding("ssh", f"ssh rejects its configuration: {cause}", "ssh -G localhost")
        return
    yield ok("ssh", run_query("ssh", "-V").error.partition(",")[0])
    named = (Path(each).expanduser() for each in _IDENTITY_FILE.findall(settings.out))
    yield _ssh_key_finding([each for each in named if each.is_file() and each.suffix != ".pub"])


def _ssh_key_finding(files: list[Path]) -> Finding:
    for file in files:
        if file.stat().st_mode & 0o077:
            message = f"{file} is readable by other users, so ssh ignores it"
            return warning_finding("ssh key", message, shlex.join(["chmod", "600", str(file)]))
    if files:
        return ok("ssh key", ", ".join(map(str, files)))
    if run_query("ssh-add", "-l").code == 0 or "identityagent" in ssh_settings("localhost"):
        return ok("ssh key", "ssh uses an agent")
    message = "ssh has no default key; servers need one, unless ~/.ssh/config names a key for each"
    return warning_finding("ssh key", message, "ssh-keygen -t ed25519")


def _check_clone(_: DoctorContext) -> Iterator[Finding]:
    if not in_a_clone():
        yield ok("clone", "this is not a mesh repository; run doctor in one to check it too")
        return
    if shutil.which("git") is None:
        return  # `_check_git` reports this
    try:
        checkout = open_mesh(None, quiet=True)
        refusals = check_checkout(checkout).refusals
    except CommandError as error:
        yield problem_finding("clone", error.message, error.command or "gitmesh check")
        return
    if refusals:
        yield problem_finding("clone", "the mesh does not resolve", "gitmesh check")
    else:
        yield ok("clone", f"the mesh {checkout.mesh.name} resolves")
    yield from _check_mesh_keys(Path.home() / ".gitmesh" / checkout.mesh.name)
    if problem := subfolder_problem(checkout.folder):
        yield warning_finding("layout", problem, LAYOUT_GUIDE)
    else:
        yield _origin_finding(checkout)


def _check_mesh_keys(folder: Path) -> Iterator[Finding]:
    """Check the keys that `start` stored. They may be absent, because they belong offline."""
    for file in (folder / "root.key", folder / "recovery.age"):
        try:
            fsops.read_private(file.resolve())
        except FileNotFoundError:
            continue
        except PermissionError:
            fix = shlex.join(["chmod", "600", str(file)])
            yield problem_finding("keys", f"{file} must belong to you and be private", fix)
        else:
            yield ok("keys", f"{file} is readable only by you")


def _origin_finding(checkout: Checkout) -> Finding:
    url = clone_origin_url(checkout.folder)
    if url is None:
        return warning_finding("origin", "the clone has no remote `origin`", "git remote add origin URL")
    try:
        branches = remote_refs(
            url, ["refs/heads/*"], ResourceLimits(seconds=20), operator_access(checkout.folder, None)
        )
    except RepoError as error:
        node = git_node(checkout.mesh)
        moved = f"; if the address of {node} has changed: {new_address_command(node)}" if node else ""
        return problem_finding("origin", error.message + moved, error.command or "git ls-remote origin")
    if branches and LOCAL_MAIN not in branches:
        return warning_finding("layout", describe_missing_main("origin", branches), LAYOUT_GUIDE)
    return ok("origin", f"{without_credentials(url)} is reachable")


def _check_engine(find_engine: Callable[[], str], _: DoctorContext) -> Iterator[Finding]:
    try:
        yield ok("engine", f"`gitmesh release` builds with {find_engine()}")
    except CommandError:
        message = "neither Docker nor podman works here; only `gitmesh release` needs one"
        installed = next(filter(shutil.which, ("docker", "podman")), None)
        fix = f"{installed} version" if installed else install_command("podman")
        yield warning_finding("engine", message, fix)


def _describe_image_lookups(_: DoctorContext) -> Iterator[Finding]:
    if shutil.which("skopeo"):
        yield ok("skopeo", "images are looked up from this machine")
    else:
        yield ok("skopeo", "not installed, so images are looked up on the vault's node, over SSH")
