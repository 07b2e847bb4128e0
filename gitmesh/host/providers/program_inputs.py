"""Remember what a module's own program was told about each consumer, for its removal and purge (D5)."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, ConsumerSpec, Declaration, ProvisionSpec
from gitmesh.core.model.program_inputs import mentioned_inputs
from gitmesh.host.adapters.base import Consumer, RejectedError
from gitmesh.host.node.consumers import ELSEWHERE, ProgramInputs, ServedRequirement, resource_key
from gitmesh.host.providers.backends import plain_fields
from gitmesh.host.providers.served_consumers import parameter_mark


def with_declared_inputs(
    stored: Mapping[str, ProgramInputs], declaration: Declaration, served: Mapping[str, ServedRequirement]
) -> dict[str, ProgramInputs]:
    """Return the inputs to store. An existing resource keeps its own until the program accepts new ones."""
    # An older release changes the mark when it provisions other values, and leaves these behind.
    found = {
        key: each for key, each in stored.items() if key in served and served[key].mark in ("", each.mark)
    }
    for id_, spec in declaration.assignments.items():
        for contract, provision in spec.provides.items():
            for consumer in provision.consumers if provision.adapter == "exec" else ():
                key = resource_key(id_, contract, consumer.as_)
                mark = served[key].mark if key in served else ""
                if mark in ("", ELSEWHERE, parameter_mark(provision, consumer)):
                    found[key] = ProgramInputs(mark, consumer.asks, consumer.serves)
                elif key in stored:
                    found[key] = replace(stored[key], mark=mark)
    return found


def with_stored_inputs(
    consumer: Consumer,
    spec: AssignmentSpec,
    provision: ProvisionSpec,
    accepted: Mapping[str, ProgramInputs],
    *,
    purge: bool,
) -> tuple[Consumer, list[str]]:
    """Return a removed consumer with the values that the program `accepted`, which are keyed by identity.

    Also returns the inputs that the program may read, but that are unknown or a current consumer's. They get
    a placeholder, because a program could take a missing file for an empty name, which may address every
    consumer's data. Raises `RejectedError` for a `purge` that would read a missing file.
    """
    stored, mentioned = accepted.get(consumer.as_, ProgramInputs()), _mentioned_inputs(spec, provision)
    known = _input_files(stored)
    # Older formats list no inputs. Any that the node has seen or the program mentions may then be a name.
    seen = (
        *(name for each in provision.consumers for name in _input_files(each)),
        *(name for each in accepted.values() for name in _input_files(each)),
        *(name for name in mentioned if _is_file(name) or not (accepted or provision.consumers)),
    )
    inputs = dict.fromkeys(seen, True) if provision.inputs is None else provision.inputs
    # A served name contains the identity, so only parameters can pass from one consumer to another.
    unique = [name for name in known if inputs.get(name) and name.startswith("asks/")]
    taken = {
        name
        for other in map(_input_files, provision.consumers)
        if provision.inputs is None or all(known[each] == other.get(each) for each in unique)
        for name in unique
        if known[name] == other.get(name)
    }
    doubtful = sorted(name for name in taken | (inputs.keys() - known) if name.startswith(mentioned))
    names = provision.inputs or {}
    unsafe = [name for name in doubtful if name in mentioned and (names.get(name) or name.endswith("/"))]
    errors = {name: _describe_unusable(name, is_taken=name in taken) for name in unsafe}
    if purge and (folders := [name for name in unsafe if not _is_file(name)]):
        raise RejectedError(f"{errors[folders[0]]}; or first run `gitmesh upgrade`")
    return replace(
        consumer,
        asks=stored.asks,
        serves=plain_fields(stored.serves),
        unknown=tuple(name for name in inputs if name not in known and _is_file(name)),
        taken=tuple(taken),
        purge_obstacle=next(iter(errors.values()), ""),
    ), doubtful


def _describe_unusable(name: str, *, is_taken: bool) -> str:
    return f"nothing was deleted, because the provisioner program reads {name}, " + (
        "which a current consumer now has; its data stays if you withdraw the request with "
        "`gitmesh purge ID --done`"
        if is_taken
        else "which this node does not know; withdraw the request with `gitmesh purge ID --done`, and if the "
        "data is still on the server, deploy the consumer again, then remove and purge it"
    )


def _is_file(mention: str) -> bool:
    return bool(mention.partition("/")[2])


def _input_files(values: ConsumerSpec | ProgramInputs) -> dict[str, object]:
    return {
        **{f"asks/{name}": value for name, value in values.asks.items()},
        **{f"serves/{name}": text for name, text in values.serves.items()},
    }


def _mentioned_inputs(spec: AssignmentSpec, provision: ProvisionSpec) -> tuple[str, ...]:
    container = spec.containers.get(provision.options["in"])
    files = container.files if container else {}
    texts = {
        path: b64decode(each.content or "").decode("latin-1") or str(each.text)
        for path, each in files.items()
    }
    return mentioned_inputs(provision.options["command"], texts)
