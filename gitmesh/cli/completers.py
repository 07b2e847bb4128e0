"""Shell completion for the names in a mesh repository."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterable
from itertools import islice
from pathlib import Path

import click

from gitmesh.core.contract.builtin import contract_of
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Mesh, Module, ProviderKind
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.replicas import replica_ids
from gitmesh.core.model.schedule import EVENTS
from gitmesh.repo.load.assignments import PLACED

Names = Callable[[Mesh, click.Context], Iterable[str]]
Completer = Callable[[click.Context, click.Parameter, str], list[str]]
_MAX_COMMITS = 20


def _completer(names: Names) -> Completer:
    """Turn `names` into a Click callback that opens the working tree and filters by the typed prefix."""

    def complete(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
        try:
            from gitmesh.app.workspace.checkout import open_mesh

            mesh = open_mesh(ctx.params.get("repo")).mesh
            return sorted({name for name in names(mesh, ctx) if name.startswith(incomplete)})
        except Exception:  # shell completion must never print an error
            return []

    return complete


def _typed_module(mesh: Mesh, ctx: click.Context) -> Module:
    """Return the module of the MODULE or ASSIGNMENT argument that was already typed."""
    name = ctx.params.get("module") or module_of(ctx.params["assignment"])
    return mesh.modules[name]


@_completer
def modules(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return mesh.modules


def addable_modules(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete the mesh's modules and the bundled ones, which are also known outside a mesh."""
    from gitmesh.app.workspace.shipped import shipped_modules

    bundled = (name for name in shipped_modules() if name.startswith(incomplete))
    return sorted({*bundled, *modules(ctx, parameter, incomplete)})


