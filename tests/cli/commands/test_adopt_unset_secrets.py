"""`node adopt` asks only for secrets that the running containers have."""

import pytest

from tests.cli.commands.test_adopt_draft import container
from tests.cli.commands.test_adopt_imported import adopt_containers, import_services, mesh, volume
from tests.cli.commands.test_node_adopt import written_assignments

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
def test_unset_secret_is_not_required(mesh, more, env):
    import_services(mesh, WEB % more)
    output = adopt_containers(mesh, container("web", "a/b:1", env, [volume("data")]))
    assert "takes over" in output and "first:" not in output and "handed-missing" not in output


@pytest.mark.parametrize(
    ("more", "env"),
    [
        ("environment: [ENCRYPTION_KEY]", ["ENCRYPTION_KEY=GMCANARY1"]),
        ("command: 'serve --key ${ENCRYPTION_KEY}'", []),
    ],
)
def test_secret_from_shell_environment_is_required(mesh, more, env):
    import_services(mesh, WEB % more)
    for _ in range(2):
        said = adopt_containers(mesh, container("web", "a/b:1", env, [volume("data")]))
        assert "gitmesh hand wiki@athens.encryption-key" in said and "GMCANARY" not in said
    assert written_assignments(mesh)["wiki"].get("uses", []) == ["encryption-key"] * len(env)
