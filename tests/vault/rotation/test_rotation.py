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
from tests.host.settled_mesh import copy_of
from tests.vault.rotation.rotation_mesh import (
    DELPHI,
    OWNER,
    RotationMesh,
    Servers,
    create_rotation_mesh,
    use_fake_servers,
)
from tests.world import DATABASE, DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

NODES = ("delphi", "sparta", "athens")
MOVED = """\
as: gitea_athens
moved: {data: true}
pins: {database: postgres@sparta}
values: {web.name: git.example.org}
"""
ALL_PHASES = [Phase.ENSURE, Phase.MOVE, Phase.RETIRE, Phase.CURRENT]


@pytest.fixture(scope="module")
def settled(tmp_path_factory: pytest.TempPathFactory) -> RotationMesh:
    return create_rotation_mesh(tmp_path_factory.mktemp("rotated"))


@pytest.fixture
def rotated(settled: RotationMesh, tmp_path: Path) -> Iterator[RotationMesh]:
    found = settled.copied(copy_of(settled.world, tmp_path / "world"))
    with use_fake_servers(found.servers):
        yield found


def phases(rotated: RotationMesh, rounds: int) -> list[Phase]:
    """Run rounds of pulls, and return the rotation phase after each."""
    seen = []
    for _ in range(rounds):
        rotated.pull(*NODES)
        seen.append(rotated.phase())
    return seen


@pytest.mark.smoke
@pytest.mark.rule("D2", "D1", "S44")
def test_login_is_rotated_without_interruption(rotated: RotationMesh) -> None:
    assert rotated.held() == f"{OWNER}_a"
    rotated.ask(1)
    assert phases(rotated, 5) == [*ALL_PHASES, Phase.CURRENT]
    assert rotated.held() == f"{OWNER}_b"
    assert set(rotated.server.logins) == {f"{OWNER}_b"}


@pytest.mark.rule("D3", "S48")
def test_row_48_a_rotation_asked_for_during_one_starts_after_it(rotated: RotationMesh) -> None:
    rotated.ask(1)
    assert phases(rotated, 1) == [Phase.ENSURE]
    rotated.ask(2)
    assert phases(rotated, 7) == [*ALL_PHASES[1:], *ALL_PHASES]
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
@pytest.mark.system(except_for=["while they move", "too late"])
def test_a_rotation_is_abandoned_until_the_old_login_is_retired(
    rotated: RotationMesh, rounds: int, then: list[Phase]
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
    assert phases(rotated, 4) == ALL_PHASES


@pytest.mark.rule("D1")
def test_reverted_rotation_can_be_requested_again(rotated: RotationMesh) -> None:
    rotated.ask(2)
    assert phases(rotated, 4) == ALL_PHASES
    rotated.ask(1)
    assert phases(rotated, 1) == [Phase.CURRENT]
    rotated.ask(2)
    assert phases(rotated, 4) == ALL_PHASES


@pytest.mark.integration
@pytest.mark.rule("D3", "S43")
def test_c59_offline_reader_keeps_its_login(rotated: RotationMesh) -> None:
    rotated.ask(1)
    for _ in range(4):
        rotated.pull("delphi", "sparta")
        rotated.world.deploy(rotated.world.pass_time(DAY))
    assert rotated.phase() is Phase.MOVE and rotated.held() == f"{OWNER}_a"
    assert list(rotated.state().waits_on or {}) == ["athens"]
    assert phases(rotated, 3)[-1] is Phase.CURRENT


@pytest.mark.rule("D5", "E2")
def test_one_pull_repairs_the_logins_of_a_restored_server(rotated: RotationMesh) -> None:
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
def test_row_46_rejected_password_is_regenerated_a_few_times(
    rotated: RotationMesh,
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
def test_c53_administrator_password_is_changed_in_place(rotated: RotationMesh) -> None:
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
def test_in_place_rotation_reports_its_downtime(rotated: RotationMesh) -> None:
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


@pytest.mark.integration
@pytest.mark.rule("D1")
def test_secret_rotates_at_its_maximum_age(rotated: RotationMesh) -> None:
    rotated.world.edit("contracts/postgres-database.yaml", ["credential", "max-age"], "30d")
    rotated.world.commit_push("every month")
    rotated.deploy()
    assert phases(rotated, 1) == [Phase.CURRENT]
    rotated.world.deploy(rotated.world.pass_time(30 * DAY))
    assert phases(rotated, 4) == ALL_PHASES


@pytest.mark.rule("D9", "D5")
def test_old_provider_keeps_the_login_until_the_new_one_works(rotated: RotationMesh) -> None:
    rotated.world.use_manual_moves("gitea")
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
    (failure,) = (each for each in rotated.world.pull("athens").failed if "pg_dump" in each.message)
    assert "is stopped, and its data is at postgres@sparta" in failure.message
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
@pytest.mark.system(except_for=["move"])
def test_pin_during_a_rotation_still_waits_for_the_copy(rotated: RotationMesh, phase: Phase) -> None:
    rotated.world.use_manual_moves("gitea")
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
    (failure,) = world.pull("athens").failed
    assert "its data is at postgres@sparta" in failure.message and "pg_dump" in failure.message
    state = rotated.state()
    assert state.by == "postgres@sparta" or state.version > 2, "no value counts where it was never set"


@pytest.mark.rule("D9", "G10")
def test_a_consumer_that_goes_back_to_its_provider_waits_for_the_vault(rotated: RotationMesh) -> None:
    """The new server, on the consumer's node, never starts. The old login is sealed again."""
    rotated.world.use_manual_moves("gitea")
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
@pytest.mark.system
def test_a_consumer_that_moves_takes_its_login_along(rotated: RotationMesh) -> None:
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
def test_c112_a_consumer_gets_nothing_until_its_login_works(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.deploy()
    with use_fake_servers(Servers()):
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
def test_quickly_reassigned_consumer_gets_a_new_login(
    rotated: RotationMesh,
) -> None:
    (before,) = rotated.server.logins.values()
    assignment = rotated.world.mesh / "assignments/athens/gitea.yaml"
    text = assignment.read_text()
    assignment.unlink()
    rotated.world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
    rotated.world.commit_push("a mistake")
    rotated.deploy()
    rotated.pull("delphi")
    assignment.write_text(text)
    rotated.world.edit("mesh.yaml", ["allow"], {"drop": []})
    rotated.world.commit_push("taken back")
    rotated.deploy()
    rotated.pull("delphi", "sparta", "delphi", "sparta")
    assert rotated.held() == f"{OWNER}_a", "athens has not pulled since, and works on"
    rotated.pull("athens", "delphi", "sparta", "delphi")
    assert rotated.phase() is Phase.CURRENT and before not in rotated.server.logins.values()
    assert [*rotated.server.logins] == [rotated.held()] == [f"{OWNER}_b"]


@pytest.mark.rule("D7", "D9")
def test_first_start_login_is_kept_at_a_new_provider(rotated: RotationMesh) -> None:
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
@pytest.mark.system(except_for=["during a rotation"])
def test_fresh_database_gets_a_new_login(rotated: RotationMesh, rounds: int) -> None:
    """The new login restarts the application, which recreates its tables and administrator."""
    if rounds:
        rotated.ask(1)
        phases(rotated, rounds)
    rotated.world.edit("assignments/athens/gitea.yaml", ["fresh"], ["database"])
    rotated.world.commit_push("there is no backup")
    rotated.deploy()
    seen = phases(rotated, 5 + rounds)
    assert (seen.count(Phase.MOVE), seen[-2:]) == (1, [Phase.CURRENT] * 2)
