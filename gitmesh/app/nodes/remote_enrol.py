"""Enrol a machine from a clone over SSH, for `gitmesh node add --on HOST`."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from urllib.parse import urlsplit

from msgspec import Struct

from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.keys.first_keys import first_root_digest
from gitmesh.app.keys.node_token import NodeFile, check_keys_are_new, enrol_command
from gitmesh.app.log import warn
from gitmesh.app.nodes.install import Survey, install_if_missing, parse_facts
from gitmesh.app.nodes.preflight import NETWORK_SURVEY, firewall_warnings, should_enable_ipv6
from gitmesh.app.remote.access import HERE, Route
from gitmesh.app.remote.shell_steps import ShellStep, StepCallback
from gitmesh.app.remote.ssh import run_as_root, run_showing_errors
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.local_git import remember_host
from gitmesh.core.model.isolation import INTERFACE_ADDRESSES
from gitmesh.core.model.mesh import Mesh, Node
from gitmesh.core.model.remotes import KeyRole
from gitmesh.core.resolve.checks.architecture_checks import foreign_postgres_servers
from gitmesh.host.node.installation import SSH_FILES
from gitmesh.host.node.interfaces import PRINT_INTERFACES, stable_addresses
from gitmesh.repo.conversions.old_controllers import reads_network_settings
from gitmesh.trust.enrolment import Token, enrolment_from_line, fingerprint, next_epoch, open_enrolment
from gitmesh.trust.errors import VerificationError

_TIMED_OUT = 124
"""The exit code of `timeout`."""


class RemoteEnrolment(Struct, frozen=True):
    """An enrolled node, the path of its node file, and the fingerprint of its new keys."""

    node: Node
    path: str
    fingerprint: str


def enrol_on(checkout: Checkout, file: NodeFile, host: str, on_step: StepCallback) -> RemoteEnrolment:
    """Generate the node's keys on the SSH `host` and write the public keys to the node file.

    Installs gitmesh first if it is missing. Fingerprints need no comparison, because SSH authenticates the
    machine and the token is sent nowhere else. Raises `CommandError`, `RefusedError` and `OSError`.
    """
    sha256 = first_root_digest(checkout.folder)
    token = Token.generate(file.name)
    after = file.put({"enrol": token.key.public_text}).check(checkout)
    if host != HERE:
        _check_reaches_origin(host, after.mesh.origin)
        install_if_missing(host, on_step)
    # An operator who is root on the node already has git access. A node account can write only its own refs.
    account = ("--no-account",) if host == HERE else ()
    words = enrol_command(after, file.name, sha256, ("--token", "-", "--print", *account))
    blob = _run_enrol(host, shlex.split(words), token)
    epoch = next_epoch(after.mesh.nodes[file.name].keys)
    try:
        keys = open_enrolment(
            enrolment_from_line(blob), after.mesh.id, file.name, token.key.public_text, epoch
        )
    except VerificationError as error:
        raise RefusedError(f"the enrolment of {file.name} failed verification: {error.message}") from None
    node = after.mesh.nodes[file.name]
    check_keys_are_new(node, keys)
    file = file.with_keys(keys, node)
    arch = _detect_architecture(host)
    for id_ in foreign_postgres_servers(after.mesh, node, arch):
        warn(
            f"warning: the PostgreSQL files of {id_} cannot be restored safely on {arch} "
            "(see `gitmesh help move-service`)"
        )
    file = with_network_settings(after, file.with_architecture(arch), host)
    enrolled = file.check(checkout).mesh.nodes[file.name].keys
    write_changes(checkout, {file.path: file.blob})
    if host != HERE and enrolled is not None:
        remember_host(checkout.folder, enrolled.sign, host)
    return RemoteEnrolment(node, file.path, fingerprint(after.mesh.id, file.name, keys))


def _check_reaches_origin(host: str, origin: str) -> None:
    """Raise `CommandError` if a firewall keeps `host` from the git host's SSH port."""
    url = urlsplit(origin)
    if url.scheme != "ssh":
        return
    port = url.port or 22
    connect = shlex.join(["bash", "-c", 'exec 3<> "$0"', f"/dev/tcp/{url.hostname}/{port}"])
    # The git host itself uses loopback, and a node's own SSH configuration may name a proxy.
    script = f"test -d {shlex.quote(url.path)} || test -e /{SSH_FILES[KeyRole.NODE]} || timeout 15 {connect}"
    if run_as_root(Route(host), ["sh", "-c", script], options=()).returncode == _TIMED_OUT:
        raise CommandError(
            f"{host} gets no response from the git host {url.hostname}; nothing was changed\n"
            f"in the git host's firewall or security group, open TCP port {port} to this machine"
        )


def _detect_architecture(host: str) -> str:
    """Return the host's CPU architecture for `gitmesh image`, or "" on failure, to keep the enrolment."""
    try:
        last = ShellStep(host, "uname -m").run().strip().rpartition("\n")[2]  # skip any login banner
    except CommandError:
        return ""
    return last if re.fullmatch(r"[a-z0-9_]{1,32}", last) else ""


def with_network_settings(checkout: Checkout, file: NodeFile, host: str) -> NodeFile:
    """Record the addresses of `host`, replacing those of an earlier machine, and choose its IPv6 setting."""
    if not reads_network_settings(checkout.mesh):  # an old mesh still takes a new machine or address
        return file
    try:
        output = ShellStep(host, f"{PRINT_INTERFACES}\n{NETWORK_SURVEY}").run()
    except CommandError:
        return file  # keep the enrolment
    mesh, addresses = checkout.mesh, stable_addresses(output)
    file = file.drop(INTERFACE_ADDRESSES)
    if addresses:
        file = file.put({INTERFACE_ADDRESSES: addresses})
    survey = Survey(Route(host), parse_facts(output))
    for each in firewall_warnings(survey):
        warn(f"note: {each}")
    return _with_ipv6_setting(mesh, file, survey)


def _with_ipv6_setting(mesh: Mesh, file: NodeFile, survey: Survey) -> NodeFile:
    """Enable IPv6 for a new public node that has it, and disable it for a replacement that lacks it."""
    node = mesh.nodes[file.name]
    address = survey.one("ipv6")
    if node.keys is None:
        is_possible = node.ipv6 is None and not mesh.behind_proxy
        if is_possible and should_enable_ipv6(survey, node.public, mesh.domain):
            warn(f"note: the public ports of {node.name} will also be open on IPv6, at {address}")
            return file.put({"ipv6": True})
    elif node.ipv6 and address:
        warn(f"note: point the AAAA records of {node.name} to {address}")
    elif node.ipv6:
        warn(f"warning: the new machine has no public IPv6 address: delete the AAAA records of {node.name}")
        return file.put({"ipv6": False})
    return file


def _run_enrol(host: str, words: list[str], token: Token) -> bytes:
    """Run the `gitmesh enrol` command on `host` and return the enrolment document that it prints.

    Raises `CommandError`. The command reports the cause on the inherited standard error.
    """
    stdin = token.text.reveal() + b"\n"
    if host == HERE:
        command = [sys.executable, "-m", *words]
        done = subprocess.run(command, input=stdin, stdout=subprocess.PIPE, check=False)
    else:
        done = run_showing_errors(Route(host), words, stdin)
    if done.returncode:
        where = "this machine" if host == HERE else host
        raise CommandError(f"enrolment failed on {where} (exit {done.returncode}); nothing was written")
    return done.stdout
