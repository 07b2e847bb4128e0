"""A password in an operator's value is not written without a word, whichever command brings it."""

import pytest

from tests.cli.begun import gitmesh
from tests.cli.test_adopt_draft import container
from tests.cli.test_adopt_imported import adopted, imported, mesh, volume

__all__ = ["mesh"]
WEB = "web: {image: a/b:1, volumes: ['data:/data'], environment: [STORE]}"
COMMANDS = [
    "assign wiki athens --set store=%s",
    "set wiki@athens store %s",
    "set wiki store %s --mesh",
]


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(
    ("value", "warns"),
    [("postgres://u:GMCANARY@db/x", True), ("Host=db;Password=GMCANARY", True), ("https://a.net:8/x", False)],
)
def test_a_typed_password_is_warned_of(mesh, command, value, warns):
    imported(mesh, WEB)
    said = gitmesh(*(command % value).split(), "--repo", mesh).output
    assert "wrote" in said and "GMCANARY" not in said
    assert ("seems to hold a password" in said) is warns


def test_adopt_neither_writes_nor_shows_one(mesh):
    imported(mesh, WEB)
    said = adopted(mesh, container("web", "a/b:1", ["STORE=postgres://u:GMCANARY@db/x"], [volume("data")]))
    assert "GMCANARY" not in said + (mesh / "assignments/athens/wiki.yaml").read_text()
    assert "seems to hold a password" in said
