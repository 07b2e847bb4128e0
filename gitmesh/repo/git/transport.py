"""The `git` command into and out of a bare repository, never a checkout.

It asks for refs by name, so that a node receives its own and nothing of the others; libgit2 would be told
every ref of the remote, and knows no ssh configuration. What a remote sends is hostile: it is checked object
by object, and the child that takes it in runs under limits (`repo/git/run.py`), since a small pack can unpack
to hundreds of megabytes. A checkout would write whatever links a commit has.
"""

from __future__ import annotations

import functools
import re
import subprocess
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.repo.git.error_messages import failure, last_line, local_disk_error, lock_file, push_failure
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
    environment,
    is_local,
    run_git,
    sweep,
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
    "push",
    "rebuild",
    "remote_refs",
    "up_to_date_refs",
    "without_credentials",
]

PACKS = 50
"""So many packs are left as they are."""
LOOSE = 20
"""So many objects are left as files of their own in one of the 256 folders of them, which fill alike."""
FEW = 50
"""Up to so many refs are asked for in a form that fails for none that is not there. It takes some ninety
arguments for each, which for hundreds of refs is more than a command may have."""
_TOLD = 7 * 86_400
"""For so many seconds a server is taken to have what no ref names any more; git keeps it for 14 days."""
_LOCKED = 3.0
"""Seconds in which another push lets go of a ref. A lock that stands longer was left behind."""
FORMATS = {"GIT_DEFAULT_HASH": "sha1", "GIT_DEFAULT_REF_FORMAT": "files"}
"""What pygit2 reads; the defaults of git 3.0 are others."""
_STATUS_LINE = re.compile(r"^ (.) (?:\[[^\]]*\]|\S+) +(\S+) +-> ", re.MULTILINE)
_REF = re.compile(r"refs/[A-Za-z0-9_][A-Za-z0-9_./*-]*(?<![/.])(?<!\.lock)", re.ASCII)
_COMMIT = re.compile(r"[0-9a-f]{40}")
_MISSING_REF = re.compile(r"couldn't find remote ref (\S+)")
_NAME_CHARACTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./!\"#$%&'()+,;<=>@`{|}"


class Update(Struct, frozen=True):
    """One ref of a push: `new` is a commit of the local repository, None deletes the ref.

    `expect` is the commit the ref must have now (`""`: it must not exist), and then it may go anywhere;
    None asks nothing, and only `force` lets it go elsewhere than forward.
    """

    ref: str
    new: str | None
    expect: str | None = None
    force: bool = False


def init_bare(path: Path) -> None:
    """Make `path` a bare repository of our own, where it is none yet; no template, so no hooks."""
    if (path / OWN_CONFIG).exists() and (path / "HEAD").exists():
        return
    try:
        # First what says that it is ours, so that one which a kill left half made can be made anew.
        path.mkdir(parents=True, exist_ok=True)
        (path / OWN_CONFIG).touch()
    except OSError as error:
        message = f"cannot create a repository at {path}: {error.strerror}"
        raise local_disk_error(str(error.strerror), path) or RepoError(message) from None
    arguments = ["git", "init", "--quiet", "--bare", "--template=", "--initial-branch=main", "--", str(path)]
    done = subprocess.run(arguments, env=environment() | FORMATS, capture_output=True, text=True, check=False)
    if done.returncode:
        message = f"cannot create a repository at {path}: {last_line(done.stderr)}"
        raise local_disk_error(done.stderr, path) or RepoError(message)


