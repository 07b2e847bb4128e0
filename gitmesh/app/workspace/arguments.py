"""Look up and validate the names and values that a caller passes to an editing operation."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from pathlib import Path, PurePosixPath

from gitmesh.app.errors import (
    CommandError,
    MeshNotFoundError,
    UsageError,
    did_you_mean,
    not_found_error,
    unknown_name_error,
)
from gitmesh.app.names import candidates_hint, select_id, with_node
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.shipped import shipped_modules
from gitmesh.core.contract.values import check_value
from gitmesh.core.model.container_settings import LIMITS, Setting, setting_key
from gitmesh.core.model.http_service import provision_of
from gitmesh.core.model.ids import NAME, module_of
from gitmesh.core.model.list_keys import LIST_KEYS
from gitmesh.core.model.mesh import Assignment, Json, Mesh, Module, Node, ProviderKind, Requirement, Schema
from gitmesh.core.model.replicas import lead_of
from gitmesh.core.model.route import OPTIONS, has_options, with_sign_in
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.resolve.assignment_schema import is_handed, is_secret_parameter, value_schemas
from gitmesh.core.resolve.checks.setting_checks import setting_problem
from gitmesh.core.resolve.grants import possible_grants
from gitmesh.repo.load.assignments import PLACED
from gitmesh.repo.load.instances import RESERVED_NAME
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.strict import PASTED
from gitmesh.text.safe import safe


def require_module(mesh: Mesh, name: str) -> Module:
    """Return the named module. Raises UsageError if it is unknown, and CommandError if it is invalid."""
    if name in mesh.modules:
        return mesh.modules[name]
    if f"modules/{name}" in mesh.broken:
        raise CommandError(f"module `{name}` is invalid", "gitmesh check")
    if name in mesh.nodes:
        raise UsageError(f"`{name}` is a node, not a module\npass MODULE before NODE")
    raise unknown_name_error("module", name, mesh.modules, mesh.broken)


def check_environment_name(name: str | None) -> None:
    if name is not None and not re.fullmatch(NAME, name):
        raise UsageError("invalid environment name\nuse a-z, 0-9 and `-`, as in `staging` or `test-2`")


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
    """Return the assignment `NAME[@NODE]`, or raise UsageError with the candidates."""
    mesh = checkout.mesh
    if name in mesh.assignments:
        return mesh.assignments[name]
    _refuse_replica(mesh, name)
    module = module_of(name)
    if module in mesh.modules and not checkout.assignments_of(module):
        if instances := sorted(each.id for each in checkout.services_running(module)):
            raise UsageError(f"`{module}` runs only as named instances: {first_and_more(instances)}")
        raise not_found_error(f"no service runs the module `{module}`", mesh.broken, f"gitmesh add {name}")
    return mesh.assignments[select_id(name, mesh.assignments, "service", refused=mesh.broken)]


def _refuse_replica(mesh: Mesh, id_: str) -> None:
    """Raise UsageError if `id_` is a replica, which has no settings or data of its own."""
    if (lead := lead_of(mesh, id_)) != id_:
        raise UsageError(
            f"{id_} is a replica of {lead}, and this command applies to all copies\n"
            f"pass `{module_of(id_)}` without a node, or change the nodes with its setting `replicas`"
        )


def known_services(repo: Path | None) -> Collection[str]:
    """Return the assignment IDs for a command that also works outside a mesh, where there are none."""
    try:
        return open_mesh(repo, quiet=True).mesh.assignments.keys()
    except MeshNotFoundError:
        return ()


def assignment_target(checkout: Checkout, name: str, node: str | None) -> tuple[str, str]:
    """Return the module and node to assign. Without a node, `name` must be assigned already."""
    module, _, node = with_node(name, node).partition("@")
    if not node and not checkout.assignments_of(module):
        raise UsageError(
            f"`{module}` is not assigned yet{candidates_hint(module, checkout.mesh.assignments)}\n"
            f"to assign it, name one of the nodes: {first_and_more(sorted(checkout.mesh.nodes))}",
            f"gitmesh assign {module} NODE",
        )
    _refuse_replica(checkout.mesh, f"{module}@{node}")
    return module, node or require_assignment(checkout, module).node


def whole_module(checkout: Checkout, name: str) -> str:
    """Return the module of `NAME[@NODE]` for an edit that applies to all its assignments.

    Raises UsageError if `name` singles out one of several.
    """
    if "@" not in name:
        return name
    module = require_assignment(checkout, name).module
    if others := [each.id for each in checkout.services_running(module) if each.id != name]:
        raise UsageError(
            f"this change to {name} would also apply to {first_and_more(others)}\n"
            f"to change them all, pass `{module}` without a node"
        )
    return module


def lookup_requirement(module: Module, name: str) -> Requirement:
    """Return the module's named requirement, or raise UsageError."""
    if requirement := with_sign_in(module).get(name):
        return requirement
    hint = (
        did_you_mean(name, list(module.requires)) or f"; available: {_quote_names(module.requires) or 'none'}"
    )
    raise UsageError(f"`{module.name}` has no requirement `{name}`{hint}")


