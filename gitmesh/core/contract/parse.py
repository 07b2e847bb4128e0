"""Parse a schema-validated contract file into a `Contract`.

See docs/reference/configuration.md for the format.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.contract.hashes import EXAMPLE_HASHES, hash_fits, hash_input_schema
from gitmesh.core.contract.schema_subset import check_schema
from gitmesh.core.contract.values import can_be_generated, check_value
from gitmesh.core.model.cycles import find_cycle
from gitmesh.core.model.mesh import Contract, ContractCredential, ContractParameter, Field, FieldName, Json
from gitmesh.core.model.refusal import At, Code, Fix, Refusal

REQUIREMENT_KEYS = frozenset((
    "module", "host", "mesh", "operator", "narrow", "takes", "optional", "as", "was", "seat", "max-age",
    "default", "backup-live",
))  # fmt: skip
"""A requirement's own keys, which cannot be used as names of asks."""
_PLACEHOLDER = re.compile(r"\{([^{}]*)\}")
_NOT_SCHEMA = ("secret", "form", "derived", "hashed")


def parse_contract(file: str, value: Mapping[str, Json]) -> tuple[Contract | None, list[Refusal]]:
    """Parse a file that satisfies `schemas/contract.json` into (contract, []) or (None, refusals)."""
    parser = _ContractParser(file, value)
    contract = parser.contract()
    parser.check(contract)
    return (None if parser.refusals else contract), parser.refusals


