"""A key that one command receives twice loses no value."""

import pytest

from tests.cli.deployed_mesh import run, valid_mesh, write
from tests.core.called_services import API, FILES, ROUTED


@pytest.fixture(autouse=True)
def _mesh(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write(FILES | {API: ROUTED})


def set_twice(command, first, second, code=0):
    words = ("--set", first, "--set", second) if command == "assign" else (first, second)
    run(command, "api", *words, code=code)
    return valid_mesh().mesh.assignments["api@sparta"]


@pytest.mark.parametrize("command", ["assign", "set"])
def test_lists_keep_every_item(command):
    assert set_twice(command, "connects=blog", "connects=[wiki, front]").connects == ("blog", "wiki", "front")
    assert set_twice(command, "connects+=wiki", "connects=blog").connects == ("blog", "wiki")
    assert set_twice(command, "outbound=192.0.2.1", "outbound=192.0.2.2").outbound == (
        "192.0.2.1",
        "192.0.2.2",
    )
    aliases = set_twice(command, "web.aliases=a.example.org", "web.aliases=['b.example.org']")
    assert aliases.values["web.aliases"] == ["a.example.org", "b.example.org"]
    assert set_twice(command, "replicas=athens", "replicas=delphi").replicas == ("athens", "delphi")


@pytest.mark.parametrize("command", ["assign", "set"])
def test_contradictory_values_write_nothing(command):
    assert "env.A" not in set_twice(command, "env.A=1", "env.A=2", code=2).values
    assert set_twice(command, "outbound=none", "outbound=192.0.2.1", code=2).outbound is None
    assert set_twice(command, "env.A=1", "env.A=1").values["env.A"] == "1"


def test_other_options_lose_no_value():
    run("assign", "api", "--place", "http=31500", "--place", "http=31501", code=2)
    run("assign", "front", "--pin", "api=blog", "--pin", "api=wiki", code=2)
    run("assign", "api", "--replicas", "athens", "--replicas", "delphi")
    assert valid_mesh().mesh.assignments["api@sparta"].replicas == ("athens", "delphi")
