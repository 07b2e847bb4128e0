"""Flatten declarations and models into named values, which `plan` and `approve` compare.

Every field becomes a fact unless a caller excludes it, so a future field is shown too.
"""

from __future__ import annotations

import base64
import json
import shlex
from collections.abc import Collection, Iterator, Mapping
from hashlib import sha256
from typing import assert_never

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.codec import encode
from gitmesh.core.model.declaration import (
    AnswerHole,
    AssignmentSpec,
    ContainerSpec,
    FileSpec,
    FillableText,
    Hole,
    LoginHole,
    SecretHole,
    without_outcome_keys,
)
from gitmesh.core.model.image_versions import shown_image
from gitmesh.core.model.literal_text import label_false_holes
from gitmesh.core.model.mesh import Json

IMAGE_DEFAULT = "image default"
"""The value of a user or owner that the declaration leaves to the image."""


class Fact(Struct, frozen=True):
    """The `value` of `key` in a `part`, such as a container. `title` is its category in an approval.

    `is_text` marks free text, in which someone may have written a credential.
    """

    title: str
    part: str
    key: str
    value: str
    is_text: bool = True


def assignment_facts(spec: AssignmentSpec) -> Iterator[Fact]:
    for name, directory in spec.directories.items():
        ownership = f"{directory.owner} {directory.mode}" if directory.owner else IMAGE_DEFAULT
        yield Fact("mounts", name, "directory", f"{directory.location} ({ownership})", is_text=False)
        yield from leaf_facts(encode(directory), name, ("location", "owner", "mode"))
    for name, container in spec.containers.items():
        yield from _container_facts(name, container)
    for name, job in spec.jobs.items():
        part = f"{name} on the machine itself" if job.where == "host" else name
        yield from _container_facts(part, job.spec)
        yield from leaf_facts(encode(job), part, ("spec",))
    # Start-up dependencies, credential checks, the release history and the probed pages confer no privilege.
    rest = replace(
        without_outcome_keys(spec),
        directories={},
        containers={},
        jobs={},
        needs=(),
        checks={},
        release_images=(),
    )
    yield from leaf_facts(encode(rest), "")


def _container_facts(part: str, container: ContainerSpec) -> Iterator[Fact]:
    if container.image:
        yield Fact("images", part, "image", shown_image(container.image), is_text=False)
    user = container.user or (IMAGE_DEFAULT if container.image else "root")
    yield Fact("users", part, "user", user, is_text=False)
    for key, words in (("entrypoint", container.entrypoint), ("command", container.command)):
        if words:
            yield Fact("commands", part, key, format_command(words))
    for each in container.publish:
        address = f"{each.address}:{each.port_text} ({each.reach})"
        yield Fact("ports", part, f"port {each.listens_text}/{each.protocol}", address, is_text=False)
    for at, mount in container.mounts.items():
        source = f"{mount.kind} {mount.location}{' read-only' if mount.read_only else ''}"
        yield Fact("mounts", part, f"mount {at}", source, is_text=False)
    for section, variables in (("env", container.env), ("env-file", container.env_file)):
        for name, value in variables.items():
            yield Fact("settings", part, f"{section} {name}", _format_fillable(value))
    for path, file in container.files.items():
        yield Fact("files", part, f"file {path}", _describe_file(file))
    rest = replace(
        container, user=None, entrypoint=(), command=(), publish=(), mounts={}, files={}, env={},
        env_file={}, plain={},
    )  # fmt: skip
    yield from leaf_facts({**container.plain, **encode(rest)}, part, ("image",))


def leaf_facts(
    value: Mapping[str, Json], part: str, without: Collection[str] = (), prefix: str = ""
) -> Iterator[Fact]:
    """Yield a fact for each leaf of a JSON object, skipping the top-level keys in `without`."""
    for name, each in value.items():
        key = f"{prefix}{name}"
        if name in without:
            continue
        if isinstance(each, dict) and each:
            yield from leaf_facts(each, part, prefix=f"{key}.")
        elif key.startswith("provides.") and name == "consumers" and _are_consumers(each):
            yield from (Fact("settings", part, f"{key} {one['to']}", format_json(one)) for one in each)
        else:
            title = "commands" if name == "command" else "settings"
            yield Fact(title, part, key, format_json(each), is_text=not isinstance(each, int))


def _are_consumers(value: Json) -> bool:
    return isinstance(value, list) and all(isinstance(each, dict) and "to" in each for each in value)


def format_json(value: Json) -> str:
    """Format a string as is, a list of strings as shell words, and anything else as JSON."""
    if isinstance(value, list) and all(isinstance(each, str) for each in value):
        return shlex.join(value)
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, sort_keys=True)


def format_command(words: tuple[FillableText, ...]) -> str:
    return shlex.join(map(_format_fillable, words))


def _format_fillable(text: FillableText) -> str:
    """Render holes as `${name}`, and label literal text that imitates one."""
    pieces = (text,) if isinstance(text, str) else text.pieces
    return "".join(
        label_false_holes(each) if isinstance(each, str) else _format_hole(each) for each in pieces
    )


def _format_hole(hole: Hole) -> str:
    match hole:
        case SecretHole():
            name = hole.secret
        case LoginHole():
            name = f"{hole.secret} login"
        case AnswerHole():
            name = f"{hole.to} {hole.field} of {hole.by}"
        case _:
            assert_never(hole)
    return f"${{{name}{' in a URL' if hole.url else ''}}}"


def _describe_file(file: FileSpec) -> str:
    """Describe a file's owner, mode and content. Any file may be run, whatever its name or first line."""
    header = f"{file.owner} {file.mode}"
    if file.content is not None:
        copied = base64.b64decode(file.content)
        try:
            return _with_header(header, label_false_holes(copied.decode()))
        except UnicodeDecodeError:
            return f"{header}, {len(copied):,} bytes, sha256:{sha256(copied).hexdigest()}"
    if file.format == "text":
        return _with_header(header, _format_fillable(file.text))
    filled = {place: _format_fillable(each) for place, each in file.holes.items()}
    shown = json.dumps(file.tree, ensure_ascii=False, sort_keys=True, indent=1)
    return "\n".join(
        [f"{header} {file.format}", shown, *(f"{place}: {value}" for place, value in filled.items())]
    )


def _with_header(header: str, text: str) -> str:
    return f"{header}\n{text}" if "\n" in text else f"{header} {text}"
