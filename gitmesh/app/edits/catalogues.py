"""Lint definitions, and add, update or remove vendored catalogues."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.checks.plaintext_passwords import plaintext_password_warnings
from gitmesh.app.edits.image_edits import missed_update_warnings
from gitmesh.app.edits.save_edits import MeshEdit, edit_errors
from gitmesh.app.errors import CommandError, RefusedError, UsageError, did_you_mean, unknown_name_error
from gitmesh.app.log import warn
from gitmesh.app.workspace.behind_main import as_pushed
from gitmesh.app.workspace.checkout import Checkout, find_enclosing_mesh
from gitmesh.app.workspace.shipped import STARTER_APPLICATIONS, bundled_contracts_for, unused_starter_files
from gitmesh.catalogue.bundled import definitions, module_path, release_files
from gitmesh.catalogue.lint import DEFINITIONS, LintResult
from gitmesh.catalogue.lint import lint as linted
from gitmesh.catalogue.selection import module_names, needed_contracts, providers_left_out, select_modules
from gitmesh.catalogue.vendor import (
    CatalogueCommit,
    Pin,
    changed_paths,
    diff,
    fetch_catalogue,
    split_remote,
    vendored_files,
    with_pin,
)
from gitmesh.core.model.ids import NAME
from gitmesh.core.model.refusal import CANNOT_RUN, At, Refusal, sort_refusals
from gitmesh.core.model.vendored import describe_versions
from gitmesh.core.plan.mesh_plan import MeshPlan, plan_mesh
from gitmesh.repo.git.tree import open_staged, open_tree
from gitmesh.repo.load.catalogues import FILE, digest, group_vendored_files
from gitmesh.repo.load.duplicates import bundled_name_warnings
from gitmesh.repo.load.mesh_file import check_remote
from gitmesh.repo.yaml import document
from gitmesh.repo.yaml.edit import drop
from gitmesh.report.results.vendor_result import VendorResult

_NAME = re.compile(NAME)
_ALL_MODULES = "*"


class CatalogueRefusedError(Exception):
    """The fetched commit contains files that no mesh repository may hold."""

    def __init__(self, fetched: CatalogueCommit) -> None:
        super().__init__(fetched.commit)
        self.fetched = fetched


class _Source(Struct, frozen=True):
    """The fetched commit of the catalogue `name`, and the tag to show for it."""

    name: str
    remote: str
    fetched: CatalogueCommit
    tag: str | None


class CatalogueChange(Struct, frozen=True):
    """Unwritten changes to a vendored catalogue, the resulting checkout, and the refusals they cause."""

    changes: Mapping[str, bytes | None]
    after: Checkout
    summary: VendorResult
    refusals: Sequence[Refusal]
    title: str = ""
    """The commit subject, if the command line does not say enough."""


def lint_folder(folder: Path | None, *, staged: bool) -> tuple[LintResult, Mapping[str, bytes]]:
    """Return the lint result and the linted files."""
    is_top = any(Path(each).exists() for each in DEFINITIONS)
    top = folder or (None if is_top else find_enclosing_mesh()) or Path()
    tree = open_staged(top) if staged else open_tree(top)
    named = (*tree.files, *(each.at.file for each in tree.refusals))
    if not any(each.startswith(DEFINITIONS) for each in named):
        raise UsageError(f"{top} has no modules/ and no contracts/", "gitmesh catalogue lint FOLDER")
    # A mesh resolves from its own commit alone, so only a catalogue can rely on the bundled contracts.
    files = tree.files if "mesh.yaml" in named else _with_bundled_contracts(tree.files)
    found = linted(files, tree.refusals, plaintext_password_warnings)
    if found.refusals:
        from gitmesh.app.checks.inherited_findings import downgrade_inherited  # few lints need it

        found = downgrade_inherited(found, files)
    if "mesh.yaml" not in named:
        clashes = bundled_name_warnings(tree.files, _irreplaceable_bundled_files())
        found = replace(found, warnings=sort_refusals([*found.warnings, *clashes]))
    return found, files


def _irreplaceable_bundled_files() -> dict[str, bytes]:
    """Return the bundled files, except the starter applications, which give way to a vendored module."""
    starters = {module_path(name) for name in STARTER_APPLICATIONS}
    return {path: blob for path, blob in release_files().items() if path not in starters}


def _with_bundled_contracts(files: Mapping[str, bytes]) -> dict[str, bytes]:
    defined = {path for each in (files, *group_vendored_files(files).values()) for path in each}
    bundled = {path: blob for path, blob in release_files().items() if path.startswith("contracts/")}
    return {**files, **{path: blob for path, blob in bundled.items() if path not in defined}}


def prepare_vendor(checkout: Checkout, name: str, remote: str, only: Sequence[str] = ()) -> CatalogueChange:
    """Fetch a new catalogue from `REMOTE[@COMMIT]`. Raises CommandError and CatalogueRefusedError."""
    pins = _read_pins(checkout)
    if name in pins:
        raise UsageError(f"catalogue `{name}` already exists", f"gitmesh catalogue update {name}")
    if not _NAME.fullmatch(name):
        raise UsageError(
            f"`{name}` is not a valid catalogue name\nuse a-z, 0-9 and inner hyphens, starting with a letter"
        )
    url, commit = split_remote(remote)
    fetched = _fetch(url, commit)
    source = _Source(name, url, fetched, fetched.find_tag(commit))
    return _vendor_change(checkout, source, None, _parse_selection(only))


def prepare_update(
    checkout: Checkout, name: str | None, commit: str | None, *, pinned: bool, only: Sequence[str] = ()
) -> CatalogueChange:
    """Return the unwritten update of a catalogue to `commit`, or to its recorded commit if `pinned`.

    `only` replaces the recorded selection of modules. Raises CommandError and CatalogueRefusedError.
    """
    pins = _read_pins(checkout)
    if name is None:
        if len(pins) != 1:
            raise UsageError(
                f"a catalogue name is required\nvendored catalogues: {', '.join(pins) or 'none'}"
            )
        name = next(iter(pins))
    if name not in pins:
        raise unknown_name_error("catalogue", name, pins, ())
    if pinned and commit is not None:
        raise UsageError("--pinned and --commit cannot be used together")
    old_pin = pins[name]
    selection = _parse_selection(only) if only else old_pin.only
    fetched = _fetch(old_pin.remote, old_pin.commit if pinned else commit)
    _warn_of_moved_tag(name, old_pin, fetched)
    tag = old_pin.tag if pinned else fetched.find_tag(commit, old_pin.tag)
    source = _Source(name, old_pin.remote, fetched, tag)
    change = _vendor_change(checkout, source, old_pin, selection)
    if only or selection or pinned:
        return change
    accepted = _without_refused_additions(checkout, source, change)
    return _vendor_change(checkout, source, old_pin, accepted) if accepted else change


def selects_bundled(checkout: Checkout, name: str | None) -> bool:
    """Return whether an update of `name`, or without a name, is for the mesh's own definitions."""
    pins = _read_pins(checkout)
    if name is None:
        return not pins
    return name not in pins and (not pins or name in definitions(checkout.files).values())


