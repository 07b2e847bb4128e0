"""Refusals, warnings and fixes that depend on git history or on the index."""

from __future__ import annotations

import fnmatch
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from msgspec.structs import replace

from gitmesh.app.workspace.behind_main import rebase_command
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import At, Code, Cost, Drop, Fix, Put, Refusal, sort_refusals
from gitmesh.core.resolve.public_names import default_names
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.git.log import untracked_paths
from gitmesh.repo.git.origin_branches import includes
from gitmesh.repo.git.path_grammar import PathMeaning, Shape, classify_path
from gitmesh.repo.git.run import RepoError
from gitmesh.repo.git.tree import Tree, ignored_files, open_tree, unadded_files
from gitmesh.repo.load.commit import load

_NAME = re.compile(rb"(?m)^module:.*")
_CLAIM_CODES = {Code.NAME_HELD, Code.PLACE_HELD, Code.PORT_HELD, Code.IDENTITY_HELD}
"""Refusals for two claims on one resource, in which the later claimant is at fault."""
_MAX_REVERT_TRIALS = 8
"""The number of changed files to try reverting. Each trial resolves the whole mesh."""


def with_history(checkout: Checkout, refusals: tuple[Refusal, ...]) -> tuple[Refusal, ...]:
    """Improve the refusals and their fixes using the latest commits, the deployed commit and main."""
    held = {each.code for each in refusals} & _CLAIM_CODES
    earlier = _earlier_trees(checkout) if held or any(each.missing for each in refusals) else []
    if held and earlier:
        resolution = resolve(checkout.mesh, checkout.record, _undisputed_mesh(checkout, earlier))
        refusals = sort_refusals([*checkout.refused, *resolution.refusals])
    answered = (_with_default_name_fix(_with_plain_mv(each, checkout), checkout) for each in refusals)
    answered = (_with_bundled_fix(each, checkout) for each in answered)
    return tuple(
        _with_rebase_fix(_with_restore_fix(each, checkout.files, earlier), checkout) for each in answered
    )


def _undisputed_mesh(checkout: Checkout, earlier: Sequence[Tree]) -> Mesh:
    """Return the first mesh without conflicting claims among main and `earlier`, or else the last one."""
    trees = list(earlier)
    with suppress(RepoError):
        trees.insert(0, open_tree(checkout.folder, "refs/remotes/origin/main"))
    for tree in trees:
        mesh = load(tree.files, checkout.cache)[0]
        if _CLAIM_CODES.isdisjoint(each.code for each in resolve(mesh, checkout.record).refusals):
            break
    return mesh


def _with_plain_mv(refusal: Refusal, checkout: Checkout) -> Refusal:
    """Replace `git mv` with `mv` in the fixes for an untracked file, which git cannot move."""
    command = next((each.command for each in refusal.answers if each.command), "")
    if (
        checkout.commit
        or not command.startswith("git mv ")
        or not untracked_paths(checkout.folder, [refusal.at.file])
    ):
        return refusal
    plain = command.removeprefix("git ")
    answers = (replace(each, command=plain) if each.command == command else each for each in refusal.answers)
    return replace(refusal, answers=tuple(answers))


def _with_default_name_fix(refusal: Refusal, checkout: Checkout) -> Refusal:
    """Add a default-name fix if `refusal` is about an undeployed assignment's missing public name."""
    id_, _, key = refusal.subject.partition(".")
    assignment = checkout.mesh.assignments.get(id_)
    if refusal.code is not Code.VALUE_MISSING or assignment is None or id_ in checkout.record.assignments:
        return refusal
    name = default_names(checkout.mesh, assignment).get(key)
    if name is None:
        return refusal
    usual = Fix("use the default name", f"gitmesh set {id_} {key}={name}")
    return replace(refusal, answers=(usual, *refusal.answers))


def _with_bundled_fix(refusal: Refusal, checkout: Checkout) -> Refusal:
    """Add the command that copies an unknown module, if gitmesh bundles it."""
    if refusal.code is not Code.MODULE_UNKNOWN or not refusal.missing:
        return refusal
    from gitmesh.app.workspace.shipped import shipped_modules  # lazy: a valid mesh does not need it

    name, mesh = Path(refusal.missing[0]).parent.name, checkout.mesh
    if name not in shipped_modules():
        return refusal
    assigned = (each.node for each in mesh.assignments.values() if each.module == name)
    node = min(assigned, default=min(mesh.nodes) if len(mesh.nodes) == 1 else "NODE")
    copy = Fix("copy the bundled module into this mesh", f"gitmesh assign {name} {node}")
    if (service := mesh.assignments.get(refusal.subject)) and service.instance_of:
        copy = replace(copy, command=f"gitmesh add {service.id}")
    others = (each for each in refusal.answers if not each.is_spelling_guess)
    return replace(refusal, answers=(copy, *others))


