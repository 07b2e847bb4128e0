"""A person's clone of the mesh repo: how they reach origin, and where what gitmesh fetched itself is kept."""

from __future__ import annotations

import re
import subprocess
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from gitmesh.app.errors import CommandError
from gitmesh.app.log import announce_lock_wait
from gitmesh.repo.git.run import Access, environment, in_repository
from gitmesh.trust.errors import VerificationError

if TYPE_CHECKING:
    from gitmesh.app.workspace.checkout import Checkout
    from gitmesh.deploy.remote_state import Origin, RemoteState
    from gitmesh.trust.root import TrustedRoot


def origin_of(folder: Path) -> str | None:
    """The clone's own `origin`, which is how this person reaches the mesh repo."""
    return _git(folder, "remote", "get-url", "origin")


def remember_host(folder: Path, key: str, host: str) -> None:
    """Keep in the clone's git config how ssh reached the machine that signs with `key`. By that key, it
    holds when the node is renamed, and not for a machine that somebody else puts in its place."""
    _git(folder, "config", "--local", "--", f"gitmesh.{key}.host", host)


def remembered_host(folder: Path, key: str) -> str | None:
    """What `remember_host` kept."""
    return _git(folder, "config", "--local", "--get", f"gitmesh.{key}.host")


def uncommitted(folder: Path, *paths: str) -> bool:
    """Whether a file at or below one of `paths` is new or changed."""
    return _git(folder, "--no-optional-locks", "status", "--porcelain", "-unormal", "--", *paths) is not None


def ever_removed(folder: Path, tip: str, pattern: str) -> bool:
    """Whether a commit up to `tip` removed a file like `pattern`; also where the clone lacks `tip`."""
    listed = ("log", "-1", "--format=%H", "--no-renames", "--diff-filter=D", tip, "--", pattern)
    return _git(folder, "cat-file", "-t", tip) is None or _git(folder, *listed) is not None


def versions_since(folder: Path, added: str, path: str) -> list[bytes]:
    """What the file `path` held in the commit that last wrote the file `added`, and in each that changed it
    since, the oldest first; nothing where `added` is not committed as it is."""
    first = None if uncommitted(folder, added) else _git(folder, "rev-list", "-1", "HEAD", "--", added)
    if first is None:
        return []
    later = _git(folder, "rev-list", "--reverse", f"{first}..HEAD", "--", path) or ""
    return [committed_text(folder, each, path).encode() for each in (first, *later.split())]


def committed_text(folder: Path, commit: str, path: str) -> str:
    """What the file `path` holds in `commit`, without the white space around it; empty where it is none."""
    return _git(folder, "cat-file", "blob", f"{commit}:{path}") or ""


def seen_at_origin(folder: Path, branch: str) -> str | None:
    """The commit at which the clone last saw a branch of origin; after a forced fetch, the one before."""
    ref = f"refs/remotes/origin/{branch}"
    last = _git(folder, "reflog", "show", "-1", "--format=%gs", ref, "--") or ""
    return _git(folder, "rev-parse", "--verify", "--quiet", ref + "@{1}" * last.endswith("forced-update"))


def remote_branch_files(folder: Path, branch: str) -> Mapping[str, bytes] | None:
    """The files of a branch of origin as the clone has it; None where it has none. Raises RepoError."""
    from gitmesh.repo.git.objects import read_files

    commit = _git(folder, "rev-parse", "--verify", "--quiet", f"refs/remotes/origin/{branch}^{{commit}}")
    own = _own(folder)
    return None if commit is None or own is None else read_files(own.parent, commit)


def pushed_at(folder: Path, commit: str) -> int:
    """When this clone pushed `commit` to main, in seconds; 0 where it did not."""
    form = ("--date=unix", "--format=%H %gd %gs")
    output = _git(folder, "reflog", "show", "-1", *form, "refs/remotes/origin/main", "--") or ""
    found = re.fullmatch(rf"{commit} \S+@\{{(\d+)\}} update by push", output)
    return int(found[1]) if found else 0


