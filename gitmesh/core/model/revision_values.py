"""The single values behind each service's revision, which show whether a change still has its effect.

They are keyed by the service's name and not by its ID, so a move leaves most of them as they are.
"""

from __future__ import annotations

from base64 import b64decode
from collections import defaultdict
from collections.abc import Iterator, Mapping

import msgspec

from gitmesh.core.model.ids import assignment_of, module_of
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.revision import Revision, own_spec, read_revisions

Values = dict[tuple[str, ...], Json]
"""One service's values by path. The first item of a path is the kind of value."""
_LEAD, _COPY, _IMAGE, _SERVED = "lead", "copy", "image", "served"
_MAX_GENERATIONS = 100
"""How many earlier rotations a secret's values include. A generation may be as large as a Unix time."""


def read_values(files: Mapping[str, bytes]) -> dict[str, Values]:
    """Return the values of each service in the `files` of a deployment that was composed locally."""
    revisions = read_revisions(files)
    found: dict[str, Values] = defaultdict(dict)
    for lead, revision in revisions.items():
        found[module_of(lead)].update(_revision_values(lead, revision))
    for path in (each for each in files if each.startswith("nodes/") and each.endswith(".json")):
        specs = msgspec.json.decode(files[path]).get("assignments", {})
        for id_ in sorted(specs.keys() & revisions.keys()):
            if path.endswith("/declaration.json"):
                found[module_of(id_)].update(_flatten(("spec",), own_spec(specs[id_])))
            provisions = specs[id_].get("provides", {}).values()
            for consumer in (one for each in provisions for one in each.get("consumers", ())):
                name, requirement = _without_node(consumer["to"])
                served = [module_of(id_), consumer.get("serves")]
                found[name].update(_flatten((_SERVED, requirement), served))
                found[name].update(_flatten(("asks", requirement), consumer.get("asks")))
    return dict(found)


def changed_values(old: Values, new: Values, *, with_incidental: bool) -> Values:
    """Return the values that a change has set, with None for those that it has dropped.

    Adding, moving, stopping or resuming a service also sets values that its author has not chosen. Only
    the copies, images and providers' values count then, unless the caller asks for all.
    """
    changed = {key: new.get(key) for key in old.keys() | new.keys() if old.get(key) != new.get(key)}
    if not any(key[0] == _LEAD for key in new):  # it is removed
        return {key: value for key, value in changed.items() if key[0] == _COPY}
    if with_incidental or not any(key[0] == _LEAD for key in changed):
        return changed
    return {key: value for key, value in changed.items() if key[0] in (_COPY, _IMAGE, _SERVED)}


def _revision_values(lead: str, revision: Revision) -> Iterator[tuple[tuple[str, ...], Json]]:
    for id_, copy in revision.copies.items():
        yield (_COPY, id_), copy.is_stopped
        if id_ == lead:
            yield (_LEAD, id_), copy.is_stopped
            yield from _flatten((_IMAGE,), dict(copy.images))
    for id_, secret in revision.secrets.items():
        # A further rotation includes the earlier ones.
        generations = range(max(secret.generation - _MAX_GENERATIONS, 0), secret.generation + 1)
        versions = [secret.handed_sha256] if secret.handed_sha256 else list(generations)
        yield from _flatten(("secret", *_without_node(id_)), versions)
    yield from _flatten(("transfer",), sorted(revision.transfers))


def _without_node(id_: str) -> tuple[str, str]:
    """Split the ID of a requirement or secret into its service's name and its own."""
    assignment = assignment_of(id_)
    return module_of(assignment), id_.removeprefix(assignment)


def _flatten(path: tuple[str, ...], value: Json) -> Iterator[tuple[tuple[str, ...], Json]]:
    """A list's items and a text's lines have no keys, and other changes may add to them."""
    match path:
        case ("spec", "containers", _, "files", _, "content") | ("spec", "jobs", _, _, "files", _, "content"):
            value = b64decode(value or "").decode("latin-1")  # a module's source file, which may be binary
    if isinstance(value, dict):
        for key, each in value.items():
            yield from _flatten((*path, key), each)
    elif isinstance(value, str) and "\n" in value:
        yield from (((*path, line), True) for line in value.splitlines())
    elif isinstance(value, list):
        for each in value:
            yield from (((*key, repr(one)), True) for key, one in _flatten(path, each))
    else:
        yield path, value
