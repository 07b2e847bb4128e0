"""Fetch into and push from bare repositories with the git command.

Refs are requested by name, so a node receives only its own; libgit2 would receive every ref and ignores SSH
configuration. Remote data is untrusted. Every object is checked, and git runs under limits
(`repo/git/run.py`) because a small pack can expand to hundreds of megabytes. Nothing is checked out, since
that would create a commit's links.
"""

from __future__ import annotations

import functools
import re
import subprocess
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from gitmesh.repo.git.error_messages import (
    classify_git_error,
    error_summary,
    local_disk_error,
    lock_file,
    push_failure,
)
from gitmesh.repo.git.ref_files import loose_refs
from gitmesh.repo.git.ref_listing import listing_arguments, traced_refs, without_trace
from gitmesh.repo.git.run import (
    AS_RECEIVER,
    OWN_CONFIG,
    Access,
    DamagedRepoError,
    DiskFullError,
    PushDeclinedError,
    PushRaceError,
    RemoteError,
    RepoError,
    ResourceLimits,
    TooManyRefsError,
    environment,
    is_local,
    remove_git_leftovers,
    run_git,
    without_credentials,
)

__all__ = [
    "FORMATS",
    "OWN_CONFIG",
    "PACKS",
    "Access",
    "DamagedRepoError",
    "DiskFullError",
    "PushDeclinedError",
    "PushRaceError",
    "RemoteError",
    "RepoError",
    "ResourceLimits",
    "Update",
    "environment",
    "fetch",
    "init_bare",
    "is_shallow",
    "push",
    "rebuild",
    "remote_refs",
    "up_to_date_refs",
    "without_credentials",
]

PACKS = 50
"""Maximum number of packs before repacking."""
MAX_LOOSE_PER_FOLDER = 20
"""Maximum loose objects before repacking, sampled in one of the 256 evenly filled directories."""
MAX_GLOB_REFS = 50
"""Maximum refs for `_optional_refspecs`. At about 90 arguments each, hundreds would overflow a command."""
_SHALLOW_MAX_AGE_SECONDS = 7 * 86_400
"""How long a server is assumed to keep unreachable commits. git keeps them for 14 days."""
_PUSH_BATCH = 50
"""Refs per push that is not atomic. Gitea runs a hook for each ref, so hundreds exceed the time limit."""
_LOCK_WAIT_SECONDS = 3.0
"""Time for a concurrent push to release a ref. Older locks are considered stale."""
FORMATS = {"GIT_DEFAULT_HASH": "sha1", "GIT_DEFAULT_REF_FORMAT": "files"}
"""The repository formats that pygit2 reads. git 3.0 has different defaults."""
_STATUS_LINE = re.compile(r"^ (.) (?:\[[^\]]*\]|\S+) +(\S+) +-> ", re.MULTILINE)
_REF = re.compile(r"refs/[A-Za-z0-9_][A-Za-z0-9_./*-]*(?<![/.])(?<!\.lock)", re.ASCII)
_MISSING_REF = re.compile(r"couldn't find remote ref (\S+)")
_NAME_CHARACTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./!\"#$%&'()+,;<=>@`{|}"


class Update(Struct, frozen=True):
    """A ref update in a push. `new` is a local commit, or None to delete the ref.

    `expect` is the required current commit (`""`: the ref must not exist) and permits any update. Without it,
    a non-fast-forward update needs `force`.
    """

    ref: str
    new: str | None
    expect: str | None = None
    force: bool = False


def init_bare(path: Path) -> None:
    """Create a gitmesh-owned bare repository without hooks, unless it already exists."""
    if (path / OWN_CONFIG).exists() and (path / "HEAD").exists():
        return
    try:
        # Mark ownership first, so that a repository left incomplete by a kill can be rebuilt.
        path.mkdir(parents=True, exist_ok=True)
        (path / OWN_CONFIG).touch()
    except OSError as error:
        message = f"cannot create a repository at {path}: {error.strerror}"
        raise local_disk_error(str(error.strerror), path) or RepoError(message) from None
    arguments = ["git", "init", "--quiet", "--bare", "--template=", "--initial-branch=main", "--", str(path)]
    done = subprocess.run(arguments, env=environment() | FORMATS, capture_output=True, text=True, check=False)
    if done.returncode:
        message = f"cannot create a repository at {path}: {error_summary(done.stderr)}"
        raise local_disk_error(done.stderr, path) or RepoError(message)


