"""Validate a provider's answers on its own node, by the rules that the consumer's node applies (B12)."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from gitmesh.core.contract.values import check_value
from gitmesh.core.model.declaration import ConsumerSpec, Declaration
from gitmesh.core.model.mesh import Json, Schema
from gitmesh.host.adapters.base import Answers
from gitmesh.trust import canonical

_FIELD_NAME = re.compile(r"[a-z][a-z0-9_.-]{0,22}", re.ASCII)
"""The unknown names that a report may quote. Longer ones could be secrets."""


def answer_schemas(declaration: Declaration, consumer: ConsumerSpec) -> Mapping[str, Schema]:
    """Return the schema of each answered field; empty if the consumer reads no answer.

    Formats before 0.5.0 have the schemas only for consumers on the provider's node.
    """
    local = declaration.answers.get(consumer.to)
    return consumer.answer_schemas or (local.fields if local else {})


def answer_problem(schemas: Mapping[str, Schema], answers: Answers) -> str:
    """Return why the consumer would reject `answers`, without quoting a value; empty if they are valid."""
    return "; ".join(_field_problems(schemas, answers))


def _field_problems(schemas: Mapping[str, Schema], answers: Answers) -> Iterator[str]:
    for name, schema in sorted(schemas.items()):
        if name not in answers:
            yield f"`{name}` is missing"
        elif problem := check_value(schema, answers[name]):
            yield f"`{name}`: {problem}"
    if schemas and (unknown := min(answers.keys() - schemas.keys(), default="")):
        yield f"{_describe_field(unknown)} is not listed in the module's `answers`"
    for name, value in sorted(answers.items()):
        if problem := _why_unsignable(name, value):
            yield f"{_describe_field(name)} cannot be published: {problem}"


def _describe_field(name: str) -> str:
    return f"`{name}`" if _FIELD_NAME.fullmatch(name) else "a field"


def _why_unsignable(name: str, value: Json) -> str:
    try:
        canonical.encode({"assignments": {"consumer": {"requirement": {name: value}}}})  # as it is published
    except canonical.NotCanonicalError as error:
        return str(error)
    return ""


def valid_fields(schemas: Mapping[str, Schema], answers: Answers) -> Answers:
    """Return `answers` without rejected fields, which a program that reuses its answers would repeat."""
    signable = {name: value for name, value in answers.items() if not _why_unsignable(name, value)}
    if not schemas:
        return signable
    return {
        name: value
        for name, value in signable.items()
        if name in schemas and check_value(schemas[name], value) is None
    }
