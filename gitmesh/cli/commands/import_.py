"""`gitmesh import`: what people run already becomes a module (docs/how-to/import-compose.md)."""

from __future__ import annotations

import fnmatch
import re
import shlex
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import click

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.nodes.registry_logins import with_logins
from gitmesh.app.workspace.assignment_draft import AssignmentDraft, known_node, name_routes, pin_all
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.file_headings import add_assignment_headings
from gitmesh.app.workspace.git_hints import ignored_by_git, with_history
from gitmesh.app.workspace.save_edits import edit_errors, exposed_inputs, write
from gitmesh.cli import completers
from gitmesh.cli.commands.import_output import (
    ImportSummary,
    end_unread,
    end_unwritten,
    end_without_module,
    tell_person,
    tell_program,
)
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.composefile.common.ledger import Disposition, ImportAnswer, Ledger, Topic
from gitmesh.composefile.common.previous_import import section
from gitmesh.composefile.common.services import container_names, image_of
from gitmesh.composefile.common.value import ComposeLine, ComposeProblem, ComposeSyntaxError, scalars
from gitmesh.composefile.common.words import to_module_name
from gitmesh.composefile.draft import draft
from gitmesh.composefile.emit.module import ModuleDraft
from gitmesh.composefile.emit.module_yaml import UnwritableModuleError
from gitmesh.composefile.read.load import USUAL, Project, lacking_variables, load, passed_over, usual_files
from gitmesh.composefile.reconcile.carry_over import (
    RenamedServiceError,
    carry_over,
    lost_route_port,
    note_edits,
    note_names,
    requirements_in_use,
    service_images,
    unpublished_ports,
    why_unseen,
)
from gitmesh.composefile.reconcile.merge_edits import (
    KEPT,
    ComposeChange,
    initial_files,
    previous_draft,
    reimport_files,
    standing_edits,
    why_damaged,
    why_unread,
    with_renames,
)
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Assignment, Json, Node
from gitmesh.core.model.refusal import Code
from gitmesh.images.registry import Images, inspect_images
from gitmesh.images.update import why_unfit
from gitmesh.repo.git.history import files_at
from gitmesh.repo.git.run import RepoError
from gitmesh.repo.load.override import OVERRIDE
from gitmesh.repo.yaml.document import read

_OF_THE_MESH = (Code.AMBIGUOUS_PROVIDER, Code.NO_PROVIDER, Code.NAME_HELD, Code.PORT_HELD, Code.PLACE_HELD)


@click.group("import", epilog="Example: gitmesh import compose ~/forge/compose.yaml")
def import_() -> None:
    """Create a module from a Docker Compose project."""


