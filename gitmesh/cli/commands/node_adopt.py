"""`gitmesh node adopt`: write assignments for a node's existing containers."""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

import click

from gitmesh.app.adopt.draft import OWN, draft_module_file, draft_options
from gitmesh.app.adopt.guards import (
    idle_servers,
    imported_projects,
    lost_peers,
    mind_clients,
    missing_servers,
    require_readable_imports,
    require_whole_draft,
    second_data,
    strangers,
)
from gitmesh.app.adopt.server import (
    containers_to_stop,
    database_containers,
    replaced_redis,
    source_of,
    unnamed_servers,
)
from gitmesh.app.errors import CommandError, UsageError, did_you_mean
from gitmesh.app.nodes.registry_logins import with_logins
from gitmesh.app.nodes.ssh_forward import with_route
from gitmesh.app.workspace.assignment_draft import (
    AssignmentDraft,
    known_module,
    parse_value,
    readable_node,
)
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.file_headings import add_assignment_headings
from gitmesh.app.workspace.save_edits import AS_SECRET, Edit, edit_errors, exposed_inputs
from gitmesh.cli import completers
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.composefile.reconcile.merge_edits import KEPT
from gitmesh.composefile.secrets.collect import holds_password
from gitmesh.core.adopt.assignment import Adoption, adopt
from gitmesh.core.adopt.inspect_output import InspectOutputError, RunningContainer, parse_inspect_output
from gitmesh.core.adopt.recognize import UnrecognizedContainer, recognize
from gitmesh.core.adopt.takeover_plan import takeover_changes
from gitmesh.core.compose.declarations import compose
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.format_versions import V0_2, can_read
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json, Mesh, Module, SourceDatabase
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.repo.yaml.edit import put
from gitmesh.report import json as as_json
from gitmesh.report.adopt_result import adopt_lines

_STOPPED = "the container is stopped; if the mesh does not run this service yet, start it and inspect again"


@click.command(
    "adopt",
    epilog="Example: gitmesh node adopt athens --from running.json",
)
@click.argument("name", shell_complete=completers.nodes)
@click.option(
    "--from",
    "source",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    help="A file with the node's `podman inspect` or `docker inspect` output, or `-` for standard input. "
    "Default: inspect this machine.",
)
@click.option(
    "--match",
    "pairs",
    multiple=True,
    metavar="CONTAINER=MODULE",
    help="Match a container to a module. If the module does not exist, a draft is generated.",
)
@repo_option
@format_option
def adopt_node(name: str, source: Path | None, pairs: tuple[str, ...], repo: Path | None, form: str) -> None:
    """Write assignments for a node's existing containers.

    Matches the containers running on the node NAME to modules by image. Each assignment keeps the container's
    data paths, ports and database name.

    This command changes nothing on the node. After deployment, each new service pulls its image and waits
    until you stop the container whose data it takes over.
    """
    with report_errors_as(form):
        _adopt(open_to_edit(repo).with_settings(), name, source, pairs, form)


