"""Look up and validate the names and values that a caller passes to an editing operation."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import PurePosixPath

from gitmesh.app.errors import CommandError, UsageError, did_you_mean, not_found_error, unknown_name_error
from gitmesh.app.names import matching_ids, select_id
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.contract.values import check_value
from gitmesh.core.model.container_settings import LIMITS, Setting, setting_key
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Assignment, Json, Mesh, Module, Node, ProviderKind, Requirement, Schema
from gitmesh.core.model.route import OPTIONS, has_options, is_certificate_key, with_sign_in
from gitmesh.core.resolve.assignment_schema import is_handed, value_schemas
from gitmesh.core.resolve.grants import possible_grants
from gitmesh.core.resolve.setting_checks import setting_problem
from gitmesh.repo.load.assignments import PLACED
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.strict import PASTED
from gitmesh.report.safe import safe


def require_module(mesh: Mesh, name: str) -> Module:
    """Return the named module. Raises UsageError if it is unknown, and CommandError if it is invalid."""
    if name in mesh.modules:
        return mesh.modules[name]
    if f"modules/{name}" in mesh.broken:
        raise CommandError(f"module `{name}` is invalid", "gitmesh check")
    if name in mesh.nodes:
        raise UsageError(f"`{name}` is a node, not a module\npass MODULE before NODE")
    raise unknown_name_error("module", name, mesh.modules, mesh.broken)


def check_node_exists(mesh: Mesh, name: str) -> None:
    """Raise UsageError if the node is unknown. A node with an invalid file is accepted."""
    if name not in mesh.nodes and f"nodes/{name}" not in mesh.broken:
        raise unknown_name_error("node", name, mesh.nodes, mesh.broken)


def require_node(mesh: Mesh, name: str) -> Node:
    """Return the named node. Raises UsageError if it is unknown, and CommandError if it is invalid."""
    check_node_exists(mesh, name)
    if name not in mesh.nodes:
        raise CommandError(f"nodes/{name}.yaml is invalid", "gitmesh check")
    return mesh.nodes[name]


def require_assignment(checkout: Checkout, name: str) -> Assignment:
    """Return the assignment `NAME[@NODE]`. Raises like `assignment_id`, and CommandError if it is invalid."""
    id_ = assignment_id(checkout.mesh, name)
    if id_ not in checkout.mesh.assignments:
        raise CommandError(f"the assignment {id_} is invalid", "gitmesh check")
    return checkout.mesh.assignments[id_]


def assignment_id(mesh: Mesh, name: str) -> str:
    """Return the ID of the assignment `NAME[@NODE]`, or raise UsageError with the candidates."""
    if name in mesh.assignments:
        return name
    # Invalid assignments count, so that an error in one file cannot redirect a command to another node.
    ids = [*mesh.assignments, *(each for each in mesh.broken if "@" in each and "/" not in each)]
    module = module_of(name)
    if module in mesh.modules and not matching_ids(module, ids):
        raise not_found_error(f"`{module}` is not assigned to any node", mesh.broken, f"gitmesh add {name}")
    return select_id(name, ids, "service", refused=mesh.broken)


def lookup_requirement(module: Module, name: str) -> Requirement:
    """Return the module's named requirement, or raise UsageError."""
    if requirement := with_sign_in(module).get(name):
        return requirement
    hint = (
        did_you_mean(name, list(module.requires)) or f"; available: {_quote_names(module.requires) or 'none'}"
    )
    raise UsageError(f"`{module.name}` has no requirement `{name}`{hint}")


def check_pin(mesh: Mesh, module: Module, name: str, provider: str) -> None:
    """Raise UsageError if the requirement `name` cannot be pinned to `provider` (A7, B1, B6)."""
    requirement = lookup_requirement(module, name)
    if requirement.kind is not ProviderKind.MODULE:
        raise UsageError(f"`{name}` is satisfied by the {requirement.kind.value} and has no provider to pin")
    if requirement.contract == "secret":
        raise UsageError(
            f"`{name}` cannot be pinned because secrets always come from the holder of `mesh-vault`"
        )
    if requirement.seat is not None:
        raise UsageError(
            f"`{name}` cannot be pinned because it always uses the holder of the seat `{requirement.seat}`"
        )
    check_provider(mesh, requirement.contract, provider)