def pinnable_provider(mesh: Mesh, module: Module, name: str, provider: str) -> str:
    """Return the ID of `provider`. Raises UsageError if `name` cannot be pinned to it (A7, B1, B6)."""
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
    return require_provider(mesh, requirement.contract, provider)


def is_pinnable(requirement: Requirement) -> bool:
    """Return whether a pin can select the provider. Secrets (A7) and seats (B1) have a fixed provider."""
    return (
        requirement.kind is ProviderKind.MODULE
        and requirement.contract != "secret"
        and requirement.seat is None
    )


def require_provider(mesh: Mesh, contract: str, provider: str) -> str:
    """Return the ID of the assignment `provider`. Raises UsageError unless it provides `contract`."""
    available = [
        each.id
        for each in mesh.assignments.values()
        if each.module in mesh.modules and provision_of(mesh, each, contract)
    ]
    return select_id(provider, available, f"{contract} provider", refused=mesh.broken)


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
    if schema.get("format") == "certificates":  # `$(cat FILE)` leaves the last CR of a Windows file
        text = text.replace("\r\n", "\n").removesuffix("\r")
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
    if text_wanted and "pattern" in schema and check_value(schema, value):
        value = ",".join(each.strip() for each in str(value).split(","))  # a list in one string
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
    if (is_secret or is_secret_parameter(mesh, module, key)) and str(value) not in mesh.handed:
        raise UsageError(
            f"`{key}` is a secret, so it takes the name of a handed secret, not the value; available: "
            f"{_quote_names(sorted(mesh.handed)) or 'none'}",
            f"gitmesh hand {module.name}.{key}"
            if is_secret
            else f"gitmesh set {module.name} {key} --secret < FILE",
        )


def _setting_schema(mesh: Mesh, module: Module, key: str) -> Schema:
    """Return the JSON Schema of the setting `key`. Raises UsageError if there is no such setting."""
    if "=" in key:  # the value may be a secret, so it is not repeated
        raise UsageError(f"pass only the key `{key.partition('=')[0]}`, without `=` and a value")
    settable = value_schemas(mesh, module)
    if key in settable:
        return settable[key]
    if setting_key(module, key):
        return {}
    if key in module.requires and module.requires[key].contract == "secret":
        message = f"cannot set `{key}` of `{module.name}` because it is a secret that the vault generates"
        raise UsageError(message, f"gitmesh reveal {module.name}.{key}")
    if key.rpartition(".")[2] in ("image", "tag", "version"):
        raise UsageError(
            f"`{module.name}` has no setting `{key}`, because its module defines the images",
            f"gitmesh image set {module.name} TAG",
        )
    if list_key := LIST_KEYS.get(key):
        raise UsageError(
            f"`{key}` is a list in the assignment's file, not one of its values",
            f"gitmesh set {module.name} {key}={list_key.placeholder}",
        )
    if key == "isolation":
        raise UsageError("`isolation` applies to the whole mesh; set it in mesh.yaml")
    qualified = [each for each in settable if each.endswith(f".{key}")]
    hint = (
        (qualified and f"; did you mean {' or '.join(f'`{each}`' for each in qualified)}?")
        or did_you_mean(key, [*settable, *LIST_KEYS])
        or f"; available: {_quote_names([*settable, *_container_keys(module)]) or 'none'}"
    )
    option, route = key.partition(".")[2], mesh.contracts.get("route")
    if option in OPTIONS and not (route and has_options(route) and option in route.asks):
        hint += "\nroute options need the current contracts/route.yaml; run: gitmesh catalogue update caddy"
    elif re.match("[A-Z_]", key) and key.lower() not in settable:
        hint += f"\nto set an environment variable, use the key env.{key}"
    elif {"env", "limits", *LIMITS}.intersection(key.split(".")):
        hint = (
            f"\nuse [CONTAINER.]env.NAME or [CONTAINER.]limits.{'|'.join(LIMITS)}; containers: "
            f"{_quote_names(module.containers) or 'none'}"
        )
    raise UsageError(f"`{module.name}` has no setting `{key}`{hint}")


def _container_keys(module: Module) -> list[str]:
    """Return the keys that need no declaration in the module."""
    return ["env.NAME", *(f"limits.{each}" for each in LIMITS)] if module.containers else []


def _quote_names(names: Iterable[str]) -> str:
    return ", ".join(f"`{each}`" for each in names)


def check_instance_name(checkout: Checkout, name: str) -> None:
    """Raise UsageError unless a new instance can have this name."""
    if not re.fullmatch(NAME, name):
        raise UsageError(
            "invalid instance name\n"
            "use at most 63 characters (a-z, 0-9 and `-`), start with a letter and do not end with `-`"
        )
    if owner := name_owner(checkout, name):
        raise UsageError(f"`{name}` is already the name of {owner}\nchoose another name for the instance")


def name_owner(checkout: Checkout, name: str) -> str | None:
    """Return what already has the name of a new service, or None if it is free."""
    if checkout.has_module_files(name) or name in shipped_modules():
        return "a module"
    if existing := checkout.assignments_of(name):
        return f"an instance of `{existing[0].source_module}`"
    if name in checkout.mesh.nodes:
        return "a node"
    return "the mesh's own data" if name == RESERVED_NAME else None