@import_.command(epilog="Example: gitmesh import compose ~/forge/compose.yaml --node athens")
@click.argument("files", nargs=-1, required=True, type=click.Path(path_type=Path), metavar="FILE…")
@click.option("--name", help="Module name. Default: the Compose project name.")
@click.option("--node", shell_complete=completers.nodes, help="Also assign the module to this node.")
@click.option(
    "--profile", "profiles", multiple=True, help="Also import the services in this Compose profile."
)
@click.option("--dry-run", is_flag=True, help="Show the module, and write nothing.")
@click.option("--yes", is_flag=True, help="Apply changes in the Compose files to an existing module.")
@repo_option
@format_option
def compose(
    files: tuple[Path, ...],
    name: str | None,
    node: str | None,
    profiles: tuple[str, ...],
    dry_run: bool,
    yes: bool,
    repo: Path | None,
    form: str,
) -> None:
    """Convert Docker Compose files into a module.

    Several files are merged in order. If FILE is a directory, its default Compose files are read.

    Every setting is listed with its line number in one of three groups: settings that were imported,
    questions for you, and settings that were left out. The exit code is 1 if anything was left out.

    Recognised secrets are neither written nor shown. All other values are written in plain text, so review
    the module before you commit.

    Importing again shows the changes in the Compose files, and --yes applies them. Your own edits are kept,
    and so are settings that were removed from the Compose files.
    """
    with report_errors_as(form), _report_unwritable_module():
        checkout = open_to_edit(repo).with_settings()
        if node is not None:
            known_node(checkout.mesh, node)
        project = _project(files, profiles, form)
        module = to_module_name(name or project.name)
        if name is not None and name != module:
            raise UsageError(
                f"`{name}` is not a valid module name", f"gitmesh import compose … --name {module}"
            )
        broken = next((each for each in project.problems if each.is_syntax or each.hides_value), None)
        if broken is not None and f"modules/{module}/module.yaml" in checkout.files:
            # A broken file turns its routes off, or its settings into their defaults.
            raise CommandError(f"{broken.at}: {broken.message}; modules/{module} was not changed")
        there = _module_files(checkout, module, project)
        if why := why_damaged(there):
            raise CommandError(f"modules/{module}/{why}")
        if why := why_unread(project, there.get(KEPT, b"")):
            raise CommandError(f"{why}; modules/{module} was not changed")
        draft = _drafted(project, module, node, checkout, there, form)
        _ask_of_files(files, project, draft.account)
        if not draft.module["containers"] and "jobs" not in draft.module:
            end_without_module(draft.account, form)
        changes, differences, edits = _changes(there, module, draft)
        if differences:
            changes |= _followed(checkout, module, changes)
        _drop_answered(checkout.with_files(changes) if differences else checkout, module, node, draft.account)
        if node is not None:
            changes |= _assigned(checkout, module, node, draft, changes)
        after = checkout.with_files(changes)
        _hold_against_assignments(after, module, draft)
        _ask_of_conflicts(after, module, draft.account)
        waits = bool(differences) and not yes
        if not dry_run and not waits:
            write(checkout, checkout.differing(changes))
        for ignored in ignored_by_git(after):
            draft.account.ask(
                ComposeLine(ignored.subject, 1), "", ignored.message, ignored.answers[0].command
            )
        nodes = [each.node for each in checkout.assignments_of(module)]
        shown = ImportSummary(
            module=module,
            project=project.name,
            node=node or (nodes[0] if len(nodes) == 1 else None),
            account=draft.account,
            differences=differences,
            edits=edits,
            dry_run=dry_run,
            waits=waits,
            is_new=f"modules/{module}/module.yaml" not in checkout.files,
            repo=checkout.folder,
            warnings=exposed_inputs(checkout, _inputs(project)),
        )
        if form == "json":
            tell_program(checkout, changes, shown)
        else:
            tell_person(checkout, changes, shown)
    if waits or draft.account.of(Disposition.LEFT):
        sys.exit(1)


@contextmanager
def _report_unwritable_module() -> Iterator[None]:
    try:
        yield
    except UnwritableModuleError as error:
        raise CommandError(str(error)) from None


def _project(files: Sequence[Path], profiles: Iterable[str], form: str) -> Project:
    # compose would lay them over each other, too; but `*/compose.yaml` is meant as a list of projects.
    folders = {
        (each if each.is_dir() else each.parent).resolve()
        for each in files
        if each.is_dir() or each.name in USUAL
    }
    if len(folders) > 1:
        raise UsageError(
            "these paths look like several projects, but would become one module\n"
            "import one project at a time; if they are one project, list its files as COMPOSE_FILE in its "
            "`.env` and pass its directory"
        )
    found: list[Path] = []
    for each in files:
        usual = usual_files(each) if each.is_dir() else (each,)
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
    except ComposeSyntaxError as wrong:
        end_unread([wrong.problem], form)
    if not project.parts and not project.asleep:
        none = ComposeProblem(
            ComposeLine(str(found[0]), 1), "the file has no `services` that can be imported"
        )
        end_unread([*project.problems, none], form)
    if not project.parts:
        raise CommandError(
            f"{found[0]}: no service is enabled by the selected profiles",
            "gitmesh import compose … --profile NAME",
        )
    return project


