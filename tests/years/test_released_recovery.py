"""Today's `gitmesh recover` brings back a mesh from the backup of an old release."""

from __future__ import annotations

import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.app.errors import CommandError
from gitmesh.app.recover.plan import RecoverOptions, prepare_recovery
from gitmesh.app.recover.stages import MeshRecovery
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.host.backup.job import BackupJob
from gitmesh.host.backup.restic import BackupStorage
from tests.deploy.operators import ADA, BOB, approve
from tests.host.backup.cheap_keys import cheapen_existing_keys
from tests.host.backup.storage_servers import rest_storage
from tests.world import World
from tests.years.backed_up_mesh import NEW_MACHINE, BackedUpMesh
from tests.years.operated_mesh import VAULT
from tests.years.released import BACKUP_RELEASES, BACKUPS, KEPT, STORAGE, STORAGE_PORT, unpack
from tests.years.released_mesh import ReleasedMesh, require_approval, run_upgrade, running

pytestmark = [pytest.mark.integration, pytest.mark.real]


class LostMesh(ReleasedMesh, BackedUpMesh):
    """An archived mesh whose machines can be replaced."""

    def lose_and_recover(self, storage: BackupStorage, *lost: str) -> None:
        """Replace the vault's node, the `lost` ones and the clone. No surviving node pulls meanwhile."""
        world, folder = self.world, self.world.folder
        address = open_mesh(world.mesh).mesh.nodes[VAULT].address
        self.take_keys()
        for node in (VAULT, *lost):
            self.nodes.remove(node)
            shutil.rmtree(world.root(node))
        shutil.rmtree(world.mesh)
        world.root(VAULT).mkdir()
        options = RecoverOptions(
            url=storage.url,
            host=NEW_MACHINE,
            keys=[folder / "root.key"],
            recovery_key=folder / "recovery.age",
            folder=world.mesh,
            address=address,
            lost=lost,
        )
        started = prepare_recovery(options, storage, lambda _: None, lambda *_: None)
        recovery = MeshRecovery(*started, options, lambda _: None)
        if not world.trusted_root().roles.merges:
            with pytest.raises(CommandError):  # it stops until the new keys are approved
                recovery.run(0, self.told.append)
            approve(world, ADA, BOB)
            self.deploy()
        recovery.run(0, self.told.append)  # Caddy never starts


def redirect_origin(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Lead the recovery to the extracted origin. The backup names the folder in which it was created."""
    monkeypatch.setenv("GIT_CONFIG_KEY_0", f"url.{world.origin}.insteadOf")
    monkeypatch.setenv("GIT_CONFIG_VALUE_0", open_mesh(world.mesh).mesh.origin)
    monkeypatch.setenv("GIT_CONFIG_COUNT", "1")
    for key in ("origin", "mailbox"):  # the new node ignores this configuration
        world.edit("mesh.yaml", [key], world.origin)
    world.commit_push("Name the origin's new location")


@pytest.mark.parametrize("lost", [(), ("athens",)], ids=["vault", "vault-and-gitea"])
@pytest.mark.parametrize("release", BACKUP_RELEASES)
@pytest.mark.system(except_for=[f"{BACKUP_RELEASES[0]}-vault"])
def test_mesh_is_recovered_beside_an_old_node_and_then_upgraded(
    release: str, lost: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """sparta survives with the database, and has last reported the old release."""
    world = unpack(release, tmp_path, BACKUPS)
    cheapen_existing_keys(monkeypatch, tmp_path / STORAGE)
    redirect_origin(world, monkeypatch)
    with ExitStack() as stack:
        house = stack.enter_context(running(world, LostMesh))
        storage = stack.enter_context(rest_storage(tmp_path / STORAGE, port=STORAGE_PORT))
        house.install(stack).setattr(BackupJob, "due_times", lambda _: {})  # new backups only cost time here
        secrets = house.gitea().secrets()

        house.lose_and_recover(storage, *lost)
        assert world.trusted_root().roles.vault.epoch == 2
        assert run_upgrade(house)["result"] == "upgraded"
        house.settle()

        gitea = house.gitea(VAULT if lost else "athens")
        assert open_mesh(world.mesh).record.gitmesh == __version__
        assert gitea.secrets()[gitea.key] == secrets[gitea.key]
        assert gitea.kept() == {KEPT}


def test_operators_approve_the_recovery(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    world = unpack(BACKUP_RELEASES[0], tmp_path, BACKUPS)
    cheapen_existing_keys(monkeypatch, tmp_path / STORAGE)
    redirect_origin(world, monkeypatch)
    require_approval(world)
    with ExitStack() as stack:
        house = stack.enter_context(running(world, LostMesh))
        storage = stack.enter_context(rest_storage(tmp_path / STORAGE, port=STORAGE_PORT))
        house.install(stack).setattr(BackupJob, "due_times", lambda _: {})

        house.lose_and_recover(storage)
        house.settle()

        assert world.trusted_root().roles.vault.epoch == 2
        assert open_mesh(world.mesh).fetched().record.gitmesh == __version__
        assert house.gitea().kept() == {KEPT}
