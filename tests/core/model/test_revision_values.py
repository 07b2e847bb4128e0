"""The values that a change has set in a service."""

import json

import pytest

from gitmesh.core.model.revision_values import read_values


def values_at(generation):
    secrets = {"shop@athens.token": {"assignment": "shop@athens", "generation": generation}}
    return read_values({"nodes/athens/slice.json": json.dumps({"secrets": secrets}).encode()})["shop"]


@pytest.mark.parametrize("generation", [1, 270105])
def test_a_further_rotation_keeps_the_value_of_an_earlier_one(generation):
    before, after, later = (values_at(generation + step) for step in (-1, 0, 1))
    (added,) = after.keys() - before.keys()
    assert added in later
    assert len(later) < 1000, "a generation may be a date or a Unix time"
