"""Container settings that pass the schema, but that podman, its OCI runtime or the kernel rejects.

These are warnings because earlier releases accepted the values, and some limits vary between runtimes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from gitmesh.core.definition.checker import module_refusal
from gitmesh.core.definition.variables import container_parts
from gitmesh.core.model.container_settings import size_in_bytes
from gitmesh.core.model.declaration import qualify_image
from gitmesh.core.model.mesh import Container, Module
from gitmesh.core.model.reference import with_placeholders
from gitmesh.core.model.refusal import NOWHERE, At, Code, Refusal
from gitmesh.core.model.schedule import seconds
from gitmesh.core.model.wording import closest_match

SIGNALS = (
    "ABRT", "ALRM", "BUS", "CHLD", "CLD", "CONT", "FPE", "HUP", "ILL", "INT", "IO", "IOT", "KILL", "PIPE",
    "POLL", "PROF", "PWR", "QUIT", "SEGV", "STKFLT", "STOP", "SYS", "TERM", "TRAP", "TSTP", "TTIN", "TTOU",
    "URG", "USR1", "USR2", "VTALRM", "WINCH", "XCPU", "XFSZ",
    "RTMIN", *(f"RTMIN+{n}" for n in range(1, 16)), "RTMAX", *(f"RTMAX-{n}" for n in range(1, 15)),
)  # fmt: skip
CAPABILITIES = (
    "AUDIT_CONTROL", "AUDIT_READ", "AUDIT_WRITE", "BLOCK_SUSPEND", "BPF", "CHECKPOINT_RESTORE", "CHOWN",
    "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "IPC_LOCK", "IPC_OWNER", "KILL", "LEASE",
    "LINUX_IMMUTABLE", "MAC_ADMIN", "MAC_OVERRIDE", "MKNOD", "NET_ADMIN", "NET_BIND_SERVICE", "NET_BROADCAST",
    "NET_RAW", "PERFMON", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYSLOG", "SYS_ADMIN", "SYS_BOOT",
    "SYS_CHROOT", "SYS_MODULE", "SYS_NICE", "SYS_PACCT", "SYS_PTRACE", "SYS_RAWIO", "SYS_RESOURCE",
    "SYS_TIME", "SYS_TTY_CONFIG", "WAKE_ALARM",
)  # fmt: skip

# The limits already apply while runc sets the container up, which takes about 3 MiB and several descriptors.
_MIN_MEMORY = 4 << 20
_MIN_FILES = 16
_MAX_FILES = 2**31 - 64  # the highest possible fs.nr_open
# The kernel accepts a quota from 1 ms to 2**44 µs, and podman's period is 100 ms.
_MIN_CPUS = 0.01
_MAX_CPUS = 2**44 // 100_000
_MAX_ID = 2**31 - 1
# podman stores bytes and nanoseconds in signed 64-bit integers.
_MAX_BYTES = 2**63 - 1
_MAX_SECONDS = 2**63 // 10**9

_LABEL = r"[A-Za-z0-9]+(?:-+[A-Za-z0-9]+)*"
_IMAGE_NAME = rf"{_LABEL}(?:\.{_LABEL})*(?::[0-9]+)?(?:/[a-z0-9]+(?:(?:\.|__?|-+)[a-z0-9]+)*)+"
_MAX_IMAGE_NAME = 255


class _Problem(NamedTuple):
    at: At
    message: str
    fix: str


def podman_warnings(module: Module) -> list[Refusal]:
    """Return one warning per unusable value, even if several containers inherit it through `like`."""
    checks = (
        _check_image,
        _check_user,
        _check_signals_and_capabilities,
        _check_limits,
        _check_overflows,
        _check_mount_points,
    )
    problems = dict.fromkeys(problem for each in module.runs for check in checks for problem in check(each))
    return [module_refusal(module, Code.SCHEMA, each.message, each.at, each.fix) for each in problems]


def _check_image(container: Container) -> Iterator[_Problem]:
    """Yield a problem if the image name is too long or malformed for podman."""
    if not container.image:
        return
    name = qualify_image(container.image).partition("@")[0].rpartition(":")[0]
    if len(name) > _MAX_IMAGE_NAME or not re.fullmatch(_IMAGE_NAME, name):
        yield _Problem(
            container.place("image"),
            f"podman rejects the image name `{name}`",
            f"use at most {_MAX_IMAGE_NAME} lowercase letters and digits, separated by `/`, `.`, `_` or `-`",
        )


def _check_user(container: Container) -> Iterator[_Problem]:
    """Yield a problem if a numeric user or group ID is too large."""
    if any(each.isdigit() and int(each) > _MAX_ID for each in (container.user or "").split(":")):
        yield _Problem(container.place("user"), "the user or group ID is too large", f"use at most {_MAX_ID}")


def _check_signals_and_capabilities(container: Container) -> Iterator[_Problem]:
    for key in ("stop", "reload"):
        name = container.plain.get(key, {}).get("signal")
        if name and name.removeprefix("SIG") not in SIGNALS:
            yield _unknown_name(container.place(key, "signal"), "signal", name, SIGNALS)
    for index, name in enumerate(container.plain.get("capabilities", ())):
        if name != "ALL" and name.removeprefix("CAP_") not in CAPABILITIES:
            yield _unknown_name(container.place("capabilities", index), "capability", name, CAPABILITIES)


def _unknown_name(at: At, kind: str, name: str, known: tuple[str, ...]) -> _Problem:
    match = closest_match(name, known)
    fix = f"did you mean `{match}`?" if match else f"use the name of a Linux {kind}"
    return _Problem(at, f"podman does not know the {kind} `{name}`", fix)


def limit_problem(name: str, value: int | str) -> str | None:
    """Return why podman cannot start a container with this well-formed limit, or None."""
    container = Container("", NOWHERE, "", plain={"limits": {name: value}})
    problems = (*_check_limits(container), *_check_overflows(container))
    return next((f"{each.message}; {each.fix}" for each in problems), None)


def _check_limits(container: Container) -> Iterator[_Problem]:
    """Yield a problem for each memory, CPU or open-file limit that prevents a start."""
    limits = container.plain.get("limits", {})
    if (memory := size_in_bytes(limits.get("memory", _MIN_MEMORY))) < _MIN_MEMORY:
        yield _Problem(
            container.place("limits", "memory"),
            f"a memory limit of {memory} bytes is too low to start a container",
            f"use at least `{_MIN_MEMORY >> 20}m`; a number without a unit is in bytes",
        )
    for key, lowest, highest in (("cpus", _MIN_CPUS, _MAX_CPUS), ("nofile", _MIN_FILES, _MAX_FILES)):
        value = float(limits.get(key, 0))  # zero is no limit
        if value and not lowest <= value <= highest:
            yield _Problem(
                container.place("limits", key),
                f"podman cannot start a container with `{key}: {limits[key]}`",
                f"use at least {lowest}" if value < lowest else "use a limit that the node can provide",
            )


def _check_overflows(container: Container) -> Iterator[_Problem]:
    """Yield a problem for each size or duration that overflows podman's 64-bit integers."""
    plain = container.plain
    health = container.health if isinstance(container.health, dict) and "command" in container.health else {}
    sizes: dict[tuple[str, ...], int | str | None] = {
        ("shm",): plain.get("shm"),
        ("limits", "memory"): plain.get("limits", {}).get("memory"),
        **{("tmpfs", path): size for path, size in plain.get("tmpfs", {}).items()},
    }
    durations = {
        ("stop", "within"): plain.get("stop", {}).get("within"),
        **{("health", key): health.get(key) for key in ("within", "every")},
    }
    for keys, size in sizes.items():
        if size and size_in_bytes(size) > _MAX_BYTES:
            yield _Problem(container.place(*keys), f"the size `{size}` overflows", "use less than 8 EiB")
    for keys, time in durations.items():
        if time and seconds(time) > _MAX_SECONDS:
            yield _Problem(container.place(*keys), f"the time `{time}` overflows", "use at most 292 years")


def _check_mount_points(container: Container) -> Iterator[_Problem]:
    """Yield a problem for each mount point that is unparsable, duplicated, `/` or `/proc`."""
    # An entry under `when` replaces the container's entry of the same key and path.
    entries = {("tmpfs", path): container.place("tmpfs", path) for path in container.plain.get("tmpfs", {})}
    for part in container_parts(container):
        entries |= {("mounts", path): part.place("mounts", path) for path in part.of.mounts}
        entries |= {("files", with_placeholders(path)): file.at for path, file in part.of.files.items()}
    taken: set[str] = set()
    for (key, path), at in entries.items():
        target = "/" + "/".join(filter(None, path.split("/")))
        # A colon separates the fields of --tmpfs and --volume, and a comma those of the fallback, --mount.
        if ":" in path and (key == "tmpfs" or "," in path):
            yield _Problem(at, f"podman cannot parse the mount point `{path}`", "use a path without `:`")
        elif target in ("/", "/proc"):
            yield _Problem(
                at, f"a mount at `{target}` hides files that the container needs", "use another path"
            )
        elif target in taken:
            yield _Problem(at, f"podman rejects a second mount at `{target}`", "remove one of the two")
        taken.add(target)
