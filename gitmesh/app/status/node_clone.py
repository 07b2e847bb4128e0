"""Keep a clone of the mesh repository on a node, for jobs that read git without an operator's login."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from gitmesh import fsops
from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.app.workspace.origin import using_ssh_options
from gitmesh.deploy.remote_state import last_valid_head
from gitmesh.host.node.home import HOME
from gitmesh.host.node.installation import NotEnrolledError, read_installation
from gitmesh.host.node.state import StateStore
from gitmesh.host.pull.trust_state import trusted_root
from gitmesh.repo.git.transport import fetch, init_bare
from gitmesh.trust.counters import Counters
from gitmesh.trust.verify import Bundle


@contextmanager
def node_clone(root: Path, folder: str) -> Iterator[tuple[Path, Path | None]]:
    """Yield the clone and the node's HTTPS credentials. In the block, git uses the node's SSH keys.

    Each job has its own `folder`, so that one that hangs delays no other.
    The clone is at the commit that the node last accepted, so its trust root does not depend on the git host.
    """
    try:
        node = read_installation(root)
    except NotEnrolledError as error:
        raise CommandError(f"--as-node was given, but {error}", "gitmesh overview DIR --repo CLONE") from None
    with fsops.RootDir(root) as opened:
        if (accepted := StateStore(opened).accepted()) is None:
            raise CommandError("this node has not accepted a deploy yet", "gitmesh pull")
        trusted = trusted_root(opened)
    counters = Counters(root_version=trusted.root.version)
    head = last_valid_head(Bundle.from_files(accepted), trusted, counters, int(time.time()))
    clone, access = OperatorClone(root.absolute() / HOME / folder), node.access()
    git_dir, ssh = clone.folder / ".git", {url: access.ssh_for(url) for url in (node.origin, node.mailbox)}
    init_bare(git_dir)
    with fsops.exclusive_lock(clone.folder), using_ssh_options(ssh):
        for stale in git_dir.glob("*.lock"):  # left by a run that was killed
            stale.unlink()
        clone.git("config", "core.bare", "false")
        clone.git("config", "core.sshCommand", "ssh")  # root's own setting could select another key
        clone.git("config", "remote.origin.url", node.origin)
        fetch(git_dir, node.origin, ["refs/heads/main:refs/remotes/origin/main"], access=access)
        clone.git("checkout", "--quiet", "--force", "--detach", head.approval.source.commit)
        yield clone.folder, access.credentials
