"""`gitmesh catalogue`: lint definitions and manage vendored catalogues."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click
from msgspec.structs import replace

from gitmesh.app.edits.catalogues import (
    CatalogueChange,
    CatalogueRefusedError,
    lint_folder,
    prepare_update,
    prepare_vendor,
    remove_catalogue,
    selects_bundled,
    with_pushed_plan,
)
from gitmesh.app.edits.save_edits import name_change, next_step, write_changes
from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.old_mesh import require_upgraded
from gitmesh.catalogue.lint import Exemption, LintResult
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.options import make_format_option
from gitmesh.cli.output.commit_hints import is_proposing, print_commit_hint
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import command_progress, progress_line
from gitmesh.cli.output.refusals import exit_refused, refusals_text
from gitmesh.cli.output.terminal import supports_colour
from gitmesh.core.model.codec import encode
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import At, Refusal
from gitmesh.repo.yaml.document import locate
from gitmesh.report.refusals import github, json, markdown, terminal
from gitmesh.report.results import vendor_result
from gitmesh.report.results.vendor_result import VendorResult, as_text
from gitmesh.text.safe import safe
from gitmesh.text.wording import pluralize

if TYPE_CHECKING:
    from gitmesh.app.provisioner_trial.run import TrialStep

_form_option = make_format_option(
    "text", "json", "markdown", help_="Output format. Use markdown for a pull request."
)
_reviewed_edit_options = edit_options(
    helps={"yes": "Do not ask for confirmation. Required without a terminal."}, form=_form_option
)
_only_option = click.option(
    "--only",
    multiple=True,
    metavar="MODULE",
    help="Take only this module, with the contracts that it needs. Repeatable. Replaces the earlier "
    "selection, which updates otherwise keep; '*' selects everything.",
)


@click.group(epilog="Example: gitmesh catalogue lint")
def catalogue() -> None:
    """Lint and update modules, and manage catalogues."""


@catalogue.command(epilog="Example: gitmesh catalogue lint --format github")
@click.argument("folder", required=False, type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.option("--staged", is_flag=True, help="Check the staged files, for use in a pre-commit hook.")
@click.option(
    "--run-provisioner",
    "module",
    metavar="MODULE",
    help="Also run the module's exec provisioner through creation, rotation and removal. The program runs "
    "on this machine, as you, without a container.",
)
@click.option(
    "--admin-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="With --run-provisioner, read the test server's administrator password from this file. "
    "Default: a random password.",
)
@click.option(
    "--value",
    "values",
    multiple=True,
    metavar="NAME=VALUE",
    help="With --run-provisioner, set a parameter or served field of the test consumer. Repeatable.",
)
@make_format_option("text", "json", "github", "markdown")
def lint(
    folder: Path | None,
    *,
    staged: bool,
    module: str | None,
    admin_file: Path | None,
    values: tuple[str, ...],
    form: str,
) -> None:
    """Validate all definitions, including unassigned ones.

    FOLDER is a mesh repository, or a repository that contains only modules and contracts. Default: the
    current repository. A catalogue can use the contracts that gitmesh bundles without copying them.

    Hard-coded names and paths are refused unless the module lists them with a reason. These exemptions, and
    secrets passed in an env-file, are counted. Suspicious settings that may still work produce warnings, as
    do names and paths that a module already had when it was imported or bundled.

    To test the provisioner of a module that you trust: `gitmesh catalogue lint --run-provisioner desk`.

    Exit codes: 0 clean, with or without warnings; 3 refused.
    """
    with report_errors_as(form):
        if module is None and (admin_file or values):
            raise UsageError("--admin-file and --value need --run-provisioner MODULE")
    found, files = lint_folder(folder, staged=staged)
    steps: Sequence[TrialStep] = ()
    if module is not None and not found.refusals:
        from gitmesh.app.provisioner_trial.run import run_provisioners  # loads the node's code

        with report_errors_as(form):
            found, steps = run_provisioners(
                found,
                files,
                module,
                admin_file=admin_file,
                values=values,
                on_progress=command_progress().update,
            )
    click.echo(_lint_output(form, found, files, steps), nl=False)
    if found.refusals:
        sys.exit(3)


def _lint_output(form: str, found: LintResult, files: Mapping[str, bytes], steps: Sequence[TrialStep]) -> str:
    match form:
        case "json":
            trial = {"provisioner": encode(steps)} if steps else {}
            return json.dump(_lint_json(found, files) | trial) + "\n"
        case "github":
            return github.render(found.refusals, files) + github.render(found.warnings, files, "warning")
        case "markdown":
            return markdown.render(found.refusals, files) or "clean\n"
        case _:
            return _lint_text(found, files)


def _lint_text(found: LintResult, files: Mapping[str, bytes]) -> str:
    """Render each exemption, the count per kind, the warnings and the refusals."""
    colour = supports_colour(sys.stdout)
    lines = [_exemption_line(each, files) for each in found.counted]
    lines += [f"{kind}: {count}" for kind, count in found.counts.items()]
    listed = "".join(f"{line}\n" for line in lines)
    listed += terminal.render_warnings(found.warnings, files, colour=colour, verbose=True)
    if not found.refusals:
        return f"{listed}clean\n"
    refused = terminal.render(
        found.refusals, files, colour=colour, verbose=True, effect="the catalogue is not clean"
    )
    return f"{listed}\n{refused}"


def _lint_json(found: LintResult, files: Mapping[str, bytes]) -> dict[str, Json]:
    """Return the lint result as version 1 of `schemas/linted.json`."""
    return {
        "v": 1,
        "result": "refused" if found.refusals else "clean",
        "refusals": json.refused_result(found.refusals, files)["refusals"],
        "warnings": json.refused_result(found.warnings, files)["refusals"],
        "counts": {kind: {"count": count, "allowed": None} for kind, count in found.counts.items()},
        "counted": [
            {
                "kind": each.kind,
                "module": each.module,
                "what": each.what,
                "reason": each.reason,
                "at": _location_json(each.at, files),
            }
            for each in found.counted
        ],
    }


def _location_json(at: At, files: Mapping[str, bytes]) -> dict[str, Json]:
    span = locate(files.get(at.file, b""), at)
    return {"file": at.file, "line": span.line, "column": span.column}


def _exemption_line(counted: Exemption, files: Mapping[str, bytes]) -> str:
    at = _location_json(counted.at, files)
    place = f"{safe(counted.at.file)}:{at['line']}:{at['column']}"
    return f"{place}: {counted.kind}: {safe(counted.what)}: {safe(counted.reason)}"


@catalogue.command(epilog="Example: gitmesh catalogue vendor shop https://git.example.org/shop.git@v1.4")
@click.argument("name")
@click.argument("remote", metavar="REMOTE[@COMMIT]")
@_only_option
@_reviewed_edit_options
def vendor(name: str, remote: str, only: tuple[str, ...], form: str, repo: Path | None) -> None:
    """Copy a catalogue from another git repository.

    Copies its modules, contracts and seats into catalogue/NAME/, after showing the changes and asking for
    confirmation. The commit and the digest of the files are pinned in catalogue.yaml. Bundled contracts
    that the modules need and the mesh lacks are copied into contracts/.

    COMMIT is a full commit ID, a tag or a branch. Default: the remote's main branch.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        _review_and_write(checkout, lambda: prepare_vendor(checkout, name, remote, only), form)