def _inputs(project: Project) -> list[Path]:
    """The files in which a project's secrets are written."""
    secrets = (each.get("file") for each in project.sections.get("secrets", {}).values())
    found = [Path(each.at.file) for part in project.parts.values() for each in scalars(part)]
    return found + [project.folder / each for each in (*project.env_files, *(e.text for e in secrets if e))]


def _ask_of_files(files: Sequence[Path], project: Project, ledger: Ledger) -> None:
    """Where compose may have read other files than those that were read here."""
    for each in _unnamed(files):
        why = (
            "this file was not read, although a plain `docker compose up` reads it; to include it, import "
            "the directory"
        )
        ledger.ask(ComposeLine(str(each), 1), "", why)
    for other in passed_over(files[0]) if files[0].is_dir() else ():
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
    if project.stand_in is not None:
        why = "this file defines variables that the Compose files need, so it was read as with `--env-file`"
        how = "if the project ran with these variables empty, add `NAME=` for each to `.env`"
        ledger.ask(ComposeLine(str(project.stand_in), 1), "", f"{why}; {how}")
    elif not project.env_files[".env"] and lacking_variables(project):
        why = "this file does not exist, and the Compose files use variables that have no value"
        how = "if another file defines them (as with `--env-file`), copy it here and import again"
        ledger.ask(ComposeLine(str(project.folder / ".env"), 1), "", f"{why}; {how}")


def _unnamed(files: Sequence[Path]) -> list[Path]:
    """The files that compose would read with the first one, and that were not named."""
    usual = [] if files[0].is_dir() else [each for each in usual_files(files[0].parent) if each.is_file()]
    named = {each.resolve() for each in files}
    rest = [each for each in usual if each.resolve() not in named]
    return rest if len(rest) < len(usual) else []


def _module_files(checkout: Checkout, module: str, project: Project) -> dict[str, bytes]:
    """By name in its folder, with the last import's services called as they are today."""
    folder = f"modules/{module}/"
    there = {
        path.removeprefix(folder): blob for path, blob in checkout.files.items() if path.startswith(folder)
    }
    current = read("module.yaml", there.get("module.yaml", b""))[0]
    if KEPT in there and isinstance(current, dict):
        there[KEPT] = with_renames(there[KEPT], current, container_names(project.parts).values())
    return there


def _drafted(
    project: Project, module: str, node: str | None, checkout: Checkout, there: Mapping[str, bytes], form: str
) -> ModuleDraft:
    """The module. Ends the command where a secret would be written. Raises CommandError where two services
    would run on the data of one, or it would lose what a registry said."""
    names = [name for part in project.parts.values() if (name := image_of(part))]
    images, why = inspect_images(names, with_logins(checkout).registries)
    before = previous_draft(there.get(KEPT, b""))
    current = read("module.yaml", there.get("module.yaml", b""))[0]
    current = current if isinstance(current, dict) else None
    in_use = requirements_in_use(current) - unpublished_ports(current)
    handed = _handed(checkout, module, current)
    drafted = draft(project, module, checkout.mesh, images, why, before, in_use, handed)
    if drafted.tells_secret:
        note = (
            f"nothing was written because the secret at {drafted.tells_secret} would appear in the module. "
            "Its value also occurs elsewhere in the files, such as in a name or path. Remove that "
            "occurrence, or give the secret another value during the import"
        )
        end_unwritten(drafted.account, module, note, form)
    if lacking := why_unseen(drafted.module, before, why):
        raise CommandError(f"{lacking}; modules/{module} was not changed")
    numberless = [each for each in drafted.account.of(Disposition.LEFT) if each.topic is Topic.INVALID_PORT]
    unread = [f"{each.at}: {each.message}" for each in numberless]
    unread += [f"{each.at}: {each.message}" for each in project.problems]
    if unread and (port := lost_route_port(drafted.module, before)):
        raise CommandError(
            f"{unread[0]}\n"
            f"modules/{module} was not changed, because importing partly readable files would move its "
            f"route away from port {port}"
        )
    nodes = {node, *(each.node for each in checkout.assignments_of(module))}
    _leave_unfit(
        project, drafted, images, [each for each in checkout.mesh.nodes.values() if each.name in nodes]
    )
    if before is None:
        for name, each in drafted.module["requires"].items():
            if name in handed and each.get("module") == "secret":
                each["source"] = "operator"
        _ask_if_renamed(checkout, module, drafted)
        return drafted
    try:
        drafted = carry_over(drafted, before, current, is_whole=not project.problems)
    except RenamedServiceError as twin:
        raise CommandError(f"{twin}; modules/{module} was not changed") from None
    if not project.problems and not _has_run(checkout, module):
        _offer_beginning(checkout, drafted, draft(project, module, checkout.mesh, images, why))
    return drafted


