"""Refuse connections and supplied secrets that cross environments (B24, B25). `choose` covers bindings."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from gitmesh.core.model.backup import CREDENTIAL
from gitmesh.core.model.container_settings import settings_of
from gitmesh.core.model.declaration import SecretHole, TextWithHoles, holes
from gitmesh.core.model.mesh import PRODUCTION, Mesh
from gitmesh.core.model.oidc_client import client_settings
from gitmesh.core.model.refusal import Code, Fix, Refusal, RelatedPlace
from gitmesh.core.model.replicas import lead_of
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.choose import share_fix
from gitmesh.core.resolve.connections import extra_destinations, port_bindings, port_destinations
from gitmesh.core.resolve.fields import UnreadableFieldError
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_crossings(draft: ResolutionDraft) -> Iterator[Refusal]:
    if any(each.environment != PRODUCTION for each in draft.demand.assignments):
        yield from _check_connections(draft)
        yield from _check_secrets(draft)


def _check_connections(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse `connects` to another environment's port, whether it is given by name or by number."""
    owners = {
        (each.node, each.port, each.protocol): draft.mesh.assignments[lead_of(draft.mesh, port.consumer.id)]
        for port in port_bindings(draft.reader, draft.replicas)
        for each in port_destinations(port)
    }
    for id_, destinations in extra_destinations(draft.reader, draft.replicas).items():
        source = draft.mesh.assignments[id_]
        reached = (owners.get((each.node, each.port, each.protocol)) for each in sorted(destinations))
        foreign = {each.id: each for each in reached if each and not each.serves(source.environment)}
        for target in foreign.values():
            yield Refusal(
                Code.ENVIRONMENT_CROSSED,
                f"{id_}.connects",
                f"this service is in `{source.environment}`, but {target.id} is in `{target.environment}` "
                "and is not shared",
                source.at.child("connects"),
                related=(RelatedPlace(target.at, "the destination"),),
                answers=(Fix(f"name a SERVICE@NODE in `{source.environment}`"), share_fix(target)),
            )


def _check_secrets(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse each supplied secret once per environment that reads it besides its owner."""
    mesh = draft.mesh
    used_by_mesh = {CREDENTIAL, *(each.credential for each in mesh.registries.values())}
    readers: dict[str, dict[str, Binding]] = {}
    for binding in draft.bindings.values():
        for name in supplied_secrets(draft, binding):
            # A name without a file has its own refusal, and must not be quoted: it may be the secret itself.
            if name in mesh.handed and name not in mesh.shared_secrets:
                readers.setdefault(name, {}).setdefault(binding.consumer.environment, binding)

    for name, by_environment in readers.items():
        if name in used_by_mesh:
            home, owner = PRODUCTION, "the mesh itself"
        else:
            home = PRODUCTION if PRODUCTION in by_environment else min(by_environment)
            owner = f"{by_environment[home].consumer.id} in `{home}`"
        for environment in sorted(by_environment.keys() - {home}):
            reader = by_environment[environment]
            yield Refusal(
                Code.SECRET_CROSSED,
                f"{reader.consumer.id}.{reader.requirement.name}",
                f"`{environment}` would read the supplied secret `{name}`, which {owner} uses",
                reader.consumer.at,
                related=(RelatedPlace(reader.requirement.at, "required here"),),
                answers=(
                    own_secret_fix(mesh, reader, name),
                    Fix("let every environment read it", f"gitmesh hand {name} --shared"),
                ),
            )


def supplied_secrets(draft: ResolutionDraft, binding: Binding) -> Iterator[str]:
    """Yield the supplied secrets that a requirement names, or that its provider passes on."""
    for field in (name for name, each in binding.contract.fields.items() if each.secret):
        with suppress(UnreadableFieldError):  # it has its own refusal
            value = draft.reader.field(binding.consumer.id, binding.requirement.name, field)
            for hole in holes(value) if isinstance(value, TextWithHoles) else ():
                secret = draft.secrets.get(hole.secret) if isinstance(hole, SecretHole) else None
                if secret and secret.handed:
                    yield secret.handed


def own_secret_fix(mesh: Mesh, reader: Binding, secret: str) -> Fix:
    consumer, name = reader.consumer, reader.requirement.name
    module, environment = consumer.source_module, consumer.environment
    if client_settings(reader.contract):
        meanwhile = f"; until then, pass `--without {name}`" if reader.requirement.optional else ""
        return Fix(f"set the service's own `{name}.client-id` and `{name}.client-secret`{meanwhile}")
    if reader.contract.name != "secret":
        return Fix(f"give `{environment}` its own provider, because {reader.by} passes the secret on")

    def set_command(key: str, value: str) -> str:
        if key in consumer.values:
            return f"gitmesh set {consumer.id} {key}{value}"
        return f"gitmesh set {module} {key}{value} --environment {environment}"

    text = f"give `{environment}` its own value"
    if name in mesh.modules[consumer.module].requires:
        own = f"{module}-{environment}-{name}"
        return Fix(text, f"gitmesh hand --new {own} && {set_command(name, f'={own}')}")
    keys = [each.key.text for each in settings_of(mesh, consumer) if each.secret == secret]
    keys += (key for key, value in consumer.values.items() if value == secret)
    return Fix(text, set_command(keys[0], " --secret") if keys else None)
