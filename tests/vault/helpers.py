"""Helpers that inspect and change the vault's store and mailbox."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from gitmesh import fsops
from gitmesh.app.keys.first_keys import RECOVERY_KEY
from gitmesh.trust.documents import SealedHeader
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.keys import raw_signing_key
from gitmesh.trust.seal import open_sealed
from gitmesh.trust.secret import Secret
from gitmesh.vault.handed_secrets import seal_handed
from gitmesh.vault.store import Store
from tests.plain_sops import plain_sops
from tests.world import DATABASE, DAY, World

FRESH, SHARD, WHOLE = "refs/gitmesh/fresh", "refs/gitmesh/shard/0", "refs/gitmesh/whole"
ATHENS, SPARTA, DELPHI = (f"refs/gitmesh/node/{each}" for each in ("athens", "sparta", "delphi"))
OWN = {f"gitea@athens.{name}" for name in ("admin", "internal", "jwt", "key")}
SUPERUSER = "postgres@sparta.superuser"
PLACE = f"sealed/{DATABASE}.a.json"


class Killed(BaseException):
    """The vault's node loses power."""


@contextmanager
def killed_after(writes: int, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Raise `Killed` at every write after the first `writes`."""
    write, before = fsops.write, count()

    def failing(*arguments: Any, **options: Any) -> None:
        if next(before) >= writes:
            raise Killed
        write(*arguments, **options)

    def failing_many(root: fsops.RootDir, files: Mapping[str, bytes], mode: int) -> None:
        for name, content in files.items():
            if next(before) >= writes:
                raise Killed
            root.write(name, content, mode)

    with monkeypatch.context() as patch:
        patch.setattr(fsops.RootDir, "write_many", failing_many)
        patch.setattr(fsops, "write", failing)
        yield


def reset_world(begun: World) -> World:
    """Restore the mesh to before any pull. It stays in place because its files contain the path."""
    shutil.rmtree(begun.folder)
    shutil.copytree(begun.folder.parent / "kept", begun.folder, symlinks=True)
    return World(begun.folder)


def sealed_files(world: World) -> dict[str, dict[str, bytes]]:
    """Return the files of each node's sealed ref."""
    return {ref.rpartition("/")[2]: world.files(ref) for ref in world.refs("refs/gitmesh/sealed")}


def sealed_secret_ids(world: World, node: str) -> set[str]:
    names = sealed_files(world).get(node, {}).keys() - {"index.json"}
    return {each.removeprefix("sealed/").removesuffix(".a.json") for each in names}


def usable_secret_ids(world: World, node: str) -> set[str]:
    """Return the sealed secrets, except first logins whose provider has not confirmed them to the vault."""
    blob = sealed_files(world).get(node, {}).get("index.json")
    entries = read_unverified(blob, DocumentKind.VAULT_INDEX).payload["secrets"] if blob else {}
    pending = {id_ for id_, each in entries.items() if each["phase"] == "ensure" and not each.get("next")}
    return sealed_secret_ids(world, node) - pending


def unseal(world: World, node: str, secret: str) -> str:
    """Decrypt the secret that is sealed to `node`."""
    blob = world.files(f"refs/gitmesh/sealed/{node}")[f"sealed/{secret}.a.json"]
    payload = read_unverified(blob, DocumentKind.SEALED).payload
    header = SealedHeader(**{key: each for key, each in payload.items() if key not in ("v", "alg", "ct")})
    vault = raw_signing_key(world.trusted_root().roles.vault.sign)
    return open_sealed(blob, header, world.installed(node).seal(), vault).text()


def versions(world: World, node: str) -> dict[str, int]:
    """Return the secret versions in the node's index."""
    index = read_unverified(sealed_files(world)[node]["index.json"], DocumentKind.VAULT_INDEX).payload
    return {secret: entry["version"] for secret, entry in index["secrets"].items()}


def stored_values(world: World) -> dict[str, str]:
    """Return the value in slot `a` of each secret in the store."""
    store = Store(world.store(), world.root("delphi") / "etc/gitmesh/vault/age", ())
    entries = {secret: slots for node in store.nodes() for secret, slots in store.read(node).items()}
    return {secret: slots["a"].value.text() for secret, slots in entries.items()}


def store_files(world: World) -> dict[str, bytes]:
    folder = world.store()
    return {str(each.relative_to(folder)): each.read_bytes() for each in folder.rglob("*") if each.is_file()}


def vault_snapshot(world: World) -> tuple[object, ...]:
    """Return the sealed refs and the store, without confirmations and the backup number."""
    files = store_files(world)
    state = json.loads(files.pop("_state.json"))
    del state["confirms"], state["backup"]
    return sealed_files(world), world.refs("refs/gitmesh/sealed"), files, state


def hand(world: World, name: str, value: bytes | str, text: bytes | None = None) -> bytes:
    """Write and return `handed/<name>.yaml`, encrypted as by `gitmesh hand` unless `text` is given."""
    root = world.trusted_root()
    recipients = (root.roles.vault.age, *root.recovery.age)
    blob = seal_handed(name, Secret(value), recipients) if text is None else text
    (world.mesh / "handed").mkdir(exist_ok=True)
    (world.mesh / f"handed/{name}.yaml").write_bytes(blob)
    return blob


def deploy_handed(world: World, files: Mapping[str, bytes | None]) -> None:
    """Deploy the clone, then force the published supplied secrets to match `files` (None: absent)."""
    world.commit_push("handed over")
    result = world.deploy(world.pass_time(DAY))
    assert result.refusals == ()
    deployed = world.deployed()
    held = {path: blob for path, blob in deployed.items() if not path.startswith("handed/")}
    held |= {f"handed/{name}.yaml": blob for name, blob in files.items() if blob is not None}
    if held != deployed:
        world.send("refs/heads/deploy", held)
        world.send(WHOLE, held)


def read_with_sops(world: World, file: Path) -> dict[str, str]:
    """Decrypt a store file with upstream sops and the recovery key."""
    result = plain_sops("decrypt", str(file), key=world.root("delphi") / RECOVERY_KEY)
    secrets = json.loads(result.stdout)["secrets"]
    return {secret: slots["a"]["value"] for secret, slots in secrets.items()}
