"""Open a mesh repository: its files, the loaded mesh and the record of the last deploy."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable, Mapping
from functools import cache, cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, MeshNotFoundError
from gitmesh.app.log import warn
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.model.refusal import Code, Refusal, sort_refusals
from gitmesh.repo.git.approved_commit import FetchOutcome, approved_commit, fetch_deployed
from gitmesh.repo.git.run import query_git
from gitmesh.repo.git.tree import open_staged, open_tree, open_working_tree, unmerged_files
from gitmesh.repo.load.commit import load_or_refuse
from gitmesh.repo.load.last_record import last_record
from gitmesh.repo.yaml.cache import Cache
from gitmesh.repo.yaml.git_artifacts import unmerged_refusal
from gitmesh.text.safe import safe

if TYPE_CHECKING:
    from gitmesh.core.model.revision import Revision
    from gitmesh.core.resolve.resolver import Resolution

_FIRST_STEPS = (
    "to create a mesh on a server: gitmesh start DOMAIN root@ADDRESS\n"
    "to try one without a server, on Linux: gitmesh demo\n"
    "to use an existing mesh, change to its clone or name it\n"
    "if its clone is lost: gitmesh start DOMAIN root@ADDRESS"
)


class Checkout(Struct, frozen=True, dict=True):
    """A mesh repository at `commit`, or its working tree if `commit` is None.

    `refused` holds the refusals from loading the files. `where` describes the source of `record`.
    """

    folder: Path
    files: Mapping[str, bytes]
    commit: str | None
    mesh: Mesh
    refused: tuple[Refusal, ...]
    record: Record
    where: str
    warnings: tuple[Refusal, ...] = ()
    """Warnings about ignored files that may have been meant as part of the mesh."""
    on_branch: Mapping[str, bytes | None] = {}
    """If `files` are merged with main, the branch's own versions of the files that main changed."""
    fetch_failed: bool = False
    """Whether `fetched` could not reach origin, so that `record` may be outdated."""
    origin_lacks_main: bool = False
    """Whether `fetched` failed because origin's main was renamed or deleted."""
    cache: Cache = field(default_factory=Cache)
    may_lack_record: bool = False
    """Whether origin may have a record that this clone has never fetched."""
    deployed_in: Path | None = None
    """The repository with the deployment of `record`, if origin is unreachable. It may be a cache."""

    def resolve(self) -> tuple[Resolution, tuple[Refusal, ...]]:
        """Return the resolution, and the refusals from both loading and resolving."""
        return self._resolved

    @cached_property
    def _resolved(self) -> tuple[Resolution, tuple[Refusal, ...]]:
        from gitmesh.deploy.resolve_commit import resolve_commit  # imported late: `status` rarely resolves

        resolution = resolve_commit(self.mesh, self.record, self.files, is_refused=bool(self.refused))
        # If mesh.yaml is invalid, its default release, domain and choices would cause spurious refusals.
        found = () if "mesh.yaml" in self.mesh.broken else resolution.refusals
        return resolution, sort_refusals([*self.refused, *found])

    @cached_property
    def revisions(self) -> Mapping[str, Revision] | None:
        """The revisions that deploying these files would give the services, or None if they are refused."""
        from gitmesh.core.model.revision import read_revisions  # imported late: few commands compare them
        from gitmesh.deploy.content import build_node_files
        from gitmesh.deploy.resolve_commit import compose_or_refuse

        resolution, refusals = self.resolve()
        if refusals:
            return None
        files, refusals = compose_or_refuse(resolution, self.files, lambda each, _: build_node_files(each))
        return None if refusals else read_revisions(files)

    def record_note(self, *, verbose: bool = False) -> str:
        """Return `where` if it qualifies a command's result or `verbose` is set, otherwise ""."""
        return self.where if verbose or self.fetch_failed or self.may_lack_record or self.on_branch else ""

    def deployed_commit(self) -> str | None:
        """Return the deployed commit as last fetched, or None before the first deploy."""
        repo = self.deployed_in or self.folder
        return None if self.record is EMPTY else approved_commit(repo, self.mesh.branch)

    def fetched(self, failure_note: str = "") -> Checkout:
        """Fetch origin and return a copy with its current record; deploys happen after a clone's push.

        If the fetch fails, keep the record. A command that continues with a `failure_note` in `where`
        gets the newest verified record instead.
        """
        folder, mesh = self.folder, self.mesh
        if "mesh.yaml" in mesh.broken or not _has_origin(folder):
            return self
        if (outcome := fetch_deployed(folder, mesh.branch)) is not FetchOutcome.DONE:
            known = self._with_newest_known() if failure_note else self
            where, lacks_main = known.where + failure_note, outcome is FetchOutcome.NO_MAIN
            return replace(known, where=where, fetch_failed=True, origin_lacks_main=lacks_main)
        record, where = _known_record(folder, mesh)
        return replace(self, record=record, where=where, may_lack_record=False, deployed_in=None)

    def as_published(self) -> Checkout:
        """Return a copy without the clone's own receipts. The orphans that they add may get other IDs."""
        record, _ = last_record(self.deployed_in or self.folder, self.mesh.branch, self.mesh.id)
        return replace(self, record=record)

    def _with_newest_known(self) -> Checkout:
        """Return a copy with the newest downloaded deployment whose commit is in the clone."""
        from gitmesh.app.workspace.known_deployments import known_deployments  # lazy: loads the verifier

        for known in known_deployments(self.folder, self.mesh.branch, self.files):
            if not query_git(self.folder, "cat-file", "-e", known.head.approval.source.commit).returncode:
                record, _ = last_record(known.repo, self.mesh.branch, self.mesh.id)
                return replace(self, record=record, where=str(known), deployed_in=known.repo)
        return self

    def require_settings(self) -> Checkout:
        """Return this checkout, or raise CommandError if mesh.yaml is invalid."""
        if "mesh.yaml" in self.mesh.broken:
            raise CommandError("mesh.yaml is invalid; nothing was written", "gitmesh check")
        return self

    def assignments_of(self, module: str) -> list[Assignment]:
        return [each for each in self.mesh.assignments.values() if each.module == module]

    def services_running(self, module: str) -> list[Assignment]:
        """Return the assignments of the module and of its named instances."""
        return [each for each in self.mesh.assignments.values() if module in (each.module, each.instance_of)]

    def has_module_files(self, module: str) -> bool:
        """Return whether the mesh or a vendored catalogue has the module, even if it is invalid."""
        return any(f"/modules/{module}/" in f"/{path}" for path in self.files)

    def differing(self, changes: Mapping[str, bytes | None]) -> dict[str, bytes | None]:
        """Return only the `changes` that differ from the current files."""
        return {path: blob for path, blob in changes.items() if self.files.get(path) != blob}

    def with_files(self, changes: Mapping[str, bytes | None]) -> Checkout:
        """Return a copy with `changes` applied, loading only those files. None removes a file."""
        changed = {**self.files, **changes}
        files = {path: blob for path, blob in changed.items() if blob is not None}
        latest = self._latest_edit
        if not latest or latest[0].files != files:
            mesh, refused = load_or_refuse(files, self.cache)
            latest[:] = [replace(self, files=files, commit=None, mesh=mesh, refused=tuple(refused))]
        return latest[0]

    @cached_property
    def _latest_edit(self) -> list[Checkout]:
        """The last result of `with_files`, because several steps of a command inspect the same edit."""
        return []

    def preview(self, changes: Mapping[str, bytes | None]) -> Checkout:
        """Return a copy with `changes` applied that keeps the refusals about links and unfinished merges."""
        changed = self.with_files(changes)
        loaded = self.with_files({}).refused if self.refused else ()
        from_folder = (each for each in self.refused if each not in loaded)
        return replace(changed, refused=tuple(dict.fromkeys((*from_folder, *changed.refused))))


