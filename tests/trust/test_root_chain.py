"""How `check` validates the committed chain of trust roots and a pending root."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.repo.load.roots import check_roots
from gitmesh.repo.yaml.cache import Cache
from gitmesh.trust.keys import SigningKey
from gitmesh.trust.root import root_version_of
from gitmesh.trust.root_chain import check_chain
from gitmesh.trust.succession import PENDING_ROOT_PATH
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
        ({PENDING_ROOT_PATH: THIRD}, None, ""),
        ({PENDING_ROOT_PATH: signed(3, STRANGER)}, None, ""),  # still awaiting authorised signatures
        ({"trust/4.root.json": signed(4)}, "trust/4.root.json", "root 3 is missing"),
        ({"trust/2.root.json": signed(2, STRANGER)}, "trust/2.root.json", "not signed by"),
        ({"trust/2.root.json": THIRD}, "trust/2.root.json", "found 3"),
        ({"trust/1.root.json": SECOND}, "trust/1.root.json", "contains trust root 2"),
        ({"trust/2.root.json": signed(2, mesh="0" * 32)}, "trust/2.root.json", "another mesh"),
        ({"trust/2.root.json": FIRST[:-9]}, "trust/2.root.json", ""),
        ({PENDING_ROOT_PATH: SECOND}, PENDING_ROOT_PATH, "expected version 3"),
        ({PENDING_ROOT_PATH: signed(3, mesh="0" * 32)}, PENDING_ROOT_PATH, "another mesh"),
        ({PENDING_ROOT_PATH: b"{}"}, PENDING_ROOT_PATH, ""),
    ],
)
def test_row_14_first_invalid_root_is_reported(
    changes: dict[str, bytes], path: str | None, said: str
) -> None:
    found = check_chain({**GOOD, **changes}, MESH)
    assert [each for each, _ in found] == ([] if path is None else [path])
    assert all(said in message for _, message in found)


def test_chain_of_another_mesh_is_rejected() -> None:
    (found,) = check_chain(GOOD, "0" * 32)
    assert found[0] == "trust/1.root.json" and "another mesh" in found[1]


@pytest.mark.parametrize(
    "name", ["01.root.json", "²", "².root.json", "+1.root.json", "0.root.json", "1.root.json.old", "README"]
)
def test_non_standard_root_file_name_is_ignored(name: str) -> None:
    assert root_version_of(f"trust/{name}") == 0
    assert check_chain({**GOOD, f"trust/{name}": b"x"}, MESH) == []


def test_cached_result_applies_only_to_identical_input(tmp_path: Path) -> None:
    cache = Cache(tmp_path / "cache")
    assert check_roots(GOOD, MESH, cache) == []
    assert check_roots(GOOD, MESH, cache) == []
    assert check_roots(GOOD, "0" * 32, cache) != []
    glued = FIRST + b"\ntrust/2.root.json\n" + SECOND
    assert check_roots({"trust/1.root.json": glued}, MESH, cache) != []