def is_pinnable(requirement: Requirement) -> bool:
    """Return whether a pin can select the provider. Secrets (A7) and seats (B1) have a fixed provider."""
    return (
        requirement.kind is ProviderKind.MODULE
        and requirement.contract != "secret"
        and requirement.seat is None
    )


def check_provider(mesh: Mesh, contract: str, provider: str) -> None:
    """Raise UsageError unless `provider` is an assignment that provides `contract`."""
    available = [
        each.id
        for each in mesh.assignments.values()
        if each.module in mesh.modules and contract in mesh.modules[each.module].provides
    ]
    if provider in available:
        return
    what = "does not provide" if provider in mesh.assignments else "is not an assignment that provides"
    hint = did_you_mean(provider, available) or (
        f"; available: {_quote_names(available)}" if available else "; the mesh has no such provider"
    )
    raise not_found_error(f"`{provider}` {what} `{contract}`{hint}", mesh.broken)


def check_seat(mesh: Mesh, module: Module, seat: str) -> None:
    """Raise UsageError if `module` cannot hold `seat` (A15)."""
    if seat not in mesh.seats:
        raise not_found_error(
            f"`{seat}` is not a seat of this mesh{did_you_mean(seat, list(mesh.seats))}", mesh.broken
        )
    if seat not in module.seats:
        can = f"it can hold {_quote_names(module.seats)}" if module.seats else "it declares no seats"
        raise UsageError(f"`{module.name}` does not declare the seat `{seat}`; {can}")


def check_grant(module: Module, grant: str) -> None:
    """Raise UsageError if `module` can never need `grant` (S64)."""
    possible = possible_grants(module)
    if grant not in possible:
        hint = did_you_mean(grant, possible) or f"; it needs {_quote_names(possible) or 'none'}"
        raise UsageError(f"`{module.name}` does not need the grant `{grant}`{hint}")


def check_setting_key(mesh: Mesh, module: Module, key: str) -> None:
    """Raise UsageError unless `key` is a setting of `module`."""
    _setting_schema(mesh, module, key)


def placeable_requirement(module: Module, name: str) -> Requirement:
    """Return the requirement `name`. Raises UsageError if it has no host path or port."""
    requirement = lookup_requirement(module, name)
    if requirement.kind is ProviderKind.HOST and requirement.contract in PLACED:
        return requirement
    available = _quote_names(each.name for each in module.requires.values() if each.contract in PLACED)
    raise UsageError(
        f"`{name}` has no path or port to place; placeable requirements of `{module.name}`: "
        f"{available or 'none'}"
    )


def parse_place(module: Module, name: str, text: str) -> Json:
    """Parse `text` as the directory path or port number of the requirement `name`. Raises UsageError."""
    requirement = placeable_requirement(module, name)
    if requirement.contract == "port":
        if text.isascii() and text.isdigit() and 1 <= int(text) <= 65535:
            return int(text)
        raise UsageError(f"`{name}` must be a port number from 1 to 65535")
    if text[-1:] in PASTED:
        raise UsageError(
            f"the path of `{name}` ends in `{text[-1]}`, which was probably pasted by mistake\n"
            "retype the path"
        )
    path = PurePosixPath(text)
    if path.is_absolute() and ".." not in path.parts and text in (str(path), f"{path}/"):
        return str(path)
    raise UsageError(f"`{name}` must be an absolute path, such as /mnt/disk2/data")


