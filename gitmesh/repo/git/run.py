"""Run git with a clean environment and resource limits, and define its errors.

The user's SSH configuration, proxy and TLS certificates apply. The rest of the user's git configuration and a
hook's repository variables do not.
"""

from __future__ import annotations

import contextlib
import os
import re
import resource
import shlex
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from urllib.parse import urlsplit

from msgspec import Struct

from gitmesh.repo.git.ref_listing import TRACE_VARIABLES, is_listing

OWN_CONFIG = "gitmesh.config"
"""The file that replaces the user's git configuration in a repository created by `init_bare`."""
SHA256_UNSUPPORTED = "the repository uses SHA-256 object names, which gitmesh does not support"
RECEIVER = {"receive.unpackLimit": "1", "gc.cruftPacks": "true", "core.fsync": "committed,reference"}
"""Settings for a repository that receives pushes.

Superseded reports are unreachable and stay packed until they expire; as loose objects they would soon block
garbage collection. Refs are synced because a power cut could leave an empty ref file, which blocks all
pushes.
"""
AS_RECEIVER = " ".join(f"-c {name}={value}" for name, value in RECEIVER.items())
_NOT_INHERITED = re.compile(r"GIT_(?!SSL_(?:CAINFO|CAPATH|CERT|KEY)$)|LANGUAGE$|LC_")
_NETWORK_KEYS = r"^http\.(.*\.)?(proxy|proxyauthmethod|proxysslcainfo|sslcainfo|sslcapath|sslcert|sslkey)$"
_QUARANTINE = ("GIT_QUARANTINE_PATH", "GIT_OBJECT_DIRECTORY", "GIT_ALTERNATE_OBJECT_DIRECTORIES")
_FOREIGN = re.compile(r"detected dubious ownership in repository at '([^']*)'")
_CREDENTIALS = re.compile(r"(?<=://)[^/@\s]*@")
_ISOLATION_VARIABLES = (
    "GIT_CONFIG_NOSYSTEM",
    "GIT_CONFIG_GLOBAL",
    "GIT_CONFIG_PARAMETERS",
    "GIT_CONFIG_COUNT",
    "GIT_DIR",
)
"""The environment variables that hide the user's git configuration."""
SSH_KEEPALIVE = ("-o", "ServerAliveInterval=5", "-o", "ServerAliveCountMax=3")
"""Options that make ssh disconnect from a server that is unresponsive for 20 seconds."""
GIT_CONNECT_SECONDS = 10
"""How long an operator's command tries to reach the git host, unless they have set ssh's ConnectTimeout."""
SHARED_GIT_LOGIN = (*SSH_KEEPALIVE, "-o", "SendEnv=GIT_PROTOCOL")
"""A shared login keeps its first options. It must notice a lost server, and pass on git's protocol."""


def git_command_for(path: Path) -> list[str]:
    """Return the git command prefix for a bare repository or a directory in a working tree.

    git 3.0 does not discover bare repositories automatically (`safe.bareRepository`).
    """
    bare = (path / "HEAD").is_file() and (path / "objects").is_dir()
    return ["git", f"--git-dir={path}"] if bare else ["git", "-C", str(path)]


def without_credentials(url: str) -> str:
    """Return `url` without its user and password, so that it is safe to display (C10)."""
    return _CREDENTIALS.sub("", url)


