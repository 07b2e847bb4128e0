"""Find and load the Compose files that the user named."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path

from gitmesh.app.compose_import.result import NothingImportedError, no_services_error
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.value import ComposeLine, ComposeProblem, ComposeSyntaxError, scalars
from gitmesh.composefile.read.load import (
    DEFAULT_NAMES,
    Project,
    default_files,
    load,
    missing_variables,
    shadowed_files,
)


def load_project(files: Sequence[Path], profiles: Iterable[str]) -> Project:
    """Load the project from Compose files or their directory. Raises CommandError."""
    # Compose would merge these, but `*/compose.yaml` is meant as a list of projects.
    folders = {
        (each if each.is_dir() else each.parent).resolve()
        for each in files
        if each.is_dir() or each.name in DEFAULT_NAMES
    }
    if len(folders) > 1:
        raise UsageError(
            "these paths look like several projects, but would become one module\n"
            "import one project at a time; if they are one project, list its files as COMPOSE_FILE in its "
            "`.env` and pass its directory"
        )
    found: list[Path] = []
    for each in files:
        usual = default_files(each) if each.is_dir() else (each,)
        if not usual:
            others = ", ".join(sorted(file.name for file in each.glob("*compose*.y*ml")))
            raise UsageError(
                f"{each} has no Compose file with a default name\n"
                "pass the files that you would pass to `docker compose -f`"
                + (f"; found: {others}" if others else "")
            )
        for file in usual:
            if not file.is_file():
                named = "" if file == each else f" (listed as COMPOSE_FILE in {each / '.env'})"
                named += "\nto specify a node, use --node" if each != files[0] and not each.suffix else ""
                named += (
                    "\npass a file instead of a pipe, because .env and mounts are located relative to the "
                    "file" * (str(each) == "-")
                )
                raise UsageError(f"{file} does not exist{named}")
        found += usual
    try:
        project = load(found, profiles, files[0] if files[0].is_dir() else None)
    except ComposeSyntaxError as error:
        raise _unreadable_error([error.problem]) from None
    if not project.services and not project.inactive:
        none = ComposeProblem(
            ComposeLine(str(found[0]), 1), "the file has no `services` that can be imported"
        )
        raise _unreadable_error([*project.problems, none])
    if not project.services:
        raise CommandError(
            f"{found[0]}: no service is enabled by the selected profiles",
            "gitmesh import compose … --profile NAME",
        )
    return project


def _unreadable_error(problems: Iterable[ComposeProblem]) -> NothingImportedError:
    ledger = Ledger()
    ledger.record_problems(problems)
    return no_services_error(ledger)


def input_files(project: Project) -> list[Path]:
    """Return the project's files that may contain secrets."""
    secrets = (each.get("file") for each in project.sections.get("secrets", {}).values())
    found = [Path(each.at.file) for service in project.services.values() for each in scalars(service)]
    return found + [project.folder / each for each in (*project.env_files, *(e.text for e in secrets if e))]


def note_unread_files(files: Sequence[Path], project: Project, ledger: Ledger) -> None:
    """Add a question wherever Compose may have read other files than the import did."""
    for each in _omitted_files(files):
        why = (
            "this file was not read, although a plain `docker compose up` reads it; to include it, import "
            "the directory"
        )
        ledger.ask(ComposeLine(str(each), 1), "", why)
    for other in shadowed_files(files[0]) if files[0].is_dir() else ():
        why = (
            "this file was not read because Compose prefers another file name; to import it, pass it "
            "explicitly"
        )
        ledger.ask(ComposeLine(str(other), 1), "", why)
    if ".override." in files[0].name and files[1:]:
        why = (
            "this override file was passed first, so the other files override it; pass it last to give it "
            "precedence"
        )
        ledger.ask(ComposeLine(str(files[0]), 1), "", why)
    if project.implied_env_file is not None:
        why = "this file defines variables that the Compose files need, so it was read as with `--env-file`"
        how = "if the project ran with these variables empty, add `NAME=` for each to `.env`"
        ledger.ask(ComposeLine(str(project.implied_env_file), 1), "", f"{why}; {how}")
    elif not project.env_files[".env"] and missing_variables(project):
        why = "this file does not exist, and the Compose files use variables that have no value"
        how = "if another file defines them (as with `--env-file`), copy it here and import again"
        ledger.ask(ComposeLine(str(project.folder / ".env"), 1), "", f"{why}; {how}")


def _omitted_files(files: Sequence[Path]) -> list[Path]:
    """Return the files that Compose reads by default along with the first one but that were not passed."""
    usual = [] if files[0].is_dir() else [each for each in default_files(files[0].parent) if each.is_file()]
    named = {each.resolve() for each in files}
    rest = [each for each in usual if each.resolve() not in named]
    return rest if len(rest) < len(usual) else []
