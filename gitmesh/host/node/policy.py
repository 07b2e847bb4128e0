"""The node's local policy, which no key in git can override: `/etc/gitmesh/policy.yaml` (S64).

```yaml
roots: [/var/lib/mesh, /srv]          # directories and mounts must be below one of these
registries: [docker.io, ghcr.io]      # images come from these, mirrors included
capabilities: [host-network, 'cap:NET_ADMIN']
ports: {from: 30000, to: 32767}       # the inclusive range of published ports
```
An omitted key imposes no limit. Capabilities are spelled as in an assignment's `grants`,
with a device by its path (`device:/dev/dri`), and `host-job` for a job that runs on the machine itself.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from posixpath import normpath

from msgspec import Struct

from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, Declaration, registry_of
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.host.node.home import ETC, DamagedStateError

POLICY_FILE = f"{ETC}/policy.yaml"
_LISTS = ("roots", "registries", "capabilities")


class Policy(Struct, frozen=True):
    """The limits that this node enforces. None allows everything; `ports` is an inclusive range."""

    roots: tuple[str, ...] | None = None
    registries: tuple[str, ...] | None = None
    capabilities: tuple[str, ...] | None = None
    ports: tuple[int, int] | None = None

    def vetoed(self, declaration: Declaration) -> dict[str, str]:
        """Return a message listing the policy violations of each forbidden assignment, by id."""
        mirrors = {
            host: each.mirror.partition("/")[0]
            for host, each in declaration.registries.items()
            if each.mirror is not None
        }
        assignments = sorted(declaration.assignments.items())
        found = {id_: list(self._assignment_violations(spec, mirrors)) for id_, spec in assignments}
        return {id_: "; ".join(dict.fromkeys(violations)) for id_, violations in found.items() if violations}

    def _assignment_violations(self, spec: AssignmentSpec, mirrors: Mapping[str, str]) -> Iterator[str]:
        for directory in spec.directories.values():
            yield from self._path_violations(directory.location)
        for provision in spec.provides.values():
            if provision.location is not None:
                yield from self._path_violations(provision.location)
            if provision.accounts is not None:
                yield from self._path_violations(provision.accounts.keys)
        for container in spec.runs:
            yield from self._image_violations(container.image, mirrors)
            yield from self._container_violations(container)
        if any(job.where == "host" for job in spec.jobs.values()):
            yield from self._capability_violations("host-job")

    def _image_violations(self, image: str, mirrors: Mapping[str, str]) -> Iterator[str]:
        """Yield a violation if the image's registry or its mirror is not allowed."""
        if not image or self.registries is None:
            return
        registry = registry_of(image)
        for each in dict.fromkeys((registry, mirrors.get(registry, registry))):
            if each not in self.registries:
                yield f"the registry {each} is not allowed on this node"

    def _container_violations(self, container: ContainerSpec) -> Iterator[str]:
        for mount in container.mounts.values():
            if mount.kind == "device":
                yield from self._capability_violations(f"device:{mount.location}")
            elif mount.kind != "volume":
                yield from self._path_violations(mount.location)
        for capability in _requested_capabilities(container.plain):
            yield from self._capability_violations(capability)
        for publish in container.publish:
            last = publish.port + max(publish.count, 1) - 1
            if self.ports is not None and (publish.port < self.ports[0] or last > self.ports[1]):
                yield f"the port {publish.port_text} is not allowed on this node"

    def _path_violations(self, location: str) -> Iterator[str]:
        if self.roots is not None and not any(_is_below(location, root) for root in self.roots):
            yield f"the path {location} is not allowed on this node"

    def _capability_violations(self, capability: str) -> Iterator[str]:
        if self.capabilities is not None and capability not in self.capabilities:
            yield f"the capability {capability} is not allowed on this node"


def read_policy(root: Path) -> Policy:
    """Read the node's policy. Without a policy file, everything is allowed.

    Raises `DamagedStateError` for an invalid file, so that a broken policy fails closed.
    """
    path = root / POLICY_FILE
    try:
        blob = path.read_bytes()
    except FileNotFoundError:
        return Policy()
    from gitmesh.repo.yaml import document  # lazy: most nodes have no policy

    value, refusals = document.read(str(path), blob)
    if refusals:
        span = refusals[0].at.span
        raise _invalid_policy_error(
            path, f"line {span.line}: {refusals[0].message}" if span else refusals[0].message
        )
    if not isinstance(value, dict) or not value.keys() <= {*_LISTS, "ports"}:
        raise _invalid_policy_error(path, f"expected only the optional keys {', '.join(_LISTS)} and ports")
    roots, registries, capabilities = (_parse_string_list(path, value, key) for key in _LISTS)
    return Policy(roots, registries, capabilities, _parse_port_range(path, value.get("ports")))


def _requested_capabilities(plain: Mapping[str, Json]) -> Iterator[str]:
    # A forged declaration may contain any value, so assume the broadest privilege.
    if plain.get("network"):
        yield "host-network"
    if plain.get("pid"):
        yield "host-pid"
    if plain.get("privileged"):
        yield "privileged"
    capabilities = plain.get("capabilities") or []
    for each in capabilities if isinstance(capabilities, list) else ["ALL"]:
        yield f"cap:{each}"


def _is_below(location: str, root: str) -> bool:
    """Return whether `location` is at or below `root` after normalising both, including `..`."""
    return is_at_or_below(normpath(location), normpath(root))


def _parse_string_list(path: Path, value: Mapping[str, Json], key: str) -> tuple[str, ...] | None:
    listed = value.get(key)
    if listed is None and key not in value:
        return None
    if not isinstance(listed, list) or not all(isinstance(each, str) for each in listed):
        raise _invalid_policy_error(path, f"{key}: expected a list of strings")
    if key == "roots" and not all(each.startswith("/") for each in listed):
        raise _invalid_policy_error(path, "roots: expected absolute paths, such as /srv")
    return tuple(listed)


def _parse_port_range(path: Path, value: Json) -> tuple[int, int] | None:
    match value:
        case None:
            return None
        case {"from": int(first), "to": int(last), **rest} if not rest and 0 < first <= last < 65536:
            return first, last
        case _:
            raise _invalid_policy_error(path, "ports: expected {from: 30000, to: 32767}")


def _invalid_policy_error(path: Path, why: str) -> DamagedStateError:
    return DamagedStateError(
        str(path), f"is not a valid policy ({why})", "correct the file; nothing is applied until then"
    )
