"""Turn the options `--map NAME=TEXT` into a module's variables, which read the fields of requirements."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec import Struct

from gitmesh.app.add.image_request import NONE
from gitmesh.app.errors import UsageError, did_you_mean
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.shipped import contract_paths, missing_contracts
from gitmesh.catalogue.bundled import module_path, release_files
from gitmesh.catalogue.merge import is_outdated
from gitmesh.core.contract.builtin import contract_of
from gitmesh.core.model.file_formats import has_line_break_or_control
from gitmesh.core.model.mesh import Json, ProviderKind
from gitmesh.core.model.reference import Ref, ReferenceSyntaxError, parse, references
from gitmesh.repo.load.module import read_module

_EXAMPLE = "DB_HOST='${database:host}'"
_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]*")
_NEXT_MAPPING = re.compile(r"[^=]*\}[,; ]+[A-Z][A-Z0-9_]*=")
"""A variable after the first reference. Connection strings have lower-case keys, or start with a key."""
_QUOTES = "'\"\u2018\u2019\u201a\u201c\u201d\u201e\u00ab\u00bb"
_QUOTED = re.compile(f"[{_QUOTES}][^{_QUOTES}]*[{_QUOTES}]")


class MappedValue(Struct, frozen=True):
    """A variable's `text` with references. One with a secret is in the env-file, or is passed as a file."""

    text: str
    is_in_env_file: bool = False
    is_file: bool = False


def parse_mappings(options: Sequence[str]) -> dict[str, str]:
    """Return each variable's text, or `NONE`. Raises UsageError, which never quotes a text (C10)."""
    texts: dict[str, str] = {}
    for option in options:
        name, equals, text = option.partition("=")
        name = name.removeprefix("env.")  # as for --set
        if not (equals and _VARIABLE.fullmatch(name)):
            raise UsageError(f"--map expects a variable's name and its text, such as {_EXAMPLE}")
        if texts.setdefault(name, text) != text:
            raise UsageError(f"--map {name} is given twice\nremove one of them")
        if text != NONE:
            _check_text(name, text)
    return texts


def _check_text(name: str, text: str) -> None:
    try:
        found = references(parse(text))
    except ReferenceSyntaxError:
        raise UsageError(
            f"--map {name}: a reference has the form ${{requirement:field}}\n"
            f"write it as in {_EXAMPLE}, or write $${{ for a literal ${{"
        ) from None
    if not found:
        raise UsageError(
            f"--map {name} has no reference, perhaps because the shell expanded it\n"
            f"use single quotes, as in {_EXAMPLE}; for a constant, pass --set env.{name}=VALUE"
        )
    if has_line_break_or_control(text):
        raise UsageError(f"--map {name} has a line break or another control character")


def slip_warnings(name: str, text: str) -> Iterator[str]:
    """Yield a warning for each sign that a valid text is not what the operator meant."""
    if _NEXT_MAPPING.match(text):
        yield f"warning: --map {name} seems to contain a second variable; pass one --map for each variable"
    if _QUOTED.fullmatch(text):
        yield (
            f"warning: the quotes around --map {name} become part of its value; "
            f"in a shell, type one pair of straight quotes, as in {_EXAMPLE}"
        )


def written_mappings(container: Mapping[str, Json]) -> dict[str, MappedValue]:
    """Return the variables with references of a valid module's container."""
    found = {}
    for name, value in (container.get("env") or {}).items():
        is_file = isinstance(value, dict)
        found[name] = MappedValue(str(value["file"] if is_file else value), is_file=is_file)
    for name, text in (container.get("env-file") or {}).get("env", {}).items():
        found[name] = MappedValue(str(text), is_in_env_file=True)
    return {name: each for name, each in found.items() if references(parse(each.text))}


class ReadableFields(Struct, frozen=True):
    """The fields of each of a module's requirements, and whether they are secret."""

    by_requirement: Mapping[str, Mapping[str, bool]]
    outdated: Collection[str]
    """The requirements whose contract has an update, which may add fields."""

    @classmethod
    def of(cls, checkout: Checkout, document: Mapping[str, Json]) -> ReadableFields:
        """Read the mesh's contracts, or the bundled ones that would be added with the module."""
        module, _ = read_module(module_path(document["module"]), document, {})
        bundled = (each for each in contract_paths(module) if each in release_files())
        if missing := missing_contracts(checkout, bundled):
            checkout = checkout.with_files(missing)
        found, outdated = {}, set()
        for name, requirement in module.requires.items():
            if contract := contract_of(requirement, checkout.mesh.contracts):
                asks = contract.asks if requirement.kind is ProviderKind.MODULE else ()
                fields = {key: each.secret for key, each in contract.fields.items()}
                found[name] = dict.fromkeys(asks, False) | fields
                if is_outdated(checkout.files, f"contracts/{requirement.contract}.yaml"):
                    outdated.add(name)
        return cls(found, outdated)

    def value_of(self, name: str, text: str) -> MappedValue:
        """Return the variable's value. Raises UsageError for an unknown requirement or field."""
        secret_fields = [each for each in references(parse(text)) if self._is_secret(name, each)]
        if not secret_fields:
            return MappedValue(text)
        is_file = name.endswith("_FILE")  # as for `set --secret`
        return MappedValue(text, is_in_env_file=not is_file, is_file=is_file)

    def _is_secret(self, name: str, ref: Ref) -> bool:
        fields = self.by_requirement.get(ref.requirement)
        if fields is None:
            known = sorted(self.by_requirement)
            raise UsageError(
                f"--map {name}: the module has no requirement `{ref.requirement}`"
                f"{did_you_mean(ref.requirement, known)}\n"
                f"its requirements: {', '.join(known) or 'none'}; --with and --port add others"
            )
        if ref.field not in fields:
            known = sorted(fields)
            problem = f"--map {name}: `{ref.requirement}` has no field `{ref.field}`"
            if ref.requirement in self.outdated:
                raise UsageError(
                    f"{problem}, but its contract has an update\nits fields: {', '.join(known)}",
                    "gitmesh catalogue update",
                )
            raise UsageError(f"{problem}{did_you_mean(ref.field, known)}\nits fields: {', '.join(known)}")
        return fields[ref.field]
