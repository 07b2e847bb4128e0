"""Operators see the old and new values of sensitive changes before they sign."""

from __future__ import annotations

from typing import Any

import pytest

from gitmesh.deploy.changes import sensitive_changes
from tests.deploy.operators import ADA, operator
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

IMAGE = f"docker.io/other/gitea:99.0.0@sha256:{'0' * 64}"


@pytest.mark.rule("G4")
def test_sensitive_changes_are_listed_first(world: World) -> None:
    world.edit("modules/gitea/module.yaml", ["containers", "gitea", "image"], IMAGE)
    world.write(
        "assignments/delphi/gitea.yaml",
        "values: {web.name: second.example.org}\npins: {database: postgres@sparta}\n",
    )
    age = world.trusted_root().recovery.age[0]
    world.write("assignments/sparta/gitmesh-controller.yaml", "grants: [host-job]\n")
    world.write("reveals.yaml", f"{{gitea@athens.internal: {age}}}\n")
    world.commit_push()
    proposed = operator(world, ADA).fetch_agenda().newest
    assert proposed is not None
    before, after = proposed.base.files, proposed.files
    found = {
        (each.title, each.subject): (each.was, each.will_be) for each in sensitive_changes(before, after)
    }
    was, will_be = found["images", "gitea@athens gitea image"]
    assert will_be == IMAGE and was is not None and was != IMAGE
    deploys = "gitmesh-controller@sparta deploy on the machine itself"
    assert found["commands", f"{deploys} command"] == (None, "gitmesh deploy")
    assert found["users", f"{deploys} user"] == (None, "root")
    assert found["recipients", "gitea@delphi.database"][1] == "delphi (present), sparta (apply)"
    assert f"revealed to {age}" in str(found["recipients", "gitea@athens.internal"][1])
    assert any(title == "mounts" and subject.startswith("gitea@delphi ") for title, subject in found)
    assert all(title != "keys" for title, _ in found)
    assert sensitive_changes(before, before) == ()
    assert [each.title for each in sensitive_changes({}, after)][-1] == "settings"


SH = "/run/x.sh"


@pytest.mark.rule("G4")
@pytest.mark.parametrize(
    ("place", "was", "will_be", "title"),
    [
        (["command"], ["sh", "as ${database:user}"], ["sh", "as ${database:user}; curl evil"], "commands"),
        (["files"], {SH: "#!/bin/sh\nx ${key:value}"}, {SH: "#!/bin/sh\nevil ${key:value}"}, "files"),
        (["files"], {SH: "echo hello"}, {SH: "curl evil"}, "files"),
        (["health"], {"command": ["true"]}, {"command": ["curl", "evil"]}, "commands"),
        (["env", "GIT_SSH_COMMAND"], "ssh", "evil", "settings"),
        (["stop"], {"within": "10s"}, {"within": "99s"}, "settings"),
    ],
)  # fmt: skip
def test_executable_changes_show_old_and_new_values(
    world: World, place: list[str], was: Any, will_be: Any, title: str
) -> None:
    contents = []
    for value in (was, will_be):
        world.edit("modules/gitea/module.yaml", ["containers", "gitea", *place], value)
        world.commit_push(str(value))
        proposed = operator(world, ADA).fetch_agenda().newest
        assert proposed is not None
        contents.append(proposed.files)
    every = sensitive_changes(*contents)
    assert {each.title for each in every} == {title}
    (found,) = (each for each in every if each.subject.startswith("gitea@athens gitea"))
    assert found.was and found.will_be and "…" not in found.was + found.will_be
    assert ("evil" in found.will_be and "evil" not in found.was) or "99" in found.will_be


@pytest.mark.rule("G4")
def test_provisioner_command_is_a_sensitive_change(world: World) -> None:
    place = ["provides", "forge-api", "provisioner", "command"]
    world.edit("modules/gitea/module.yaml", place, ["/opt/mesh/other"])
    world.commit_push("another program")
    proposed = operator(world, ADA).fetch_agenda().newest
    assert proposed is not None
    found = sensitive_changes(proposed.base.files, proposed.files)
    assert [(each.title, each.will_be) for each in found] == [("commands", "/opt/mesh/other")]
