"""Publish the report with which a node announces that it has left the mesh."""

from __future__ import annotations

from gitmesh.core.model.frozen_text import NODE_LEFT
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.node.installation import NotEnrolledError, read_installation
from gitmesh.host.node.isolation import confine_network
from gitmesh.host.node.outbox import load_outbox, mailbox_ref
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.reporting.send import Sender
from gitmesh.host.pull.steps.fetch import last_accepted
from gitmesh.host.pull.steps.verify import reopen
from gitmesh.repo.git.transport import RepoError
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import InvalidKeyError


def send_final_report(root: RootDir, now: int) -> str:
    """Resend the last report, marked as final. Return why that failed, or "". The caller holds the lock.

    The report still lists the services: they have not stopped yet, so no other node may take their data.
    """
    try:
        node = LocalNode.read(read_installation(root.path), root, now)
        ref = mailbox_ref("report", node.name)
        last = load_outbox(root).last_sent(ref).said
        if last and (bundle := reopen(node, last_accepted(node).accepted, Notes())):
            with confine_network(root.path):
                Sender(node, bundle).push({ref: {**last, "stale": NODE_LEFT}})
    except NotEnrolledError:
        pass  # an interrupted uninstall is being finished
    except (RepoError, DamagedStateError, InvalidKeyError, VerificationError, OSError) as error:
        return str(error)
    return ""
