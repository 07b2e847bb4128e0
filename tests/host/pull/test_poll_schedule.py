"""Real deploys, pulls and poll scripts on folder nodes, in a simulated schedule.

A `systemctl` that only records its arguments stands for systemd.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections import Counter

import pytest
from msgspec.structs import replace

from gitmesh.core.model.refusal import Code
from gitmesh.core.model.rotation import Phase
from gitmesh.deploy import publish
from gitmesh.deploy.poll import poll_origin
from gitmesh.host.node.home import CONTROLLER_CACHE
from gitmesh.host.pull import pipeline
from gitmesh.host.pull.extra_pulls import load_watch, plan_follow_up
from gitmesh.host.pull.glance import glance
from gitmesh.host.pull.pipeline import pull
from gitmesh.host.pull.poll_script import FOLDER, PollStep, QuickPolls, poll_script
from gitmesh.host.pull.unfinished_work import update_watch
from gitmesh.repo.git import transport
from gitmesh.repo.git.run import run_git
from gitmesh.trust.documents import FRESH_REF
from gitmesh.vault.state import VaultState
from gitmesh.vault.store import STATE
from tests.deploy.replicated_shop import running_shop
from tests.host.fake_store import store
from tests.template import TEMPLATE
from tests.world import DATABASE, NODES, NOW, World, git

__all__ = ["store"]
pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
INTERVAL = 10
CONTROLLER = "assignments/delphi/gitmesh-controller.yaml"
SYSTEMCTL = """\
#!/bin/sh
case "$*" in
*is-active*.timer) test ! -e "$0.timer-stopped" ;;
"is-active gitmesh.service") test ! -s "$0.pulling" || { sed -i 1d "$0.pulling"; echo activating; } ;;
is-active*) test ! -e "$0.running" || echo activating ;;
start*--all*) echo "$*" >> "$0.log"; test ! -x "${0%/*}/controller" || exec controller ;;
start*) echo "$*" >> "$0.log" ;;
esac
"""


class Schedule:
    """Runs each node's follow-up. Timers fire only in `tick`, so work that waits for one never ends."""

    def __init__(self, world):
        self.world, self.dead, self.counts = world, set(), Counter()
        self.due, self.refs, self.results, self.polled = {}, {}, {}, {}
        self.systemctl = world.folder / "bin/systemctl"
        self.systemctl.parent.mkdir()
        self.systemctl.write_text(SYSTEMCTL)
        self.systemctl.chmod(0o755)

    def pull(self, node):
        world = self.world
        result = glance(world.root(node), world.now, timed=True)
        result = result or pull(world.installed(node), world.now, timed=True)
        follow_up = plan_follow_up(result, load_watch(world.root(node)), world.now, self.polled.get(node))
        self.due[node] = [(world.now + each.at, each.is_pull) for each in follow_up.steps]
        self.refs[node], self.results[node] = follow_up.refs, result
        self.counts[node, "pull"] += 1

    def deploy(self):
        cache = self.world.root("delphi") / CONTROLLER_CACHE
        if poll := poll_origin(cache, self.world.origin, None, self.world.now):
            self.counts["controller", "deploy"] += 1
            assert self.world.deploy(cache=cache).refusals == ()
            poll.save(cache)

    def fake(self, program, script):
        file = self.systemctl.with_name(program)
        file.write_text(f"#!/bin/sh\n{script}\n")
        file.chmod(0o755)

    def started_by_poll(self, node, steps=(0,)):
        """Run polls at the given seconds, and return what they started."""
        script = poll_script(self.world.root(node), [*map(PollStep, steps)], self.refs[node])
        path = f"{self.systemctl.parent}:{os.environ['PATH']}"
        subprocess.run(["sh"], input=script, text=True, env={"PATH": path}, check=True)
        log = self.systemctl.with_suffix(".log")
        lines = log.read_text().splitlines() if log.exists() else []
        log.unlink(missing_ok=True)
        return {"controller" if "controller" in each else "pull" for each in lines}

    def poll(self, node):
        self.counts[node, "poll"] += 1
        self.polled[node] = self.world.now
        started = self.started_by_poll(node)
        if "controller" in started:
            self.deploy()
            started |= self.started_by_poll(node)  # the script waits for the controller
        if "pull" in started:
            self.pull(node)

    def run(self, seconds, until=lambda: False):
        """Return the seconds after which `until` holds, or None."""
        for elapsed in range(1, seconds + 1):
            now = self.world.pass_time(1)
            for node in sorted(set(NODES) - self.dead):
                while self.due[node] and self.due[node][0][0] <= now:
                    _, is_pull = self.due[node].pop(0)
                    self.pull(node) if is_pull else self.poll(node)
            if until():
                return elapsed
        return None

    def tick(self, after):
        """Let `after` seconds pass without polls, and fire the timers three seconds apart."""
        self.world.pass_time(after)
        self.polled.clear()
        for node in NODES:
            self.world.pass_time(3)
            if node not in self.dead:
                self.pull(node)
        self.counts.clear()

    def settle(self):
        self.deploy()
        for _ in range(3):
            self.tick(0)
        for node in NODES:
            self.poll(node)
            (self.world.root(node) / FOLDER / "quick").unlink(missing_ok=True)
        self.tick(300)
        return self


