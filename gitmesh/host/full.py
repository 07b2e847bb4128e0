"""What a node whose disk is full still says: its report, made and sent out of memory."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from gitmesh import fsops
from gitmesh.core.model import Json
from gitmesh.host.installed import Installed
from gitmesh.host.mailbox import Sent, load_outbox, send
from gitmesh.host.own_keys import OwnPairs
from gitmesh.host.runtimes.base import SECRETS
from gitmesh.host.said import document, ref_of
from gitmesh.repo.transport import RepoError, init_bare
from gitmesh.trust.verify import Verified


def report_from_memory(
    installed: Installed, verified: Verified, said: Mapping[str, Json], own: OwnPairs, now: int
) -> None:
    """Send the report among all that a node has `said`, as far as that can be done.

    No number can be kept: the next report has the same again, which nobody minds of a report.
    """
    ref = ref_of("report", installed.node)
    with fsops.Root(installed.root) as root:
        sent = Sent(load_outbox(root).of(ref).seq + 1, now, said[ref])
    memory = (installed.root / SECRETS).parent
    with suppress(OSError, RepoError), tempfile.TemporaryDirectory(dir=memory) as folder:
        cache, files = (
            Path(folder) / "git",
            {ref: document(ref, sent, verified, own.signing(verified.slice.sign))},
        )
        init_bare(cache)
        send(cache, installed.mailbox, files, installed.node, now, installed.access())
