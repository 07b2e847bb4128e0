"""The repository and the architecture that a release selects."""

from subprocess import CompletedProcess
from unittest.mock import Mock

import pytest

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.release.target import build_architecture, default_repository, parse_repository, parse_service
from gitmesh.core.model.mesh import Node, Registry
from gitmesh.core.model.refusal import At


def architecture(*machines, requested=None):
    nodes = [
        Node(f"n{index}", At(f"nodes/n{index}.yaml"), "", machine={"arch": each} if each else {})
        for index, each in enumerate(machines)
    ]
    return build_architecture(None, nodes, requested)


def test_architecture_comes_from_the_file_the_option_or_the_node(monkeypatch):
    ssh = Mock(side_effect=CommandError("no login"))
    monkeypatch.setattr("gitmesh.app.release.target.run_as_root", ssh)
    assert architecture("aarch64", "aarch64") == architecture(None, requested="arm64") == "arm64"
    for machines, requested in ((("aarch64", "x86_64"), None), (("x86_64",), "arm64")):
        with pytest.raises(UsageError):
            architecture(*machines, requested=requested)
    assert not ssh.called
    with pytest.raises(CommandError):
        architecture(None)
    ssh.side_effect = [CompletedProcess([], 0, b"Welcome\nx86_64\n")]
    assert architecture(None) == "amd64"


def test_replicas_of_another_architecture_are_refused_with_their_removal():
    machines = {"lead": {"arch": "x86_64"}, "arm": {"arch": "aarch64"}, "same": {"arch": "amd64"}, "old": {}}
    nodes = {name: Node(name, At(f"nodes/{name}.yaml"), "", machine=each) for name, each in machines.items()}

    def build(*replicas):
        service = Mock(id="shop@lead", node="lead", replicas=replicas)
        return build_architecture(Mock(mesh=Mock(nodes=nodes)), [nodes["lead"]], None, [service])

    assert build("old", "same") == "amd64"
    with pytest.raises(UsageError) as refused:
        build("arm", "old", "same")
    assert refused.value.command == "gitmesh set shop@lead replicas-=arm --sync"


def test_registry_is_offered_only_if_no_other_is_configured():
    mirror, external = {"docker.io": Registry(mirror="m.test")}, {"ghcr.io": Registry(credential="login")}
    own = {"registry.test": Registry(assignment="registry@athens")}
    assert default_repository(Mock(registries=mirror), "shop") is None
    assert default_repository(Mock(registries=own | external), "shop") == "registry.test/shop"
    with pytest.raises(UsageError):
        default_repository(Mock(registries=external), "shop")


def test_names_are_checked_before_the_build():
    assert parse_repository("acme/shop") == "docker.io/acme/shop"
    assert parse_service("shop@athens", None) == ("shop", "athens")
    for text in ("ghcr.io/Acme/shop", "ghcr.io/acme/shop:1", "ghcr.io", "https://ghcr.io/acme/shop"):
        with pytest.raises(UsageError):
            parse_repository(text)
    with pytest.raises(UsageError):
        parse_service("../shop", None)