def _adopt(checkout: Checkout, name: str, source: Path | None, pairs: Iterable[str], form: str) -> None:
    readable_node(checkout.mesh, name)
    inspected = list(_inspected(source))
    matches = _matches(pairs, inspected)
    one_offs = [each for each in inspected if each.is_one_off and each.name not in matches]
    inspected = [each for each in inspected if each not in one_offs]
    running = [each for each in inspected if each.runs]
    require_readable_imports(checkout, running)
    before, (modules, drafted) = checkout, _new_modules(checkout, name, matches, inspected)
    found: dict[str, Json] = {"drafted": drafted, "adoptions": [], "left_alone": [], "take_over": None}
    checkout = checkout.with_files(modules)
    if any(each not in checkout.mesh.modules for each in matches.values()):
        _tell(found, form)
        save_and_print(Edit(before, modules), form, found)
        if form == "json":
            sys.exit(1)
        raise CommandError(
            "the drafted module is invalid\n  fix the module and run this command again", "gitmesh check"
        )
    adoptions, rest = _adoptions(checkout, name, running, matches)
    if handing := _with_keys_handed(checkout, name, adoptions):
        modules, checkout = modules | handing, checkout.with_files(handing)
        adoptions, rest = _adoptions(checkout, name, running, matches)
    mind_clients(adoptions, rest, matches)
    adopted = [each for each in adoptions if not each.against]
    drafts = {f"{each.module}@{name}": _draft(checkout, name, each) for each in adopted}
    placed, _ = checkout.with_files({draft.path: draft.blob for draft in drafts.values()}).resolve()
    for each in adopted:
        draft = drafts[f"{each.module}@{name}"]
        _put_sources(draft, placed, name, each, adopted, running)
        if draft.blob != before.files.get(draft.path):
            # These may be other containers than those whose secrets were handed over.
            each.first += (
                f"the secret `{key}` was supplied earlier; if these containers use another value, run: {hand}"
                for key, hand in each.handed.items()
            )
        each.first += _rivals(checkout, name, each, adoptions)
    files = {draft.path: draft.blob for draft in drafts.values()}
    resolution, refused = checkout.with_files(files).resolve()
    used = _say_apart(resolution, name, adopted)
    declared = None if refused else compose(resolution)[name].assignments
    by_id = dict(zip(drafts, adopted, strict=True))
    found["adoptions"] = [_described(name, each, declared, checkout.folder) for each in adoptions]
    found["left_alone"] = [_left_alone(checkout.mesh, each, running, by_id) for each in rest]
    found["left_alone"] += _passed_over([*one_offs, *(each for each in inspected if not each.runs)])
    found["take_over"] = _take_over(resolution.mesh, name, adopted, used)
    _tell(found, form)
    if not drafts:
        message = f"no running container on {name} could be adopted"
        if form != "json":
            raise CommandError(message)
        click.echo(as_json.dump(as_json.failed(message) | found))
        sys.exit(1)
    notes = list(_next(resolution.mesh, name, adopted, found["take_over"]))
    if source is not None:
        notes += exposed_inputs(checkout, [Path("/dev/stdin").resolve() if source == Path("-") else source])
    save_and_print(Edit(before, modules | files, list(drafts), notes), form, found)


def _inspected(source: Path | None) -> tuple[RunningContainer, ...]:
    if source is None:
        from gitmesh.host.node.programs import ContainerError
        from gitmesh.host.runtimes.foreign_containers import running_here

        try:
            return running_here(stopped=True)
        except ContainerError as failed:
            raise CommandError(str(failed)) from None
    try:
        blob = sys.stdin.buffer.read() if source == Path("-") else source.read_bytes()
        if blob.strip() in (b"", b"[]"):
            raise UsageError(
                f"{source} lists no containers\n"
                "  check that ssh connected and that `docker ps` lists containers"
            )
        if b"\nservices:" in b"\n" + blob:
            raise UsageError(
                f"{source} is a compose file", f"gitmesh import compose {shlex.quote(str(source))}"
            )
        return parse_inspect_output(json.loads(blob), stopped=True)
    except FileNotFoundError:
        raise UsageError(f"{source} does not exist") from None
    except (ValueError, InspectOutputError) as wrong:
        # JSON parser errors can quote the input, which contains secrets.
        why = (
            str(wrong)
            if isinstance(wrong, InspectOutputError)
            else (
                "the input is not valid JSON\n"
                "  pass the complete output of `docker inspect $(docker ps -q)`, without a login banner"
            )
        )
        raise UsageError(f"{source}: {why}") from None


def _matches(pairs: Iterable[str], inspected: Sequence[RunningContainer]) -> dict[str, str]:
    """Parse --match options into a map from running container to module. Raises `UsageError`."""
    running = [each for each in inspected if each.runs]
    names, matches = [each.name for each in running], {}
    for each in pairs:
        container, equals, module = each.partition("=")
        if not equals or (module in names and container not in names):
            raise UsageError("--match takes CONTAINER=MODULE, in that order")
        if container not in names:
            if any(one.name == container for one in inspected):
                raise UsageError(f"{container}: {_STOPPED}")
            meant = next((one.name for one in running if one.part == container), container)
            raise UsageError(f"no running container is named `{container}`{did_you_mean(meant, names)}")
        matches[container] = module
    return matches


