"""The image check and quick polls need no setting, once the mesh is upgraded."""

import pytest
from msgspec.structs import replace

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from tests.cases.support import mesh_files
from tests.core.commit_sequence import deploy_first
from tests.core.resolve.support import BASE_CASE
from tests.formats import with_release


@pytest.mark.parametrize(
    ("deployed", "release", "settings", "checking", "interval"),
    [
        ("0.7.0", "0.7.0", "", [], 60),
        ("0.3.0", "0.8.0", "", ["delphi"], 5),
        ("0.7.0", "0.8.0", "", ["delphi"], 5),
        ("0.7.0", "0.8.0", "check-images: false\npoll-interval: 1m\n", [], 60),
    ],
)
def test_defaults_begin_with_the_upgrade(
    deployed: str, release: str, settings: str, checking: list[str], interval: int
) -> None:
    base = mesh_files(BASE_CASE)["mesh.yaml"].decode()
    record = deploy_first({"mesh.yaml": with_release(base, deployed)})
    text = with_release(base, release) + settings
    mesh, refusals = load(mesh_files(BASE_CASE) | {"mesh.yaml": text.encode()})
    resolution = resolve(mesh, record)
    assert not refusals and not resolution.refusals
    declarations = build_declarations(resolution)
    assert [name for name, each in declarations.items() if each.check_images] == checking
    assert {each.poll_interval for each in declarations.values()} == {interval}

    without = replace(resolution, mesh=replace(resolution.mesh, check_images=False, poll_interval="1m"))
    for name, each in build_declarations(without).items():
        assert each.assignments == declarations[name].assignments
