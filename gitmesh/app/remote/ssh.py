"""Run a program as root on a node, through the operator's SSH login and, for other users, sudo."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from collections.abc import Sequence
from tempfile import TemporaryFile
from typing import IO

from gitmesh.app.errors import CommandError
from gitmesh.app.remote.access import HERE, REAL_MESH_COMMAND, Route, missing_ssh_errors
from gitmesh.assess.hint import new_address_command
from gitmesh.core.model.ids import node_of
from gitmesh.repo.git.shared_login import early_errors, sharing_options, timeout_options, user_timeout
from gitmesh.text.program_errors import compile_phrases

_CONNECT_SECONDS, _UNATTENDED_CONNECT_SECONDS = 20, 10
KEY_ONLY = ("-o", "PasswordAuthentication=no", "-o", "KbdInteractiveAuthentication=no")
"""SSH options that require a key, because git and later commands cannot prompt for a password."""
_BATCH_MODE = "BatchMode=yes"
NO_PROMPTS = ("-o", _BATCH_MODE)
"""SSH options that also rule out questions about passphrases and host keys."""
MAX_CONNECTIONS = 8
"""How many nodes work at once. By default, sshd on a git or jump host drops logins beyond ten at a time."""
_KEEPALIVE = ("-o", "ServerAliveInterval=30")
"""NAT gateways drop a connection during a long, silent step. A shared login keeps its first options."""

_AS_ROOT = '[ "$(id -u)" = 0 ] || set -- {sudo} "$@"; exec "$@"'
"""A script that uses sudo only for other users, because Debian omits sudo if root can log in."""
_EXTEND_PATH = """sh -c 'PATH=$PATH:/usr/local/bin; exec "$@"' sh"""
"""Since Debian's sudo 1.9.17p2-6, its default PATH lacks the directory of gitmesh."""
PROGRAM = "/usr/local/bin/gitmesh"
_FIND_GITMESH = f'p={PROGRAM}; if [ -x $p ]; then shift; set -- $p "$@"; fi; '
_STARTED = "gitmesh-is-root"
"""A line on standard error that separates the login's messages from the program's.

Exit codes cannot tell them apart: sudo fails with 1, and a forced command with any code.
"""
_SSH_FAILED, _NOT_FOUND = 255, 127
"""The exit codes for an SSH failure and for a command that the shell cannot find."""
_SUDO_FAILED = compile_phrases(r"sudo(?:-rs)?:? \S+", "(?:run|found:) sudo", "sudoers file")
_KEY_REJECTED = "Permission denied ("
_OTHER_REJECTIONS = re.compile(
    r"Host key verification failed|Received disconnect|Unable to negotiate"
    r"|Connection (closed|reset) by (?!UNKNOWN)"
)
_PROXY_CLOSED = re.compile(r"UNKNOWN port 65535|^kex_exchange_identification|^stdio forwarding failed")
"""The lines that ssh prints after the cause of a jump host's failure."""
_CONNECT_FAILED, _FORWARD_FAILED = "ssh: connect to host ", "open failed: connect failed"
"""The messages for a failed connection to the first hop, and from a jump host to the next."""
_NO_ANSWER = ("Connection refused", "timed out", "No route to host", "Host is down")
"""The causes that concern the destination, unlike a failed name lookup or a client without IPv6."""
_PORT_IN_NAME = re.compile(r"Could not resolve hostname (\[\S+\]|[^:\s]+):\d+(: |$)")


class SshError(CommandError):
    """A program could not be run as root. `reason` is the message of ssh, sudo or the server."""

    def __init__(self, problem: str, reason: str, command: str) -> None:
        super().__init__(f"{problem}: {reason}", command)
        self.reason = reason


class UnreachableError(SshError):
    """No SSH server responded, or the connection was lost."""


class HostDownError(UnreachableError):
    """The machine's own address accepted no connection. A failure of DNS or a jump host is not this error."""


class _ProxyClosedError(UnreachableError):
    """A jump host or proxy ended the connection, and its reason is unknown."""


