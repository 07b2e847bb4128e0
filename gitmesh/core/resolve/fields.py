"""Read the fields of bindings and fill references, for consumers and providers (A4, A9, B19, B20)."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import quote

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.contract.values import check_value
from gitmesh.core.definition.reads import literal_value, tree_references
from gitmesh.core.model.declaration import (
    AnswerHole,
    FillableText,
    Hole,
    LoginHole,
    SecretHole,
    TextWithHoles,
)
from gitmesh.core.model.hostname import canonical_hostname
from gitmesh.core.model.http_service import provision_of
from gitmesh.core.model.identity import dns_label
from gitmesh.core.model.mesh import (
    Assignment,
    ContractParameter,
    FieldName,
    Json,
    Mesh,
    ProviderKind,
    Requirement,
    Tree,
)
from gitmesh.core.model.oidc_client import CLIENT_SECRET, client_settings, secret_requirement_name
from gitmesh.core.model.reference import Ref, Text, references
from gitmesh.core.model.refusal import Code, Cost, Fix, Put, Refusal, RelatedPlace
from gitmesh.core.model.route import PROXIES
from gitmesh.core.resolve.bindings import (
    Binding,
    consumer_identity,
    hash_id,
    missing_value_refusal,
    value_type_refusal,
)

Value = Json
"""A JSON value, or `TextWithHoles` text."""


class UnreadableFieldError(Exception):
    """A field cannot be read. `refusal` is None if the cause was already refused."""

    def __init__(self, refusal: Refusal | None) -> None:
        super().__init__(refusal)
        self.refusal = refusal


class FieldReader(Struct, frozen=True):
    """A reader of bound fields. It caches nothing, because texts are short and requirements few."""

    mesh: Mesh
    bindings: Mapping[tuple[str, str], Binding]

    def field(self, assignment: str, requirement: str, name: str) -> Value:
        """Return a field or ask as its consumer sees it, or raise `UnreadableFieldError`."""
        binding = self.bindings.get((assignment, requirement))
        if binding is None:
            raise UnreadableFieldError(None)
        if binding.requirement.kind is not ProviderKind.MODULE:
            return self._local_field(binding, name)
        if name in binding.contract.asks:
            return self.ask(binding, name)
        return self._module_field(binding, name)

    def ask(self, binding: Binding, name: str) -> Value:
        """Return an ask's value from the operator, the module or the contract's default."""
        requirement, ask = binding.requirement, binding.contract.asks[name]
        if ask.from_operator:
            return self._read_operator_ask(binding, ask, name)
        if name not in requirement.asks:
            if not ask.has_default:
                raise UnreadableFieldError(None)
            return ask.default
        tree = requirement.asks[name]
        value = self.tree(tree, binding.consumer.id)
        if read := tree_references(tree):
            if self.mesh.assignments[binding.by].node != binding.consumer.node:
                self._check_reach(binding, binding.consumer, read)
            problem = None if isinstance(value, TextWithHoles) else check_value(ask.schema, value)
            if problem is not None:
                raise UnreadableFieldError(_ask_type_refusal(binding, name, problem))
        return value

    def text(self, text: Text, assignment: str, consumer: Binding | None = None) -> FillableText:
        """Fill the references in an assignment's `text`. `${consumer:…}` refers to `consumer`."""
        return join_text(
            [
                each if isinstance(each, str) else self._read_reference(each, assignment, consumer)
                for each in text
            ]
        )

    def value(self, text: Text, assignment: str, consumer: Binding | None = None) -> Value:
        """Fill the references in `text`, keeping the value's type if the text is a single reference."""
        if len(text) == 1 and isinstance(text[0], Ref):
            return self._read_reference(text[0], assignment, consumer)
        return self.text(text, assignment, consumer)

    def tree(self, tree: Tree, assignment: str, consumer: Binding | None = None) -> Value:
        """Fill the references in every text of a structured value."""
        if isinstance(tree, tuple):
            return self.value(tree, assignment, consumer)
        if isinstance(tree, list):
            return [self.tree(each, assignment, consumer) for each in tree]
        if isinstance(tree, Mapping):
            return {key: self.tree(each, assignment, consumer) for key, each in tree.items()}
        return tree

    def login(self, binding: Binding) -> FillableText:
        """Return the consumer's login name, or an empty string if the contract has none."""
        credential = binding.contract.credential
        if credential is None or credential.login is None:
            return ""
        return as_text(self._module_field(binding, credential.login))

    def _read_reference(self, ref: Ref, assignment: str, consumer: Binding | None) -> Value:
        if ref.requirement != "consumer":
            return self.field(assignment, ref.requirement, ref.field)
        if consumer is None:
            raise UnreadableFieldError(None)
        if ref.field == "as":
            identity = consumer_identity(consumer)
            return dns_label(identity) if ref.alphabet == "dns" else identity
        if ref.field == "login":
            return TextWithHoles((LoginHole(_secret_id(consumer)),))
        return self.field(consumer.consumer.id, consumer.requirement.name, ref.field)

    def _local_field(self, binding: Binding, name: str) -> Value:
        """Return a host, mesh or operator field, or raise `UnreadableFieldError` if it is not set."""
        if name in binding.fields:
            return binding.fields[name]
        requirement, node = binding.requirement, self.mesh.nodes[binding.consumer.node]
        where = self.mesh.at if requirement.kind is ProviderKind.MESH else node.at
        setting = f"machine: {{{name}: …}}" if name in ("arch", "cpus", "memory") else f"{name}:"
        fix = Fix(f"set `{setting}` in {where.file}")
        if name in ("public", "domain"):
            types = {"<HOST>": {"type": "string", "format": "hostname"}}
            fix = Fix(fix.text, edits=(Put(where.child(name), "<HOST>"),), types=types)
        raise UnreadableFieldError(
            Refusal(
                Code.VALUE_MISSING,
                f"{binding.consumer.id}.{requirement.name}",
                f"the module reads `{name}`, but {where.file} does not set it",
                where,
                f"no `{name}`",
                related=(RelatedPlace(requirement.at, "required here"),),
                answers=(fix,),
            )
        )

    def _module_field(self, binding: Binding, name: str) -> Value:
        """Return a provider's field: a derived or served value, or a hole that the node fills."""
        contract, provider = binding.contract, self.mesh.assignments[binding.by]
        declared = contract.fields[name]
        provision = provision_of(self.mesh, provider, contract.name)
        serves = {} if provision is None else provision.serves
        if provider.replicas and (contract.name, name) == ("route", PROXIES):
            nodes = self.mesh.nodes.keys() & {provider.node, *provider.replicas}
            return ",".join(self.mesh.nodes[each].address for each in sorted(nodes))
        match declared.derived, declared.schema.get("type"):
            case (FieldName(source),), "integer" | "boolean":  # a renamed field keeps its type
                return self.field(binding.consumer.id, binding.requirement.name, source)
        if declared.derived is not None:
            return self._derived_field(binding, declared.derived)
        if declared.hashed is not None:
            return TextWithHoles((SecretHole(hash_id(binding, name)),))
        consumer, requirement = binding.consumer, binding.requirement
        if name in client_settings(contract) and (key := f"{requirement.name}.{name}") in consumer.values:
            if name == CLIENT_SECRET:
                return self.field(consumer.id, secret_requirement_name(requirement), "value")
            return consumer.values[key]
        if name in serves:
            if provider.node != binding.consumer.node:
                self._check_reach(binding, provider, references(serves[name]))
            return self.value(serves[name], provider.id, binding)
        if contract.credential is not None and name == contract.credential.secret:
            return TextWithHoles((SecretHole(_secret_id(binding)),))
        if contract.credential is not None and name == contract.credential.login:
            return TextWithHoles((LoginHole(_secret_id(binding)),))
        if "default" in declared.schema and provision is not None and name not in provision.answers:
            return declared.schema["default"]
        return TextWithHoles((AnswerHole(provider.id, _secret_id(binding), name),))

    def _derived_field(self, binding: Binding, pattern: tuple[str | FieldName, ...]) -> FillableText:
        """Fill a derived field's template, percent-encoding the values if the template is a URL."""
        url = any(isinstance(each, str) and "://" in each for each in pattern)
        pieces: list[Value] = []
        for each in pattern:
            if isinstance(each, str):
                pieces.append(each)
                continue
            value = self.field(binding.consumer.id, binding.requirement.name, each.name)
            ask = binding.contract.asks.get(each.name)
            is_path = ask is not None and ask.schema.get("format") == "url-path"
            pieces.append(url_encoded(value) if url and not is_path else value)
        return join_text(pieces)

    def _read_operator_ask(self, binding: Binding, ask: ContractParameter, name: str) -> Value:
        requirement, consumer = binding.requirement, binding.consumer
        key = f"{requirement.name}.{name}"
        if key not in consumer.values:
            if ask.has_default:
                return literal_value(requirement.asks[name]) if name in requirement.asks else ask.default
            raise UnreadableFieldError(missing_value_refusal(consumer, requirement, key, ask.schema))
        value = consumer.values[key]
        if refusal := value_type_refusal(
            consumer, requirement, consumer.at.child("values", key), ask.schema, value
        ):
            raise UnreadableFieldError(refusal)
        return canonical_hostname(value) if ask.schema.get("format") == "hostname" else value

    def _check_reach(self, binding: Binding, owner: Assignment, read: tuple[Ref, ...]) -> None:
        """Raise `UnreadableFieldError` if `read` passes a local port of `owner` to another node."""
        requires = self.mesh.modules[owner.module].requires
        for ref in read:
            port = requires.get(ref.requirement)
            if port is not None and port.contract == "port" and port.asks.get("reach") == "local":
                raise UnreadableFieldError(_local_port_refusal(binding, owner, port))


