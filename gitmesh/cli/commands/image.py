"""`gitmesh image`: look up tags and digests in registries (docs/how-to/update-images.md)."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

import click
from msgspec.structs import replace

from gitmesh.app.edits.image_edits import unset_images
from gitmesh.app.edits.save_edits import name_change, next_step, write_changes
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.images.updates import (
    ImageLookups,
    ImageReach,
    Lookup,
    image_reach,
    look_up_images,
    open_for_images,
    select_for_pin,
    select_for_tag,
    select_images,
    updated_definitions,
    vendored_images,
)
from gitmesh.app.publish.titles import describe_new_images
from gitmesh.app.workspace.behind_main import as_pushed
from gitmesh.app.workspace.checkout import Checkout, report_unreadable_files
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.commit_hints import INCOMPLETE, is_proposing, is_syncing, print_commit_hint
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import progress_line
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.cli.output.refusals import refusals_text
from gitmesh.cli.output.terminal import print_error
from gitmesh.core.model.image_check import ImageVerdict
from gitmesh.core.model.image_versions import is_release_tag
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.images.update import ImageLine, ImageUpdate, TagLister, complete_image, update_image
from gitmesh.report.plans import plan
from gitmesh.report.refusals import json as as_json
from gitmesh.report.results.edit_result import edit_result_json
from gitmesh.text.safe import safe

_VERDICTS = {
    ImageVerdict.CURRENT: "is up to date",
    ImageVerdict.HELD_BACK: "is held back",
    ImageVerdict.UNKNOWN: "cannot be compared",
}
_modules = click.argument("modules", nargs=-1, metavar="[NAME]…", shell_complete=completers.modules)


@click.group(epilog="Example: gitmesh image update gitea")
def image() -> None:
    """Pin and update container images."""


@image.command(epilog="Example: gitmesh image pin")
@_modules
@edit_options()
def pin(modules: tuple[str, ...], repo: Path | None, form: str) -> None:
    """Pin images to the current digest of their tag.

    Without NAME, pins only the images that have no digest. With NAME, pins all images of that module
    again, which is required after you edit a tag.
    """
    with report_errors_as(form):
        before = open_for_images(repo)
        lines, lookup = select_for_pin(before, modules)
    _report_lookups(before, lines, lookup, form, modules=modules, writes=True)


@image.command(epilog="Example: gitmesh image outdated --format json")
@_modules
@repo_option
@format_option
def outdated(modules: tuple[str, ...], repo: Path | None, form: str) -> None:
    """List images that have a newer version or build.

    Also names the images that their module holds back from a newer series, and those whose tags cannot be
    compared. Without NAME, covers the images that a service uses, including those of vendored catalogues.
    Exits with 1 only if a lookup fails.
    """
    _run_lookups(repo, modules, form, major=False, writes=False)


@image.command(epilog="Example: gitmesh image update postgres --major")
@_modules
@click.option("--major", is_flag=True, help="Also update to newer major or unsupported versions.")
@edit_options()
def update(modules: tuple[str, ...], major: bool, repo: Path | None, form: str) -> None:
    """Update image tags and digests, and show the plan.

    Each image moves to the latest version of the same variant, such as -alpine. Unless you pass --major, it
    keeps its major version and stays within the `versions` that its module supports.

    If a lookup fails, the module's images of that version are skipped and the exit code is 1. --pr still
    proposes the other updates, but --sync deploys nothing.
    """
    _run_lookups(repo, modules, form, major=major, writes=True)


@image.command("set", epilog="Example: gitmesh image set notes 1.4.2")
@click.argument("module", metavar="NAME[@NODE]", shell_complete=completers.modules)
@click.argument("tag", required=False)
@click.option(
    "--from",
    "source",
    metavar="NAME[@NODE]",
    shell_complete=completers.services,
    help="Copy the digests that this service reports as healthy.",
)
@click.option("--unset", is_flag=True, help="Make the assignment follow its module's images again.")
@click.option(
    "--container",
    "containers",
    metavar="NAME",
    multiple=True,
    help="Change only this container or job. Can be repeated.",
)
@edit_options()
def set_tag(
    module: str,
    tag: str | None,
    *,
    source: str | None,
    unset: bool,
    containers: tuple[str, ...],
    repo: Path | None,
    form: str,
) -> None:
    """Pin an image to an exact tag, or promote it.

    A module's name edits the module, and so every assignment and instance without its own image. NAME@NODE,
    an instance's name or --from edits one assignment: `gitmesh image set shop --from shop-staging`.

    Changes every container and job that uses the image. If the module uses several images, TAG applies to
    the one with the module's name. For another, write REPOSITORY:TAG or pass --container. Append
    @sha256:DIGEST to fail unless the tag has that digest.
    """
    with report_errors_as(form):
        if [tag is not None, source is not None, unset].count(True) != 1:
            raise UsageError("pass exactly one of TAG, --from and --unset", "gitmesh image set --help")
        before = open_for_images(repo)
        if tag is not None:
            lines, lookup = select_for_tag(before, module, tag, containers)
        elif source is not None:
            from gitmesh.app.images.promotion import select_for_promotion  # imported late: it loads status

            lines, lookup = select_for_promotion(before, module, source, containers)
        else:
            edit = unset_images(before, module, containers)
            _name_release(before, before.with_files(edit.changes))
            save_and_print(edit, form)
            return
    _report_lookups(before, lines, lookup, form, modules=[module], writes=True, shows_reach=True)


def _run_lookups(repo: Path | None, modules: Sequence[str], form: str, *, major: bool, writes: bool) -> None:
    with report_errors_as(form):
        before = open_for_images(repo)
        lines = select_images(before, modules, writes=writes)
        if not (writes or modules):
            lines = [each for each in lines if each.assignments(before.mesh)]
        if writes and not modules and (skipped := sorted({each.module for each in vendored_images(before)})):
            note = f"skipping the images of {first_and_more(skipped)}, which come from a catalogue"
            click.echo(safe(f"{note}; to compare them: gitmesh image outdated"), err=True)
    lookup = partial(update_image, major=major, lister=TagLister(lines))
    _report_lookups(before, lines, lookup, form, modules=modules, writes=writes, is_update=writes)


def _report_lookups(
    before: Checkout,
    lines: Sequence[ImageLine],
    lookup: Lookup,
    form: str,
    *,
    modules: Sequence[str],
    writes: bool,
    is_update: bool = False,
    shows_reach: bool = False,
) -> None:
    """Look up and print the images, saving updates if `writes`. Exit with 1 if a lookup fails.

    If `is_update`, a user in a terminal must confirm risky updates, and a failed lookup does not stop --pr.
    If `shows_reach`, name the assignments that override a module's image, and exit with 1 if all do.
    """
    with report_errors_as(form):
        with progress_line() as on_progress:
            found = look_up_images(before, lines, lookup, on_progress)
        usable = found.complete_releases() if is_update else found
        changes = updated_definitions(before, usable) if writes else {}
        if form != "json":
            _print_lookups(found, modules, writes=writes, is_update=is_update)
            is_risky = any(each.risks and each.changes for each in usable.updates)
            if (
                is_update
                and changes
                and is_risky
                and change_options().needs_confirmation()
                and is_interactive()
            ):
                click.confirm("Update anyway?", abort=True)
        after = before.with_files(changes)
        reach = image_reach(after, found.updates if shows_reach else ())
        reaches_nothing = reach.overriding and not reach.following
        if reaches_nothing and is_proposing():  # the edit would stay behind, uncommitted
            changes, after = {}, before
        write_changes(before, changes)
        _name_release(before, after)
    if form == "json":
        document = edit_result_json([(path, "changed") for path in changes], after.resolve()[1], after.files)
        if reach.overriding:
            document = {**document, "following": reach.following, "overriding": reach.overriding}
        click.echo(as_json.dump({**document, "images": list(_lookups_json(found))}))
    else:
        if lookup is complete_image and not changes and not found.errors:
            click.echo("if you edited a tag, specify its module: gitmesh image pin NAME")
        for path in changes:
            click.echo(f"wrote {path}")
        if changes:
            if not change_options().plans_later:
                click.echo(f"\n{_render_outcome(before, after)}", nl=False)
            print_commit_hint(next_step(after, ()))
        else:
            report_unreadable_files(after)
    _print_reach(reach)
    if found.errors and is_update and is_proposing() and not is_syncing():
        click.get_current_context().meta[INCOMPLETE] = True
    elif found.errors or reaches_nothing:
        sys.exit(1)


def _name_release(before: Checkout, after: Checkout) -> None:
    if released := describe_new_images(before.mesh, after.mesh):
        name_change(f"Release {released}")


def _print_reach(reach: ImageReach) -> None:
    if not reach.overriding:
        return
    kept = f"the module's image is overridden by {', '.join(reach.overriding)}"
    if reach.following:
        click.echo(f"warning: {kept}; it applies only to {first_and_more(reach.following)}", err=True)
    else:
        how = "to change one assignment, pass NAME@NODE; to make it follow the module, pass --unset"
        print_error(
            CommandError(f"no service changes, because {kept}\n{how}", "gitmesh image set NAME@NODE TAG")
        )


def _print_lookups(found: ImageLookups, modules: Sequence[str], *, writes: bool, is_update: bool) -> None:
    listed = (each for each in found.updates if modules or each.changes or not is_release_tag(each.tag))
    news = [each for each in listed if each.changes or each.major or _is_in_doubt(each)]
    for each in news:
        catalogue = each.line.catalogue
        major = f"; {each.major} is available{'' if catalogue else ' with --major'}" if each.major else ""
        click.echo(
            safe(f"{_container_label(each.line)}: {each.line.repository} {_describe_update(each)}{major}")
        )
        if each.standing and each.standing.reason and (each.major or _is_in_doubt(each)):
            click.echo(safe(f"  {each.standing.reason}"))
        if catalogue:
            own = f"gitmesh image set {each.line.module}@NODE TAG"
            click.echo(
                safe(f"  it comes from a catalogue; try `gitmesh catalogue update {catalogue}` or `{own}`")
            )
        for stale in () if catalogue else each.stale:
            click.echo(safe(f"  {stale}; update it in {each.line.file} unless this is intended"))
    for each in found.updates:
        for risk in each.risks.values():
            click.echo(safe(f"warning: {_container_label(each.line)}: {risk}"), err=True)
        if each.warning and writes:
            click.echo(safe(f"warning: {_container_label(each.line)}: {each.warning}"), err=True)
    for line, error in found.errors:
        stays = f"; {line.owner if line.assignment else line.file} was not changed" if writes else ""
        if is_update:
            stays = f"; {line.owner} keeps its images of version {line.tag}"
        print_error(CommandError(f"{_container_label(line)}: {error}{stays}", error.command))
    if not news and not found.errors:
        click.echo("no images need to change")
    owners = dict.fromkeys(each.line.owner for each in news if each.changes and not each.line.catalogue)
    if owners and not writes:
        click.echo(" ".join(("next: gitmesh image update", *(owners if modules else ()))))


def _is_in_doubt(update: ImageUpdate) -> bool:
    return update.standing is not None and update.standing.is_in_doubt


def _container_label(line: ImageLine) -> str:
    return f"{line.owner}.{line.keys[1]}"


def _describe_update(update: ImageUpdate) -> str:
    if update.tag != update.line.tag:
        return f"{update.line.tag} -> {update.tag}"
    if update.line.digest not in (None, update.digest):
        return f"{update.tag} has a new digest"
    if update.line.digest and update.changes:
        return (
            f"had no tag and now follows {update.tag}; set a version tag in the module to stay on one version"
        )
    if update.changes:
        return f"{update.tag} gets a pinned digest"
    return f"{update.tag} {_VERDICTS[update.verdict or ImageVerdict.UNKNOWN]}"


def _render_outcome(before: Checkout, after: Checkout) -> str:
    """Render the remaining refusals, or the plan of this edit if the mesh resolves before and after."""
    if is_proposing():
        before, after = as_pushed(before, after)
    old, refused_before = before.resolve()
    new, refusals = (after if refused_before else replace(after, record=old.record)).resolve()
    if refusals:
        return f"still to fix:\n\n{refusals_text(refusals, after.files)}"
    if refused_before:
        return ""
    planned = plan_mesh(old, new)
    # These digests came from the registry, so an unchanged one is not a forgotten pin.
    values = tuple(replace(each, same_digest=False) for each in planned.values)
    return plan.as_text(replace(planned, values=values), before.record_note(), verbose=False)


def _lookups_json(found: ImageLookups) -> Iterator[dict[str, Json]]:
    def image_json(line: ImageLine) -> dict[str, Json]:
        own = {"assignment": line.owner} if line.assignment else {}
        own |= {"catalogue": line.catalogue} if line.catalogue else {}
        return {"module": line.module, "container": line.keys[1], "image": line.image, **own}

    for each in found.updates:
        news: dict[str, Json] = {
            "tag": each.tag,
            "digest": each.digest,
            "outdated": each.changes,
            "major": each.major,
        }
        if each.standing:
            news |= {"verdict": each.verdict, "newest": each.standing.newest, "reason": each.standing.reason}
        news |= {"warning": each.warning} if each.warning else {}
        news |= {"risks": dict(each.risks)} if each.risks else {}
        yield image_json(each.line) | news | ({"stale": list(each.stale)} if each.stale else {})
    for line, error in found.errors:
        yield image_json(line) | {
            "error": str(error),
            "command": error.command,
            "verdict": ImageVerdict.UNKNOWN,
        }
