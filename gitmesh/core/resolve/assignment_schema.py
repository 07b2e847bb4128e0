"""Build module-specific JSON Schemas for completion and validation in editors.

They restrict `schemas/assignment.json` to a module's requirements, value types (B5), possible providers
(B1–B4), seats (A15) and grants (S64). `gitmesh check` enforces all of this and more.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from gitmesh.core.contract.json_schema import closed_object
from gitmesh.core.data.requirements import stateful_requirements
from gitmesh.core.model.connection_limit import limit_settings
from gitmesh.core.model.container_settings import KEY_PATTERN
from gitmesh.core.model.mesh import Assignment, Json, Mesh, Module, ProviderKind, Requirement, Schema
from gitmesh.core.model.oidc_client import CLIENT_SECRET, client_settings
from gitmesh.core.model.route import FORWARD_AUTH, is_certificate_key, with_sign_in
from gitmesh.core.resolve.bindings import layered_value
from gitmesh.core.resolve.candidates import candidates_of
from gitmesh.core.resolve.choose import seat_of
from gitmesh.core.resolve.grants import possible_grants

_PLACEABLE = ("directory", "access", "device", "port")
_SHARED_DEFINITIONS = ("assignmentId", "name", "path", "portNumber")
_CONTAINER_SETTINGS = {
    "patternProperties": {KEY_PATTERN: {"description": "An environment variable or a resource limit."}}
}
_MUST_BE_PLACED = ("access", "device")


def assignment_schema(
    general: Schema, mesh: Mesh, module: Module, assignment: Assignment | None = None
) -> dict[str, Json]:
    """Return the `general` assignment schema, specialised for `module`.

    With an `assignment`, it also requires the values that no label or mesh-wide setting supplies.
    """
    about = _section_schemas(mesh, module, assignment)
    return {
        **general,
        "title": f"assignments/{'*' if assignment is None else assignment.node}/{module.name}.yaml",
        "properties": {**general["properties"], **about},
        "required": _required_sections(about),
        "$defs": {name: general["$defs"][name] for name in _SHARED_DEFINITIONS},
    }


def spread_schema(general: Schema, mesh: Mesh) -> dict[str, Json]:
    """Return the `general` spread schema, with a conditional section for each module."""
    modules = sorted(mesh.defined_modules())
    of_each = [_if_module(general, mesh, mesh.modules[name]) for name in modules]
    module = {"description": "A module of this mesh.", **_enum_schema(modules)}
    return {
        **general,
        "properties": {**general["properties"], "module": module},
        "allOf": [*general.get("allOf", ()), *of_each],
    }


def _if_module(general: Schema, mesh: Mesh, module: Module) -> dict[str, Json]:
    """Return the `if`/`then` clause that validates a spread of `module`."""
    about = _section_schemas(mesh, module, None)
    own = {name: about[name] for name in about if name in general["properties"]}
    return {
        "if": {"properties": {"module": {"const": module.name}}, "required": ["module"]},
        "then": {"properties": own, "required": _required_sections(own)},
    }


def values_schema(general: Schema, mesh: Mesh, module: Module) -> dict[str, Json]:
    """Return the schema of `values/<module>.yaml`. It omits asks, which only assignments set (B5)."""
    known = {key: each for key, each in value_schemas(mesh, module).items() if "." not in key}
    values = _allow_null(
        closed_object("Values of the module's requirements.", known, ()) | _CONTAINER_SETTINGS
    )
    named = {
        key: {**general["properties"][key], "additionalProperties": values}
        for key in ("labels", "environments")
    }
    return {
        **general,
        "title": f"values/{module.name}.yaml",
        "properties": {**general["properties"], "mesh": values, **named},
    }


def value_schemas(mesh: Mesh, module: Module) -> dict[str, Schema]:
    """Return the schemas of the module's operator values, by keys like `workers` or `web.name` (B5)."""
    schemas: dict[str, Schema] = {}
    for name, requirement in module.requires.items():
        if requirement.kind is ProviderKind.OPERATOR:
            schemas[name] = requirement.schema or {}
        elif is_handed(requirement):
            schemas[name] = {"type": "string"}
        elif requirement.kind is ProviderKind.MODULE and requirement.contract in mesh.contracts:
            contract = mesh.contracts[requirement.contract]
            asks = contract.asks
            schemas |= {f"{name}.{ask}": each.schema for ask, each in asks.items() if each.from_operator}
            for field, schema in (client_settings(contract) | limit_settings(contract)).items():
                schemas[f"{name}.{field}"] = schema
    return schemas


def is_secret_parameter(mesh: Mesh, module: Module, key: str) -> bool:
    """Return whether `key` is a route's certificate or a client's secret. Both name a handed secret."""
    name, _, field = key.partition(".")
    if field == CLIENT_SECRET and name in module.requires:
        return field in client_settings(mesh.contracts.get(module.requires[name].contract))
    return is_certificate_key(mesh, module, key)


def is_handed(requirement: Requirement) -> bool:
    """Return whether the requirement is a secret that an operator supplies."""
    source = requirement.asks.get("source")
    return requirement.contract == "secret" and source in ("operator", ("operator",))


# --- the parts of an assignment ------------------------------------------------------------------------


