"""Choose requirement names that are stable across imports. Pure.

Data and keys belong to a name, and which requirement gets `data` depends on their order. A later import
therefore recognises each requirement by the places that use it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Container, Iterator, Mapping
from itertools import count

from msgspec import Struct, field

from gitmesh.composefile.common.previous_import import FOLDERS, section
from gitmesh.core.model.mesh import Json
from gitmesh.credentials.words import to_module_name

_RESERVED = ("consumer", "database", "mesh", "web")
_VALUE_REFERENCE = re.compile(r"\$\{([a-z0-9-]+):value\}")
_NUMBER = re.compile(r"(?:-[0-9]+)+$")
_URL_SUFFIX = re.compile(r"\b(?:ur[il]s?|dsn|connection(?:-string)?)$")
_CONTEXT_CHARS = 40
"""The number of preceding characters that identify a place in a file."""
Use = tuple[str, ...]


class NameAllocator(Struct):
    """An allocator of unique requirement names. `overrides` replaces names that it would otherwise return."""

    overrides: Mapping[str, str] = field(default_factory=dict)
    previous: Container[str] = ()
    """The requirement names of the previous import."""
    allocated: set[str] = field(default_factory=lambda: set(_RESERVED))
    fallbacks: dict[str, str] = field(default_factory=dict)
    """A more specific alternative for each name, used if the name is taken."""
    numbered: set[str] = field(default_factory=set)
    """The names with a fallback that needed a numeric suffix."""
    last_number: dict[str, int] = field(default_factory=dict)
    """The number at which the search resumes, by preferred name."""

    def _find_free(self, preferred: str) -> str:
        name = stem = to_module_name(preferred)
        numbers = count(self.last_number.get(stem, 2))
        while name in self.allocated:
            self.last_number[stem] = next(numbers)
            name = f"{stem}-{self.last_number[stem]}"
        return name

    def peek(self, preferred: str) -> str:
        """Return the name that `allocate` would return, without reserving it."""
        name = self._find_free(preferred)
        return self.overrides.get(name, name)

    def allocate(self, preferred: str, fallback: str = "") -> str:
        """Reserve `preferred`, numbered if taken. `choose_names` replaces the number with `fallback`."""
        name = self._find_free(preferred)
        self.allocated.add(name)
        if fallback:
            self.fallbacks[name] = to_module_name(fallback)
            self.numbered |= {name} - {to_module_name(preferred)}
        return self.overrides.get(name, name)

    def allocate_secret(self, variable: str, *, in_url: bool = False) -> str:
        """Reserve a name for the secret in `variable`, or for the password in its URL."""
        if to_module_name(variable) in self.previous:
            return self.allocate(variable)
        # In an upper-case name such as `N8N_TOKEN`, a digit does not end a word.
        name = to_module_name(variable.lower() if variable.isupper() else variable)
        return self.allocate(f"{_URL_SUFFIX.sub('', name)}-password" if in_url else name)


def first_free_name(preferred: str, taken: Container[str]) -> str:
    """Return `preferred`, with the lowest numeric suffix needed to avoid `taken`."""
    name, number = preferred, 2
    while name in taken:
        name, number = f"{preferred}-{number}", number + 1
    return name


def choose_names(
    before: Json, current: Json, naming: NameAllocator, in_use: Container[str]
) -> dict[str, str]:
    """Return overrides that give the requirements of the draft `current` their names from `before`.

    New requirements avoid the names `in_use`, and get their fallback name rather than a number.
    """
    given, required, drafted = naming.allocated, section(before, "requires"), section(current, "requires")
    previous: dict[Use, list[str]] = {}
    for use, name in requirement_uses(before):
        previous.setdefault(use, []).append(name)
        if use[2:4] == ("env-file", "env"):
            # A new value may need a file. The reverse is not allowed, since the vault may hold such a value.
            previous.setdefault((*use[:2], "env", f"{use[4]}_FILE", "file", *use[5:]), []).append(name)
    # A directory follows its volume or folder, even if the service was renamed.
    folders = {folder: name for name, folder in (before.get(FOLDERS) or {}).items()}
    overrides: dict[str, str] = {
        name: folders.pop(folder) for name, folder in current.get(FOLDERS, {}).items() if folder in folders
    }
    reused = set(overrides.values())

    def reuse(name: str, old: str) -> None:
        if name not in overrides and old not in reused:
            overrides[name] = old
            reused.add(old)

    for use, name in requirement_uses(current):
        for old in previous.get(use, ()):
            if _NUMBER.sub("", old) == _NUMBER.sub("", name):
                reuse(name, old)
    # A moved or renamed folder keeps its data, and a variable keeps its secret.
    for use, name in requirement_uses(current):
        for old in previous.get(use, ()):
            kinds = {
                requirement.get("host") or requirement.get("module")
                for requirement in (required.get(old, {}), drafted.get(name, {}))
            }
            is_new_secret = kinds == {"secret"} and name not in required
            if (kinds == {"directory"} or is_new_secret) and old not in given:
                reuse(name, old)
    # A renamed service inherits the secrets of the removed service.
    services = {each for key in ("containers", "jobs") for each in section(before, key)}
    secrets = {name for name, each in section(before, "requires").items() if each.get("module") == "secret"}
    left = {use[2:]: old for use, old in requirement_uses(before) if old in secrets and old not in in_use}
    for use, name in requirement_uses(current):
        if use[1] not in services and use[2:] in left:
            reuse(name, left[use[2:]])
    # A renamed variable keeps its key, because a new key could not decrypt the data.
    held: dict[Use, set[str]] = {}
    for use, old in requirement_uses(before):
        held.setdefault(use[:2], set()).update({old} & secrets)
    for use, name in requirement_uses(current):
        if held.get(use[:2]) and name not in overrides and name not in required:
            olds = held[use[:2]] - {overrides.get(each, each) for each in given}
            if same := _renamed_secret(before, olds, name, drafted.get(name, {})):
                reuse(name, same)
    # A port is identified by its service, regardless of its position in the list.
    ports = {(use[:3], name) for use, name in requirement_uses(before) if use[2:3] == ("publish",)}
    for use, name in requirement_uses(current):
        if (use[:3], name) in ports:
            reuse(name, name)
    taken = given.union(required, overrides.values())
    others = {name for names in previous.values() for name in names if name in in_use} - _operator_values(
        before
    )
    for name in sorted((given - overrides.keys()) & {*overrides.values(), *others, *naming.numbered}):
        preferred = naming.fallbacks.get(name, _NUMBER.sub("", name))
        overrides[name] = first_free_name(preferred, taken)
        taken.add(overrides[name])
    return overrides


def _renamed_secret(before: Json, olds: Collection[str], name: str, requirement: Json) -> str | None:
    """Return the one unused secret in `olds` that `name` appears to replace, or None.

    The requirements must be equal. Passwords also need similar names, since they may be for another login.
    """
    alike = [
        old for old in olds if requirement.get("takes") and section(before, "requires")[old] == requirement
    ]
    if len(alike) != 1 or requirement["takes"] != "never":
        alike = [old for old in alike if old in name or name in old]
    return alike[0] if len(alike) == 1 else None


def _operator_values(module: Json) -> set[str]:
    """Return the requirements that are plain values set in the assignment."""
    return {
        name for name, each in section(module, "requires").items() if not each.keys() & {"module", "host"}
    }


def requirement_uses(value: Json, keys: Use = ()) -> Iterator[tuple[Use, str]]:
    """Yield the location and name of each requirement that a module mounts, publishes or refers to."""
    if isinstance(value, dict | list):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            if keys[2:] == ("when",):
                yield from requirement_uses(each, keys[:2])
            else:
                yield from requirement_uses(each, keys if key in ("from", "text") else (*keys, str(key)))
    elif isinstance(value, str) and keys[2:3] in (("mounts",), ("publish",)):
        yield keys, value
    elif isinstance(value, str):
        pieces = _VALUE_REFERENCE.split(value)
        for index in range(1, len(pieces), 2):
            context = pieces[index - 1][-_CONTEXT_CHARS:], pieces[index + 1].partition("\n")[0]
            yield (*keys, *context), pieces[index]
            if len(pieces) == 3:
                yield keys, pieces[index]
