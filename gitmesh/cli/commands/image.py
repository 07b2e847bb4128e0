"""`gitmesh image`: look up tags and digests in registries (docs/how-to/update-images.md)."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import click
from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.app.errors import CommandError, UsageError, did_you_mean
from gitmesh.app.nodes.registry_logins import with_logins
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout, report_unreadable_files
from gitmesh.app.workspace.save_edits import edit_errors, write
from gitmesh.cli import completers
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import progress_line
from gitmesh.cli.output.refusals import refusals_text
from gitmesh.cli.output.terminal import print_error
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.images.registry import AT_ONCE, RegistryError, why_unavailable
from gitmesh.images.update import ImageLine, ImageUpdate, complete_image, image_lines, pin_image, update_image
from gitmesh.repo.load.override import OVERRIDE
from gitmesh.repo.yaml.document import read
from gitmesh.report import json as as_json
from gitmesh.report import plan
from gitmesh.report.edit_result import edit_result_json
from gitmesh.report.safe import safe

_DEFINITION = re.compile(r"(?:catalogue/[^/]+/)?modules/([^/]+)/module\.yaml")
_modules = click.argument("modules", nargs=-1, metavar="[MODULE]…", shell_complete=completers.modules)
Lookup = Callable[[ImageLine, Mesh], ImageUpdate]


@click.group(epilog="Example: gitmesh image update gitea")
def image() -> None:
    """Pin and update container images."""


@image.command(epilog="Example: gitmesh image pin")
@_modules
@repo_option
@format_option
def pin(modules: tuple[str, ...], repo: Path | None, form: str) -> None:
    """Pin images to the current digest of their tag.

    Without MODULE, pins only the images that have no digest. With MODULE, pins all images of that module
    again, which is required after you edit a tag.
    """
    _run(repo, modules, pin_image if modules else complete_image, form, writes=True)


@image.command(epilog="Example: gitmesh image outdated --format json")
@_modules
@repo_option
@format_option
def outdated(modules: tuple[str, ...], repo: Path | None, form: str) -> None:
    """List images that have a newer version or build."""
    _run(repo, modules, partial(update_image, major=False), form, writes=False)


@image.command(epilog="Example: gitmesh image update postgres --major")
@_modules
@click.option("--major", is_flag=True, help="Also update to newer major versions.")
@repo_option
@format_option
def update(modules: tuple[str, ...], major: bool, repo: Path | None, form: str) -> None:
    """Update image tags and digests, and show the plan.

    Each image moves to the latest version of the same variant, such as -alpine. It keeps its major version
    unless you pass --major.
    """
    _run(repo, modules, partial(update_image, major=major), form, writes=True)


class _Lookups(Struct):
    """What the registries answered, and what they did not."""

    updates: list[ImageUpdate] = field(default_factory=list)
    errors: list[tuple[ImageLine, RegistryError]] = field(default_factory=list)


def _run(repo: Path | None, modules: Sequence[str], lookup: Lookup, form: str, *, writes: bool) -> None:
    with report_errors_as(form):
        before = open_to_edit(repo, quiet=True)
        # A module with an unpinned image does not load, and this command is the fix for that.
        if any(each.code is not Code.SCHEMA for each in before.refused):
            report_unreadable_files(before)
        before = before.with_settings()
        found = _look_up(list(_lines(before, modules)), with_logins(before), lookup)
        changes = _changes(before, found) if writes else {}
        write(before, changes)
    after = before.with_files(changes)
    if form == "json":
        document = edit_result_json([(path, "changed") for path in changes], after.resolve()[1], after.files)
        click.echo(as_json.dump({**document, "images": list(_as_json(found))}))
    else:
        _tell(found, modules, writes=writes)
        if lookup is complete_image and not changes and not found.errors:
            click.echo("if you edited a tag, specify its module: gitmesh image pin MODULE")
        for path in changes:
            click.echo(f"wrote {path}")
        if changes:
            click.echo(f"\n{_outcome(before, after)}next: git diff, gitmesh check")
        else:
            report_unreadable_files(after)
    if found.errors:
        sys.exit(1)


def _lines(checkout: Checkout, modules: Sequence[str]) -> Iterator[ImageLine]:
    """The images of `modules`, or of all that are the mesh's own. Raises CommandError."""
    defined = {found[1]: path for path in checkout.files if (found := _DEFINITION.fullmatch(path))}
    for name in dict.fromkeys(modules or defined):
        if name not in defined:
            if re.fullmatch(r"v?[0-9]+(?:\..*)?", name):
                raise UsageError(
                    "expected a module name, not a version\n"
                    "to use a specific tag, set it in the module and pin the image",
                    "gitmesh image pin MODULE",
                )
            # People give an assignment, `gitea@athens`, or an image, `gitea/gitea:1.24`.
            meant = re.split("[@:]", name)[0].removesuffix("module.yaml").rstrip("/").rpartition("/")[2]
            raise UsageError(f"unknown module `{name}`{did_you_mean(meant, list(defined))}")
        file, override = defined[name], f"modules/{name}/{OVERRIDE}"
        own = file.startswith("modules/")
        lines = list(image_lines(file, _read(checkout, file))) if own else []
        if override in checkout.files:
            lines += image_lines(override, _read(checkout, override), _read(checkout, file))
        if modules and not own and not lines:
            raise UsageError(
                f"`{name}` gets its images from a catalogue", f"gitmesh catalogue update {file.split('/')[1]}"
            )
        yield from lines


