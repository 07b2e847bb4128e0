"""What who writes or vendors definitions asks: does a catalogue keep the rules, and where is it from."""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import click
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, RefusedError, UsageError, unknown_name_error
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout, mesh_around
from gitmesh.app.workspace.clear_passwords import passwords_in_clear
from gitmesh.app.workspace.save_edits import Edit, edit_errors, write
from gitmesh.catalogue.lint import DEFINITIONS, Exemption, LintResult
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
from gitmesh.cli.options import make_format_option, repo_option
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.cli.output.refusals import end_refused, refusals_text
from gitmesh.cli.output.terminal import colourful
from gitmesh.core.model.ids import NAME
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import CANNOT_RUN, At, Refusal
from gitmesh.core.plan.mesh_plan import MeshPlan, plan_mesh
from gitmesh.repo.git.tree import open_staged, open_tree
from gitmesh.repo.load.catalogues import FILE
from gitmesh.repo.load.mesh_file import check_remote
from gitmesh.repo.yaml import document
from gitmesh.repo.yaml.document import locate
from gitmesh.repo.yaml.edit import drop
from gitmesh.report import github, json, terminal, vendor_result
from gitmesh.report.safe import safe
from gitmesh.report.vendor_result import VendorResult, as_text
from gitmesh.report.wording import pluralize

_NAME = re.compile(NAME)
_yes_option = click.option(
    "--yes", is_flag=True, help="Do not ask for confirmation. Required without a terminal."
)
_form_option = make_format_option(
    "text", "json", "markdown", help_="Output format. Use markdown for a pull request."
)


@click.group(epilog="Example: gitmesh catalogue lint")
def catalogue() -> None:
    """Lint modules and manage third-party catalogues."""


