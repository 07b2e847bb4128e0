"""Load the last deployment's record, which `check` and `plan` use for resolution."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path

import msgspec

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.model import size_limits
from gitmesh.core.model.codec import DecodeError
from gitmesh.core.model.record import EMPTY, Record, from_json
from gitmesh.repo.conversions.records import complete_record, supplement_paths
from gitmesh.repo.git.history import files_at
from gitmesh.repo.git.ref_files import stored_commit
from gitmesh.repo.git.run import SHA256_UNSUPPORTED, RepoError, query_git, raise_if_dubious_ownership

_BRANCH = re.compile(r"[A-Za-z0-9][A-Za-z0-9._/-]{0,99}")
_DEPLOYS_PER_READ = 100


def last_record(repo: Path, branch: str = "deploy", mesh: str | None = None) -> tuple[Record, str]:
    """Return the last fetched record, or an empty one, and a description of its source.

    A bare repository uses its own branch. Raises `RepoError` if the record is unreadable or does not match
    the optional mesh id `mesh`.
    """
    branch = branch if _BRANCH.fullmatch(branch) else "deploy"
    if tip := stored_commit(repo, f"refs/remotes/origin/{branch}"):
        return _record_at_tip(repo, branch, mesh, tip)
    return _load_record(repo, branch, mesh)


@lru_cache(maxsize=1)  # a command asks again after a fetch, and for each commit that it opens
def _record_at_tip(repo: Path, branch: str, mesh: str | None, _tip: str) -> tuple[Record, str]:
    return _load_record(repo, branch, mesh)


def _load_record(repo: Path, branch: str, mesh: str | None) -> tuple[Record, str]:
    refs = {f"refs/remotes/origin/{branch}": f"origin/{branch}"}
    output = _git(repo, "rev-parse", "--is-bare-repository", "--show-object-format")
    if output is None:
        return EMPTY, f"empty, because {repo} is not a git repository"
    bare, names = output.split()
    if names != b"sha1":
        raise RepoError(f"{repo}: {SHA256_UNSUPPORTED}", _sha1_conversion_command(repo))
    if bare == b"true":
        refs[f"refs/heads/{branch}"] = branch
    for ref, shown in refs.items():
        found = _find_record_blob(repo, ref)
        if found is not None:
            commit, blob = found
            record = _read_record(repo, shown, blob, mesh)
            record = complete_record(
                apply_confirmations(record, _confirmed_moves(repo, ref)),
                _read_files(repo, ref, supplement_paths(record)),
            )
            return record, f"{shown} at {commit[:12]}, as last fetched"
    return EMPTY, f"empty, because branch `{branch}` has not been fetched from origin"


def record_at(repo: Path, commit: str) -> Record:
    """Return the unverified record in an earlier commit of the deploy branch. Raises `RepoError`."""
    found = _find_record_blob(repo, commit)
    return _read_record(repo, commit[:12], found[1], None) if found else EMPTY


def records_until(repo: Path, branch: str, second: int) -> Iterator[Record]:
    """Yield the unverified record of each deploy up to the Unix time `second`, newest first.

    Each has the confirmations of its deploy. Raises `RepoError`.
    """
    from gitmesh.trust.document_bytes import unverified_document
    from gitmesh.trust.documents import Deploy
    from gitmesh.trust.errors import VerificationError

    commits = (_git(repo, "rev-list", "--first-parent", f"refs/remotes/origin/{branch}", "--") or b"").split()
    for start in range(0, len(commits), _DEPLOYS_PER_READ):
        batch = [each.decode() for each in commits[start : start + _DEPLOYS_PER_READ]]
        for commit, blob in zip(
            batch, files_at(repo, [f"{each}:deploy.json" for each in batch]), strict=True
        ):
            try:
                deploy = unverified_document(Deploy, blob or b"")
            except VerificationError:
                return
            if deploy.issued <= second:
                yield apply_confirmations(record_at(repo, commit), deploy.confirmed or ())


def _find_record_blob(repo: Path, ref: str) -> tuple[str, str] | None:
    """Return (commit id, record blob id) for `ref`, or None if the ref does not exist."""
    asked = f"{ref}^{{commit}}\n{ref}:record.json\n".encode()
    lines = (_git(repo, "cat-file", "--batch-check", given=asked) or b"").decode().splitlines()
    commit, record = (line.split() for line in lines)
    if commit[1:2] != ["commit"]:
        return None
    if record[1:2] != ["blob"]:
        raise RepoError(
            f"{ref} has no record.json, so it is not a gitmesh deploy branch", _fetch_command(repo)
        )
    if int(record[2]) > size_limits.RECORD:
        raise RepoError(f"the record on {ref} is larger than {size_limits.RECORD >> 20} MiB")
    return commit[0], record[0]


@lru_cache(maxsize=1)  # most deploys leave the record unchanged, and decoding a large one is slow
def _read_record(repo: Path, shown: str, blob: str, mesh: str | None) -> Record:
    """Read the record with blob id `blob`. Raise `RepoError` if it is invalid or from another `mesh`."""
    content = _git(repo, "cat-file", "blob", blob) or b""
    try:
        value = msgspec.json.decode(content)
        record = from_json(value)
    except (ValueError, RecursionError, msgspec.DecodeError, DecodeError) as error:
        raise RepoError(
            f"the record on {shown} is not a valid gitmesh record", _fetch_command(repo)
        ) from error
    if mesh and value["mesh"] != mesh:
        raise RepoError(f"the record on {shown} belongs to another mesh: it does not match `id` in mesh.yaml")
    return record


def _read_files(repo: Path, ref: str, paths: tuple[str, ...]) -> dict[str, bytes]:
    """Return the content of the `paths` that exist on `ref`."""
    blobs = files_at(repo, [f"{ref}:{path}" for path in paths])
    return {path: blob for path, blob in zip(paths, blobs, strict=True) if blob is not None}


def _confirmed_moves(repo: Path, ref: str) -> tuple[str, ...]:
    """Return the requirements whose consumer has left its previous provider, per deploy.json.

    As with the record, the signature is not verified here.
    """
    # Imported lazily: checking a mesh that was never deployed reads no signed documents.
    from gitmesh.trust.document_bytes import unverified_document
    from gitmesh.trust.documents import Deploy
    from gitmesh.trust.errors import VerificationError

    try:
        blob = _git(repo, "cat-file", "blob", f"{ref}:deploy.json") or b""
        return unverified_document(Deploy, blob).confirmed or ()
    except (RepoError, VerificationError):
        return ()


def _sha1_conversion_command(repo: Path) -> str:
    """Return the command that copies the repository into a SHA-1 repository next to it."""
    old, new = (shlex.quote(str(each)) for each in (repo, f"{repo.resolve()}-sha1"))
    return f"git init --object-format=sha1 {new} && git -C {old} fast-export --all | git -C {new} fast-import"


def _fetch_command(repo: Path) -> str:
    return f"git -C {shlex.quote(str(repo))} fetch origin"


def _git(repo: Path, *arguments: str, given: bytes = b"") -> bytes | None:
    """Run git and return its stdout, or None outside a repository."""
    done = query_git(repo, *arguments, given=given)
    if done.returncode == 0:
        return done.stdout
    if b"not a git repository" in done.stderr:
        return None
    raise_if_dubious_ownership(repo, done.stderr)
    raise RepoError(
        f"{repo}: git cannot read the latest record", f"git -C {shlex.quote(str(repo))} fsck --full"
    )
