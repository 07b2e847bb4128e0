"""Inherit container and job settings through `like`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.model.declaration import without_drain
from gitmesh.core.model.mesh import ConditionalPart, Container, Json
from gitmesh.core.model.refusal import At

Keys = tuple[str | int, ...]


def merge_like(
    base: Container, own: Container, base_entry: Mapping[str, Json], entry: Mapping[str, Json]
) -> Container:
    """Return `own` merged over `base`: maps merge, and other settings replace.

    `publish`, `health`, `update` and `stop.drain` are not inherited. `base_entry` and `entry` are the two
    raw YAML entries.
    """
    when = {name: replace(each, publish=()) for name, each in base.when.items()}
    for name, each in own.when.items():
        when[name] = _merge_conditional_parts(when[name], each) if name in when else each
    plain = without_drain(base.plain)
    plain.pop("update", None)
    for key, value in own.plain.items():
        both_maps = isinstance(value, dict) and isinstance(plain.get(key), dict)
        plain[key] = {**plain[key], **value} if both_maps else value
    return replace(
        own,
        image=own.image or base.image,
        entrypoint=own.entrypoint if "entrypoint" in entry else base.entrypoint,
        command=own.command if "command" in entry else base.command,
        env={**base.env, **own.env},
        env_from=own.env_from or base.env_from,
        env_file={**base.env_file, **own.env_file},
        env_file_reason=own.env_file_reason or base.env_file_reason,
        files={**base.files, **own.files},
        mounts={**base.mounts, **own.mounts},
        hostname=base.hostname if own.hostname is None else own.hostname,
        user=own.user or base.user,
        reads_as=own.reads_as or base.reads_as,
        image_paths=own.image_paths if "image-paths" in entry else base.image_paths,
        plain=plain,
        when=when,
        written={
            **(base.written or dict(_key_locations(base_entry, base.at))),
            **dict(_key_locations(entry, own.at)),
        },
    )


def _key_locations(entry: Mapping[str, Json], at: At, above: Keys = ()) -> Iterator[tuple[Keys, At]]:
    """Yield (key path, source location) for every nested key in `entry`."""
    for key, value in entry.items():
        keys, place = (*above, key), at.child(key)
        yield keys, place
        if isinstance(value, dict):
            yield from _key_locations(value, place, keys)


def _merge_conditional_parts(base: ConditionalPart, own: ConditionalPart) -> ConditionalPart:
    return ConditionalPart(
        env={**base.env, **own.env},
        env_file={**base.env_file, **own.env_file},
        env_file_reason=own.env_file_reason or base.env_file_reason,
        files={**base.files, **own.files},
        mounts={**base.mounts, **own.mounts},
        publish=own.publish,
    )
