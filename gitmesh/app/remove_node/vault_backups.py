"""List a lost node's logs and restore points on the vault's node, which still has the passwords."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

import msgspec

from gitmesh.app.edits.lost_logs import LostLogQuery, SavedLog, UnreadableLogError, last_log
from gitmesh.app.errors import CommandError
from gitmesh.app.remote.access import node_errors, route_in
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.roles.seats import VAULT
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.backup import PASSWORD_PREFIX, Point
from gitmesh.core.model.ids import node_of
from gitmesh.fsops import RootDir
from gitmesh.host.backup.job import node_storage
from gitmesh.host.backup.points import list_points, repository_of
from gitmesh.host.backup.restic import BackupError, BackupStorage
from gitmesh.host.backup.wal.store import log_repository
from gitmesh.host.node.installation import read_installation
from gitmesh.host.node.isolation import confine_network
from gitmesh.host.pull.backups.application_backup import without_pulls
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.steps.fetch import last_accepted
from gitmesh.host.pull.steps.verify import reopen
from gitmesh.trust.secret import Secret
from gitmesh.vault.local_reveal import UnknownSecretError, known_id, value_in_use
from gitmesh.vault.sops import SopsReadError

_Reply = TypeVar("_Reply")


def read_through_vault(checkout: Checkout, query: LostLogQuery) -> SavedLog | None:
    """Act as a `LogReader`."""
    words = [query.server, "--last-log", query.identity, str(query.generation)]
    try:
        return _ask_vault(checkout, words, msgspec.json.Decoder(SavedLog | None))
    except CommandError as error:
        raise UnreadableLogError(error.message) from None


def list_through_vault(checkout: Checkout, id_: str) -> list[Point]:
    """Return the assignment's points in the storage. Raises `CommandError`."""
    identity = checkout.record.of(id_).as_
    generations = len(checkout.record.backups.get(identity, ()))
    if not (checkout.mesh.backup and checkout.mesh.backup.url and generations):
        return []
    words = [id_, "--list-points", identity, str(generations)]
    return _ask_vault(checkout, words, msgspec.json.Decoder(list[Point]))


def _ask_vault(checkout: Checkout, words: list[str], decoder: msgspec.json.Decoder[_Reply]) -> _Reply:
    vault = node_of(checkout.record.holders[VAULT])
    reply = ShellStep(route_in(checkout, vault), shlex.join(["gitmesh", "node", "remove", *words])).run()
    try:
        return decoder.decode(reply.rstrip().rpartition("\n")[2])
    except msgspec.DecodeError:
        raise CommandError(f"{vault} sent an invalid reply") from None


def answer_log_query(root: Path, query: LostLogQuery) -> bytes:
    """Return the reply to `read_through_vault` on the vault's node. Raises `CommandError`."""
    with _opened_storage(root, query.server, query.identity, query.generation) as (storage, passwords):
        repositories = [(each[0], log_repository(storage, query.identity, *each)) for each in passwords]
        return msgspec.json.encode(last_log(query.identity, repositories))


def answer_points_query(root: Path, id_: str, identity: str, generations: int) -> bytes:
    """Return the reply to `list_through_vault` on the vault's node. Raises `CommandError`."""
    with _opened_storage(root, id_, identity, generations) as (storage, passwords):
        listings = (list_points(repository_of(storage, identity, *each), each[0]) for each in passwords)
        return msgspec.json.encode([point for points in listings for point in points])


@contextmanager
def _opened_storage(
    root: Path, id_: str, identity: str, generations: int
) -> Iterator[tuple[BackupStorage, list[tuple[int, Secret]]]]:
    """Yield the storage, and the assignment's generations with their passwords, newest first."""
    with node_errors("backup"), confine_network(root), RootDir(root) as files:
        node = LocalNode.read(read_installation(root), files, int(time.time()))
        with without_pulls(node):
            bundle = reopen(node, last_accepted(node).accepted, Notes(), older_root=True)
        spec = bundle.declaration.backup if bundle else None
        if bundle is None or spec is None or spec.credential not in bundle.values.secrets:
            raise CommandError("this node has no credential for the backup storage")
        try:
            passwords = []
            for generation in range(generations, 0, -1):
                name = f"{PASSWORD_PREFIX}{generation}"
                secret = known_id(root, bundle.files, f"{identity}.{name}") or f"{id_}.{name}"
                passwords.append((generation, value_in_use(root, bundle.files, secret)))
            yield node_storage(files, spec, bundle.values.secrets[spec.credential].value), passwords
        except (BackupError, UnknownSecretError, SopsReadError) as error:
            raise CommandError(str(error)) from None