def remove_catalogue(checkout: Checkout, name: str) -> MeshEdit:
    """Return the edit that removes a catalogue. Raises RefusedError if the mesh still uses it."""
    pins = _read_pins(checkout)
    if name not in pins:
        raise unknown_name_error("catalogue", name, pins, ())
    changes: dict[str, bytes | None] = {
        f"catalogue/{name}/{path}": None for path in vendored_files(checkout.files, name)
    }
    with edit_errors(FILE):
        changes[FILE] = drop(checkout.files[FILE], [name]) if len(pins) > 1 else None
    if refusals := evaluate_change(checkout, checkout.with_files(changes), ())[0]:
        users = "".join(f"\n  {each.at.file}: {each.message}" for each in refusals)
        raise RefusedError(
            f"`{name}` is still used, and removing it would break these files:{users}\n"
            "nothing was removed; change these files first"
        )
    return MeshEdit(checkout, changes)


def _fetch(remote: str, commit: str | None) -> CatalogueCommit:
    for refusal in check_remote(remote, At(FILE)):
        raise UsageError(f"{refusal.message}\n{refusal.answers[0].text}")
    return fetch_catalogue(remote, commit)


def _warn_of_moved_tag(name: str, pin: Pin, fetched: CatalogueCommit) -> None:
    if pin.tag and (now := fetched.tags.get(pin.tag, pin.commit)) != pin.commit:
        warn(f"warning: the tag {pin.tag} of `{name}` has moved from {pin.commit[:12]} to {now[:12]}")


