"""`node adopt` asks only for secrets that the running containers have."""

import pytest

from tests.cli.test_adopt_draft import container
from tests.cli.test_adopt_imported import adopted, imported, mesh, volume
from tests.cli.test_node_adopt import written

__all__ = ["mesh"]
WEB = "web: {image: a/b:1, volumes: ['data:/data'], %s}"


@pytest.mark.parametrize(
    ("more", "env"),
    [
        ("environment: [ENCRYPTION_KEY]", []),
        ("environment: {ENCRYPTION_KEY: GMCANARY1}", []),
        ("environment: [ENCRYPTION_KEY], command: 'serve ${ENCRYPTION_KEY}'", ["ENCRYPTION_KEY="]),
        ("environment: {KEYS: 'a=${ENCRYPTION_KEY}'}", ["KEYS="]),
    ],
)
def test_no_key_is_demanded_that_never_was(mesh, more, env):
    imported(mesh, WEB % more)
    said = adopted(mesh, container("web", "a/b:1", env, [volume("data")]))
    assert "takes over" in said and "first:" not in said and "handed-missing" not in said


@pytest.mark.parametrize(
    ("more", "env"),
    [
        ("environment: [ENCRYPTION_KEY]", ["ENCRYPTION_KEY=GMCANARY1"]),
        ("command: 'serve --key ${ENCRYPTION_KEY}'", []),
    ],
)
def test_one_that_came_from_the_shell_is_demanded(mesh, more, env):
    imported(mesh, WEB % more)
    for _ in range(2):
        said = adopted(mesh, container("web", "a/b:1", env, [volume("data")]))
        assert "gitmesh hand wiki@athens.encryption-key" in said and "GMCANARY" not in said
    assert written(mesh)["wiki"].get("uses", []) == ["encryption-key"] * len(env)
