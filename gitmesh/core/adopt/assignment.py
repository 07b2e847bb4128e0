"""Derive assignment settings that keep running containers' data, ports and identity (E6, G13, B14).

Anything that cannot be kept is reported. Messages never contain secrets.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.adopt.data_checks import data_obstacles, database_requirements, first_start_warnings
from gitmesh.core.adopt.environment import (
    InferredValues,
    infer_values,
    match_holes,
    print_secret_command,
    reads_secret,
)
from gitmesh.core.adopt.inspect_output import MountPoint, RunningContainer
from gitmesh.core.adopt.recognize import has_service_name
from gitmesh.core.model.identity import make_identity
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import (
    Assignment,
    Container,
    EnvFile,
    Json,
    Mesh,
    Module,
    Mount,
    Node,
    ProviderKind,
    Requirement,
    RotationMode,
)
from gitmesh.core.model.paths import contains_any_path, is_at_or_below
from gitmesh.core.model.port_range import port_count
from gitmesh.core.model.reference import Ref, references
from gitmesh.core.resolve.assignment_schema import is_handed, value_schemas

_VALID_IDENTITY = re.compile(r"[a-z0-9_]{1,18}", re.ASCII)


class Adoption(Struct):
    """A module's running containers on one node, and the assignment settings that adopt them."""

    module: str
    containers: Mapping[str, RunningContainer]
    """Running containers, by container name in the module."""
    place: dict[str, Json] = field(default_factory=dict)
    values: dict[str, str] = field(default_factory=dict)
    """Operator values, as text."""
    as_: str | None = None
    resource_names: dict[str, str] = field(default_factory=dict)
    """The name of each requirement's existing resource at its provider."""
    blockers: list[str] = field(default_factory=list)
    """Problems that block the adoption because data would be left behind."""
    required_steps: list[str] = field(default_factory=list)
    """Steps that the operator must take before deploying the assignment."""
    notes: list[str] = field(default_factory=list)
    needed_secrets: list[str] = field(default_factory=list)
    """Secrets that the vault would regenerate although existing data may need the old values."""
    handed: dict[str, str] = field(default_factory=dict)
    """For each already handed secret, the command that supplies the running service's value."""
    uses: list[str] = field(default_factory=list)
    """Optional secrets for which the running service has a value."""
    unbound: list[tuple[RunningContainer, str]] = field(default_factory=list)
    """Mounts whose content the adopted containers will lose, as (container, path)."""


def adopt(
    mesh: Mesh,
    node: Node,
    module: Module,
    containers: Mapping[str, RunningContainer],
    copied: Collection[str] = (),
    *,
    is_imported: bool = False,
) -> Adoption:
    """Derive the assignment of `module` to `node` from the module's running containers.

    Databases in `copied` need not keep their names. `is_imported` means that the module was generated from
    these containers' Compose file.
    """
    adoption = Adoption(module.name, containers)
    for name, running in containers.items():
        container = module.containers[name]
        if running.is_rootless:
            adoption.blockers.append(
                f"{running.name} runs under rootless {running.engine}, so its data has different user IDs "
                "and the node cannot see the container; stop it, change the data's owner to the module's "
                f"user, then run gitmesh assign {module.name} {node.name} and gitmesh place"
            )
        alike = [
            each
            for each in module.containers.values()
            if repository(each.image) == repository(container.image)
        ]
        if len(alike) > 1 and not has_service_name(running, name):
            adoption.notes.append(f"{running.name} is matched to `{name}`, although the names differ")
        _adopt_directories(adoption, node, module, container, running, is_imported=is_imported)
        _adopt_ports(
            adoption, module, container, running, reserved_public_ports(mesh, node.name, module.name)
        )
    inferred = infer_values(mesh, module, containers)
    adoption.values = _operator_values(mesh, module, inferred)
    _adopt_identity(
        adoption, mesh, module, node, {key: each for key, each in inferred.items() if key[0] not in copied}
    )
    supplied = {*copied, *(name for name, _ in _resource_names(mesh, module, inferred))}
    existing = mesh.assignments.get(f"{module.name}@{node.name}")
    if existing is not None and existing.as_ is not None:
        # The operator's `as` names the databases that could not be inferred.
        adoption.resource_names = (
            dict.fromkeys(database_requirements(mesh, module), existing.as_) | adoption.resource_names
        )
    adoption.blockers += data_obstacles(mesh, node.name, module, containers, supplied)
    adoption.notes += first_start_warnings(mesh, module, containers)
    adoption.notes += _empty_directory_notes(module, containers, () if existing is None else existing.place)
    adoption.notes += (
        _hostname_change_notes(module, existing, containers.values()) if existing is not None else ()
    )
    _adopt_secrets(adoption, mesh, module, node.name, is_imported=is_imported)
    return adoption


