"""The vault computes the hashes that a contract requires and seals them to their readers."""

from __future__ import annotations

import contextlib

import bcrypt
import pygit2
import pytest
from msgspec.structs import replace
from passlib.hash import sha512_crypt

from gitmesh.trust import canonical
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import InvalidKeyError
from gitmesh.trust.secret import Secret
from gitmesh.vault.store import Store
from tests.vault.helpers import (
    OWN,
    SUPERUSER,
    sealed_files,
    sealed_secret_ids,
    store_files,
    stored_values,
    unseal,
    usable_secret_ids,
    versions,
)
from tests.world import DATABASE, DAY, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

HASH = f"{DATABASE}.hash"


def deploy_password_hash(world: World, by: str = "bcrypt") -> None:
    """Add a password hash to the contract, use it in a PostgreSQL file, and deploy."""
    contract = world.mesh / "contracts/postgres-database.yaml"
    fields = contract.read_text().partition("  hash:")[0].partition("credential:")[0]
    field = f"  hash: {{type: string, hashed: {{of: password, with: {by}}}}}\n"
    credential = "credential: {login: user, secret: password, by: vault, rotation: two, check: postgres}\n"
    contract.write_text(fields + field + credential)
    files = {"/etc/users/${consumer:as}": {"each": "postgres-database", "text": "${consumer:hash}"}}
    world.edit("modules/postgres/module.yaml", ["containers", "postgres", "files"], files)
    world.commit_push("a hash")
    world.deploy()


def open_store(world: World) -> Store:
    root = world.trusted_root()
    return Store(
        world.store(),
        world.root("delphi") / "etc/gitmesh/vault/age",
        (root.roles.vault.age, *root.recovery.age),
    )


@pytest.mark.rule("C1", "C2")
def test_hash_reaches_its_reader_and_matches_the_password(world: World) -> None:
    deploy_password_hash(world)
    world.pull("delphi")
    assert sealed_secret_ids(world, "sparta") == {DATABASE, SUPERUSER, HASH}
    assert usable_secret_ids(world, "athens") == OWN, "its reader relies on it only once it was applied"
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    assert usable_secret_ids(world, "athens") == {*OWN, DATABASE}, "and no hash, which it does not read"
    hashed = unseal(world, "sparta", HASH)
    assert hashed == stored_values(world)[HASH]
    assert bcrypt.checkpw(unseal(world, "athens", DATABASE).encode(), hashed.encode())
    world.pull("sparta")
    (file,) = world.root("sparta").rglob("*/users/gitea_*")
    assert (file.read_text(), file.stat().st_mode & 0o777) == (hashed, 0o400)


def opened_from_git(world: World, node: str) -> set[str]:
    """Return the secrets that the node's key can decrypt from any object on origin."""
    repo, key = pygit2.Repository(str(world.bare)), world.installed(node).seal()
    found = set()
    for id_ in repo:
        blob = repo.get(id_)
        if not isinstance(blob, pygit2.Blob):
            continue
        with contextlib.suppress(VerificationError, InvalidKeyError):
            payload = read_unverified(blob.data, DocumentKind.SEALED).payload
            key.open(canonical.from_base64(payload["ct"]))
            found.add(str(payload["secret"]))
    return found


@pytest.mark.rule("C2", "F2")
def test_c56_only_readers_can_decrypt_a_value_or_its_hash(
    world: World,
) -> None:
    deploy_password_hash(world)
    world.pull("delphi")
    world.confirm("sparta", {DATABASE: 1})
    world.pull("delphi")
    assert opened_from_git(world, "athens") == {*OWN, DATABASE}, "the password, and no hash of it"
    assert opened_from_git(world, "sparta") == {DATABASE, SUPERUSER, HASH}
    assert opened_from_git(world, "delphi") == set(), "the vault's node has no part in it"


@pytest.mark.rule("S45")
def test_row_45_hash_is_stable_until_the_algorithm_changes(world: World) -> None:
    deploy_password_hash(world)
    world.pull("delphi")
    before, files = sealed_files(world), store_files(world)
    world.pull("delphi", world.now + 600)
    assert (sealed_files(world), store_files(world)) == (before, files)
    world.pass_time(DAY)
    deploy_password_hash(world, "sha512-crypt")
    world.pull("delphi")
    assert versions(world, "sparta") == {DATABASE: 1, SUPERUSER: 1, HASH: 2}
    assert sha512_crypt.verify(stored_values(world)[DATABASE], unseal(world, "sparta", HASH))


@pytest.mark.rule("C1")
def test_a_new_version_of_a_value_has_a_new_hash(world: World) -> None:
    deploy_password_hash(world)
    world.pull("delphi")
    store = open_store(world)
    entries = store.read("athens")
    old = entries[DATABASE]["a"]
    entries[DATABASE] = {"a": replace(old, value=Secret("an0ther" * 5), version=2)}
    store.write("athens", entries)
    world.pull("delphi")
    assert versions(world, "sparta") == {DATABASE: 2, SUPERUSER: 1, HASH: 2}
    assert bcrypt.checkpw(b"an0ther" * 5, unseal(world, "sparta", HASH).encode())
