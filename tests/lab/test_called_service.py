"""A service works only if it answers, and so do the services that call it.

`shop` calls the private `api` on the other node, and `blog` gets a staging instance. The author has no access
to the nodes, and changes the mesh through pull requests. The tests share state and run in order.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.apps.wait import wait_until
from tests.forge.gitea_server import GiteaServer
from tests.lab.forge_mesh import WITH_TOKEN, lab_gitea, move_to_forge, pull_request_in
from tests.lab.forge_trial import DEVELOPER
from tests.lab.lab import Lab
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, in_clone
from tests.lab.registry import push_image
from tests.lab.snapshots import add_second_node, started_mesh
from tests.lab.team_mesh import (
    BROKEN_PAGES,
    Author,
    add_author,
    containers,
    site_image,
    visit,
    visitor,
)
from tests.lab.workstation import REPOSITORY

pytestmark = [pytest.mark.soak, pytest.mark.real]
SHOP, BLOG, STAGING = (f"{each}.example.org" for each in ("shop", "blog", "blog-staging"))
COMPATIBLE, INCOMPATIBLE = 2, 3
"""Versions of the API that answer. `shop` understands only the first."""
REFUSED = 3
_ROUTE = "web: {module: route, upstream: '${http:address}'}"
_MODULE = """\
module: {name}
about: A service.
requires:
  http: {{host: port, listens: 8080}}
{requirements}containers:
  web:
    image: '{image}'
    user: '1000:1000'
    publish: [http]
    health: {{http: {{port: http, path: /health}}}}
    update: start-first
    stop: {{drain: 2s}}
