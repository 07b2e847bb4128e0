"""A plan lists changes of access that alter no assignment."""

import pytest

from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan.shared_files import shared_changes
from tests.core.resolve.transfer_setup import START, deploy, revoke

FORGE = "forge: {kind: gitea, url: 'https://git.example.org/acme/mesh'}\n"


@pytest.mark.parametrize(
    ("change", "listed"),
    [
        (revoke("athens"), "nodes/athens.yaml state: revoked"),
        ({"mesh.yaml": START["mesh.yaml"] + FORGE}, "mesh.yaml forge"),
    ],
)
def test_change_of_access_is_listed(change, listed):
    before = deploy(EMPTY)
    assert listed in {each.file for each in shared_changes(before, deploy(before.record, change))}