def rebuild(path: Path) -> None:
    """Empty a repository made by `init_bare` and make it anew; its own configuration stays if git reads it.

    It holds nothing but what was fetched. Raises RepoError for a repository that is not ours.
    """
    if not (path / OWN_CONFIG).is_file():
        raise RepoError(f"{path} was not created by gitmesh, so it was left unchanged", f"git -C {path} fsck")
    import shutil  # here, since a pull with nothing new imports next to nothing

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
) -> dict[str, str]:
    """Fetch refs by their exact names; gives the commit of each remote ref that exists.

    A refspec is `refs/x` or `refs/x:refs/y`, and always forced: what is newer is told by counters inside.
    A ref that the remote lacks is absent from the answer; among more than `FEW`, it takes
    two more connections to find the others. The controller may ask for `refs/x/*:refs/y/*`: it gets every ref
    there is, and what the remote no longer has goes from `refs/y/`. With `newest` no history is wanted, and
    of a file that changed its changes alone are received. The caller holds the repository alone.
    Raises RemoteError, DamagedRepoError, DiskFullError.
    """
    pairs = dict(_pair(refspec) for refspec in refspecs)
    if not pairs:
        return {}
    _refuse_unsafe(name for pair in pairs.items() for name in pair)
    remote_url, limits, access = _absolute(remote_url), limits or ResourceLimits(), access or Access()
    run = functools.partial(
        _fetch,
        repo,
        remote_url,
        prune=any("*" in source for source in pairs),
        shallow=newest and not _is_shallow(repo),
        limits=limits,
        access=access,
    )
    exact = len(pairs) > FEW
    done = run(_exactly(pairs) if exact else _may_be_absent(pairs))
    if exact and done.returncode and _MISSING_REF.search(done.stderr):
        folders = sorted({f"{source.rpartition('/')[0]}/*" for source in pairs})
        same_way = replace(access, config=access.config or repo / OWN_CONFIG)
        listed = remote_refs(remote_url, folders, limits, same_way)
        pairs = {source: target for source, target in pairs.items() if "*" in source or source in listed}
        if not pairs:
            return {}
        done = run(_exactly(pairs))
    present = pairs
    if not exact:
        shown = {match.group(2) for match in _STATUS_LINE.finditer(done.stderr)}
        present = {source: pairs[source] for source in pairs if "*" in source or _shown(source) in shown}
    # With `--depth` git ends with 1, and without a word, where nothing of what it was asked for is there.
    nothing = newest and not exact and done.returncode == 1 and not done.stderr.strip()
    if done.returncode and not nothing:
        sweep(repo)
        raise local_disk_error(done.stderr, repo) or failure(done.stderr, remote_url, repo)
    _compact(repo, limits)
    return _fetched(repo, present)


def up_to_date_refs(repo: Path, listed: Mapping[str, str]) -> dict[str, str]:
    """Those refs of `listed`, as `remote_refs` gave them, that are at the same commit in `repo`: a fetch of
    them would be a connection for nothing. None where that can't be told: the fetch then says why."""
    try:
        _refuse_unsafe(listed)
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
    """Push `updates`, all or none of them where `atomic`.

    Raises PushRaceError where a ref is not where its `expect` said or would not go forward, PushDeclinedError
    where the remote's hook refuses, RemoteError otherwise.
    """
    _refuse_unsafe(update.ref for update in updates)
    remote_url = _absolute(remote_url)
    leases = [
        f"--force-with-lease={update.ref}:{update.expect}" for update in updates if update.expect is not None
    ]
    specs = [f"{_plus(update)}{update.new or ''}:{update.ref}" for update in updates]
    arguments = (
        ["push", "--porcelain", "--no-verify", "--no-signed", "--no-follow-tags", "--recurse-submodules=no"]
        + ["--atomic"] * atomic
        + [f"--receive-pack=git {AS_RECEIVER} receive-pack"] * is_local(remote_url)
        + [*leases, "--", remote_url, *specs]
    )
    limits, access = limits or ResourceLimits(), access or Access()
    done = run_git(arguments, remote_url, repo, limits, access)
    if done.returncode and lock_file(done.stderr):
        time.sleep(_LOCKED)
        done = run_git(arguments, remote_url, repo, limits, access)
    if done.returncode:
        raise push_failure(done, remote_url, repo)


def _plus(update: Update) -> str:
    """git forgets a lease where the refspec has a `+`, and needs none where it has a lease."""
    return "+" if update.force and update.expect is None else ""


def remote_refs(
    url: str,
    patterns: Sequence[str] = (),
    limits: ResourceLimits | None = None,
    access: Access | None = None,
) -> dict[str, str]:
    """The remote's refs that match any pattern (as in git-ls-remote), all of them without one.

    The remote sends the name of every ref it has, so a node asks with `fetch`. Raises RemoteError.
    """
    _refuse_unsafe(patterns)
    url = _absolute(url)
    arguments = ["ls-remote", "--refs", "--quiet", "--", url, *patterns]
    done = run_git(arguments, url, None, limits or ResourceLimits(), access or Access())
    if done.returncode:
        raise failure(done.stderr, url, None, config=(access or Access()).config)
    lines = (line.split("\t", 1) for line in done.stdout.splitlines())
    return {name: commit for commit, name in lines}


def _refuse_unsafe(refs: Iterable[str]) -> None:
    """Raise RepoError for a name that is no plain ref's, before git sees it."""
    for ref in refs:
        if not _REF.fullmatch(ref) or any(wrong in ref for wrong in ("..", "//", "/.", ".lock/")):
            raise RepoError(f"{ref!a} is not a valid ref name")


