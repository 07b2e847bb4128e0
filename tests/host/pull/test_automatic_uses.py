"""A service keeps its configuration while a provider that `auto-use` selected is not ready."""

from __future__ import annotations

import pytest

from tests.core.optional_services import FILES
from tests.world import World


@pytest.mark.system
def test_service_is_unchanged_until_its_new_provider_is_ready(world: World) -> None:
    def deploy(files: dict[str, str]) -> tuple[bool, set[bytes]]:
        """Return whether the wiki waits, and its configuration. The provider's node never pulls."""
        for path, text in files.items():
            world.write(path, text)
        world.commit_push()
        world.deploy()
        world.pull("delphi")
        pulled = world.pull("athens")
        assert "wiki@athens" in pulled.runs
        contents = {each.read_bytes() for each in world.root("athens").rglob("*wiki.json") if each.is_file()}
        return any(each.subject.startswith("wiki@") for each in pulled.conditions), contents

    waits, before = deploy(FILES | {"assignments/athens/wiki.yaml": "auto-use: true\n"})
    assert before and not waits
    assert deploy({"assignments/sparta/post.yaml": "uses: []\n"}) == (True, before)
    (world.mesh / "assignments/sparta/post.yaml").unlink()
    assert deploy({}) == (False, before)