def _new_modules(
    checkout: Checkout, node: str, matches: Mapping[str, str], inspected: Sequence[RunningContainer]
) -> tuple[dict[str, bytes], list[Json]]:
    """Draft the matched modules that the mesh lacks. Return their files and their report entries."""
    files, drafted = {}, []
    for name in sorted(set(matches.values()) - checkout.mesh.modules.keys()):
        containers = [each for each in inspected if each.runs and matches.get(each.name) == name]
        # If existing modules cover all these containers, a similar name is probably a typo.
        is_near = (
            did_you_mean(name, list(checkout.mesh.modules))
            and not name.startswith(OWN)
            and not recognize(checkout.mesh, containers, {}).rest
        )
        if f"modules/{name}" in checkout.mesh.broken or is_near:
            known_module(checkout.mesh, name)
        files[f"modules/{name}/module.yaml"], said = draft_module_file(
            with_logins(checkout), node, name, containers
        )
        require_whole_draft(name, containers, inspected, matches)
        drafted.append(said)
    return files, drafted


def _adoptions(
    checkout: Checkout, node: str, running: Sequence[RunningContainer], matches: Mapping[str, str]
) -> tuple[list[Adoption], list[UnrecognizedContainer]]:
    """Match running containers to modules. Return the adoptions and the containers that are not adopted.

    A server that an import turned into a requirement is in neither list: the mesh has its own server, which
    must not be placed on the old server's directory.
    """
    mesh, projects = checkout.mesh, imported_projects(checkout)
    imported = {
        module: there.values()
        for module, there in recognize(mesh, running, matches, projects).modules.items()
        if _is_imported(checkout, module)
    }
    copied = {
        (module, name): server
        for module, there in imported.items()
        for name, server in database_containers(mesh, mesh.modules[module], there, running)
        if server.name not in matches
    }
    gone = [
        each for of, there in imported.items() for each in replaced_redis(mesh.modules[of], there, running)
    ]
    replaced = [*copied.values(), *(each for each in gone if each.name not in matches)]
    served = {module for module, _ in copied}
    stopped = [(mesh.modules[name], project) for name, project in projects.items() if name not in served]
    unnamed = unnamed_servers(running)
    idle = list(idle_servers(stopped, [each for each in running if each.name in unnamed], matches))
    replaced += (each.container for each in idle)
    found = recognize(mesh, (each for each in running if each not in replaced), matches, projects)
    adoptions: list[Adoption] = []
    for name, there in found.modules.items():
        databases, is_imported = [each for of, each in copied if of == name], _is_imported(checkout, name)
        adoption = adopt(
            mesh, mesh.nodes[node], mesh.modules[name], there, databases, is_imported=is_imported
        )
        if others := strangers(checkout, node, adoption, projects.get(name), matches):
            without = [each for each in running if each not in there.values()]
            adoptions, rest = _adoptions(checkout, node, without, matches)
            return adoptions, [*others, *rest]
        if is_imported:
            adoption.against += _volumes_behind(mesh.modules[name], adoption, matches)
            adoption.against += missing_servers(mesh, node, adoption, running, matches)
        adoption.first += lost_peers(mesh.modules[name], adoption, running, unnamed)
        adoption.first += second_data(checkout, node, adoption)
        adoptions.append(adoption)
    return adoptions, [*idle, *found.rest]


def _volumes_behind(module: Module, adoption: Adoption, matched: Collection[str]) -> Iterator[str]:
    """Yield an objection for each named volume that an imported module does not mount.

    An import includes every volume in its Compose file, so nobody chose to leave this data behind, unless the
    operator `matched` the container explicitly.
    """
    mounted = {each.name: module.containers[name].mounts for name, each in adoption.there.items()}
    for running, path in adoption.unbound:
        it = running.mounts[path]
        is_data = it.volume and it.writable and not it.is_anonymous and path not in mounted[running.name]
        if is_data and running.name not in matched:
            yield (
                f"{running.name} mounts {it.source} at {path}, but the module does not; mount a directory "
                f"there in modules/{module.name}/module.yaml, or leave the data behind: --match "
                f"{running.name}={module.name}"
            )