@_completer
def nodes(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return mesh.nodes


@_completer
def environments(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return mesh.environments()


@_completer
def labels(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return (label for node in mesh.nodes.values() for label in node.labels)


@_completer
def assigned_modules(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return (each.module for each in mesh.assignments.values())


@_completer
def assignments(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return mesh.assignments


def services(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete NAME, and its nodes once `@` is typed."""
    return (assignments if "@" in incomplete else assigned_modules)(ctx, parameter, incomplete)


@_completer
def assignments_and_modules(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return (*mesh.assignments, *mesh.modules)


@_completer
def nodes_and_services(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return (*mesh.nodes, *_copy_names(mesh))


@_completer
def copy_names(mesh: Mesh, _: click.Context) -> Iterable[str]:
    """Complete like `service_names`, and also the IDs of replicas."""
    return _copy_names(mesh)


def _copy_names(mesh: Mesh) -> Iterable[str]:
    return (*_service_names(mesh), *(id_ for each in mesh.assignments.values() for id_ in replica_ids(each)))


@_completer
def service_names(mesh: Mesh, _: click.Context) -> Iterable[str]:
    """Complete NAME and NAME@NODE, without the modules that run nowhere."""
    return _service_names(mesh)


def _service_names(mesh: Mesh) -> Iterable[str]:
    return (*mesh.assignments, *(each.module for each in mesh.assignments.values()))


def _named_module(mesh: Mesh, ctx: click.Context) -> Module:
    # Click leaves the arguments unparsed while an option lacks its value.
    return mesh.modules[module_of(ctx.params.get("name") or ctx.args[0])]


@_completer
def containers_and_jobs(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    module = _named_module(mesh, ctx)
    return (*module.containers, *module.jobs)


@_completer
def scheduled_jobs(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    return (name for name, job in _named_module(mesh, ctx).jobs.items() if job.schedule not in EVENTS)


@_completer
def placeable_requirements(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    """Complete the host requirements that have a path or port."""
    requires = _typed_module(mesh, ctx).requires
    return (
        name for name, each in requires.items() if each.kind is ProviderKind.HOST and each.contract in PLACED
    )


@_completer
def data_requirements(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    """Complete the directories, databases and buckets of the typed NAME."""
    from gitmesh.core.data.requirements import stateful_requirements

    module = _named_module(mesh, ctx)
    names = stateful_requirements(module, mesh.contracts)
    return (name for name in names if module.requires[name].contract != "secret")


@_completer
def pinnable_requirements(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    """Complete the requirements that a module satisfies, except secrets, which cannot be pinned."""
    requires = _typed_module(mesh, ctx).requires
    return (
        name
        for name, each in requires.items()
        if each.kind is ProviderKind.MODULE and each.contract != "secret"
    )


@_completer
def providers(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    """Complete the assignments that can satisfy the typed requirement."""
    return _provider_ids(mesh, _typed_module(mesh, ctx).requires[ctx.params["requirement"]].contract)


@_completer
def contracts(mesh: Mesh, _: click.Context) -> Iterable[str]:
    """Complete the contracts that a module of the mesh provides."""
    return (name for module in mesh.modules.values() for name in module.provides if name != "secret")


@_completer
def contract_providers(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    return _provider_ids(mesh, ctx.params["contract"])


def _provider_ids(mesh: Mesh, contract: str) -> Iterable[str]:
    from gitmesh.core.model.http_service import provision_of

    return (
        each.id
        for each in mesh.assignments.values()
        if each.module in mesh.modules and provision_of(mesh, each, contract)
    )


@_completer
def keys(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    """Complete the requirements and parameters whose values an operator sets."""
    from gitmesh.core.model.connection_limit import limit_settings
    from gitmesh.core.model.list_keys import LIST_KEYS

    for name, each in _typed_module(mesh, ctx).requires.items():
        if each.kind is ProviderKind.OPERATOR:
            yield name
        elif each.contract in mesh.contracts:
            asks = mesh.contracts[each.contract].asks
            yield from (f"{name}.{ask}" for ask, asked in asks.items() if asked.from_operator)
            yield from (f"{name}.{key}" for key in limit_settings(mesh.contracts[each.contract]))
    yield from ("env.", "limits.memory", "limits.cpus", "limits.nofile")
    yield from LIST_KEYS


@_completer
def _requirements(mesh: Mesh, _: click.Context) -> Iterable[str]:
    """Complete ASSIGNMENT.REQUIREMENT."""
    for each in mesh.assignments.values():
        module = mesh.modules.get(each.module)
        yield from (f"{each.id}.{name}" for name in (module.requires if module is not None else ()))


@_completer
def _fields(mesh: Mesh, _: click.Context) -> Iterable[str]:
    """Complete ASSIGNMENT.REQUIREMENT.FIELD."""
    for each in mesh.assignments.values():
        module = mesh.modules.get(each.module)
        for requirement in module.requires.values() if module is not None else ():
            contract = contract_of(requirement, mesh.contracts)
            yield from (
                f"{each.id}.{requirement.name}.{name}" for name in (contract.fields if contract else ())
            )


@_completer
def handed_secrets(mesh: Mesh, _: click.Context) -> Iterable[str]:
    """Complete the names of handed secrets, both required and already supplied."""
    from gitmesh.core.resolve.resolver import resolve

    asked = (each.handed for each in resolve(mesh, Record()).secrets.values())
    return {*(each for each in asked if each is not None), *mesh.handed}


@_completer
def secrets(mesh: Mesh, _: click.Context) -> Iterable[str]:
    from gitmesh.core.resolve.resolver import resolve

    return resolve(mesh, Record()).secrets


def explain_topics(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete refusal codes, status reasons and ASSIGNMENT[.REQUIREMENT[.FIELD]]."""
    parts = (assignments, _requirements, _fields)
    named = parts[min(incomplete.count("."), 2)](ctx, param, incomplete)
    return [each.value for each in (*Code, *Reason) if each.value.startswith(incomplete)] + named


def revisions(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete branches, tags and HEAD."""
    from gitmesh.app.errors import CommandError
    from gitmesh.app.workspace.checkout import find_default_mesh
    from gitmesh.repo.git.run import environment, git_command_for

    try:
        where = git_command_for(Path(ctx.params.get("repo") or find_default_mesh() or "."))
    except CommandError:
        return []
    asked = ("for-each-ref", "--format=%(refname:short)", "refs/heads", "refs/remotes", "refs/tags")
    done = subprocess.run(
        [*where, *asked], env=environment(None), capture_output=True, text=True, check=False
    )
    return [name for name in ("HEAD", *done.stdout.split()) if name.startswith(incomplete)]


def deployed_revisions(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete the commits in the typed service's history, as last fetched, and other revisions."""
    return [*_history_commits(ctx, parameter, incomplete), *revisions(ctx, parameter, incomplete)]


@_completer
def _history_commits(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    from gitmesh.app.status.service_history import ServiceHistory
    from gitmesh.app.workspace.checkout import find_mesh_folder
    from gitmesh.assess.history import SHORT_COMMIT

    name = module_of(ctx.params.get("service") or ctx.args[0])
    folder = find_mesh_folder(ctx.params.get("repo"), None)
    history = ServiceHistory(folder, f"refs/remotes/origin/{mesh.branch}", Record())
    entries = history.entries(lambda id_: module_of(id_) == name)
    return (each.commit[:SHORT_COMMIT] for each in islice(entries, _MAX_COMMITS))
