"""A declaration that uses every container and job setting."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from gitmesh.core.model.declaration import (
    AssignmentSpec,
    ContainerSpec,
    Declaration,
    DirectorySpec,
    FileSpec,
    JobSpec,
    MountSpec,
    PublishSpec,
    RegistrySpec,
    SecretHole,
    SecretSpec,
    TextWithHoles,
)
from gitmesh.core.model.mesh import Json
from gitmesh.host.fill.holes import SecretValue, Values
from gitmesh.trust.secret import Secret
from tests.host.runtimes.booted.registry import MIRROR, SIGN_IN
from tests.lab import network as lab

MESH = "5" * 32
ADDRESS = f"{lab.MESH}.11"
"""The node's private address."""
APP, OTHER = "app@athens", "other@athens"
KEY, ADMIN = f"{APP}.key", f"{APP}.admin"
"""A secret that is read at start, and one that is applied without a restart."""
HUB = "mesh@athens.hub"
"""The secret that holds the registry credential."""
DATA = "/var/lib/mesh/app/data"
SHARED = "/srv/shared"
"""An operator's folder, which gitmesh neither makes nor changes."""
TRICKY_ARGUMENTS = (
    "", " ", "two words", "100% of %h %%", "$HOME ${HOME} $$", "a\\", "\\\\", "'single'", '"double"',
    "tab\tand\nline", "--flag=x y", ";", "#no comment", "é 日本 \U0001f600", "trailing ", "{{.Names}}", "[x]",
    "*", "~", "`id`", "\x01\x7f",
)  # fmt: skip
"""Arguments that a shell, systemd or podman could misinterpret."""
TRICKY_VARIABLES = {
    f"ODD_{n}": each
    for n, each in enumerate(TRICKY_ARGUMENTS)
    if not any(c < " " or c == "\x7f" for c in each)
}
HOSTS = {"athens.hellas.internal": ADDRESS, "sparta.hellas.internal": f"{lab.MESH}.12"}


def text(content: str, mode: str = "0444", owner: str = "0:0") -> FileSpec:
    return FileSpec("text", owner, mode, text=content)


def secret(id_: str, owner: str = "1000:1000") -> FileSpec:
    return FileSpec("text", owner, "0400", text=TextWithHoles((SecretHole(id_),)), secret=True)


def box(image: str, **more: Any) -> ContainerSpec:
    """Return a container that sleeps forever and stops immediately."""
    plain: dict[str, Json] = {"stop": {"signal": "KILL"}, **more.pop("plain", {})}
    return ContainerSpec(image, **{"command": ("sleep", "inf"), **more}, plain=plain)


def containers(image: str) -> dict[str, ContainerSpec]:
    """Return the app's containers."""
    told = "trap 'cat /etc/app.conf >> /tmp/told' HUP; while :; do sleep 0.2; done"
    return {
        "web": box(
            image,
            user="1000:1000",
            reads_as="1000:1000",
            entrypoint=("httpd", "-f"),
            command=("-p", "8080", "-h", "/srv"),
            env=TRICKY_VARIABLES,
            env_file={"KEY": TextWithHoles((SecretHole(KEY),)), "PLAIN": """ "a=b" $HOME 'c' `d` \\n #e """},
            files={
                "/srv/index.html": text("hello\n"),
                "/run/secrets/key": secret(KEY),
                "/run/secrets/admin": secret(ADMIN),
                "/etc/own": text("mine", "0440", "1000:1000"),
                "/opt/site/css/main.css": text("body {}\n"),
            },
            copied_folders=("/opt/site",),
            mounts={"/data": MountSpec(DATA), "/logs": MountSpec(f"{DATA}/logs", read_only=True)},
            publish=(
                PublishSpec(ADDRESS, 31000, 8080, "tcp", "mesh"),
                PublishSpec("127.0.0.1", 31001, 8080, "tcp+udp", "local"),
                PublishSpec(ADDRESS, 31900, 8078, "tcp+udp", "mesh", count=3),
            ),
            plain={"groups": [44]},
            health={"http": {"port": 8080, "path": "/index.html"}},
        ),
        "peer": box(
            image,
            command=("sh", "-c", "sleep inf; :", "x", *TRICKY_ARGUMENTS),
            hostname="old_broker",
            plain={"after": ["web"]},
        ),
        "told": box(
            image,
            command=("sh", "-c", told),
            files={"/etc/app.conf": text("one\n"), "/etc/consumers/one": text("")},
            folders=("/etc/consumers",),
            plain={"reload": {"signal": "HUP"}},
        ),
        "asked": box(
            image,
            files={"/etc/app.conf": text("one\n")},
            plain={"reload": {"command": ["sh", "-c", "cat /etc/app.conf >> /tmp/told"]}},
        ),
        "bounded": box(
            image,
            mounts={"/cache": MountSpec("volume:app_athens-cache", kind="volume")},
            health={"command": ["test", "-d", "/cache"], "every": "2s"},
            plain={
                "shm": "8m",
                "workdir": "/cache",
                "tmpfs": {"/scratch": "4m"},
                "stop": {"signal": "USR1", "within": "3s"},
            },
        ),
        "trusted": box(
            image,
            mounts={
                "/host": MountSpec(SHARED, read_only=True, kind="access"),
                "/dev/gpu": MountSpec("/dev/zero", kind="device"),
            },
            plain={"network": "host", "pid": "host", "capabilities": ["NET_ADMIN"]},
        ),
        "mighty": box(image, plain={"privileged": True}),
    }