@pytest.fixture
def mesh(tmp_path, store):
    world = World.begin(tmp_path)
    world.edit("mesh.yaml", ["poll-interval"], f"{INTERVAL}s")
    world.write(CONTROLLER, (TEMPLATE / CONTROLLER).read_text())
    command = ["gitmesh", "deploy", "--if-changed"]
    world.edit("modules/gitmesh-controller/module.yaml", ["jobs", "deploy", "host"], command)
    world.commit_push()
    return Schedule(world).settle()


def rotate(world):
    world.write("rotations.yaml", f"{DATABASE}: 1\n")
    world.commit_push()


def rotation(world):
    state = VaultState.from_json(json.loads((world.store() / STATE).read_bytes())).secrets[DATABASE]
    return state.version, state.phase


def test_setting_waits_for_two_idle_polls_and_only_its_node_polls_quickly(mesh):
    before = mesh.results["athens"].seq
    mesh.world.edit("assignments/athens/gitea.yaml", ["values", "env.A"], "1")
    mesh.world.commit_push()
    assert mesh.run(2 * INTERVAL, lambda: mesh.results["athens"].seq > before)
    mesh.run(INTERVAL)
    assert mesh.results["sparta"].seq > before
    assert mesh.counts["sparta", "poll"] <= 3 < mesh.counts["athens", "poll"]
    assert mesh.counts["athens", "pull"] == 1
    assert mesh.counts["controller", "deploy"] > 1  # reports wake it, so that it can tell the forge


@pytest.mark.system
def test_new_service_with_a_database_on_another_node_waits_for_no_timer(mesh):
    mesh.world.write("assignments/athens/umami.yaml", "values: {web.name: stats.example.org}\n")
    mesh.world.commit_push()
    assert mesh.run(2 * INTERVAL + 5, lambda: "umami@athens" in mesh.results["athens"].runs)
    assert mesh.counts["athens", "pull"] <= 2  # it polled while it waited


@pytest.mark.system
def test_rotation_waits_for_no_timer(mesh):
    rotate(mesh.world)
    assert mesh.run(3 * INTERVAL, lambda: rotation(mesh.world) == (2, Phase.CURRENT))
    mesh.run(3)
    git(mesh.world.bare, "update-ref", "refs/gitmesh/sealed/athens", "main")
    assert mesh.started_by_poll("delphi") == {"controller"}, "it tells the forge what the vault has done"


@pytest.mark.system
def test_replicated_release_waits_for_no_timer(tmp_path):
    with running_shop(tmp_path, NOW) as shop:
        shop.world.edit("mesh.yaml", ["poll-interval"], f"{INTERVAL}s")
        shop.push(1)
        for _ in range(2):
            shop.step()
        mesh = Schedule(shop.world).settle()
        shop.push(2)
        assert mesh.run(3 * INTERVAL, lambda: shop.serving() == dict.fromkeys(NODES, "2"))


@pytest.mark.system
def test_work_that_awaits_a_dead_node_backs_off_to_the_idle_interval(mesh):
    mesh.dead.add("sparta")
    rotate(mesh.world)
    mesh.run(2 * INTERVAL)
    mesh.tick(60)
    mesh.run(3 * INTERVAL)
    assert rotation(mesh.world) == (2, Phase.ENSURE)
    assert mesh.counts == {("delphi", "poll"): 3, ("athens", "poll"): 3}


