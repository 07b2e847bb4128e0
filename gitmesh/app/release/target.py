"""Decide which services a release changes, to which repository it pushes, and for which architecture."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from subprocess import TimeoutExpired

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.images.updates import select_for_tag
from gitmesh.app.log import warn
from gitmesh.app.names import with_node
from gitmesh.app.remote.access import route_in
from gitmesh.app.remote.ssh import NO_PROMPTS, run_as_root
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.catalogue.bundled import release_files
from gitmesh.core.model.declaration import qualify_image
from gitmesh.core.model.ids import NAME
from gitmesh.core.model.mesh import Assignment, Mesh, Node, has_other_architecture, image_architecture
from gitmesh.core.model.wording import first_and_more
from gitmesh.images.update import ImageLine

_REPOSITORY = re.compile(r"[a-z0-9][a-z0-9.-]*(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)+")
_OFFICIAL_IMAGES = "docker.io/library/"


def parse_service(text: str, node: str | None) -> tuple[str, str | None]:
    """Return the name and the node, if any, of `NAME[@NODE]` and --node. Raises UsageError."""
    name, _, named_node = with_node(text, node).partition("@")
    if not re.fullmatch(NAME, name):
        raise UsageError(
            "expected a service's name of a-z, 0-9 and `-`, followed by its directory",
            "gitmesh release shop DIRECTORY",
        )
    return name, named_node or None


def parse_repository(text: str) -> str:
    """Return the full name of the repository in --image. Raises UsageError."""
    if not _REPOSITORY.fullmatch(text):
        raise UsageError(
            "--image expects a repository in lower case and without a tag, as in ghcr.io/acme/shop"
        )
    return qualify_image(text)


def released_services(checkout: Checkout, name: str, node: str | None) -> list[Assignment]:
    """Return the assignments of `NAME[@NODE]`, or none for a first release. Raises UsageError."""
    services = checkout.assignments_of(name)
    selected = [each for each in services if node in (None, each.node)]
    if services and not selected:
        ids = first_and_more(sorted(each.id for each in services))
        raise UsageError(f"{name} does not run on {node}, but as {ids}", f"gitmesh release {name} DIRECTORY")
    return selected


def pin_owners(checkout: Checkout, services: Sequence[Assignment]) -> list[str]:
    """Return the module or assignments whose pins change `services` and nothing else."""
    module = services[0].source_module
    running = {each.id for each in checkout.services_running(module) if not each.disposable}
    follow_module = not any(each.images or each.instance_of for each in services)
    is_editable = f"modules/{module}/module.yaml" in checkout.files
    if follow_module and is_editable and running == {each.id for each in services}:
        return [module]
    return [each.id for each in services]


def released_lines(
    checkout: Checkout, owners: Sequence[str], image: str | None, containers: Sequence[str]
) -> list[ImageLine]:
    """Return the image lines to replace, as `image set` selects them. They share one repository."""
    reference = f"{image}:any" if image else "any"
    lines = [line for each in owners for line in select_for_tag(checkout, each, reference, containers)[0]]
    repositories = sorted({line.repository for line in lines})
    if repositories[1:]:
        raise UsageError(f"one build cannot replace {' and '.join(repositories)}\npass one with --image")
    bundled = release_files().get(lines[0].file, b"").decode()
    if repositories[0].startswith(_OFFICIAL_IMAGES) or f" {repositories[0]}:" in bundled:
        raise UsageError(
            f"the image of {owners[0]} is {repositories[0]}, which belongs to its makers\n"
            f"choose another NAME, or name your own repository in {lines[0].file}"
        )
    return lines


def default_repository(mesh: Mesh, module: str) -> str | None:
    """Return a new module's repository in the mesh's registry, or None if the mesh has no registry yet.

    Raises UsageError if only the operator can know the repository.
    """
    own = sorted(host for host, each in mesh.registries.items() if each.assignment)
    external = sorted(host for host, each in mesh.registries.items() if each.credential and not each.mirror)
    if len(own) == 1:
        return f"{own[0]}/{module}"
    if not (own or external):
        return None
    example = f"{own[0]}/{module}" if own else f"{external[0]}/ACCOUNT/{module}"
    raise UsageError(
        f"the image of {module} needs a repository, for example at {first_and_more(own or external)}\n"
        "pass it with --image" + ("" if own else ", or first run `gitmesh add registry`"),
        f"gitmesh release … --image {example}",
    )


def build_architecture(
    checkout: Checkout,
    nodes: Iterable[Node],
    requested: str | None,
    services: Sequence[Assignment] = (),
    new_replicas: Sequence[str] = (),
) -> str:
    """Return the nodes' common architecture, as registries name it. Raises CommandError.

    `requested` applies to nodes whose file states none. Otherwise such a node is asked over SSH.
    `new_replicas` and those of `services` count only if their node's file states one: CI cannot ask them.
    """
    found = {
        node.name: image_architecture(node.machine.get("arch") or requested or _ask_node(checkout, node))
        for node in nodes
    }
    planned = [checkout.mesh.nodes[name] for name in new_replicas if name in checkout.mesh.nodes]
    for own in found.values():
        if foreign := [node.name for node in planned if has_other_architecture(node, own)]:
            raise UsageError(
                f"all copies share one image, but a build for {own} cannot run on {', '.join(foreign)}\n"
                "omit those replicas"
            )
    for each in services:
        own = found[each.node]
        replicas = (require_node(checkout.mesh, name) for name in each.replicas)
        if foreign := [node.name for node in replicas if has_other_architecture(node, own)]:
            raise UsageError(
                f"the copies of {each.id} share one image, but a build for {own} cannot run on "
                f"{', '.join(foreign)}\n"
                "pin your own multi-architecture image with `gitmesh image set`, or remove those replicas",
                f"gitmesh set {each.id} replicas-={','.join(foreign)} --sync",
            )
    listed = ", ".join(f"{name} is {architecture}" for name, architecture in sorted(found.items()))
    architecture, *others = set(found.values())
    if others:
        raise UsageError(
            f"one build cannot serve different architectures: {listed}\nrelease to one node at a time",
            "gitmesh release NAME@NODE DIRECTORY",
        )
    if requested and image_architecture(requested) != architecture:
        raise UsageError(f"--arch is {requested}, but {listed}\nomit --arch, or correct the node's file")
    return architecture


def _ask_node(checkout: Checkout, node: Node) -> str:
    with suppress(CommandError, TimeoutExpired):
        done = run_as_root(route_in(checkout, node.name), ["uname", "-m"], options=NO_PROMPTS, timeout=30)
        answer = done.stdout.decode(errors="replace").strip().rpartition("\n")[2]  # skip any login banner
        if re.fullmatch(r"[a-z0-9_]{1,32}", answer):
            warn(f"note: add `machine: {{arch: {answer}}}` to {node.at.file}, so that releases need not ask")
            return answer
    raise CommandError(
        f"the architecture of {node.name} is unknown, and it cannot be asked over SSH\n"
        f"add `machine: {{arch: …}}` to {node.at.file} with the node's `uname -m` output, or pass --arch"
    )
