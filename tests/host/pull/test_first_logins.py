"""A consumer uses its first login as soon as its provider accepts it, and not before."""

from __future__ import annotations

import pytest

from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import BackendDownError
from gitmesh.host.providers import sign_in
from gitmesh.host.pull import first_logins
from gitmesh.host.pull.extra_pulls import load_watch, plan_follow_up
from gitmesh.host.pull.last_applied import last_applied
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pipeline import pull
from gitmesh.trust.shortcuts import save_shortcut
from tests.vault.rotation.rotation_mesh import Servers, use_fake_servers
from tests.world import DATABASE, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("D2")]
GITEA = "gitea@athens"


@pytest.fixture
def world(tmp_path):
    """Yield a mesh whose vault has run once, and whose other nodes have yet to pull."""
    made = World.begin(tmp_path)
    made.deploy()
    with use_fake_servers(Servers()):
        made.pull("delphi")
        yield made


def has_files(world):
    return any((world.root("athens") / "run/gitmesh/secrets" / GITEA).glob("**/*"))


def add_umami(world, node):
    world.write(f"assignments/{node}/umami.yaml", "values: {web.name: stats.example.org}\n")
    world.commit_push()
    world.deploy()
    world.pull("delphi")


def test_first_login_needs_one_visit_to_the_vault(world):
    waiting = pull(world.installed("athens"), world.pass_time(10), timed=True)
    assert [each.requirement for each in waiting.waiting] == [DATABASE]
    assert GITEA not in waiting.runs and not has_files(world)
    follow_up = plan_follow_up(waiting, load_watch(world.root("athens")), world.now)
    assert any(each.is_pull for each in follow_up.steps)
    world.pull("sparta")
    started = world.pull("athens")
    assert GITEA in started.runs and has_files(world) and not started.waiting
    world.pull("delphi")
    assert not any(each.stopped or each.started for each in world.pull("athens").outcomes)


def test_timed_pull_waits_for_a_provider_that_is_setting_the_login(world, monkeypatch):
    world.pull("sparta")
    add_umami(world, "athens")
    monkeypatch.setattr(first_logins.time, "sleep", lambda _: world.pull("sparta"))
    assert "umami@athens" in pull(world.installed("athens"), world.pass_time(1), timed=True).runs


def test_login_that_has_worked_stays_in_use_while_its_server_is_down(world, monkeypatch):
    def is_down(*_, **__):
        raise BackendDownError("no route")

    world.pull("sparta")
    world.pull("athens")
    monkeypatch.setattr(sign_in, "authenticate", is_down)
    assert not world.pull("athens").waiting and has_files(world)
    with RootDir(world.root("athens")) as root:  # as after a boot
        assert GITEA in last_applied(LocalNode.read(world.installed("athens"), root, world.now))


def test_sign_in_at_one_server_does_not_vouch_for_another(world):
    for node in ("sparta", "athens"):
        world.pull(node)
    save_shortcut(world.root("athens") / sign_in.TESTED_FIELDS, {DATABASE: "another server's fields"})
    with use_fake_servers(Servers()):  # none of which is running
        assert [each.requirement for each in world.pull("athens").waiting] == [DATABASE]


def test_provider_on_the_same_node_gets_no_sign_in_before_it_has_set_the_login(world, monkeypatch):
    add_umami(world, "sparta")
    with monkeypatch.context() as patch:
        patch.setattr(first_logins, "sign_in", lambda *_, **__: pytest.fail("signed in"))
        assert "umami@sparta" not in world.pull("sparta").runs
    assert "umami@sparta" in world.pull("sparta").runs