def test_renewal_and_resent_documents_are_no_progress(mesh):
    since = {node: load_watch(mesh.world.root(node)).since for node in ("athens", "sparta")}
    mesh.world.pass_time(86_400)
    mesh.deploy()
    for _ in range(2):
        mesh.tick(0)
    assert since == {node: load_watch(mesh.world.root(node)).since for node in since}


@pytest.mark.parametrize("state", ["timer-stopped", "running"])
def test_controller_is_woken_only_once_it_can_see_the_merge(mesh, state):
    mesh.world.commit_push()
    marker = mesh.systemctl.with_suffix(f".{state}")
    marker.touch()
    assert mesh.started_by_poll("delphi") == set()
    marker.unlink()
    assert [mesh.started_by_poll("delphi") for _ in range(2)] == [{"controller"}, set()]


def test_idle_controller_makes_one_request_and_ignores_similar_refs(mesh, monkeypatch):
    world, trace = mesh.world, mesh.world.folder / "trace"
    git(world.bare, "update-ref", f"refs/heads/copy/{FRESH_REF}", "main")
    mesh.fake("timeout", f'echo >> {trace}; shift; exec "$@"')
    monkeypatch.setenv("PATH", f"{mesh.systemctl.parent}:{os.environ['PATH']}")
    assert mesh.started_by_poll("delphi") == set()
    assert trace.read_text() == "\n"


def test_idle_mesh_receives_no_pull_request_or_branch(mesh, monkeypatch):
    world, sent = mesh.world, mesh.world.folder / "sent"
    names = (f"refs/{kind}/{number}/head" for kind in ("heads", "pull") for number in range(3000))
    main = git(world.bare, "rev-parse", "main")
    (world.bare / "packed-refs").write_text("".join(f"{main} {each}\n" for each in sorted(names)))
    # Git runs this program from its own directory, whatever the PATH.
    mesh.fake("git", f'exec {shutil.which("git")} --exec-path={mesh.systemctl.parent} "$@"')
    mesh.fake("git-upload-pack", f'{shutil.which("git")} upload-pack "$@" | tee -a {sent}')
    monkeypatch.setenv("PATH", f"{mesh.systemctl.parent}:{os.environ['PATH']}")
    monkeypatch.setattr(transport, "run_git", run_git)
    for node in NODES:
        assert mesh.started_by_poll(node) == set()
        mesh.pull(node)
    assert not pull(world.installed("delphi"), world.now).failed
    world.pass_time(600)
    mesh.deploy()
    mesh.deploy()
    assert FRESH_REF.encode() in sent.read_bytes() and b"/2999/head" not in sent.read_bytes()


def count_pauses(mesh):
    """Make sleeping instant, and return the file that lists each pause."""
    mesh.fake("sleep", 'echo $1 >> "$0.log"; event="$0.$(wc -l < "$0.log")"; test ! -e $event || . $event')
    return mesh.systemctl.with_name("sleep.log")


def test_node_polls_quickly_from_a_merge_until_its_deploy(mesh):
    pauses = count_pauses(mesh)
    assert mesh.started_by_poll("athens", (10,)) == set() and pauses.read_text().split() == ["10"]
    mesh.world.commit_push()
    assert mesh.started_by_poll("athens", (0, 3)) == set()
    mesh.pull("athens")  # the timer's pull replaces the script
    pauses.unlink()
    deploy = f"git -C {mesh.world.bare} update-ref {FRESH_REF} main"
    pauses.with_name("sleep.2").write_text(deploy)
    assert mesh.started_by_poll("athens", (10, 20)) == {"pull"}
    assert pauses.read_text().split() == ["1", "1", "8", "10"]


def test_quick_polls_end_if_a_merge_is_never_deployed(mesh):
    pauses = count_pauses(mesh)
    mesh.world.commit_push()
    assert mesh.started_by_poll("athens", (0, 10, 20, 30)) == set()
    assert pauses.read_text().split() == ["0", *["1"] * 16, "4", "10"]


