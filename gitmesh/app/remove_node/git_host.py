"""Move the built-in git host to another node, as `forge setup` moves it to a forge."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from gitmesh.app.nodes.preflight import FirstMachine
from gitmesh.app.remote.access import HERE, route_in, ssh_settings
from gitmesh.app.remote.shell_steps import ShellStep, StepCallback, run_steps
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.roles import start_steps
from gitmesh.app.roles.history import History
from gitmesh.app.roles.old_nodes import reconnect_script
from gitmesh.app.roles.seats import GIT, VAULT, find_holder
from gitmesh.app.workspace.local_git import clone_origin_url
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.app.workspace.origin import scratch_repo
from gitmesh.core.model.declaration import AccountSpec
from gitmesh.host.node.home import HOME
from gitmesh.host.pull.follow_remotes import FOLLOWED
from gitmesh.repo.git.transport import Access

_UNANNOUNCED = f"/{HOME}/git-unannounced"
"""Exists on the new node from the copy until the old repository has shown the move to the other nodes."""
_AWAIT_PUSHES = """\
for each in $(grep -lzxE '(git-)?receive-pack' /proc/[0-9]*/cmdline 2> /dev/null | cut -d/ -f3); do
  timeout 300 tail --pid=$each -s 0.2 -f /dev/null
done"""


class GitHostMove:
    """The steps for a `removal` whose old node still holds the git seat. Each can be repeated."""

    def __init__(self, removal: Removal, on_step: StepCallback) -> None:
        checkout = removal.checkout
        holder = find_holder(checkout, GIT)
        assert holder is not None
        self.machine = _new_machine(removal)
        self._removal, self._on_step, self._places = removal, on_step, holder.place
        self._old_route = route_in(checkout, removal.old)
        self._new_url = start_steps.remote_url(self.machine)
        self._clone_url = clone_origin_url(checkout.folder) or checkout.mesh.origin
        # The old repository tells operators to switch their clones as soon as it is closed.
        has_switched = self._clone_url in (self._new_url, self.machine.origin)
        self._old_url = checkout.mesh.origin if has_switched else self._clone_url

    def is_complete(self) -> bool:
        if _UNANNOUNCED in ShellStep(self.machine.host, f"ls {_UNANNOUNCED} 2> /dev/null || true").run():
            return False
        with self._history() as history:
            return history.has_deployment(self._new_url) and not history.moved_to(self._clone_url)

    def prepare(self) -> None:
        """Create the new repository with the same accounts and branches, while the old one is in use."""
        first, removal = self.machine, self._removal
        vault = removal.new if VAULT in removal.roles else removal.checkout.mesh.vault
        accounts = {}
        for name, node in sorted(removal.checkout.mesh.nodes.items()):
            if node.is_member and node.keys and node.keys.git:
                accounts[name] = AccountSpec(node.keys.git, vault=name == vault)
        self._run(
            *start_steps.bare_repo_steps(first),
            start_steps.copy_accounts_step(first, self._old_route, str(self._places["ssh"]), accounts),
            # Earlier hooks accept pushes to the other branches of a repository that has moved.
            *start_steps.hook_steps(self._old_route, shlex.quote(str(self._places["repo"]))),
            start_steps.push_checks_step(first, enabled=False),
        )
        self._on_step(
            ShellStep(first.folder, "", purpose="Copy the branches while the repository is in use.")
        )
        with self._history() as history:
            history.copy_branches(self._old_url, self._new_url)

    def copy(self) -> None:
        """Close the old repository to operators, copy it, and point the new node at the copy."""
        first = self.machine
        with self._history() as history:
            if not history.has_deployment(self._new_url):
                ShellStep(first.host, f"touch {_UNANNOUNCED}").run()
                if not history.moved_to(self._old_url):
                    history.freeze(self._old_url, first.origin, int(time.time()))
                purpose = "Let running pushes finish, and copy the repository."
                self._run(ShellStep(self._old_route, _AWAIT_PUSHES, purpose=purpose))
                history.copy_mailbox(self._old_url, self._new_url)
                history.copy_origin(self._old_url, self._new_url)
        self._run(
            start_steps.push_checks_step(first, enabled=True),
            ShellStep(first.host, reconnect_script(first.origin)),
            start_steps.loopback_step(first),
        )

    def announce(self) -> None:
        """Once the new node has deployed, show that deployment to the nodes that read the old repository."""
        first = self.machine
        self._run(
            # Otherwise the node would follow its declaration from loopback to its own public address.
            ShellStep(first.host, f"flock /{HOME} rm -f /{FOLLOWED}"),
            start_steps.deploy_on_push_step(first),
            start_steps.drop_controller_step(self._old_route),
        )
        with self._history() as history:
            history.mirror_deployment(self._new_url, self._old_url)
        ShellStep(first.host, f"rm -f {_UNANNOUNCED}").run()
        OperatorClone(first.folder).git("remote", "set-url", "origin", self._new_url)

    @contextmanager
    def _history(self) -> Iterator[History]:
        folder = self.machine.folder
        with scratch_repo() as cache:
            yield History(
                cache, Access(("-o", "StrictHostKeyChecking=accept-new"), helpers=folder, clone=folder)
            )

    def _run(self, *steps: ShellStep) -> None:
        run_steps(steps, self._on_step)


def _new_machine(removal: Removal) -> FirstMachine:
    checkout = removal.checkout
    node, host = checkout.mesh.nodes[removal.new], route_in(checkout, removal.new).host
    settings = {} if host == HERE else ssh_settings(host)
    return FirstMachine(
        domain="",
        name=checkout.mesh.name,
        node=node.name,
        host=host,
        public=node.public or settings.get("hostname", node.address),
        port=settings.get("port", "22"),
        address=None,
        email="",
        folder=checkout.folder,
        keys=Path(),
    )
