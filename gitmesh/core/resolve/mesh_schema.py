"""JSON Schema rules that check one file against the rest of the mesh: existing and taken names.

The rules supplement the general schemas and flag only what `gitmesh check` refuses. They allow any name if a
refused file may hide some.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from gitmesh.core.contract.builtin import contract_of
from gitmesh.core.model.mesh import Assignment, Json, Mesh, Module, ProviderKind, Requirement, Schema
from gitmesh.core.model.record import Record
from gitmesh.core.model.route import has_options
from gitmesh.core.resolve.bind_requirements import used_requirements
from gitmesh.core.resolve.candidates import candidates_of
from gitmesh.core.resolve.ports import PortRequest

_MOUNTED = ("directory", "volume", "access", "device")
_LABEL = r"(?!-)(?:[A-Za-z0-9-]|[^\x00-\x7f])+(?<!-)"
_HOST = rf"{_LABEL}(?:\.{_LABEL})*\.?"
_FORMATS = {
    "hostname": (f"^{_HOST}$", "expected a host name such as git.example.org, without scheme, port and path"),
    "email": (f"^[^@ ]+@{_HOST}$", "expected an e-mail address"),
}


def with_patterns(schema: Json) -> Json:
    """Return `schema` with patterns instead of the formats that language servers ignore or misapply."""
    if isinstance(schema, list):
        return [with_patterns(each) for each in schema]
    if not isinstance(schema, Mapping):
        return schema
    result = {
        key: each if key in ("const", "enum", "default") else with_patterns(each)
        for key, each in schema.items()
    }
    if result.get("format") in tuple(_FORMATS):
        result["allOf"] = [*result.get("allOf", ()), _pattern_schema(*_FORMATS[result.pop("format")])]
    return result


def rule_at(keys: Iterable[str], rule: Schema) -> Schema:
    """Return a schema that applies `rule` to the value at `keys`, if present."""
    for key in reversed(list(keys)):
        rule = {"properties": {key: rule}}
    return rule


def _pattern_schema(pattern: str, message: str) -> Schema:
    return {"pattern": pattern, "errorMessage": message}


def _regex_alternation(words: Iterable[str]) -> str:
    # JavaScript refuses the `\-` that re.escape writes.
    escaped = [re.sub(r"[$()*+.?[\\\]^{|}]", r"\\\g<0>", each) for each in sorted(words)]
    return f"(?:{'|'.join(escaped)})" if escaped else "(?!)"


def one_of(words: Iterable[str], message: str) -> Schema:
    """Return a schema that allows and suggests `words`, and reports `message` for other values."""
    known = sorted(set(words))
    return {"enum": known, "errorMessage": message} if known else _pattern_schema("(?!)", message)


def _none_of(taken: Iterable[str | int], message: str) -> Schema:
    # Language servers ignore a custom message on `not`, but show it for a type mismatch.
    known = list(dict.fromkeys(taken))
    return {"if": {"enum": known}, "then": {"type": "null", "errorMessage": message}} if known else {}


def _current_and_previous_names(requirement: Requirement) -> list[str]:
    return [each for each in (requirement.name, requirement.was) if each is not None]


# --- the mesh's own files ------------------------------------------------------------------------------


def contract_name_schema(mesh: Mesh) -> Schema:
    """Return a schema that allows the names of the mesh's contracts."""
    broken = (each.removeprefix("contracts/") for each in mesh.broken if each.startswith("contracts/"))
    return one_of((*mesh.contracts, *broken), "the mesh has no such contract")


def choose_schema(mesh: Mesh) -> Schema:
    """Return the schema of `choose`, which maps each contract to one of its providers."""
    providers: dict[str, list[str]] = {name: [] for name in mesh.contracts}
    for each in mesh.assignments.values():
        module = mesh.modules.get(each.module)
        for name in providers.keys() & (providers if module is None else module.provides):
            providers[name].append(each.id)
    schemas = {
        name: one_of(ids, f"expected an assignment that provides `{name}`") for name, ids in providers.items()
    }
    by_label = {f"^{name}[.]": schema for name, schema in schemas.items()}
    names = {"if": {"not": {"pattern": "|".join(by_label)}}, "then": contract_name_schema(mesh)}
    return {"propertyNames": names, "properties": schemas, "patternProperties": by_label}


