"""Give specific refusals for retired module syntax that the schema rejects (A16)."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from gitmesh.core.definition.retired_forms import HOST_PATH_FIX, RETIRED_PREFIXES
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.repo.yaml.strict import value_at


def explain_retired_keys(refusals: Iterable[Refusal], value: Json) -> list[Refusal]:
    """Return a module's schema refusals, rewriting those caused by retired syntax."""
    return [_explain_if_retired(each, value) for each in refusals]


def _explain_if_retired(refusal: Refusal, value: Json) -> Refusal:
    keys = refusal.at.keys
    if keys == ("settings",):
        message, answer = "`settings:` is no longer supported", RETIRED_PREFIXES["settings"]
    elif "mounts" in keys[:-1] and refusal.at.value and _is_path(value_at(value, keys)):
        message, answer = "the source of a mount must be a requirement, not a host path", HOST_PATH_FIX
    else:
        return refusal
    return replace(refusal, code=Code.RETIRED_FORM, message=message, answers=(Fix(answer),))


def _is_path(value: Json) -> bool:
    return isinstance(value, str) and value.startswith(("/", "~", "."))