@catalogue.command(epilog="Example: gitmesh catalogue lint --format github")
@click.argument("folder", required=False, type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.option("--staged", is_flag=True, help="Check the staged files, for use in a pre-commit hook.")
@click.option(
    "--retired", is_flag=True, help="Only list uses of retired syntax. Also works on invalid definitions."
)
@click.option("--update-ratchet", is_flag=True, hidden=True, expose_value=False, help="Has no effect.")
@make_format_option("text", "json", "github")
def lint(folder: Path | None, staged: bool, retired: bool, form: str) -> None:
    """Validate all definitions, including unassigned ones.

    FOLDER is a mesh repository, or a repository that contains only modules and contracts. Default: the
    current repository.

    Hard-coded names and paths are refused unless the module lists them with a reason. These exemptions, and
    secrets passed in an env-file, are counted. Suspicious settings that may still work produce warnings.

    Exit codes: 0 clean, with or without warnings; 3 refused.
    """
    is_top = any(Path(each).exists() for each in DEFINITIONS)
    top = folder or (None if is_top else mesh_around()) or Path()
    tree = open_staged(top) if staged else open_tree(top)
    named = (*tree.files, *(each.at.file for each in tree.refusals))
    if not any(each.startswith(DEFINITIONS) for each in named):
        raise UsageError(f"{top} has no modules/ and no contracts/", "gitmesh catalogue lint FOLDER")
    if retired:
        found = LintResult((), retired_uses(tree.files), kinds=("retired",))
    else:
        found = linted(tree.files, tree.refusals, passwords_in_clear)
    click.echo(_lint_output(form, found, tree.files), nl=False)
    if found.refusals:
        sys.exit(3)


def _lint_output(form: str, found: LintResult, files: Mapping[str, bytes]) -> str:
    match form:
        case "json":
            return json.dump(_lint_json(found, files)) + "\n"
        case "github":
            return github.render(found.refusals, files) + github.render(found.warnings, files, "warning")
        case _:
            return _lint_text(found, files)


def _lint_text(found: LintResult, files: Mapping[str, bytes]) -> str:
    """Everything counted at its place, a line for each kind, the warnings and the refusals."""
    colour = colourful(sys.stdout)
    lines = [_counted_line(each, files) for each in found.counted]
    lines += [f"{kind}: {count}" for kind, count in found.counts.items()]
    listed = "".join(f"{line}\n" for line in lines)
    listed += terminal.render_warnings(found.warnings, files, colour=colour)
    if not found.refusals:
        return f"{listed}clean\n"
    refused = terminal.render(found.refusals, files, colour=colour, effect="the catalogue is not clean")
    return f"{listed}\n{refused}"


def _lint_json(found: LintResult, files: Mapping[str, bytes]) -> dict[str, Json]:
    """The same for programs: version 1, frozen as `schemas/linted.json` says."""
    return {
        "v": 1,
        "result": "refused" if found.refusals else "clean",
        "refusals": json.refused(found.refusals, files)["refusals"],
        "warnings": json.refused(found.warnings, files)["refusals"],
        "counts": {kind: {"count": count, "allowed": None} for kind, count in found.counts.items()},
        "counted": [
            {
                "kind": each.kind,
                "module": each.module,
                "what": each.what,
                "reason": each.reason,
                "at": _place(each.at, files),
            }
            for each in found.counted
        ],
    }


def _place(at: At, files: Mapping[str, bytes]) -> dict[str, Json]:
    span = locate(files.get(at.file, b""), at)
    return {"file": at.file, "line": span.line, "column": span.column}


def _counted_line(counted: Exemption, files: Mapping[str, bytes]) -> str:
    at = _place(counted.at, files)
    place = f"{safe(counted.at.file)}:{at['line']}:{at['column']}"
    return f"{place}: {counted.kind}: {safe(counted.what)}: {safe(counted.reason)}"


@catalogue.command(epilog="Example: gitmesh catalogue vendor shop https://git.example.org/shop.git@v1.4")
@click.argument("name")
@click.argument("remote", metavar="REMOTE[@COMMIT]")
@_yes_option
@_form_option
@repo_option
def vendor(name: str, remote: str, yes: bool, form: str, repo: Path | None) -> None:
    """Copy a catalogue from another git repository.

    Copies its modules, contracts and seats into catalogue/NAME/, after showing the changes and asking for
    confirmation. The commit and the digest of the files are pinned in catalogue.yaml.

    COMMIT is a full commit ID, a tag or a branch. Default: the remote's main branch.
    """
    with report_errors_as(form):
        checkout, pins = _opened(repo)
        if name in pins:
            raise UsageError(f"catalogue `{name}` already exists", f"gitmesh catalogue update {name}")
        if not _NAME.fullmatch(name):
            raise UsageError(
                f"`{name}` is not a valid catalogue name\n"
                "use a-z, 0-9 and inner hyphens, starting with a letter"
            )
        url, commit = split_remote(remote)
        _take(checkout, name, None, url, commit, yes, form)


@catalogue.command(epilog="Example: gitmesh catalogue update shop --commit v1.5 --yes --format markdown")
@click.argument("name", required=False)
@click.option("--commit", help="Full commit ID, tag or branch. Default: the remote's main branch.")
@click.option("--pinned", is_flag=True, help="Restore the vendored files from the pinned commit.")
@_yes_option
@_form_option
@repo_option
def update(
    name: str | None, commit: str | None, pinned: bool, yes: bool, form: str, repo: Path | None
) -> None:
    """Update a vendored catalogue to another commit.

    Shows the diff and the plan, and asks for confirmation. NAME is optional if the mesh has only one
    catalogue. Your overrides in modules/MODULE/module.override.yaml are kept.

    Exits with 3 if the remote's files are refused.
    """
    with report_errors_as(form):
        checkout, pins = _opened(repo)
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
        was = pins[name]
        _take(checkout, name, was, was.remote, was.commit if pinned else commit, yes, form)


@catalogue.command(epilog="Example: gitmesh catalogue remove shop")
@click.argument("name")
@make_format_option("text", "json")
@repo_option
def remove(name: str, form: str, repo: Path | None) -> None:
    """Remove a vendored catalogue and its pin.

    If the mesh still uses the catalogue, the command lists the uses, removes nothing and exits with 3.
    """
    with report_errors_as(form):
        checkout, pins = _opened(repo)
        if name not in pins:
            raise unknown_name_error("catalogue", name, pins, ())
        changes: dict[str, bytes | None] = {
            f"catalogue/{name}/{path}": None for path in vendored_files(checkout.files, name)
        }
        with edit_errors(FILE):
            changes[FILE] = drop(checkout.files[FILE], [name]) if len(pins) > 1 else None
        if refusals := _outcome(checkout, checkout.with_files(changes), ())[0]:
            users = "".join(f"\n  {each.at.file}: {each.message}" for each in refusals)
            raise RefusedError(
                f"`{name}` is still used, and removing it would break these files:{users}\n"
                "nothing was removed; change these files first"
            )
        save_and_print(Edit(checkout, changes), form)


def _outcome(
    before: Checkout, after: Checkout, own: tuple[str, ...]
) -> tuple[list[Refusal], MeshPlan | None]:
    """What is refused since a change, or under the paths `own`; and its plan, where both sides resolve."""
    old, earlier = before.resolve()
    known = {(each.code, each.subject) for each in earlier}
    refusals = after.resolve()[1]
    if refusals or {each.code for each in earlier} - CANNOT_RUN:
        return [
            each
            for each in refusals
            if (each.code, each.subject) not in known or each.at.file.startswith(own)
        ], None
    new, refusals = replace(after, record=old.record).resolve()
    return [], None if refusals else plan_mesh(old, new)


def _opened(repo: Path | None) -> tuple[Checkout, dict[str, Pin]]:
    """The mesh repo, and its pins by catalogue. Raises CommandError where catalogue.yaml is refused
    itself."""
    checkout = open_to_edit(repo)
    value, refused = document.read(FILE, checkout.files.get(FILE, b""))
    if refused or document.check("catalogue", FILE, value):
        raise CommandError(f"{FILE} is invalid", "gitmesh check")
    pins = {name: Pin(each["from"], each["commit"], each["sha256"]) for name, each in (value or {}).items()}
    return checkout, pins


def _take(
    checkout: Checkout, name: str, was: Pin | None, remote: str, commit: str | None, yes: bool, form: str
) -> None:
    """Fetch, show, ask, write, and say what a check says then."""
    for wrong in check_remote(remote, At(FILE)):
        raise UsageError(f"{wrong.message}\n{wrong.answers[0].text}")
    fetched = fetch_catalogue(remote, commit)
    if fetched.refusals:  # files that no mesh repo may hold
        end_refused(fetched.refusals, fetched.files, form, "nothing is vendored", commit=fetched.commit)
    changed, moved = _moved(checkout, name, was, remote, fetched)
    after = checkout.with_files(changed)
    refusals, planned = _outcome(checkout, after, (f"catalogue/{name}/", FILE))
    moved = replace(moved, planned=planned, record=checkout.where)
    if changed:
        if form == "text":
            _show(moved, refusals)
        _agree(name, yes, form)
        write(checkout, changed)
    _tell(after, moved, refusals, len(changed), form)


def _moved(
    checkout: Checkout, name: str, was: Pin | None, remote: str, fetched: CatalogueCommit
) -> tuple[dict[str, bytes | None], VendorResult]:
    """What each file will hold (None: it will be gone), and what is said of it."""
    before, pin = vendored_files(checkout.files, name), pin_of(remote, fetched)
    differing = [
        (path, f"catalogue/{name}/{path}", action) for path, action in changed_paths(before, fetched.files)
    ]
    changed: dict[str, bytes | None] = {path: fetched.files.get(inside) for inside, path, _ in differing}
    if pin != was:
        with edit_errors(FILE):
            changed[FILE] = with_pin(checkout.files.get(FILE, b""), name, pin)
    lines, left = diff(before, fetched.files, name)
    files = [(path, action) for _, path, action in differing]
    commit = was.commit if was else None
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


def _show(moved: VendorResult, refusals: Sequence[Refusal]) -> None:
    click.echo(as_text(moved), nl=False)
    if moved.planned is None:
        click.echo(
            "no plan, because the mesh is refused "
            f"{'with this change:' if refusals else 'already; run gitmesh check'}"
        )
    for each in refusals:
        click.echo(safe(f"  {each.at.file}: {each.message}"))


def _agree(name: str, yes: bool, form: str) -> None:
    """Ask a terminal. Raises UsageError where nobody can be asked and nothing was said beforehand."""
    if yes:
        return
    if form != "text" or not is_interactive():
        raise UsageError(
            "cannot ask for confirmation, so nothing was written\npass --yes to accept the changes"
        )
    click.confirm(f"Write this to catalogue/{name}?", abort=True)


def _tell(after: Checkout, moved: VendorResult, refusals: Sequence[Refusal], written: int, form: str) -> None:
    """What was written, and what of it a check refuses now."""
    match form:
        case "json":
            click.echo(vendor_result.as_json(moved, refusals, after.files), nl=False)
        case "markdown":
            click.echo(vendor_result.as_markdown(moved, refusals, after.files), nl=False)
        case _:
            same = f"catalogue/{moved.name} is already at {moved.commit[:12]}; nothing was written"
            click.echo(f"wrote {pluralize(written, 'file')}" if written else same)
            if refusals:
                click.echo("\nstill to fix:\n")
                click.echo(refusals_text(refusals, after.files), nl=False)