def join_text(pieces: list[Value]) -> FillableText:
    """Concatenate values into a string, or into `TextWithHoles` if any has a hole."""
    flat: list[str | Hole] = []
    for piece in pieces:
        for each in piece.pieces if isinstance(piece, TextWithHoles) else (scalar_text(piece),):
            if isinstance(each, str) and flat and isinstance(flat[-1], str):
                flat[-1] += each
            else:
                flat.append(each)
    if all(isinstance(each, str) for each in flat):
        return "".join(each for each in flat if isinstance(each, str))
    return TextWithHoles(tuple(each for each in flat if each != ""))


def as_text(value: Value) -> FillableText:
    """Convert a scalar to a string, and return text with holes unchanged."""
    return value if isinstance(value, TextWithHoles) else scalar_text(value)


def scalar_text(value: Json) -> str:
    """Return a string, boolean or integer as text. Raise `UnreadableFieldError` for other values."""
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    raise UnreadableFieldError(None)


def url_encoded(value: Value) -> Value:
    """Percent-encode a value, marking its holes to be encoded when they are filled."""
    if isinstance(value, TextWithHoles):
        return TextWithHoles(
            tuple(
                quote(each, safe="") if isinstance(each, str) else replace(each, url=True)
                for each in value.pieces
            )
        )
    return quote(scalar_text(value), safe="")


