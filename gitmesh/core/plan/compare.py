"""What becomes of a container, and why: one comparison, for what a plan says and what a host does (E8).

Pure. A container's marks are made of what its declaration says and of the versions that fill its holes, never
of a secret's value, so that no digest of one exists (C10).
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import StrEnum
from typing import assert_never

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.declaration import (
    AnswerHole,
    ContainerSpec,
    FileSpec,
    Hole,
    LoginHole,
    SecretHole,
    SecretSpec,
    container_holes,
    file_holes,
    in_folder,
)
from gitmesh.core.model.frozen_text import (
    ANSWER_PART,
    CONTENT_PART,
    FILE_PART,
    LOGIN_PART,
    SECRET_PART,
    file_part_for,
)
from gitmesh.core.model.mesh import Json


class ContainerAction(StrEnum):
    """What becomes of a container that is declared."""

    START = "start"
    RECREATE = "recreate"
    RELOAD = "reload"
    KEEP = "keep"


class Decision(Struct, frozen=True):
    """A container's fate; `why` names the parts that say so, never what they hold."""

    fate: ContainerAction
    why: tuple[str, ...] = ()


class ContainerFingerprint(Struct, frozen=True):
    """What a container is made of: by part (`image`, `env MODE`, `secret gitea@athens.database`) a mark that
    changes with it. `content` is what stands in its files, where a reload may do; `frame` is the rest."""

    frame: Mapping[str, str] = field(default_factory=dict)
    content: Mapping[str, str] = field(default_factory=dict)

    @property
    def identity(self) -> str:
        """One mark of all."""
        return _mark([dict(self.frame), dict(self.content)])


def decide(
    there: ContainerFingerprint | None, wanted: ContainerFingerprint, *, reloads: bool, drifted: bool = False
) -> Decision:
    """What becomes of a container that is to be `wanted`, where `there` runs now (None: nothing does).

    `reloads`: its module says how it takes changed files. `drifted`: what runs, or a file of it, is no longer
    what was put there.
    """
    if there is None:
        return Decision(ContainerAction.START)
    differing = (*differing_keys(there.frame, wanted.frame), *differing_keys(there.content, wanted.content))
    why = tuple(dict.fromkeys(differing))
    if drifted:
        return Decision(ContainerAction.RECREATE, ("drifted", *why))
    if not why:
        return Decision(ContainerAction.KEEP)
    if reloads and there.frame == wanted.frame:
        return Decision(ContainerAction.RELOAD, why)
    # A file that comes or goes is one reason, not two.
    return Decision(ContainerAction.RECREATE, tuple(each for each in why if file_part_for(each) not in why))


def differing_keys(before: Mapping[str, object], after: Mapping[str, object]) -> list[str]:
    """The keys that came, went or have another value, sorted."""
    return sorted(each for each in before.keys() | after.keys() if before.get(each) != after.get(each))


def container_fingerprint(
    spec: ContainerSpec, secrets: Mapping[str, SecretSpec], version: Callable[[Hole], Json]
) -> ContainerFingerprint:
    """The marks of a container; `version` says with what a hole is filled, by version and never by value.

    A secret that is taken without a restart leaves them as they are, where its file holds no other (D6).
    """
    bare = replace(spec, files={})
    frame = {part: _mark(value) for part, value in _parts(codec.encode(bare))}
    frame |= {
        f"{FILE_PART}{path}": _mark([each.owner, each.mode])
        for path, each in spec.files.items()
        if not in_folder(spec, path)
    }
    content = {f"{CONTENT_PART}{path}": _mark(codec.encode(each)) for path, each in spec.files.items()}
    taken = (each for each in spec.files.values() if not is_applied(each, secrets))
    inside = [hole for each in taken for hole in file_holes(each)]
    return ContainerFingerprint(
        frame | _versions(container_holes(bare), version),
        content | _versions(inside, version),
    )


def is_applied(file: FileSpec, secrets: Mapping[str, SecretSpec]) -> bool:
    """Whether a file holds secrets, and each of them is taken without a restart (D6)."""
    found = [hole.secret for hole in file_holes(file) if isinstance(hole, SecretHole)]
    return bool(found) and all(each in secrets and secrets[each].takes == "apply" for each in found)


def _parts(encoded: Mapping[str, Json]) -> Iterator[tuple[str, Json]]:
    """Of a container's JSON each key, and of what has keys of its own each of those."""
    for key, value in encoded.items():
        if key == "plain":
            yield from value.items()
        elif key in ("env", "env-file", "mounts"):
            yield from ((f"{key} {name}", each) for name, each in value.items())
        else:
            yield key, value


def _versions(found: Iterable[Hole], version: Callable[[Hole], Json]) -> dict[str, str]:
    return {hole_name(hole): _mark(version(hole)) for hole in found}


def hole_name(hole: Hole) -> str:
    """What fills a hole, by name."""
    match hole:
        case SecretHole():
            return f"{SECRET_PART}{hole.secret}"
        case LoginHole():
            return f"{LOGIN_PART}{hole.secret}"
        case AnswerHole():
            return f"{ANSWER_PART}{hole.to}.{hole.field}"
        case _:
            assert_never(hole)


def _mark(value: Json) -> str:
    blob = json.dumps(value, sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(blob.encode()).hexdigest()[:32]


def changed_keys(old: Struct, new: Struct) -> Iterator[str]:
    """The fields that differ between two nouns of one class."""
    for name in old.__struct_fields__:
        if getattr(old, name) != getattr(new, name):
            yield name.rstrip("_").replace("_", "-")
