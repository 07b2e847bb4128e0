"""Turn lint refusals into warnings if gitmesh itself wrote the refused text.

CI requires a clean lint, but Compose files name external domains, and a word in a bundled module may happen
to be a node's name. Text that the user adds to these modules is still refused.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from hashlib import sha256

from msgspec.structs import replace

from gitmesh.catalogue.bundled import files_of, release_files
from gitmesh.catalogue.lint import LintResult, lint
from gitmesh.core.model.refusal import Code, sort_refusals
from gitmesh.repo.git.path_grammar import IMPORT_RECORD
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.render import render

_INHERITABLE = (Code.NAME_WRITTEN_OUT, Code.PATH_WRITTEN_OUT, Code.IMAGE_DIFFERS)


def downgrade_inherited(found: LintResult, files: Mapping[str, bytes]) -> LintResult:
    """Return `found` with warnings for the refusals that the unedited modules also have."""
    originals = {
        path: blob for path, blob in files.items() if not path.startswith(("modules/", "catalogue/"))
    }
    for name in {path.split("/")[1] for path in files if path.startswith("modules/")}:
        originals.update(_original_files(f"modules/{name}", files))
    known = {(each.subject, each.message) for each in lint(originals).refusals if each.code in _INHERITABLE}
    inherited = [each for each in found.refusals if (each.subject, each.message) in known]
    return replace(
        found,
        refusals=tuple(each for each in found.refusals if each not in inherited),
        warnings=sort_refusals([*found.warnings, *inherited]),
    )


def _original_files(folder: str, files: Mapping[str, bytes]) -> Iterator[tuple[str, bytes]]:
    """Yield a module's files as imported or bundled. Imported files that were edited are left empty."""
    match read(IMPORT_RECORD, files.get(f"{folder}/{IMPORT_RECORD}", b""))[0]:
        case {"drafted": drafted, "beside": dict(digests)}:
            yield f"{folder}/module.yaml", render(drafted).encode()
            yield f"{folder}/{IMPORT_RECORD}", files[f"{folder}/{IMPORT_RECORD}"]
            for name, digest in digests.items():
                blob = files.get(f"{folder}/{name}", b"")
                yield f"{folder}/{name}", blob if sha256(blob).hexdigest() == digest else b""
        case _:
            yield from files_of(release_files(), f"{folder}/module.yaml").items()
