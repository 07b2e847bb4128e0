"""Find the host names, addresses and settings that a change replaces, and their copies in text."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from msgspec import Struct

from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.resolve.bindings import private_name

_HOST = re.compile(
    r"[\w-]+(?:\.[\w-]+)+|(?<![\w:])[0-9a-fA-F]{0,4}(?::[0-9a-fA-F]{0,4}){2,7}(?![\w:.])|[\w-]+"
)
"""A whole host name or IP address, so that `10.7.0.1` is not found in `10.7.0.12`."""


class ReplacedValue(Struct, frozen=True):
    """A value that a change replaces. `meaning` completes "the former …"."""

    old: str
    new: str
    meaning: str


class FormerValues(Struct, frozen=True):
    """The replacements of a change, each by its old value."""

    hosts: Mapping[str, ReplacedValue]
    domains: Mapping[str, ReplacedValue]
    """These also apply to the names below them. An entry without a change shields a longer domain."""
    settings: Mapping[str, ReplacedValue]
    """These apply only to a whole value."""

    def old_values(self) -> set[str]:
        found = (*self.hosts.values(), *self.domains.values(), *self.settings.values())
        return {each.old for each in found if each.old != each.new}

    def update(self, text: str) -> tuple[str, list[ReplacedValue]]:
        """Return `text` with the new values, and the replacements that were made."""
        if whole := self.settings.get(text):
            return whole.new, [whole]
        made = []

        def update_host(found: re.Match[str]) -> str:
            host = found[0].lower()
            replacement = self.hosts.get(host) or self._closest_domain(host)
            if replacement is None or replacement.old == replacement.new:
                return found[0]
            made.append(replacement)
            return found[0][: -len(replacement.old)] + replacement.new

        return _HOST.sub(update_host, text), made

    def _closest_domain(self, host: str) -> ReplacedValue | None:
        matches = [each for each in self.domains if f".{host}".endswith(f".{each}")]
        return self.domains[max(matches, key=len)] if matches else None


def former_values(old: Mesh, new: Mesh) -> FormerValues:
    """Return what changes from `old` to `new`, except the host names and addresses that stay in use."""
    pairs = [*_node_addresses(old, new), *_route_names(old, new)]
    changed = [each for each in pairs if each.old != each.new]
    in_use = {new.domain, *(each.new for each in pairs)}
    if changed:
        in_use |= {each.new for each in (*_node_addresses(new, new), *_route_names(new, new))}
    domains = [ReplacedValue(f"{old.name}.internal", f"{new.name}.internal", "private domain of the mesh")]
    if old.domain and new.domain:
        domains += [ReplacedValue(each, new.domain, "domain") for each in (old.domain, new.domain)]
    settings = [
        ReplacedValue(old.timezone, new.timezone, "time zone"),
        ReplacedValue(old.origin, new.origin, "origin"),
    ]
    return FormerValues(
        hosts={each.old: each for each in changed if each.old not in in_use},
        domains={each.old: each for each in domains},
        settings={each.old: each for each in settings if each.old and each.old != each.new},
    )


def _node_addresses(old: Mesh, new: Mesh) -> Iterator[ReplacedValue]:
    for name, now in new.nodes.items():
        if was := old.nodes.get(name) or old.nodes.get(now.was or ""):
            yield ReplacedValue(private_name(old, was.name), private_name(new, name), f"host name of {name}")
            yield ReplacedValue(was.address.lower(), now.address.lower(), f"address of {name}")
            if was.public and now.public:
                yield ReplacedValue(was.public.lower(), now.public.lower(), f"public address of {name}")


def _route_names(old: Mesh, new: Mesh) -> Iterator[ReplacedValue]:
    for id_, now in new.assignments.items():
        was, module = old.assignments.get(id_), new.modules.get(now.module)
        if was is None or module is None:
            continue
        for key in (f"{each.name}.name" for each in module.requires.values() if each.contract == "route"):
            before, after = was.values.get(key), now.values.get(key)
            if isinstance(before, str) and isinstance(after, str):
                yield ReplacedValue(
                    canonical_hostname(before), canonical_hostname(after), f"host name of {id_}"
                )