def rebuild(path: Path) -> None:
    """Empty and recreate a repository from `init_bare`, keeping its configuration if valid.

    Only fetched data is lost. Raises `RepoError` if gitmesh did not create the repository.
    """
    if not (path / OWN_CONFIG).is_file():
        raise RepoError(f"{path} was not created by gitmesh, so it was left unchanged", f"git -C {path} fsck")
    import shutil  # lazy: keeps idle pulls fast

    readable = ["git", "config", "--file", str(path / OWN_CONFIG), "--list"]
    if subprocess.run(readable, env=environment(), capture_output=True, check=False).returncode:
        (path / OWN_CONFIG).write_bytes(b"")
    for entry in path.iterdir():
        if entry.name == OWN_CONFIG:
            continue
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        else:
            entry.unlink()
    init_bare(path)


def fetch(
    repo: Path,
    remote_url: str,
    refspecs: Sequence[str],
    limits: ResourceLimits | None = None,
    access: Access | None = None,
    *,
    newest: bool = False,
    depth: int = 0,
) -> dict[str, str]:
    """Fetch refs by name, and return the commit of each remote ref that exists.

    A refspec is `refs/x` or `refs/x:refs/y`. It is always forced, because counters in the documents decide
    which is newer. `refs/x/*:refs/y/*` fetches all matches and prunes `refs/y/`. Above `MAX_GLOB_REFS`, a
    missing ref costs two extra connections. `newest` skips history and receives changed files as deltas.
    `depth` sets the number of commits to keep for each ref, and can deepen a shallow repository.

    The caller must have exclusive use of `repo`. Raises `RemoteError`, `DamagedRepoError`, `DiskFullError`.
    """
    pairs = dict(_split_refspec(refspec) for refspec in refspecs)
    if not pairs:
        return {}
    _validate_ref_names(name for pair in pairs.items() for name in pair)
    remote_url, limits, access = _absolute_url(remote_url), limits or ResourceLimits(), access or Access()
    run = functools.partial(
        _run_fetch,
        repo,
        remote_url,
        prune=any("*" in source for source in pairs),
        depth=1 if newest and not is_shallow(repo) else depth,
        limits=limits,
        access=access,
    )
    exact = len(pairs) > MAX_GLOB_REFS
    done = run(_exact_refspecs(pairs) if exact else _optional_refspecs(pairs))
    if exact and done.returncode and _MISSING_REF.search(done.stderr):
        folders = sorted({f"{source.rpartition('/')[0]}/*" for source in pairs})
        listed = remote_refs(remote_url, folders, limits, access, cache=repo)
        pairs = {source: target for source, target in pairs.items() if "*" in source or source in listed}
        if not pairs:
            return {}
        done = run(_exact_refspecs(pairs))
    present = pairs
    if not exact:
        shown = {match.group(2) for match in _STATUS_LINE.finditer(done.stderr)}
        present = {
            source: pairs[source] for source in pairs if "*" in source or _short_ref_name(source) in shown
        }
    # With `--depth`, git exits with 1 and no message if none of the refs exist.
    nothing = newest and not exact and done.returncode == 1 and not done.stderr.strip()
    if done.returncode and not nothing:
        remove_git_leftovers(repo)
        raise local_disk_error(done.stderr, repo) or classify_git_error(done.stderr, remote_url, repo)
    _compact(repo, limits)
    return _fetched_commits(repo, present)


def up_to_date_refs(repo: Path, listed: Mapping[str, str]) -> dict[str, str]:
    """Return the `listed` remote refs that match the local refs, or {} on errors, which a fetch reports."""
    try:
        _validate_ref_names(listed)
        here = _local_refs(repo, list(listed)) if listed else {}
    except RepoError:
        return {}
    return {ref: commit for ref, commit in listed.items() if here.get(ref) == commit}


def push(
    repo: Path,
    remote_url: str,
    updates: Sequence[Update],
    *,
    atomic: bool = False,
    limits: ResourceLimits | None = None,
    access: Access | None = None,
) -> None:
    """Push `updates` in order, in batches or as one transaction if `atomic`.

    If the remote limits the refs per push, each batch of that size is a separate transaction.

    Raises `PushRaceError` if a ref does not match `expect` or cannot fast-forward, `PushDeclinedError` if a
    hook rejects the push, and `RemoteError` otherwise.
    """
    _validate_ref_names(update.ref for update in updates)
    remote_url, limits, access = _absolute_url(remote_url), limits or ResourceLimits(), access or Access()
    size = len(updates) if atomic else _PUSH_BATCH
    while updates:
        try:
            _push_batch(repo, remote_url, updates[:size], atomic=atomic, limits=limits, access=access)
            updates = updates[size:]
        except TooManyRefsError as error:
            if error.limit >= size:
                raise
            size = error.limit