def stage_with_rotations(folder: Path, written: Collection[str], form: str) -> None:
    """Stage all that was `written` where requests for new values wait to be committed, and say so. They
    belong in one commit: without the requests old values work on, and the requests alone give the new values
    to whoever was to be put out. Where git can't stage them, status says so."""
    if not uncommitted(folder, "rotations.yaml", "rotations.d"):
        return
    if _git(folder, "update-index", "--verbose", "--add", "--remove", "--", *written) and form == "text":
        click.echo("staged the changed files, which must be committed together: git diff --staged")
        click.echo("to undo all uncommitted changes: git stash")


def access_from(folder: Path, credentials: Path | None) -> Access:
    """How a person reaches the mesh's remotes: with a file of `credentials`, and with whatever their own git
    asks for a password in `folder`."""
    return Access(credentials=credentials and credentials.absolute(), helpers=folder)


def open_origin(
    repo: Path | None, url: str | None, credentials: Path | None, now: int, restored: bool
) -> Origin:
    """Origin as seen from the clone at `repo`, or around the current folder; `url` is another address of it.

    What is fetched is kept in the clone's git folder, beside what was seen. Raises CommandError.
    """
    from gitmesh.deploy.remote_state import Origin

    folder = repo or Path()
    own = _own(folder)
    if own is None:
        raise CommandError(f"{folder.resolve()} is not a clone of the mesh repository", "git clone URL")
    url = url or origin_of(folder)
    if url is None:
        raise CommandError(f"{folder.resolve()} has no remote `origin`", "git remote add origin URL")
    access = access_from(folder, credentials)
    return Origin(
        cache=own / "origin.git",
        url=url,
        now=now,
        access=access,
        restored=restored,
        on_wait=announce_lock_wait,
    )


@contextmanager
def look_at_origin(folder: Path) -> Iterator[RemoteState]:
    """What stands on the origin of the clone `folder` now; inside, nobody else works with what was fetched.
    Raises CommandError, `VerificationError` and RepoError."""
    origin = open_origin(folder, None, None, int(time.time()), restored=False)
    with origin.in_turn():
        yield origin.look(readers=False)


@contextmanager
def scratch_repo() -> Iterator[Path]:
    """An empty bare repository to fetch into, which is gone afterwards. Raises RepoError."""
    import tempfile

    from gitmesh.repo.git.transport import init_bare

    with tempfile.TemporaryDirectory(prefix="gitmesh-") as folder:
        cache = Path(folder) / "git"
        init_bare(cache)
        yield cache


def fetch_files(url: str, ref: str, access: Access) -> dict[str, bytes] | None:
    """The files of one of the vault's refs at `url`; None where it is not there. Raises RepoError."""
    from gitmesh.repo.git.objects import read_files
    from gitmesh.repo.git.transport import fetch

    with scratch_repo() as cache:
        commit = fetch(cache, url, [ref], access=access).get(ref)
        return None if commit is None else read_files(cache, commit, 1 << 26)


def root_of(checkout: Checkout) -> TrustedRoot:
    """The newest root in a clone, which goes on from what was seen there before. Raises CommandError."""
    from gitmesh.trust.succession import NEXT

    found = roots_in(checkout)
    if not found and NEXT in checkout.files:
        raise CommandError(f"{NEXT} does not have enough signatures yet", "gitmesh trust sign --key FILE")
    if not found:
        raise CommandError("main has no trust/1.root.json: genesis has not run yet", "gitmesh genesis")
    return found[-1]


def roots_in(checkout: Checkout, *, keep: bool = True) -> tuple[TrustedRoot, ...]:
    """The roots in a clone, from the first on; `keep`: remember the first one for the next time. Raises
    CommandError where they do not go on from what was seen there before."""
    from gitmesh.trust.anchor import Anchor, root_chain

    own = _own(checkout.folder)
    try:
        chain = root_chain(checkout.files)
        if own is not None:
            anchor = Anchor(own / "origin.roots.json")
            (anchor.begin if keep else anchor.check)(chain)
    except VerificationError as wrong:
        raise CommandError(f"trust/: {wrong.message}", "gitmesh check") from None
    return chain


