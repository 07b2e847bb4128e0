"""The lint reports a provisioner that ignores a name that its module serves."""

import re

import pytest

from gitmesh.catalogue.lint import lint
from gitmesh.core.model.refusal import Code
from tests.catalogue.desk_mesh import PROGRAM, PROVIDER
from tests.real import PROJECT

MANUAL = (PROJECT / "docs/how-to/providers.md").read_text()
BLOCK = re.compile(r"```\w+\n((?:#!.*\n)?# (\S+)\n(?s:.*?))```")


@pytest.mark.parametrize(
    ("served", "read", "command", "is_reported"),
    [
        ("app_${consumer:as}", "as", "/opt/mesh/provision", True),
        ("app_${consumer:as}", "serves/port", "/opt/mesh/provision", True),
        ("app_${consumer:as}", "serves/space", "/opt/mesh/provision", False),
        ("app_${consumer:as}", "serves/$field", "/opt/mesh/provision", False),
        ("app_${consumer:as}", "as", "/usr/bin/in-the-image", False),
        ("${consumer:as}", "as", "/opt/mesh/provision", False),
    ],
)
def test_program_must_read_a_name_that_it_cannot_know(served, read, command, is_reported):
    files = {path: text for text, path in reversed(BLOCK.findall(MANUAL))}
    files[PROVIDER] = files[PROVIDER].replace("${consumer:as}", served)
    files[PROVIDER] = files[PROVIDER].replace("[/opt/mesh/provision]", f"[{command}]")
    files[PROGRAM] = files[PROGRAM].replace("serves/space", read)
    result = lint({path: text.encode() for path, text in files.items()})
    assert not result.refusals
    found = [each.at.keys for each in result.warnings if each.code is Code.PROVIDES_MISMATCH]
    assert found == ([("provides", "ticket", "serves", "space")] if is_reported else [])