def _section_schemas(mesh: Mesh, module: Module, assignment: Assignment | None) -> dict[str, Json]:
    requires = module.requires.values()
    pinnable = with_sign_in(module).values() if FORWARD_AUTH in mesh.contracts else requires
    optional = [each.name for each in requires if each.optional]
    content = _with_previous_names(module, stateful_requirements(module, mesh.contracts))
    place = closed_object(
        "Host paths and port numbers.", _place_schemas(requires), _required_places(requires)
    )
    sections = {
        "pins": _allow_previous_names(
            module, closed_object("The provider of each requirement.", _pin_schemas(mesh, pinnable), ())
        ),
        "uses": _enum_list_schema("Optional requirements to enable.", _with_previous_names(module, optional)),
        "without": _enum_list_schema(
            "Optional requirements that `auto-use` must not enable.", _with_previous_names(module, optional)
        ),
        "values": _allow_previous_names(module, _values_section_schema(mesh, module, assignment)),
        "place": _allow_previous_names(module, place),
        "holds": _enum_list_schema("Seats that this assignment holds.", module.seats),
        "grants": _enum_list_schema(
            "Extra privileges for the module.", _with_previous_names(module, possible_grants(module))
        ),
    }
    return {
        **{name: _allow_null(each) for name, each in sections.items()},
        "fresh": {
            "description": "Requirements that start with empty data, or `true` for all. Applies once.",
            "if": {"type": "array"},
            "then": _enum_list_schema("Directory and database requirements.", content),
            "else": {"type": "boolean"},
        },
        "moved": {
            "description": "Confirms that data is in its new location. Applies to one move.",
            "if": {"type": "array"},
            "then": _enum_list_schema("Directory and database requirements.", content),
        },
    }


def _allow_null(section: Schema) -> Schema:
    """Return the section's schema with null allowed, unless it has required keys."""
    return section if section.get("required") else {**section, "type": [section["type"], "null"]}


def _with_previous_names(module: Module, words: Iterable[str]) -> list[str]:
    """Return `words`, such as `media` or `access:media`, plus their forms with previous names."""
    found = list(words)
    for kind, colon, name in [each.rpartition(":") for each in found]:
        if name in module.requires and (was := module.requires[name].was):
            found.append(f"{kind}{colon}{was}")
    return found


def _allow_previous_names(module: Module, general: dict[str, Json]) -> dict[str, Json]:
    """Extend a schema keyed by requirement so that it accepts previous names as deprecated keys."""
    old_names = {name: each.was for name, each in module.requires.items() if each.was is not None}
    if not old_names:
        return general
    properties = dict(general["properties"])
    for key, schema in general["properties"].items():
        name, dot, ask = key.partition(".")
        if name in old_names:
            properties[f"{old_names[name]}{dot}{ask}"] = {**schema, "deprecated": True}
    required = [key for key in general.get("required", ()) if key.partition(".")[0] not in old_names]
    rest = {key: each for key, each in general.items() if key != "required"}
    return {**rest, "properties": properties, **({"required": required} if required else {})}


def _pin_schemas(mesh: Mesh, requires: Iterable[Requirement]) -> dict[str, Json]:
    return {
        each.name: {
            "description": f"The `{each.contract}` provider for the requirement `{each.name}`.",
            **_provider_schema(mesh, each),
        }
        for each in requires
        if each.kind is ProviderKind.MODULE and seat_of(each) is None
    }


def _provider_schema(mesh: Mesh, requirement: Requirement) -> dict[str, Json]:
    """Return a schema of the possible providers, or of any assignment if a refused file may hide some."""
    if mesh.broken or requirement.contract not in mesh.contracts:
        return {"$ref": "#/$defs/assignmentId"}
    return _enum_schema(candidates_of(mesh, requirement).able)


def _values_section_schema(mesh: Mesh, module: Module, assignment: Assignment | None) -> dict[str, Json]:
    schemas = value_schemas(mesh, module)
    required = [key for key in schemas if _is_value_required(mesh, module, key, assignment)]
    values = closed_object("Values that the operator sets.", schemas, required) | _CONTAINER_SETTINGS
    contracts = {each.contract for each in module.requires.values() if each.kind is ProviderKind.MODULE}
    # A contract whose file is refused may have asks for the operator.
    return values if contracts <= mesh.contracts.keys() else {**values, "additionalProperties": True}


def _is_value_required(mesh: Mesh, module: Module, key: str, assignment: Assignment | None) -> bool:
    """Return whether the assignment file must set `key` because nothing else supplies a value.

    Values from labels or the mesh can be ruled out only if `assignment` is given.
    """
    name, _, ask = key.partition(".")
    requirement = module.requires[name]
    if requirement.optional or is_handed(requirement):
        return False
    if ask:
        asks = mesh.contracts[requirement.contract].asks
        return ask in asks and not asks[ask].has_default
    if requirement.has_default or assignment is None or assignment.node not in mesh.nodes:
        return False
    return not layered_value(mesh, replace(assignment, values={}), key)[0]


def _place_schemas(requires: Iterable[Requirement]) -> dict[str, Json]:
    return {
        each.name: {"$ref": "#/$defs/portNumber" if each.contract == "port" else "#/$defs/path"}
        for each in requires
        if each.kind is ProviderKind.HOST and each.contract in _PLACEABLE
    }


def _required_places(requires: Iterable[Requirement]) -> list[str]:
    """Return the requirements that have no default location, so the assignment must place them (B16)."""
    return [each.name for each in requires if each.contract in _MUST_BE_PLACED and not each.optional]


# --- schemas -------------------------------------------------------------------------------------------


def _enum_list_schema(description: str, words: Iterable[str]) -> dict[str, Json]:
    return {"description": description, "type": "array", "items": _enum_schema(words), "uniqueItems": True}


def _enum_schema(words: Iterable[str]) -> dict[str, Json]:
    """Return a schema that allows only `words`, avoiding an empty `enum`, which is invalid."""
    known = list(words)
    return {"enum": known} if known else {"not": {}}


def _required_sections(parts: Mapping[str, Json]) -> list[str]:
    return [name for name, each in parts.items() if each.get("required")]