def _leave_unfit(project: Project, drafted: ModuleDraft, images: Images, nodes: Sequence[Node]) -> None:
    """A server that became a requirement runs in the mesh's image, and not in its own."""
    runs = {
        str(each.get("image")).partition("@")[0]
        for key in ("containers", "jobs")
        for each in section(drafted.module, key).values()
    }
    for part, value in project.parts.items():
        image = image_of(value)
        for node in nodes if image in images and image.partition("@")[0] in runs else ():
            if why := why_unfit(image, images[image], node):
                how = "use another image, or run the service on another node"
                drafted.account.leave(value.map["image"].at, f"{part}.image", f"{why}; {how}")


def _handed(checkout: Checkout, module: str, current: Json) -> list[str]:
    """The secrets that the `current` module takes from an operator. One that is begun anew goes on with
    those that were handed over for it."""
    if current is None:
        return [each.rpartition(".")[2] for each in checkout.mesh.handed if each.startswith(f"{module}@")]
    return [name for name, each in section(current, "requires").items() if each.get("source") == "operator"]


def _has_run(checkout: Checkout, module: str) -> bool:
    """Whether it may have: a clone does not hear of the deploy that follows its push."""
    with suppress(RepoError):
        if any(files_at(checkout.folder, [f"refs/remotes/origin/main:modules/{module}/{KEPT}"])):
            return True
    record = checkout.record
    return module in map(
        module_of, (*record.assignments, *(each.assignment for each in record.orphans.values()))
    )


def _offer_beginning(checkout: Checkout, drafted: ModuleDraft, anew: ModuleDraft) -> None:
    """What an import keeps for the sake of data may be no more than a slip in the first one's files."""

    def kinds(of: ModuleDraft) -> list[str]:
        return sorted(str(each.get("module", each.get("host"))) for each in of.module["requires"].values())

    if kinds(drafted) != kinds(anew):
        module = drafted.module["module"]
        own = [f"modules/{module}", *fnmatch.filter(checkout.files, f"assignments/*/{module}.yaml")]
        why = (
            "the previous import's choices were kept; if the module has never run, you can remove it "
            "(including your edits) and import again"
        )
        remove = shlex.join(("rm", "-r", *(str(checkout.folder / each) for each in own)))
        drafted.account.ask(ComposeLine(f"modules/{module}/module.yaml", 1), "", f"{why}: {remove}")


def _ask_if_renamed(checkout: Checkout, module: str, drafted: ModuleDraft) -> None:
    """A project is known by its name alone, which changes with its folder."""
    for other in sorted(checkout.mesh.modules):
        blob = checkout.files.get(f"modules/{other}/{KEPT}")
        if blob and service_images(previous_draft(blob)) == service_images(drafted.module):
            how = f"if it is the same project, remove `{module}` and import with --name {other}"
            at = ComposeLine(f"modules/{other}/module.yaml", 1)
            drafted.account.ask(at, "", f"this module has the same services but keeps separate data; {how}")


