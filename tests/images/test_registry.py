"""Querying a local test registry through skopeo."""

from __future__ import annotations

import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from gitmesh.core.model.mesh import Registry
from gitmesh.images import registry as queries
from gitmesh.images.registry import RegistryError, RemoteImage, full_image_name, inspect, inspect_images
from tests.composefile.drafts import template_mesh
from tests.images.local_registry import serving


@pytest.mark.real
@pytest.mark.parametrize("built", [("riscv64", "s390x"), ("riscv64",)])
def test_inspect_returns_digest_and_config_for_any_architecture(tmp_path, built):
    with serving(tmp_path) as registry:
        ports = {"3000/tcp": {}, "53/udp": {}, "80/tcp": {}}
        known = RemoteImage(
            registry.push("a/b:1", built, User="1000", ExposedPorts=ports), "1000", (80, 3000), built
        )
        names = [f"{registry.address}/a/b:1", f"{registry.address}/a/gone:1"]
        assert inspect_images(names, {}) == ({names[0]: known}, {names[1]: f"{names[1]} does not exist"})
        assert inspect_images(["docker.io/a/b:1"], {"docker.io": Registry(registry.address)}) == (
            {"docker.io/a/b:1": known},
            {},
        )
        with pytest.raises(RegistryError, match="a/gone:1 does not exist"):
            inspect(names[1], {})
        with pytest.raises(RegistryError, match="is not a valid image name"):
            inspect(f"{registry.address}/A/b:1", {})


@pytest.mark.real
def test_simultaneous_lookups_share_their_queries(tmp_path, monkeypatch):
    run, calls = queries._run_skopeo, []

    def run_slowly(*arguments):
        calls.append(arguments)
        time.sleep(0.3)
        return run(*arguments)

    monkeypatch.setattr(queries, "_run_skopeo", run_slowly)
    with serving(tmp_path) as registry, ThreadPoolExecutor(2) as pool:
        name, settings = f"{registry.address}/a/b:1", {}
        for lookup in [pool.submit(inspect, name, settings) for _ in range(2)]:
            assert isinstance(lookup.exception(), queries.MissingImageError)
        digest = registry.push("a/b:1", ("amd64",))  # no result outlasts its lookup
        assert [each.digest for each in pool.map(inspect, [name] * 2, [settings] * 2)] == [digest] * 2
    assert len(calls) == 1 + 2


@pytest.mark.real
def test_denied_and_unreachable_registries_differ(tmp_path):
    with serving(tmp_path, private=True) as registry, pytest.raises(RegistryError) as denied:
        inspect(f"{registry.address}/a/b:1", {})
    assert denied.value.command == f"skopeo login {registry.address}"
    with pytest.raises(RegistryError, match=r"connection refused.*network or set a mirror"):
        inspect(f"{registry.address}/a/b:1", {})


@pytest.mark.real
def test_denied_error_names_mesh_credential(tmp_path):
    with serving(tmp_path, private=True) as registry, pytest.raises(RegistryError) as denied:
        inspect("docker.io/a/b:1", {"docker.io": Registry(f"{registry.address}/hub", "hub-login")})
    assert "`hub-login`" in str(denied.value) and "gitmesh reveal mesh@NODE.hub-login" in str(denied.value)
    assert denied.value.command == f"skopeo login {registry.address}"


@pytest.mark.real
@pytest.mark.parametrize(("mode", "cause"), [(0, "permission denied"), (0o600, "unexpected end of JSON")])
def test_unreadable_login_file_is_not_blamed_on_the_registry(tmp_path, monkeypatch, mode, cause):
    logins, program = tmp_path / "auth.json", tmp_path / "skopeo"
    logins.write_text("{")
    logins.chmod(mode)
    as_user = "setpriv --bounding-set=-dac_override,-dac_read_search" if os.geteuid() == 0 else ""
    program.write_text(f'#!/bin/sh\nREGISTRY_AUTH_FILE={logins} exec {as_user} skopeo "$@"\n')
    program.chmod(0o755)
    monkeypatch.setattr(queries, "SKOPEO", str(program))
    with serving(tmp_path) as registry, pytest.raises(RegistryError) as failed:
        inspect(f"{registry.address}/a/b:1", {})
    assert str(logins) in str(failed.value) and cause in str(failed.value)
    assert failed.value.command is None


def test_suggested_credential_id_exists() -> None:
    said = template_mesh().files["mesh.yaml"] + b"registries: {docker.io: {credential: hub-login}}\n"
    assert "mesh@athens.hub-login" in template_mesh().with_files({"mesh.yaml": said}).resolve()[0].secrets


def test_missing_skopeo_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    assert inspect_images(["docker.io/a/b:1"], {}) == ({}, {"docker.io/a/b:1": "skopeo is not installed"})


@pytest.mark.parametrize(
    ("said", "name"),
    [
        ("nginx", "docker.io/library/nginx:latest"),
        ("a/b:1", "docker.io/a/b:1"),
        ("ghcr.io/a/b", "ghcr.io/a/b:latest"),
        ("localhost:5000/a", "localhost:5000/a:latest"),
        (f"a@sha256:{'0' * 64}", f"docker.io/library/a:latest@sha256:{'0' * 64}"),
    ],
)
def test_short_image_name_is_expanded(said: str, name: str) -> None:
    assert full_image_name(said) == name
