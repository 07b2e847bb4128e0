"""Move a mesh from `gitmesh start` to a real Gitea, then change it through pull requests.

The nodes and the controller run on their own timers. The tests share state and run in order.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import cycle

import pytest

from gitmesh.forge.client import ForgeError
from tests.forge.actions_runner import ActionsRunner
from tests.forge.gitea_server import SETUP_SCOPES, GiteaServer, running_gitea, wait_for
from tests.lab.enclosure import in_network_of
from tests.lab.everyday_changes import check_everyday_changes
from tests.lab.lab import Lab
from tests.lab.network import WORLD
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, run_on_laptop
from tests.lab.snapshots import started_mesh

pytestmark = [pytest.mark.system, pytest.mark.real]
REPOSITORY = "acme/mesh"
Record = Callable[[str, object], None]


@dataclass
class Scene:
    lab: Lab
    gitea: GiteaServer
    runner: ActionsRunner

    def run(self, line: str) -> str:
        return run_on_laptop(self.lab, f"export GITEA_TOKEN=$(cat token) && cd example && {line}").said

    def propose(self, line: str) -> int:
        """Run a command that opens a pull request, run its check, and return its number."""
        number = int(re.findall(r"/pulls/(\d+)", self.run(line))[0])
        job = self.runner.run_next("pull_request")
        assert job.passed, job.log
        return number

    def merge(self, number: int) -> str:
        self.gitea.merge(REPOSITORY, number)
        return self.run("git pull -q && git rev-parse HEAD").strip()

    def await_success(self, commit: str) -> None:
        def has_succeeded() -> bool:
            time.sleep(3)
            statuses = self.gitea.api("GET", f"/repos/{REPOSITORY}/commits/{commit}/status")["statuses"] or ()
            return ("gitmesh/deploy", "success") in {(each["context"], each["status"]) for each in statuses}

        wait_for(has_succeeded, 900)


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    jobs = tmp_path_factory.mktemp("lab") / "jobs"
    with (
        started_mesh(tmp_path_factory) as lab,
        in_network_of(lab.network.enclosure.first),
        running_gitea(f"{WORLD}.1") as gitea,
    ):
        (lab[LAPTOP].home / "token").write_text(gitea.create_token(*SETUP_SCOPES))
        (lab[LAPTOP].home / "status-token").write_text(gitea.create_token("write:repository"))
        # The lab has no package index, so jobs use the gitmesh under test.
        yield Scene(lab, gitea, ActionsRunner(gitea, jobs, skip=["Install gitmesh"]))


def test_one_command_migrates_without_a_restart(scene: Scene, record_property: Record) -> None:
    server, containers = scene.lab[SERVER], "podman ps --sort names --format '{{.ID}} {{.StartedAt}}'"
    before, began = server.shell(containers), time.monotonic()
    print(scene.run(f"gitmesh forge setup {scene.gitea.url}/{REPOSITORY} --ssh-key ~/.ssh/id_ed25519.pub"))
    record_property("setup_seconds", time.monotonic() - began)
    assert f"{REPOSITORY}.git" in server.shell("cat /etc/gitmesh/node.yaml")
    scene.run("gitmesh status --watch")
    assert before and server.shell(containers) == before


def test_bad_pull_request_cannot_merge(scene: Scene) -> None:
    scene.run(
        f"git switch -qc bad && git rm -q assignments/{SERVER}/gitmesh-vault.yaml && "
        "git commit -qm 'Remove the vault' && git push -q origin bad && git switch -q main"
    )
    request = {"head": "bad", "base": "main", "title": "Remove the vault"}
    number = scene.gitea.api("POST", f"/repos/{REPOSITORY}/pulls", request)["number"]
    job = scene.runner.run_next("pull_request")
    assert not job.passed and "refused[" in job.log, job.log
    with pytest.raises(ForgeError):
        scene.gitea.merge(REPOSITORY, number, force=True)


def test_old_git_host_is_retired_and_a_node_joins(scene: Scene) -> None:
    scene.merge(scene.propose(f"gitmesh remove gitmesh-git@{SERVER} --pr"))
    scene.merge(scene.propose("gitmesh forge token --pr < ~/status-token"))
    join = f"gitmesh node add {SECOND} --on root@{scene.lab.addresses[SECOND]} --pr"
    commit = scene.merge(scene.propose(join))
    scene.run("gitmesh sync")  # only to avoid waiting for the timers
    scene.await_success(commit)
    scene.lab[SERVER].shell("mv /srv/git /srv/retired")


def test_good_pull_request_runs_and_shows_its_status(scene: Scene, record_property: Record) -> None:
    number = scene.propose(f"gitmesh add gitea --node {SECOND} --yes")
    (comment,) = scene.gitea.api("GET", f"/repos/{REPOSITORY}/issues/{number}/comments")
    assert f"gitea@{SECOND}" in comment["body"]
    deploy = f"/repos/{REPOSITORY}/branches/deploy"
    before, began = scene.gitea.api("GET", deploy)["commit"]["id"], time.monotonic()
    commit = scene.merge(number)
    wait_for(lambda: scene.gitea.api("GET", deploy)["commit"]["id"] != before, 300)
    record_property("merge_to_deploy_seconds", time.monotonic() - began)
    scene.await_success(commit)
    record_property("merge_to_success_seconds", time.monotonic() - began)
    assert "example.gitea." in scene.lab[SECOND].shell("podman ps --format '{{.Names}}'")
    scene.run("gitmesh audit")


@pytest.mark.soak
def test_each_everyday_change_takes_one_command_and_a_merge(scene: Scene) -> None:
    styles = cycle(("merge", "squash"))

    def change(line: str) -> None:
        number = scene.propose(f"{line}; test $? = 75")
        assert "gitea@" in scene.gitea.api("GET", f"/repos/{REPOSITORY}/pulls/{number}")["body"]
        # Nothing pulls the merge, so the next command starts in a stale clone.
        scene.gitea.merge(REPOSITORY, number, next(styles))
        scene.run("gitmesh sync")  # only to avoid waiting for the timers

    check_everyday_changes(scene.lab, change)