def open_mesh(
    repo: Path | None,
    revision: str | None = None,
    *,
    staged: bool = False,
    quiet: bool = False,
    like: Checkout | None = None,
) -> Checkout:
    """Open the mesh at `repo`, or around the current directory. Raises CommandError and RepoError.

    Reads `revision`, the index if `staged`, or else the working tree. Uncommitted trees with unreadable files
    log a warning; a caller that reports all refusals itself passes `quiet`. Files that the checkout `like`
    already has are not read or loaded again.
    """
    folder = find_mesh_folder(repo, revision)
    tree = open_staged(folder) if staged else open_tree(folder, revision, like.files.values() if like else ())
    cache = like.cache if like else Cache.of(folder)
    mesh, refused = load_or_refuse(tree.files, cache, tree.refusals)
    cache.keep()
    record, where = _known_record(folder, mesh)
    missing_note = _missing_record_note(folder, mesh, tree.files) if record is EMPTY else ""
    if revision is None and not staged:
        unmarked = tree.files.keys() - {each.at.file for each in refused if each.code is Code.FILE_CONFLICT}
        refused = [*refused, *map(unmerged_refusal, unmerged_files(folder, unmarked))]
    refusals = (*tree.refusals, *refused)
    checkout = Checkout(
        folder=folder,
        files=tree.files,
        commit=tree.commit,
        mesh=mesh,
        refused=refusals,
        record=record,
        where=where + missing_note,
        may_lack_record=bool(missing_note),
        warnings=tree.warnings,
        cache=cache,
    )
    if revision is None and not quiet:
        report_unreadable_files(checkout)
    return checkout


def open_settings(repo: Path | None) -> Checkout:
    """Open only the working tree's settings, nodes, requests and trust roots. Raises like `open_mesh`.

    The result has no services, refusals or record, which take most of the time in a large mesh.
    """
    folder = find_mesh_folder(repo, None)
    tree = open_working_tree(
        folder, ("assignments", "spreads", "values", "modules", "contracts", "catalogue")
    )
    mesh, _ = load_or_refuse(tree.files, unread=tree.refusals)
    return Checkout(
        folder=folder, files=tree.files, commit=None, mesh=mesh, refused=(), record=EMPTY, where=""
    )


