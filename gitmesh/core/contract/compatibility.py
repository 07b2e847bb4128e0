"""Decide what deployed values and gitmesh's own clients need from an edited contract."""

from __future__ import annotations

from gitmesh.core.contract.schema_subset import ANNOTATION_KEYWORDS, MIN_TO_MAX_KEYWORD
from gitmesh.core.model.mesh import Contract, FieldName, Json, Provision, Schema

_CONNECTION_FIELDS = {
    "postgres": ("host", "port", "database", "tls"),
    "mariadb": ("host", "port", "database"),
    "redis": ("host", "port", "db"),
    "amqp": ("host", "port", "vhost"),
    "s3": ("host", "port", "bucket", "region"),
}
"""The fields that the login check and the adapter of each protocol look up by name."""


def connection_fields(contract: Contract) -> list[str]:
    """Return the contract's fields that gitmesh reads to sign in. It cannot use secret ones."""
    names = _CONNECTION_FIELDS.get(contract.credential.check, ()) if contract.credential else ()
    return [name for name in names if name in contract.fields and not contract.fields[name].secret]


def connection_aliases(contract: Contract) -> list[str]:
    """Return the `connection_fields` that are derived, as they are after a rename."""
    return [name for name in connection_fields(contract) if contract.fields[name].derived is not None]


def provisioner_fields(contract: Contract, provision: Provision) -> dict[str, str]:
    """Map each field that a provisioner receives to the served field that has its value.

    A module's own program also receives the former names of renamed fields.
    """
    is_program = provision.provisioner is not None and provision.provisioner.adapter == "exec"
    sources = {name: _current_name(contract, name) for name in (contract.fields if is_program else ())}
    aliases = {name: source for name, source in sources.items() if source in provision.serves}
    return {name: name for name in provision.serves} | aliases


def _current_name(contract: Contract, name: str) -> str:
    """Return the field that `name` repeats unchanged, after any number of renames, or `name`."""
    derived = (contract.fields[name].derived or ()) if name in contract.fields else ()
    if len(derived) == 1 and isinstance(derived[0], FieldName):
        return _current_name(contract, derived[0].name)
    return name


def is_tightened(old: Schema, new: Schema) -> bool:
    """Return whether `new` may reject a value that `old` accepts. Any other pattern or format may."""
    if old.get("lines") == "many" and new.get("lines") != "many":
        return True
    rules = new.keys() - {*ANNOTATION_KEYWORDS, "lines"}
    return not all(each in old and _allows_as_much(each, old[each], new[each]) for each in rules)


def _allows_as_much(keyword: str, old: Json, new: Json) -> bool:
    if keyword in MIN_TO_MAX_KEYWORD:
        return bool(new <= old)
    if keyword in MIN_TO_MAX_KEYWORD.values():
        return bool(new >= old)
    if keyword == "enum":
        return all(each in new for each in old)
    return bool(old == new)