def parse_value(mesh: Mesh, module: Module, key: str, text: str) -> Json:
    """Parse `text` as strict YAML and validate it for a setting such as `workers` or `web.name` (B5).

    For a string setting, text that parses as another type is used literally. A list of strings may omit its
    brackets. Raises UsageError, which never repeats a secret that was passed instead of its name (C10).
    """
    schema = _setting_schema(mesh, module, key)
    if setting_key(module, key):
        return validate_value(mesh, module, key, text)
    _check_handed_name(mesh, module, key, text)
    if text == "VALUE":
        raise UsageError(
            "VALUE is a placeholder\n"
            f"replace it with the value of `{key}`, or pass \"'VALUE'\" for the literal word"
        )
    if schema.get("items", {}).get("type") == "string" and not text.lstrip().startswith(("[", "- ")):
        return validate_value(mesh, module, key, [each.strip() for each in text.split(",")])
    text_wanted = schema.get("type") == "string"
    value, refusals = read("VALUE", f"- {text}\n".encode())
    readable = not refusals and isinstance(value, list) and len(value) == 1 and "\n" not in text
    if readable and not (text_wanted and not isinstance(value[0], str)):
        value = value[0]
    elif text_wanted:
        value = text
    else:
        hint = (
            refusals[0].answers[0].text if refusals and refusals[0].answers else "pass a single scalar value"
        )
        raise UsageError(f"cannot parse the value of `{key}`\n{hint}")
    return validate_value(mesh, module, key, value)


def validate_value(mesh: Mesh, module: Module, key: str, value: Json) -> Json:
    """Return `value` if it is valid for the setting `key`. Raises UsageError otherwise."""
    _check_handed_name(mesh, module, key, value)
    if parsed := setting_key(module, key):
        problem = setting_problem(module, Setting(parsed, value, module.at))
    else:
        problem = check_value(_setting_schema(mesh, module, key), value)
    if problem is not None:
        raise UsageError(f"invalid value for `{key}`: {problem}{describe_setting(mesh, module, key)}")
    return value


def describe_setting(mesh: Mesh, module: Module, key: str) -> str:
    """Return the setting's description as a further line of a message, or "" if it has none."""
    description = value_schemas(mesh, module).get(key, {}).get("description")
    return f"\n  {safe(str(description))}" if description else ""


def _check_handed_name(mesh: Mesh, module: Module, key: str, value: Json) -> None:
    """Raise UsageError if `key` takes the name of a handed secret and `value` is not such a name."""
    is_secret = key in module.requires and is_handed(module.requires[key])
    if (is_secret or is_certificate_key(mesh, module, key)) and str(value) not in mesh.handed:
        raise UsageError(
            f"`{key}` is a secret, so it takes the name of a handed secret, not the value; available: "
            f"{_quote_names(sorted(mesh.handed)) or 'none'}",
            f"gitmesh hand {module.name}@NODE.{key}"
            if is_secret
            else f"gitmesh set {module.name}@NODE {key} --secret < FILE",
        )


def _setting_schema(mesh: Mesh, module: Module, key: str) -> Schema:
    """Return the JSON Schema of the setting `key`. Raises UsageError if there is no such setting."""
    settable = value_schemas(mesh, module)
    if key in settable:
        return settable[key]
    if setting_key(module, key):
        return {}
    if key in module.requires and module.requires[key].contract == "secret":
        message = f"cannot set `{key}` of `{module.name}` because it is a secret that the vault generates"
        raise UsageError(message, f"gitmesh reveal {module.name}@NODE.{key}")
    hint = did_you_mean(key, list(settable)) or f"; available: {_quote_names(settable) or 'none'}"
    if key.partition(".")[2] in OPTIONS and not has_options(mesh.contracts.get("route")):
        hint += "\nroute options need the current contracts/route.yaml; run: gitmesh catalogue update caddy"
    elif re.match("[A-Z_]", key) and key.lower() not in settable:
        hint += f"\nto set an environment variable, use the key env.{key.partition('=')[0]}"
    elif {"env", "limits", *LIMITS}.intersection(key.split(".")):
        hint = (
            f"\nuse [CONTAINER.]env.NAME or [CONTAINER.]limits.{'|'.join(LIMITS)}; containers: "
            f"{_quote_names(module.containers) or 'none'}"
        )
    raise UsageError(f"`{module.name}` has no setting `{key}`{hint}")


def _quote_names(names: Iterable[str]) -> str:
    return ", ".join(f"`{each}`" for each in names)
