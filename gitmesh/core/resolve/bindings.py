"""Bind host, mesh and operator requirements, and derive the secrets of bindings (B5, B6, B14–B17)."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from functools import lru_cache

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.contract.values import check_value, narrow
from gitmesh.core.definition.checker import place_fix, value_fix
from gitmesh.core.model.container_settings import value_layers
from gitmesh.core.model.edge_certificate import EDGE_CERTIFICATE
from gitmesh.core.model.identity import dns_label, identity_of, logins
from gitmesh.core.model.mesh import (
    Assignment,
    Contract,
    ContractCredential,
    Json,
    Mesh,
    Node,
    ProviderKind,
    Requirement,
    RotationMode,
    Schema,
)
from gitmesh.core.model.port_range import format_ports, port_count
from gitmesh.core.model.reference import references
from gitmesh.core.model.refusal import At, Code, Fix, Put, Quote, Refusal, RelatedPlace
from gitmesh.core.model.schedule import seconds


class Binding(Struct, frozen=True):
    """A requirement and the provider or value that satisfies it.

    `by` is a provider's assignment ID, a node name, `mesh` or `operator`. `rule` explains the choice.
    `fields` holds the values of a host, mesh or operator requirement.
    """

    consumer: Assignment
    requirement: Requirement
    by: str
    rule: str
    contract: Contract
    fields: Mapping[str, Json] = field(default_factory=dict)
    borrowed: str = ""
    """The ID of another service's secret that the consumer reads instead of its own (`keys-from`)."""


class ResolvedSecret(Struct, frozen=True):
    """A secret that the mesh needs. Its recipients follow from the holes in the declarations.

    `kind` is made, handed, issued or hashed. `applier` is the provider that sets the secret. `rotation` is
    two, in-place or never, and `max_age` is the seconds until automatic rotation. A hash is a separate
    secret, so that its readers do not need the value: `of` is its source and `form` its algorithm.
    """

    id: str
    kind: str
    assignment: str
    contract: str
    field: str
    schema: Schema
    form: str
    length: int | None
    takes: str
    rotation: str
    applier: str | None = None
    logins: tuple[str, str] | None = None
    handed: str | None = None
    own: bool = False
    of: str | None = None
    max_age: int | None = None
    disposable: bool = False


def runtime_fields(mesh: Mesh, binding: Binding) -> tuple[str, ...]:
    """Return the non-secret fields that only the running provider knows, in module order (B12)."""
    if binding.requirement.kind is not ProviderKind.MODULE:
        return ()
    provider = mesh.modules[mesh.assignments[binding.by].module]
    provision = provider.provides.get(binding.contract.name)
    names = provision.answers if provision else ()
    return tuple(name for name in names if not binding.contract.fields[name].secret)


def generation_of(mesh: Mesh, secret: ResolvedSecret) -> int:
    """Return the secret's requested generation; 0 if it never rotates, even if answers are accepted."""
    return 0 if secret.rotation == "never" else mesh.rotations.get(secret.of or secret.id, 0)


def private_name(mesh: Mesh, node: str) -> str:
    """Return the node's host name within the mesh."""
    return f"{node}.{mesh.name}.internal"


def bind_local(
    mesh: Mesh, assignment: Assignment, requirement: Requirement, port: int | None
) -> Binding | Refusal | None:
    """Bind or refuse a host, mesh or operator requirement. Return None if its port was refused."""
    node = mesh.nodes[assignment.node]
    match requirement.kind, requirement.contract:
        case ProviderKind.OPERATOR, _:
            return _bind_operator_value(mesh, assignment, requirement)
        case ProviderKind.MESH, "identity":
            name = identity_of(assignment, None)
            fields: dict[str, Json] = {"as": name, "dns": dns_label(name), "module": assignment.module}
            return _local_binding(assignment, requirement, "mesh", "the mesh", fields)
        case ProviderKind.MESH, "registry":  # its fields follow from the next record (`kept_images`)
            return _local_binding(assignment, requirement, "mesh", "the mesh", {})
        case ProviderKind.MESH, _:
            facts: dict[str, Json] = {"name": mesh.name, "timezone": mesh.timezone}
            facts |= {} if mesh.domain is None else {"domain": _domain_for(mesh, assignment)}
            return _local_binding(assignment, requirement, "mesh", "the mesh", facts)
        case _, "port":
            return None if port is None else _bind_port(mesh, node, assignment, requirement, port)
        case _, "machine":
            return _local_binding(assignment, requirement, node.name, "own node", _machine_fields(mesh, node))
        case _, "machines":
            names = [private_name(mesh, each) for each in sorted(mesh.nodes)]
            return _local_binding(assignment, requirement, node.name, "own node", {"names": names})
        case _, "volume":
            name = identity_of(assignment, None)
            location = f"volume:{name}-{requirement.was or requirement.name}"
            return _local_binding(assignment, requirement, node.name, "own node", {"location": location})
        case _, "directory" if assignment.place.get(requirement.name) is None:
            location = default_place(node, assignment.module, requirement)
            return _local_binding(assignment, requirement, node.name, "own node", {"location": location})
        case _:
            return _bind_placed_path(node, assignment, requirement)


