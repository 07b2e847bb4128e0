"""How `check` validates the committed chain of trust roots and a pending root."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.repo.load.roots import check_roots
from gitmesh.repo.yaml.cache import Cache
from gitmesh.trust.keys import SigningKey
from gitmesh.trust.root import version_of
from gitmesh.trust.root_chain import check_chain
from gitmesh.trust.succession import NEXT
from tests.trust import world
from tests.trust.roots import sign_root
from tests.trust.world import CONTROLLER, MESH, STRANGER

FIRST, SECOND, THIRD = (sign_root(world.root(version=number), [CONTROLLER]) for number in (1, 2, 3))
GOOD = {"trust/1.root.json": FIRST, "trust/2.root.json": SECOND}


def signed(version: int, signer: SigningKey = CONTROLLER, mesh: str = MESH) -> bytes:
    return sign_root(world.root(version=version, mesh=mesh), [signer])


@pytest.mark.rule("S14")
@pytest.mark.parametrize(
    ("changes", "path", "said"),
    [
        ({}, None, ""),
        ({NEXT: THIRD}, None, ""),
        ({NEXT: signed(3, STRANGER)}, None, ""),  # still awaiting authorised signatures
        ({"trust/4.root.json": signed(4)}, "trust/4.root.json", "root 3 is missing"),
        ({"trust/2.root.json": signed(2, STRANGER)}, "trust/2.root.json", "not signed by"),
        ({"trust/2.root.json": THIRD}, "trust/2.root.json", "found 3"),
        ({"trust/1.root.json": SECOND}, "trust/1.root.json", "contains trust root 2"),
        ({"trust/2.root.json": signed(2, mesh="0" * 32)}, "trust/2.root.json", "another mesh"),
        ({"trust/2.root.json": FIRST[:-9]}, "trust/2.root.json", ""),
        ({NEXT: SECOND}, NEXT, "expected version 3"),
        ({NEXT: signed(3, mesh="0" * 32)}, NEXT, "another mesh"),
        ({NEXT: b"{}"}, NEXT, ""),
    ],
)
def test_row_14_the_first_root_that_does_not_follow(
    changes: dict[str, bytes], path: str | None, said: str
) -> None:
    found = check_chain({**GOOD, **changes}, MESH)
    assert [each for each, _ in found] == ([] if path is None else [path])
    assert all(said in message for _, message in found)


def test_the_roots_of_another_mesh_altogether() -> None:
    (found,) = check_chain(GOOD, "0" * 32)
    assert found[0] == "trust/1.root.json" and "another mesh" in found[1]


@pytest.mark.parametrize(
    "name", ["01.root.json", "²", "².root.json", "+1.root.json", "0.root.json", "1.root.json.old", "README"]
)
def test_a_name_that_no_node_asks_for_is_no_root(name: str) -> None:
    assert version_of(f"trust/{name}") == 0
    assert check_chain({**GOOD, f"trust/{name}": b"x"}, MESH) == []


def test_what_was_found_good_is_remembered_for_these_files_and_no_others(tmp_path: Path) -> None:
    cache = Cache(tmp_path / "cache")
    assert check_roots(GOOD, MESH, cache) == []
    assert check_roots(GOOD, MESH, cache) == []
    assert check_roots(GOOD, "0" * 32, cache) != []
    glued = FIRST + b"\ntrust/2.root.json\n" + SECOND
    assert check_roots({"trust/1.root.json": glued}, MESH, cache) != []