def _push_batch(
    repo: Path,
    remote_url: str,
    updates: Sequence[Update],
    *,
    atomic: bool,
    limits: ResourceLimits,
    access: Access,
) -> None:
    leases = [
        f"--force-with-lease={update.ref}:{update.expect}" for update in updates if update.expect is not None
    ]
    specs = [f"{_force_prefix(update)}{update.new or ''}:{update.ref}" for update in updates]
    arguments = (
        ["push", "--porcelain", "--no-verify", "--no-signed", "--no-follow-tags", "--recurse-submodules=no"]
        + ["--atomic"] * atomic
        + [f"--receive-pack=git {AS_RECEIVER} receive-pack"] * is_local(remote_url)
        + [*leases, "--", remote_url, *specs]
    )
    done = run_git(arguments, remote_url, repo, limits, access)
    if done.returncode and lock_file(done.stderr):
        time.sleep(_LOCK_WAIT_SECONDS)
        done = run_git(arguments, remote_url, repo, limits, access)
    if done.returncode:
        raise push_failure(done, remote_url, repo)


def _force_prefix(update: Update) -> str:
    """Return `+` for a forced update without a lease. A `+` would make git ignore the lease."""
    return "+" if update.force and update.expect is None else ""


def remote_refs(
    url: str,
    patterns: Sequence[str] = (),
    limits: ResourceLimits | None = None,
    access: Access | None = None,
    *,
    cache: Path | None = None,
) -> dict[str, str]:
    """Return commits by remote ref, filtered by optional `patterns`. Raises `RemoteError`.

    The remote sends all of its refs, unless git has a working repository as `cache`. That is only read.
    """
    _validate_ref_names(patterns)
    url, limits, access = _absolute_url(url), limits or ResourceLimits(), access or Access()
    if cache is not None and (listed := _list_by_prefix(cache, url, patterns, limits, access)) is not None:
        return listed
    arguments = ["ls-remote", "--refs", "--quiet", "--", url, *patterns]
    done = run_git(arguments, url, None, limits, access)
    if done.returncode:
        raise classify_git_error(done.stderr, url, None, config=access.config)
    lines = (line.split("\t", 1) for line in done.stdout.splitlines())
    return {name: commit for commit, name in lines}


def _list_by_prefix(
    cache: Path, url: str, patterns: Sequence[str], limits: ResourceLimits, access: Access
) -> dict[str, str] | None:
    """Return the remote's matching refs, or None if `cache` is unusable or git's trace is unreadable."""
    if not (cache / "HEAD").exists():
        return None
    done = run_git(listing_arguments(url, patterns), url, cache, limits, access)
    if not done.returncode:
        return traced_refs(done.stderr, patterns)
    error = classify_git_error(without_trace(done.stderr), url, cache)
    if isinstance(error, DamagedRepoError):
        return None
    raise error


def _validate_ref_names(refs: Iterable[str]) -> None:
    """Raise `RepoError` for a ref name that is unsafe to pass to git."""
    for ref in refs:
        if not _REF.fullmatch(ref) or any(forbidden in ref for forbidden in ("..", "//", "/.", ".lock/")):
            raise RepoError(f"{ref!a} is not a valid ref name")


def _run_fetch(
    repo: Path,
    url: str,
    specs: Sequence[str],
    *,
    prune: bool,
    depth: int,
    limits: ResourceLimits,
    access: Access,
) -> subprocess.CompletedProcess[str]:
    """Run `git fetch`. Retry after removing stale locks, and with full history if `depth` fails."""
    options = [
        *("--verbose", "--no-tags", "--no-write-fetch-head", "--no-recurse-submodules"),
        *("--no-auto-maintenance", "--no-show-forced-updates", "--jobs=1"),
        "--prune" if prune else "--no-prune",
        *([f"--depth={depth}"] if depth else []),
    ]
    arguments = ["fetch", *options, "--", url, *specs]
    done = run_git(arguments, url, repo, limits, access)
    if done.returncode and ".lock': File exists" in done.stderr:
        remove_git_leftovers(repo)
        done = run_git(arguments, url, repo, limits, access)
    if done.returncode == 1 and depth:
        # With `--depth`, git fails without a message if none of the refs exist.
        arguments.remove(f"--depth={depth}")
        done = run_git(arguments, url, repo, limits, access)
    return done