class _ContractParser:
    """A parser for one contract that collects refusals."""

    def __init__(self, file: str, value: Mapping[str, Json]) -> None:
        self.at = At(file)
        self.value = value
        self.name: str = value["contract"]
        self.refusals: list[Refusal] = []

    def refuse(self, keys: tuple[str | int, ...], message: str, fix: str, missing_name: str = "") -> None:
        """Add a refusal at `keys`. `missing_name` is the undefined field or ask that caused it, if any."""
        self.refusals.append(
            Refusal(
                Code.CONTRACT_BAD,
                f"contract {self.name}",
                message,
                self.at.child(*keys),
                answers=(Fix(fix),),
                root=f"{self.at.file} {missing_name}" if missing_name else "",
            )
        )

    def contract(self) -> Contract:
        """Build the `Contract`, even if parts of it are invalid."""
        section = self.value.get("credential")
        fields = {name: self._parse_field(name, each) for name, each in self.value["fields"].items()}
        return Contract(
            name=self.name,
            fields=_limit_hash_inputs(fields),
            asks={name: self._parse_ask(name, each) for name, each in self.value.get("asks", {}).items()},
            unique=tuple(self.value.get("unique", ())),
            credential=None if section is None else _parse_credential(section),
            tls=self.value.get("tls", False),
            automatic=self.value.get("automatic", False),
            at=self.at,
        )

    def _parse_ask(self, name: str, entry: Mapping[str, Json]) -> ContractParameter:
        schema = {key: each for key, each in entry.items() if key not in ("default", "from")}
        self._check_schema(("asks", name), schema)
        return ContractParameter(
            schema, "default" in entry, entry.get("default"), entry.get("from") == "operator"
        )

    def _parse_field(self, name: str, entry: Mapping[str, Json]) -> Field:
        schema = {key: each for key, each in entry.items() if key not in _NOT_SCHEMA}
        self._check_schema(("fields", name), {key: each for key, each in schema.items() if key != "lines"})
        hashed = entry.get("hashed")
        return Field(
            schema=schema,
            # A hash allows offline guessing, so it is treated as a secret.
            secret=entry.get("secret", False) or hashed is not None,
            form=entry.get("form"),
            derived=self._parse_template(name, entry["derived"]) if "derived" in entry else None,
            hashed=None if hashed is None else (hashed["of"], hashed["with"]),
        )

    def _check_schema(self, keys: tuple[str, str], schema: Mapping[str, Json]) -> None:
        for where, message in check_schema(schema):
            self.refuse(
                (*keys, *where),
                f"`{keys[1]}`: {message}",
                "correct the type: see `gitmesh help configuration value-type`",
            )

    def _parse_template(self, name: str, text: str) -> tuple[str | FieldName, ...]:
        """Split a template such as `postgresql://{user}@{host}` into literals and field names."""
        pieces: list[str | FieldName] = []
        position = 0
        for match in _PLACEHOLDER.finditer(text):
            pieces += [text[position : match.start()], FieldName(match.group(1))]
            position = match.end()
        pieces.append(text[position:])
        if any(isinstance(each, str) and ("{" in each or "}" in each) for each in pieces):
            self.refuse(
                ("fields", name, "derived"),
                f"`{name}` has an unmatched brace",
                "write `{field}`, with a field or an ask of this contract between the braces",
            )
        return tuple(each for each in pieces if each != "")

    # --- consistency checks -----------------------------------------------------------------------------

    def check(self, contract: Contract) -> None:
        """Refuse inconsistencies between the contract's asks, fields and credential."""
        self._check_names(contract)
        self._check_defaults(contract)
        self._check_derived(contract)
        self._check_hashed_fields(contract)
        self._check_credential(contract)
        if contract.automatic and contract.keeps_content:
            message = (
                "a contract that stores data cannot be `automatic`, because switching would leave data behind"
            )
            self.refuse(("automatic",), message, "remove `automatic`")
        if self.name == "secret" and not self.refusals:
            self._check_secret(contract)

    def _check_names(self, contract: Contract) -> None:
        """Refuse asks with reserved or duplicate names, and unknown names in `unique`."""
        for name in contract.asks:
            if name in REQUIREMENT_KEYS:
                self.refuse(
                    ("asks", name), f"`{name}` is reserved for a requirement option", "rename the ask"
                )
            if name in contract.fields:
                self.refuse(
                    ("asks", name), f"`{name}` is both an ask and a field", "rename the ask or the field"
                )
        for number, name in enumerate(contract.unique):
            if name not in contract.asks:
                known = ", ".join(contract.asks) or "none"
                self.refuse(
                    ("unique", number),
                    f"`unique` lists `{name}`, which is not defined under `asks`",
                    f"the asks are: {known}",
                    name,
                )

    def _check_defaults(self, contract: Contract) -> None:
        for name, ask in contract.asks.items():
            if ask.has_default and not self._has_refusal_under("asks", name):
                problem = check_value(ask.schema, ask.default)
                if problem is not None:
                    self.refuse(
                        ("asks", name, "default"),
                        f"the default of `{name}` is invalid: {problem}",
                        "set a valid default, or remove `default`",
                    )

    def _has_refusal_under(self, *keys: str) -> bool:
        return any(each.at.keys[: len(keys)] == keys for each in self.refusals)

    def _check_derived(self, contract: Contract) -> None:
        """Refuse derived fields with invalid inputs or cycles, and a `form` on a plain, non-secret field."""
        graph: dict[str, set[str]] = {}
        for name, field in contract.fields.items():
            if field.derived is None:
                if field.form is not None and not field.secret:
                    self.refuse(
                        ("fields", name, "form"),
                        f"`{name}` has a `form` but is not a secret",
                        "remove `form`",
                    )
                continue
            names = {each.name for each in field.derived if isinstance(each, FieldName)}
            graph[name] = names
            self._check_derived_inputs(contract, name, names)
        if path := find_cycle(graph):
            self.refuse(
                ("fields", path[0], "derived"),
                f"derived fields form a cycle: {' -> '.join(path)}",
                "derive one of these fields from a value outside the cycle",
            )

    def _check_derived_inputs(self, contract: Contract, name: str, names: set[str]) -> None:
        """Refuse inputs of a derived field that are unknown, are not scalar or would leak a secret."""
        keys = ("fields", name, "derived")
        for read in sorted(names):
            if read not in contract.fields and read not in contract.asks:
                known = ", ".join([*contract.fields, *contract.asks])
                self.refuse(
                    keys,
                    f"`{name}` refers to a name that is not a field or an ask of the contract",
                    f"use one of: {known}",
                    read,
                )
                continue
            schema = (contract.fields.get(read) or contract.asks[read]).schema
            if schema.get("type") in ("array", "object", "null"):
                self.refuse(
                    keys,
                    f"`{name}` refers to `{read}`, which cannot be converted to text",
                    "refer only to text, integers and booleans",
                )
            if read in contract.fields and contract.fields[read].secret and not contract.fields[name].secret:
                self.refuse(
                    keys,
                    f"`{name}` is derived from the secret `{read}` but is not marked as a secret",
                    f"set `secret: true` for `{name}`",
                )

    def _check_hashed_fields(self, contract: Contract) -> None:
        """Refuse hashed fields with a wrong source, a schema that rejects hashes, `form` or `derived`."""
        for name, field in contract.fields.items():
            if field.hashed is None:
                continue
            self._check_hash_of(contract, name, field.hashed[0])
            if not self._has_refusal_under("fields", name) and not hash_fits(field.schema, field.hashed[1]):
                self.refuse(
                    ("fields", name),
                    f"the schema of `{name}` does not allow {field.hashed[1]} hashes",
                    "set `type: string`; "
                    f"the vault generates hashes such as {EXAMPLE_HASHES[field.hashed[1]]}",
                )
            if field.form is not None:
                self.refuse(
                    ("fields", name, "form"),
                    f"`{name}` is a hash, so it cannot have a `form`",
                    "remove `form`",
                )
            if field.derived is not None:
                self.refuse(
                    ("fields", name),
                    f"`{name}` is both derived and hashed",
                    "remove either `derived` or `hashed`",
                )

    def _check_hash_of(self, contract: Contract, name: str, of: str) -> None:
        """Refuse the hashed field `name` unless its source, `of`, is the vault-generated secret."""
        credential = contract.credential
        secret = credential.secret if credential is not None and credential.by == "vault" else None
        if of == secret:
            return
        here = f"`credential: {{secret: {of}, by: vault, …}}`"
        self.refuse(
            ("fields", name, "hashed"),
            f"`{name}` is a hash of `{of}`, which is not a secret that the vault generates",
            f"hash `{secret}`" if secret else f"have the vault generate the secret with {here}",
            "" if of in contract.fields else of,
        )

    def _check_credential(self, contract: Contract) -> None:
        """Refuse unsuitable secret or login fields, and a secret that the vault must but cannot generate."""
        credential = contract.credential
        if credential is None:
            return
        for part, name in (("secret", credential.secret), ("login", credential.login)):
            if name is None:
                continue
            fault = _credential_fault(contract, part, name)
            if fault is not None:
                fields = ", ".join(contract.fields) or "none"
                lacks = "" if name in contract.fields else name
                self.refuse(("credential", part), f"`{name}` {fault}", f"the fields are: {fields}", lacks)
        if credential.by == "vault" and not self.refusals:
            field = contract.fields[credential.secret]
            if not can_be_generated(field.schema, field.form or "alnum"):
                self.refuse(
                    ("fields", credential.secret),
                    f"the vault cannot generate `{credential.secret}` because its `form` does not satisfy "
                    "its schema",
                    "change `form` or the pattern so that they agree",
                )

    def _check_secret(self, contract: Contract) -> None:
        """Refuse a `secret` contract that lacks the shape that the resolver and the vault rely on."""
        value, credential = contract.fields.get("value"), contract.credential
        fits = value is not None and value.secret and len(contract.fields) == 1
        if not fits or credential is None or (credential.secret, credential.by) != ("value", "vault"):
            self.refuse(
                ("fields",),
                "the contract `secret` must have exactly one field, the secret `value`, generated by the "
                "vault",
                "restore the contract that ships with gitmesh",
            )


def _limit_hash_inputs(fields: Mapping[str, Field]) -> dict[str, Field]:
    """Return `fields` with the source of each hash limited to the length that its algorithm reads."""
    found = dict(fields)
    for each in fields.values():
        if each.hashed is not None and each.hashed[0] in found:
            of, by = each.hashed
            found[of] = replace(found[of], schema=hash_input_schema(found[of].schema, by))
    return found


def _credential_fault(contract: Contract, part: str, name: str) -> str | None:
    """Return why field `name` cannot be the credential's `part` (secret or login), or None."""
    field = contract.fields.get(name)
    if field is None:
        return "is not a field of the contract"
    if field.derived is not None or field.hashed is not None:
        return "is part of the credential, so it cannot be derived or hashed"
    if part == "secret" and not field.secret:
        return "is the credential's secret, so it needs `secret: true`"
    if part == "login" and field.secret:
        return "is the credential's login, so it cannot be a secret"
    return None


def _parse_credential(entry: Mapping[str, Json]) -> ContractCredential:
    return ContractCredential(
        secret=entry["secret"],
        by=entry["by"],
        rotation=entry["rotation"],
        check=entry["check"],
        login=entry.get("login"),
        max_age=entry.get("max-age"),
    )
