"""Check the clients that assignments set for an external OpenID Connect provider."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.model.ids import module_of
from gitmesh.core.model.oidc_client import CLIENT_ID, CLIENT_SECRET, client_settings
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.resolve.bindings import Binding, missing_value_refusal, value_type_refusal
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_own_clients(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a client that is incomplete or mistyped, or that its provider would not know."""
    for binding in draft.bindings.values():
        if binding.contract.name == "oidc":
            yield from _check_client(draft, binding)


def _check_client(draft: ResolutionDraft, binding: Binding) -> Iterator[Refusal]:
    consumer, requirement = binding.consumer, binding.requirement
    schemas = {f"{requirement.name}.{name}": each for name, each in client_settings(binding.contract).items()}
    written = [key for key in schemas if key in consumer.values]
    if not written:
        return
    id_key, secret_key = f"{requirement.name}.{CLIENT_ID}", f"{requirement.name}.{CLIENT_SECRET}"
    is_external = CLIENT_SECRET in draft.mesh.modules[module_of(binding.by)].provides["oidc"].serves
    for key in written:
        subject, value = f"{consumer.id}.{key}", consumer.values[key]
        at = replace(consumer.at.child("values", key), shown=key != secret_key)
        if not is_external:
            fix = Fix("remove the value", f"gitmesh set {consumer.id} {key} --unset")
            message = f"{binding.by} already creates a client for each application"
            yield Refusal(Code.KEY_UNKNOWN, subject, message, at, answers=(fix,))
        elif refusal := value_type_refusal(consumer, requirement, at, schemas[key], value):
            yield refusal
    if is_external and id_key not in written:
        yield missing_value_refusal(consumer, requirement, id_key, {"type": "string"})
    if is_external and secret_key not in written:
        fix = Fix("supply the client's secret", f"gitmesh set {consumer.id} {secret_key} --secret")
        yield replace(missing_value_refusal(consumer, requirement, secret_key, {}), answers=(fix,))