def jobs(image: str) -> dict[str, JobSpec]:
    """Return the app's jobs, each of which writes a line to the data directory."""
    mounts = {"/data": MountSpec(DATA)}
    line = "echo $WHO $(id -u) >> /data/"
    return {
        "first": JobSpec(
            "init",
            "like",
            "web",
            ContainerSpec(
                image,
                user="1000:1000",
                command=("sh", "-c", f"{line}first; cat /run/secrets/admin >> /data/first"),
                env={"WHO": "100%"},
                files={"/run/secrets/admin": secret(ADMIN)},
                mounts=mounts,
            ),
        ),
        "often": JobSpec(
            "every 2s",
            "in",
            "web",
            ContainerSpec(
                image, user="1000:1000", command=("sh", "-c", f"{line}often"), env={"WHO": "in $x"}
            ),
        ),
        "nightly": JobSpec(
            "*-*-* 02:30",
            "like",
            "web",
            ContainerSpec(image, command=("sh", "-c", f"{line}nightly"), mounts=mounts),
        ),
        "outside": JobSpec(
            "yearly",
            "host",
            None,
            ContainerSpec(
                "",
                user="1000:1000",
                command=("sh", "-c", f'cat "$KEY" > {DATA}/outside; echo " $WHO" >> {DATA}/outside'),
                env={"KEY": "/run/secrets/key", "WHO": "50% $x"},
                files={"/run/secrets/key": secret(KEY)},
            ),
        ),
    }


def full_declaration(image: str, **changed: ContainerSpec) -> Declaration:
    """Return the full declaration. `changed` adds or replaces containers."""
    directory = DirectorySpec(DATA, "1000:1000", "0750", ("logs",))
    app = AssignmentSpec("app_athens", {"data": directory}, {**containers(image), **changed}, jobs(image))
    other = AssignmentSpec("other_athens", containers={"web": box(image)})
    return declaration({APP: app, OTHER: other})


def declaration(assignments: Mapping[str, AssignmentSpec]) -> Declaration:
    """Return a declaration for athens with the given assignments."""
    secrets = {
        KEY: SecretSpec(APP, "value", {"type": "string"}, "own", "start"),
        ADMIN: SecretSpec(APP, "value", {"type": "string"}, "own", "apply"),
        HUB: SecretSpec("mesh@athens", "value", {"type": "string"}, "present", "start"),
    }
    return Declaration(
        MESH,
        "hellas",
        "athens",
        ADDRESS,
        "/var/lib/mesh",
        hosts=HOSTS,
        assignments=assignments,
        secrets=secrets if assignments else {},
        registries={"docker.io": RegistrySpec(MIRROR, TextWithHoles((SecretHole(HUB),)))}
        if assignments
        else {},
    )


def values(admin: int = 1) -> Values:
    """Return the declaration's secrets, with version `admin` of the applied secret."""
    given = {
        KEY: SecretValue("a", 1, Secret("GMCANARYkey")),
        HUB: SecretValue("a", 1, Secret(":".join(SIGN_IN))),
    }
    return Values({**given, ADMIN: SecretValue("a", admin, Secret(f"GMCANARYadmin{admin}"))})


def with_app(declared: Declaration, **changes: Any) -> Declaration:
    """Return the declaration with the app assignment changed."""
    app = replace(declared.assignments[APP], **changes)
    return replace(declared, assignments={**declared.assignments, APP: app})
