"""Services restart one after another, unless they share a dependency, port or directory."""

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, MountSpec, PublishSpec
from tests.host.sample_declaration import DECLARATION

SEPARATELY = ["stop a", "start a", "stop b", "start b", "stop c", "start c"]
A_WITH_C = ["stop b", "start b", "stop c", "stop a", "start a", "start c"]


def declare(version, **services):
    assignments = {}
    for name in "abc":
        settings = {"image": f"app:{version}", **services.get(name, {})}
        needs = settings.pop("needs", ())
        containers = {name: ContainerSpec(**settings)}
        assignments[f"{name}@athens"] = AssignmentSpec(name, containers=containers, needs=needs)
    return replace(DECLARATION, assignments=assignments)


def port(number):
    return {"publish": (PublishSpec("0.0.0.0", number, 80, "tcp", "public"),)}


def mount(path, read_only=False):
    return {"mounts": {"/data": MountSpec(path, read_only, "access")}}


def update(node, before, after):
    node.apply(declare(1, **before))
    node.runtime.take()
    node.apply(declare(2, **after))
    return node.runtime.take()


@pytest.mark.parametrize(
    ("a", "c", "order"),
    [
        ({}, {}, SEPARATELY),
        (port(80), port(81), SEPARATELY),
        (mount("/srv/a"), mount("/srv/ab"), SEPARATELY),
        (mount("/etc/localtime", True), mount("/etc/localtime", True), SEPARATELY),
        ({}, {"needs": ("a@athens",)}, A_WITH_C),
        (mount("/srv"), mount("/srv/c", True), A_WITH_C),
        ({"plain": {"network": "host"}}, {"plain": {"network": "host"}}, A_WITH_C),
    ],
)
def test_only_related_services_are_down_together(node, a, c, order):
    services = {"a": a, "c": c}
    assert update(node, services, services) == order


@pytest.mark.parametrize("resource", [port(80), mount("/srv")])
def test_resource_is_released_before_another_service_takes_it(node, resource):
    assert update(node, {"c": resource}, {"a": resource}) == A_WITH_C


def test_unchanged_provider_does_not_join_its_consumers(node):
    services = {"a": {"image": "server"}, "b": {"needs": ("a@athens",)}, "c": {"needs": ("a@athens",)}}
    assert update(node, services, services) == SEPARATELY[2:]


def test_service_that_is_down_starts_before_any_restart(node):
    old = declare(1)
    node.apply(replace(old, assignments={id_: old.assignments[id_] for id_ in ("a@athens", "b@athens")}))
    node.runtime.take()
    node.apply(declare(2))
    assert node.runtime.take() == ["start c", *SEPARATELY[:4]]


def test_service_keeps_its_files_until_its_turn(node, monkeypatch):
    def is_written():
        return any(b"NEW_SETTING" in content for path, (_, content) in node.tree().items() if "c@" in path)

    node.apply(declare(1))
    seen, stop = [], node.runtime.stop
    monkeypatch.setattr(node.runtime, "stop", lambda *names: seen.append(is_written()) or stop(*names))
    node.apply(declare(2, c={"env": {"NEW_SETTING": "1"}}))
    assert seen == [False, False, True]