def _read(checkout: Checkout, file: str) -> Json:
    document, refusals = read(file, checkout.files[file])
    if refusals:
        raise CommandError(f"{file}: {refusals[0].message}", "gitmesh check")
    return document


def _look_up(lines: Sequence[ImageLine], mesh: Mesh, lookup: Lookup) -> _Lookups:
    if why := why_unavailable():
        raise CommandError(f"cannot query registries: {why}", "sudo apt-get install skopeo")
    found, pool = _Lookups(), ThreadPoolExecutor(AT_ONCE)
    try:
        with progress_line() as say:
            for line, asked in [(line, pool.submit(lookup, line, mesh)) for line in lines]:
                say(f"looking up the images of {line.module}")
                try:
                    found.updates.append(asked.result())
                except RegistryError as error:
                    found.errors.append((line, error))
    finally:
        # Else Ctrl-C would wait for every question that was not asked yet.
        pool.shutdown(cancel_futures=True)
    return found


def _changes(checkout: Checkout, found: _Lookups) -> dict[str, bytes]:
    """The files anew. A module's images go on together or not at all: server and worker have to fit."""
    failed = {line.module for line, _ in found.errors}
    changes: dict[str, bytes] = {}
    for each in found.updates:
        path = each.line.file
        if each.changes and each.line.module not in failed:
            with edit_errors(path):
                changes[path] = each.applied(changes.get(path, checkout.files[path]))
    return changes


def _tell(found: _Lookups, modules: Sequence[str], *, writes: bool) -> None:
    news = [each for each in found.updates if each.changes or each.major]
    for each in news:
        major = f"; {each.major} is available with --major" if each.major else ""
        click.echo(safe(f"{_name(each.line)}: {each.line.repository} {_change(each)}{major}"))
        for stale in each.stale:
            click.echo(safe(f"  {stale}; update it in {each.line.file} unless this is intended"))
    for each in found.updates:
        if each.warning and writes:
            click.echo(safe(f"warning: {_name(each.line)}: {each.warning}"), err=True)
    for line, error in found.errors:
        stays = f"; {line.file} was not changed" if writes else ""
        print_error(CommandError(f"{_name(line)}: {error}{stays}", error.command))
    if not news and not found.errors:
        click.echo("no images need to change")
    if not writes and any(each.changes for each in news):
        click.echo(" ".join(("next: gitmesh image update", *modules)))


def _name(line: ImageLine) -> str:
    return f"{line.module}.{line.keys[1]}"


def _change(update: ImageUpdate) -> str:
    if update.tag != update.line.tag:
        return f"{update.line.tag} -> {update.tag}"
    if update.line.digest not in (None, update.digest):
        return f"{update.tag} has a new digest"
    if update.line.digest and update.changes:
        return (
            f"had no tag and now follows {update.tag}; set a version tag in the module to stay on one version"
        )
    return f"{update.tag} {'gets a pinned digest' if update.changes else 'is up to date'}"


def _outcome(before: Checkout, after: Checkout) -> str:
    """What the mesh is refused for now; else the plan of this edit alone, where it resolved before it."""
    old, refused_before = before.resolve()
    new, refusals = (after if refused_before else replace(after, record=old.record)).resolve()
    if refusals:
        return f"still to fix:\n\n{refusals_text(refusals, after.files)}"
    return "" if refused_before else plan.as_text(plan_mesh(old, new), before.where)


def _as_json(found: _Lookups) -> Iterator[dict[str, Json]]:
    def about(line: ImageLine) -> dict[str, Json]:
        return {"module": line.module, "container": line.keys[1], "image": line.image}

    for each in found.updates:
        news = {"tag": each.tag, "digest": each.digest, "outdated": each.changes, "major": each.major}
        news |= {"warning": each.warning} if each.warning else {}
        yield about(each.line) | news | ({"stale": list(each.stale)} if each.stale else {})
    for line, error in found.errors:
        yield about(line) | {"error": str(error), "command": error.command}
