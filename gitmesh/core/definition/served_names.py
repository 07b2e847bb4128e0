"""Find provisioner programs that ignore a name which their module gives to consumers (A12)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.contract.compatibility import provisioner_fields
from gitmesh.core.definition.checker import module_refusal
from gitmesh.core.definition.variables import container_parts
from gitmesh.core.model.mesh import Container, Contract, Module, Provision
from gitmesh.core.model.program_inputs import mentioned_inputs
from gitmesh.core.model.reference import Ref, Text, references
from gitmesh.core.model.refusal import Code, Refusal

_OWN_INPUTS = ((Ref("consumer", "as"),), (Ref("consumer", "login"),))
"""The names that a program also finds in the files `as` and `login`."""


def unread_name_warnings(module: Module, contracts: Mapping[str, Contract]) -> Iterator[Refusal]:
    """Yield a warning for each consumer's name that an `exec` program neither reads nor gets otherwise."""
    for provision in module.provides.values():
        if contract := contracts.get(provision.contract):
            yield from _unread_names(module, provision, contract)


def _unread_names(module: Module, provision: Provision, contract: Contract) -> Iterator[Refusal]:
    provisioner = provision.provisioner
    names = {field: text for field, text in provision.serves.items() if _is_derived_name(text)}
    if provisioner is None or provisioner.adapter != "exec" or not names:
        return
    container = module.containers.get(provisioner.options.get("in", ""))
    files = _file_texts(module, container) if container else {}
    mentioned = mentioned_inputs(provisioner.options.get("command", ()), files)
    inputs = provisioner_fields(contract, provision).items()
    read = [provision.serves[field] for name, field in inputs if f"serves/{name}".startswith(mentioned)]
    for field, text in names.items():
        if text not in read:
            yield module_refusal(
                module,
                Code.PROVIDES_MISMATCH,
                f"consumers get their own `{field}`, but the provisioner never reads `serves/{field}`",
                provision.at.child("serves", field).of_value(),
                f"read the name from the input file `serves/{field}`, so that both ends use the same one",
            )


def _is_derived_name(text: Text) -> bool:
    """Return whether `text` is a variant of a consumer's name. A URL only contains such a name."""
    found = references(text)
    is_url = any("/" in each for each in text if isinstance(each, str))
    is_name = bool(found) and all(each.requirement == "consumer" for each in found)
    return is_name and not is_url and text not in _OWN_INPUTS


def _file_texts(module: Module, container: Container) -> dict[str, str]:
    """Return the content of the container's files, by path."""
    texts = {}
    for part in container_parts(container):
        for key, content in part.of.files.items():
            path = "".join(map(str, key))
            texts[path] = "".join(map(str, content.text)) or str(content.tree)
            for suffix, source in content.source_files.items():
                texts[path + suffix] = module.sources.get(source, b"").decode("latin-1")
    return texts
