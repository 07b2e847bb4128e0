"""Convert git's error output into exceptions with a suggested fix and no credentials."""

from __future__ import annotations

import re
import shlex
import subprocess
from pathlib import Path
from urllib.parse import unquote, urlsplit

from gitmesh.repo.git.run import (
    OWN_CONFIG,
    SHA256_UNSUPPORTED,
    DamagedRepoError,
    DiskFullError,
    PushDeclinedError,
    PushRaceError,
    RemoteError,
    RepoError,
    TooManyRefsError,
    dubious_ownership_path,
    is_local,
    without_credentials,
)
from gitmesh.text.program_errors import compile_phrases

_BOILERPLATE = (
    "fatal: Could not read from remote repository",
    "Please make sure you have the correct access",
    "and the repository exists",
)
_LOCAL_DAMAGE = (
    "not a git repository",
    "bad object",
    "unable to read",
    "is corrupt",
    "index file",
    "is empty",
    "corrupt loose",
    "loose object",
    "does not match index",
    "bad index file",
    "did not send all necessary objects",
    "unresolved deltas",
    "bad config",
    "bad shallow line",
    "config value",
    "unexpected line in packed-refs",
    "missing blob",
    "missing tree",
    "Failed to traverse parents",
    "bad signature",
    "index file corrupt",
    "cannot lock ref",
    "unable to resolve reference",
)

_UNWRITABLE = ("No space left on device", "Disk quota exceeded", "Read-only file system")
_OTHER_HASH = ("mismatched algorithms", "does not support this repository's hash algorithm")
_FROM_REMOTE = re.compile(r"remote:\s*(?:error:)?\s*(.*?)\s*")
"""A line from the server. Some forges surround their message with bare `error:` lines."""
_LEVEL = re.compile(r"^(?:fatal|error|ERROR): ")
_WORD = re.compile(r"\w")
_MAX_CAUSE_LENGTH = 600
"""A bound on server output, which ends up in a node's report."""
_MOVED = re.compile(r"returned error: 30[1278]")
"""An HTTP redirect. gitmesh follows none, but the user's git does and prints the target."""
_SSH_USER = re.compile(r"ssh://[^/:@]+@")
_REWIND_DENIED = "[remote rejected] (non-fast-forward)"
"""The rejection from a server that allows only fast-forwards. It does not indicate a race."""
_DECLINED = compile_phrases(r"\w+ declined", r"(?:deny|hook) \w+", r"[\w-]+ hook")
_REF_NAME_CONFLICT = re.compile(r"'[^']*' exists; cannot create '[^']*'")
"""The error for conflicting branch names such as `a` and `a/b`."""
_LOCK = re.compile(r"Unable to create '([^'\n]{1,300}\.lock)': File exists")
_BROKEN_REF = re.compile(r"not our ref 0{40}|remote: fatal: bad object (refs/\S{1,300})")
"""The fetch and push errors from a server with an empty ref file."""
_LOST_RACE = re.compile(r"cannot lock ref '([^']*)': (.*(?:but expected|[Ff]ile exists|already exists).*)")
"""The server's reason for a failed atomic push, which the status lines omit."""
_REF_LIMIT = re.compile(r"Pushes can ?not update more than ([1-9]\d{0,5}) branches")
"""The rejection by GitHub's push policy, which its API neither shows nor changes."""
_KNOWN_IN = re.compile(r"^Offending \S+ key in (.+):\d+\s*$", re.MULTILINE)
_KNOWN_AS = re.compile(r"[Hh]ost key for (\S+) has changed")


def classify_git_error(errors: str, url: str, repo: Path | None, config: Path | None = None) -> RepoError:
    """Return the exception for git's stderr, with a fix command and without URL credentials."""
    clean = without_credentials(errors)
    shown = without_credentials(url)
    if found := dubious_ownership_path(clean):
        return _ownership_error(found, url, repo / OWN_CONFIG if repo else config)
    if any(sign in clean for sign in _OTHER_HASH):
        return RemoteError(f"{shown}: {SHA256_UNSUPPORTED}", "git init --bare --object-format=sha1 FOLDER")
    if "Host key verification failed" in clean or "HOST IDENTIFICATION HAS CHANGED" in clean:
        return _host_key_error(clean, url)
    if broken := _BROKEN_REF.search(clean):
        return RemoteError(
            f"{shown}: {broken[1] or 'a ref'} is broken on the git server; "
            "a power cut may have left the ref file empty",
            "find refs -type f -size 0 -delete  # in that repository; then: git fsck",
        )
    own = _local_stderr(clean)
    if repo and not _is_remote_fault(clean) and any(sign in own for sign in _LOCAL_DAMAGE):
        return DamagedRepoError(
            f"{repo} is damaged: {error_summary(own)}", f"git --git-dir={repo} fsck --full"
        )
    lines = [*_main_error_line(own), *_remote_lines(clean)] or [error_summary("")]
    if _MOVED.search(own):
        lines = [lines[0], "the repository has moved, or its address lacks `.git`"]
    return RemoteError(f"{shown}: {'; '.join(lines)[:_MAX_CAUSE_LENGTH]}", _ls_remote_command(url))