def _secret_id(binding: Binding) -> str:
    return binding.borrowed or f"{binding.consumer.id}.{binding.requirement.name}"


def _local_port_refusal(binding: Binding, owner: Assignment, port: Requirement) -> Refusal:
    return Refusal(
        Code.LOCAL_PORT_LEAVES,
        f"{binding.consumer.id}.{binding.requirement.name}",
        f"{owner.id}.{port.name} is a local port, but {binding.consumer.id} and {binding.by} are on "
        "different nodes",
        binding.consumer.at,
        related=(RelatedPlace(port.at, "`reach: local`"),),
        answers=(
            Fix(
                "set `reach: mesh` for the port, or assign both modules to the same node",
                edits=(Put(port.at.child("reach"), "mesh"),),
                cost=Cost.WIDENS_ACCESS,
            ),
        ),
    )


def _ask_type_refusal(binding: Binding, name: str, problem: str) -> Refusal:
    requirement = binding.requirement
    return Refusal(
        Code.ASK_TYPE,
        f"{binding.consumer.id}.{requirement.name}.{name}",
        problem,
        requirement.at.child(name),
        related=(RelatedPlace(binding.contract.at.child("asks", name), "the type is defined here"),),
        answers=(Fix(f"use a value that the contract `{binding.contract.name}` allows"),),
    )
