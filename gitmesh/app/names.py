"""Look up `NAME[@NODE][.REQUIREMENT]` among the IDs of services, secrets or databases."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from gitmesh.app.errors import UsageError, did_you_mean, not_found_error
from gitmesh.core.model.ids import assignment_of, module_of
from gitmesh.core.model.wording import closest_match, first_and_more

_MAX_LISTED = 12


def with_node(name: str, node: str | None) -> str:
    """Return `NAME[@NODE]` for a command that also takes the node separately. Raises UsageError."""
    module, at, named = name.partition("@")
    if node == "" or (at and not named):
        raise UsageError(f"the node of `{module}` is empty\nwrite {module} or {module}@NODE")
    if at and node not in (None, named):
        raise UsageError(f"two nodes were given, `{named}` and `{node}`\npass only one")
    return f"{module}@{node}" if node else name


def matching_ids(name: str, ids: Iterable[str]) -> list[str]:
    """Return the sorted IDs that `name` matches. An omitted node or requirement matches any."""
    found = {id_ for id_ in ids if name in (id_, _without_node(id_), assignment_of(id_), module_of(id_))}
    return [name] if name in found else sorted(found)


def select_ids(
    name: str, ids: Collection[str], kind: str, *, refused: Collection[object] = (), fix: str | None = None
) -> list[str]:
    """Return the IDs that `name` matches, or raise UsageError with the candidates.

    `kind` names the objects, such as "service". The error suggests the command `fix`, or `gitmesh check` if
    anything is `refused`.
    """
    if found := matching_ids(name, ids):
        return found
    raise not_found_error(f"unknown {kind} `{name}`{candidates_hint(name, ids)}", refused, fix)


def select_id(
    name: str, ids: Collection[str], kind: str, *, refused: Collection[object] = (), fix: str | None = None
) -> str:
    """Return the only ID that `name` matches. Raises like `select_ids`, and also if several match."""
    return only_match(name, select_ids(name, ids, kind, refused=refused, fix=fix))


def only_match(name: str, found: Sequence[str]) -> str:
    """Return the ID that was `found` for `name`, or raise UsageError if there are several."""
    if len(found) > 1:
        raise UsageError(f"`{name}` is ambiguous\nspecify one of: {first_and_more(found, _MAX_LISTED)}")
    return found[0]


def candidates_hint(name: str, ids: Collection[str]) -> str:
    """Return a message suffix with the closest spelling and the IDs that an unknown `name` may mean."""
    module = closest_match(module_of(assignment_of(name)), {module_of(id_) for id_ in ids})
    candidates = sorted({id_ for id_ in ids if module in (None, module_of(id_))})
    spellings = candidates if "@" in name else [_without_node(id_) for id_ in candidates]
    if module and len(candidates) == 1:
        return f"; did you mean `{spellings[0]}`?"
    suggestion = did_you_mean(name, spellings) if module else ""
    return f"{suggestion}\navailable: {first_and_more(candidates, _MAX_LISTED) or 'none'}"


def _without_node(id_: str) -> str:
    assignment, dot, requirement = id_.partition(".")
    return f"{module_of(assignment)}{dot}{requirement}"
