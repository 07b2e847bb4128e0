"""Describe how adoption changes running containers, without showing their secrets (E6, G13)."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from gitmesh.core.adopt.inspect_output import PublishedPort, RunningContainer
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, PublishSpec, qualify_image
from gitmesh.core.model.paths import contains_any_path
from gitmesh.core.model.port_range import format_ports

_STANDARD_VARIABLES = {"PATH", "HOME", "HOSTNAME", "TERM", "LANG", "container"}
_OPTION = re.compile(r"--[^=\s]+|-[A-Za-z]")
"""An option without its value, which may be a password: `--name` of `--name=value`, `-p` of `-pvalue`."""
_SETTING = re.compile(r"[A-Za-z0-9_.-]+(?==)")
"""The setting named after `-c`, as in PostgreSQL's `-c max_connections=200`."""


def takeover_changes(spec: AssignmentSpec, containers: Mapping[str, RunningContainer]) -> Iterator[str]:
    """Yield one line per difference between `spec` and the running containers of the same names."""
    for name, container in spec.containers.items():
        if name not in containers:
            yield f"`{name}` is new"
            continue
        running = containers[name]
        prefix = f"`{name}`: " if len(spec.containers) > 1 else ""
        for compared in (
            _process_changes,
            _describe_mount_changes,
            _describe_port_changes,
            _describe_env_changes,
        ):
            yield from (f"{prefix}{each}" for each in compared(container, running))


def _process_changes(container: ContainerSpec, running: RunningContainer) -> Iterator[str]:
    """Describe changes to the container's image, user, terminal and command."""
    image, was = (qualify_image(each.partition("@")[0]) for each in (container.image, running.image))
    if image not in (was, f"{was}:latest"):
        yield f"the image changes from {was} to {image}"
    if container.user is not None and container.user != running.user:
        before = f"as {running.user}" if running.user else "as the image's default user"
        yield f"the container runs as {container.user} instead of {before}; the new user must own the data"
    if running.has_terminal and not container.plain.get("tty"):
        yield "the container no longer has a terminal; for a console, set `tty: true` in the module"
    command = (*container.entrypoint, *container.command)
    if command and running.command[-len(command) :] != command:
        yield "the module's command replaces the current command"
    options = () if command else dict.fromkeys(_option_names(running.command))
    if options:
        # The user's options cannot be distinguished from the image's own.
        yield f"the options {', '.join(options)} are dropped unless they are the image's defaults"


def _option_names(command: tuple[str, ...]) -> Iterator[str]:
    for word, following in zip(command, (*command[1:], ""), strict=True):
        option = _OPTION.match(word)
        setting = _SETTING.match(following) if word == "-c" else None
        if option is not None:
            yield option[0] if setting is None else f"{option[0]} {setting[0]}"


def _describe_mount_changes(container: ContainerSpec, running: RunningContainer) -> Iterator[str]:
    for path, mount in container.mounts.items():
        was = running.mounts.get(path)
        if was is None:
            yield f"{path} starts empty: nothing is currently mounted there"
        elif mount.kind == "volume":
            yield (
                f"{path} starts empty because the module mounts a volume there; use a directory to keep the "
                "data"
            )
        elif was.source != mount.location:
            yield f"{path} is mounted from {mount.location} instead of {was.source}"
        elif was.writable is mount.read_only:
            yield f"{path} becomes {'read-only' if mount.read_only else 'writable'}"
    for path, each in sorted(running.mounts.items()):
        if path in container.folders or (
            path not in container.mounts and contains_any_path(path, container.files)
        ):
            yield f"{path} now comes from the module, so {each.source} is no longer used"
        elif path not in container.mounts:
            yield f"the module does not mount {each.source} at {path}"


def _describe_port_changes(container: ContainerSpec, running: RunningContainer) -> Iterator[str]:
    left = dict(running.ports)
    for port in container.publish:
        for protocol in port.protocol.split("+"):
            found = [left.pop((port.listens + offset, protocol), ()) for offset in range(port.count)]
            yield from _describe_port_change(port, found[0] if all(found) else ())
    for number, protocol in sorted(left):
        yield f"container port {number}/{protocol} is no longer published"


def _describe_port_change(port: PublishSpec, published: tuple[PublishedPort, ...]) -> Iterator[str]:
    if not published:
        yield f"port {port.port_text} is opened (`reach: {port.reach}`)"
        return
    was = published[0]
    if was.port != port.port:
        yield f"port {port.port_text} replaces port {format_ports(was.port, port.count)}"
    if not was.address and port.reach == "mesh":
        yield f"port {port.port_text} was public and becomes reachable only from the mesh"
    elif was.address not in ("", port.address):
        yield f"port {port.port_text} is bound to {port.address} instead of {was.address}"


def _describe_env_changes(container: ContainerSpec, running: RunningContainer) -> Iterator[str]:
    more, from_mesh = [], []
    for name, value in container.env.items():
        if not isinstance(value, str) or value.startswith("/run/secrets/"):
            from_mesh.append(name)
        elif name not in running.env:
            more.append(name)
        elif running.env[name] != value:
            yield f"{name} changes to {value}"
    from_mesh += container.env_file
    if more:
        yield f"the module also sets {', '.join(more)}"
    if from_mesh:
        yield f"the mesh provides {', '.join(from_mesh)}"
    known = {*container.env, *container.env_file}
    known |= {each.removesuffix("FILE").rstrip("_") for each in known if each.endswith("_FILE")}
    gone = sorted(running.env.keys() - known - _STANDARD_VARIABLES)
    if gone:
        yield f"the module does not set {', '.join(gone)}; the image may provide defaults"