class LoginRejectedError(SshError):
    """The machine or its jump host responded, but the host key check, the login or sudo failed."""


def run_as_root(
    route: Route,
    words: Sequence[str],
    stdin: bytes = b"",
    *,
    options: Sequence[str] = KEY_ONLY,
    timeout: float | None = None,
) -> subprocess.CompletedProcess[bytes]:
    """Run a program and return its exit code and output. Raises `SshError` and `TimeoutExpired`."""
    if timeout is not None and route.host != HERE and not route.demo:
        timeout += user_timeout(route.host)
    try:
        return _run_once(route, root_command(route, words, options), stdin, timeout)
    except _ProxyClosedError:
        # For a shared login, ssh discards the jump host's messages. The program has not started yet.
        unshared = (*options, "-o", "ControlPath=none")
        return _run_once(route, root_command(route, words, unshared), stdin, timeout)


def _run_once(
    route: Route, command: Sequence[str], stdin: bytes, timeout: float | None
) -> subprocess.CompletedProcess[bytes]:
    # A shared login outlives ssh, and would keep a pipe open.
    with TemporaryFile() as errors, missing_ssh_errors():
        done = subprocess.run(
            command, input=stdin, stdout=subprocess.PIPE, stderr=errors, timeout=timeout, check=False
        )
        errors.seek(0)
        stderr = errors.read()
    check_login(route, done.returncode, stderr, done.stdout)
    done.stderr = program_errors(stderr)
    return done


def program_errors(stderr: bytes) -> bytes:
    """Return the standard error of a `root_command` without the login's messages."""
    return stderr.split(f"{_STARTED}\n".encode(), 1)[-1]


def root_command(route: Route, words: Sequence[str], options: Sequence[str]) -> list[str]:
    """Return the command that `run_as_root` runs. Pass its result to `check_login`."""
    announced = ["sh", "-c", f'echo {_STARTED} >&2; exec "$@"', "sh", *words]
    shared = () if route.host == HERE else sharing_options(route.host)
    return _command(route, announced, (*options, *shared), sudo="sudo -n")


def check_early_login(route: Route) -> None:
    """Raise `SshError` if the host has rejected the key already, because fail2ban counts every attempt."""
    if _KEY_REJECTED.encode() in (errors := early_errors(route.host)):
        check_login(route, _SSH_FAILED, errors)


def check_login(route: Route, code: int, stderr: bytes, stdout: bytes = b"") -> None:
    """Raise `SshError` if a `root_command` failed for a reason other than its program."""
    text = (stderr + b"\n" + stdout).decode(errors="replace")
    has_started = f"{_STARTED}\n" in text  # sudo and restricted shells quote the command that they refuse
    if code == 0 or (has_started and code != _SSH_FAILED):
        return
    host, login = route.host, route.command_line
    if has_started:
        raise UnreachableError(f"the command on {host} did not finish", "the SSH connection was lost", login)
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    causes = [line for line in lines if not _PROXY_CLOSED.search(line)]
    reason = causes[-1] if causes else f"exit code {code}"
    if code != _SSH_FAILED:
        if _SUDO_FAILED.search(reason):
            fix = "log in as root, or add this rule with visudo on the machine: USER ALL=(ALL) NOPASSWD: ALL"
            raise LoginRejectedError(f"{host} is not root and has no passwordless sudo", reason, fix)
        raise LoginRejectedError(f"{host} did not provide a shell", reason, login)
    for line in lines:
        if _KEY_REJECTED in line:
            fix = login if route.jump else shlex.join(["ssh-copy-id", host])
            raise LoginRejectedError(f"cannot log in to {host} with an SSH key", line, fix)
        if _OTHER_REJECTIONS.match(line):
            raise LoginRejectedError(f"cannot log in to {host}", line, login)
    problem, has_proxy = f"cannot reach {host} over SSH", causes != lines
    if has_proxy and not causes:
        raise _ProxyClosedError(problem, "the jump host or proxy closed the connection", login)
    if (_FORWARD_FAILED if has_proxy else _CONNECT_FAILED) in reason and reason.endswith(_NO_ANSWER):
        raise HostDownError(problem, reason, login)
    if _PORT_IN_NAME.search(reason):
        raise UnreachableError(problem, reason, "omit the port, and set `Port` for the host in ~/.ssh/config")
    raise UnreachableError(problem, reason, login)