def is_shallow(repo: Path) -> bool:
    """Return whether the repository has a recent shallow marker.

    The server computes deltas between parentless commits only for shallow clients, and only while it has the
    marked commit. Passing `--depth` every time would triple the cost of an idle fetch.

    An expired marker must stay in place, because the next fetch marks only the refs that changed.
    """
    try:
        return time.time() - (repo / "shallow").stat().st_mtime < _SHALLOW_MAX_AGE_SECONDS
    except FileNotFoundError:
        return False


def _split_refspec(refspec: str) -> tuple[str, str]:
    source, _, target = refspec.removeprefix("+").partition(":")
    return source, target or source


def _exact_refspecs(pairs: Mapping[str, str]) -> list[str]:
    return [f"+{source}:{target}" for source, target in pairs.items()]


def _optional_refspecs(pairs: Mapping[str, str]) -> list[str]:
    """Return refspecs that fetch each source without failing if it is missing.

    Each source becomes a glob, which may match nothing. Negative refspecs, one per following character,
    exclude longer names that were not requested.
    """
    asked = [source.partition("*") for source in pairs]
    specs = []
    for source, target in pairs.items():
        if "*" in source:
            specs.append(f"+{source}:{target}")
            continue
        specs.append(f"+{source}*:{target}*")
        beyond = (source + character for character in _NAME_CHARACTERS)
        specs += [f"^{each}*" for each in beyond if not _is_prefix_requested(each, asked)]
    return specs


def _is_prefix_requested(prefix: str, asked: Sequence[tuple[str, str, str]]) -> bool:
    """Return whether any requested ref or glob covers a name that starts with `prefix`."""
    return any(head.startswith(prefix) or (star and prefix.startswith(head)) for head, star, _ in asked)


def _short_ref_name(ref: str) -> str:
    """Return `ref` as git abbreviates it in fetch output."""
    for prefix in ("refs/heads/", "refs/tags/", "refs/remotes/"):
        ref = ref.removeprefix(prefix)
    return ref


def _fetched_commits(repo: Path, pairs: Mapping[str, str]) -> dict[str, str]:
    """Return commits by remote ref, read from the local targets in `pairs`."""
    refs = _local_refs(repo, [_strip_glob(target) for target in pairs.values()])
    commits: dict[str, str] = {}
    for source, target in pairs.items():
        head, star, tail = target.partition("*")
        if star:
            names = [name for name in refs if name.startswith(head) and name.endswith(tail)]
            found = {
                source.replace("*", name[len(head) : len(name) - len(tail)]): refs[name] for name in names
            }
        elif target in refs:
            found = {source: refs[target]}
        else:
            raise DamagedRepoError(f"{repo}: cannot read {target} after fetching it")
        commits |= found
    return commits


def _strip_glob(target: str) -> str:
    """Return the ref directory above the `*` in `target`, or `target` itself if it has none."""
    head, star, _ = target.partition("*")
    return head.rpartition("/")[0] if star else target


def _local_refs(repo: Path, patterns: Sequence[str]) -> dict[str, str]:
    """Return commits by name for the local refs at or below `patterns`."""
    if (loose := loose_refs(repo, patterns)) is not None:
        return loose
    done = subprocess.run(
        ["git", f"--git-dir={repo}", "for-each-ref", "--format=%(refname) %(objectname)", *patterns],
        env=environment(),
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise DamagedRepoError(
            f"{repo}: cannot read the repository's refs", f"git --git-dir={repo} fsck --full"
        )
    return {name: commit for name, _, commit in (line.partition(" ") for line in done.stdout.splitlines())}


def _absolute_url(url: str) -> str:
    return str(Path(url).absolute()) if url.startswith(("./", "../")) else url


def _compact(repo: Path, limits: ResourceLimits) -> None:
    """Repack and prune if there are too many packs or loose objects. Nothing else collects garbage.

    Also repack if the packs other than the largest exceed the file size limit, so that a remote cannot fill
    the disk with unreachable data (S31).
    """
    sizes = [pack.stat().st_size for pack in repo.glob("objects/pack/*.pack")]
    few = len(sizes) <= PACKS and sum(sizes) - max(sizes, default=0) <= limits.file
    few = few and sum(1 for _ in repo.glob("objects/17/*")) <= MAX_LOOSE_PER_FOLDER
    if few or not (repo / OWN_CONFIG).exists():
        return
    for arguments in (["repack", "-a", "-d", "-q", "--no-write-bitmap-index"], ["prune", "--expire=now"]):
        done = run_git(arguments, "", repo, limits, Access())
        if done.returncode:
            remove_git_leftovers(repo)
            raise classify_git_error(done.stderr, "", repo)