class RepoError(Exception):
    """A failed repository operation, with an optional `command` that fixes it."""

    def __init__(self, message: str, command: str | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.command = command


def dubious_ownership_path(errors: str) -> str | None:
    """Return the directory of a "dubious ownership" error in git's stderr, or None."""
    found = _FOREIGN.search(errors)
    return None if found is None else found[1]


def raise_if_dubious_ownership(path: Path, errors: bytes) -> None:
    """Raise `RepoError` if git's stderr reports that another user owns the repository.

    The suggested fix names the directory that git reported, which may be a parent of `path`.
    """
    found = dubious_ownership_path(errors.decode(errors="backslashreplace"))
    if found is not None:
        command = f"git config --global --add safe.directory {shlex.quote(found)}"
        raise RepoError(f"{path} belongs to another user, so git refuses to read it", command)


class RemoteError(RepoError):
    """A remote operation failed because of the network, host key, permissions, a limit or bad data."""


class PushDeclinedError(RemoteError):
    """The remote's hook or settings rejected a push. The message comes from the remote."""


class TooManyRefsError(PushDeclinedError):
    """The remote accepts at most `limit` refs per push."""

    def __init__(self, limit: int) -> None:
        super().__init__(f"the git host accepts at most {limit} refs per push")
        self.limit = limit


class DamagedRepoError(RepoError):
    """The local repository is corrupt. `rebuild` and a new fetch repair it."""


class DiskFullError(RepoError):
    """The local disk is full or read-only."""


class PushRaceError(RepoError):
    """A push lost a race: a ref did not match `expect`. `refs` holds the reason for each ref."""

    def __init__(self, refs: Mapping[str, str]) -> None:
        super().__init__(f"another push changed the remote: {', '.join(sorted(refs))}")
        self.refs = dict(refs)


class ResourceLimits(Struct, frozen=True):
    """Limits for git: wall-clock seconds, address space bytes (only on Linux) and bytes per file."""

    seconds: float = 120
    memory: int = 1 << 30
    file: int = 256 << 20


class Access(Struct, frozen=True):
    """Connection settings for a remote.

    `ssh` holds ssh options. `credentials` is a git-credential-store file for HTTPS. `helpers` is a directory
    in which the user's credential helpers are also queried. `plain_http` allows HTTP. `config` is a git
    configuration file for reads without a repository (`remote_refs`).
    """

    ssh: tuple[str, ...] = ()
    credentials: Path | None = None
    helpers: Path | None = None
    plain_http: bool = False
    config: Path | None = None
    ssh_by_url: Mapping[str, tuple[str, ...]] = {}
    """Options that replace `ssh` for remotes that need another key."""
    clone: Path | None = None
    """An operator's clone. The SSH command that git uses there replaces `ssh`."""

    def ssh_for(self, url: str) -> tuple[str, ...]:
        return self.ssh_by_url.get(url, self.ssh)

    def runs_user_programs(self, url: str) -> bool:
        """Return whether git may start an operator's credential helpers, SSH command or SSH proxy.

        Nodes never do: a controller has no clone, a git hook has a local `url`, and a job names its keys.
        """
        return self.clone is not None and not is_local(url) and not self.ssh_by_url


def environment(config: str | None = os.devnull) -> dict[str, str]:
    """Return the environment for git: no inherited GIT_*, and `config` as the only configuration.

    HOME is kept for ssh. Pass None to read an operator's repository. That keeps the user's configuration,
    which lists trusted directories, and the quarantine variables that let hooks read incoming commits.
    """
    kept = {name: value for name, value in os.environ.items() if not _NOT_INHERITED.match(name)}
    own = {"GIT_CONFIG_NOSYSTEM": "1", "GIT_CONFIG_GLOBAL": config} if config else _inherited_git_variables()
    return (
        kept
        | own
        | {
            "LC_ALL": "C",
            "GIT_TERMINAL_PROMPT": "0",
            "GIT_NO_REPLACE_OBJECTS": "1",
            "GIT_OPTIONAL_LOCKS": "0",
        }
    )


def _inherited_git_variables() -> dict[str, str]:
    quarantine = _QUARANTINE if "GIT_QUARANTINE_PATH" in os.environ else ()
    return {
        name: value
        for name, value in os.environ.items()
        if name.startswith("GIT_CONFIG_") or name in quarantine
    }


def query_git(
    path: Path, *arguments: str, given: bytes | None = None, index: str | None = None
) -> subprocess.CompletedProcess[bytes]:
    """Run git in an operator's repository with their config, `given` on stdin and an optional `index`."""
    command = [*git_command_for(path), "-c", "core.fsmonitor=false", *arguments]
    own = environment(None) | ({} if index is None else {"GIT_INDEX_FILE": index})
    return subprocess.run(command, input=given, env=own, capture_output=True, check=False)


def run_git(
    arguments: Sequence[str], url: str, repo: Path | None, limits: ResourceLimits, access: Access
) -> subprocess.CompletedProcess[str]:
    """Run git under resource limits. A timeout or Ctrl-C kills its whole process group."""
    command, env = git_invocation(arguments, url, repo, limits, access)
    try:
        return run_detached(command, env, limits.seconds + _user_connect_seconds(url, access))
    except BaseException:
        if repo and not is_listing(arguments):  # a listing leaves nothing, and shares `repo` with others
            remove_git_leftovers(repo)
        raise


def git_invocation(
    arguments: Sequence[str], url: str, repo: Path | None, limits: ResourceLimits, access: Access
) -> tuple[list[str], dict[str, str]]:
    """Return (command, environment) for running git. The caller enforces the time limit."""
    own = access.config or (repo / OWN_CONFIG if repo else None)
    scope = [f"--git-dir={repo.absolute()}"] if repo else []
    prefix = _ulimit_prefix(limits, is_soft=access.runs_user_programs(url))
    command = [*prefix, "git", *scope, *_config_arguments(url, access), *arguments]
    config = str(own.absolute()) if own and own.is_file() else os.devnull
    env = environment(config) | (TRACE_VARIABLES if is_listing(arguments) else {})
    if url.startswith(("https://", "http://")):
        env |= _network_settings(config)
    return command, env


def _network_settings(overrides: str) -> dict[str, str]:
    """Return the machine's git proxy and certificate settings, followed by those in the file `overrides`.

    They are passed as environment variables, because a proxy's URL may contain a password.
    """
    query = ["-c", f"include.path={overrides}", "config", "--null", "--get-regexp", _NETWORK_KEYS]
    entries = os.fsdecode(query_git(Path("/"), *query).stdout).split("\0")[:-1]
    variables = {"GIT_CONFIG_COUNT": str(len(entries))}
    for index, entry in enumerate(entries):
        key, _, value = entry.partition("\n")
        variables |= {f"GIT_CONFIG_KEY_{index}": key, f"GIT_CONFIG_VALUE_{index}": value}
    return variables


def run_detached(
    command: Sequence[str], env: Mapping[str, str], seconds: float
) -> subprocess.CompletedProcess[str]:
    """Run a command without a terminal. After `seconds`, kill it and return exit code 124."""
    child = subprocess.Popen(
        command,
        env=env,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        encoding="utf-8",
        errors="backslashreplace",
        cwd="/",  # prevents ls-remote from discovering a repository and its configuration
        start_new_session=True,
    )
    try:
        out, errors = child.communicate(timeout=seconds)
    except subprocess.TimeoutExpired:
        _kill_process_group(child)
        return subprocess.CompletedProcess(child.args, 124, "", f"no response within {seconds:g} seconds")
    except BaseException:
        _kill_process_group(child)
        raise
    return subprocess.CompletedProcess(child.args, child.returncode, out, errors)


def _config_arguments(url: str, access: Access) -> list[str]:
    """Return the `-c` options that restrict protocols, verify objects, disable hooks and apply `access`."""
    protocols = [
        "ssh",
        "https",
        *(["http"] if access.plain_http else []),
        *(["file"] if is_local(url) else []),
    ]
    settings = {
        "protocol.allow": "never",
        **{f"protocol.{name}.allow": "always" for name in protocols},
        "protocol.version": "2",
        "fetch.fsckObjects": "true",
        "transfer.fsckObjects": "true",
        "transfer.bundleURI": "false",
        "fetch.output": "full",
        "submodule.recurse": "false",
        "core.hooksPath": os.devnull,
        "core.fsmonitor": "false",
        "core.alternateRefsCommand": "true",
        "core.fsync": "committed,reference",
        "gc.auto": "0",
        "maintenance.auto": "false",
        "http.followRedirects": "false",
        "pack.threads": "1",
        "credential.helper": "",
        "core.sshCommand": _without_memory_limit(_ssh_command(url, access), url, access),
        "ssh.variant": "ssh",  # git would guess it from the command's first word
    }
    arguments = [part for name, value in settings.items() for part in ("-c", f"{name}={value}")]
    if access.credentials:
        arguments += _credential_helper_arguments(
            f"git credential-store --file={shlex.quote(str(access.credentials))} get"
        )
    if access.helpers:
        without = " ".join(f"-u {name}" for name in _ISOLATION_VARIABLES)
        folder = shlex.quote(str(access.helpers.absolute()))
        fill = _without_memory_limit(f"env {without} git -C {folder} credential fill", url, access)
        arguments += _credential_helper_arguments(f"{{ {fill}; }}")
    return arguments


def _ssh_command(url: str, access: Access) -> str:
    """Return the shell command for SSH."""
    options = shlex.join(["-o", "BatchMode=yes", *SSH_KEEPALIVE, *access.ssh_for(url)])
    if access.clone is None or is_local(url) or url.startswith(("https://", "http://")):
        return f"ssh {options}"
    from gitmesh.repo.git.shared_login import sharing_options, timeout_options  # lazy: keeps idle pulls fast

    command = user_ssh_command(access.clone)
    may_share = is_ssh(url) and not access.ssh_for(url)
    shared = sharing_options(ssh_destination(url), command) if may_share else ()
    with_options = _user_ssh_for(url, command, access)
    limit = timeout_options(ssh_destination(url), GIT_CONNECT_SECONDS, with_options)
    return f"{command} {options} {shlex.join([*limit, *shared])}"


def _user_ssh_for(url: str, command: str, access: Access) -> str:
    """Return the user's SSH command with the options for `url`, which may name a configuration file."""
    return " ".join([command, *map(shlex.quote, access.ssh_for(url))])


def _user_connect_seconds(url: str, access: Access) -> int:
    if access.clone is None or not is_ssh(url):
        return 0
    from gitmesh.repo.git.shared_login import user_timeout  # lazy: keeps idle pulls fast

    return user_timeout(ssh_destination(url), _user_ssh_for(url, user_ssh_command(access.clone), access))


def user_ssh_command(clone: Path) -> str:
    """Return the shell command with which git runs SSH in an operator's clone."""
    return (
        os.environ.get("GIT_SSH_COMMAND")
        or os.fsdecode(query_git(clone, "config", "core.sshCommand").stdout).strip()
        or shlex.quote(os.environ.get("GIT_SSH") or "ssh")
    )


def _credential_helper_arguments(read: str) -> list[str]:
    """Return git arguments that use the command `read` as a read-only credential helper.

    Otherwise git would erase a login after one rejection and rewrite the store on every use.
    """
    return ["-c", f'credential.helper=!f() {{ test "$1" != get || {read}; }}; f']


def is_local(url: str) -> bool:
    """Return whether `url` is a local path or a file:// URL."""
    return url.startswith(("/", "./", "../", "file://"))


def is_ssh(url: str) -> bool:
    """Return whether `url` is an ssh remote: `ssh://…` or `user@host:path`."""
    if "://" in url:
        return url.startswith("ssh://")
    return ":" in url.partition("/")[0]


def ssh_destination(url: str) -> str:
    """Return the ssh destination of an ssh remote."""
    return f"ssh://{urlsplit(url).netloc}" if "://" in url else url.partition(":")[0]


def _ulimit_prefix(limits: ResourceLimits, *, is_soft: bool) -> list[str]:
    """Return a command prefix that applies `limits` to a process and its children.

    A shell sets them, because Python would need a full fork, which costs more than many git commands.
    """
    file = _clamp_to_hard_limit(resource.RLIMIT_FSIZE, limits.file) // 512
    steps = ["ulimit -c 0", f"ulimit -f {file}"]
    if sys.platform == "linux":  # macOS rejects every useful limit on the address space
        memory = _clamp_to_hard_limit(resource.RLIMIT_AS, limits.memory) // 1024
        steps.append(f"ulimit -S -v {memory}" if is_soft else f"ulimit -v {memory}")
    return ["/bin/sh", "-c", " && ".join([*steps, 'exec "$@"']), "limited"]


def _without_memory_limit(command: str, url: str, access: Access) -> str:
    """Return a shell command that runs the user's `command` with this process's memory limit, not git's.

    Programs written in Go or JavaScript reserve far more address space than they use.
    """
    if sys.platform != "linux" or not access.runs_user_programs(url):
        return command
    own = resource.getrlimit(resource.RLIMIT_AS)[0]
    return f"ulimit -S -v {'unlimited' if own == resource.RLIM_INFINITY else own // 1024}; {command}"


def _clamp_to_hard_limit(kind: int, most: int) -> int:
    """Return the lower of `most` and the resource's hard limit, which cannot be raised."""
    hard = resource.getrlimit(kind)[1]
    return most if hard == resource.RLIM_INFINITY else min(most, hard)


def _kill_process_group(child: subprocess.Popen[str]) -> None:
    """Kill the child's process group, with SIGTERM first so that git removes temporary files."""
    for number in (signal.SIGTERM, signal.SIGKILL):
        # macOS reports EPERM for a group that has only zombies.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(child.pid, number)
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.wait(timeout=2)
    for stream in (child.stdout, child.stderr):
        if stream:
            stream.close()


def remove_git_leftovers(repo: Path) -> None:
    """Remove the partial packs, partial objects and locks left by a killed git process."""
    leftovers = [
        *repo.glob("objects/pack/tmp_*"),
        *repo.glob("objects/pack/.tmp-*"),
        *repo.glob("objects/??/tmp_obj_*"),
        *repo.glob("*.lock"),
        *repo.glob("refs/**/*.lock"),
    ]
    for leftover in leftovers:
        leftover.unlink(missing_ok=True)