def _changes(
    there: Mapping[str, bytes], module: str, draft: ModuleDraft
) -> tuple[dict[str, bytes | None], list[ComposeChange], list[str]]:
    """The module's files as they will be; of one that was imported before, what that changes, and where
    else it differs from the compose files."""
    folder = f"modules/{module}/"
    if not there:
        return {f"{folder}{path}": blob for path, blob in initial_files(draft).items()}, [], []
    if there.keys().isdisjoint((KEPT, "module.yaml", OVERRIDE)):
        raise UsageError(
            f"modules/{module} contains files but no module.yaml\nmove the files out of the mesh repository"
        )
    if KEPT not in there:
        raise UsageError(
            f"module `{module}` already exists and has no record of an import (it may be a bundled module)\n"
            f"if its {KEPT} was deleted, restore the file from git\n"
            "if it is an undeployed draft of this project from `gitmesh node adopt`, remove it and its "
            "assignment first\n"
            "if this is a different project, choose another name",
            "gitmesh import compose … --name NAME",
        )
    with edit_errors(f"{folder}module.yaml"):
        files, differences = reimport_files(draft, there)
    edits, told = standing_edits(draft, {**there, **files}), {each.where for each in differences}
    current, written = (read("module.yaml", each["module.yaml"] or b"")[0] for each in (there, files))
    note_edits(draft, current, written, edits)
    untold = [f"{where}: {outcome}" for where, outcome in edits.items() if where not in told]
    return {f"{folder}{path}": blob for path, blob in files.items()}, differences, untold


def _drop_answered(checkout: Checkout, module: str, node: str | None, ledger: Ledger) -> None:
    """What the module's assignments say already is asked no more."""
    standing = [each for each in checkout.assignments_of(module) if node in (None, each.node)]
    path = f"modules/{module}/module.yaml"
    handed = _handed(
        checkout, module, read(path, checkout.files[path])[0] if path in checkout.files else None
    )
    for entry in ledger.of(Disposition.ASKS) if standing else ():
        secret = next((each.name for each in entry.answers if each.action == "hand"), "")
        # A route that is in use has a name, even if it is not the suggested one.
        needed = [each for each in entry.answers if each.action == entry.answers[0].action]
        if needed and all(_has_answer(each, answer) for each in standing for answer in needed):
            del ledger.entries[entry]
            ledger.take(entry.at, entry.about, f"the assignment already covers `{entry.command}`")
        elif secret and all(f"{each.id}.{secret}" in checkout.mesh.handed for each in standing):
            del ledger.entries[entry]
            why = "this secret was already supplied; supply it again if its value has changed"
            if secret not in handed:
                why = f"the supplied secret is not used; set `source: operator` for `{secret}` in the module"
            ledger.ask_for(entry.at, entry.about, why, *(entry.answers if secret in handed else ()))


def _has_answer(assignment: Assignment, answer: ImportAnswer) -> bool:
    match answer.action:
        case "place":
            return answer.name in assignment.place and answer.value in (None, assignment.place[answer.name])
        case "grant":
            return answer.name in assignment.grants
        case "use":
            return answer.name in assignment.uses or answer.name in assignment.pins
        case "set":
            return answer.name in assignment.values
        case "hand":
            return False


def _followed(checkout: Checkout, module: str, changes: dict[str, bytes | None]) -> dict[str, bytes | None]:
    """The files of the module's assignments, with headings for what it requires anew, and without the pins of
    what turns optional: a pin counts as a use, and would keep a route on that is said to be off."""
    after = checkout.with_files(changes)
    found: dict[str, bytes | None] = {}
    off = _optional(after, module) - _optional(checkout, module)
    for each in checkout.assignments_of(module):
        draft = AssignmentDraft.of(after, module, each.node)
        before = draft.blob
        for name in sorted(off & each.pins.keys() - {*each.uses}):
            draft.drop(["pins", name])
        if each.spread is None and _new_requirements(checkout, after, module):
            add_assignment_headings(draft, after.mesh.modules[module])
        if draft.blob != before:
            found[draft.path] = draft.blob
    return found


def _optional(checkout: Checkout, module: str) -> set[str]:
    found = checkout.mesh.modules.get(module)
    return {name for name, each in found.requires.items() if each.optional} if found else set()


def _new_requirements(checkout: Checkout, after: Checkout, module: str) -> set[str]:
    old, new = (each.mesh.modules.get(module) for each in (checkout, after))
    return set(new.requires if new else ()) - set(old.requires if old else ())


