"""Three small sites on two nodes and a real Gitea, and an author who has only an account on that forge.

`wiki` is stop-first and has a supplied secret. `shop` is start-first, with a health path and a replica.
`blog` is start-first with only a port check, and runs on the second node.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest

from gitmesh.report.status.merge_comment import MARKER
from tests.apps.wait import wait_until
from tests.forge.gitea_server import GiteaServer
from tests.lab.forge_mesh import WITH_TOKEN, lab_gitea, move_to_forge, pull_request_in
from tests.lab.forge_trial import DEVELOPER
from tests.lab.image import Image
from tests.lab.lab import Lab
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, in_clone, run_on_laptop
from tests.lab.registry import push_image
from tests.lab.request_ledger import RequestLedger, client_command
from tests.lab.snapshots import add_second_node, started_mesh
from tests.lab.workstation import REPOSITORY

BROKEN_PAGES, BROKEN_EVERYWHERE = 98, 99
"""The versions of the image that answer 500, except at the health path or also there."""
_FAULTS = {1: "", 2: "", 3: "", BROKEN_PAGES: "pages", BROKEN_EVERYWHERE: "everything"}
_SERVICES = {
    "wiki": (SERVER, "health: {http: {port: http, path: /health}}"),
    "shop": (SERVER, "health: {http: {port: http, path: /health}}, update: start-first, stop: {drain: 2s}"),
    "blog": (SECOND, "health: {tcp: 8080}, update: start-first, stop: {drain: 2s}"),
}
_MODULE = """\
module: {name}
about: A site.
requires:
  http: {{host: port, listens: 8080}}
  web: {{module: route, upstream: '${{http:address}}'}}
containers:
  web: {{image: '{image}', user: '1000:1000', publish: [http], {settings}}}
"""
_DROP_EVERYTHING = "table inet off { chain incoming { type filter hook prerouting priority 0; drop; }; }"
_SIGNS = {"pending": "⏳", "success": "✅", "failure": "❌"}
_API = f"/repos/{REPOSITORY}"


@dataclass
class Merge:
    """A merged pull request, with the state of its commit status and its comment when they were last read."""

    number: int
    commit: str
    began: float = field(default_factory=time.monotonic)
    state: str = ""
    comment: str = ""

    @property
    def heading(self) -> str:
        return next((line for line in self.comment.splitlines() if line.startswith("### ")), "")

    @property
    def is_consistent(self) -> bool:
        """Whether both show the same result. The controller posts them one after the other."""
        return self.state in _SIGNS and _SIGNS[self.state] in self.heading

    def advice(self, start: str) -> str:
        """Return the last command in the comment that begins with `start`, or ""."""
        return ["", *re.findall(rf"{start} [^`\n]*", self.comment)][-1]

    def names(self, other: Merge) -> bool:
        return bool(re.search(rf"(#|/pulls/){other.number}\b", self.comment))


@dataclass
class Author:
    """A user of the laptop who has no SSH key. `forge` has that user's token."""

    lab: Lab
    forge: GiteaServer
    merges: list[Merge] = field(default_factory=list)

    def run(self, line: str, given: str = "") -> str:
        script = f"cd && export GITEA_TOKEN=$(cat token) && {line}"
        user = ("runuser", "-u", DEVELOPER, "--")
        return self.lab[LAPTOP].run(*user, "bash", "-c", script, given=given, within=600).said

    def propose(self, command: str, given: str = "") -> int:
        """Run an editing command with `--pr`, and return the number of its pull request."""
        said = self.run(f"cd mesh && git pull -q && {{ {command} --pr || [ $? = 75 ]; }}", given)
        print(f"\n$ {command} --pr\n{said}")
        return pull_request_in(said)

    def propose_revert(self, merge: Merge) -> int:
        """Propose the revert that the comment advises, or else a plain one."""
        branch = f"revert-{merge.number}"
        command = merge.advice("git revert") or f"git revert -m 1 {merge.commit}"
        revert = f"git switch -qc {branch} && {command}"
        self.run(f"cd mesh && git pull -q && {revert} && git push -q origin {branch} && git switch -q main")
        request = {"head": branch, "base": "main", "title": f"Revert #{merge.number}"}
        return int(self.forge.api("POST", f"{_API}/pulls", request)["number"])

    def merge(self, number: int) -> Merge:
        self.forge.merge(REPOSITORY, number)
        self.merges.append(Merge(number, self.forge.api("GET", f"{_API}/pulls/{number}")["merge_commit_sha"]))
        return self.merges[-1]

    def read(self, merge: Merge) -> Merge:
        """Update the merge from the forge, and print its comment if that has changed."""
        statuses = self.forge.api("GET", f"{_API}/commits/{merge.commit}/status")["statuses"] or ()
        status = next((each for each in statuses if each["context"] == "gitmesh/deploy"), {})
        bodies = [each["body"] for each in self.forge.api("GET", f"{_API}/issues/{merge.number}/comments")]
        (comment,) = [each for each in bodies if each.startswith(MARKER)] or [""]
        merge.state = status.get("status", "")
        if comment != merge.comment:
            merge.comment, seconds = comment, time.monotonic() - merge.began
            print(f"\n--- #{merge.number} after {seconds:.0f} s, {merge.state}: {status.get('description')}")
            print(comment)
        return merge

    def await_result(self, merge: Merge) -> Merge:
        """Wait for the first result, so that a later correction cannot hide a false one."""

        def has_result() -> bool:
            time.sleep(2)
            return self.read(merge).is_consistent and merge.state != "pending"

        deadline = time.monotonic() + 420
        while not has_result():
            assert time.monotonic() < deadline, merge
        return merge

    def deploy(self, command: str, given: str = "") -> Merge:
        return self.await_result(self.merge(self.propose(command, given)))

    def revert(self, merge: Merge) -> Merge:
        return self.await_result(self.merge(self.propose_revert(merge)))


