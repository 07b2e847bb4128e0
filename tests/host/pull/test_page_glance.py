"""With the podman runtime, the glance requests front pages, and ends a pull only while they answer."""

import pytest

from gitmesh.app.status.mesh_status import collect_status
from gitmesh.core.model.front_page import PageResponse
from gitmesh.fsops import RootDir
from gitmesh.host.node import port_probe
from gitmesh.host.node.home import ETC
from gitmesh.host.pull.glance import glance
from gitmesh.host.runtimes import container_probe
from gitmesh.host.runtimes.podman import health_prober
from tests.host.runtimes.scripted_machine import ScriptedMachine
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.rule("E1")]
MODULE = f"""\
module: web
requires:
  http: {{host: port, listens: 80}}
containers:
  web: {{image: 'docker.io/library/web:1@sha256:{"a" * 64}', publish: [http]}}
"""


class Site:
    """The only service on athens. Its page answers with `status`."""

    def __init__(self, world):
        self.world, self.status, self.requests = world, 200, 0

    def request(self, *_):
        self.requests += 1
        return PageResponse(self.status)

    def ends_in_glance(self):
        """Pull a minute later, as the timer does."""
        now = self.world.pass_time(60)
        if glance(self.world.root("athens"), now, timed=True):
            return True
        self.world.pull("athens", now)
        return False

    def pushed_refs(self):
        return git(self.world.folder / "origin.git", "for-each-ref")

    def conditions(self):
        (athens,) = (each for each in collect_status(self.world.mesh).nodes if each.node == "athens")
        return [(each.subject, each.reason, each.severity) for each in athens.conditions]


@pytest.fixture
def site(tmp_path, monkeypatch):
    made = Site(world := World.begin(tmp_path))
    monkeypatch.setattr("time.time", lambda: world.now)
    (world.mesh / "assignments/athens/gitea.yaml").unlink()
    world.write("modules/web/module.yaml", MODULE)
    world.write("assignments/athens/web.yaml", "{}\n")
    world.commit_push()
    assert world.deploy().refusals == ()
    with (world.root("athens") / ETC / "node.yaml").open("a") as settings:
        settings.write("runtime: podman\n")
    with RootDir(world.root("athens")) as root:
        ScriptedMachine(root, monkeypatch)
        monkeypatch.setattr(port_probe, "_probe_batch", lambda at: dict.fromkeys(at, port_probe.Reply.OPEN))
        for module in (health_prober, container_probe):
            monkeypatch.setattr(module, "probe_site", made.request)
        assert any(made.ends_in_glance() for _ in range(5)), made.conditions()
        yield made


def test_a_page_that_keeps_answering_needs_no_full_pull_and_no_report(site):
    refs, site.requests = site.pushed_refs(), 0
    assert all(site.ends_in_glance() for _ in range(3))
    assert (site.requests, site.pushed_refs(), site.conditions()) == (3, refs, [])


def test_a_page_that_starts_to_fail_without_a_change_is_reported(site):
    site.status = 500
    for severity in ("waiting", "failed"):
        assert not site.ends_in_glance()
        assert site.conditions() == [("web@athens", "site-failing", severity)]