@pytest.mark.parametrize(
    ("nodes", "interval", "quick"),
    [(3, 5, QuickPolls(10, 1)), (8, 5, QuickPolls(2, 4)), (10, 5, None), (1000, 5, None), (3, 60, None)],
)
@pytest.mark.system(except_for=["3-5-*", "10-5-*"])
def test_only_small_meshes_watch_main_on_every_node(mesh, monkeypatch, nodes, interval, quick):
    def in_mesh_of_that_size(node, newest, *rest):
        hosts = {f"n{each}.internal": "10.0.0.1" for each in range(nodes)}
        declaration = replace(newest.declaration, hosts=hosts, poll_interval=interval)
        return update_watch(node, replace(newest, declaration=declaration), *rest)

    monkeypatch.setattr(pipeline, "update_watch", in_mesh_of_that_size)
    pull(mesh.world.installed("athens"), mesh.world.now, timed=True)
    watch = load_watch(mesh.world.root("athens"))
    assert [each.quick_polls for each in watch.idle if each.commits is None] == [quick] * bool(quick)
    if nodes == 1000:
        assert not [*watch.poll_times(watch.since, 0), *watch.poll_times(mesh.world.now, 0)]


def test_controllers_node_looks_at_main_throughout_a_long_pull(mesh):
    pauses = count_pauses(mesh)
    mesh.systemctl.with_suffix(".pulling").write_text("\n" * 2)
    pauses.with_name("sleep.4").write_text(f"git -C {mesh.world.bare} update-ref refs/heads/main main~")
    assert mesh.started_by_poll("delphi", (10, 20)) == {"controller"}


def test_vault_does_not_wait_for_a_controller_that_posts_to_the_forge(mesh):
    world, cache = mesh.world, mesh.world.root("delphi") / CONTROLLER_CACHE
    world.commit_push()
    publish = f"git -C {world.bare} update-ref {FRESH_REF} main; sleep 0.1; touch {cache}/{FRESH_REF}"
    ended = world.folder / "ended"
    mesh.fake("controller", f"exec > /dev/null 2>&1; trap 'touch {ended}' TERM; {publish}; sleep 9 & wait")
    assert mesh.started_by_poll("delphi") == {"controller", "pull"}
    assert not ended.exists()


def test_provider_ends_idle_pulls_early_but_notices_a_lost_login(mesh, store):
    world, root = mesh.world, mesh.world.root("sparta")
    mesh.tick(0)
    assert glance(root, world.now, timed=True) and not glance(root, world.now)
    store.server.logins.clear()
    minutes = 0
    while glance(root, world.pass_time(60), timed=True):
        minutes += 1
    mesh.pull("sparta")
    assert 0 < minutes < 4 and "gitea_athens_a" in store.server.logins


def test_unreachable_origin_starts_nothing(mesh):
    mesh.world.bare.rename(mesh.world.folder / "gone")
    assert mesh.started_by_poll("delphi") == set()


@pytest.mark.system
def test_interval_is_bounded_and_changes_no_service(mesh):
    world = mesh.world
    for value in ("4s", "2m"):
        world.edit("mesh.yaml", ["poll-interval"], value)
        world.commit_push()
        assert world.deploy().refusals[0].code is Code.SCHEMA
    applied = world.root("athens") / "var/lib/gitmesh/files"
    before = {path: path.stat().st_ctime_ns for path in applied.rglob("*")}
    world.edit("mesh.yaml", ["poll-interval"], "20s")
    world.commit_push()
    assert mesh.run(2 * INTERVAL, lambda: load_watch(world.root("athens")).interval == 20)
    assert before and before == {path: path.stat().st_ctime_ns for path in applied.rglob("*")}
    assert len(mesh.results["athens"].new) == 1  # the accepted deploy


def test_controller_reads_origin_once_and_leaves_a_users_deploy_branch_alone(mesh, monkeypatch):
    world, cache, fetches = mesh.world, mesh.world.root("delphi") / CONTROLLER_CACHE, []
    monkeypatch.setattr(
        publish, "fetch", lambda *words, **more: fetches.append(words) or transport.fetch(*words, **more)
    )
    world.deploy(cache=cache)
    assert len(fetches) == 1
    world.edit("mesh.yaml", ["deploy"], {"branch": "live"})
    world.commit_push()
    world.pass_time(86_400)  # the renewal leaves the old branch behind
    assert world.deploy(cache=cache).refusals == ()
    git(world.bare, "update-ref", "refs/heads/deploy", "main")
    world.deploy(cache=cache)
    assert git(cache, "rev-parse", "deploy") != git(world.bare, "rev-parse", "deploy")