def report_unreadable_files(checkout: Checkout) -> None:
    """Log a warning if the loader left files out of the mesh.

    This is not an error, because the command may repair the file or be needed during an outage.
    """
    if checkout.mesh.broken:
        from gitmesh.report.refusals.terminal import render  # imported late to keep startup fast

        names = ", ".join(sorted(checkout.mesh.broken))
        refusals, effect = sort_refusals([*checkout.refused]), "results may be incomplete"
        warn(
            f"cannot load {names}; {effect}",
            lambda colour: render(refusals, checkout.files, colour=colour, effect=effect),
        )


def _missing_record_note(folder: Path, mesh: Mesh, files: Mapping[str, bytes]) -> str:
    """Return a note on the checks that need a record, or "" if the mesh cannot be deployed yet.

    The note gives a refspec, because a plain `git fetch` is not enough in CI's single-branch clones.
    """
    if "trust/1.root.json" not in files or not _has_origin(folder):
        return ""
    fetch = shlex.join(("git", "fetch", "origin", f"{mesh.branch}:refs/remotes/origin/{mesh.branch}"))
    return (
        "; if the mesh is already deployed, moves, renames and upgrades are not checked until you run "
        f"`{fetch}`"
    )


def _known_record(folder: Path, mesh: Mesh) -> tuple[Record, str]:
    record, where = last_record(folder, mesh.branch, mesh.id)
    if record.transfers:
        from gitmesh.app.workspace.seen_receipts import with_seen_receipts  # lazy: rarely needed

        record = with_seen_receipts(folder, record)
    return record, where


def _has_origin(folder: Path) -> bool:
    from gitmesh.app.workspace.local_git import clone_origin_url  # imported late because few checks need it

    return (folder / ".git").exists() and clone_origin_url(folder) is not None


def find_enclosing_mesh() -> Path | None:
    """Return the nearest directory with a mesh.yaml, searching upward from the current one."""
    return _first_mesh_folder((Path(), *Path().resolve().parents))


def remembered_meshes(application: Path, service: str = ".+") -> list[Path]:
    """Return the existing mesh clones to which the clone around `application` has released the service."""
    key = rf"^gitmesh\.{service}\.repo$"
    try:
        listed = query_git(application, "config", "--local", "--null", "--get-regexp", key)
    except FileNotFoundError:  # `doctor` must be able to report that git is missing
        return []
    folders = {Path(each.partition("\n")[2]) for each in os.fsdecode(listed.stdout).split("\0")[:-1]}
    existing = sorted(each for each in folders if (each / "mesh.yaml").is_file())
    return _newest_per_origin(existing) if existing[1:] else existing


def _newest_per_origin(clones: Iterable[Path]) -> list[Path]:
    """Of several clones of one repository, keep the one with the newest commit."""
    from gitmesh.app.workspace.local_git import clone_origin_url, git_output

    def commit_time(clone: Path) -> int:
        return int(git_output(clone, "log", "-1", "--no-show-signature", "--format=%ct") or 0)

    newest = {clone_origin_url(each) or each: each for each in sorted(clones, key=commit_time)}
    return sorted(newest.values())


def find_default_mesh() -> Path | None:
    """Return the mesh around the current directory, or else that of the application's clone around it.

    Raises MeshNotFoundError if the application was released to several meshes.
    """
    if enclosing := find_enclosing_mesh():
        return enclosing
    remembered = remembered_meshes(Path())
    if remembered[1:]:
        listed = "".join(f"\n  {each}" for each in remembered)
        message = f"this application was released to several meshes; choose one with --repo:{listed}"
        raise MeshNotFoundError(message, "gitmesh status --repo FOLDER")
    return announce_mesh(remembered[0]) if remembered else None


@cache  # a command looks for its mesh many times
def announce_mesh(folder: Path) -> Path:
    warn(safe(f"using the mesh in {folder}; run any suggested git commands there"))
    return folder


def _first_mesh_folder(folders: Iterable[Path]) -> Path | None:
    return next((each for each in folders if (each / "mesh.yaml").is_file()), None)


def find_mesh_folder(repo: Path | None, revision: str | None) -> Path:
    """Return `repo`, or else the default mesh. With `revision`, accept a bare repository."""
    folders = (Path(), *Path().resolve().parents) if repo is None else (repo,)
    if found := find_default_mesh() if repo is None else _first_mesh_folder(folders):
        return found
    if revision is not None:
        return folders[0]
    for folder in folders:
        for other in sorted(folder.glob("[Mm]esh.y*ml")):
            if other.name != "mesh.yaml":
                fix = shlex.join(("mv", str(other), str(folder / "mesh.yaml")))
                raise CommandError(f"{other} must be named mesh.yaml", fix)
        if (folder / "approval.json").is_file():
            from gitmesh.app.workspace.git_advice import not_on_main_error  # imported late: it is rare

            raise not_on_main_error(folder, "this is the deploy branch, which only `gitmesh deploy` writes")
    above = f" or its parent directories\n{_FIRST_STEPS}" if repo is None else ""
    raise MeshNotFoundError(f"no mesh.yaml in {folders[0].resolve()}{above}", "gitmesh check --repo FOLDER")
