"""Meshes created by earlier releases keep their secrets, logins and data."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.app.demo.postgres import PostgresServer, find_postgres
from gitmesh.app.recover.backups import BackupReader
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.format_versions import FIRST_RELEASE, FORMAT_RELEASES
from gitmesh.deploy.audit import audit
from gitmesh.deploy.remote_state import Origin
from gitmesh.host.adapters.base import RejectedError
from gitmesh.repo.git.objects import read_files
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.secret import Secret
from gitmesh.vault.mailbox import BACKUP
from gitmesh.vault.mesh_archive import BUNDLE
from tests.host.backup.storage_servers import rest_storage
from tests.host.servers import ADDRESS, free_port, temporary_server
from tests.host.settled_mesh import origin_offline, reboot
from tests.real import require
from tests.world import NODES, World, git
from tests.years.operated_mesh import OperatedMesh, States
from tests.years.released import (
    BACKUP_RELEASES,
    BACKUPS,
    CONFIG,
    DUMP,
    KEPT,
    POSTGRES_ADDRESS,
    RELEASES,
    STORAGE,
    STORAGE_PORT,
    SUPERUSER,
    load_dump,
    unpack,
)
from tests.years.simulated_containers import QUICK, Addresses, Application

pytestmark = pytest.mark.integration

ALWAYS_WAITING = "caddy@delphi"
"""Caddy runs neither in the demo nor in these tests."""
PASSWORD = "GITEA__database__PASSWD__FILE"


class ReleasedMesh(OperatedMesh):
    """An archived mesh, whose server is managed by the fixture."""

    def _play(self, node: str, failed: set[str]) -> bool:
        return False

    def states(self) -> States:
        """Return the status of every assignment except Caddy."""
        states = dict(super().states())
        assert states.pop(ALWAYS_WAITING)["state"] == "waiting"
        return states

    def expose_to_podman(self, node: str, server: PostgresServer, password: Path) -> None:
        self._servers.mkdir()
        (self._servers / node).write_text(f"{server.address} {server.port} {password}\n")

    def gitea(self, node: str = "athens") -> Application:
        return Application(self.world.root(node), f"gitea@{node}")


def lasting_contents(world: World) -> dict[str, object]:
    """Return each node's host names, consumers, approved secrets and delivered secret files."""
    files, found = world.joined(), dict[str, object]()
    for node in NODES:
        declaration = read_declaration(files[f"nodes/{node}/declaration.json"])
        provisions = [each for spec in declaration.assignments.values() for each in spec.provides.values()]
        found[node] = (
            declaration.hosts,
            [(each.to, each.as_) for provision in provisions for each in provision.consumers],
            read_slice(files[f"nodes/{node}/slice.json"]).secrets,
            {
                path: path.read_bytes()
                for path in world.root(node).glob("run/gitmesh/secrets/*@*/**/*")
                if path.is_file()
            },
        )
    return found


