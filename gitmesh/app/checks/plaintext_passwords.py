"""Warn about plaintext passwords in values and environment variables, which git exposes (C10)."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import cache

from msgspec.structs import replace

from gitmesh.composefile.common.words import ends_as_secret, is_reference, is_secret
from gitmesh.core.definition.checker import module_refusal
from gitmesh.core.model.container_settings import setting_key
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, sort_refusals
from gitmesh.core.resolve.assignment_schema import is_handed, is_secret_parameter

AS_HANDED = "declare it in the module as `{module: secret, source: operator}`"
_LOGIN = re.compile(r"://[^:/@\s]*:[^$@/\s]+@")
_NAME = re.compile(r"(?:[a-z]{1,15}(?:[0-9]{1,3})?(?:[.@-]|\Z))*")
"""A word, host name or email address. Most values match, which avoids loading the importer's patterns."""


def plaintext_password_warnings(mesh: Mesh) -> tuple[Refusal, ...]:
    """Return a warning for each value whose name or form suggests a secret, without quoting its line."""
    found: dict[At, Refusal] = {}
    for module, node, values, at in _value_maps(mesh):
        requires = mesh.modules[module].requires if module in mesh.modules else {}
        for key, value in values.items():
            if key in requires and is_handed(requires[key]):
                continue
            if requires and is_secret_parameter(mesh, mesh.modules[module], key):
                continue
            setting = setting_key(mesh.modules[module], key) if module in mesh.modules else None
            # The settings of an invalid module are unknown, but `{secret: NAME}` holds only a name.
            is_unloaded = module not in mesh.modules
            if isinstance(value, dict) and (setting or (is_unloaded and list(value) == ["secret"])):
                continue
            if any(_is_password(*each) for each in _named_scalars(setting.name if setting else key, value)):
                place = replace(at.child(key), shown=False)
                found.setdefault(place, _password_warning(module, node, key, place, setting is not None))
    return sort_refusals([*found.values(), *_environment_warnings(mesh)])


def _environment_warnings(mesh: Mesh) -> Iterator[Refusal]:
    """Yield warnings for literal passwords in the environment variables of the mesh's own modules."""
    for module in (each for each in mesh.defined_modules().values() if each.at.file.startswith("modules/")):
        for spot in (each for each in module.texts if each.at.keys[-2:-1] == ("env",)):
            name = str(spot.at.keys[-1])
            match spot.text:
                case (str(text),) if name not in module.exceptions and _is_literal_password(name, text):
                    yield module_refusal(
                        module,
                        Code.SECRET_EXPOSED,
                        f"`{name}` appears to contain a plaintext password in {spot.at.file}",
                        replace(spot.at, shown=False),
                        f"if it is a password, remove it, {AS_HANDED}, and supply it with `gitmesh hand`",
                        f"otherwise, set `exceptions: {{{name}: REASON}}` at the top level of the module",
                    )


@cache  # many modules have the same variables
def _is_literal_password(name: str, text: str) -> bool:
    if "://" in text:
        return _LOGIN.search(text) is not None
    return ends_as_secret(name) and is_secret(name, text) and not is_reference(text)


def _value_maps(mesh: Mesh) -> Iterator[tuple[str, str | None, Mapping[str, Json], At]]:
    """Yield (module, node, values, location) for each map of values. Shared values have no node."""
    for each in mesh.assignments.values():
        yield each.module, None if each.spread else each.node, each.values, each.at.child("values")
    for module, layers in mesh.values.items():
        for values, at in layers.sections():
            yield module, None, values, at


def _named_scalars(name: str, value: Json) -> Iterator[tuple[str, str]]:
    """Yield (nearest key, text) for each scalar in a nested value."""
    if isinstance(value, dict):
        yield from (text for key, each in value.items() for text in _named_scalars(key, each))
    elif isinstance(value, list):
        yield from (text for each in value for text in _named_scalars(name, each))
    elif value is not None:
        yield name, str(value)


def _is_password(name: str, text: str) -> bool:
    if is_secret(re.sub("[-.]", "_", name), text):
        return True
    if _NAME.fullmatch(text):
        return False
    from gitmesh.composefile.secrets.collect import holds_password

    return holds_password(text)


def _password_warning(module: str, node: str | None, key: str, at: At, is_variable: bool) -> Refusal:
    return Refusal(
        Code.SECRET_EXPOSED,
        f"{module}@{node}.{key}" if node else f"{module}.{key}",
        f"`{key}` appears to contain a plaintext password in {at.file}",
        at,
        answers=(
            Fix(
                "if it is a password, supply it as a secret",
                f"gitmesh set {module}@{node or 'NODE'} {key} --secret",
            )
            if is_variable
            else Fix(
                f"if it is a password, remove it, {AS_HANDED}, and supply it as a secret",
                f"gitmesh hand {module}@{node or 'NODE'}.{key.partition('.')[0]}",
            ),
            Fix("if the password was already pushed, change it everywhere it is used"),
        ),
    )
