"""Decide what a release does, before anything is built, and refuse the options that contradict it."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.errors import UsageError
from gitmesh.app.release.request import ReleaseRequest
from gitmesh.app.release.target import released_services
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.mesh import PRODUCTION, Assignment
from gitmesh.core.model.wording import closest_match

_USUAL_ENVIRONMENTS = ("staging", "stage", "test", "testing", "dev", "development", "qa", "uat")
_TYPO_SIMILARITY = 0.75


class ReleaseAction(Enum):
    CREATE = auto()
    """Write a module from the image, and add its service."""
    ASSIGN = auto()
    """Add a service of a module that nothing runs."""
    INSTANTIATE = auto()
    """Add a service of a module that other services run, and leave those unchanged."""
    UPDATE = auto()
    """Give existing services the image."""


class ReleaseIntent(Struct, frozen=True):
    """The `action`, and the `request` with the module and the environment that its name implies."""

    action: ReleaseAction
    request: ReleaseRequest
    services: Sequence[Assignment] = ()
    notes: Sequence[str] = ()


def decide_update(request: ReleaseRequest, head: Checkout) -> ReleaseIntent | None:
    """Return the update of the named services, or None if main has none. Raises UsageError."""
    service, wished = request.service, request.service.wishes.environment
    services = released_services(head, service.name, service.node)
    for each in services:
        module = each.source_module
        if wished not in (None, each.environment):
            raise UsageError(
                f"{each.id} runs in `{each.environment}`, not in `{wished}`\n"
                "name the service in that environment, which its first release creates:",
                f"gitmesh release {module} DIRECTORY --instance {module}-{wished} --environment {wished}",
            )
        if service.instance_of not in (None, module):
            raise UsageError(f"{each.id} runs the module {module}, not {request.module}")
    if not services:
        return None
    return ReleaseIntent(ReleaseAction.UPDATE, _of_module(request, services[0].source_module), services)


def decide_first_release(request: ReleaseRequest, head: Checkout, tree: Checkout) -> ReleaseIntent:
    """Return how the service is added. The working `tree` may have its module. Raises UsageError."""
    request = _with_implied_instance(request, head, tree)
    name, module = request.service.name, request.module
    if head.services_running(module):
        action = ReleaseAction.INSTANTIATE
    else:
        action = ReleaseAction.ASSIGN if tree.has_module_files(module) else ReleaseAction.CREATE
    if request.containers and action is not ReleaseAction.ASSIGN:
        raise UsageError(
            f"the first release of {name} gives the image to all its containers\nomit --container"
        )

    notes = [f"the mesh has no service `{name}` yet"]
    if action is not ReleaseAction.CREATE:
        where = request.service.wishes.environment
        notes[0] += f", so it is added with the module `{module}`" + (f" in `{where}`" if where else "")
    elif related := _module_in_name(name, head):
        instance = f"gitmesh release {related} DIRECTORY --instance {name} --environment ENVIRONMENT"
        notes.append(f"it gets its own module; to run `{related}` again instead: {instance}")
    elif meant := closest_match(name, {e.module for e in head.mesh.assignments.values()}, _TYPO_SIMILARITY):
        notes[0] += f"; did you mean `{meant}`?"
    if not (request.is_confirmed or request.prompter):
        raise UsageError("\n".join((*notes, "to create it without a terminal, pass --yes")))
    return ReleaseIntent(action, request, notes=notes)


def _with_implied_instance(request: ReleaseRequest, head: Checkout, tree: Checkout) -> ReleaseRequest:
    """Read the name MODULE-ENVIRONMENT as an instance of that module in that environment."""
    service, wished = request.service, request.service.wishes.environment
    if tree.has_module_files(service.name):
        return request
    for environment in sorted({*_USUAL_ENVIRONMENTS, *head.mesh.environments(), wished or PRODUCTION}):
        module = service.name.removesuffix(f"-{environment}")
        if module != service.name and (module == service.instance_of or tree.has_module_files(module)):
            wishes = replace(service.wishes, environment=wished or environment)
            named = replace(request, service=replace(service, wishes=wishes))
            return _of_module(named, service.instance_of or module)
    return request


def _module_in_name(name: str, head: Checkout) -> str | None:
    return max((each for each in head.mesh.defined_modules() if name.startswith(f"{each}-")), default=None)


def _of_module(request: ReleaseRequest, module: str) -> ReleaseRequest:
    instance_of = None if module == request.service.name else module
    return replace(request, service=replace(request.service, instance_of=instance_of))