def _parse_selection(only: Sequence[str]) -> tuple[str, ...]:
    """Return the modules that the values of --only name, or () for all."""
    names = {name for each in only for name in each.split(",")}
    return () if _ALL_MODULES in names else tuple(sorted(names))


def _without_refused_additions(
    checkout: Checkout, source: _Source, change: CatalogueChange
) -> tuple[str, ...]:
    """Return the selection that leaves out the new modules that would block an update, or () if none do."""
    files, folder = source.fetched.files, f"catalogue/{source.name}/"
    offered, vendored = module_names(files), module_names(vendored_files(checkout.files, source.name))
    # In a conflict between two catalogues, this one may be on either side.
    places = [each.at for each in change.refusals]
    places += [each.at for refusal in change.refusals for each in refusal.related]
    refused = {each.file.removeprefix(folder) for each in places if each.file.startswith(folder)}
    refused -= select_modules(files, vendored).keys()
    blocking = [name for name in offered if refused & select_modules(files, [name]).keys()]
    accepted = tuple(name for name in offered if name not in blocking)
    if not (blocking and accepted):
        return ()
    warn(
        f"warning: left out {', '.join(blocking)}, which this mesh would refuse; {FILE} will list the other "
        f"modules under `only`\nto see why, repeat the command with --only '{_ALL_MODULES}' --dry-run"
    )
    return accepted


def _vendor_change(
    checkout: Checkout, source: _Source, old_pin: Pin | None, only: tuple[str, ...]
) -> CatalogueChange:
    """Return the change that vendors the modules `only`, or all of them."""
    files = _selected_files(source, only)
    pin = Pin(source.remote, source.fetched.commit, digest(files), source.tag, only)
    changes, summary = _diff_vendored(checkout, source.name, old_pin, pin, files)
    after = checkout.with_files(changes)
    if only and old_pin:
        _refuse_dropping_assigned(checkout, after, source, only)
    if only and only != (old_pin.only if old_pin else ()):
        _warn_of_missing_providers(after, source, only)
    refusals, planned = evaluate_change(checkout, after, (f"catalogue/{source.name}/", FILE))
    title = f"{'Update' if old_pin else 'Vendor'} catalogue {source.name} ({summary.versions})"
    summary = replace(summary, planned=planned, record=checkout.where)
    return CatalogueChange(changes, after, summary, refusals, title)


def _refuse_dropping_assigned(
    before: Checkout, after: Checkout, source: _Source, only: Sequence[str]
) -> None:
    """Raise RefusedError if the selection leaves out a module that an assignment still needs."""
    vendored = module_names(vendored_files(before.files, source.name))
    left_out = set(vendored).intersection(module_names(source.fetched.files)).difference(only)
    lost = left_out - after.mesh.modules.keys()
    users = {id_: each.source_module for id_, each in before.mesh.assignments.items()}
    if not (needed := sorted(lost.intersection(users.values()))):
        return
    services = sorted(id_ for id_, module in users.items() if module in needed)
    selection = " --only ".join(sorted({*only, *needed}))
    version = shlex.quote(source.tag or source.fetched.commit)
    raise RefusedError(
        f"the selection leaves out {', '.join(needed)}, which is still assigned: {', '.join(services)}\n"
        "nothing was written; remove these services first, or keep their modules",
        f"gitmesh catalogue update {source.name} --commit {version} --only {selection}",
    )


def _warn_of_missing_providers(after: Checkout, source: _Source, only: Sequence[str]) -> None:
    provided = {contract for each in after.mesh.modules.values() for contract in each.provides}
    for contract, module in providers_left_out(source.fetched.files, only):
        if contract not in provided:
            warn(f"warning: no module of this mesh provides `{contract}`; to take one, add --only {module}")