def format_bound_ports(port: Binding) -> str:
    """Return the node's port, or its whole range."""
    return format_ports(port.fields["port"], port_count(port.requirement))


def _domain_for(mesh: Mesh, assignment: Assignment) -> str | None:
    """Return the domain as written, except for a certificate, whose names must be canonical."""
    certifies = EDGE_CERTIFICATE in mesh.modules[assignment.module].provides
    return mesh.domain if certifies else mesh.written_domain or mesh.domain


def _local_binding(
    assignment: Assignment, requirement: Requirement, by: str, rule: str, fields: Mapping[str, Json]
) -> Binding:
    return Binding(
        consumer=assignment,
        requirement=requirement,
        by=by,
        rule=rule,
        contract=_empty_contract(requirement.contract),
        fields=fields,
    )


@lru_cache
def _empty_contract(name: str) -> Contract:
    """Return an empty contract for local bindings, shared because large meshes have very many."""
    return Contract(name, {})


def _machine_fields(mesh: Mesh, node: Node) -> dict[str, Json]:
    fields: dict[str, Json] = {"name": private_name(mesh, node.name), "address": node.address, **node.machine}
    return fields if node.public is None else {**fields, "public": node.public}


def _bind_port(
    mesh: Mesh, node: Node, assignment: Assignment, requirement: Requirement, port: int
) -> Binding:
    host = private_name(mesh, node.name)
    listens = requirement.asks.get("listens", port)
    fields: dict[str, Json] = {"port": port, "listens": listens, "host": host, "address": f"{host}:{port}"}
    reach = str(requirement.asks.get("reach", "mesh"))
    return _local_binding(assignment, requirement, node.name, reach, fields)


def default_place(node: Node, module: str, requirement: Requirement) -> str:
    """Return the host path of a directory that has no `place` (B15)."""
    return f"{node.root.rstrip('/')}/{module}/{requirement.was or requirement.name}"


def keep_recorded_spelling(directory: Binding, recorded: str | None) -> Binding:
    """Return the binding with its path spelled as `recorded` if only a trailing slash differs.

    The node identifies the directory by that spelling. New paths lose their trailing slash.
    """
    bare = str(directory.fields["location"]).rstrip("/")
    location = recorded if recorded is not None and recorded.rstrip("/") == bare else bare
    return (
        directory
        if location == directory.fields["location"]
        else replace(directory, fields={"location": location})
    )


def _bind_placed_path(node: Node, assignment: Assignment, requirement: Requirement) -> Binding | Refusal:
    placed = assignment.place.get(requirement.name)
    subject = f"{assignment.id}.{requirement.name}"
    if placed is None:
        return Refusal(
            Code.VALUE_MISSING,
            subject,
            f"this {requirement.contract} has no path on `{node.name}`",
            assignment.at,
            f"no place for `{requirement.name}`",
            related=(RelatedPlace(requirement.at, "required here"),),
            answers=(place_fix(assignment, requirement, "set the path"),),
        )
    parts = placed.split("/") if isinstance(placed, str) else []
    # gitmesh sets a directory's owner and mode, which it must never do to `/`.
    whole = requirement.contract == "directory" and placed == "/"
    if parts[:1] != [""] or ".." in parts or "." in parts or "" in parts[1:-1] or whole:
        return Refusal(
            Code.PLACE_BAD,
            subject,
            "the root directory of a node cannot be a module's directory"
            if whole
            else "a place must be an absolute path without `..`",
            assignment.at.child("place", requirement.name).of_value(),
            related=(RelatedPlace(requirement.at, "required here"),),
            answers=(place_fix(assignment, requirement, "choose another path"),),
        )
    return _local_binding(assignment, requirement, node.name, "placed", {"location": placed})


def layered_value(mesh: Mesh, assignment: Assignment, key: str) -> tuple[bool, Json, At]:
    """Look up `key` in the assignment, its environment, its node's labels and then the mesh (B5).

    Return (found, value, source location). Conflicting labels were already refused by the loader.
    """
    for values, at, keys in value_layers(mesh, assignment):
        if key in values:
            return True, values[key], at.child(*keys, key)
    return False, None, assignment.at