def secret_request_rules(mesh: Mesh) -> Schema:
    """Return the schema that limits the IDs in rotations and reveals to existing requirements."""
    if any(each.module not in mesh.modules for each in mesh.assignments.values()):
        return {}
    ids = [
        f"{each.id}.{name}"
        for each in mesh.assignments.values()
        for requirement in mesh.modules[each.module].requires.values()
        for name in _current_and_previous_names(requirement)
    ]
    message = "no assignment has this requirement"
    nodes = {} if mesh.broken else one_of(mesh.nodes, "the mesh has no such node")
    cut_off = {"propertyNames": one_of(ids, message), "additionalProperties": {"items": nodes}}
    return {
        "propertyNames": one_of((*ids, "abandon", "cut-off"), message),
        "properties": {"abandon": {"items": one_of(ids, message)}, "cut-off": cut_off},
    }


def unique_address_rule(mesh: Mesh, node: str) -> Schema:
    """Return a rule for a node's file that rejects other nodes' addresses."""
    others = (each.address for each in mesh.nodes.values() if each.name != node)
    return rule_at(["address"], _none_of(others, "another node has this address"))


# --- assignments ---------------------------------------------------------------------------------------


def provided_uses_rule(mesh: Mesh, module: Module) -> Schema:
    """Return a rule that rejects `uses` entries which no assignment provides."""
    lacking = [
        name
        for each in module.requires.values()
        if each.optional and each.kind is ProviderKind.MODULE and not mesh.broken
        if each.contract not in module.provides and not candidates_of(mesh, each).able
        for name in _current_and_previous_names(each)
    ]
    return rule_at(["uses"], {"items": _none_of(lacking, "no assignment of the mesh provides this")})


def unique_name_rules(mesh: Mesh, module: Module, others: Iterable[Assignment]) -> Iterator[Schema]:
    """Yield rules that reject the public names used by the assignments in `others` (B9)."""
    claims = [
        (each.contract, other.values.get(key))
        for other in others
        for each in used_requirements(mesh, other)
        if (key := _unique_key(mesh, each)) and f"{each.name}.path" not in other.values
    ]
    for each in module.requires.values():
        taken = [name for contract, name in claims if contract == each.contract and isinstance(name, str)]
        if taken and (key := _unique_key(mesh, each)):
            rule = rule_at([key], _none_of(taken, "another assignment has this name"))
            yield _if_used(
                each, rule_at(["values"], {"if": {"required": [f"{each.name}.path"]}, "else": rule})
            )


def unique_port_rules(
    mesh: Mesh, record: Record, own: Assignment, others: Iterable[Assignment]
) -> Iterator[Schema]:
    """Yield rules that reject the fixed or recorded ports of `others`, which share the node of `own`."""
    requests = [
        PortRequest(other, each)
        for other in others
        for each in used_requirements(mesh, other)
        if _is_port(each)
    ]
    for requirement in filter(_is_port, mesh.modules[own.module].requires.values()):
        wanted = PortRequest(own, requirement)
        numbers = (
            each.fixed() or record.of(each.assignment.id).ports.get(each.requirement.name)
            for each in requests
            if each.shares_address(wanted) and set(each.protocols()) & set(wanted.protocols())
        )
        if rule := _none_of(filter(None, numbers), "another assignment has this port on the node"):
            yield _if_used(requirement, rule_at(["place", requirement.name], rule))


def _is_port(requirement: Requirement) -> bool:
    return requirement.kind is ProviderKind.HOST and requirement.contract == "port"


