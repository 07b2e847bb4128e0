"""Decide without composing any document whether a deploy could be near its size limits.

Composing a large mesh takes several times as long as checking it. The estimate never refuses anything, so it
errs on the high side: every service counts as its whole module, with the longest values of any assignment.
If a builder starts to copy another input of unlimited size, count it here and in `test_size_estimate.py`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping

from msgspec import Struct
from msgspec.msgpack import Encoder

from gitmesh.core.model import size_limits
from gitmesh.core.model.mesh import FileContent, Module, TextPosition
from gitmesh.core.model.reference import references
from gitmesh.core.resolve.resolver import Resolution

_encode = Encoder(enc_hook=str).encode
"""MessagePack, because the model has keys that JSON lacks."""
_PER_COPIED_FILE = 128
"""Bytes for the keys, owner and mode of a file in a copied directory."""
_PER_NODE = 500
"""Bytes for a node in a document that lists all nodes: its address, keys, account and digests."""
_SHORT_VALUE = 100
_ESCAPED = 6
"""The most bytes that JSON needs for one byte of text."""


class SizeEstimate(Struct, frozen=True):
    """The bytes of the largest document other than the record, and of the whole deploy."""

    document: int
    total: int


def may_be_oversized(resolution: Resolution, files: Mapping[str, bytes]) -> bool:
    """Return whether the deploy of the mesh's `files` must be composed to know that it fits."""
    estimate = estimate_size(resolution, files)
    document_limit = min(size_limits.DECLARATION, size_limits.PART, size_limits.FILE)
    return estimate.document > document_limit or estimate.total > size_limits.COMMIT


def estimate_size(resolution: Resolution, files: Mapping[str, bytes]) -> SizeEstimate:
    mesh = resolution.mesh
    values, consumers = _longest_values(resolution)
    modules = {each.module: mesh.modules[each.module] for each in mesh.assignments.values()}
    passed = max((_longest_passed(each, values[name]) for name, each in modules.items()), default=0)
    contracts = {name: len(_encode(each)) for name, each in mesh.contracts.items()}
    sources = {name: _source_size(each) for name, each in modules.items()}
    services = {name: _service_size(each, values[name], passed, contracts) for name, each in modules.items()}
    repeated = {name for name, each in modules.items() if any(file.each for file in file_entries(each))}

    text = dict.fromkeys(mesh.nodes, len(files.get("mesh.yaml", b"")) + _PER_NODE)
    base64 = dict.fromkeys(mesh.nodes, 0)
    for id_, each in mesh.assignments.items():
        copies = 1 + consumers[id_] if each.module in repeated else 1
        text[each.node] += copies * services[each.module] + len(files.get(each.at.file, b""))
        base64[each.node] += copies * sources[each.module]
    declarations = [_ESCAPED * text[name] + base64[name] for name in mesh.nodes]
    node_list = _PER_NODE * len(mesh.nodes)
    handed = sum(len(files.get(f"handed/{name}.yaml", b"")) for name in mesh.handed)
    total = sum(text.values()) + sum(base64.values()) + node_list + handed
    return SizeEstimate(max(declarations, default=0) + node_list, total)


def file_entries(module: Module) -> Iterator[FileContent]:
    """Yield the `files` entries of all containers and jobs, including those in `when` sections."""
    for container in module.runs:
        yield from container.files.values()
        for part in container.when.values():
            yield from part.files.values()


def _source_size(module: Module) -> int:
    """Return the bytes of the module's `from` files in base64, with the entries of directories' files."""
    size = 0
    for entry in file_entries(module):
        size += sum(len(module.sources.get(name, b"")) for name in entry.source_files.values()) * 4 // 3
        # Each entry repeats the directory's path, which is the last key of its source location.
        paths = (f"{entry.at.keys[-1]}/{each}" for each in entry.members)
        size += sum(_ESCAPED * len(each.encode()) + _PER_COPIED_FILE for each in paths)
    return size


def _longest_values(resolution: Resolution) -> tuple[Mapping[str, Mapping[str, int]], Counter[str]]:
    """Return the bytes of the longest value by module and requirement, and each provider's consumers."""
    longest: dict[str, dict[str, int]] = defaultdict(dict)
    providers = []
    for (_, name), binding in resolution.bindings.items():
        if binding.fields:
            sizes, size = longest[binding.consumer.module], len(_encode(binding.fields))
            if size > sizes.get(name, 0):
                sizes[name] = size
        else:
            providers.append(binding.by)
    return longest, Counter(providers)


def _longest_passed(module: Module, values: Mapping[str, int]) -> int:
    """Return the bytes of the longest value that the module passes to a provider or consumer."""
    sizes = [_SHORT_VALUE]
    for each in module.texts:
        if each.place in (TextPosition.SERVES, TextPosition.ASK):
            filled = (values.get(read.requirement, 0) for read in references(each.text))
            sizes.append(len(_encode(each.text)) + sum(filled))
    return max(sizes)


def _service_size(
    module: Module, values: Mapping[str, int], passed: int, contracts: Mapping[str, int]
) -> int:
    """Return the bytes of text that one assignment of the module adds to all documents."""
    reads = Counter(read.requirement for each in module.texts for read in references(each.text))
    filled = sum(count * values.get(name, passed) for name, count in reads.items())
    # A setting, such as `env.NAME`, has no reference in the module, and may reach every container.
    unread = sum(size + _SHORT_VALUE for name, size in values.items() if name not in reads)
    schemas = sum(contracts.get(each.contract, 0) for each in module.requires.values())
    definition = len(_encode((module.runs, module.requires, module.provides)))
    return definition + filled + unread * len(module.runs) + schemas