def _bind_operator_value(mesh: Mesh, assignment: Assignment, requirement: Requirement) -> Binding | Refusal:
    found, value, at = layered_value(mesh, assignment, requirement.name)
    if not found and requirement.has_default:
        return _local_binding(assignment, requirement, "operator", "default", {"value": requirement.default})
    if not found:
        return missing_value_refusal(assignment, requirement, requirement.name, requirement.schema or {})
    if refusal := value_type_refusal(assignment, requirement, at, requirement.schema or {}, value):
        return refusal
    return _local_binding(assignment, requirement, "operator", "the operator's value", {"value": value})


def missing_value_refusal(
    assignment: Assignment, requirement: Requirement, key: str, schema: Schema
) -> Refusal:
    """Return the refusal for a missing operator value (B5). Only an assignment can supply an ask."""
    here = value_fix(assignment.id, key, schema, "set a value for this assignment")
    many = Fix(f"set a shared value in values/{assignment.source_module}.yaml, under `mesh` or a label")
    ask = requirement.kind is ProviderKind.MODULE
    return Refusal(
        Code.VALUE_MISSING,
        f"{assignment.id}.{key}",
        "no value is set for the service, and there is no default"
        if ask
        else "no value is set for the service, a label or the mesh, and there is no default",
        assignment.at,
        f"no value for `{key}`",
        related=(RelatedPlace(requirement.at, "required here"),),
        answers=(here,) if ask else (here, many),
        root=f"value {assignment.id}.{key}",
    )


def value_type_refusal(
    assignment: Assignment, requirement: Requirement, at: At, schema: Schema, value: Json
) -> Refusal | None:
    """Return a refusal if the operator's value at `at` violates `schema`, otherwise None."""
    problem, key = check_value(schema, value), str(at.keys[-1])
    if value == "VALUE" and schema.get("format") == "hostname":
        # In other kinds of text, the word may be intended.
        problem = "`VALUE` is a placeholder for a host name such as git.example.org"
    if problem is None:
        return None
    return Refusal(
        Code.VALUE_TYPE,
        f"{assignment.id}.{key}",
        problem,
        at.of_value(),
        related=(RelatedPlace(requirement.at, "the type is defined here"),),
        answers=(
            *_quoting_fixes(at, schema, value),
            value_fix(assignment.id, key, schema, "set another value"),
        ),
    )


def _quoting_fixes(at: At, schema: Schema, value: Json) -> tuple[Fix, ...]:
    if isinstance(value, int) and check_value(schema, json.dumps(value)) is None:
        return (Fix("if the value is text, quote it", edits=(Quote(),)),)
    bare = isinstance(value, str) and re.fullmatch("true|false|0|-?[1-9][0-9]{0,14}", value)
    if bare and check_value(schema, json.loads(value)) is None:
        return (Fix("remove the quotes", edits=(Put(at, json.loads(value)),)),)
    return ()


def secret_of(mesh: Mesh, binding: Binding) -> ResolvedSecret | None:
    """Return the secret that the binding requires, or None (C2)."""
    credential = binding.contract.credential
    requirement = binding.requirement
    if requirement.kind is not ProviderKind.MODULE or credential is None:
        return None
    if requirement.contract == "secret":
        return _own_secret(mesh, binding)
    provision = mesh.modules[mesh.assignments[binding.by].module].provides[binding.contract.name]
    if credential.secret in provision.serves:
        return None
    declared = binding.contract.fields[credential.secret]
    schema = _narrowed_schema(requirement, credential.secret, declared.schema)
    provisioner = provision.provisioner
    override = None if provisioner is None else provisioner.options.get("rotation")
    rotation = credential.rotation if override is None or credential.rotation == "never" else str(override)
    if requirement.takes is not None and requirement.takes.once:
        rotation = "never"
    both = logins(consumer_identity(binding))
    return ResolvedSecret(
        id=f"{binding.consumer.id}.{requirement.name}",
        kind="issued" if credential.by == "provider" else "made",
        assignment=binding.consumer.id,
        contract=binding.contract.name,
        field=credential.secret,
        schema=schema,
        form=declared.form or "alnum",
        length=None,
        takes=str(requirement.takes or RotationMode.START),
        rotation=rotation,
        applier=None if provisioner is None else binding.by,
        # In-place rotation uses the same login for both slots.
        logins=None if not credential.login else (both[0], both[0]) if rotation == "in-place" else both,
        max_age=_max_age(requirement, credential),
        disposable=binding.consumer.disposable is not None,
    )


def _max_age(requirement: Requirement, credential: ContractCredential) -> int | None:
    """Return the requirement's `max-age`, or else the contract's, in seconds; None if neither is set."""
    age = requirement.max_age or credential.max_age
    return None if age is None else seconds(age)