@catalogue.command(epilog="Example: gitmesh catalogue update gitea")
@click.argument("name", required=False, shell_complete=completers.modules)
@click.option("--commit", help="Full commit ID, tag or branch. Default: the remote's main branch.")
@click.option("--pinned", is_flag=True, help="Restore the vendored files from the pinned commit.")
@click.option(
    "--bundled", is_flag=True, help="Update bundled definitions, even if the mesh has a vendored catalogue."
)
@_only_option
@_reviewed_edit_options
def update(
    name: str | None,
    commit: str | None,
    pinned: bool,
    bundled: bool,
    only: tuple[str, ...],
    verbose: bool,
    form: str,
    repo: Path | None,
) -> None:
    """Update bundled modules or a vendored catalogue.

    Shows the changes and the plan, and asks for confirmation.  Changes to bundled
    definitions are summarised; --verbose shows their diff.

    If NAME is a module or contract that came with gitmesh, this release's version is merged into it. Your
    edits and newer images are kept, and conflicts are marked. A module's contracts are updated too. An image
    that the release replaces moves to the newest supported tag, if its registry is reachable.

    If NAME is a vendored catalogue, it moves to another commit. Your overrides in
    modules/MODULE/module.override.yaml are kept.

    NAME defaults to the mesh's only vendored catalogue. If there is none, or with --bundled, it defaults to
    all bundled modules and contracts.

    Exits with 3 if there are conflicts or the remote's files are refused.
    """
    from gitmesh.app.images.bundled import prepare_bundled_update

    def prepare_bundled() -> CatalogueChange:
        truncate = form == "markdown"  # forges limit the length of a pull request's description
        with progress_line(command_progress().sample) as on_progress:
            return prepare_bundled_update(checkout, name, truncate=truncate, on_progress=on_progress)

    with report_errors_as(form):
        checkout = open_to_edit(repo)
        is_vendored = bool(commit or pinned or only)
        if bundled and is_vendored:
            raise UsageError("--commit, --pinned and --only apply only to vendored catalogues")
        if bundled or (not is_vendored and selects_bundled(checkout, name)):
            _review_and_write(checkout, prepare_bundled, form, verbose=verbose)
        else:
            _review_and_write(
                checkout,
                lambda: prepare_update(checkout, name, commit, pinned=pinned, only=only),
                form,
                verbose=verbose,
            )