def _rivals(checkout: Checkout, node: str, adoption: Adoption, all_: Sequence[Adoption]) -> Iterator[str]:
    """Yield warnings about earlier attempts: the module on another node, or another import without data."""
    for other in checkout.assignments_of(adoption.module):
        if other.node == node:
            continue
        if other.id not in checkout.record.assignments:
            undo = f"gitmesh unassign {other.module} {other.node}"
            yield f"{other.id} is also assigned but not deployed; if that was the wrong node, run: {undo}"
        elif _is_imported(checkout, other.module):
            undo = f"gitmesh unassign {other.module} {node}"
            yield f"{other.id} is already deployed; if these containers run on {other.node}, run: {undo}"
    images = {repository(each.image) for each in adoption.there.values()}
    for name in sorted(checkout.mesh.modules.keys() - {each.module for each in all_}):
        id_, own = f"{name}@{node}", checkout.mesh.modules[name].containers.values()
        is_new = id_ in checkout.mesh.assignments and id_ not in checkout.record.assignments
        is_empty = is_new and not checkout.mesh.assignments[id_].place
        if is_empty and _is_imported(checkout, name) and {repository(each.image) for each in own} <= images:
            yield (
                f"{id_} uses the same images and would start without data; to give it the data instead, "
                f"remove {adoption.module}@{node} (and its module, if drafted) and adopt again with --match"
            )


def _is_imported(checkout: Checkout, module: str) -> bool:
    return f"modules/{module}/{KEPT}" in checkout.files


def _with_keys_handed(checkout: Checkout, node: str, adoptions: Iterable[Adoption]) -> dict[str, bytes]:
    """Return imported module files, edited so that the operator must supply the secrets their data needs.

    `check` then refuses a commit without those secrets. A module that also runs on another node is left to
    the operator, who knows its keys.
    """
    files: dict[str, bytes] = {}
    for each in adoptions:
        nodes = {one.node for one in checkout.assignments_of(each.module)}
        if each.against or nodes - {node} or not _is_imported(checkout, each.module):
            continue
        path = f"modules/{each.module}/module.yaml"
        for name in each.needed:
            with edit_errors(path):
                files[path] = put(
                    files.get(path, checkout.files[path]), ["requires", name, "source"], "operator"
                )
    return files


def _draft(checkout: Checkout, node: str, adoption: Adoption) -> AssignmentDraft:
    """Draft the assignment file. Keep its existing values and note any differences in `adoption`."""
    draft = AssignmentDraft.of(checkout, adoption.module, node)
    standing = checkout.mesh.assignments.get(f"{adoption.module}@{node}")
    module = checkout.mesh.modules[adoption.module]
    if draft.path not in checkout.files:
        add_assignment_headings(draft, module)
    wanted: dict[tuple[str, ...], Json] = {("place", key): value for key, value in adoption.place.items()}
    for name in adoption.uses:
        draft.add("uses", name)
    for key, text in list(adoption.values.items()):
        if holds_password(text):
            del adoption.values[key]
            adoption.notes.append(f"`{key}` appears to contain a password and was not written: {AS_SECRET}")
            continue
        try:
            wanted["values", key] = parse_value(checkout.mesh, module, key, text)
        except UsageError:
            del adoption.values[key]
            adoption.notes.append(
                f"the container has no valid `{key}`, so the assignment's value applies; "
                "change it with `gitmesh set`"
            )
            continue
        if _is_default(checkout, adoption.module, key, wanted["values", key]):
            del wanted["values", key]
    if adoption.as_ is not None:
        wanted["as",] = adoption.as_
    for keys, value in wanted.items():
        is_ = None if standing is None else _standing(standing, keys)
        if is_ is None:
            draft.put(keys, value)
        elif is_ != value:
            _say_differs(draft, adoption, ".".join(keys), is_, value)
            # The running value is not kept, so the report must not list it.
            if keys[0] != "as":
                del (adoption.values if keys[0] == "values" else adoption.place)[keys[1]]
    return draft


def _say_differs(draft: AssignmentDraft, adoption: Adoption, key: str, said: Json, found: Json) -> None:
    """Note that a configured value differs from the running one, as after adopting test containers."""
    how = f"to use that value, remove `{key}` from {draft.path} and run this command again"
    is_data = key.startswith("from.") or (key.startswith("place.") and isinstance(found, str))
    message = f"the assignment sets `{key}: {said}`, but the running service uses {found}; {how}"
    (adoption.first if is_data else adoption.notes).append(message)


