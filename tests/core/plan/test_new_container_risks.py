"""A new container or a new name does not hide what would be a risk as an edit."""

import pytest

from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.core.called_services import API_MODULE, module, resolved
from tests.core.plan.edited_mesh import merged

pytestmark = pytest.mark.rule("G2")
WEB = {"user": "1000", "groups": ["5"], "keep-capabilities": [], "update": "stop-first"}
GIVEN = merged(
    module(
        "api", {"data": {"host": "directory"}, "key": {"module": "secret"}}, {"KEY": {"file": "${key:value}"}}
    ),
    {"containers": {"web": WEB | {"mounts": {"/data": "data"}}}},
)
RENAMED = {
    "requires": {
        "data": None,
        "key": None,
        "store": {"host": "directory", "was": "data"},
        "token": {"module": "secret", "was": "key"},
    },
    "containers": {"web": {"mounts": {"/data": "store"}, "env": {"KEY": {"file": "${token:value}"}}}},
}
FOREIGN = {"image": f"ghcr.io/other/exporter:1@sha256:{'1' * 64}"}


def risks_of(patch):
    old = resolved({API_MODULE: GIVEN}, resolved({API_MODULE: GIVEN}).record)
    new = resolved({API_MODULE: merged(GIVEN, patch)}, old.record)
    return [each.kind.value for each in plan_mesh(old, new).risks]


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ({}, []),
        ({"user": "0"}, ["root-user"]),
        ({"groups": ["6"]}, ["security-safeguard"]),
        ({"keep-capabilities": ["SETUID"]}, ["capabilities"]),
    ],
)
def test_new_container_is_compared_with_one_of_the_same_image(keys, expected):
    assert risks_of({"containers": {"worker": {"like": "web", "command": ["work"], **keys}}}) == expected


@pytest.mark.parametrize(
    ("container", "expected"),
    [
        ({}, []),
        ({"mounts": {"/data": "store"}}, ["image-source"]),
        ({"env": {"KEY": {"file": "${token:value}"}}}, ["image-source"]),
    ],
)
def test_renamed_directory_or_secret_is_still_an_existing_one(container, expected):
    assert risks_of(merged(RENAMED, {"containers": {"exporter": FOREIGN | container}})) == expected


def test_new_container_that_lets_anybody_read_a_renamed_secret_adds_readers():
    image = GIVEN["containers"]["web"]["image"]
    worker = WEB | {"image": image, "reads-as": "anybody", "env": {"KEY": {"file": "${token:value}"}}}
    assert risks_of(merged(RENAMED, {"containers": {"worker": worker}})) == ["readers-added"]
