"""Lint definitions, and add, update or remove vendored catalogues."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.checks.plaintext_passwords import plaintext_password_warnings
from gitmesh.app.edits.image_edits import missed_update_warnings
from gitmesh.app.edits.save_edits import MeshEdit, edit_errors
from gitmesh.app.errors import CommandError, RefusedError, UsageError, unknown_name_error
from gitmesh.app.log import warn
from gitmesh.app.workspace.behind_main import as_pushed
from gitmesh.app.workspace.checkout import Checkout, find_enclosing_mesh
from gitmesh.app.workspace.shipped import STARTER_APPLICATIONS, unused_starter_files
from gitmesh.catalogue.bundled import definitions, module_path
from gitmesh.catalogue.lint import DEFINITIONS, LintResult
from gitmesh.catalogue.lint import lint as linted
from gitmesh.catalogue.retired import retired_uses
from gitmesh.catalogue.vendor import (
    CatalogueCommit,
    Pin,
    changed_paths,
    diff,
    fetch_catalogue,
    pin_of,
    split_remote,
    vendored_files,
    with_pin,
)
from gitmesh.core.model.ids import NAME
from gitmesh.core.model.refusal import CANNOT_RUN, At, Refusal
from gitmesh.core.plan.mesh_plan import MeshPlan, plan_mesh
from gitmesh.repo.git.tree import open_staged, open_tree
from gitmesh.repo.load.catalogues import FILE
from gitmesh.repo.load.mesh_file import check_remote
from gitmesh.repo.yaml import document
from gitmesh.repo.yaml.edit import drop
from gitmesh.report.results.vendor_result import VendorResult

_NAME = re.compile(NAME)


class CatalogueRefusedError(Exception):
    """The fetched commit contains files that no mesh repository may hold."""

    def __init__(self, fetched: CatalogueCommit) -> None:
        super().__init__(fetched.commit)
        self.fetched = fetched


class CatalogueChange(Struct, frozen=True):
    """Unwritten changes to a vendored catalogue, the resulting checkout, and the refusals they cause."""

    changes: Mapping[str, bytes | None]
    after: Checkout
    summary: VendorResult
    refusals: Sequence[Refusal]


def lint_folder(
    folder: Path | None, *, staged: bool, retired: bool
) -> tuple[LintResult, Mapping[str, bytes]]:
    """Return the lint result and the linted files. With `retired`, only look for retired syntax."""
    is_top = any(Path(each).exists() for each in DEFINITIONS)
    top = folder or (None if is_top else find_enclosing_mesh()) or Path()
    tree = open_staged(top) if staged else open_tree(top)
    named = (*tree.files, *(each.at.file for each in tree.refusals))
    if not any(each.startswith(DEFINITIONS) for each in named):
        raise UsageError(f"{top} has no modules/ and no contracts/", "gitmesh catalogue lint FOLDER")
    if retired:
        found = LintResult((), retired_uses(tree.files), kinds=("retired",))
    else:
        found = linted(tree.files, tree.refusals, plaintext_password_warnings)
    if found.refusals:
        from gitmesh.app.checks.inherited_findings import downgrade_inherited  # few lints need it

        found = downgrade_inherited(found, tree.files)
    return found, tree.files


def prepare_vendor(checkout: Checkout, name: str, remote: str) -> CatalogueChange:
    """Fetch a new catalogue from `REMOTE[@COMMIT]`. Raises CommandError and CatalogueRefusedError."""
    pins = _read_pins(checkout)
    if name in pins:
        raise UsageError(f"catalogue `{name}` already exists", f"gitmesh catalogue update {name}")
    if not _NAME.fullmatch(name):
        raise UsageError(
            f"`{name}` is not a valid catalogue name\nuse a-z, 0-9 and inner hyphens, starting with a letter"
        )
    url, commit = split_remote(remote)
    return _fetch_change(checkout, name, None, url, commit)


def prepare_update(
    checkout: Checkout, name: str | None, commit: str | None, *, pinned: bool
) -> CatalogueChange:
    """Return the unwritten update of a catalogue to `commit`, or to its recorded commit if `pinned`.

    Raises CommandError and CatalogueRefusedError.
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
    return _fetch_change(checkout, name, old_pin, old_pin.remote, old_pin.commit if pinned else commit)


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


def _fetch_change(
    checkout: Checkout, name: str, old_pin: Pin | None, remote: str, commit: str | None
) -> CatalogueChange:
    """Fetch a catalogue and compare it with the vendored copy."""
    for refusal in check_remote(remote, At(FILE)):
        raise UsageError(f"{refusal.message}\n{refusal.answers[0].text}")
    fetched = fetch_catalogue(remote, commit)
    if fetched.refusals:
        raise CatalogueRefusedError(fetched)
    changes, summary = _diff_vendored(checkout, name, old_pin, remote, fetched)
    after = checkout.with_files(changes)
    refusals, planned = evaluate_change(checkout, after, (f"catalogue/{name}/", FILE))
    return CatalogueChange(changes, after, replace(summary, planned=planned, record=checkout.where), refusals)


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
    return {name: Pin(each["from"], each["commit"], each["sha256"]) for name, each in (value or {}).items()}


def _diff_vendored(
    checkout: Checkout, name: str, old_pin: Pin | None, remote: str, fetched: CatalogueCommit
) -> tuple[dict[str, bytes | None], VendorResult]:
    """Return the file changes that vendor `fetched` (None removes a file), and their summary."""
    before, pin = vendored_files(checkout.files, name), pin_of(remote, fetched)
    differing = [
        (path, f"catalogue/{name}/{path}", action) for path, action in changed_paths(before, fetched.files)
    ]
    changed: dict[str, bytes | None] = {path: fetched.files.get(inside) for inside, path, _ in differing}
    if pin != old_pin:
        with edit_errors(FILE):
            changed[FILE] = with_pin(checkout.files.get(FILE, b""), name, pin)
    lines, left = diff(before, fetched.files, name)
    files = [(path, action) for _, path, action in differing]
    for module in STARTER_APPLICATIONS:
        if module_path(module) in fetched.files:
            replaced = unused_starter_files(checkout, module)
            changed |= dict.fromkeys(replaced)
            files += changed_paths({path: checkout.files[path] for path in replaced}, {})
    commit = old_pin.commit if old_pin else None
    return changed, VendorResult(
        name=name,
        remote=remote,
        was=commit,
        commit=pin.commit,
        sha256=pin.sha256,
        changes=files,
        diff=lines,
        left=left,
    )