def visit(lab: Lab, host: str) -> tuple[int, dict[str, Any]]:
    """Return the HTTP status and content of a front page at the edge. Without a TLS session, that is 0."""
    edge = f"--resolve {host}:443:{lab.addresses[SERVER]}"
    said = run_on_laptop(
        lab, f"curl -s -m 20 {edge} -w '\\n%{{http_code}}' https://{host}/", check=False
    ).said
    body, _, status = said.rpartition("\n")
    return int(status), json.loads(body) if status == "200" else {}


def containers(lab: Lab, node: str, service: str) -> dict[str, int]:
    """Return the version of each of the service's running containers, by ID."""
    listing = lab[node].shell(f"podman ps --filter 'name=^example.{service}.' --format '{{{{.ID}}}}'")
    return {
        each: int(lab[node].shell(f"podman exec {each} sh -c 'echo $VERSION'")) for each in listing.split()
    }


@contextmanager
def visitor(lab: Lab, host: str) -> Iterator[RequestLedger]:
    """Request the site continuously."""
    ledger = RequestLedger(lab[LAPTOP].home / f"{host}.jsonl")
    ledger.log.write_text("")
    command = client_command(f"https://{host}", f"/root/{ledger.log.name}")
    run_on_laptop(lab, f"systemd-run --collect --unit=visitor -E SSL_CERT_FILE {command}")
    try:
        ledger.settled()
        yield ledger
    finally:
        lab[LAPTOP].shell("systemctl stop visitor")


@contextmanager
def switched_off(lab: Lab, node: str) -> Iterator[None]:
    lab[node].power_off()
    lab[node].cut_power()
    lab.network.run(node, "nft", "flush", "ruleset")  # Debian 12's nft can crash on the rules of Debian 13's
    lab.network.run(node, "nft", _DROP_EVERYTHING)  # its network namespace would keep responding
    try:
        yield
    finally:
        lab.network.run(node, "nft", "flush", "ruleset")
        lab[node].boot()


def site_image(version: int) -> Image:
    python = Path("/usr/bin/python3").resolve().name
    return Image(
        packages=(f"{python}-minimal", f"lib{python}-minimal", f"lib{python}-stdlib"),
        files={"server.py": (Path(__file__).parent / "programs/faulty_site.py").read_text()},
        changes=(
            "ENV PATH=/usr/bin",
            f"ENV VERSION={version}",
            f"ENV FAULT={_FAULTS[version]}",
            f'CMD ["{python}", "/server.py"]',
        ),
    )


def _deploy_sites(lab: Lab) -> None:
    laptop, around = lab[LAPTOP], lab.network.enclosure
    images = {each: push_image(around, lab.folder, f"site:{each}", site_image(each)) for each in _FAULTS}
    for name, (node, settings) in _SERVICES.items():
        laptop.shell(f"echo {lab.addresses[SERVER]} {name}.example.org >> /etc/hosts")  # also for pebble
        folder = laptop.home / f"example/modules/{name}"
        folder.mkdir()
        (folder / "module.yaml").write_text(_MODULE.format(name=name, image=images[1], settings=settings))
        in_clone(lab, f"gitmesh assign {name}@{node}")
    laptop.run("sh", "-c", "cd ~/example && gitmesh set wiki env.KEY --secret", given="GMCANARY-first")
    in_clone(lab, f"gitmesh set shop replicas={SECOND} && gitmesh sync --commit")
    wait_until(lambda: all(visit(lab, f"{name}.example.org")[0] == 200 for name in _SERVICES))


def add_author(lab: Lab, gitea: GiteaServer) -> Author:
    gitea.create_user(DEVELOPER)
    gitea.api("PUT", f"{_API}/collaborators/{DEVELOPER}", {"permission": "write"})
    token = gitea.create_token("write:repository", "write:issue", "read:user", user=DEVELOPER)
    author = Author(lab, replace(gitea, token=token))
    lab[LAPTOP].run("useradd", "--create-home", DEVELOPER)
    login = gitea.url.replace("://", f"://{DEVELOPER}:{token}@")
    lab[LAPTOP].write(f"home/{DEVELOPER}/token", token)
    author.run("cat > .git-credentials && git config --global credential.helper store", f"{login}\n")
    author.run(
        f"git config --global user.name {DEVELOPER} && git config --global user.email grace@example.org"
    )
    author.run(f"git clone -q {gitea.url}/{REPOSITORY}.git")
    return author


@contextmanager
def team_mesh(temporary: pytest.TempPathFactory) -> Iterator[Author]:
    """Boot the machines, deploy version 1 of every site, and move the mesh to Gitea."""
    with started_mesh(temporary, add_second_node) as lab, lab_gitea(lab) as gitea:
        _deploy_sites(lab)
        move_to_forge(gitea, lambda line: in_clone(lab, f"{WITH_TOKEN} && {line}"))
        yield add_author(lab, gitea)
