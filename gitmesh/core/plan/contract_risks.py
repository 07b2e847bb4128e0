"""Find the deployed consumers that an edit of their contract or provider may harm.

A consumer works as long as four things hold: the same provisioner looks after its resource, its credential
stays valid, the provider's answers stay valid, and the values that it reads stay the same. Each is compared
after resolution, so it does not matter which key of which file changed it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache

from msgspec import Struct

from gitmesh.core.contract.compatibility import connection_fields, is_tightened, provisioner_fields
from gitmesh.core.contract.values import DEFAULT_SECRET_LENGTH, generated_length, narrow
from gitmesh.core.definition.reads import module_texts
from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.hosted import is_hosted
from gitmesh.core.model.http_service import is_service_contract
from gitmesh.core.model.mesh import Json, ProviderKind, Provision, Schema
from gitmesh.core.model.reference import references
from gitmesh.core.plan.risks import PlanRisk, RiskKind
from gitmesh.core.resolve.bindings import (
    Binding,
    ResolvedSecret,
    generation_of,
    runtime_fields,
    waits_on_provider,
)
from gitmesh.core.resolve.fields import Value, scalar_text
from gitmesh.core.resolve.resolver import Resolution


class _Use(Struct, frozen=True):
    """A consumer's use of a provider in one commit."""

    resolution: Resolution
    binding: Binding

    @property
    def id(self) -> str:
        return f"{self.binding.consumer.id}.{self.binding.requirement.name}"

    @property
    def secret(self) -> ResolvedSecret | None:
        return self.resolution.secrets.get(self.id)

    @property
    def provision(self) -> Provision:
        return _provision_of(self.resolution, self.binding.by, self.binding.contract.name)

    def provisioning(self) -> dict[str, Json]:
        """Return the settings that decide who creates the resource and its credential, by key."""
        resolution, provider = self.resolution, self.binding.by
        credential, provisioner = self.binding.contract.credential, self.provision.provisioner
        settings: dict[str, Json] = {"contract": self.binding.contract.name}
        if credential is not None:
            settings |= {
                "credential.by": self.secret.kind if self.secret else "shared",
                "credential.login": credential.login is not None,
                "credential.check": credential.check,
            }
        if provisioner is not None:
            target = resolution.bindings.get((provider, provisioner.at or ""))
            settings |= {
                "provisioner.adapter": provisioner.adapter,
                "provisioner.hosted": is_hosted(self.provision),
                "provisioner.at": target and target.requirement.asks.get("listens"),
                "provisioner.login": provisioner.login,
                "provisioner.admin": resolution.record.known_as(f"{provider}.{provisioner.admin}"),
            }
        return settings

    def program_inputs(self) -> set[str]:
        """Return the files in which a module's own provisioner receives asks and served fields."""
        contract = self.binding.contract
        served = {f"serves/{name}" for name in provisioner_fields(contract, self.provision)}
        return served | {f"asks/{name}" for name in contract.asks}

    def answer_schemas(self) -> dict[str, Schema]:
        fields, narrowing = self.binding.contract.fields, self.binding.requirement.narrow
        names = runtime_fields(self.resolution.mesh, self.binding)
        return {name: narrow(fields[name].schema, narrowing.get(name, {}))[0] for name in names}

    def read_fields(self) -> set[str]:
        """Return the fields that the consumer's module refers to."""
        module = configured_module(self.resolution.mesh, self.binding.consumer)
        refs = (ref for usage in module_texts(module) for ref in references(usage.text))
        names = {ref.field for ref in refs if ref.requirement == self.binding.requirement.name}
        return names & self.binding.contract.fields.keys()

    def value(self, name: str) -> Value:
        """Return a field or ask. A port is the same whether it is served as a number or as text."""
        value = self.resolution.reader.field(self.binding.consumer.id, self.binding.requirement.name, name)
        return scalar_text(value) if isinstance(value, int) else value


def contract_risks(old: Resolution, new: Resolution, moved: Mapping[str, str]) -> Iterator[PlanRisk]:
    """Yield the risks to consumers that keep their provider. `moved` maps old assignment IDs to new ones."""
    old_ids = {id_: was for was, id_ in moved.items()}
    is_edited = cache(lambda provider, contract: _is_offer_edited(old, new, provider, contract))
    for (id_, name), binding in new.bindings.items():
        is_call = is_service_contract(new.mesh, binding.contract.name)  # see `caller_risks`
        if binding.requirement.kind is not ProviderKind.MODULE or is_call:
            continue
        was = old_ids.get(id_, id_)
        earlier = old.bindings.get((was, name)) or old.bindings.get((was, binding.requirement.was or name))
        if earlier is None or moved.get(earlier.by, earlier.by) != binding.by:
            continue
        before, after = _Use(old, earlier), _Use(new, binding)
        yield from _credential_risks(before, after)
        if binding.contract.name == "secret" or earlier.by != binding.by:
            continue  # a provider that moves changes its address, and has risks of its own
        is_renamed = earlier.contract.name != binding.contract.name
        if is_renamed or is_edited(binding.by, binding.contract.name):
            yield from _provisioning_risks(before, after)
            yield from _answer_risks(before, after)
            yield from _value_risks(before, after) if before.id == after.id else ()
        elif earlier.requirement.narrow != binding.requirement.narrow:
            yield from _answer_risks(before, after)


def _provision_of(resolution: Resolution, provider: str, contract: str) -> Provision:
    mesh = resolution.mesh
    return mesh.modules[mesh.assignments[provider].module].provides[contract]


