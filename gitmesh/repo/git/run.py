"""How the `git` command is run: with a clean environment, under limits, and what it fails with.

It uses the user's ssh configuration and agents. Everything else of the user's git set-up is left out, and
what a hook's environment says of another repository as well.
"""

from __future__ import annotations

import contextlib
import os
import re
import resource
import shlex
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct

OWN_CONFIG = "gitmesh.config"
"""In a repository made by `init_bare`: the only git configuration that stands in for the user's own."""
OTHER_NAMES = "the repository uses SHA-256 object names, which gitmesh does not support"
RECEIVER = {"receive.unpackLimit": "1", "gc.cruftPacks": "true", "core.fsync": "committed,reference"}
"""Settings of a git that takes pushes. What machines said before is named by no ref any more, and is packed
until it is old enough to go: as a file each it would soon keep git from cleaning up. A ref that is not synced
may be an empty file after a power cut, and git takes no push at all beside one."""
AS_RECEIVER = " ".join(f"-c {name}={value}" for name, value in RECEIVER.items())
_NOT_INHERITED = re.compile(r"GIT_|LANGUAGE$|LC_")
_QUARANTINE = ("GIT_QUARANTINE_PATH", "GIT_OBJECT_DIRECTORY", "GIT_ALTERNATE_OBJECT_DIRECTORIES")
_FOREIGN = re.compile(r"detected dubious ownership in repository at '([^']*)'")
_CREDENTIALS = re.compile(r"(?<=://)[^/@\s]*@")
_OURS = ("GIT_CONFIG_NOSYSTEM", "GIT_CONFIG_GLOBAL", "GIT_CONFIG_PARAMETERS", "GIT_CONFIG_COUNT", "GIT_DIR")
"""What makes git leave out a person's configuration."""
ALIVE = ("-o", "ServerAliveInterval=5", "-o", "ServerAliveCountMax=3")
"""ssh gives up a server that has said nothing for 20 seconds, as where the network went away meanwhile."""


def in_repository(path: Path) -> list[str]:
    """git, and which repository it is to read: the one around the folder `path`, or the bare one that `path`
    is. git 3.0 finds no bare repository by itself (`safe.bareRepository`)."""
    bare = (path / "HEAD").is_file() and (path / "objects").is_dir()
    return ["git", f"--git-dir={path}"] if bare else ["git", "-C", str(path)]


def without_credentials(url: str) -> str:
    """A remote's URL as it may be shown: a password that stands in it is nobody's to read (C10)."""
    return _CREDENTIALS.sub("", url)