def _is_default(checkout: Checkout, module: str, key: str, value: Json) -> bool:
    """Return whether `value` is the default of the module's requirement `key`."""
    requirement = checkout.mesh.modules[module].requires[key.partition(".")[0]]
    return "." not in key and requirement.has_default and requirement.default == value


def _standing(assignment: object, keys: Sequence[str]) -> Json:
    """Return the assignment's value at the YAML path `keys`, or None if it is unset."""
    if keys == ("as",):
        return getattr(assignment, "as_", None)
    return getattr(assignment, keys[0]).get(keys[1])


def _put_sources(
    draft: AssignmentDraft,
    resolution: Resolution,
    node: str,
    adoption: Adoption,
    adopted: Sequence[Adoption],
    running: Sequence[RunningContainer],
) -> None:
    """Add a `from` entry for each database that must be copied because its server is not its new provider."""
    mesh, there = resolution.mesh, adoption.there.values()
    if not can_read(resolution.formats, V0_2) and not _is_imported(draft.checkout, adoption.module):
        return  # older nodes cannot wait for a copy; `note_database_copies` explains what to do
    module = mesh.modules[adoption.module]
    taken = [one for each in adopted for one in each.there.values()]
    gone = [each for each in replaced_redis(module, there, running) if each not in taken]
    is_stopped = False
    for name, server in database_containers(mesh, module, there, running):
        binding = resolution.bindings.get((f"{module.name}@{node}", name))
        becomes = [f"{each.module}@{node}" for each in adopted if server in each.there.values()]
        if becomes and (binding is None or binding.by in becomes):
            draft.drop(["from", name])
            continue
        is_stopped = True
        if not draft.says("from", name):
            stop = [each.name for each in there] if becomes else containers_to_stop(there, server, running)
            stop += [each.name for each in gone]
            entries = {"node": node, **source_of(mesh, module, adoption.there, name, server), "stop": stop}
            for key, value in entries.items():
                draft.put(["from", name, key], value)
        elif (said := _awaited(mesh, f"{module.name}@{node}").get(name)) and said.container != server.name:
            _say_differs(draft, adoption, f"from.{name}", said.container, server.name)
        elif said and (more := [each.name for each in there if each.name not in said.stop]):
            draft.put(["from", name, "stop"], [*more, *said.stop])  # stopped during the last adoption
    for each in gone:
        end = f"; once the new Redis is running: {each.engine} rm -f {shlex.quote(each.name)}"
        adoption.notes.append(
            f"the mesh's Redis replaces {each.name}, whose keys are not copied{'' if is_stopped else end}"
        )


def _awaited(mesh: Mesh, id_: str) -> Mapping[str, SourceDatabase]:
    """Return the databases whose copy the assignment waits for, by requirement."""
    return mesh.assignments[id_].awaited if id_ in mesh.assignments else {}


def _say_apart(resolution: Resolution, node: str, adopted: Sequence[Adoption]) -> set[str]:
    """Add notes about databases that must be copied. Return the modules that adopted services depend on."""
    bindings, ids = resolution.bindings, {f"{each.module}@{node}": each for each in adopted}
    for id_, adoption in ids.items():
        awaited = _awaited(resolution.mesh, id_)
        adoption.notes += [
            f"`{name}` will be a copy of the database `{each.database}` in {each.container}; the "
            "service waits for that copy"
            for name, each in awaited.items()
        ]
        units = (each.labels.get("PODMAN_SYSTEMD_UNIT") for each in adoption.there.values() if awaited)
        adoption.notes += [
            f"stop {each} before the copy, or systemd will restart the old container"
            for each in units
            if each
        ]
        for requirement, called in adoption.made.items():
            binding = bindings.get((id_, requirement))
            if binding is not None and binding.by not in ids and requirement not in awaited:
                adoption.first.append(
                    f"`{requirement}` will be provided by {binding.by}; copy `{called}` there, or "
                    "adopt its current server"
                )
    return {module_of(each.by) for (id_, _), each in bindings.items() if id_ in ids and each.by != id_}


