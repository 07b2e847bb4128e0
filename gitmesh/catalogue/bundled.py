"""Read the modules and contracts that this and earlier releases bundle, and recognise copies of them.

A definition is identified by its main file: `modules/NAME/module.yaml` or `contracts/NAME.yaml`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from difflib import SequenceMatcher
from functools import cache
from pathlib import Path
from zipfile import ZipFile

from gitmesh import __version__
from gitmesh.assets import asset
from gitmesh.core.model.format_versions import release_numbers
from gitmesh.repo.yaml.document import read

_ARCHIVES = Path(__file__).with_name("releases")
_DEFINITION = re.compile(r"modules/([^/]+)/module\.yaml|contracts/([^/]+)\.yaml")
_STAMP = b"# Copied from gitmesh %b. `gitmesh catalogue update` needs this line to merge later versions.\n"
_STAMP_LINE = re.compile(rb"^# Copied from gitmesh ([0-9][\w.]*)\. .*\n?", re.MULTILINE)
_MIN_SHARED_LINES = 0.5
"""A file with a smaller share of a bundled definition's lines only has the same name."""


def releases() -> list[str]:
    """Return the releases whose definitions are available, oldest first."""
    return sorted({__version__, *(each.stem for each in _ARCHIVES.glob("*.zip"))}, key=release_numbers)


@cache
def release_files(release: str = __version__) -> Mapping[str, bytes]:
    """Return the files of all modules and contracts of one of the `releases`, by path."""
    if release != __version__:
        with ZipFile(_ARCHIVES / f"{release}.zip") as archive:
            return {path: archive.read(path) for path in archive.namelist() if not path.endswith("/")}
    # Modules without image digests are kept outside the template, so that a copy of it is a valid mesh.
    return {
        each.relative_to(folder).as_posix(): each.read_bytes()
        for folder in map(asset, ("catalogue", "mesh-repo-template"))
        for each in sorted((*folder.glob("modules/**/*"), *folder.glob("contracts/*")))
        if each.is_file() and each.suffix != ".pyc"  # pip compiles the scripts of modules
    }


def module_path(name: str) -> str:
    return f"modules/{name}/module.yaml"


def definitions(files: Mapping[str, bytes]) -> dict[str, str]:
    """Return the name of each module and contract among `files`, by main file."""
    return {path: found[1] or found[2] for path in files if (found := _DEFINITION.fullmatch(path))}


def files_of(files: Mapping[str, bytes], main: str) -> dict[str, bytes]:
    """Return the files that belong to a definition."""
    prefix = main.removesuffix("module.yaml")
    return {path: blob for path, blob in files.items() if path.startswith(prefix)}


def contracts_of(files: Mapping[str, bytes], main: str) -> list[str]:
    """Return the paths of the contracts that a bundled definition requires or provides."""
    document = read(main, files[main])[0]
    names = {each.get("module") for each in document.get("requires", {}).values()}
    names.update(document.get("provides", ()))
    if "route" in names or any("http" in each for each in document.get("containers", {}).values()):
        names |= {"route", "forward-auth"}  # any route may come to require sign-in
    return sorted(files.keys() & {f"contracts/{name}.yaml" for name in names})


def stamped(files: Mapping[str, bytes], release: str = __version__) -> dict[str, bytes]:
    """Return `files` with a last line in each definition that records its release."""
    stamp = _STAMP % release.encode()
    return {**files, **{main: unstamped(files[main]) + stamp for main in definitions(files)}}


def unstamped(blob: bytes) -> bytes:
    """Return a definition without its release, and with the line endings of a bundled file."""
    return _STAMP_LINE.sub(b"", blob).replace(b"\r\n", b"\n").removesuffix(b"\n") + b"\n"


def origin_of(files: Mapping[str, bytes], main: str) -> str | None:
    """Return the release from which a mesh's definition was copied, or None if it is the mesh's own.

    0.1.0 and 0.2.0 did not record this, so the most similar release is used. A tie selects the older one,
    which may cause a conflict but never skips a change.
    """
    if main not in files or main not in release_files():
        return None
    if recorded := _STAMP_LINE.search(files[main]):
        return recorded[1].decode()

    def compare(release: str) -> SequenceMatcher[bytes]:
        one, other = (
            [line for _, blob in sorted(files_of(each, main).items()) for line in blob.splitlines()]
            for each in (release_files(release), files)
        )
        return SequenceMatcher(None, one, other, autojunk=False)

    nearest = max(
        (each for each in releases() if main in release_files(each)), key=lambda each: compare(each).ratio()
    )
    lines = set(release_files(nearest)[main].splitlines())
    return nearest if len(lines & set(files[main].splitlines())) >= _MIN_SHARED_LINES * len(lines) else None