class RepoError(Exception):
    """What a git repository does not give. `command` is what mends it, where a command can."""

    def __init__(self, message: str, command: str | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.command = command


def foreign_folder(errors: str) -> str | None:
    """The folder that git does not read for its owner's sake, if that is what its stderr says."""
    found = _FOREIGN.search(errors)
    return None if found is None else found[1]


def refuse_foreign(path: Path, errors: bytes) -> None:
    """Raise the RepoError of a repository that git does not read for its owner's sake, by git's own words.

    It names the folder that git means, which may lie above `path`, and changes no configuration.
    """
    found = foreign_folder(errors.decode(errors="backslashreplace"))
    if found is not None:
        command = f"git config --global --add safe.directory {shlex.quote(found)}"
        raise RepoError(f"{path} belongs to another user, so git refuses to read it", command)


class RemoteError(RepoError):
    """The remote could not be read or written: network, host key, permission, a limit, what it sent."""


class PushDeclinedError(RemoteError):
    """The remote was reached, and its hook or its settings refuse the push. The message is its own."""


class DamagedRepoError(RepoError):
    """The local repository itself is broken; `rebuild` and a new fetch mend it."""


class DiskFullError(RepoError):
    """This machine itself can't keep what it fetches: its disk is full, or can't be written."""


class PushRaceError(RepoError):
    """A push lost a race: a ref is not where `expect` said. `refs` gives each one's reason."""

    def __init__(self, refs: Mapping[str, str]) -> None:
        super().__init__(f"another push changed the remote: {', '.join(sorted(refs))}")
        self.refs = dict(refs)


class ResourceLimits(Struct, frozen=True):
    """What a child may use: wall-clock seconds, bytes of address space, bytes of one file."""

    seconds: float = 120
    memory: int = 1 << 30
    file: int = 256 << 20


class Access(Struct, frozen=True):
    """How a remote is reached beyond its URL.

    `ssh` are options for the ssh command (`-i`, `-o`); `credentials` is a file in the format of
    git-credential-store for https; `helpers` is a folder, and what a person's own git would ask there for a
    password is asked too; `plain_http` allows http; `config` is an own git configuration for reads that have
    no repository (`remote_refs`).
    """

    ssh: tuple[str, ...] = ()
    credentials: Path | None = None
    helpers: Path | None = None
    plain_http: bool = False
    config: Path | None = None


def environment(config: str | None = os.devnull) -> dict[str, str]:
    """The environment of every git child: ours without GIT_*, and with `config` as its only configuration.

    HOME stays, for ssh. With None git reads an operator's repository locally: the user's configuration
    counts, since it says which repositories of others are trusted, and so does what git-receive-pack
    sets for its hooks, so that a commit not yet accepted can be read.
    """
    kept = {name: value for name, value in os.environ.items() if not _NOT_INHERITED.match(name)}
    own = {"GIT_CONFIG_NOSYSTEM": "1", "GIT_CONFIG_GLOBAL": config} if config else _local_settings()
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


def _local_settings() -> dict[str, str]:
    quarantine = _QUARANTINE if "GIT_QUARANTINE_PATH" in os.environ else ()
    return {
        name: value
        for name, value in os.environ.items()
        if name.startswith("GIT_CONFIG_") or name in quarantine
    }


def ask_git(
    path: Path, *arguments: str, given: bytes | None = None, index: str | None = None
) -> subprocess.CompletedProcess[bytes]:
    """Let git read an operator's repository at `path`, with the user's configuration as `environment` says.
    `given` is its input, and `index` a file that stands in for the repository's index."""
    command = [*in_repository(path), "-c", "core.fsmonitor=false", *arguments]
    own = environment(None) | ({} if index is None else {"GIT_INDEX_FILE": index})
    return subprocess.run(command, input=given, env=own, capture_output=True, check=False)


def run_git(
    arguments: Sequence[str], url: str, repo: Path | None, limits: ResourceLimits, access: Access
) -> subprocess.CompletedProcess[str]:
    """Run git under limits in a session of its own, which ends whole: by itself, by the clock, by Ctrl-C."""
    own = access.config or (repo / OWN_CONFIG if repo else None)
    scope = [f"--git-dir={repo.absolute()}"] if repo else []
    command = [*_limited(limits), "git", *scope, *_settings(url, access), *arguments]
    env = environment(str(own.absolute()) if own and own.is_file() else os.devnull)
    try:
        return run_detached(command, env, limits.seconds)
    except BaseException:
        if repo:
            sweep(repo)
        raise


def run_detached(
    command: Sequence[str], env: Mapping[str, str], seconds: float
) -> subprocess.CompletedProcess[str]:
    """Run a command without a terminal to ask at; after `seconds` it is ended, with exit code 124."""
    child = subprocess.Popen(
        command,
        env=env,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        encoding="utf-8",
        errors="backslashreplace",
        cwd="/",  # so that ls-remote finds no repository, and no configuration, where it stands
        start_new_session=True,
    )
    try:
        out, errors = child.communicate(timeout=seconds)
    except subprocess.TimeoutExpired:
        _end(child)
        return subprocess.CompletedProcess(child.args, 124, "", f"no response within {seconds:g} seconds")
    except BaseException:
        _end(child)
        raise
    return subprocess.CompletedProcess(child.args, child.returncode, out, errors)


def _settings(url: str, access: Access) -> list[str]:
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
        "core.sshCommand": shlex.join(["ssh", "-o", "BatchMode=yes", *ALIVE, *access.ssh]),
    }
    arguments = [part for name, value in settings.items() for part in ("-c", f"{name}={value}")]
    if access.credentials:
        arguments += _asking(f"git credential-store --file={shlex.quote(str(access.credentials))} get")
    if access.helpers:
        without = " ".join(f"-u {name}" for name in _OURS)
        folder = shlex.quote(str(access.helpers.absolute()))
        arguments += _asking(f"env {without} git -C {folder} credential fill")
    return arguments


def _asking(read: str) -> list[str]:
    """The setting that has git ask the command `read` for a login. It is only read: git would take out what a
    remote refused once, and write the rest again each time."""
    return ["-c", f'credential.helper=!f() {{ test "$1" != get || {read}; }}; f']


def is_local(url: str) -> bool:
    """A path or file://, and neither `host:path` nor another scheme."""
    return url.startswith(("/", "./", "../", "file://"))


def _limited(limits: ResourceLimits) -> list[str]:
    """What to put before a command, so that it runs under the limits, and all that it starts.

    A shell sets them and becomes the command. Python could set them itself, but only after it has copied
    the whole process, which costs more than many a git does.
    """
    memory = _allowed(resource.RLIMIT_AS, limits.memory) // 1024
    file = _allowed(resource.RLIMIT_FSIZE, limits.file) // 512
    lower = f'ulimit -c 0 && ulimit -v {memory} && ulimit -f {file} && exec "$@"'
    return ["/bin/sh", "-c", lower, "limited"]


def _allowed(kind: int, most: int) -> int:
    """A limit, or the one that already holds where that is lower: nobody may raise it."""
    hard = resource.getrlimit(kind)[1]
    return most if hard == resource.RLIM_INFINITY else min(most, hard)


def _end(child: subprocess.Popen[str]) -> None:
    """End the child's whole session: asked first, so that git takes its temporary files away."""
    for number in (signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(child.pid, number)
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.wait(timeout=2)
    for stream in (child.stdout, child.stderr):
        if stream:
            stream.close()


def sweep(repo: Path) -> None:
    """Take away what a git that was killed left: half packs, half objects, locks."""
    leftovers = [
        *repo.glob("objects/pack/tmp_*"),
        *repo.glob("objects/pack/.tmp-*"),
        *repo.glob("objects/??/tmp_obj_*"),
        *repo.glob("*.lock"),
        *repo.glob("refs/**/*.lock"),
    ]
    for leftover in leftovers:
        leftover.unlink(missing_ok=True)