def _selected_files(source: _Source, only: Sequence[str]) -> Mapping[str, bytes]:
    """Return the files to vendor. Raises CatalogueRefusedError, and UsageError for an unknown module."""
    fetched = source.fetched
    # A refused file has no content, but its path shows whether the selection needs it.
    files = {**{each.at.file: b"" for each in fetched.refusals}, **fetched.files}
    offered = module_names(files)
    for name in only:
        if name not in offered:
            raise UsageError(
                f"`{source.name}` has no module `{name}` at {source.tag or fetched.commit[:12]}"
                f"{did_you_mean(name, offered)}\nselect its modules with --only"
            )
    selected = select_modules(files, only) if only else files
    if refusals := tuple(each for each in fetched.refusals if each.at.file in selected):
        raise CatalogueRefusedError(replace(fetched, refusals=refusals))
    return selected


def evaluate_change(
    before: Checkout, after: Checkout, prefixes: tuple[str, ...]
) -> tuple[list[Refusal], MeshPlan | None]:
    """Return the refusals that are new or under `prefixes`, and the plan if both checkouts resolve."""
    for warning in missed_update_warnings(before.mesh, after.mesh):
        warn(warning)
    return _refusals_and_plan(before, after, prefixes)


def with_pushed_plan(checkout: Checkout, change: CatalogueChange) -> CatalogueChange:
    """Return the change with a plan that omits the operator's other uncommitted edits."""
    before, after = as_pushed(checkout, change.after)
    if before is checkout:
        return change
    return replace(change, summary=replace(change.summary, planned=_refusals_and_plan(before, after, ())[1]))


def _refusals_and_plan(
    before: Checkout, after: Checkout, prefixes: tuple[str, ...]
) -> tuple[list[Refusal], MeshPlan | None]:
    old, earlier = before.resolve()
    known = {(each.code, each.subject) for each in earlier}
    refusals = after.resolve()[1]
    if refusals or {each.code for each in earlier} - CANNOT_RUN:
        return [
            each
            for each in refusals
            if (each.code, each.subject) not in known or each.at.file.startswith(prefixes)
        ], None
    new, refusals = replace(after, record=old.record).resolve()
    return [], None if refusals else plan_mesh(old, new)


def _read_pins(checkout: Checkout) -> dict[str, Pin]:
    """Return the pins by catalogue name. Raises CommandError if catalogue.yaml is invalid."""
    value, refused = document.read(FILE, checkout.files.get(FILE, b""))
    if refused or document.check("catalogue", FILE, value):
        raise CommandError(f"{FILE} is invalid", "gitmesh check")
    return {name: Pin.from_json(each) for name, each in (value or {}).items()}


def _diff_vendored(
    checkout: Checkout, name: str, old_pin: Pin | None, pin: Pin, files: Mapping[str, bytes]
) -> tuple[dict[str, bytes | None], VendorResult]:
    """Return the file changes that vendor `files` (None removes a file), and their summary."""
    before = vendored_files(checkout.files, name)
    changed = {f"catalogue/{name}/{path}": files.get(path) for path, _ in changed_paths(before, files)}
    for module in STARTER_APPLICATIONS:
        if module_path(module) in files:
            changed |= dict.fromkeys(unused_starter_files(checkout, module))
    # The mesh gets its own copies, so that it resolves alike with every version of gitmesh.
    changed |= bundled_contracts_for(checkout.with_files(changed), needed_contracts(files))
    actions = changed_paths(checkout.files, checkout.with_files(changed).files)
    if pin != old_pin:
        with edit_errors(FILE):
            changed[FILE] = with_pin(checkout.files.get(FILE, b""), name, pin)
    lines, left = diff(before, files, name)
    return changed, VendorResult(
        name=name,
        remote=pin.remote,
        was=old_pin.commit if old_pin else None,
        commit=pin.commit,
        sha256=pin.sha256,
        changes=actions,
        diff=lines,
        left=left,
        tag=pin.tag,
        versions=describe_versions(old_pin.json() if old_pin else None, pin.json()),
    )
