"""Refuse spellings that the controller, CI or another operator cannot load before the mesh is upgraded.

Nodes never see them, so the release in mesh.yaml decides, and not the deployed formats.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from gitmesh.core.model.format_versions import FIRST_RELEASE, V0_5, can_read, raise_release_fix
from gitmesh.core.model.isolation import ANY_OUTBOUND, NO_OUTBOUND
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import At, Code, Fix, Put, Refusal, drop_fix
from gitmesh.repo.yaml.document import read

_EARLIER_SIZE = re.compile("[1-9][0-9]{1,6}m|[1-9][0-9]{0,3}g")


def check_newer_spellings(
    settings: Mapping[str, Json], files: Mapping[str, bytes], assigning: Iterable[str]
) -> Iterator[Refusal]:
    """Check mesh.yaml's valid `settings`, and the assignments and spreads at the paths `assigning`."""
    named = settings.get("gitmesh")
    if can_read(named or FIRST_RELEASE, V0_5):
        return
    memory = settings.get("previews", {}).get("memory")
    if memory is not None and not _EARLIER_SIZE.fullmatch(str(memory)):
        fix = Fix("write a whole number with `m` or `g`, such as `1536m`")
        yield _refusal(At("mesh.yaml", ("previews", "memory"), value=True), fix, named)
    for path in assigning:
        document = read(path, files[path])[0] if b"outbound" in files[path] else None
        outbound = document.get("outbound") if isinstance(document, dict) else None
        at = At(path, ("outbound",))
        if outbound == NO_OUTBOUND:
            yield _refusal(at.of_value(), Fix("write `outbound: []`", edits=(Put(at, []),)), named)
        elif outbound == ANY_OUTBOUND:
            yield _refusal(
                at.of_value(), drop_fix("remove `outbound`, because this is its default", at), named
            )


def _refusal(at: At, fix: Fix, named: str | None) -> Refusal:
    key = ".".join(map(str, at.keys))
    message = f"releases before {V0_5} cannot read this spelling of `{key}`, and the mesh is not upgraded"
    answers = (fix, raise_release_fix(named, "deploy this change", V0_5))
    return Refusal(Code.RELEASE_NEEDED, at.file, message, at, answers=answers)