# --- data ----------------------------------------------------------------------------------------------


def _empty_directory_notes(module: Module, containers: Collection[str], placed: Collection[str]) -> list[str]:
    """Return a note for each directory that starts empty because no running container mounts it.

    `docker ps` omits stopped containers, so the location of their data is unknown.
    """
    seen = {mount.requirement for name in containers for mount in module.containers[name].mounts.values()}
    return [
        f"`{each}` starts empty because no running container matches `{name}`; if that container is "
        "stopped, start it and adopt again"
        for name, container in module.containers.items()
        for each in sorted({mount.requirement for mount in container.mounts.values()} - {*seen, *placed})
        if module.requires[each].contract == "directory"
    ]


def _adopt_directories(
    adoption: Adoption,
    node: Node,
    module: Module,
    container: Container,
    running: RunningContainer,
    *,
    is_imported: bool,
) -> None:
    """Place the container's mounts at their running host paths, and record data that would be lost."""
    left = {path: each for path, each in running.mounts.items() if path not in container.mounts}
    data = [f"{each.source} at {path}" for path, each in sorted(left.items()) if each.writable]
    # An import copies the files of a folder, but never those of a volume.
    files = ["".join(map(str, each)) for each in container.files]
    copied = {path for path, each in left.items() if not each.volume and contains_any_path(path, files)}
    unbound = set(running.mounts) - (copied if is_imported else set())
    for path, mount in container.mounts.items():
        requirement = module.requires[mount.requirement]
        if requirement.contract not in ("directory", "access", "device"):
            continue
        if path in running.mounts:
            unbound.remove(path)
            _place_at_mount(
                adoption, node, requirement, mount=mount, running=running, mount_point=running.mounts[path]
            )
        elif data:
            adoption.blockers.append(
                f"the module mounts `{mount.requirement}` at {path}, but the running container mounts "
                f"{', '.join(data)}; use the same path in modules/{module.name}/module.yaml"
            )
        elif requirement.contract == "directory":
            adoption.notes.append(
                f"`{requirement.name}` starts empty: {running.name} has nothing mounted at {path}, so data "
                f"written there is deleted with the container; save it with `{running.engine} cp`"
            )
    adoption.unbound += [(running, path) for path in sorted(unbound)]
    adoption.blockers += _data_path_mismatches(module, container, running)


def _place_at_mount(
    adoption: Adoption,
    node: Node,
    requirement: Requirement,
    *,
    mount: Mount,
    running: RunningContainer,
    mount_point: MountPoint,
) -> None:
    """Place `requirement` at the source of a running mount, or record why that is impossible."""
    source = mount_point.source
    if running.auto_remove and mount_point.is_anonymous:
        keeper = f"{running.name}-volumes"
        adoption.blockers.append(
            f"`{requirement.name}` is a volume that is deleted with {running.name} (`--rm`); to keep it, "
            f"run `{running.engine} create --name {keeper} --volumes-from {running.name} {running.image}`, "
            f"stop {running.name}, recreate it with `--volumes-from {keeper}` instead of `--rm`, and run "
            "this command again"
        )
        return
    if mount.sub:
        source, slash, sub = source.rpartition(f"/{mount.sub}")
        if not slash or sub:
            adoption.blockers.append(
                f"`{requirement.name}` needs the data for {mount.sub} in a subdirectory of that name"
            )
            return
    if adoption.place.setdefault(requirement.name, source) != source:
        adoption.blockers.append(
            f"`{requirement.name}` is one directory in the module, but the running containers use several"
        )
    if source == f"{node.root.rstrip('/')}/{adoption.module}/{requirement.name}":
        del adoption.place[requirement.name]
    if mount_point.volume:
        adoption.notes.append(
            f"`{requirement.name}` is the {running.engine} volume {mount_point.volume}; do not prune it"
        )


def _data_path_mismatches(module: Module, container: Container, running: RunningContainer) -> Iterator[str]:
    """Yield a problem for each variable whose path in a mount changes, causing an empty start."""
    for name, plain in _differing_literals(container, running):
        if any(is_at_or_below(plain, path) for path in container.mounts):
            yield (
                f"the running container does not store its data in {plain}; make {name} an operator value "
                f"in modules/{module.name}/module.yaml, with that path as the default"
            )


