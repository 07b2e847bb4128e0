"""A mesh in the current folder, whose record a test advances without a controller."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.record import to_json
from gitmesh.repo.yaml.edit import put
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import commit, fake_deploy_record, write_mesh


def write(files: Mapping[str, Json]) -> None:
    """Write text as it is, and other values as JSON."""
    texts = {path: each if isinstance(each, str) else json.dumps(each) for path, each in files.items()}
    write_mesh(Path.cwd(), texts)


def edit(path: str, keys: list[str], value: Json) -> None:
    Path(path).write_bytes(put(Path(path).read_bytes(), keys, value))


def run(*words: str, code: int = 0) -> str:
    done = gitmesh(*words)
    assert done.exit_code == code, (done.output, done.exception)
    return done.output


def valid_mesh() -> Checkout:
    checkout = open_mesh(Path.cwd())
    _, refusals = checkout.resolve()
    assert not refusals, [each.message for each in refusals]
    return checkout


def deploy() -> None:
    """Commit the folder, and record its resolution as deployed."""
    commit(Path.cwd())
    resolution, _ = valid_mesh().resolve()
    fake_deploy_record(Path.cwd(), to_json(resolution.record, resolution.mesh.id))


def provider_of(consumer: str, requirement: str) -> str:
    return valid_mesh().resolve()[0].bindings[consumer, requirement].by


def all_pins() -> dict[str, Mapping[str, str]]:
    return {id_: each.pins for id_, each in open_mesh(Path.cwd()).mesh.assignments.items() if each.pins}