def _is_offer_edited(old: Resolution, new: Resolution, provider: str, contract: str) -> bool:
    """Return whether the contract, the provision or an operator's value that it serves has changed."""
    provision = _provision_of(new, provider, contract)
    if old.mesh.contracts[contract] != new.mesh.contracts[contract]:
        return True
    if _provision_of(old, provider, contract) != provision:
        return True
    if is_hosted(provision):
        return False  # the settings of a hosted server have risks of their own
    served = {(provider, ref.requirement) for text in provision.serves.values() for ref in references(text)}
    return any(
        old.bindings[key].fields != new.bindings[key].fields
        for key in served
        if key in old.bindings and key in new.bindings
        if new.bindings[key].requirement.kind is ProviderKind.OPERATOR
    )


def _provisioning_risks(before: _Use, after: _Use) -> Iterator[PlanRisk]:
    if before.secret is None and not waits_on_provider(before.resolution.mesh, before.binding):
        return  # the provider keeps nothing that the consumer could lose
    old, new = before.provisioning(), after.provisioning()
    if changed := [key for key in old | new if old.get(key) != new.get(key)]:
        yield PlanRisk(RiskKind.PROVISIONING_CHANGED, after.id, ", ".join(changed))


def _credential_risks(before: _Use, after: _Use) -> Iterator[PlanRisk]:
    old, new = before.secret, after.secret
    if old is None or new is None or old == new:
        return
    if old.logins and new.logins and len({*old.logins}) != len({*new.logins}):
        yield PlanRisk(RiskKind.LOGIN_RENAMED, new.id, after.binding.by)
    if is_tightened(_known_schema(old), new.schema) and not _is_replaced_or_checked(before, old, after, new):
        yield _outdated_secret_risk(before, after, new)


def _known_schema(secret: ResolvedSecret) -> Schema:
    """Return the secret's schema, with the length that the vault gives to a consumer's credential.

    That is only a lower bound, because the value may date from a schema that demanded more.
    """
    if secret.kind != "made" or secret.own:
        return secret.schema
    length = generated_length(secret.schema, secret.length or DEFAULT_SECRET_LENGTH)
    return {**secret.schema, "minLength": length}


def _is_replaced_or_checked(before: _Use, old: ResolvedSecret, after: _Use, new: ResolvedSecret) -> bool:
    """Return whether this commit replaces the value, or `check_fixed_secrets` has found that it fits."""
    old_mesh, new_mesh = before.resolution.mesh, after.resolution.mesh
    if new.handed is not None:
        return old_mesh.handed.get(old.handed or "") != new_mesh.handed.get(new.handed)
    is_checked = new.own and new.rotation == "never"
    return is_checked or generation_of(new_mesh, new) > generation_of(old_mesh, old)


def _outdated_secret_risk(before: _Use, after: _Use, secret: ResolvedSecret) -> PlanRisk:
    if secret.handed is not None:
        return PlanRisk(RiskKind.SECRET_OUTDATED, secret.id, f"gitmesh hand {secret.handed}")
    if secret.rotation == "never":
        return PlanRisk(RiskKind.SECRET_STUCK, secret.id)
    if secret.own:
        return PlanRisk(RiskKind.SECRET_OUTDATED, secret.id, f"gitmesh rotate {secret.id}")
    old_field = before.binding.contract.fields[before.secret.field if before.secret else secret.field]
    affects_all = is_tightened(old_field.schema, after.binding.contract.fields[secret.field].schema)
    command = f"gitmesh rotate --all-of {after.binding.by}" if affects_all else f"gitmesh rotate {secret.id}"
    is_seamless = secret.rotation == "two"
    return PlanRisk(
        RiskKind.SECRET_OUTDATED if is_seamless else RiskKind.ONLY_LOGIN_OUTDATED, secret.id, command
    )


def _answer_risks(before: _Use, after: _Use) -> Iterator[PlanRisk]:
    """Yield the fields for which the published answer may be rejected. It must have exactly the new ones."""
    old, new = before.answer_schemas(), after.answer_schemas()
    changed = old.keys() ^ new.keys() if new else set()
    changed |= {name for name in old.keys() & new.keys() if is_tightened(old[name], new[name])}
    if changed:
        yield PlanRisk(RiskKind.ANSWER_OUTDATED, after.id, ", ".join(sorted(changed)))


def _value_risks(before: _Use, after: _Use) -> Iterator[PlanRisk]:
    changed = {*_changed_fields(before, after), *_changed_defaults(before, after)}
    if before.provision.provisioner is not None and before.provision.provisioner.adapter == "exec":
        changed |= before.program_inputs() - after.program_inputs()  # the program may still read them
    if changed:
        yield PlanRisk(RiskKind.FIELD_CHANGED, after.id, ", ".join(sorted(changed)))


def _changed_fields(before: _Use, after: _Use) -> Iterator[str]:
    """Yield the fields whose value the consumer, or its login check, no longer receives."""
    contract, still_read = after.binding.contract, after.read_fields()
    for name in before.read_fields():
        if name in still_read:
            successors = {name}
        elif name not in contract.fields or still_read - before.binding.contract.fields.keys():
            successors = still_read  # the field may have been renamed
        else:
            continue
        if before.value(name) not in map(after.value, successors):
            yield name
    for name in connection_fields(before.binding.contract):
        if name not in connection_fields(contract) or before.value(name) != after.value(name):
            yield name


def _changed_defaults(before: _Use, after: _Use) -> Iterator[str]:
    """Yield the asks that the consumer leaves to a default that has changed."""
    binding, old_asks = after.binding, before.binding.contract.asks
    for name, ask in binding.contract.asks.items():
        is_set = (
            name in binding.requirement.asks
            or f"{binding.requirement.name}.{name}" in binding.consumer.values
        )
        if name in old_asks and not is_set and ask.default != old_asks[name].default:
            yield name