def _differing_literals(container: Container, running: RunningContainer) -> Iterator[tuple[str, str]]:
    """Yield (variable, module's value) for literal variables that differ in the running container."""
    for name, value in container.env.items():
        if isinstance(value, tuple) and all(isinstance(each, str) for each in value):
            plain = "".join(map(str, value))
            if running.env.get(name, plain).rstrip("/") != plain.rstrip("/"):
                yield name, plain


# --- ports ---------------------------------------------------------------------------------------------


def reserved_public_ports(mesh: Mesh, node: str, module: str) -> dict[Json, str]:
    """Map the fixed public ports of the node's other assignments, such as the edge, to their IDs."""
    return {
        int(str(port.asks["number"])) + offset: each.id
        for each in mesh.assignments.values()
        if each.node == node and each.module != module and each.module in mesh.modules
        for port in mesh.modules[each.module].requires.values()
        if "number" in port.asks and port.asks.get("reach") == "public"
        if port.name not in each.place and (not port.optional or port.name in each.uses)
        for offset in range(port_count(port))
    }


def _adopt_ports(
    adoption: Adoption,
    module: Module,
    container: Container,
    running: RunningContainer,
    reserved: Mapping[Json, str],
) -> None:
    """Keep the running container's host ports in `adoption`, except those reserved by others."""
    for name in container.publish:
        asks = module.requires[name].asks
        listens = int(str(asks.get("listens", asks.get("number", 0))))
        protocols = str(asks.get("protocol", "tcp")).split("+")
        found = [running.ports[listens, each] for each in protocols if (listens, each) in running.ports]
        if not found or (port := found[0][0].port) == asks.get("number"):
            continue
        if port in reserved:
            lost = f"port {port} is reserved by {reserved[port]}, so `{name}` gets a different port"
            if "tcp" not in protocols:
                adoption.required_steps.append(
                    f"{lost}; to make it public, set `reach: public` and a `number`"
                )
            elif any(each.contract == "route" for each in module.requires.values()):
                adoption.notes.append(lost)
            else:
                route = f"web: {{module: route, upstream: '${{{name}:address}}'}}"
                adoption.required_steps.append(
                    f"{lost}; to publish it under a host name, add the requirement `{route}` to the module"
                )
        else:
            adoption.place[name] = port


# --- values, identity and secrets -------------------------------------------------------------------


def _operator_values(mesh: Mesh, module: Module, inferred: InferredValues) -> dict[str, str]:
    """Return the unambiguous inferred values of mandatory requirements, by `values` key."""
    values = {}
    for (name, key), found in inferred.items():
        requirement = module.requires[name]
        setting = name if requirement.kind is ProviderKind.OPERATOR else f"{name}.{key}"
        if requirement.contract == "route" and "localhost" in found:
            continue  # an upstream default, not a real public host name
        if setting in value_schemas(mesh, module) and len(found) == 1 and not requirement.optional:
            values[setting] = next(iter(found))
    return values


def _hostname_change_notes(
    module: Module, existing: Assignment, containers: Iterable[RunningContainer]
) -> Iterator[str]:
    """Yield a note for each route host name that the running containers' settings do not mention.

    Software such as WordPress stores its previous host name in its database.
    """
    settings_text = " ".join(
        text for each in containers for text in (*each.env.values(), *each.labels.values(), *each.command)
    )
    for key in (f"{each.name}.name" for each in module.requires.values() if each.contract == "route"):
        if (name := str(existing.values.get(key, ""))) not in settings_text:
            yield (
                f"the service will be reachable at {name}, but its data may still link to an earlier host "
                f"name; to keep that name, run: gitmesh set {existing.id} {key} VALUE"
            )


def _adopt_identity(
    adoption: Adoption, mesh: Mesh, module: Module, node: Node, inferred: InferredValues
) -> None:
    """Use the existing database's name as the identity, as providers name it `${consumer:as}` (B14)."""
    supplied = dict(_resource_names(mesh, module, inferred))
    names = {name for _, name in _resource_names(mesh, module, inferred)}
    if len(names) > 1 or not all(map(_VALID_IDENTITY.fullmatch, names)):
        adoption.blockers.append(
            "the service's databases and logins must share one name that is a valid identity (a-z, 0-9 and "
            "_, at most 18 characters); rename them at the provider first"
        )
    elif names:
        adoption.resource_names = supplied
        adoption.as_ = names.pop() if names != {make_identity(module.name, node.name)} else None


