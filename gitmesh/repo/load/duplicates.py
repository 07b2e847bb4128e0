"""Judge contracts and modules that both the mesh and a catalogue define, or two catalogues (A6)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.contract.meaning import have_same_meaning
from gitmesh.core.contract.parse import parse_contract
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, RelatedPlace
from gitmesh.core.model.vendored import catalogue_of
from gitmesh.repo.load.catalogues import leave_out_fix
from gitmesh.repo.load.override import OVERRIDE
from gitmesh.repo.yaml import document
from gitmesh.repo.yaml.strict import strictly_equal


def check_duplicate(
    kind: str, name: str, used: str, other: str, *, files: Mapping[str, bytes]
) -> Iterator[Refusal]:
    """Refuse the vendored file `other` unless it equals `used`."""
    if _are_equal(kind, used, other, files):
        return
    message = f"there are two definitions of the {kind} `{name}`, and they differ"
    answers = _conflict_fixes(kind, name, used, other)
    related = (RelatedPlace(At(used), "the other definition"),)
    yield Refusal(
        Code.DEFINED_TWICE, f"{kind} {name}", message, At(other), related=related, answers=tuple(answers)
    )


def bundled_name_warnings(files: Mapping[str, bytes], bundled: Mapping[str, bytes]) -> Iterator[Refusal]:
    """Yield the definitions of a standalone catalogue that a mesh with the `bundled` ones would refuse."""
    both = {**files, **{f"bundled/{path}": blob for path, blob in bundled.items()}}
    for path in files.keys() & bundled.keys():
        match path.removesuffix(".yaml").split("/"):
            case ["contracts", name]:
                kind, fix = "contract", "delete the file to use each mesh's own contract, or rename yours"
            case ["modules", name, "module"]:
                kind, fix = "module", "rename the module"
            case _:
                continue
        if not _are_equal(kind, path, f"bundled/{path}", both):
            message = f"differs from the bundled {kind} `{name}`, so a mesh that has that one refuses it"
            yield Refusal(Code.DEFINED_TWICE, f"{kind} {name}", message, At(path), answers=(Fix(fix),))


def _conflict_fixes(kind: str, name: str, used: str, other: str) -> list[Fix]:
    """Never suggest removing the mesh's contract, which would let the catalogue redefine it for everyone."""
    catalogue = catalogue_of(other)
    fixes = [
        leave_out_fix(catalogue, "do not need it" if kind == "contract" else "you need"),
        Fix(
            f"or have the {kind} renamed or removed in the source repository of `{catalogue}`, and update",
            f"gitmesh catalogue update {catalogue}",
        ),
    ]
    if kind == "module" and not catalogue_of(used):
        rename = f"mv {used} modules/{name}/{OVERRIDE}"
        fixes.append(Fix("or turn your definition into an override of the vendored module", rename))
        fixes.append(Fix("or use the vendored module instead of yours", f"rm {used}"))
    return fixes


def _are_equal(kind: str, one: str, other: str, files: Mapping[str, bytes]) -> bool:
    first, second = (_read_valid(kind, each, files[each]) for each in (one, other))
    if first is None or second is None:
        return False
    if kind == "module":
        has_same_files = _supporting_files(one, files) == _supporting_files(other, files)
        return has_same_files and strictly_equal(first, second)
    ours, theirs = parse_contract(one, first)[0], parse_contract(other, second)[0]
    return ours is not None and theirs is not None and have_same_meaning(ours, theirs)


def _read_valid(kind: str, file: str, blob: bytes) -> dict[str, Json] | None:
    """Return a definition without its description, or None if it is invalid."""
    value, refused = document.read(file, blob)
    if refused or not isinstance(value, dict) or document.check(kind, file, value):
        return None
    return {key: each for key, each in value.items() if key != "about"}


def _supporting_files(main: str, files: Mapping[str, bytes]) -> dict[str, bytes]:
    folder = main.removesuffix("module.yaml")
    inside = {path.removeprefix(folder): blob for path, blob in files.items() if path.startswith(folder)}
    return {path: blob for path, blob in inside.items() if path not in ("module.yaml", OVERRIDE)}
