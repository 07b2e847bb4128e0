"""Find the passwords that nobody can use from outside a copy of their service (G14).

Such a password belongs to a Redis in the module that publishes no port. Every other container must read it
only as the login of a URL that names this server: any other use, such as a variable of its own, may be a key
that the application checks for its visitors.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.definition.reads import tree_references
from gitmesh.core.model.declaration import (
    AssignmentSpec,
    ContainerSpec,
    SecretHole,
    assignment_holes,
    container_holes,
)
from gitmesh.core.model.http_service import HTTP_SERVICE
from gitmesh.core.resolve.resolver import Resolution

# Other servers may sign URLs or encrypt data with their password, or get the requests of visitors.
_BEFORE_PASSWORD = re.compile(r"rediss?://[^/:@\s]*:")
_AFTER_PASSWORD = re.compile(r"@([a-z0-9-]+)(:[0-9]+)?(/\S*)?")


def internal_secrets(resolution: Resolution) -> set[str]:
    """Return the IDs of the generated secrets that only a private server in their own module accepts."""
    declarations = build_declarations(resolution).values()
    specs = {id_: spec for each in declarations for id_, spec in each.assignments.items() if not spec.lead}
    shared = {each.of for each in resolution.secrets.values()} | set(_shared_secrets(resolution, specs))
    return {
        id_
        for id_, each in resolution.secrets.items()
        if each.own
        and each.kind == "made"
        and id_ not in shared
        and each.assignment in specs
        and _is_private_password(specs[each.assignment], id_)
    }


def _shared_secrets(resolution: Resolution, specs: Mapping[str, AssignmentSpec]) -> Iterator[str]:
    """Yield the secrets that belong to a provider, or that a service reads from or passes to another."""
    for (id_, _), binding in resolution.bindings.items():
        yield from (f"{id_}.{each.requirement}" for each in tree_references(binding.requirement.asks))
    for id_, spec in specs.items():
        for hole in assignment_holes(spec):
            secret = resolution.secrets.get(hole.secret) if isinstance(hole, SecretHole) else None
            if secret and (secret.assignment != id_ or spec.provides.keys() - {HTTP_SERVICE}):
                yield secret.id


def _is_private_password(spec: AssignmentSpec, secret: str) -> bool:
    addressed = {host for each in spec.runs for host in _url_hosts(each, secret)}
    servers = [spec.containers[name] for name in addressed if name in spec.containers]
    if not servers or len(servers) < len(addressed):
        return False
    if any(_is_reachable(each) or not _count_reads(each, secret) for each in servers):
        return False
    clients = [each for each in spec.runs if each not in servers]
    # A container without the password may be a proxy or a console, which takes it from its visitors.
    if any(_is_reachable(each) and not _count_reads(each, secret) for each in clients):
        return False
    return all(_count_reads(each, secret) == len(_url_hosts(each, secret)) for each in clients)


def _is_reachable(container: ContainerSpec) -> bool:
    return bool(container.publish) or container.in_host_network


def _count_reads(container: ContainerSpec, secret: str) -> int:
    return sum(isinstance(each, SecretHole) and each.secret == secret for each in container_holes(container))


def _url_hosts(container: ContainerSpec, secret: str) -> list[str]:
    """Return the host of each variable or file that consists of a URL with `secret` as its password."""
    hosts = []
    for text in (*container.env_file.values(), *(each.text for each in container.files.values())):
        match () if isinstance(text, str) else text.pieces:
            case (str(before), SecretHole(secret=read), str(after)) if read == secret:
                if _BEFORE_PASSWORD.fullmatch(before) and (found := _AFTER_PASSWORD.fullmatch(after)):
                    hosts.append(found[1])
    return hosts
