"""Detect breaking changes in well-known images: removed variables and moved data directories.

A module written for an earlier version would fail to start or start with an empty directory.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from gitmesh.core.definition.checker import module_refusal
from gitmesh.core.definition.variables import container_parts
from gitmesh.core.model.database_images import RABBITMQ
from gitmesh.core.model.image_versions import repository, tag_of
from gitmesh.core.model.mesh import Container, Module
from gitmesh.core.model.reference import with_placeholders
from gitmesh.core.model.refusal import Code, Fix, Flaw

_SSL = ("CACERTFILE", "CERTFILE", "DEPTH", "FAIL_IF_NO_PEER_CERT", "KEYFILE", "VERIFY")
_REMOVED_VARIABLES = (
    "RABBITMQ_DEFAULT_PASS_FILE",
    "RABBITMQ_DEFAULT_USER_FILE",
    "RABBITMQ_VM_MEMORY_HIGH_WATERMARK",
    *(f"RABBITMQ_{part}SSL_{each}" for part in ("", "MANAGEMENT_") for each in _SSL),
)
_REMOVED_SINCE = (3, 9)
"""The first RabbitMQ image version that refuses to start if these variables are set."""

_MIN_DIGEST_LENGTH = 7
"""Shorter digests are treated as placeholders in examples."""

_POSTGRES = "docker.io/library/postgres"
_OLD_DATA = "/var/lib/postgresql/data"
_DATA_MOVED_SINCE = 18
"""The first PostgreSQL image version that stores data in a version-specific directory."""


def image_flaws(module: Module) -> Iterator[Flaw]:
    """Yield flaws for malformed digests and for settings that an image no longer supports.

    A setting is certain to fail only if the tag has a version and the image's own entrypoint runs, because
    the entrypoint is what rejects it.
    """
    for container in module.runs:
        image = repository(container.image)
        yield from _malformed_digest_flaws(module, container)
        if image == RABBITMQ:
            yield from _removed_rabbitmq_variable_flaws(module, container)
        elif image == _POSTGRES:
            yield from _postgres_data_path_flaws(module, container)


def _malformed_digest_flaws(module: Module, container: Container) -> Iterator[Flaw]:
    digest = container.image.partition("@sha256:")[2]
    if len(digest) >= _MIN_DIGEST_LENGTH and not re.fullmatch("[0-9a-f]{64}", digest):
        message = "the image digest must be `sha256:` followed by 64 characters from 0-9 and a-f"
        fix = Fix("fetch the digest from the registry", "gitmesh image pin")
        at = container.place("image")
        yield Flaw(module_refusal(module, Code.IMAGE_DIFFERS, message, at, fix), sure=True)


def _removed_rabbitmq_variable_flaws(module: Module, container: Container) -> Iterator[Flaw]:
    version = _tag_version(container.image)
    if version < _REMOVED_SINCE[: len(version)]:
        return
    sure = version >= _REMOVED_SINCE and not container.entrypoint and container in module.containers.values()
    fix = "move the setting to the software's configuration file, under `files`"
    for name, value in {**container.env, **container.env_file}.items():
        if name in _REMOVED_VARIABLES and value:
            at = container.place(*(("env",) if name in container.env else ("env-file", "env")), name)
            message = f"{RABBITMQ} no longer supports `{name}` and does not start if it is set"
            yield Flaw(module_refusal(module, Code.IMAGE_DIFFERS, message, at, fix), sure)


def _postgres_data_path_flaws(module: Module, container: Container) -> Iterator[Flaw]:
    version = _tag_version(container.image)
    has_pgdata = any("PGDATA" in (*part.of.env, *part.of.env_file) for part in container_parts(container))
    if _OLD_DATA not in container.mounts or has_pgdata or (version and version[0] < _DATA_MOVED_SINCE):
        return
    refusal = module_refusal(
        module,
        Code.IMAGE_DIFFERS,
        f"the PostgreSQL image stores its data in {_OLD_DATA} only up to version {_DATA_MOVED_SINCE - 1}, "
        f"and {f'this is version {version[0]}' if version else 'this tag has no version'}",
        container.place("mounts", _OLD_DATA),
        f"set `PGDATA: {_OLD_DATA}` in `env`; data from another major version must be upgraded first",
    )
    serves = not container.command or with_placeholders(container.command[0]).startswith(("postgres", "-"))
    yield Flaw(refusal, bool(version) and serves and not (container.entrypoint or container.env_from))


def _tag_version(image: str) -> tuple[int, ...]:
    tag = re.match(r"[0-9]{1,9}(?:\.[0-9]{1,9})*", tag_of(image))
    return () if tag is None else tuple(map(int, tag[0].split(".")))