def _earlier_trees(checkout: Checkout) -> list[Tree]:
    """Return the previous and the deployed tree, if they exist and differ from the checkout."""
    last = checkout.commit or "HEAD"
    trees = []
    deployed = checkout.deployed_commit() or "origin/main"
    # A fix must not restore files from a history that was rewritten to remove them.
    is_kept = any(includes(checkout.folder, tip, deployed) for tip in (last, "origin/main"))
    for choices in ((last, f"{last}^"), (deployed,) if is_kept else ()):
        with suppress(RepoError):
            other = (
                tree for each in choices if (tree := open_tree(checkout.folder, each)).files != checkout.files
            )
            if found := next(other, None):
                trees.append(found)
    return trees


def _with_restore_fix(refusal: Refusal, files: Mapping[str, bytes], earlier: Sequence[Tree]) -> Refusal:
    """Add a fix that restores removed files. Renamed files are skipped to avoid duplicates."""
    for tree in earlier if refusal.missing else ():
        if refusal.code is Code.MODULE_UNKNOWN and (names := _renamed_module(refusal, files, tree.files)):
            rest = (each for each in refusal.answers if not (each.command or "").startswith("gitmesh move"))
            move = Fix(f"the module was renamed to `{names[1]}`", shlex.join(("gitmesh", "move", *names)))
            return replace(refusal, answers=(move, *rest))
        renamed = {files[path] for path in files.keys() - tree.files.keys() if files[path]}
        if refusal.code is Code.MODULE_UNKNOWN:
            renamed = set()  # restore the whole module, even if another module has an identical file
        gone = sorted(
            path
            for path in tree.files.keys() - files.keys()
            if any(fnmatch.fnmatchcase(path, each) for each in refusal.missing)
            and tree.files[path] not in renamed
        )
        if gone:
            # The module existed, so its name is not a typo, and a similar name is a different service.
            guess = refusal.code is Code.MODULE_UNKNOWN
            rest = (each for each in refusal.answers if not (guess and each.is_spelling_guess))
            return replace(
                refusal, answers=(Fix("restore the removed files", _restore_command(tree, *gone)), *rest)
            )
    return refusal


def _renamed_module(
    refusal: Refusal, files: Mapping[str, bytes], earlier: Mapping[str, bytes]
) -> tuple[str, str] | None:
    """Return a missing module's old and new name if exactly one new folder has the same definition."""

    def by_content(files: Mapping[str, bytes], paths: Iterable[str]) -> dict[bytes, str]:
        definitions = fnmatch.filter(paths, "modules/*/module.yaml")
        return {_NAME.sub(b"", files[each]): each.split("/")[1] for each in definitions}

    old = by_content(earlier, fnmatch.filter(earlier.keys() - files.keys(), refusal.missing[0]))
    new = by_content(files, files.keys() - earlier.keys())
    pairs = {(old[each], new[each]) for each in old.keys() & new.keys()}
    return pairs.pop() if len(pairs) == 1 else None


def _restore_command(tree: Tree, *paths: str) -> str:
    return shlex.join(("git", "restore", f"--source={str(tree.commit)[:12]}", "--", *paths))


def with_revert_fixes(checkout: Checkout, refusals: Sequence[Refusal]) -> tuple[Refusal, ...]:
    """Add a fix that reverts one file, if a trial shows that it ends the refusal and causes no other.

    Deployed changes are never reverted.
    """
    earlier, files = _earlier_trees(checkout), checkout.files
    if checkout.deployed_commit() not in (None, *(each.commit for each in earlier)):
        return tuple(refusals)
    changed = [
        (number, path)
        for number, tree in enumerate(earlier)
        for path in sorted(tree.files.keys() & files.keys())
        if tree.files[path] != files[path] != earlier[-1].files.get(path)
    ]
    named = {each.at.file for each in refusals}
    changed = sorted(changed, key=lambda each: each[1] not in named)[:_MAX_REVERT_TRIALS]
    known = set(map(_refusal_key, checkout.resolve()[1]))

    @cache
    def remaining_refusals(number: int, path: str) -> set[tuple[Code, str]]:
        trial = checkout.with_files({path: earlier[number].files[path]})
        return set(map(_refusal_key, trial.resolve()[1]))

    def with_fix(refusal: Refusal) -> Refusal:
        key = _refusal_key(refusal)
        # During a merge, the earlier file lacks all changes from the other side.
        for number, path in changed if key in known and refusal.code is not Code.FILE_CONFLICT else ():
            if remaining_refusals(number, path) <= known - {key}:
                command = _restore_command(earlier[number], path)
                back = Fix(f"revert all changes to {path}", command, cost=Cost.DISCARDS_TEXT)
                return replace(refusal, answers=(*refusal.answers, back))
        return refusal

    return tuple(map(with_fix, refusals))


