"""Check that containers and jobs use only defined names and no host paths (A2, A3, A14)."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from functools import partial

from gitmesh.core.contract.values import check_value
from gitmesh.core.definition.checker import ModuleChecker, module_refusal, suggest
from gitmesh.core.definition.files import check_copied_folders, check_files, mount_targets
from gitmesh.core.definition.variables import (
    EnvironmentPart,
    check_variables,
    container_parts,
    inline_variables,
    secret_files,
)
from gitmesh.core.model import schedule
from gitmesh.core.model.cycles import find_cycle
from gitmesh.core.model.image_versions import tag_of, version_of
from gitmesh.core.model.mesh import ConditionalPart, Container, Job, Json, Module, ProviderKind, Requirement
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.reference import Text, references, with_placeholders
from gitmesh.core.model.refusal import At, Code, Cost, Fix, Put, Refusal, RelatedPlace, drop_fix, fill_fix

_MOUNTABLE_CONTRACTS = ("directory", "volume", "access", "device")
_PATH = re.compile(r"""(?:^|[:,;=\s"'\[]|(?:file|unix)://|sqlite[a-z0-9+]*:///)(/(?!/)[^:,;=\s"'\]?#]+)""")
"""An absolute path in an environment value: at its start, in a list or quotes, after `=`, in the URL of a
file, a socket or SQLite (whose three slashes come before the path)."""
_STANDARD_PATHS = ("/run/secrets", "/dev/null", "/dev/stdin", "/dev/stdout", "/dev/stderr", "/dev/shm")  # noqa: S108 - no file is created


def check_containers(checker: ModuleChecker) -> None:
    """Refuse invalid mounts, ports, files, variables, schedules, start order and upgrade rules."""
    module = checker.module
    for container in module.containers.values():
        _check_container(checker, container, container.name, container)
        check_upgrade(checker, container)
    for job in module.jobs.values():
        _check_schedule(checker, job)
        job_container = module.containers.get(job.container or "") if job.where == "in" else None
        if job.container is not None and job.container not in module.containers:
            refuse_unknown_container(
                checker, f"jobs.{job.name}", job.container, job.at.child(job.where).of_value()
            )
        if job.where != "host":
            _check_container(checker, job.spec, f"jobs.{job.name}", job_container or job.spec)
    _check_after(checker)
    _check_restart_on(checker)


def _check_schedule(checker: ModuleChecker, job: Job) -> None:
    if job.schedule == schedule.RELEASE and job.where != "like":
        checker.refuse(
            Code.SCHEMA,
            f"jobs.{job.name}",
            f"a release job runs in its own container before the update, so it cannot use `{job.where}`",
            job.at.child(job.where),
            Fix("use `like: CONTAINER` or `image`, with a `command`"),
        )
    problem = schedule.schedule_problem(job.schedule)
    if problem is not None:
        fix = fill_fix(
            schedule.SCHEDULE_HINT, {"type": "string", "examples": ["daily", "Mon..Fri *-*-* 02:30"]}
        )
        checker.refuse(Code.SCHEMA, f"jobs.{job.name}", problem, job.at.child("at").of_value(), fix)


def _check_container(checker: ModuleChecker, container: Container, name: str, inside: Container) -> None:
    """Validate a container's or job's mounts, ports, files and variables. It runs in `inside`."""
    place = container.place
    _check_mounts_and_ports(checker, name, container, place, None)
    _check_hostname(checker, container, name)
    _check_health_port(checker, container, name)
    _check_env_from(checker, container, name)
    for used, when in container.when.items():
        _check_when(checker, name, used, place("when", used))
        _check_mounts_and_ports(checker, name, when, partial(place, "when", used), used)
    _check_paths(checker, container, name, inside)
    check_files(checker, container, name)
    check_copied_folders(checker, container, name, inside)
    check_variables(checker, container, name)


def refuse_unknown_container(checker: ModuleChecker, name: str, container: str, at: At, *more: Fix) -> None:
    """Add a refusal because `name` refers to a container that the module does not define."""
    checker.refuse(
        Code.CONTAINER_UNKNOWN,
        name,
        f"the module has no container `{container}`",
        at,
        suggest(container, checker.module.containers, "container"),
        *more,
        root=f"{checker.module.name} has the container {container}",
    )


# --- names ------------------------------------------------------------------------------------------


def _check_mounts_and_ports(
    checker: ModuleChecker,
    name: str,
    part: Container | ConditionalPart,
    place: Callable[..., At],
    used: str | None,
) -> None:
    """Refuse mounts without a valid location (A2) and `publish` entries that are not ports."""
    for path, mount in part.mounts.items():
        here = place("mounts", path).of_value()
        requirement = _check_host_requirement(
            checker, name, mount.requirement, at=here, used=used, contracts=_MOUNTABLE_CONTRACTS
        )
        if requirement is None or not mount.sub:
            continue
        parts = mount.sub.split("/")
        if requirement.contract not in ("directory", "access") or {"", ".", ".."} & set(parts):
            checker.refuse(
                Code.SCHEMA,
                name,
                "a mount's subpath must be a plain path below a directory or an access, without `.` or `..`",
                here,
                f"write `{mount.requirement}/folder` or just `{mount.requirement}`",
            )
    for number, each in enumerate(part.publish):
        _check_host_requirement(
            checker, name, each, at=place("publish", number), used=used, contracts=("port",)
        )


def _check_host_requirement(
    checker: ModuleChecker,
    name: str,
    requirement: str,
    *,
    at: At,
    used: str | None,
    contracts: tuple[str, ...],
) -> Requirement | None:
    """Return the named host requirement, or refuse and return None if it uses none of `contracts`.

    An optional requirement is also refused unless it is `used`, the enclosing `when` condition.
    """
    found = checker.module.requires.get(requirement)
    if found is None or found.kind is not ProviderKind.HOST or found.contract not in contracts:
        what = "port" if contracts == ("port",) else "location"
        checker.refuse(
            Code.REFERENCE_UNKNOWN,
            name,
            f"the module has no {what} requirement `{requirement}`",
            at,
            suggest(requirement, checker.host_requirements(contracts), f"{what} requirement"),
            root=checker.missing_requirement_cause(requirement),
        )
        return None
    if found.optional and found.name != used:
        checker.refuse(
            Code.REFERENCE_OPTIONAL,
            name,
            f"`{requirement}` is optional but is used unconditionally",
            at,
            drop_fix(
                f"move this under `when: {{{requirement}: …}}`, or remove `optional`",
                found.at.child("optional"),
            ),
            related=(RelatedPlace(found.at, "optional here"),),
        )
    return found


def _check_when(checker: ModuleChecker, name: str, used: str, at: At) -> None:
    """Refuse the `when` condition `used` unless it names an optional requirement."""
    requirement = checker.module.requires.get(used)
    optional = [each.name for each in checker.module.requires.values() if each.optional]
    if requirement is None:
        checker.refuse(
            Code.REFERENCE_UNKNOWN,
            name,
            f"the module has no requirement `{used}`",
            at,
            suggest(used, optional, "optional requirement"),
            root=checker.missing_requirement_cause(used),
        )
    elif not requirement.optional:
        checker.refuse(
            Code.REFERENCE_OPTIONAL,
            name,
            f"`{used}` is not optional, so this `when` condition is always true",
            at,
            "move these settings out of `when`, or set `optional: true` for the requirement",
            related=(RelatedPlace(requirement.at, "required here"),),
            root=f"{checker.module.name} has {used} optional",
        )


def _check_hostname(checker: ModuleChecker, container: Container, name: str) -> None:
    """Refuse an invalid container host name.

    The kernel allows 64 characters and a DNS label 63. podman also accepts `_`, which is common in the names
    of existing containers.
    """
    hostname = "x" if container.hostname is None else with_placeholders(container.hostname).replace("_", "-")
    if check_value({"type": "string", "format": "hostname", "maxLength": 63}, hostname) is not None:
        checker.refuse(
            Code.SCHEMA,
            name,
            "a host name must have at most 63 characters, from a-z, 0-9, `-`, `_` and `.`",
            container.place("hostname").of_value(),
            "remove `hostname` to use the container's name",
        )


def _check_health_port(checker: ModuleChecker, container: Container, name: str) -> None:
    """Refuse a port name in a health check unless it is a mandatory port requirement."""
    health = container.health
    if not isinstance(health, Mapping):
        return
    http = health.get("http")
    if isinstance(http, Mapping) and isinstance(http.get("port"), str):
        _check_host_requirement(
            checker,
            name,
            http["port"],
            at=container.place("health", "http", "port").of_value(),
            used=None,
            contracts=("port",),
        )
    if isinstance(health.get("tcp"), str):
        _check_host_requirement(
            checker,
            name,
            health["tcp"],
            at=container.place("health", "tcp").of_value(),
            used=None,
            contracts=("port",),
        )


def _check_env_from(checker: ModuleChecker, container: Container, name: str) -> None:
    """Refuse an `env-from` that does not name an operator requirement holding a map of scalars."""
    if container.env_from is None:
        return
    requirement = checker.module.requires.get(container.env_from)
    if (
        requirement is None
        or requirement.kind is not ProviderKind.OPERATOR
        or not _is_scalar_map_schema(requirement.schema or {})
    ):
        operators = [
            each.name
            for each in checker.module.requires.values()
            if each.kind is ProviderKind.OPERATOR and _is_scalar_map_schema(each.schema or {})
        ]
        checker.refuse(
            Code.REFERENCE_UNKNOWN,
            name,
            f"`{container.env_from}` is not an operator requirement whose value is a map of text",
            container.place("env-from").of_value(),
            suggest(container.env_from, operators, "operator requirement"),
            "give the requirement the type `{type: object, additionalProperties: {type: string}}`",
            root=checker.missing_requirement_cause(container.env_from),
        )


def _is_scalar_map_schema(schema: Mapping[str, Json]) -> bool:
    parts = [*schema.get("properties", {}).values(), schema.get("additionalProperties", True)]
    plain = ("string", "integer", "boolean")
    return schema.get("type") == "object" and all(
        part is False
        or (isinstance(part, Mapping) and (part.get("type") in plain or _is_scalar_list(part.get("enum"))))
        for part in parts
    )


def _is_scalar_list(values: Json) -> bool:
    return isinstance(values, list) and all(isinstance(each, str | int) for each in values)


def _check_after(checker: ModuleChecker) -> None:
    """Refuse `after` entries that name unknown containers or form a cycle."""
    containers = checker.module.containers
    graph = {name: list(each.plain.get("after", ())) for name, each in containers.items()}
    drop = drop_fix("or remove it")
    for name, container in containers.items():
        for number, each in enumerate(graph[name]):
            if each not in containers:
                refuse_unknown_container(checker, name, each, container.place("after", number), drop)
    for name, job in checker.module.jobs.items():
        for number, each in enumerate(job.spec.plain.get("after", ())):
            if each not in containers:
                refuse_unknown_container(checker, f"jobs.{name}", each, job.at.child("after", number), drop)
    if path := find_cycle(graph):
        at = containers[path[0]].place("after")
        checker.refuse(
            Code.CYCLE,
            path[0],
            f"the `after` settings form a cycle: {' -> '.join(path)}",
            at,
            drop_fix(
                "remove one `after` entry so that a container can start first",
                at.child(graph[path[0]].index(path[1])),
            ),
        )


# --- paths ---------------------------------------------------------------------------------------------


def _check_paths(checker: ModuleChecker, container: Container, name: str, inside: Container) -> None:
    """Refuse absolute paths in environment variables that are outside the container's known paths (A3)."""
    always = [*unconditional_paths(container), *unconditional_paths(inside)]
    for part in container_parts(container):
        other_parts = (
            other
            for each in (container, inside)
            for other in container_parts(each)
            if other.used == part.used
        )
        known_paths = [
            *always,
            *(side for other in other_parts if part.used for side in mount_targets(other)),
        ]
        for variable, text, keys in inline_variables(part):
            if paths := [
                path
                for path in named_paths(text)
                if not any(is_at_or_below(path, each) for each in known_paths)
            ]:
                listed = Put(container.at.child("image-paths"), [*container.image_paths, *paths])
                checker.refuse(
                    Code.HOST_PATH_EXPOSED,
                    name,
                    f"`{variable}` contains a path outside the container's mounts and files",
                    part.place(*keys, variable).of_value(),
                    "add a mount for the path, or define the file under `files`",
                    Fix(
                        "if the path is part of the image, list it under `image-paths`",
                        # A Base64 secret can look like a path, and secrets are never echoed (C10).
                        edits=(listed,) if inside is container and "".join(paths).islower() else (),
                        # Data written to an image path is deleted with the container.
                        cost=Cost.LOSES_DATA,
                    ),
                )


def named_paths(text: Text) -> list[str]:
    """Return the absolute paths in an environment variable's value."""
    plain = with_placeholders(text)
    return _PATH.findall(plain) if "/" in plain else []


def unconditional_paths(container: Container) -> list[str]:
    """Return the container's mount, file, image, tmpfs and standard paths, ignoring `when`."""
    own = EnvironmentPart(None, container, container.place)
    return [*mount_targets(own), *container.image_paths, *container.plain.get("tmpfs", {}), *_STANDARD_PATHS]


def _check_restart_on(checker: ModuleChecker) -> None:
    """Refuse `restart-on` paths that are not a container's file, secret or mounted file (A14)."""
    containers = checker.module.containers.values()
    known = [side for each in containers for part in container_parts(each) for side in mount_targets(part)]
    known += [path for each in containers for _, path, _ in secret_files(each)]
    for number, path in enumerate(checker.module.restart_on):
        if not any(is_at_or_below(path, each) for each in known):
            checker.refuse(
                Code.REFERENCE_UNKNOWN,
                "restart-on",
                "this path is not a file, a secret or part of a mount in any of the module's containers",
                checker.module.at.child("restart-on", number),
                "use a file under `files`, an environment variable's file under /run/secrets, or a file in "
                "a mount",
                drop_fix("or remove it"),
            )


_NUMBERS = re.compile(r"[0-9]+(?:\.[0-9]+)*")


def check_upgrade(checker: ModuleChecker, container: Container) -> None:
    """Refuse an `upgrade` if no version is known or the image tag contradicts its `version`."""
    upgrade = container.upgrade
    if upgrade is None or not container.image:
        return
    tag = tag_of(container.image)
    if upgrade.version is None and version_of(container.image, upgrade) is None:
        checker.refuse(
            Code.SCHEMA,
            container.name,
            f"the image's tag `{tag}` does not begin with a version",
            container.place("upgrade"),
            "use a tag that begins with a version, or specify the version, such as `version: '17'`",
        )
    elif upgrade.version is not None and not _tag_allows_version(tag, upgrade.version):
        checker.refuse(
            Code.SCHEMA,
            container.name,
            f"version {upgrade.version} is not in the image's tag `{tag}`",
            container.place("upgrade", "version").of_value(),
            "set `version` to the image's current version",
        )


def _tag_allows_version(tag: str, version: str) -> bool:
    """Return whether `tag` contains `version` or has no numbers that could contradict it."""
    found = _NUMBERS.findall(tag)
    return not found or any(f"{each}.".startswith(f"{version}.") for each in found)


def unpublished_upstreams(module: Module) -> Iterator[Refusal]:
    """Yield a warning for each port that a route forwards to but no container publishes.

    This is not an error because a program on the host network may listen on the port directly.
    """
    published = {name for each in module.runs for part in container_parts(each) for name in part.of.publish}
    routes = [each.at.keys for each in module.requires.values() if each.contract == "route"]
    upstreams = {
        ref.requirement
        for each in module.texts
        if each.at.keys[:2] in routes
        for ref in references(each.text)
    }
    for port in (module.requires[name] for name in sorted(upstreams & module.requires.keys() - published)):
        if port.contract == "port" and "listens" in port.asks:
            message = f"a route forwards to the port `{port.name}`, but no container publishes it"
            fix = f"set `publish: [{port.name}]` for the container that listens on the port"
            yield module_refusal(module, Code.CONTAINER_UNKNOWN, message, port.at, fix)
