"""The work of an import grows linearly with the number of services."""

from __future__ import annotations

import cProfile
import json
from pathlib import Path

import pytest

from gitmesh.composefile.common.substrings import SubstringDict
from gitmesh.repo.yaml.validate import check
from tests.composefile.drafts import run_import

pytestmark = pytest.mark.integration


def write_project(folder: Path, services: int, *, proxied: bool = False) -> None:
    """Give each service a port, a bind mount, a secret and a neighbour's URL, and optionally a route."""
    text = "services:\n"
    for index in range(services):
        neighbour = f"s{max(index - 1, 0)}"
        data = f"s{index}/data" if proxied else f"data{index}"
        (folder / data).mkdir(parents=True)
        (folder / data / "state").touch()
        service = {
            "image": f"example/s{index}:1",
            "ports": [f"{10000 + index}:8080"],
            "volumes": [f"./{data}:/data"],
            "environment": {
                "APP_PASSWORD": f"Xk29dLq0Pz{index:04}W81mNv",
                "PEER_URL": f"http://{neighbour}:8080",
            },
        }
        if proxied:
            service |= {"container_name": f"shop-s{index}", "labels": {"caddy": f"s{index}.shop.net"}}
        text += f"  s{index}: {json.dumps(service)}\n"
    (folder / "compose.yaml").write_text(text)


def count_calls(folder: Path, services: int, *, proxied: bool) -> int:
    """Count the function calls of a first and a repeated import."""
    write_project(folder, services, proxied=proxied)
    with cProfile.Profile() as profile:
        results = [run_import(folder), run_import(folder)]
    assert [each.exit_code for each in results] == [0, 0]
    return sum(each.callcount for each in profile.getstats())


@pytest.mark.parametrize("proxied", [False, True])
@pytest.mark.system
def test_ten_times_the_services_take_at_most_twelve_times_the_calls(tmp_path, proxied):
    # The first run fills caches. The second measures the fixed cost, which would hide quadratic growth.
    _, fixed, small, large = (
        count_calls(tmp_path / str(size), size, proxied=proxied) for size in (3, 2, 2 + 4, 2 + 40)
    )
    assert large - fixed <= 12 * (small - fixed)


@pytest.mark.parametrize("count", [5, 500])
def test_the_substring_index_agrees_with_a_direct_search(count):
    index = SubstringDict((str(number), None) for number in reversed(range(count)))
    for text in ("", "499", "x1234x", "late 300"):
        assert index.keys_in(text) == [key for key in index if key in text]
        index["late"] = None


def test_rejecting_unpinned_images_is_linear():
    """Without a registry, every imported image lacks a digest and violates the schema."""

    def calls(size: int) -> int:
        module = {"module": "shop", "containers": {f"s{each}": {"image": "a/b:1"} for each in range(size)}}
        with cProfile.Profile() as profile:
            assert check("module", "module.yaml", module)
        return sum(each.callcount for each in profile.getstats())

    _, small, large = map(calls, (1, 50, 250))
    assert large <= 6 * small
