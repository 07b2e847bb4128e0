"""Protect secrets that can never change, such as keys that encrypt stored data (G8, D7).

The record stores how each was generated, so a commit that disallows the existing value is refused.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from gitmesh.core.contract.values import (
    ALPHABETS,
    DEFAULT_SECRET_LENGTH,
    can_be_generated,
    check_value,
    generated_length,
)
from gitmesh.core.model.mesh import Assignment, Mesh, Schema
from gitmesh.core.model.record import AssignmentRecord, FixedSecret
from gitmesh.core.model.refusal import At, Code, Cost, Fix, Refusal, RelatedPlace, drop_fix
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.resolve.bindings import ResolvedSecret
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

_MAX_FIXES = 8


def generation_settings(secret: ResolvedSecret) -> FixedSecret:
    """Return the form and length with which the vault generates the secret."""
    return FixedSecret(secret.form, generated_length(secret.schema, secret.length or DEFAULT_SECRET_LENGTH))


def check_fixed_secrets(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse schemas that exclude a fixed secret's current value, once per module requirement."""
    mesh, before = draft.mesh, draft.demand.known
    unfit: dict[tuple[str, str], list[tuple[Assignment, str]]] = {}
    conflicts: dict[tuple[str, str, FixedSecret], str] = {}  # a module's assignments share its schemas
    for id_, entry in draft.entries.items():
        assignment, previous = mesh.assignments[id_], before.of(id_)
        named = () if isinstance(assignment.fresh, bool) else assignment.fresh
        for name in entry.secrets:
            if name in named:
                yield from _check_fresh_count(mesh, assignment, previous, name)
            if name in previous.secrets and (name not in named or name in previous.fresh):
                if (key := (assignment.module, name, previous.secrets[name])) not in conflicts:
                    conflicts[key] = _schema_conflict(draft.secrets[f"{id_}.{name}"].schema, key[2])
                if why := conflicts[key]:
                    unfit.setdefault((assignment.module, name), []).append((assignment, why))
    for (_, name), group in unfit.items():
        yield _secret_unfit_refusal(mesh, name, group)


def counts_regenerations(mesh: Mesh, secret: str) -> bool:
    """Return whether the secret's number in rotations.yaml counts `fresh` instead of rotations."""
    id_, _, name = secret.partition(".")
    fresh = mesh.assignments[id_].fresh
    return not isinstance(fresh, bool) and name in fresh and mesh.rotations.get(secret, 0) > 1


def _check_fresh_count(
    mesh: Mesh, assignment: Assignment, previous: AssignmentRecord, name: str
) -> Iterator[Refusal]:
    """Refuse a repeated `fresh` of a secret unless rotations.yaml has the matching count.

    A revert could restore `fresh` and cost the data its key, but cannot restore a count that never existed.
    """
    secret, newly_fresh = f"{assignment.id}.{name}", name not in previous.fresh
    count = previous.begun.get(name, 0) + newly_fresh
    if mesh.rotations.get(secret) == count:
        return
    if newly_fresh and count > 1:
        yield Refusal(
            Code.MOVED_LEFTOVER,
            secret,
            f"`fresh` would regenerate `{name}` again, but existing data may need the current value",
            assignment.at.child("fresh"),
            answers=(
                Fix(f"keep the value: remove `{name}` from `fresh` in {assignment.at.file}"),
                Fix(
                    f"if no data needs the value, also set `{secret}: {count}` in rotations.yaml",
                    cost=Cost.LOSES_DATA,
                ),
            ),
        )
    elif counts_regenerations(mesh, secret):
        yield Refusal(
            Code.ROTATION_REFUSED,
            secret,
            "this secret cannot be rotated: the module does not accept a new value",
            At("rotations.yaml", (secret,)),
            answers=(drop_fix("remove the line from rotations.yaml"),),
        )


def _schema_conflict(schema: Schema, secret: FixedSecret) -> str:
    """Return why no value generated as `secret` satisfies `schema`, or an empty string if some do."""
    if generated_length(schema, secret.length) == secret.length and can_be_generated(
        schema, secret.form, secret.length
    ):
        return ""
    alphabet = ALPHABETS[secret.form]
    return (
        check_value(schema, (alphabet * secret.length)[: secret.length]) or "no value of that form is valid"
    )


def _secret_unfit_refusal(mesh: Mesh, name: str, group: Sequence[tuple[Assignment, str]]) -> Refusal:
    (first, why), others = group[0], [each.id for each, _ in group[1:]]
    also = f" (also for {first_and_more(others)})" if others else ""
    return Refusal(
        Code.SECRET_UNFIT,
        f"{first.id}.{name}",
        f"existing data needs the secret's current value{also}, but this commit does not allow that value: "
        f"{why}",
        mesh.modules[first.module].requires[name].at,
        related=(RelatedPlace(first.at, "the data belongs to this assignment"),),
        answers=(
            Fix("allow the current value; use `length` and `form` to control how new values are generated"),
            *_regenerate_fixes(name, [each for each, _ in group]),
        ),
    )


def _regenerate_fixes(name: str, assignments: Sequence[Assignment]) -> Iterable[Fix]:
    for each in assignments[:_MAX_FIXES]:
        text = f"if no data of {each.id} needs the secret, regenerate it"
        yield Fix(text, f"gitmesh assign {each.module} {each.node} --fresh {name}")
    if len(assignments) > _MAX_FIXES:
        yield Fix(f"repeat for the {len(assignments) - _MAX_FIXES} remaining")
