"""Validate vendored catalogues against their pins (G15), and load the seats that they add."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Set

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.definition.checker import suggest
from gitmesh.core.model.mesh import Contract, Json
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, RelatedPlace, drop_fix
from gitmesh.core.model.vendored import catalogue_of
from gitmesh.repo.load.mesh_file import check_remote
from gitmesh.repo.yaml import document

FILE = "catalogue.yaml"
SEATS = "seats.yaml"


def group_vendored_files(files: Mapping[str, bytes]) -> dict[str, dict[str, bytes]]:
    """Group vendored files by catalogue name, then by path within the catalogue."""
    found: dict[str, dict[str, bytes]] = {}
    for path, blob in files.items():
        top, _, below = path.partition("/")
        name, within, inside = below.partition("/")
        if top == "catalogue" and within:
            found.setdefault(name, {})[inside] = blob
    return found


def digest(files: Mapping[str, bytes]) -> str:
    """Return the SHA-256 of the files' `sha256sum` listing, sorted by the bytes of each path."""
    lines = (
        f"{hashlib.sha256(files[path]).hexdigest()}  {path}\n".encode()
        for path in sorted(files, key=str.encode)
    )
    return hashlib.sha256(b"".join(lines)).hexdigest()


def check_pins(files: Mapping[str, bytes], pins: Mapping[str, Mapping[str, Json]]) -> Iterator[Refusal]:
    """Yield refusals for catalogues that are unpinned, missing or different from their pin."""
    folders = group_vendored_files(files)
    for name, pin in pins.items():
        yield from check_remote(pin["from"], At(FILE, (name, "from"), value=True))
    for name, content in folders.items():
        if name not in pins:
            yield _unpinned_refusal(name)
        elif digest(content) != pins[name]["sha256"]:
            yield _digest_mismatch_refusal(name)
        elif "only" in pins[name] and set(pins[name]["only"]) != _module_names(content):
            yield _selection_mismatch_refusal(name)
    for name in pins:
        if name not in folders:
            yield _missing_catalogue_refusal(name)


def with_vendored_fixes(refusal: Refusal) -> Refusal:
    """Return `refusal`. If it is a catalogue's unknown contract, its fixes leave the vendored files alone."""
    if refusal.code is not Code.CONTRACT_UNKNOWN or not (name := catalogue_of(refusal.at.file)):
        return refusal
    answers = (
        Fix("if gitmesh bundles the contract, copy it", f"gitmesh catalogue update {name} --pinned"),
        Fix("or add it to contracts/, or vendor the catalogue that defines it"),
        leave_out_fix(name, "do not need it", "or "),
    )
    return replace(refusal, answers=answers)


def leave_out_fix(name: str, which: str, conjunction: str = "") -> Fix:
    """Return the fix that keeps only some modules of a catalogue. `which` describes them."""
    command = f"gitmesh catalogue update {name} --only NAME --pinned"
    return Fix(f"{conjunction}take only the modules of `{name}` that {which}", command)


def _unpinned_refusal(name: str) -> Refusal:
    return Refusal(
        Code.CATALOGUE_UNPINNED,
        f"catalogue {name}",
        f"{FILE} does not specify the source and commit of catalogue/{name}",
        At(FILE),
        answers=(
            Fix("vendor the catalogue", f"gitmesh catalogue vendor {name} REMOTE@COMMIT"),
            Fix(f"move your own definitions to modules/ and contracts/, or remove catalogue/{name}"),
        ),
    )


def _digest_mismatch_refusal(name: str) -> Refusal:
    return Refusal(
        Code.CATALOGUE_CHANGED,
        f"catalogue {name}",
        f"catalogue/{name} does not match its pinned digest: files were edited, added or removed",
        At(FILE, (name, "sha256"), value=True),
        answers=(
            Fix(
                "restore the pinned version (the differences are shown first)",
                f"gitmesh catalogue update {name} --pinned",
            ),
            Fix(
                "make the change in the catalogue's source repository, then update the pin",
                f"gitmesh catalogue update {name}",
            ),
            Fix("to change a module for this mesh only, use modules/MODULE/module.override.yaml"),
        ),
    )


def _module_names(files: Mapping[str, bytes]) -> set[str]:
    return {path.split("/")[1] for path in files if path.startswith("modules/")}


def _selection_mismatch_refusal(name: str) -> Refusal:
    return Refusal(
        Code.CATALOGUE_CHANGED,
        f"catalogue {name}",
        f"the modules in catalogue/{name} are not those that `only` lists",
        At(FILE, (name, "only"), value=True),
        answers=(Fix("copy the listed modules", f"gitmesh catalogue update {name} --pinned"),),
    )


def _missing_catalogue_refusal(name: str) -> Refusal:
    return Refusal(
        Code.CATALOGUE_MISSING,
        f"catalogue {name}",
        f"the catalogue is pinned, but catalogue/{name} is missing or empty",
        At(FILE, (name,)),
        answers=(
            Fix("fetch the pinned version", f"gitmesh catalogue update {name} --pinned"),
            Fix("or remove the pin", f"gitmesh catalogue remove {name}"),
        ),
    )


class Seats(Struct, frozen=True):
    """The contract and source location of each seat from local and vendored `seats.yaml` files."""

    delivers: Mapping[str, str]
    places: Mapping[str, At]


def seats_in(files: Mapping[str, bytes], known: Mapping[str, str | None]) -> tuple[Seats, list[Refusal]]:
    """Return the seats added to `known`, and refusals for invalid or conflicting definitions."""
    delivers: dict[str, str] = {}
    places: dict[str, At] = {}
    refusals: list[Refusal] = []
    for file in sorted(each for each in files if _is_seats_file(each)):
        value, file_refusals = document.read(file, files[file])
        file_refusals = file_refusals or document.check("seats", file, value)
        refusals += file_refusals
        for name, contract in (value or {}).items() if not file_refusals else ():
            at = At(file, (name,))
            if {**delivers, **known}.get(name, contract) != contract:
                refusals.append(_seat_conflict_refusal(name, contract, at, places.get(name)))
            elif name not in known:
                delivers[name] = contract
                places.setdefault(name, at)
    return Seats(delivers, places), refusals


def check_seats(seats: Seats, contracts: Mapping[str, Contract], broken: Set[str]) -> Iterator[Refusal]:
    """Yield refusals for seats with an unknown contract."""
    for name, contract in seats.delivers.items():
        if contract not in contracts and f"contracts/{contract}" not in broken:
            yield Refusal(
                Code.CONTRACT_UNKNOWN,
                f"seat {name}",
                f"the seat delivers the unknown contract `{contract}`",
                seats.places[name],
                answers=(suggest(contract, contracts, "contract"),),
            )


def _is_seats_file(path: str) -> bool:
    parts = path.split("/")
    return parts[-1] == SEATS and (len(parts) == 1 or (parts[0] == "catalogue" and len(parts) == 3))


def _seat_conflict_refusal(name: str, contract: str, at: At, first: At | None) -> Refusal:
    return Refusal(
        Code.DEFINED_TWICE,
        f"seat {name}",
        f"the seat delivers `{contract}` here, but is defined differently elsewhere in the mesh",
        at,
        related=() if first is None else (RelatedPlace(first, "the other definition"),),
        answers=(drop_fix("remove or rename this seat"),),
    )