def gitmesh_words(arguments: Sequence[str]) -> list[str]:
    """Return the gitmesh command with `arguments` that a node runs itself, without further forwarding."""
    command, *rest = arguments
    return ["gitmesh", *command.split(), f"--on={HERE}", *rest]


def run_showing_errors(
    route: Route, words: Sequence[str], stdin: bytes = b""
) -> subprocess.CompletedProcess[bytes]:
    """Run a program as root and return its output. Its progress and all errors go straight to the user."""
    command = _command(route, words, (), sudo="sudo -n")
    with missing_ssh_errors():
        return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, check=False)


def run_over_ssh(route: Route, arguments: Sequence[str], stdin: IO[bytes] | None = None) -> int:
    """Run gitmesh as root over SSH, and return the exit code of ssh without interpreting it.

    The command inherits this process's streams, unless `stdin` replaces the input.
    """
    # A terminal lets sudo prompt and Ctrl-C stop `logs --follow`. A pipe must receive unmodified bytes.
    terminal = ["-t", "-o", "LogLevel=ERROR"] if (stdin or sys.stdin).isatty() and sys.stdout.isatty() else []
    command = _command(route, gitmesh_words(arguments), terminal, sudo="sudo")
    with missing_ssh_errors():
        return subprocess.run(command, stdin=stdin, check=False).returncode


def run_remote(route: Route, arguments: Sequence[str], stdin: IO[bytes] | None = None) -> int:
    """Run gitmesh like `run_over_ssh`, but raise `CommandError` if it cannot start."""
    host, command, code = route.host, arguments[0], run_over_ssh(route, arguments, stdin)
    if code == _SSH_FAILED:
        # ssh has written its reason to the terminal. Another login to learn it would count for fail2ban.
        denied = "if permission was denied, have your SSH key added there, or name another login"
        service = arguments[arguments.index("--") + 1] if "--" in arguments[:-1] else ""
        moved = f"if its address has changed: {new_address_command(node_of(service) or 'NODE')}"
        raise CommandError(
            f"cannot log in to {host} over SSH\n{denied}\n"
            f"if the node did not respond, `gitmesh status` tells whether it is down; {moved}",
            f"gitmesh {command} … --on USER@ADDRESS",
        )
    if code == _NOT_FOUND:
        raise CommandError(
            f"gitmesh or sudo is not installed on {host}", f"gitmesh {command} … --on root@ADDRESS"
        )
    return code


def _command(route: Route, words: Sequence[str], options: Sequence[str], *, sudo: str) -> list[str]:
    if route.demo:
        problem, reason = "this command needs a real server", f"{route.host} is only a folder of the demo"
        raise UnreachableError(problem, reason, REAL_MESH_COMMAND)
    script = _AS_ROOT.format(sudo=f"{sudo} {_EXTEND_PATH}")
    if words[0] == "gitmesh":  # a sudoers rule may allow only that program, and no shell
        script = _FIND_GITMESH + _AS_ROOT.format(sudo=sudo)
    as_root = ["sh", "-c", script, "sh", *words]
    return as_root if route.host == HERE else [*ssh_command(route, *options), shlex.join(as_root)]


def ssh_command(route: Route, *options: str) -> list[str]:
    """Return the arguments that precede a remote command, with a timeout unless the user has set one."""
    seconds = _UNATTENDED_CONNECT_SECONDS if _BATCH_MODE in options else _CONNECT_SECONDS
    return route.ssh(*options, *_KEEPALIVE, *timeout_options(route.host, seconds))