def removed_roots(folder: Path) -> list[TrustedRoot]:
    """The roots that a clone had before they were removed for a new beginning, as far as they can be read."""
    from gitmesh.trust.root import open_root

    removal = _git(folder, "rev-list", "-1", "HEAD", "--", "trust/1.root.json")
    if removal is None:
        return []
    commit = "HEAD" if _git(folder, "cat-file", "-t", "HEAD:trust/1.root.json") else f"{removal}^"
    roots: list[TrustedRoot] = []
    with suppress(VerificationError):
        while text := committed_text(folder, commit, f"trust/{len(roots) + 1}.root.json"):
            roots.append(open_root(text.encode()))
    return roots


def check_not_behind(checkout: Checkout, version: int) -> None:
    """Raise CommandError where origin or a commit had a newer root than the clone's `version`: a second one
    under its number would count nowhere."""
    from gitmesh.app.workspace.git_hints import irreversible_refusals

    path = f"trust/{version + 1}.root.json"
    reverted = any(each.subject == path for each in irreversible_refusals(checkout, merged=False))
    if reverted or _origin_had(checkout, version + 1):
        raise CommandError(
            f"this clone is missing {path}, which was already pushed to origin\n"
            "a trust change cannot be reverted; undo it with another `gitmesh trust` command\n"
            f"if a commit removed the file, restore it: git checkout $(git rev-list -1 HEAD -- {path})^ -- "
            f"{path}",
            "git pull",
        )


def root_warnings(checkout: Checkout, version: int) -> list[str]:
    """Why nodes may go by another root than the clone's newest, `version`. Origin is not asked."""
    removal = _git(checkout.folder, "rev-list", "-1", "HEAD", "--", f"trust/{version + 1}.root.json")
    if _origin_had(checkout, version + 1) or (removal and _has_root(checkout, f"{removal}^", version + 1)):
        return [
            f"this clone is missing trust root {version + 1}; if it was deployed, nodes keep using it even "
            "after a revert: git pull && gitmesh status"
        ]
    if _deployed(checkout, 1) and not _deployed(checkout, version):
        return [
            f"trust root {version} is not deployed as of the last fetch, so it is not in effect yet: "
            "gitmesh status"
        ]
    return []


def _origin_had(checkout: Checkout, version: int) -> bool:
    from gitmesh.trust.anchor import Anchor

    own = _own(checkout.folder)
    if own is None:
        return False
    return Anchor(own / "origin.roots.json").count() >= version or _deployed(checkout, version)


def _deployed(checkout: Checkout, version: int) -> bool:
    """Whether the deploy branch, as last fetched, has that root."""
    return _has_root(checkout, f"refs/remotes/origin/{checkout.mesh.branch}", version)


def _has_root(checkout: Checkout, commit: str, version: int) -> bool:
    """Whether `commit` has that root, and the mesh has not begun anew since."""
    first = "trust/1.root.json"
    if _git(checkout.folder, "cat-file", "-t", f"{commit}:trust/{version}.root.json") is None:
        return False
    return committed_text(checkout.folder, commit, first) == checkout.files[first].decode().strip()


def _own(folder: Path) -> Path | None:
    """Where gitmesh keeps what is its own in a clone; None where `folder` is in none."""
    found = _git(folder, "rev-parse", "--path-format=absolute", "--git-common-dir")
    return None if found is None else Path(found) / "gitmesh"


def _git(folder: Path, *arguments: str) -> str | None:
    """What git prints; None where it fails or prints nothing."""
    command = [*in_repository(folder), *arguments]
    done = subprocess.run(command, env=environment(None), capture_output=True, text=True, check=False)
    return (done.stdout.strip() or None) if done.returncode == 0 else None
