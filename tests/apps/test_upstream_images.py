"""The copy of upstream images into the lab's registry, with a local registry as the source."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.apps.bundled import UpstreamImage
from tests.apps.wait import wait_until
from tests.images.local_registry import serving
from tests.lab.enclosure import Enclosure, enclosure, in_network_of
from tests.lab.network import MESH
from tests.lab.registry import REGISTRY_ADDRESS, Registry

pytestmark = pytest.mark.real


@pytest.fixture
def around() -> Iterator[Enclosure]:
    with enclosure() as made, in_network_of(made.first):
        made.run("ip", "address", "add", f"{MESH}.1/32", "dev", "lo")
        yield made


def test_copy_prefers_the_digest_and_selects_this_architecture(
    around: Enclosure, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]
    with serving(tmp_path) as upstream:
        monkeypatch.setattr("tests.apps.bundled._ENVIRONMENT", dict(os.environ))
        registry = Registry(
            SimpleNamespace(network=SimpleNamespace(enclosure=around), folder=tmp_path, machines={})
        )
        digest = upstream.push("maker/app:1", ("s390x", architecture), User="pinned")
        upstream.push("maker/app:1", ("s390x", architecture), User="retagged")
        wait_until(lambda: around.run("curl", "-s", REGISTRY_ADDRESS, check=False).status == 0)

        for pin, user in ((f"@{digest}", "pinned"), ("", "retagged")):
            image = UpstreamImage(f"{upstream.address}/maker/app:1{pin}")
            copy = registry.publish("maker/app:1", image).replace(":1@", "@")
            inspect = ("skopeo", "inspect", "--config", "--tls-verify=false", f"docker://{copy}")
            config = json.loads(around.run(*inspect).said)
            assert (config["architecture"], config["config"]["User"]) == (architecture, user)
            assert image.identify()["version"] == "1"