def _ls_remote_command(url: str) -> str:
    """Return a command to test the remote. The SSH user is kept, as it is required and not secret."""
    return shlex.join(["git", "ls-remote", url if _SSH_USER.match(url) else without_credentials(url)])


def _local_stderr(errors: str) -> str:
    """Return git's stderr without the lines relayed from the server."""
    return "\n".join(line for line in errors.splitlines() if not line.startswith("remote:"))


def _remote_lines(errors: str) -> list[str]:
    """Return the server's messages without decorative lines."""
    matches = (_FROM_REMOTE.fullmatch(line) for line in errors.splitlines())
    return [line[1] for line in matches if line and _WORD.search(line[1])]


def _host_key_error(errors: str, url: str) -> RemoteError:
    """Return the error for an unknown or changed host key.

    The file and host name come from ssh's output: nodes have their own file, and ports and aliases alter
    names.
    """
    shown = without_credentials(url)
    message = f"{shown}: the host key is unknown or has changed; verify the server's key before you trust it"
    file, name = _KNOWN_IN.search(errors), _KNOWN_AS.search(errors)
    if file and name:
        return RemoteError(message, shlex.join(["ssh-keygen", "-f", file[1], "-R", name[1]]))
    return RemoteError(message, _ls_remote_command(url))


def local_disk_error(errors: str, repo: Path) -> DiskFullError | None:
    """Return an error if git's stderr reports a full or read-only local disk, otherwise None."""
    sign = next((sign for sign in _UNWRITABLE if sign in _local_stderr(errors)), None)
    if sign is None:
        return None
    return DiskFullError(f"{repo.parent}, on this machine: {sign}", f"df -h {shlex.quote(str(repo.parent))}")


def _ownership_error(found: str, url: str, config: Path | None) -> RepoError:
    message = f"{without_credentials(url)}: the repository at {found} belongs to another user"
    folder = found if not is_local(url) else unquote(urlsplit(url).path)
    if config:
        return RemoteError(message, f"git config --file {config} --add safe.directory {shlex.quote(found)}")
    return RemoteError(message, f"sudo chown -R $(id -u) {shlex.quote(folder)}")


def _is_remote_fault(errors: str) -> bool:
    """Return whether git's stderr blames the remote, which rules out a damaged local repository."""
    signs = ("does not appear to be a git repository", "fsck error", "remote error", "unpack-objects failed")
    # Over ssh or a local path, git does not prefix a server's broken-ref error with `remote:`.
    return any(sign in errors for sign in (*signs, "(missing necessary objects)"))


def lock_file(errors: str) -> str | None:
    """Return the path of the blocking lock file in git's stderr, or None."""
    found = _LOCK.search(errors)
    return None if found is None else found[1].replace("/./", "/")


def push_failure(done: subprocess.CompletedProcess[str], url: str, repo: Path) -> RepoError:
    """Return the exception for a failed push, based on its status lines and server messages."""
    if lock := lock_file(done.stderr):
        left = (
            f"a ref is locked, possibly after a crash; if no push is running, remove {lock} on the git server"
        )
        return RemoteError(f"{without_credentials(url)}: {left}")
    if limit := _REF_LIMIT.search(done.stderr):
        return TooManyRefsError(int(limit[1]))
    reasons: dict[str, str] = {}
    for line in done.stdout.splitlines():
        flag, _, rest = line.partition("\t")
        if flag == "!":
            refs, _, summary = rest.partition("\t")
            reasons[refs.rpartition(":")[2]] = summary
    if found := _REF_NAME_CONFLICT.search(done.stderr):
        return PushDeclinedError(f"{found[0]}; rename one of the two branches")
    stale = {ref: reason for ref, reason in reasons.items() if _is_push_race(reason)}
    if reasons and not stale:
        stale = dict(_LOST_RACE.findall(done.stderr))
    if stale:
        return PushRaceError(stale)
    if any(_DECLINED.search(reason) or _REWIND_DENIED in reason for reason in reasons.values()):
        text = without_credentials("\n".join(_remote_lines(done.stderr)))
        return PushDeclinedError(
            text or "; ".join(f"{ref}: {reason}" for ref, reason in sorted(reasons.items()))
        )
    # Some rejections are explained only in the status line.
    rejected = (f"remote: {reason}" for reason in sorted({*reasons.values()}))
    return classify_git_error("\n".join((done.stderr, *rejected)), url, repo)


def _is_push_race(reason: str) -> bool:
    if _REWIND_DENIED in reason:
        return False
    signs = ("stale info", "(non-fast-forward)", "fetch first", "failed to update ref", "cannot lock ref")
    return any(sign in reason for sign in (*signs, "incorrect old value", "already exists", "needs force"))


def error_summary(errors: str) -> str:
    """Return the first error line of git's stderr, falling back to the last line."""
    return next(iter(_main_error_line(errors)), "git failed without an error message")


def _main_error_line(errors: str) -> list[str]:
    """Return a list with the most informative stderr line, or [] if there is none."""
    lines = [line.strip() for line in errors.splitlines()]
    lines = [line for line in lines if line not in ("", "error:") and not line.startswith(_BOILERPLATE)]
    headlines = [line for line in lines if _LEVEL.match(line)]
    return [_LEVEL.sub("", line) for line in headlines[:1] or lines[-1:]]