def _fetch(
    repo: Path,
    url: str,
    specs: Sequence[str],
    *,
    prune: bool,
    shallow: bool,
    limits: ResourceLimits,
    access: Access,
) -> subprocess.CompletedProcess[str]:
    options = [
        *("--verbose", "--no-tags", "--no-write-fetch-head", "--no-recurse-submodules"),
        *("--no-auto-maintenance", "--no-show-forced-updates", "--jobs=1"),
        "--prune" if prune else "--no-prune",
        *(["--depth=1"] if shallow else []),
    ]
    arguments = ["fetch", *options, "--", url, *specs]
    done = run_git(arguments, url, repo, limits, access)
    if done.returncode and ".lock': File exists" in done.stderr:
        sweep(repo)
        done = run_git(arguments, url, repo, limits, access)
    if done.returncode == 1 and shallow:
        # With a depth git fails, without a word, where the remote has none of the refs.
        arguments.remove("--depth=1")
        done = run_git(arguments, url, repo, limits, access)
    return done


def _is_shallow(repo: Path) -> bool:
    """Whether git will tell the remote that this is a shallow clone, by a commit that it still has.

    Between commits without a parent git's server looks for what they share only where it is told so, and a
    `--depth` in each fetch would triple the work of one that brings nothing.
    """
    marker = repo / "shallow"
    try:
        if time.time() - marker.stat().st_mtime < _TOLD:
            return True
        marker.unlink()
    except FileNotFoundError:
        pass
    return False


def _pair(refspec: str) -> tuple[str, str]:
    source, _, target = refspec.removeprefix("+").partition(":")
    return source, target or source


def _exactly(pairs: Mapping[str, str]) -> list[str]:
    return [f"+{source}:{target}" for source, target in pairs.items()]


def _may_be_absent(pairs: Mapping[str, str]) -> list[str]:
    """Refspecs that take each source where it exists and don't fail where it doesn't.

    A glob may match nothing; what it would match beyond the source is taken away again, by the character
    that follows, unless it is asked for as well.
    """
    asked = [source.partition("*") for source in pairs]
    specs = []
    for source, target in pairs.items():
        if "*" in source:
            specs.append(f"+{source}:{target}")
            continue
        specs.append(f"+{source}*:{target}*")
        beyond = (source + character for character in _NAME_CHARACTERS)
        specs += [f"^{each}*" for each in beyond if not _is_asked(each, asked)]
    return specs


def _is_asked(beyond: str, asked: Sequence[tuple[str, str, str]]) -> bool:
    """Whether some name that begins with `beyond` is asked for too."""
    return any(head.startswith(beyond) or (star and beyond.startswith(head)) for head, star, _ in asked)


def _shown(ref: str) -> str:
    """A ref as git shows it in the lines of a fetch."""
    for prefix in ("refs/heads/", "refs/tags/", "refs/remotes/"):
        ref = ref.removeprefix(prefix)
    return ref


def _fetched(repo: Path, pairs: Mapping[str, str]) -> dict[str, str]:
    """The commits of the remote refs that were just fetched, read where they went."""
    refs = _local_refs(repo, [_below(target) for target in pairs.values()])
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


def _below(target: str) -> str:
    head, star, _ = target.partition("*")
    return head.rpartition("/")[0] if star else target


def _local_refs(repo: Path, patterns: Sequence[str]) -> dict[str, str]:
    """Names and commits of the refs that are a pattern or lie below it."""
    # A ref's own file counts before packed-refs, and reading it spares each fetch a process.
    with suppress(OSError, ValueError):
        loose = {name: (repo / name).read_text("ascii").strip() for name in patterns}
        if all(map(_COMMIT.fullmatch, loose.values())):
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


def _absolute(url: str) -> str:
    return str(Path(url).absolute()) if url.startswith(("./", "../")) else url


def _compact(repo: Path, limits: ResourceLimits) -> None:
    """Keep only what a ref reaches, in one pack: each fetch of something new leaves a pack, each push loose
    objects, and nothing else tidies here.

    Many of either are a reason, and so is one file's limit beside the largest pack: a remote that sends what
    nobody needs is not to fill the disk (S31).
    """
    sizes = [pack.stat().st_size for pack in repo.glob("objects/pack/*.pack")]
    few = len(sizes) <= PACKS and sum(sizes) - max(sizes, default=0) <= limits.file
    few = few and sum(1 for _ in repo.glob("objects/17/*")) <= LOOSE
    if few or not (repo / OWN_CONFIG).exists():
        return
    for arguments in (["repack", "-a", "-d", "-q", "--no-write-bitmap-index"], ["prune", "--expire=now"]):
        done = run_git(arguments, "", repo, limits, Access())
        if done.returncode:
            sweep(repo)
            raise failure(done.stderr, "", repo)
