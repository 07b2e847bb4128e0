"""Plan details for reviewers: old and new values (G2)."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import TypeVar

from msgspec import Struct

from gitmesh.core.model.connection_limit import limit_settings
from gitmesh.core.model.container_settings import Setting, settings_of
from gitmesh.core.model.declaration import ContainerSpec
from gitmesh.core.model.file_formats import as_text
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.image_versions import has_counter_tag, is_downgrade, major_of, repository
from gitmesh.core.model.mesh import Container, Mesh, Module
from gitmesh.core.plan.requirement_values import is_plain_setting, is_plain_value
from gitmesh.core.resolve.assignment_schema import value_schemas
from gitmesh.core.resolve.resolver import Resolution

_Run = TypeVar("_Run", Container, ContainerSpec)


class ValueChange(Struct, frozen=True, kw_only=True):
    """A changed operator value, environment variable or image.

    For images, `major` marks a different major version and `downgrade` an earlier version. `same_digest`
    means that only the tag changed, which nodes ignore.
    """

    subject: str
    old: str
    new: str
    major: bool = False
    same_digest: bool = False
    downgrade: bool = False
    module: str = ""
    """The module or assignment whose image changed; empty for other values."""


def changed_values(old: Resolution, new: Resolution, assignments: Collection[str]) -> Iterator[ValueChange]:
    """Yield the changed values and images of existing `assignments`, following moves and renames."""
    by_identity = {each.as_: id_ for id_, each in old.record.assignments.items()}
    modules: dict[tuple[str, str], tuple[Module, Module]] = {}
    for id_ in sorted(new.mesh.assignments.keys() & set(assignments)):
        was = id_ if id_ in old.mesh.assignments else by_identity.get(new.record.of(id_).as_, "")
        if was in old.mesh.assignments:
            earlier, current = old.mesh.assignments[was], new.mesh.assignments[id_]
            owner = id_ if earlier.images or current.images else current.module
            modules[owner, earlier.module] = (
                module_with_images(old.mesh, earlier),
                module_with_images(new.mesh, current),
            )
            before, after = (
                {f"{id_}.{key}": text for key, text in _safe_operator_values(*each)}
                for each in ((old, was), (new, id_))
            )
            yield from _diff_values(before, after)
            yield from _setting_changes(id_, _settings_by_key(old.mesh, was), _settings_by_key(new.mesh, id_))
    for (module, _), (a, b) in sorted(modules.items()):
        paired = predecessors(a.containers, b.containers)
        pairs = [(f"{module}.{name}", each, b.containers[name]) for name, each in paired]
        for subject, first, second in pairs:
            yield from _image_changes(module, subject, first, second)
        for subject, first, second in pairs:
            yield from _diff_values(
                dict(_safe_variables(subject, first)), dict(_safe_variables(subject, second))
            )


def _settings_by_key(mesh: Mesh, id_: str) -> dict[str, Setting]:
    return {each.key.text: each for each in settings_of(mesh, mesh.assignments[id_])}


def _setting_changes(
    id_: str, old: Mapping[str, Setting], new: Mapping[str, Setting]
) -> Iterator[ValueChange]:
    """Yield the added, changed and removed container settings."""
    for key in sorted(old.keys() | new.keys()):
        before, after = old.get(key), new.get(key)
        if before is None or after is None or repr(before.value) != repr(after.value):
            yield ValueChange(
                subject=f"{id_}.{key}",
                old=_describe_setting(before, "old"),
                new=_describe_setting(after, "new"),
            )


def _describe_setting(setting: Setting | None, age: str) -> str:
    """Describe a value for a published plan, which omits free text because it may be a secret (C10)."""
    if setting is None:
        return "(not set)"
    if setting.secret:
        return f"(secret {setting.secret})"
    text = as_text(setting.value)
    return text if setting.key.section == "limits" or is_plain_value(text) else f"({age} text)"


def predecessors(old: Mapping[str, _Run], new: Mapping[str, _Run]) -> Iterator[tuple[str, _Run]]:
    """Yield (new name, old container), matched by name, then by image, then by a shared mount."""
    gone = [each for name, each in sorted(old.items()) if name not in new]
    for name, container in sorted(new.items()):
        by_image = (each for each in gone if repository(each.image) == repository(container.image))
        by_mount = (
            each for each in gone if any(one in each.mounts.values() for one in container.mounts.values())
        )
        if was := old.get(name) or next(by_image, None) or next(by_mount, None):
            yield name, was


def _diff_values(old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[ValueChange]:
    """Yield the changes of keys that both mappings have, ignoring added and removed keys."""
    return (
        ValueChange(subject=key, old=old[key], new=new[key])
        for key in sorted(old.keys() & new.keys())
        if old[key] != new[key]
    )


def _safe_variables(subject: str, container: Container) -> Iterator[tuple[str, str]]:
    """Yield (label, value) for the environment variables that are booleans or small numbers."""
    for variable, value in container.env.items():
        match value:
            case (str(text),) if is_plain_value(text):
                yield f"{variable} of {subject}", text


def _safe_operator_values(resolution: Resolution, id_: str) -> Iterator[tuple[str, str]]:
    """Yield (key, text) for the assignment's operator values that are safe to show."""
    module = resolution.mesh.modules[resolution.mesh.assignments[id_].module]
    for key, schema in value_schemas(resolution.mesh, module).items():
        name, _, ask = key.partition(".")
        if (binding := resolution.bindings.get((id_, name))) is None:
            continue
        if ask in limit_settings(binding.contract):
            yield key, str(binding.consumer.values.get(key, "(not set)"))
        elif is_plain_setting(key, schema, binding) and schema.get("format") != "certificates":
            yield key, as_text(resolution.reader.field(id_, name, ask or "value")) or "(not set)"


def _image_changes(module: str, subject: str, before: Container, after: Container) -> Iterator[ValueChange]:
    """Yield a change if the image's name or tag differs. A new digest alone is ignored."""
    old, new = (each.image.partition("@")[0] for each in (before, after))
    if old != new:
        majors = {major_of(old), major_of(new)} - {None}
        is_counted = has_counter_tag(old) and has_counter_tag(new) and not (before.upgrade or after.upgrade)
        digest = re.search("@sha256:[0-9a-f]{64}$", before.image)
        same = digest is not None and after.image.endswith(digest[0])
        yield ValueChange(
            subject=f"image of {subject}",
            old=old,
            new=new,
            major=len(majors) > 1 and not is_counted,
            module=module,
            same_digest=same,
            downgrade=not same and is_downgrade(old, new),
        )