def hash_id(binding: Binding, name: str) -> str:
    """Return the secret ID of the hashed field `name`. It cannot clash with a requirement's ID."""
    return f"{binding.consumer.id}.{binding.requirement.name}.{name}"


def hashes_of(
    mesh: Mesh, binding: Binding, secrets: Mapping[str, ResolvedSecret]
) -> Iterator[ResolvedSecret]:
    """Yield a secret for each hashed field, based on the consumer's or the provider's shared secret."""
    requirement, credential = binding.requirement, binding.contract.credential
    if credential is None:
        return
    provision = mesh.modules[mesh.assignments[binding.by].module].provides[binding.contract.name]
    shared = references(provision.serves.get(credential.secret, ()))
    id_ = f"{binding.by}.{shared[0].requirement}" if shared else f"{binding.consumer.id}.{requirement.name}"
    hashed = secrets.get(id_)
    if hashed is None:
        return
    for name, field_ in binding.contract.fields.items():
        if field_.hashed is not None:
            yield ResolvedSecret(
                id=hash_id(binding, name),
                kind="hashed",
                assignment=binding.consumer.id,
                contract=binding.contract.name,
                field=name,
                schema=_narrowed_schema(requirement, name, field_.schema),
                form=field_.hashed[1],
                length=None,
                takes=str(requirement.takes or RotationMode.START),
                rotation=hashed.rotation,
                of=hashed.id,
            )


def consumer_identity(binding: Binding) -> str:
    """Return `${consumer:as}`, the identity of the binding at its provider (B14)."""
    return requirement_identity(binding.consumer, binding.requirement)


def requirement_identity(consumer: Assignment, requirement: Requirement) -> str:
    """Return the recorded name of the requirement's resource, or derive it from the consumer."""
    return requirement.made_as or identity_of(consumer, requirement.as_word)


def _narrowed_schema(requirement: Requirement, field: str, schema: Schema) -> Schema:
    """Return the field's schema after the requirement's `narrow`, which is already validated (A6)."""
    narrowing = requirement.narrow.get(field)
    return schema if narrowing is None else narrow(schema, narrowing)[0]


def _own_secret(mesh: Mesh, binding: Binding) -> ResolvedSecret:
    """Resolve a `secret` requirement, which the vault generates or an operator supplies."""
    requirement, consumer = binding.requirement, binding.consumer
    asks = {name: ask.default for name, ask in binding.contract.asks.items()}
    asks |= {name: _unwrap_literal(value) for name, value in requirement.asks.items()}
    takes = requirement.takes or RotationMode.START
    handed = asks.get("source") == "operator"
    named = (layered_value(mesh, consumer, requirement.name)[1] or requirement.default) if handed else None
    schema = _narrowed_schema(requirement, "value", binding.contract.fields["value"].schema)
    fixed = handed or takes.once
    return ResolvedSecret(
        id=f"{consumer.id}.{requirement.name}",
        kind="handed" if handed else "made",
        assignment=consumer.id,
        contract="secret",
        field="value",
        schema={**schema, "lines": "many"} if asks.get("lines") == "many" else schema,
        form=str(asks.get("form", "alnum")),
        length=asks.get("length"),
        takes=str(takes),
        rotation="never" if fixed else "in-place",
        handed=(named or _handed_name(mesh, consumer, requirement)) if handed else None,
        own=True,
        disposable=consumer.disposable is not None,
        max_age=None
        if fixed or binding.contract.credential is None
        else _max_age(requirement, binding.contract.credential),
    )


def _handed_name(mesh: Mesh, consumer: Assignment, requirement: Requirement) -> str:
    """Return the name of the secret's handed file, which may predate a rename of the requirement."""
    current, first = (f"{consumer.id}.{each}" for each in (requirement.name, requirement.was))
    return first if current not in mesh.handed and first in mesh.handed else current


def _unwrap_literal(value: Json) -> Json:
    """Unwrap a text that consists of one piece, and return other values unchanged."""
    return value[0] if isinstance(value, tuple) and len(value) == 1 else value


def waits_on_provider(mesh: Mesh, binding: Binding) -> bool:
    """Return whether the consumer must wait for a credential or an answer from its provider."""
    if binding.requirement.kind is not ProviderKind.MODULE or binding.requirement.contract == "secret":
        return False
    provision = mesh.modules[mesh.assignments[binding.by].module].provides.get(binding.contract.name)
    if provision is None:
        return False  # an HTTP service, whose address is known in advance
    applied = binding.contract.credential is not None and provision.provisioner is not None
    return applied or bool(provision.answers)