def _tell(found: Mapping[str, Json], form: str) -> None:
    for line in adopt_lines(found) if form == "text" else ():
        click.echo(line)


def _described(
    node: str, adoption: Adoption, declared: Mapping[str, AssignmentSpec] | None, repo: Path
) -> Json:
    """Return an adoption's report entry. `declared` is None if the mesh does not resolve."""
    id_ = f"{adoption.module}@{node}"
    there = [{"name": each.name, "engine": each.engine} for each in adoption.there.values()]
    said = {"assignment": id_, "containers": there, "against": list(adoption.against)}
    if adoption.against:
        return said
    unbound = [
        f"{running.mounts[path].source}, mounted at {path} in {running.name}, is not adopted"
        for running, path in (adoption.unbound if declared is None else ())
    ]
    return said | {
        "stays": {**adoption.place, **adoption.values, **({"as": adoption.as_} if adoption.as_ else {})},
        "first": [with_route(each, node, repo) for each in adoption.first],
        "notes": [*dict.fromkeys(adoption.notes), *unbound],
        "changes": None if declared is None else list(takeover_changes(declared[id_], adoption.there)),
    }


def _left_alone(
    mesh: Mesh,
    left: UnrecognizedContainer,
    running: Sequence[RunningContainer],
    adopted: Mapping[str, Adoption],
) -> Json:
    """Return the report entry for a container that was not adopted, with the ways to adopt it."""
    it = left.container
    ways = [
        {"text": "to use an existing module", "options": f"--match {it.name}={each}"}
        for each in left.modules or ("MODULE",)
    ]
    ways.append({"text": "to draft a new module", "options": draft_options(mesh, it, running)})
    if files := it.labels.get("com.docker.compose.project.config_files"):
        command = f"gitmesh import compose {shlex.join(files.split(','))}"
        ways.append({"text": "or, to get a route and use the mesh's database", "command": command})
    for id_, adoption in adopted.items() if it.project else ():
        if any(one.project == it.project for one in adoption.there.values()):
            undo = f"gitmesh unassign {id_.replace('@', ' ')}"
            ways.append(
                {"text": f"before that, because {id_} covers part of the same project", "command": undo}
            )
    return {"name": it.name, "engine": it.engine, "why": left.why, "ways": ways}


def _passed_over(containers: Iterable[RunningContainer]) -> Iterator[Json]:
    """Yield report entries for stopped containers and those started by `compose run`."""
    for each in containers:
        if not each.is_of_gitmesh and (each.runs or not each.is_one_off):
            why = (
                "the container was started by `compose run`; stop it before the takeover"
                if each.runs
                else _STOPPED
            )
            yield {"name": each.name, "engine": each.engine, "why": why, "ways": []}


def _take_over(mesh: Mesh, node: str, adopted: Iterable[Adoption], used: Collection[str]) -> str | None:
    """Return the command that takes over the containers, `used` modules last, or None if there are none.

    Services that wait for a database are omitted, because the copy command stops them.
    """
    from gitmesh.host.runtimes.foreign_containers import takeover_command

    in_turn = sorted(adopted, key=lambda each: each.module in used)
    ended = (each for each in in_turn if not _awaited(mesh, f"{each.module}@{node}"))
    there = [there for each in ended for there in each.there.values()]
    return takeover_command(there) if there else None


def _next(mesh: Mesh, node: str, adopted: Sequence[Adoption], take_over: str | None) -> Iterator[str]:
    """Yield the instructions for the operator to follow after deployment."""
    copied = [each.module for each in adopted if _awaited(mesh, f"{each.module}@{node}")]
    if any(one.engine == "docker" for each in adopted for one in each.there.values()):
        yield f"Docker's firewall may block the mesh's ports; to check, run on {node}: sudo gitmesh doctor"
    if take_over:
        yield (
            f"after deployment, {node} pulls the images and waits; the old containers keep "
            "running and no data is moved"
        )
        yield f"when you are ready to switch, run on {node}: {take_over}"
        yield "this recreates each container once, with its existing data (docs/how-to/adopt-containers.md)"
    for module in copied:
        yield (
            f"once {module}@{node} is deployed, `gitmesh status` prints the command that stops the old "
            "containers and copies the database (docs/how-to/adopt-databases.md)"
        )
