"""Downloads from the mesh's registry. The lab test pulls from it with real systemd and podman."""

from subprocess import CompletedProcess

import pytest
from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import RegistrySpec
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.podman import download, images
from gitmesh.images import registry
from gitmesh.trust.secret import Secret
from tests.host.sample_declaration import DECLARATION

REGISTRY = RegistrySpec(assignment="registry@athens", addresses=("10.7.0.1:5000",))


@pytest.fixture
def pull(tmp_path, monkeypatch):
    """A function that tries one pull, and returns why the image is missing and the downloads' commands."""

    def fetch(new_unit_state, *, is_registry_starting):
        def start_unit(*command):
            commands.append(command)
            (unit,) = (each.partition("=")[2] for each in command if each.startswith("--unit="))
            units[unit] = new_unit_state
            return CompletedProcess(command, 0)

        commands = []
        monkeypatch.setattr(download, "run", start_unit)
        monkeypatch.setattr(images, "_is_starting_here", lambda *_: is_registry_starting)
        declaration = replace(DECLARATION, registries={"example.org": REGISTRY})
        image = f"example.org/shop:1@sha256:{1:064}"
        with RootDir(tmp_path) as root, pytest.raises(ContainerError) as raised:
            images.fetch_image(root, declaration, Values(), image=image, now=0, deadline=0)
        return raised.value.reason, commands

    units = {}
    monkeypatch.setattr(images, "image_exists", lambda _image: False)
    monkeypatch.setattr(download, "unit_state", units.get)
    monkeypatch.setattr(download, "systemctl", lambda _verb, unit: units.pop(unit))
    return fetch


def test_long_download_after_a_recovery_is_no_failure(pull):
    assert pull("failed", is_registry_starting=True)[0] is Reason.AWAITS_IMAGE
    reason, commands = pull("activating", is_registry_starting=False)
    assert (reason, len(commands)) == (Reason.AWAITS_IMAGE, 1)


def test_only_the_encrypted_login_passes_a_proxy(pull, monkeypatch):
    monkeypatch.setenv("http_proxy", "http://proxy.example.org")
    reason, (private, public) = pull("failed", is_registry_starting=False)
    assert reason is Reason.IMAGE_UNAVAILABLE
    assert "--setenv=NO_PROXY=*" in set(private) - set(public)


def test_image_check_bypasses_a_proxy_for_the_private_address(tmp_path, monkeypatch):
    skopeo = tmp_path / "skopeo"
    skopeo.write_text("""#!/bin/sh\nprintf '{"Tags": ["%s"]}' "$NO_PROXY"\n""")
    skopeo.chmod(0o755)
    monkeypatch.setattr(registry, "SKOPEO", str(skopeo))
    own = registry.RegistryWithLogin(login=lambda: Secret(b"node:key"), addresses=REGISTRY.addresses)
    assert registry.tags("example.org/shop", {"example.org": own}) == ["*"]
