"""In the newest format, the nodes move data themselves, with real rsync and PostgreSQL."""

from __future__ import annotations

import pytest

from tests.years.year import Year


@pytest.mark.real
@pytest.mark.system
def test_directories_databases_and_servers_move_without_the_operator(lived: Year) -> None:
    """Each action also checks the rows, files and keys of both applications."""
    notes = lived.software[0]
    lived.house.do = lambda why: pytest.fail(f"the move needs the operator: {why}")
    lived.moves(who=0, to=0, days=1)
    assert notes.id != "notes@athens"
    lived.goes_to_another_server(who=0, days=1)
    assert notes.server == "postgres@delphi"
    lived.a_server_moves(which=0, days=1)
    assert notes.server == "postgres@athens"