def _if_used(requirement: Requirement, rule: Schema) -> Schema:
    """Return `rule`, made conditional on a `uses` entry if the requirement is optional."""
    used = {
        "required": ["uses"],
        **rule_at(
            ["uses"], {"type": "array", "contains": {"enum": _current_and_previous_names(requirement)}}
        ),
    }
    return {"if": used, "then": rule} if requirement.optional else rule


def _unique_key(mesh: Mesh, requirement: Requirement) -> str | None:
    """Return the `values` key that must be unique, or None if only a combination must be."""
    contract = mesh.contracts.get(requirement.contract) if requirement.kind is ProviderKind.MODULE else None
    if has_options(contract) and "path" not in requirement.asks:
        return f"{requirement.name}.name"
    return f"{requirement.name}.{contract.unique[0]}" if contract and len(contract.unique) == 1 else None


# --- modules -------------------------------------------------------------------------------------------


def known_references_schema(mesh: Mesh, module: Module, written: Mapping[str, Json]) -> Schema:
    """Return a schema that limits a module's references, mounts and ports to its requirements.

    JSON Schema cannot refer to names elsewhere in a file. The schema is therefore built from the current
    content, `written`, and stops applying once a requirement is added or changes its contract.
    """
    text = {"$ref": "#/$defs/reads"}
    requires = module.requires.values()
    places = _regex_alternation(
        each.name for each in requires if each.kind is ProviderKind.HOST and each.contract in _MOUNTED
    )
    mount = _pattern_schema(
        f"^{places}(?:/|$)", "the module requires no such directory, volume, access or device"
    )
    part = {
        **dict.fromkeys(("entrypoint", "command", "hostname", "files"), text),
        "env": {"additionalProperties": {**_reference_schema(mesh, module), **rule_at(["file"], text)}},
        "env-file": rule_at(["env"], text),
        "mounts": {"additionalProperties": {**mount, **rule_at(["from"], mount)}},
        "publish": {
            "items": one_of(
                (each.name for each in requires if _is_port(each)), "the module requires no such port"
            )
        },
    }
    running = {"properties": {**part, "when": {"additionalProperties": {"properties": part}}}}
    asks = {
        "if": {"required": ["module"]},
        "then": {"properties": {"narrow": {}}, "additionalProperties": text},
    }
    rules = {"requires": asks, "containers": running, "jobs": running, "provides": rule_at(["serves"], text)}
    return {
        "if": _unchanged_requirements_schema(written),
        "then": {"properties": {key: {"additionalProperties": each} for key, each in rules.items()}},
        "$defs": {"reads": {**_reference_schema(mesh, module), "items": text, "additionalProperties": text}},
    }


def _unchanged_requirements_schema(written: Mapping[str, Json]) -> Schema:
    """Return a schema that matches module files with no new or changed requirements since `written`."""
    kinds = ("module", "host", "mesh")
    same = {
        name: {"properties": {kind: {"const": each[kind]} if kind in each else {"not": {}} for kind in kinds}}
        for name, each in written.get("requires", {}).items()
    }
    # A container's `http` adds implicit requirements.
    serving: Schema = {name: {} for name, each in written.get("containers", {}).items() if "http" in each}
    return {
        "properties": {
            "requires": {"properties": same, "additionalProperties": {"not": {}}},
            "containers": {"properties": serving, "additionalProperties": {"not": {"required": ["http"]}}},
        }
    }


def _reference_schema(mesh: Mesh, module: Module) -> Schema:
    """Return a schema that rejects text with references to unknown requirements or fields."""
    forms = ["consumer:"]
    for name, each in module.requires.items():
        contract = contract_of(each, mesh.contracts)
        fields = "" if contract is None else _regex_alternation({*contract.fields, *contract.asks}) + r"\}"
        forms.append(f"{name}:{fields}")
    pattern = r"^(?![\s\S]*(?<!\$)\$\{(?!" + "|".join(forms) + "))"
    return _pattern_schema(
        pattern, "the value refers to a requirement or a field that the module does not have"
    )
