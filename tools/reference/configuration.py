"""The configuration reference, from the JSON Schemas of the files in a mesh repository."""

import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from gitmesh.repo.yaml import validate
from tools.reference.markdown import heading_link

Schema = dict[str, Any]

_SECTIONS = {
    "moduleRequirement": "Module requirement",
    "hostDirectory": "Directory requirement",
    "hostVolume": "Volume requirement",
    "hostAccess": "Access requirement",
    "hostDevice": "Device requirement",
    "hostPort": "Port requirement",
    "hostMachine": "Machine requirement",
    "hostMachines": "Machines requirement",
    "meshRequirement": "Mesh requirement",
    "operatorRequirement": "Operator requirement",
    "container": "Container",
    "env": "Environment variables",
    "envFile": "Environment file",
    "files": "Files",
    "mounts": "Mounts",
    "health": "Health check",
    "when": "Conditional settings",
    "job": "Job",
    "provision": "Provided contract",
    "adapterProvisioner": "Built-in provisioner",
    "execProvisioner": "Exec provisioner",
    "schema": "Value type",
    "ask": "Parameter",
    "field": "Field",
}
"""The `$defs` that have their own section. The keys of all others are listed where they are used."""

_TYPE_NAMES = {"object": "map", "array": "list"}


def blocks() -> Iterator[str]:
    """Yield a section for each kind of file, with subsections for its larger structures."""
    files = {
        re.sub(r"<(\w+)>", lambda found: found[1].upper(), schema["title"]): schema
        for schema in map(validate.schema, validate.KINDS)
    }
    yield "# Configuration reference"
    yield (
        "This page lists every key of every YAML configuration file. In a key, `*` is a name or path that "
        "you choose. A nested key marked as required is needed only if you use its parent. For YAML rules "
        "and references, see [the mesh repository](repository.md). `gitmesh schema KIND` prints a file's "
        "JSON Schema, which [your editor can use](../how-to/write-modules.md#set-up-editor-completion)."
    )
    yield "\n".join(f"- {heading_link(title)}" for title in files)
    remaining = dict(_SECTIONS)
    described: dict[_Entry, str] = {}
    for title, schema in files.items():
        file = _SchemaFile(schema, described)
        parts = {name: remaining.pop(name) for name in list(remaining) if name in schema.get("$defs", {})}
        yield from file.section(f"## {title}", schema, parts.values())
        for name, part in parts.items():
            yield from file.section(f"### {part}", schema["$defs"][name])


def _section_title(schema: Schema) -> str | None:
    """Return the title of the section that `schema` refers to, if any."""
    return _SECTIONS.get(schema.get("$ref", "").removeprefix("#/$defs/"))


@dataclass(frozen=True)
class _Entry:
    key: str
    type: str
    is_required: bool
    description: str

    def as_item(self) -> str:
        """Format the key as a list item. A table's descriptions would not fit on a phone."""
        required = "; required" if self.is_required else ""
        return f"- **`{self.key}`** ({self.type}{required}): {self.description}"


@dataclass(frozen=True)
class _SchemaFile:
    """Renders the parts of one schema file, following its references."""

    root: Schema
    described: dict[_Entry, str]
    """The title of the first section on the page that describes each entry."""

    def section(self, heading: str, schema: Schema, subsections: Iterable[str] = ()) -> Iterator[str]:
        yield heading
        yield schema["description"]
        yield " · ".join(map(heading_link, subsections))
        yield "\n".join(self._items(heading.lstrip("# "), schema))

    def _items(self, title: str, schema: Schema) -> Iterator[str]:
        """Describe the section's own keys, then link to the optional ones that earlier sections describe."""
        shared: dict[str, list[_Entry]] = {}
        for entry in self._entries(schema, ""):
            first = self.described.setdefault(entry, title)
            if first == title or entry.is_required:
                yield entry.as_item()
            else:
                shared.setdefault(first, []).append(entry)
        for first, entries in shared.items():
            link = heading_link(first)
            if sum(len(each.description) for each in entries) <= len(link):  # a link would save nothing
                yield from (each.as_item() for each in entries)
            else:
                keys = ", ".join(f"**`{each.key}`**" for each in entries)
                yield f"- {keys}: see {link}."

    def _entries(self, schema: Schema | bool, prefix: str) -> Iterator[_Entry]:
        for form in self._forms(schema):
            for key, value in form.get("properties", {}).items():
                is_required = key in form.get("required", ())
                description = " ".join(self._description(value).split())
                yield _Entry(prefix + key, self._type(value), is_required, description)
                yield from self._entries(value, f"{prefix}{key}.")
            for keyword in ("additionalProperties", "items"):
                yield from self._entries(form.get(keyword, False), f"{prefix}*.")

    def _forms(self, schema: Schema | bool) -> Iterator[Schema]:
        """Yield a schema and all its alternatives, without entering other sections."""
        if isinstance(schema, bool):
            return
        yield schema
        parts = [schema[key] for key in ("then", "else") if key in schema]
        parts += [part for key in ("allOf", "anyOf", "oneOf") for part in schema.get(key, ())]
        if "$ref" in schema and not _section_title(schema):
            parts.append(self._target(schema))
        for part in parts:
            yield from self._forms(part)

    def _type(self, schema: Schema) -> str:
        forms = list(self._forms(schema))
        sections = [heading_link(title) for title in map(_section_title, forms) if title]
        names = sections or [name for form in forms for name in self._type_names(form)]
        return ", ".join(dict.fromkeys(names)) or "any"

    def _type_names(self, form: Schema) -> list[str]:
        if values := ([form["const"]] if "const" in form else form.get("enum")):
            return [f"`{each if isinstance(each, str) else json.dumps(each)}`" for each in values]
        entry = form.get("additionalProperties", {})
        if any(map(_section_title, self._forms(entry))):
            return [f"map of {self._type(entry)}"]
        types = [form["type"]] if isinstance(form.get("type"), str) else form.get("type", [])
        return [_TYPE_NAMES.get(each, each) for each in types if each != "null"]

    def _description(self, schema: Schema) -> str:
        if "description" in schema:
            return str(schema["description"])
        inherited = self._description(self._target(schema))
        return inherited.partition("\n\n")[0] if _section_title(schema) else inherited

    def _target(self, schema: Schema) -> Schema:
        target = self.root
        for key in schema["$ref"].split("/")[1:]:
            target = target[key]
        return target