"""


def assign(lab: Lab, name: str, node: str, image: str, *requirements: str, settings: str = "") -> None:
    folder = lab[LAPTOP].home / f"example/modules/{name}"
    folder.mkdir()
    lines = "".join(f"  {each}\n" for each in requirements)
    (folder / "module.yaml").write_text(_MODULE.format(name=name, image=image, requirements=lines) + settings)
    in_clone(lab, f"gitmesh assign {name}@{node}")


def deploy_services(lab: Lab) -> None:
    around, versions = lab.network.enclosure, (1, COMPATIBLE, INCOMPATIBLE, BROKEN_PAGES)
    sites = {each: push_image(around, lab.folder, f"site:{each}", site_image(each)) for each in versions}
    program = (Path(__file__).parent / "programs/calling_site.py").read_text()
    shop = push_image(around, lab.folder, "shop:1", replace(site_image(1), files={"server.py": program}))
    lab[LAPTOP].shell(f"echo {lab.addresses[SERVER]} {SHOP} {BLOG} {STAGING} >> /etc/hosts")  # for pebble
    assign(lab, "api", SECOND, sites[1])
    calls_api = "api: {module: http-service}"
    assign(lab, "shop", SERVER, shop, _ROUTE, calls_api, settings="    env: {API_URL: '${api:url}'}\n")
    assign(lab, "blog", SECOND, sites[1], _ROUTE)
    in_clone(lab, "gitmesh sync --commit")


def allow_reading_reports(author: Author, gitea: GiteaServer) -> None:
    """Give the author an SSH key for the forge alone, because gitmesh fetches no reports over plain HTTP."""
    author.run("mkdir -p .ssh && echo 'StrictHostKeyChecking accept-new' > .ssh/config")
    key = author.run("ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519 && cat .ssh/id_ed25519.pub")
    gitea.api("POST", f"/admin/users/{DEVELOPER}/keys", {"title": "laptop", "key": key.strip()})
    gitea.api("PUT", f"/repos/{REPOSITORY}-mailbox/collaborators/{DEVELOPER}", {"permission": "read"})
    origin = in_clone(author.lab, "git remote get-url origin").strip()
    author.run(f"cd mesh && git remote set-url origin {origin} && git pull -q")


@pytest.fixture(scope="module")
def author(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Author]:
    with started_mesh(tmp_path_factory, add_second_node) as lab, lab_gitea(lab) as gitea:
        deploy_services(lab)
        move_to_forge(gitea, lambda line: in_clone(lab, f"{WITH_TOKEN} && {line}"))
        made = add_author(lab, gitea)
        allow_reading_reports(made, gitea)
        yield made


def output(author: Author, command: str) -> str:
    return author.run(f"cd mesh && git pull -q && gitmesh {command} 2> /dev/null")


def exit_code(author: Author, command: str) -> int:
    return int(author.run(f"cd mesh && git pull -q && {{ gitmesh {command} &> /dev/null; echo $?; }}"))


def states(author: Author, *services: str) -> list[str]:
    listed = json.loads(output(author, "list --format json"))["services"]
    by_name = {each["module"]: each["state"] for each in listed}
    return [by_name[each] for each in services]


def history(author: Author, service: str) -> list[tuple[int, str, str | None]]:
    """Return the version, outcome and reason of each entry, newest first."""
    entries = json.loads(output(author, f"history {service} --format json"))["history"]
    return [(int(each["version"]), each["outcome"], each["reason"]) for each in entries]


def promotion_exit_code(author: Author) -> int:
    return exit_code(author, "image set blog --from blog-staging --dry-run")


def test_api_that_answers_500_fails_no_request(author: Author) -> None:
    before = containers(author.lab, SECOND, "api")
    with visitor(author.lab, SHOP) as requests:
        merge = author.deploy(f"gitmesh image set api {BROKEN_PAGES}")
        requests.check_new_requests()
    assert merge.state == "failure", merge
    assert containers(author.lab, SECOND, "api") == before
    assert states(author, "api", "shop") == ["rolled-back", "healthy"]
    assert history(author, "api") == [(BROKEN_PAGES, "failed", "rolled-back"), (1, "healthy", None)]


def test_rollback_of_the_rejected_api_fails_no_request(author: Author) -> None:
    with visitor(author.lab, SHOP) as requests:
        merge = author.deploy("gitmesh rollback api")
        requests.check_new_requests()
    assert merge.state == "success", merge
    assert history(author, "api")[:2] == [(1, "healthy", None), (BROKEN_PAGES, "failed", "rolled-back")]


def test_api_that_breaks_its_caller_fails(author: Author) -> None:
    merge = author.deploy(f"gitmesh image set api {INCOMPATIBLE}")
    assert visit(author.lab, SHOP)[0] == 500
    assert merge.state == "failure" and f"shop@{SERVER}" in merge.comment, merge
    assert states(author, "api", "shop") == ["failed", "failed"]
    assert exit_code(author, "status shop") == 1
    assert history(author, "api")[0] == (INCOMPATIBLE, "failed", "breaks-caller")


def test_later_change_of_the_caller_is_neither_live_nor_blamed(author: Author) -> None:
    merge = author.deploy("gitmesh set shop env.COLOUR=green")
    assert merge.state == "failure" and f"api@{SECOND}" in merge.comment, merge
    assert not merge.advice("git revert") and not merge.advice("gitmesh rollback"), merge


def test_rollback_of_the_api_repairs_the_caller(author: Author) -> None:
    release, setting = author.merges[-2:]
    rollback = author.read(release).advice("gitmesh rollback")
    assert rollback, release
    assert author.deploy(rollback).state == "success"
    assert visit(author.lab, SHOP) == (200, {"api": 1, "colour": "green"})
    assert author.read(release).state == "failure", release
    wait_until(lambda: author.read(setting).state == "success", within=180)
    assert history(author, "api")[:2] == [(1, "healthy", None), (INCOMPATIBLE, "failed", "breaks-caller")]
    assert history(author, "shop")[0] == (1, "healthy", None)


def test_compatible_api_fails_no_request(author: Author) -> None:
    with visitor(author.lab, SHOP) as requests:
        merge = author.deploy(f"gitmesh image set api {COMPATIBLE}")
        requests.check_new_requests()
    assert merge.state == "success", merge
    assert visit(author.lab, SHOP) == (200, {"api": COMPATIBLE, "colour": "green"})
    assert states(author, "api", "shop") == ["healthy", "healthy"]


def test_first_release_that_answers_500_is_not_healthy(author: Author) -> None:
    said = author.run(
        "cd mesh && git pull -q && git switch -qc staging"
        f" && gitmesh add blog --instance blog-staging --environment staging --node {SECOND} --yes --pr"
        f" && gitmesh image set blog-staging {BROKEN_PAGES} --pr && git switch -q main"
    )
    merge = author.await_result(author.merge(pull_request_in(said)))
    assert visit(author.lab, STAGING)[0] == 500
    assert merge.state == "failure", merge
    assert states(author, "blog-staging") == ["failed"]
    assert exit_code(author, "status blog-staging") == 1
    assert history(author, "blog-staging") == [(BROKEN_PAGES, "failed", "site-failing")]
    assert promotion_exit_code(author) == REFUSED


def test_declared_front_page_makes_the_release_healthy(author: Author) -> None:
    release = author.merges[-1]
    author.run("cd mesh && git pull -q && echo 'front-page: {path: /health}' >> modules/blog/module.yaml")
    assert author.deploy("gitmesh sync --commit").state == "success"
    assert author.read(release).state == "failure", release
    assert states(author, "blog-staging") == ["healthy"]
    assert [outcome for _, outcome, _ in history(author, "blog-staging")] == ["healthy", "failed"]
    assert promotion_exit_code(author) == 0