def _hold_against_assignments(after: Checkout, module: str, draft: ModuleDraft) -> None:
    """Ask about each name and place of the files that an assignment won't have, or that none is there for."""
    standing = after.assignments_of(module)
    for each in standing[:1]:
        note_names(draft, each.values)
    for key in ("values", "place"):
        for name, value in draft.assignment.get(key, {}).items():
            answer = ImportAnswer("place" if key == "place" else "set", name, value)
            if not standing:
                at = ComposeLine(f"modules/{module}/module.yaml", 1)
                draft.account.ask_for(at, name, "this setting belongs in an assignment", answer)
            for each in (each for each in standing if getattr(each, key).get(name) != value):
                at = ComposeLine(f"assignments/{each.node}/{module}.yaml", 1)
                why = (
                    f"{each.id} keeps {getattr(each, key).get(name, 'no value')}, but the Compose files "
                    f"specify {value}"
                )
                how = (
                    f"assign {module} {each.node} {answer}"
                    if key == "place"
                    else f"set {each.id} {name} {value}"
                )
                draft.account.ask(at, name, f"{why}; which is correct?", f"gitmesh {how}")


def _ask_of_conflicts(after: Checkout, module: str, ledger: Ledger) -> None:
    """What the rest of the mesh leaves open: which provider, and a name, port or place that another has."""
    for refusal in with_history(after, after.resolve()[1]):
        if refusal.code in _OF_THE_MESH and module_of(refusal.subject) == module:
            first = next((each for each in refusal.answers if each.command), None)
            how = "`gitmesh check` lists all fixes" + (f"; one is to {first.text}" if first else "")
            at = ComposeLine(refusal.at.file, 1)
            ledger.ask(at, refusal.subject, f"{refusal.message}; {how}", first.command if first else None)


def _assigned(
    checkout: Checkout, module: str, node: str, drafted: ModuleDraft, changes: dict[str, bytes | None]
) -> dict[str, bytes | None]:
    """The assignment's file. What it says already stays. Raises UsageError."""
    draft = AssignmentDraft.of(checkout.with_files(_as_if_pinned(changes, module)), module, node)
    standing = checkout.mesh.assignments.get(f"{module}@{node}")
    others = [each.id for each in checkout.assignments_of(module)]
    if standing is None and others:
        # Most often it was moved, and the command comes from the shell's history.
        message = (
            f"the module is already assigned as {others[0]}\n"
            "to update it, import without --node\n"
            "to correct its node, use `gitmesh move` or `gitmesh unassign`\n"
            f"to add a second instance, run `gitmesh assign {module} {node}`\n"
            "to import a different project, pass --name"
        )
        raise UsageError(message)
    if standing is None and module in draft.checkout.mesh.modules:
        add_assignment_headings(draft, draft.checkout.mesh.modules[module])
    for key, values in drafted.assignment.items():
        present = () if standing is None else getattr(standing, key)
        draft.put_each(key, {name: value for name, value in values.items() if name not in present})
    name_routes(draft, f"{module}@{node}")
    if standing is None:
        pin_all(draft, f"{module}@{node}")
    elif new := _new_requirements(checkout, draft.checkout, module):
        # A pin that a person took out stays out.
        pinned = AssignmentDraft(draft.checkout, draft.path, draft.blob)
        pin_all(pinned, standing.id)
        current = pinned.after().mesh.assignments.get(standing.id, standing)
        for name in sorted(new & current.pins.keys()):
            draft.put(["pins", name], current.pins[name])
    return {draft.path: draft.blob}


def _as_if_pinned(changes: dict[str, bytes | None], module: str) -> dict[str, bytes | None]:
    """A module without its digests is refused, and its assignment would get no name and no pin."""
    path = f"modules/{module}/module.yaml"
    unpinned = re.compile(rb"(?m)^( +image: '?[\w./:-]+)('?)$")
    return changes | {path: unpinned.sub(rb"\1@sha256:" + b"0" * 64 + rb"\2", changes[path] or b"")}
