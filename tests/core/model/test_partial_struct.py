"""Structs that exclude fields from `repr` or comparison."""

from msgspec.structs import replace

from gitmesh.core.model.partial_struct import PartialStruct
from gitmesh.host.runtimes.base import RuntimeFile


class Letter(PartialStruct, frozen=True):
    NOT_COMPARED = ("stamp",)

    text: str
    stamp: int = 0


def test_a_file_does_not_show_its_content():
    shown = repr(RuntimeFile(content=b"GMCANARY", mode=0o600, owner=None, unit="web", mark="m"))
    assert "GMCANARY" not in shown and "unit='web'" in shown


def test_equality_ignores_excluded_fields():
    one = Letter("a")
    same, other = replace(one, stamp=1), replace(one, text="b")
    assert (one == same, one != same, len({one, same})) == (True, False, 1)
    assert (one == other, one != other, one == "a") == (False, True, False)