@pytest.fixture(params=RELEASES)
def release(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def house(release: str, tmp_path: Path) -> Iterator[ReleasedMesh]:
    with running(unpack(release, tmp_path)) as mesh:
        yield mesh


@contextmanager
def running(world: World) -> Iterator[ReleasedMesh]:
    """Run the database of an archived mesh."""
    binaries = find_postgres()
    require(binaries, "no PostgreSQL server is installed here (Debian: postgresql)")
    password = world.root("sparta") / SUPERUSER

    def server(folder: Path) -> PostgresServer:
        assert binaries is not None
        where, log = (ADDRESS, free_port()), folder / "log"
        return PostgresServer(binaries, folder / "data", password, *where, log=log, settings=QUICK)

    with temporary_server(server) as sparta, Addresses({POSTGRES_ADDRESS: sparta}).played() as addresses:
        load_dump((world.folder / DUMP).read_text(), Secret(password.read_bytes()))
        (world.folder / CONFIG).touch()  # the archive of 0.1.0 lacks it
        house = ReleasedMesh(world, addresses, world.folder)
        house.expose_to_podman("sparta", sparta, password)
        house.fetch()
        yield house


@pytest.mark.smoke
def test_deploy_is_in_the_formats_of_its_release_and_passes_an_audit(release: str, tmp_path: Path) -> None:
    world = unpack(release, tmp_path)
    assert json.loads(world.deployed()["record.json"]).get("formats", FIRST_RELEASE) == release
    report = read_unverified(world.files("refs/gitmesh/report/athens")["report.json"], DocumentKind.REPORT)
    assert report.payload["client"] == release
    assert audit(Origin(tmp_path / "auditor.git", world.origin, world.now)).differs == ()


@pytest.mark.smoke
@pytest.mark.real
def test_upgrading_gitmesh_changes_nothing(house: ReleasedMesh) -> None:
    refs, secrets = house.world.refs("refs/heads"), house.gitea().secrets()
    house.settle()
    house.see_through()
    assert house.world.refs("refs/heads") == refs
    assert house.gitea().secrets() == secrets
    assert house.gitea().kept() == {KEPT}


@pytest.mark.real
@pytest.mark.rule("G8")
@pytest.mark.parametrize("named", [False, True])
def test_gitea_moves_and_comes_back(house: ReleasedMesh, named: bool) -> None:
    """This also works if the mesh keeps its older formats."""
    secrets = house.gitea().secrets()
    if named:
        house.world.edit("mesh.yaml", ["gitmesh"], __version__)
        house.merge("the next release")
    for here, there in (("athens", "delphi"), ("delphi", "athens")):
        house.run("move", f"gitea@{here}", there)
        house.merge(f"gitea moves to {there}")
        after = house.gitea(there).secrets()
        assert {name for name in after if after[name] != secrets[name]} <= {PASSWORD}
        assert house.gitea(there).kept() == {KEPT}


@pytest.mark.smoke
@pytest.mark.real
@pytest.mark.rule("G8")
def test_gitea_moves_to_directories_copied_in_advance(house: ReleasedMesh) -> None:
    secrets, there = house.gitea().secrets(), house.world.root("delphi") / "var/lib/mesh/gitea"
    shutil.copytree(house.gitea().directory().parent, there, dirs_exist_ok=True)
    house.run("move", "gitea@athens", "delphi")
    house.run("assign", "gitea", "delphi", "--moved", "data")
    house.merge("gitea moves")
    assert house.gitea("delphi").secrets() == secrets
    assert house.gitea("delphi").kept() == {KEPT}


@pytest.mark.real
def test_mesh_adopts_new_formats_and_rotates_a_login(house: ReleasedMesh) -> None:
    world, secrets, contents = house.world, house.gitea().secrets(), lasting_contents(house.world)
    house.world.edit("mesh.yaml", ["gitmesh"], __version__)
    house.merge("the next release")
    house.world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    house.merge("the first change in its formats")
    assert json.loads(house.world.deployed()["record.json"])["formats"] == FORMAT_RELEASES[-1]
    parts = {"network.json", "nodes/sparta/declaration/athens.json", "nodes/delphi/slice/athens.json"}
    assert parts <= world.deployed().keys()
    assert lasting_contents(world) == contents
    assert audit(Origin(world.folder / "auditor.git", world.origin, world.now)).differs == ()
    with origin_offline(world):
        for node in NODES:
            reboot(world.root(node))
            world.pull(node)
    assert lasting_contents(world) == contents
    assert house.gitea().secrets() == secrets
    assert house.gitea().kept() == {KEPT}

    house.run("rotate", "gitea@athens.database")
    house.merge("another password")
    after = house.gitea().secrets()
    assert {name for name in after if after[name] != secrets[name]} == {PASSWORD}
    assert house.gitea().kept() == {KEPT}
    with pytest.raises(RejectedError):
        house.gitea().session("gitea_athens_a", secrets[PASSWORD])


@pytest.mark.real
@pytest.mark.parametrize("release", BACKUP_RELEASES)
def test_restore_point_of_a_release_is_restored(release: str, tmp_path: Path) -> None:
    world = unpack(release, tmp_path, BACKUPS)
    with running(world) as house, rest_storage(tmp_path / STORAGE, port=STORAGE_PORT):
        shutil.rmtree(house.gitea().directory() / "kept")
        with house.gitea().session() as session:
            session.run("DROP TABLE kept")
        house.gitea().keep("after the backup")

        house.run("restore", "gitea", "--yes", "--wait=0")
        house.settle()
        house.see_through()
        assert house.gitea().kept() == {KEPT}


@pytest.mark.real
@pytest.mark.parametrize("release", BACKUP_RELEASES)
def test_recovery_key_opens_the_mesh_backup_of_a_release(release: str, tmp_path: Path) -> None:
    world, clone = unpack(release, tmp_path, BACKUPS), tmp_path / "recovered.git"
    git(world.mesh, "fetch", "-q")
    with rest_storage(tmp_path / STORAGE) as storage:
        reader = BackupReader(storage, world.root("delphi") / "etc/gitmesh/recovery.age")
        reader.fetch_mesh(tmp_path / BUNDLE, "", world.trusted_root().roles.root.keys)
        git(tmp_path, "clone", "-q", "--mirror", BUNDLE, clone.name)
        assert git(clone, "rev-parse", "main") == git(world.bare, "rev-parse", "main")
        secrets = read_files(clone, git(clone, "rev-parse", BACKUP))
        assert any(reader.points(secrets, open_mesh(world.mesh).record, "gitea@athens"))
