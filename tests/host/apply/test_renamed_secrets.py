"""A move changes the IDs of a service's secrets, after which their values count as untried."""

from types import SimpleNamespace

import pytest

from gitmesh.host.apply.versions import has_renamed_secret


def marks(*secrets):
    return SimpleNamespace(frame={f"secret {each}": "mark" for each in secrets}, content={})


@pytest.mark.parametrize(
    ("wanted", "is_renamed"),
    [
        (["shop@delphi.licence"], True),
        (["shop@athens.licence"], False),
        (["shop@athens.licence", "shop@athens.token"], False),
        (["shop@athens.token"], False),
    ],
)
def test_only_the_same_requirement_under_another_id_is_renamed(wanted, is_renamed):
    running = SimpleNamespace(containers={"main_a": marks("shop@athens.licence")})
    new = SimpleNamespace(containers={"main": SimpleNamespace(marks=marks(*wanted))})
    assert has_renamed_secret(new, running) is is_renamed