def _resource_names(mesh: Mesh, module: Module, inferred: InferredValues) -> Iterator[tuple[str, str]]:
    """Yield (requirement, resource name at the provider) as implied by the inferred values."""
    for (name, key), values in inferred.items():
        requirement = module.requires[name]
        if requirement.as_word is not None or requirement.optional:
            continue
        for provider in mesh.modules.values():
            provision = provider.provides.get(requirement.contract)
            served = () if provision is None else provision.serves.get(key, ())
            for value in values:
                yield from (
                    (name, each) for ref, each in match_holes(served, value) if ref == Ref("consumer", "as")
                )


def _adopt_secrets(adoption: Adoption, mesh: Mesh, module: Module, node: str, *, is_imported: bool) -> None:
    """Record in `adoption` which secrets the operator must supply.

    Any existing secret may encrypt data, so all must be supplied. The vault takes over only server passwords
    that can be reset.
    """
    if is_imported:
        module = replace(
            module, containers={name: _with_optional_env(each) for name, each in module.containers.items()}
        )
    for name, requirement in module.requires.items():
        if requirement.contract != "secret":
            continue
        if requirement.optional:
            # The shell that ran Compose may have set a variable that no file defines.
            if not (is_imported and _has_secret_value(adoption, module, name)):
                continue
            adoption.uses.append(name)
        hand = _hand_command(adoption, module, node, name)
        if is_handed(requirement):
            if f"{module.name}@{node}.{name}" not in mesh.handed:
                adoption.required_steps.append(
                    f"supply the secret `{name}`{_secret_file_clause(module, name)}: {hand}"
                )
            else:
                adoption.handed[name] = hand
        elif is_imported and not requirement.optional and _ran_without_secret(adoption, module, name):
            adoption.notes.append(
                f"the running service has no `{name}`, so the vault generates one; to run without it, "
                f"remove it from modules/{module.name}/module.yaml"
            )
        elif requirement.takes is RotationMode.APPLY:
            adoption.notes.append(
                f"the vault manages `{name}` after adoption; set the new value in the service once "
                "(see `gitmesh help adopt-containers`)"
            )
        else:
            adoption.needed_secrets.append(name)
            adoption.required_steps.append(
                f"existing data may depend on the secret `{name}`; set `source: operator` for it in "
                f"modules/{module.name}/module.yaml, then {hand}"
            )


def _secret_file_clause(module: Module, secret: str) -> str:
    """Return a clause naming the secret's file, if any, because a name like `password` is ambiguous."""
    files = (each for container in module.containers.values() for each in container.files.items())
    ref = Ref(secret, "value")
    return next((f", which is stored in {path[0]}" for path, file in files if ref in (file.text or ())), "")


def _with_optional_env(container: Container) -> Container:
    """Return the container with the environment variables of all its `when` sections merged in."""
    for each in container.when.values():
        env, env_file = {**container.env, **each.env}, {**container.env_file, **each.env_file}
        container = replace(container, env=env, env_file=env_file)
    return container


def _has_secret_value(adoption: Adoption, module: Module, secret: str) -> bool:
    """Return whether a running container's environment has a non-empty value for `secret`."""
    for name, running in adoption.containers.items():
        container = module.containers[name]
        bare = {key: "".join(map(str, text)) for key, text in container.env_file.items()}
        bare = {key: text.replace(str(Ref(secret, "value")), "") for key, text in bare.items()}
        given = {key: text for key, text in running.env.items() if text not in ("", bare.get(key))}
        if reads_secret(container, replace(running, env=given), secret):
            return True
    return False


def _ran_without_secret(adoption: Adoption, module: Module, secret: str) -> bool:
    """Return whether variables prove that the service lacks the secret (`inspect` shows no files)."""
    ref = Ref(secret, "value")
    places = [each for each in module.texts if ref in references(each.text)]
    if any("files" in each.at.keys for each in places) or _has_secret_value(adoption, module, secret):
        return False
    for name, running in adoption.containers.items():
        container = module.containers[name]
        if reads_secret(container, running, secret):
            return True
        # An import moves secrets from commands into new variables, which the running container never had.
        commands = str((container.entrypoint, container.command, container.health))
        for variable, value in {**container.env, **container.env_file}.items():
            if ref in (value.text if isinstance(value, EnvFile) else value) and variable not in commands:
                return True
    return False


def _hand_command(adoption: Adoption, module: Module, node: str, name: str) -> str:
    """Return the `gitmesh hand` command for a secret, piping in the running value if possible."""
    hand = f"gitmesh hand {module.name}@{node}.{name}"
    for container, running in adoption.containers.items():
        prints = print_secret_command(module.containers[container], running, name)
        if prints is not None:
            return f"ssh {node} {prints} | {hand} --strip-newline"
    return hand
