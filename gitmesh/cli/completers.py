"""Shell completion for the names in a mesh repository."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterable
from pathlib import Path

import click

from gitmesh.core.contract.builtin import contract_of
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Mesh, Module, ProviderKind
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.repo.load.assignments import PLACED

Names = Callable[[Mesh, click.Context], Iterable[str]]
Completer = Callable[[click.Context, click.Parameter, str], list[str]]


def _completing(names: Names) -> Completer:
    """Turn `names` into a Click callback that opens the working tree and filters by the typed prefix."""

    def complete(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
        try:
            from gitmesh.app.workspace.checkout import open_mesh

            mesh = open_mesh(ctx.params.get("repo")).mesh
            return sorted({name for name in names(mesh, ctx) if name.startswith(incomplete)})
        except Exception:  # shell completion must never print an error
            return []

    return complete


def _module(mesh: Mesh, ctx: click.Context) -> Module:
    """Return the module of the MODULE or ASSIGNMENT argument that was already typed."""
    name = ctx.params.get("module") or module_of(ctx.params["assignment"])
    return mesh.modules[name]


@_completing
def modules(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return mesh.modules


@_completing
def addable(mesh: Mesh, _: click.Context) -> Iterable[str]:
    from gitmesh.app.workspace.shipped import shipped_modules

    return (*mesh.modules, *shipped_modules())


@_completing
def nodes(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return mesh.nodes


@_completing
def assigned_modules(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return (each.module for each in mesh.assignments.values())


@_completing
def assigned_nodes(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    return (each.node for each in mesh.assignments.values() if each.module == ctx.params["module"])


@_completing
def assignments(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return mesh.assignments


@_completing
def assignments_and_modules(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return (*mesh.assignments, *mesh.modules)


@_completing
def anything(mesh: Mesh, _: click.Context) -> Iterable[str]:
    return (*mesh.nodes, *mesh.assignments, *mesh.modules)


@_completing
def placeable(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    """Complete the host requirements that have a path or port."""
    requires = _module(mesh, ctx).requires
    return (
        name for name, each in requires.items() if each.kind is ProviderKind.HOST and each.contract in PLACED
    )


@_completing
def pinnable(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    """Complete the requirements that a module satisfies, except secrets, which cannot be pinned."""
    requires = _module(mesh, ctx).requires
    return (
        name
        for name, each in requires.items()
        if each.kind is ProviderKind.MODULE and each.contract != "secret"
    )


@_completing
def providers(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    """Complete the assignments that can satisfy the typed requirement."""
    return _providing(mesh, _module(mesh, ctx).requires[ctx.params["requirement"]].contract)


@_completing
def contracts(mesh: Mesh, _: click.Context) -> Iterable[str]:
    """Complete the contracts that a module of the mesh provides."""
    return (name for module in mesh.modules.values() for name in module.provides if name != "secret")


@_completing
def contract_providers(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    return _providing(mesh, ctx.params["contract"])


def _providing(mesh: Mesh, contract: str) -> Iterable[str]:
    return (
        each.id
        for each in mesh.assignments.values()
        if each.module in mesh.modules and contract in mesh.modules[each.module].provides
    )


@_completing
def keys(mesh: Mesh, ctx: click.Context) -> Iterable[str]:
    """Complete the requirements and parameters whose values an operator sets."""
    for name, each in _module(mesh, ctx).requires.items():
        if each.kind is ProviderKind.OPERATOR:
            yield name
        elif each.contract in mesh.contracts:
            asks = mesh.contracts[each.contract].asks
            yield from (f"{name}.{ask}" for ask, asked in asks.items() if asked.from_operator)


@_completing
def _requirements(mesh: Mesh, _: click.Context) -> Iterable[str]:
    """Complete ASSIGNMENT.REQUIREMENT."""
    for each in mesh.assignments.values():
        module = mesh.modules.get(each.module)
        yield from (f"{each.id}.{name}" for name in (module.requires if module is not None else ()))


@_completing
def _fields(mesh: Mesh, _: click.Context) -> Iterable[str]:
    """Complete ASSIGNMENT.REQUIREMENT.FIELD."""
    for each in mesh.assignments.values():
        module = mesh.modules.get(each.module)
        for requirement in module.requires.values() if module is not None else ():
            contract = contract_of(requirement, mesh.contracts)
            yield from (
                f"{each.id}.{requirement.name}.{name}" for name in (contract.fields if contract else ())
            )


@_completing
def handed(mesh: Mesh, _: click.Context) -> Iterable[str]:
    """Complete the names of handed secrets, both required and already supplied."""
    from gitmesh.core.resolve.resolver import resolve

    asked = (each.handed for each in resolve(mesh, Record()).secrets.values())
    return {*(each for each in asked if each is not None), *mesh.handed}


@_completing
def secrets(mesh: Mesh, _: click.Context) -> Iterable[str]:
    """Complete the IDs of the mesh's secrets."""
    from gitmesh.core.resolve.resolver import resolve

    return resolve(mesh, Record()).secrets


def explain_topics(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete refusal codes, status reasons and ASSIGNMENT[.REQUIREMENT[.FIELD]]."""
    parts = (assignments, _requirements, _fields)
    named = parts[min(incomplete.count("."), 2)](ctx, param, incomplete)
    return [each.value for each in (*Code, *Reason) if each.value.startswith(incomplete)] + named


def revisions(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Complete branches, tags and HEAD."""
    from gitmesh.repo.git.run import environment, in_repository

    where = in_repository(Path(ctx.params.get("repo") or "."))
    asked = ("for-each-ref", "--format=%(refname:short)", "refs/heads", "refs/remotes", "refs/tags")
    done = subprocess.run(
        [*where, *asked], env=environment(None), capture_output=True, text=True, check=False
    )
    return [name for name in ("HEAD", *done.stdout.split()) if name.startswith(incomplete)]
