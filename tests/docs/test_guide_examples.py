"""The YAML examples of the how-to guides resolve when they are added to the template mesh."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest

from gitmesh.repo.yaml.document import read
from tests.cli.mesh_setup import gitmesh
from tests.real import PROJECT
from tests.template import TEMPLATE
from tests.world import World

ASSIGNMENT = "assignments/athens/miniflux.yaml"
"""The service that the examples configure, which `world` omits."""
EXAMPLE = re.compile(r"^```yaml\n# (\S+\.yaml)\n(.*?)^```", re.MULTILINE | re.DOTALL)
"""A YAML block whose first line names the file that it extends."""
GUIDES = {page.stem: page.read_text() for page in sorted((PROJECT / "docs/how-to").glob("*.md"))}


def extends_template(guide: str) -> bool:
    """Exclude guides that start from files of their own, which have separate tests."""
    first = EXAMPLE.search(guide)
    return first is not None and (TEMPLATE / first[1]).exists()


def parse(path: str, content: bytes) -> Any:
    value, refusals = read(path, content)
    assert not refusals
    return value


def merge(base: Any, addition: Any) -> Any:
    if isinstance(base, dict) and isinstance(addition, dict):
        return base | {key: merge(base.get(key), value) for key, value in addition.items()}
    return addition


@pytest.mark.integration
@pytest.mark.parametrize("page", [page for page, text in GUIDES.items() if extends_template(text)])
def test_yaml_examples_resolve(world: World, page: str) -> None:
    world.write(ASSIGNMENT, (TEMPLATE / ASSIGNMENT).read_text())
    for path, example in EXAMPLE.findall(GUIDES[page]):
        base = parse(path, (world.mesh / path).read_bytes())
        world.write(path, json.dumps(merge(base, parse(path, example.encode())), indent=2))
    secret = world.folder / "secret"
    secret.write_text("user:password")
    for name in re.findall(r"`gitmesh hand (\S+)(?: --sync)?`", GUIDES[page]):
        supplied = gitmesh("hand", name, "--file", secret, "--repo", world.mesh)
        assert supplied.exit_code == 0, supplied.output
    checked = gitmesh("check", "--repo", world.mesh)
    assert checked.exit_code == 0, checked.output
