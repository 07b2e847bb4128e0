"""List a lost server's log on the vault's node, because only that still has the passwords."""

from __future__ import annotations

import shlex
import time
from pathlib import Path

import msgspec

from gitmesh.app.edits.lost_logs import LostLogQuery, SavedLog, UnreadableLogError, last_log
from gitmesh.app.errors import CommandError
from gitmesh.app.remote.access import node_errors, route_in
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.roles.seats import VAULT
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.backup import PASSWORD_PREFIX
from gitmesh.core.model.ids import node_of
from gitmesh.fsops import RootDir
from gitmesh.host.backup.job import node_storage
from gitmesh.host.backup.restic import BackupError
from gitmesh.host.backup.wal.store import log_repository
from gitmesh.host.node.installation import read_installation
from gitmesh.host.node.isolation import confine_network
from gitmesh.host.pull.backups.application_backup import without_pulls
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.steps.fetch import last_accepted
from gitmesh.host.pull.steps.verify import reopen
from gitmesh.vault.local_reveal import UnknownSecretError, known_id, value_in_use
from gitmesh.vault.sops import SopsReadError


def read_through_vault(checkout: Checkout, query: LostLogQuery) -> SavedLog | None:
    """Act as a `LogReader`."""
    vault = node_of(checkout.record.holders[VAULT])
    words = ["gitmesh", "node", "remove", query.server, "--last-log", query.identity, str(query.generation)]
    try:
        reply = ShellStep(route_in(checkout, vault), shlex.join(words)).run()
        return msgspec.json.decode(reply.rstrip().rpartition("\n")[2], type=SavedLog | None)
    except CommandError as error:
        raise UnreadableLogError(error.message) from None
    except msgspec.DecodeError:
        raise UnreadableLogError(f"{vault} sent an invalid reply") from None


def answer_log_query(root: Path, query: LostLogQuery) -> bytes:
    """Return the reply to `read_through_vault` on the vault's node. Raises `CommandError`."""
    with node_errors("backup"), confine_network(root), RootDir(root) as files:
        node = LocalNode.read(read_installation(root), files, int(time.time()))
        with without_pulls(node):
            bundle = reopen(node, last_accepted(node).accepted, Notes(), older_root=True)
        spec = bundle.declaration.backup if bundle else None
        if bundle is None or spec is None or spec.credential not in bundle.values.secrets:
            raise CommandError("this node has no credential for the backup storage")
        try:
            storage = node_storage(files, spec, bundle.values.secrets[spec.credential].value)
            repositories = []
            for generation in range(query.generation, 0, -1):
                name = f"{PASSWORD_PREFIX}{generation}"
                secret = known_id(root, bundle.files, f"{query.identity}.{name}") or f"{query.server}.{name}"
                password = value_in_use(root, bundle.files, secret)
                repository = log_repository(storage, query.identity, generation, password)
                repositories.append((generation, repository))
            return msgspec.json.encode(last_log(query.identity, repositories))
        except (BackupError, UnknownSecretError, SopsReadError) as error:
            raise CommandError(str(error)) from None
