"""The comments on merged pull requests agree with what visitors get, and with the nodes' containers.

The author has only a forge account, and the nodes and the controller run on their own timers. The tests share
state and run in order. They print every version of each comment.
"""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from tests.lab.quick_start import SECOND, SERVER
from tests.lab.team_mesh import (
    BROKEN_EVERYWHERE,
    BROKEN_PAGES,
    Author,
    Merge,
    containers,
    switched_off,
    team_mesh,
    visit,
    visitor,
)

pytestmark = [pytest.mark.soak, pytest.mark.real]
WIKI, SHOP, BLOG = (f"{each}.example.org" for each in ("wiki", "shop", "blog"))
WITHOUT_DNS = "wiki.example.net"
SEVERAL_PULLS = 100
"""The seconds in which a node pulls twice, and so turns a wait into a failure."""


@pytest.fixture(scope="module")
def author(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Author]:
    with team_mesh(tmp_path_factory) as made:
        yield made


def assert_live(author: Author, merge: Merge, host: str, **page: object) -> None:
    status, served = visit(author.lab, host)
    assert status == 200 and page.items() <= served.items(), (status, served, merge)
    assert merge.state == "success" and "Live" in merge.heading and f"https://{host}" in merge.comment, merge


def assert_failed(merge: Merge, *, is_down: bool, advises_revert: bool) -> None:
    assert merge.state == "failure", merge
    assert ("is down" in merge.heading, "still serves" in merge.heading) == (is_down, not is_down), merge
    assert bool(merge.advice("git revert")) == advises_revert, merge


def versions(author: Author, service: str, *nodes: str) -> list[int]:
    return [version for node in nodes for version in containers(author.lab, node, service).values()]


def test_good_release_is_live_on_every_copy(author: Author) -> None:
    merge = author.deploy("gitmesh image set shop 2")
    assert versions(author, "shop", SERVER, SECOND) == [2, 2]
    assert_live(author, merge, SHOP, version=2)


def test_host_name_without_a_certificate_fails(author: Author) -> None:
    merge = author.deploy(f"gitmesh set wiki web.name={WITHOUT_DNS}")
    assert visit(author.lab, WITHOUT_DNS)[0] == visit(author.lab, WIKI)[0] == 0
    assert_failed(merge, is_down=True, advises_revert=True)
    assert WITHOUT_DNS in merge.comment


def test_revert_of_the_host_name_is_live(author: Author) -> None:
    assert_live(author, author.revert(author.merges[-1]), WIKI, key="first")


def test_secret_that_breaks_the_front_page_fails(author: Author) -> None:
    merge = author.deploy("gitmesh set wiki env.KEY --secret", "GMCANARY-wrong")
    assert visit(author.lab, WIKI)[0] == 500
    assert_failed(merge, is_down=True, advises_revert=False)


def test_revert_of_the_secret_fails_because_the_vault_rejects_it(author: Author) -> None:
    before = containers(author.lab, SERVER, "wiki")
    merge = author.revert(author.merges[-1])
    assert visit(author.lab, WIKI)[0] == 500 and containers(author.lab, SERVER, "wiki") == before
    assert_failed(merge, is_down=True, advises_revert=False)
    assert "vault" in merge.comment


def test_good_secret_that_is_supplied_as_advised_is_live(author: Author) -> None:
    command = author.merges[-1].advice("gitmesh hand").removesuffix(" --pr")
    assert_live(author, author.deploy(command, "GMCANARY-second"), WIKI, key="second")


def test_broken_page_behind_a_passing_health_check_reaches_no_replica(author: Author) -> None:
    before = [containers(author.lab, node, "shop") for node in (SERVER, SECOND)]
    with visitor(author.lab, SHOP) as requests:
        merge = author.deploy(f"gitmesh image set shop {BROKEN_PAGES}")
        time.sleep(30)  # in which the controller could release the replica
        print(f"{len(requests.check_new_requests())} requests, none failed")
    assert [containers(author.lab, node, "shop") for node in (SERVER, SECOND)] == before
    assert_failed(author.read(merge), is_down=False, advises_revert=True)


def test_fix_of_the_broken_page_is_live_on_every_copy(author: Author) -> None:
    merge = author.deploy("gitmesh image set shop 3")
    assert versions(author, "shop", SERVER, SECOND) == [3, 3]
    assert_live(author, merge, SHOP, version=3)


def test_release_that_answers_500_to_everything_fails_no_request(author: Author) -> None:
    before = containers(author.lab, SECOND, "blog")
    with visitor(author.lab, BLOG) as requests:
        merge = author.deploy(f"gitmesh image set blog {BROKEN_EVERYWHERE}")
        print(f"{len(requests.check_new_requests())} requests, none failed")
    assert containers(author.lab, SECOND, "blog") == before
    assert_failed(merge, is_down=False, advises_revert=True)
    assert "500" in merge.comment


def test_revert_of_the_release_is_live(author: Author) -> None:
    merge = author.revert(author.merges[-1])
    assert versions(author, "blog", SECOND) == [1]
    assert_live(author, merge, BLOG, version=1)


def test_the_later_of_two_overlapping_changes_has_the_result(author: Author) -> None:
    numbers = [
        author.propose(f"gitmesh {each}") for each in ("image set blog 2", "set blog env.COLOUR=green")
    ]
    release, setting = map(author.merge, numbers)
    assert_live(author, author.await_result(setting), BLOG, version=2, colour="green")
    assert author.await_result(release).state == "success" or release.names(setting), (release, setting)


def test_release_waits_for_a_node_that_is_off(author: Author) -> None:
    number = author.propose("gitmesh image set blog 3")
    with switched_off(author.lab, SECOND):
        merge = author.merge(number)
        while time.monotonic() < merge.began + SEVERAL_PULLS:
            assert author.read(merge).state in ("", "pending"), merge
            time.sleep(2)
        assert visit(author.lab, BLOG)[0] != 200
        assert merge.is_consistent and SECOND in merge.comment and "git revert" not in merge.comment, merge
    assert_live(author, author.await_result(merge), BLOG, version=3)
    assert versions(author, "blog", SECOND) == [3]


def test_later_changes_alter_no_result(author: Author) -> None:
    """In particular, a fix does not turn the change that it replaces into a success."""
    first = {merge.number: merge.state for merge in author.merges}
    assert {merge.number: author.read(merge).state for merge in author.merges} == first
    assert all(merge.is_consistent for merge in author.merges), author.merges