def _refusal_key(refusal: Refusal) -> tuple[Code, str]:
    """Return a key to compare refusals. A trial may blame either claimant, so claims omit the subject."""
    return refusal.code, "" if refusal.code in _CLAIM_CODES else refusal.subject


def _with_rebase_fix(refusal: Refusal, checkout: Checkout) -> Refusal:
    """Put a rebase before the fixes if they concern files that only main has changed or removed."""
    differ = {path for path, blob in checkout.on_branch.items() if blob != checkout.files.get(path)}
    edits = (edit for each in refusal.answers for edit in each.edits if isinstance(edit, Put | Drop))
    is_removed = any(fnmatch.filter(differ - checkout.files.keys(), each) for each in refusal.missing)
    if not is_removed and differ.isdisjoint({refusal.at.file, *(each.at.file for each in edits if each.at)}):
        return refusal
    rebase = rebase_command(checkout.folder, checkout.on_branch)

    def later(answer: Fix) -> Fix:
        # gitmesh commands detect a missing rebase, but git would restore a file that still exists.
        is_gits = (answer.command or "").startswith("git ")
        return replace(
            answer, edits=(), command=f"{rebase} && {answer.command}" if is_gits else answer.command
        )

    return replace(refusal, answers=(Fix("rebase onto main first", rebase), *map(later, refusal.answers)))


def irreversible_refusals(checkout: Checkout, *, merged: bool) -> tuple[Refusal, ...]:
    """Return refusals for changes that undo an irreversible part of the deployment.

    `merged` means that the files are a branch merged with the deployed commit.
    """
    deployed = checkout.deployed_commit()
    if deployed is None:
        return ()
    from gitmesh.deploy.irreversible import find_reversals  # imported late: it loads the signature code

    tip = None if merged else checkout.commit or "HEAD"
    folder, mesh = checkout.folder, checkout.mesh
    return find_reversals(folder, deployed, tip, mesh, checkout.files, record=checkout.record)


def gitignore_warnings(checkout: Checkout) -> Iterator[Refusal]:
    """Yield a warning for each mesh file that git ignores."""
    for path in mesh_files_among(checkout, ignored_files(checkout.folder)):
        add = Fix("add the file if it contains no secrets", shlex.join(("git", "add", "-f", path)))
        message = "git ignores this file, so it would not be committed or deployed"
        yield Refusal(Code.FILE_MISSING, path, message, At(path, shown=False), answers=(add,))


def untracked_warnings(checkout: Checkout) -> Iterator[Refusal]:
    """Yield a warning if a deployed mesh has untracked files.

    After a move, `git commit -a` would commit only the removal.
    """
    if checkout.commit is not None or checkout.record is EMPTY:
        return
    if (paths := mesh_files_among(checkout, unadded_files(checkout.folder))) and checkout.deployed_commit():
        more = f" (along with {len(paths) - 1} more)" if paths[1:] else ""
        message = f"this file is part of the mesh but is untracked{more}, so `git commit -a` would omit it"
        add = Fix(
            "add the untracked files if they contain no plaintext secrets", _git_add_command(checkout, paths)
        )
        yield Refusal(Code.FILE_MISSING, paths[0], message, At(paths[0], shown=False), answers=(add,))


def stage_command(checkout: Checkout, written: Iterable[str] = ()) -> str:
    """Return the command that stages an edit without unrelated files, which may hold secrets.

    A mesh that was never deployed is staged whole. `written` files are staged even if their module is
    invalid.
    """
    new = [] if checkout.record is EMPTY else unadded_files(checkout.folder)
    read = sorted({*mesh_files_among(checkout, new), *{*written}.intersection(new)})
    return "git add -A" if len(read) == len(new) else f"git add -u && {_git_add_command(checkout, read)}"


def _git_add_command(checkout: Checkout, paths: Iterable[str]) -> str:
    is_below = checkout.folder.resolve() in Path.cwd().parents
    return shlex.join(("git", "add", *(f":/{each}" if is_below else each for each in paths)))


def mesh_files_among(checkout: Checkout, paths: Iterable[str]) -> list[str]:
    """Return the `paths` that the mesh reads, without stray files such as a `.env` beside a module."""
    named = {
        f"{folder}/{name}"
        for each in checkout.mesh.modules.values()
        for folder in (each.at.file.rpartition("/")[0], f"modules/{each.name}")
        for name in (*each.sources, "imported.yaml")
    }
    mesh_paths = sorted(checkout.files.keys() & paths)
    return [
        each
        for each in mesh_paths
        if each in named or classify_path(each, Shape.FILE) is not PathMeaning.SOURCE
    ]
