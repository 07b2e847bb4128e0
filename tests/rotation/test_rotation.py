"""Rotations through real deploys and pulls: at every moment the reader's login works (D2, S44)."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from gitmesh.cli.main import cli
from gitmesh.core.model.rotation import Phase
from gitmesh.trust.secret import Secret
from tests.host.settled import copy_of
from tests.rotation.rotated import DELPHI, OWNER, Rotated, Servers, backend, begun
from tests.world import DATABASE, DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

NODES = ("delphi", "sparta", "athens")
MOVED = """\
as: gitea_athens
moved: {data: true}
pins: {database: postgres@sparta}
values: {web.name: git.example.org}
"""
WHOLE = [Phase.ENSURE, Phase.MOVE, Phase.RETIRE, Phase.CURRENT]


@pytest.fixture(scope="module")
def settled(tmp_path_factory: pytest.TempPathFactory) -> Rotated:
    return begun(tmp_path_factory.mktemp("rotated"))


@pytest.fixture
def rotated(settled: Rotated, tmp_path: Path) -> Iterator[Rotated]:
    found = settled.copied(copy_of(settled.world, tmp_path / "world"))
    with backend(found.servers):
        yield found


def phases(rotated: Rotated, rounds: int) -> list[Phase]:
    """Run rounds of pulls, and return the rotation phase after each."""
    seen = []
    for _ in range(rounds):
        rotated.pull(*NODES)
        seen.append(rotated.phase())
    return seen


@pytest.mark.smoke
@pytest.mark.rule("D2", "D1", "S44")
def test_a_login_is_rotated_without_a_moment_without_one(rotated: Rotated) -> None:
    assert rotated.held() == f"{OWNER}_a"
    rotated.ask(1)
    assert phases(rotated, 5) == [*WHOLE, Phase.CURRENT]
    assert rotated.held() == f"{OWNER}_b"
    assert set(rotated.server.logins) == {f"{OWNER}_b"}


@pytest.mark.rule("D3", "S48")
def test_row_48_a_rotation_asked_for_during_one_starts_after_it(rotated: Rotated) -> None:
    rotated.ask(1)
    assert phases(rotated, 1) == [Phase.ENSURE]
    rotated.ask(2)
    assert phases(rotated, 7) == [*WHOLE[1:], *WHOLE]
    assert rotated.held() == f"{OWNER}_a"


@pytest.mark.rule("D3")
@pytest.mark.parametrize(
    ("rounds", "then"),
    [
        (1, [Phase.RETIRE, Phase.CURRENT]),
        (2, [Phase.BACK, Phase.RETIRE, Phase.CURRENT]),
        (3, [Phase.CURRENT, Phase.CURRENT]),
    ],
    ids=["before readers move", "while they move", "too late"],
)
def test_a_rotation_is_abandoned_until_the_old_login_is_retired(
    rotated: Rotated, rounds: int, then: list[Phase]
) -> None:
    rotated.ask(1)
    phases(rotated, rounds)
    rotated.ask(1, abandon=f"[{DATABASE}]")
    assert phases(rotated, len(then)) == then
    assert rotated.held() == f"{OWNER}_{'a' if rounds < 3 else 'b'}"
    assert len(rotated.server.logins) == 1
    # Removing the `abandon` line does not restart the rotation.
    rotated.ask(1)
    assert phases(rotated, 1) == [Phase.CURRENT]
    rotated.ask(2)
    assert phases(rotated, 4) == WHOLE


@pytest.mark.rule("D1")
def test_a_rotation_that_was_taken_back_in_git_can_be_asked_for_again(rotated: Rotated) -> None:
    rotated.ask(2)
    assert phases(rotated, 4) == WHOLE
    rotated.ask(1)
    assert phases(rotated, 1) == [Phase.CURRENT]
    rotated.ask(2)
    assert phases(rotated, 4) == WHOLE


@pytest.mark.smoke
@pytest.mark.rule("D3", "S43")
def test_c59_a_reader_that_is_away_keeps_its_login_until_it_is_back(rotated: Rotated) -> None:
    rotated.ask(1)
    for _ in range(4):
        rotated.pull("delphi", "sparta")
        rotated.world.deploy(rotated.world.pass_time(DAY))
    assert rotated.phase() is Phase.MOVE and rotated.held() == f"{OWNER}_a"
    assert list(rotated.state().waits_on or {}) == ["athens"]
    assert phases(rotated, 3)[-1] is Phase.CURRENT


@pytest.mark.rule("D5", "E2")
def test_a_server_from_a_backup_is_put_right_by_one_pull(rotated: Rotated) -> None:
    backup = dict(rotated.server.logins)
    rotated.ask(1)
    assert phases(rotated, 4)[-1] is Phase.CURRENT
    rotated.server.logins = backup
    pulled = rotated.world.pull("sparta", rotated.world.pass_time(60))
    assert rotated.held() == f"{OWNER}_b" and set(rotated.server.logins) == {f"{OWNER}_b"}
    assert any(f"repaired {DATABASE}:" in each for each in pulled.new), pulled.new
    assert any(f"disabled an old login of {DATABASE}" in each for each in pulled.new)
    assert not rotated.world.pull("sparta", rotated.world.pass_time(60)).new


@pytest.mark.rule("S46")
def test_row_46_what_a_provider_refuses_is_made_anew_a_few_times_and_the_old_login_works(
    rotated: Rotated,
) -> None:
    rotated.server.refuse = {f"{OWNER}_b"}
    rotated.ask(1)
    rotated.pull("delphi")
    refused = rotated.world.pull("sparta", rotated.world.pass_time(60))
    assert not [each for each in refused.new if DATABASE in each], "nothing was set"
    versions = []
    for _ in range(6):
        for node in NODES:
            rotated.world.pull(node, rotated.world.pass_time(240))
        assert rotated.held() == f"{OWNER}_a"
        versions.append(rotated.state().version)
    assert rotated.phase() is Phase.ENSURE and sorted(set(versions)) == [2, 3, 4]
    assert "not accepted" in (rotated.state().waits_on or {})["sparta"]
    rotated.server.refuse = set()
    assert phases(rotated, 4)[-1] is Phase.CURRENT and rotated.held() == f"{OWNER}_b"


@pytest.mark.rule("D4")
def test_c53_an_administrators_secret_is_changed_in_place_and_then_current(rotated: Rotated) -> None:
    secret = "postgres@sparta.superuser"
    before = rotated.server.admin
    rotated.world.write("rotations.yaml", f"{secret}: 1\n")
    rotated.world.commit_push("another superuser's password")
    rotated.deploy()
    rotated.pull("delphi")
    assert rotated.state(secret).phase is Phase.CHANGE and rotated.server.admin == before
    rotated.pull("sparta")
    assert rotated.server.admin != before
    rotated.pull(*NODES)
    assert rotated.state(secret).phase is Phase.CURRENT
    file = rotated.world.root("sparta") / "run/gitmesh/secrets/postgres@sparta/postgres/run/secrets"
    assert Secret((file / "postgres_password_file").read_bytes()) == rotated.server.admin


@pytest.mark.rule("D8")
def test_a_login_that_is_changed_in_place_says_how_long_its_reader_lacks_one(rotated: Rotated) -> None:
    world = rotated.world
    world.edit("contracts/postgres-database.yaml", ["credential", "rotation"], "in-place")
    rotated.ask(1)
    world.pull("delphi", world.pass_time(60))
    assert rotated.phase() is Phase.CHANGE and rotated.held() == f"{OWNER}_a"
    told = CliRunner().invoke(cli, ["vault", "status", "--root", str(world.root("delphi"))]).output
    assert "from the provider's next pull until the consumer's" in told, told
    world.pull("sparta", world.pass_time(60))
    with pytest.raises(AssertionError, match="no login that works"):
        rotated.held()
    world.pull("delphi", world.pass_time(60))
    rotated.pull("athens")
    assert rotated.phase() is Phase.CURRENT and [*rotated.server.logins] == [f"{OWNER}_a"]


@pytest.mark.smoke
@pytest.mark.rule("D1")
def test_a_secret_that_grows_old_is_rotated_by_itself(rotated: Rotated) -> None:
    rotated.world.edit("contracts/postgres-database.yaml", ["credential", "max-age"], "30d")
    rotated.world.commit_push("every month")
    rotated.deploy()
    assert phases(rotated, 1) == [Phase.CURRENT]
    rotated.world.deploy(rotated.world.pass_time(30 * DAY))
    assert phases(rotated, 4) == WHOLE


@pytest.mark.rule("D9", "D5")
def test_another_provider_serves_the_consumer_before_the_first_one_lets_go(rotated: Rotated) -> None:
    rotated.world.write("assignments/delphi/postgres.yaml", "")
    rotated.world.commit_push("a second server")
    rotated.deploy()
    rotated.pull(*NODES)
    rotated.world.edit("assignments/athens/gitea.yaml", ["pins", "database"], "postgres@delphi")
    rotated.world.commit_push("gitea uses the other server")
    rotated.deploy()
    # The reader pulls first and keeps using the old server.
    rotated.pull("athens", "delphi", "sparta", "athens")
    assert rotated.phase() is Phase.ENSURE
    for node in (*NODES, *NODES):
        rotated.world.pull(node, rotated.world.pass_time(60))
    (said,) = (each for each in rotated.world.pull("athens").failed if "pg_dump" in each.message)
    assert "is stopped, and its data is at postgres@sparta" in said.message
    assert [each for each in rotated.server.logins if each.startswith(OWNER)], "its data can be looked at"
    rotated.servers[DELPHI].resources[OWNER] = [*rotated.server.resources[OWNER]]  # copy the data
    rotated.world.edit("assignments/athens/gitea.yaml", ["moved"], {"data": True})
    rotated.world.commit_push("its data is there")
    rotated.deploy()
    for node in (*NODES, *NODES, *NODES):
        rotated.world.pull(node, rotated.world.pass_time(60))
    assert rotated.phase() is Phase.CURRENT
    assert rotated.held().endswith(f" at {DELPHI}")
    assert not [each for each in rotated.server.logins if each.startswith(OWNER)]
    # After the copy, athens' report is enough to orphan the old database.
    rotated.world.edit("assignments/athens/gitea.yaml", ["moved"], {"data": True})
    rotated.world.commit_push("and its data came along")
    rotated.deploy()
    rotated.pull(*NODES, "athens")
    for _ in range(2):
        assert rotated.world.deploy(rotated.world.pass_time(60)).refusals == ()
    record = json.loads(rotated.world.deployed()["record.json"])
    assert "leaving" not in record["assignments"]["gitea@athens"]
    assert [(each["where"], each["as"]) for each in record["orphans"].values()] == [
        ("postgres@sparta", OWNER)
    ]


@pytest.mark.rule("D9", "G8")
@pytest.mark.parametrize("phase", [Phase.ENSURE, Phase.MOVE, Phase.RETIRE])
def test_a_pin_during_a_rotation_waits_for_the_copy_as_any_other(rotated: Rotated, phase: Phase) -> None:
    world = rotated.world
    world.write("assignments/delphi/postgres.yaml", "")
    rotated.ask(1)
    for node in ("delphi", "sparta", "delphi", "athens", "delphi"):
        if rotated.phase() is not phase:
            rotated.pull(node)
    assert rotated.phase() is phase
    world.edit("assignments/athens/gitea.yaml", ["pins", "database"], "postgres@delphi")
    world.commit_push("gitea uses the other server")
    rotated.deploy()
    for node in (*NODES, *NODES):
        world.pull(node, world.pass_time(60))
    (said,) = world.pull("athens").failed
    assert "its data is at postgres@sparta" in said.message and "pg_dump" in said.message
    state = rotated.state()
    assert state.by == "postgres@sparta" or state.version > 2, "no value counts where it was never set"


@pytest.mark.rule("D9", "G10")
def test_a_consumer_that_goes_back_to_its_provider_waits_for_the_vault(rotated: Rotated) -> None:
    """The new server, on the consumer's node, never starts. The old login is sealed again."""
    world = rotated.world
    world.write("assignments/athens/postgres.yaml", "")
    world.commit_push("a second server")
    rotated.deploy()
    rotated.pull(*NODES)
    rotated.servers["127.0.0.11"].state = "down"
    for provider in ("postgres@athens", "postgres@sparta"):
        world.edit("assignments/athens/gitea.yaml", ["pins", "database"], provider)
        world.commit_push(f"gitea uses {provider}")
        rotated.deploy()
        for node in ("athens", "delphi", "athens", "athens"):
            pulled = world.pull(node, world.pass_time(60))
            assert not pulled.failed, pulled.failed
            assert rotated.held() == f"{OWNER}_a", "it runs on with what it has"
            if provider == "postgres@athens" and node == "athens":
                assert ("gitea@athens", provider) in [(each.assignment, each.on) for each in pulled.waiting]


