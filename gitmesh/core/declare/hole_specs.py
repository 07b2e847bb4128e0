"""Describe the secrets and provider answers with which a node fills its declaration's holes."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from gitmesh.core.contract.values import narrow
from gitmesh.core.model.declaration import (
    AnswerHole,
    AnswersSpec,
    Declaration,
    Hole,
    SecretHole,
    SecretSpec,
    assignment_holes,
    holes,
)
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import (
    RotationMode,
    Schema,
)
from gitmesh.core.resolve.bindings import (
    Binding,
    ResolvedSecret,
    runtime_fields,
)
from gitmesh.core.resolve.resolver import Resolution


def with_hole_specs(resolution: Resolution, bare: Declaration) -> Declaration:
    """Return the declaration with specs for the secrets and answers that it uses."""
    own = [each.credential for each in bare.registries.values() if each.credential is not None]
    found = (
        *(hole for text in own for hole in holes(text)),
        *(hole for spec in bare.assignments.values() for hole in assignment_holes(spec)),
    )
    presents = {hole.secret for hole in found if not isinstance(hole, AnswerHole)}
    presents |= bare.backup.secrets if bare.backup else set()
    local_keys = set()  # lending such a key must not lift the checks that protect its owner's data
    for id_, spec in bare.assignments.items():
        lead = spec.lead or id_
        for name in resolution.mesh.assignments[lead].keys_from:
            if not spec.lead:
                presents.add(f"{id_}.{name}")  # or the vault would drop the key of the service's earlier data
            if node_of(borrowed := resolution.bindings[lead, name].borrowed) == bare.node:
                local_keys.add(borrowed)
    provisions = [each for spec in bare.assignments.values() for each in spec.provides.values()]
    applies = {
        consumer.secret
        for provision in provisions
        if provision.adapter is not None
        for consumer in provision.consumers
        if consumer.secret is not None
    }
    admins = {each.admin for each in provisions if each.admin is not None}
    secret_ids = sorted((presents | applies | admins) & resolution.secrets.keys())
    lent_secrets = _lent_secrets(resolution, bare) - local_keys
    return replace(
        bare,
        secrets={
            each: _secret_spec(
                resolution.secrets[each], bare.node, each in presents, each in applies, each in lent_secrets
            )
            for each in secret_ids
        },
        answers=_build_answer_specs(resolution, found),
    )


def _lent_secrets(resolution: Resolution, bare: Declaration) -> set[str]:
    """Return the IDs of providers' own secrets that other assignments on this node read."""
    return {
        hole.secret
        for id_, spec in bare.assignments.items()
        for hole in assignment_holes(spec)
        if isinstance(hole, SecretHole)
        and resolution.secrets[hole.secret].own
        and resolution.secrets[hole.secret].assignment != id_
    }


def _secret_spec(
    secret: ResolvedSecret, node: str, presents: bool, applies: bool, is_lent: bool
) -> SecretSpec:
    """Build the spec of a secret that a node logs in with (`presents`) or sets (`applies`).

    `is_lent` means that another assignment on the node reads it too, which forces `takes: start`.
    """
    if secret.own:
        role = "own" if secret.assignment.endswith(f"@{node}") else "present"
    elif applies:
        role = "apply+present" if presents else "apply"
    else:
        role = "present"
    # `takes` describes only the owner. Consumers of a lent secret read it at start.
    takes = str(RotationMode.START) if is_lent else secret.takes
    return SecretSpec(
        assignment=secret.assignment,
        field=secret.field,
        schema=secret.schema,
        role=role,
        takes=takes,
        by=secret.applier,
        logins=secret.logins,
        disposable=secret.disposable,
    )


def _build_answer_specs(resolution: Resolution, found: Iterable[Hole]) -> dict[str, AnswersSpec]:
    answers = {}
    for to in sorted({hole.to for hole in found if isinstance(hole, AnswerHole)}):
        assignment, _, requirement = to.partition(".")
        binding = resolution.bindings[assignment, requirement]
        fields = answer_schemas(resolution, binding)
        node = resolution.mesh.assignments[binding.by].node
        answers[to] = AnswersSpec(binding.by, node, fields, resolution.mesh.rotations.get(to, 0))
    return answers


def answer_schemas(resolution: Resolution, binding: Binding) -> dict[str, Schema]:
    return {
        name: narrow(binding.contract.fields[name].schema, binding.requirement.narrow.get(name, {}))[0]
        for name in runtime_fields(resolution.mesh, binding)
    }
