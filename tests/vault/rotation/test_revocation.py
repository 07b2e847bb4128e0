"""A revoked node's password stops working even if the service that uses it is down."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.core.model.rotation import Phase
from gitmesh.host.adapters.base import RejectedError
from gitmesh.host.providers.login_checks import authenticate
from gitmesh.trust.secret import Secret
from tests.cli.commands.test_rotate import run
from tests.host.adapter_benches import PostgresBench
from tests.host.servers import ADDRESS, Servers
from tests.host.settled_mesh import copy_of
from tests.vault.rotation.rotation_mesh import OWNER, RotationMesh, create_rotation_mesh, use_fake_servers
from tests.world import DATABASE, DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("D3", "G14")]

MOVED = "gitea@delphi.database"
STOLEN = f"{OWNER}_a"
MOVE = "move gitea@athens delphi"
"""Gitea cannot start after this move, because nobody copies its data."""
REVOKE = "node revoke athens"


@pytest.fixture(scope="module")
def settled(tmp_path_factory: pytest.TempPathFactory) -> RotationMesh:
    return create_rotation_mesh(tmp_path_factory.mktemp("revocation"))


@pytest.fixture
def rotated(settled: RotationMesh, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RotationMesh]:
    found = settled.copied(copy_of(settled.world, tmp_path / "world"))
    monkeypatch.setattr("time.time", lambda: found.world.now)
    with use_fake_servers(found.servers):
        yield found


@pytest.fixture
def servers() -> Iterator[Servers]:
    with Servers() as running:
        yield running


def deploy(world: World, *commands: str) -> None:
    for command in commands:
        result = run(world, *command.split())
        assert result.exit_code == 0, result.output
    world.commit_push()
    deployed = world.deploy(world.pass_time(60))
    assert not deployed.refusals and deployed.held is None


def pull(world: World, rounds: int = 1) -> None:
    for node in ("delphi", "sparta") * rounds:
        world.pull(node, world.pass_time(60))


def exposed(world: World) -> set[str]:
    """Return the secrets that status reports as exposed."""
    causes = json.loads(run(world, "status", "--format", "json").stdout)["causes"]
    return {
        each["subject"]
        for each in causes
        if (each["reason"], each["severity"]) == ("credential-exposed", "failed")
    }


@pytest.mark.integration
@pytest.mark.real
def test_postgres_rejects_the_revoked_password_while_the_consumer_is_down(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bench, world = PostgresBench(request), World.begin(tmp_path)
    monkeypatch.setattr("time.time", lambda: world.now)

    def read_secret(node: str, name: str) -> Secret:
        return Secret(next(world.root(node).glob(f"run/gitmesh/secrets/**/{name}")).read_bytes())

    world.edit("nodes/sparta.yaml", ["address"], ADDRESS)
    world.edit("assignments/sparta/postgres.yaml", ["place", "sql"], bench.backend.port)
    deploy(world)
    pull(world)
    bench.adapter.apply(bench.backend, read_secret("sparta", "postgres_password_file"))
    for _ in range(3):
        world.round(world.pass_time(60))
    password = read_secret("athens", "gitea__database__passwd__file")

    def log_in() -> None:
        fields = {"host": "db", "port": str(bench.backend.port), "database": OWNER}
        authenticate("postgres", fields, password, STOLEN, hosts={"db": ADDRESS})

    deploy(world, MOVE)
    pull(world)
    deploy(world, REVOKE)
    reported = []
    for _ in range(3):
        log_in()
        reported.append(MOVED in exposed(world))
        pull(world)
    with pytest.raises(RejectedError):
        log_in()
    assert all(reported)
    pull(world)
    assert exposed(world) == set()


@pytest.mark.parametrize("target", ["delphi", "sparta"], ids=["another node", "the provider's node"])
@pytest.mark.system(except_for=["the provider*"])
def test_a_move_after_the_revocation_does_not_delay_it(rotated: RotationMesh, target: str) -> None:
    rotated.world.edit("nodes/sparta.yaml", ["public"], "sparta.example.org")
    rotated.server.sessions.add(STOLEN)
    deploy(rotated.world, REVOKE, f"move gitea@athens {target}")
    (rotated.world.mesh / "nodes/athens.yaml").unlink()
    deploy(rotated.world)
    assert f"gitea@{target}.database" in exposed(rotated.world)
    pull(rotated.world, 4)
    assert set(rotated.server.logins) == {f"{OWNER}_b"} and not rotated.server.sessions


def test_an_ordinary_rotation_waits_until_the_node_is_revoked(rotated: RotationMesh) -> None:
    deploy(rotated.world, MOVE, f"rotate {MOVED}")
    pull(rotated.world, 4)
    assert rotated.state(MOVED).phase is Phase.MOVE and not exposed(rotated.world)
    deploy(rotated.world, REVOKE)
    pull(rotated.world)
    assert STOLEN not in rotated.server.logins


def test_a_revocation_cannot_be_abandoned_or_replaced_by_an_ordinary_rotation(rotated: RotationMesh) -> None:
    world = rotated.world
    deploy(world, MOVE, REVOKE)
    pull(world)
    assert "--abandon" not in run(world, "status").output
    assert run(world, "rotate", MOVED, "--abandon").exit_code == 3
    world.write("rotations.yaml", f"abandon: [{MOVED}]\n")
    deploy(world)
    pull(world)
    assert rotated.state(MOVED).phase is Phase.MOVE
    deploy(world, f"rotate {MOVED}")
    pull(world)
    assert STOLEN not in rotated.server.logins


@pytest.mark.parametrize("cause", ["request", "max-age"])
@pytest.mark.system(except_for=["request"])
def test_later_rotations_wait_for_the_reader_again(rotated: RotationMesh, cause: str) -> None:
    world = rotated.world
    world.edit("contracts/postgres-database.yaml", ["credential", "max-age"], "30d")
    deploy(world, MOVE, REVOKE)
    pull(world, 4)
    if cause == "request":
        deploy(world, f"rotate {MOVED}")
    else:
        world.deploy(world.pass_time(30 * DAY))
    pull(world, 3)
    assert rotated.state(MOVED).phase is Phase.MOVE and not exposed(world)


def test_a_revocation_without_a_rotation_is_an_error(rotated: RotationMesh) -> None:
    rotated.world.edit("nodes/athens.yaml", ["state"], "revoked")
    deploy(rotated.world)
    pull(rotated.world)
    assert DATABASE in exposed(rotated.world)


@pytest.mark.parametrize("is_rotated", [True, False])
def test_reassigned_service_is_exposed_only_if_it_was_not_rotated(
    rotated: RotationMesh, is_rotated: bool
) -> None:
    world, file = rotated.world, "assignments/delphi/gitea.yaml"
    deploy(world, REVOKE, MOVE)
    pull(world, 4 if is_rotated else 0)
    assignment = (world.mesh / file).read_text()
    deploy(world, "remove gitea@delphi --yes")  # this deletes the rotation requests
    pull(world, 2 if is_rotated else 0)
    world.write(file, assignment)
    deploy(world)
    for _ in range(3):
        assert (MOVED in exposed(world)) is not is_rotated
        pull(world)


def test_a_change_of_provider_still_needs_the_readers_confirmation(rotated: RotationMesh) -> None:
    world = rotated.world
    world.write("assignments/delphi/postgres.yaml", "")
    world.edit("assignments/athens/gitea.yaml", ["pins", "database"], "postgres@delphi")
    world.write("rotations.yaml", f"{DATABASE}: 1\ncut-off: {{{DATABASE}: [athens]}}\n")
    deploy(world)
    pull(world, 4)
    assert rotated.state().by == "postgres@sparta" and DATABASE in exposed(world)


def test_a_stopped_server_fails_only_once_it_resumes(rotated: RotationMesh) -> None:
    world = rotated.world
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    deploy(world)
    world.round(world.pass_time(60))
    deploy(world, "stop gitea postgres --yes")
    world.round(world.pass_time(60))
    deploy(world, REVOKE)
    pull(world, 2)
    assert STOLEN in rotated.server.logins and not exposed(world)
    deploy(world, "resume postgres")
    pull(world)
    assert DATABASE in exposed(world)


def test_both_logins_of_an_unfinished_rotation_are_exposed(rotated: RotationMesh) -> None:
    world = rotated.world
    deploy(world, f"rotate {DATABASE}")
    pull(world, 2)
    stolen = list(rotated.server.logins.values())
    assert rotated.state().phase is Phase.MOVE and len(stolen) == 2
    deploy(world, REVOKE)
    for _ in range(8):
        pull(world)
        if DATABASE not in exposed(world):
            break
    assert DATABASE not in exposed(world)
    assert not any(each in stolen for each in rotated.server.logins.values())