@pytest.mark.rule("G8", "D2")
def test_a_consumer_that_moves_takes_its_login_along(rotated: Rotated) -> None:
    rotated.ask(1)
    phases(rotated, 4)
    (before,) = rotated.server.logins.items()
    (rotated.world.mesh / "assignments/athens/gitea.yaml").unlink()
    rotated.world.write("rotations.yaml", "")
    rotated.world.write("assignments/delphi/gitea.yaml", MOVED)
    rotated.world.commit_push("gitea moves to delphi")
    rotated.deploy()
    for node in ("delphi", "sparta", "delphi"):
        rotated.pull(node)  # athens has not pulled and keeps its login
    assert rotated.held("delphi") == f"{OWNER}_b" and [*rotated.server.logins.items()] == [before]
    rotated.world.pull("athens", rotated.world.pass_time(60))
    for node in NODES:
        rotated.world.pull(node, rotated.world.pass_time(60))
    assert rotated.held("delphi") == f"{OWNER}_b" and [*rotated.server.logins.items()] == [before]


@pytest.mark.rule("D2", "B11")
def test_c112_a_consumer_gets_nothing_until_its_provider_has_confirmed(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    with backend(Servers()):
        world.pull("delphi")
        pulled = world.pull("athens")
        assert ("gitea@athens", "postgres@sparta", DATABASE) in [
            (each.assignment, each.on, each.requirement) for each in pulled.waiting
        ]
        assert not (world.root("athens") / "run/gitmesh/secrets/gitea@athens").exists()
        for node in ("sparta", "delphi", "athens"):
            pulled = world.pull(node, world.pass_time(60))
    assert (world.root("athens") / "run/gitmesh/secrets/gitea@athens/gitea").is_dir()


@pytest.mark.rule("D5", "S44")
def test_a_consumer_that_is_back_before_anybody_heard_that_it_left_gets_another_login(
    rotated: Rotated,
) -> None:
    (before,) = rotated.server.logins.values()
    said = rotated.world.mesh / "assignments/athens/gitea.yaml"
    text = said.read_text()
    said.unlink()
    rotated.world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    rotated.world.commit_push("a mistake")
    rotated.deploy()
    rotated.pull("delphi")
    said.write_text(text)
    rotated.world.edit("mesh.yaml", ["allow"], {"drop": []})
    rotated.world.commit_push("taken back")
    rotated.deploy()
    rotated.pull("delphi", "sparta", "delphi", "sparta")
    assert rotated.held() == f"{OWNER}_a", "athens has not pulled since, and works on"
    rotated.pull("athens", "delphi", "sparta", "delphi")
    assert rotated.phase() is Phase.CURRENT and before not in rotated.server.logins.values()
    assert [*rotated.server.logins] == [rotated.held()] == [f"{OWNER}_b"]


@pytest.mark.rule("D7", "D9")
def test_a_login_that_its_application_takes_once_is_the_same_at_another_provider(rotated: Rotated) -> None:
    (before,) = rotated.server.logins.items()
    world = rotated.world
    world.edit("modules/gitea/module.yaml", ["requires", "database", "takes"], "first-start")
    world.edit("contracts/postgres-database.yaml", ["credential", "max-age"], "30d")
    world.write("assignments/delphi/postgres.yaml", "")
    world.commit_push("a second server")
    rotated.deploy()
    rotated.pull(*NODES)
    world.pass_time(40 * DAY)
    world.edit("assignments/athens/gitea.yaml", ["pins", "database"], "postgres@delphi")
    rotated.servers[DELPHI].resources[OWNER] = [*rotated.server.resources[OWNER]]  # copy the data
    world.edit("assignments/athens/gitea.yaml", ["moved"], {"data": True})
    world.commit_push("gitea uses the other server")
    rotated.deploy()
    for node in ("athens", "delphi", "athens", "sparta", *NODES, *NODES):
        world.pull(node, world.pass_time(60))  # `held` would find the login on both servers
    assert rotated.phase() is Phase.CURRENT and rotated.held() == f"{OWNER}_a at {DELPHI}"
    assert [*rotated.servers[DELPHI].logins.items()] == [before]


@pytest.mark.rule("G8", "D2")
@pytest.mark.parametrize("rounds", [0, 2], ids=["at rest", "during a rotation"])
def test_a_database_that_begins_anew_gets_a_new_login(rotated: Rotated, rounds: int) -> None:
    """The new login restarts the application, which recreates its tables and administrator."""
    if rounds:
        rotated.ask(1)
        phases(rotated, rounds)
    rotated.world.edit("assignments/athens/gitea.yaml", ["fresh"], ["database"])
    rotated.world.commit_push("there is no backup")
    rotated.deploy()
    seen = phases(rotated, 5 + rounds)
    assert (seen.count(Phase.MOVE), seen[-2:]) == (1, [Phase.CURRENT] * 2)