@catalogue.command(epilog="Example: gitmesh catalogue remove shop")
@click.argument("name")
@edit_options()
def remove(name: str, form: str, repo: Path | None) -> None:
    """Remove a vendored catalogue and its pin.

    If the mesh still uses the catalogue, the command lists the uses, removes nothing and exits with 3.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        save_and_print(remove_catalogue(checkout, name), form)


def _review_and_write(
    checkout: Checkout,
    prepare: Callable[[], CatalogueChange],
    form: str,
    *,
    verbose: bool = False,
) -> None:
    """Prepare a change, show it, ask for confirmation, write it and print the result."""
    from gitmesh.app.images.bundled import superseded_image_notes

    require_upgraded(checkout)
    try:
        change = prepare()
    except CatalogueRefusedError as error:
        fetched = error.fetched
        exit_refused(fetched.refusals, fetched.files, form, "nothing is vendored", commit=fetched.commit)
    if change.changes:
        if is_proposing():
            change = with_pushed_plan(checkout, change)
        if form == "text":
            shown = replace(change.summary, planned=None) if change_options().plans_later else change.summary
            _print_preview(shown, change.refusals, verbose=verbose)
        _confirm_write(change.summary)
        name_change(change.title)
        write_changes(checkout, change.changes)
    summary = replace(change.summary, notes=superseded_image_notes(change.after, change.after.mesh.modules))
    _print_result(change.after, summary, change.refusals, len(change.changes), form)
    if change.summary.conflicts:
        sys.exit(3)


def _print_preview(summary: VendorResult, refusals: Sequence[Refusal], *, verbose: bool) -> None:
    summarise = summary.commit is None and not verbose  # only bundled definitions have no commit
    click.echo(
        vendor_result.as_summary(summary) if summarise else as_text(summary, verbose=verbose), nl=False
    )
    if summary.planned is None and not change_options().plans_later:
        click.echo(
            "no plan, because the mesh is refused "
            f"{'with this change:' if refusals else 'already; run gitmesh check'}"
        )
    for each in () if change_options().plans_later else refusals:
        click.echo(safe(f"  {each.at.file}: {each.message}"))


def _confirm_write(summary: VendorResult) -> None:
    """Ask for confirmation unless --yes was passed. Raises UsageError if prompting is impossible."""
    if not change_options().needs_confirmation():
        return
    if not change_options().can_ask:
        raise UsageError(
            "cannot ask for confirmation, so nothing was written\npass --yes to accept the changes"
        )
    target = f"catalogue/{summary.name}" if summary.commit else "your working tree"
    click.confirm(f"Write this to {target}?", abort=True)


def _print_result(
    after: Checkout, summary: VendorResult, refusals: Sequence[Refusal], written: int, form: str
) -> None:
    """Print the number of `written` files and the remaining refusals."""
    match form:
        case "json":
            click.echo(vendor_result.as_json(summary, refusals, after.files), nl=False)
        case "markdown":
            click.echo(vendor_result.as_markdown(summary, refusals, after.files), nl=False)
        case _:
            same = (
                f"catalogue/{summary.name} is already at {summary.commit[:12]}"
                if summary.commit
                else f"the definitions already match {summary.remote}"
            )
            click.echo(f"wrote {pluralize(written, 'file')}" if written else f"{same}; nothing was written")
            for note in summary.notes:
                click.echo(safe(note))
            click.echo("to compare all images with their registries: gitmesh image outdated")
            if refusals and not change_options().reviews:
                click.echo("\nstill to fix:\n")
                click.echo(refusals_text(refusals, after.files), nl=False)
            if written:
                print_commit_hint(next_step(after, summary.changes))
