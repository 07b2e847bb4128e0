"""Carry out a recovery plan. Each stage can be repeated, and is skipped once it has completed."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from msgspec import Struct

from gitmesh import __version__, fsops
from gitmesh.app.ci_files.generate import pinned_version_changes
from gitmesh.app.edits.data_outcomes import dump_advice
from gitmesh.app.edits.lost_data import LostService, clear_confirmations, restore_services
from gitmesh.app.edits.lost_moves import unarrived_data
from gitmesh.app.edits.save_edits import Changes, changes_between, write_changes
from gitmesh.app.errors import CommandError
from gitmesh.app.keys.deploy_keys import update_node_keys
from gitmesh.app.keys.next_root import RootEdit, RootSigning, change_root, load_root_chain
from gitmesh.app.log import warn
from gitmesh.app.nodes.install import Survey, upgrade_host
from gitmesh.app.nodes.remote_enrol import enrol_on
from gitmesh.app.publish.base import Base, update_main
from gitmesh.app.publish.publisher import MeshChange, publish
from gitmesh.app.publish.pull_requests import ensure_pull_request, proposed_changes
from gitmesh.app.recover.commits import key_changes, replaces_keys, revoked_file, with_roles_moved
from gitmesh.app.recover.journal import JOURNAL, SAVED_BUNDLE, RecoveryPlan
from gitmesh.app.recover.plan import RecoverOptions
from gitmesh.app.recover.validation import require_valid_result, without_refused
from gitmesh.app.remote.shell_steps import ShellStep, StepCallback, run_steps
from gitmesh.app.roles import start_steps
from gitmesh.app.roles.controller_access import generate_forge_keys
from gitmesh.app.roles.old_nodes import find_node, reconnect_script
from gitmesh.app.roles.remote_genesis import generate_remote_keys
from gitmesh.app.roles.seats import (
    GIT,
    find_holder,
    reencrypt_storage_credential,
    with_role_keys,
)
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.waiting.await_moves import await_receipts
from gitmesh.app.waiting.await_restore import await_restore, restore_phase
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import remember_host
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.remotes import KeyRole
from gitmesh.core.model.transfer import TransferPhase
from gitmesh.core.model.wireguard import endpoint_at, port_of
from gitmesh.deploy.remote_state import newest_root
from gitmesh.host.node.home import SERVICE
from gitmesh.host.node.installation import CONTROLLER_KEY, SSH_FILES
from gitmesh.trust.documents import Root

_TITLE = "Recover the mesh: "
_MOVE_MINUTES = 15
_MERGE_FIRST = "main is protected, so merge this change first"


class MeshRecovery(Struct, frozen=True):
    """A recovery in the clone at `folder`. Methods raise `CommandError`, also to wait for other operators."""

    folder: Path
    plan: RecoveryPlan
    options: RecoverOptions
    on_step: StepCallback

    def run(self, minutes: int | None, on_waiting: Callable[[str], None]) -> None:
        """Run the remaining stages, and wait for the services as `await_restore` does.

        Data is requested in a second deployment: a replaced node treats everything in its first one as lost,
        which keeps services from starting empty, but also ignores `fresh`.
        """
        if not self.plan.done:
            require_valid_result(self._open(), self.plan)
        stages: dict[str, Callable[[], None]] = {
            "cleared": self._clear_old_roles,
            "git": self._restore_git,
            "roles": self._move_roles,
            "keys": self._replace_keys,
            "upgraded": self._upgrade_survivors,
            "keys-pushed": self._push_keys,
            "vault": self._restore_vault,
            "started": self._start_node,
            "reconnected": self._reconnect_survivors,
            "moves": partial(self._await_moves, minutes or _MOVE_MINUTES, on_waiting),
            "data": self._request_data,
        }
        for name, stage in stages.items():
            if name not in self.plan.done:
                stage()
                self.plan.done.append(name)
                self.plan.save(self.folder)
        if minutes != 0:
            self._announce("Wait until the services are running.")
            services = self.plan.services
            down = {each.target for each in services if each.missing or each.stranded or each.refused}
            previews = {id_ for id_, each in self._open().mesh.assignments.items() if each.disposable}
            down |= previews  # a pull request's image may never start
            ids = [each.target for each in services] + [each.source for each in self.plan.returned]
            ids = [each for each in dict.fromkeys(ids) if each not in down]
            try:
                is_deployed = await_restore(self.folder, ids, minutes, on_waiting, down)
            except CommandError as error:
                raise CommandError("\n".join([error.message, *self._dump_advice()]), error.command) from None
            if not is_deployed:
                raise CommandError(f"main needs approval\nin {self.folder}, run: gitmesh approve")
        for each in (JOURNAL, SAVED_BUNDLE):
            fsops.remove(self.folder / each)

    def _dump_advice(self) -> Iterator[str]:
        """Yield the way out for each replay that has not finished."""
        replayed = [each for each in self.plan.services if each.is_restored and each.replayed]
        if replayed:
            checkout, status = self._open(), collect_status(self.folder)
            for each in replayed:
                if restore_phase(checkout, status, each.target) not in (None, TransferPhase.DONE):
                    advice = dump_advice(each.target, each.parts, each.point)
                    yield f"{advice} --repo {shlex.quote(str(self.folder))}"

    def _clear_old_roles(self) -> None:
        """Remove what a surviving node has left from an earlier time as the controller or git host."""
        if not self.plan.is_intact:
            return
        lines = [f"rm -f /{CONTROLLER_KEY}"]  # the lost machine may have had a copy
        if self.plan.hosts_git:
            repo = self.plan.machine(self._open()).repo
            lines.append(f"rm -f /{SSH_FILES[KeyRole.CONTROLLER]}")  # it offers only the forge's key
            lines.append(f'test ! -e {repo} || mv {repo} {repo}.replaced-"$(date +%s)"')
        self._run(
            ShellStep(self.plan.host, "\n".join(lines), purpose=f"Prepare {self.plan.node} for its roles.")
        )

    def _restore_git(self) -> None:
        if not self.plan.hosts_git:
            return
        first = self.plan.machine(self._open())
        load = (
            'cd "$0"; cat > mesh.bundle; git --git-dir=. fetch -q mesh.bundle "refs/*:refs/*"; rm mesh.bundle'
        )
        self._run(
            *start_steps.bare_repo_steps(first),
            ShellStep(
                first.host,
                f"runuser -u git -- sh -ec '{load}' {first.repo}",
                (self.folder / SAVED_BUNDLE).read_bytes,
                "Load the backup into the repository.",
            ),
            ShellStep(self.folder, f"git remote set-url origin {shlex.quote(start_steps.remote_url(first))}"),
        )

    def _move_roles(self) -> None:
        """Revoke the lost nodes, which releases their seats. The seats decide which keys the node enrols."""
        plan, checkout = self.plan, self._open()
        after = with_roles_moved(checkout, plan)
        if plan.is_intact and after.mesh.forge and after.mesh.forge.host_keys:
            after = after.with_files(generate_forge_keys(after, plan.node, plan.host))
        write_changes(checkout, changes_between(checkout, after))

    def _replace_keys(self) -> None:
        plan, checkout = self.plan, self._open()
        owners = "the controller" if plan.is_intact else "the node, the vault and the controller"
        self._announce(f"Generate new keys for {owners}, and sign the trust root.")
        if not (plan.is_intact or self._has_new_keys(checkout)):
            node = checkout.mesh.nodes[plan.node]
            entries: dict[str, Json] = {"public": plan.public, "address": plan.address or node.address}
            if node.wireguard:
                entries["wireguard"] = {"endpoint": endpoint_at(plan.public, port_of(node.endpoint))}
            enrol_on(checkout, revoked_file(checkout, plan.node).put(entries), plan.host, self.on_step)
        elif keys := checkout.mesh.nodes[plan.node].keys:
            remember_host(self.folder, keys.sign, plan.host)
        vault, controller = generate_remote_keys(plan.host, plan.node)

        def edit(root: Root) -> Root:
            return with_role_keys(root, vault, controller if plan.is_controller else None)

        checkout = self._open()
        if (pending := load_root_chain(checkout).pending) and edit(pending.root) != pending.root:
            warn(
                f"warning: dropped the unfinished trust change in {pending.path}, to avoid signing it unseen"
            )
            write_changes(checkout, {pending.path: None})
        changes = clear_confirmations(checkout, plan.services)
        change_root(self._open(), RootEdit(edit, changes), RootSigning(self.options.keys))
        if load_root_chain(self._open()).pending:
            raise CommandError(
                f"the trust root needs more signatures\nin {self.folder}, run: gitmesh trust sign --key FILE"
            )
        if not plan.is_intact:
            reencrypt_storage_credential(self._open(), self.options.recovery_key)

    def _upgrade_survivors(self) -> None:
        """Install this release on the nodes of an old mesh, which could not read the new deployment."""
        for node in self.plan.survivors if self.plan.upgrades else ():
            self._announce(f"Install gitmesh {__version__} on {node}.")
            try:
                upgrade_host(Survey.of(find_node(self._open(), node, self.plan.host)), self.on_step)
            except CommandError as error:
                fix = f"gitmesh upgrade {node} --repo {shlex.quote(str(self.folder))}"
                warn(f"warning: {node} keeps its last deployment: {error.message}\nlater, run: {fix}")

    def _push_keys(self) -> None:
        plan, clone = self.plan, OperatorClone(self.folder)
        base = update_main(clone)
        committed, written = open_mesh(self.folder, base.commit), self._open()
        if not self._has_new_keys(written):  # they left the clone with their pull request
            raise self._missing_keys_error(clone)
        files = {} if self._has_new_keys(committed) else key_changes(committed, written, plan)
        if files and plan.upgrades:
            files = {**files, **pinned_version_changes(self.folder, base.commit)}
        self._publish(base, f"replace {', '.join(plan.gone) or 'the git host'}", files)

    def _missing_keys_error(self, clone: OperatorClone) -> CommandError:
        if self.plan.proposal:
            return CommandError(self.plan.proposal)
        for branch, change in proposed_changes(clone).items():  # an earlier run stopped after its push
            if replaces_keys(change, self.plan):
                proposal = ensure_pull_request(self.folder, branch, clone.subject(change.commit))
                return CommandError(f"{_MERGE_FIRST}\n{proposal.describe()}")
        return CommandError("the new keys are no longer in this clone", "git stash list")

    def _restore_vault(self) -> None:
        plan, checkout = self.plan, self._open()
        if plan.hosts_git:
            first = plan.machine(checkout)
            if plan.is_intact:
                self._run(ShellStep(plan.host, reconnect_script(first.origin)))
            self._run(start_steps.authorize_node_step(first), start_steps.loopback_step(first))
        for node in (plan.node, *plan.lost):
            for line in update_node_keys(self.folder, node):
                warn(line)
        if not plan.is_intact:
            self._run(start_steps.recover_vault_step(plan.host, self.options.recovery_key))
        if plan.hosts_git:
            self._run(ShellStep(plan.host, "gitmesh deploy --restored", purpose="Deploy the new keys."))

    def _start_node(self) -> None:
        if self.plan.is_controller:
            self._run(ShellStep(self.plan.host, "gitmesh deploy"))
        checkout = self._open().fetched()
        if not self._has_new_keys(open_mesh(self.folder, checkout.deployed_commit())):
            approve = f"gitmesh approve{' --restored' * self.plan.hosts_git} --key FILE"
            fix = "gitmesh status" if newest_root(checkout.files).root.roles.merges else approve
            raise CommandError(f"the new keys are not deployed yet\nin {self.folder}, run: {fix}")
        first, git = self.plan.machine(checkout), find_holder(checkout, GIT)
        kept_git = git is not None and git.node == first.node and checkout.mesh.origin.endswith(first.repo)
        if self.plan.hosts_git or kept_git:
            self._run(start_steps.deploy_on_push_step(first))
        # The status command succeeds only once the node has accepted the deployment.
        start = f"systemctl start {SERVICE} || true\ngitmesh vault status"
        self._run(
            ShellStep(self.plan.host, start, purpose=f"Wait until {self.plan.node} accepts the deployment.")
        )

    def _await_moves(self, minutes: int, on_waiting: Callable[[str], None]) -> None:
        """Leave the data alone that has reached a surviving node after all."""
        plan = self.plan
        if not (plan.if_arrived or plan.returned):
            return
        self._announce("Wait until the unfinished moves have ended.")
        if not await_receipts(self.folder, plan.gone, minutes, on_waiting):
            raise CommandError(f"main needs approval\nin {self.folder}, run: gitmesh approve")
        unarrived = {id_ for id_, _ in unarrived_data(self._open().fetched(), plan.gone)}
        services = (
            each if each.id in unarrived else plan.if_arrived.get(each.id, each) for each in plan.services
        )
        problem = "its data had already moved to a lost node"
        unplanned = sorted(unarrived - {each.id for each in plan.services})
        plan.services = (
            *filter(None, services),
            *(LostService(id=id_, target=id_, refused=problem) for id_ in unplanned),
        )

    def _request_data(self) -> None:
        self._announce("Request the restore of the applications.")
        base = update_main(OperatorClone(self.folder))
        checkout = open_mesh(self.folder, base.commit)
        # Main may have changed since the plan was made.
        self.plan.services = without_refused(checkout, self.plan.services)
        self.plan.save(self.folder)
        self._publish(base, "restore the lost data", restore_services(checkout, self.plan.services))
        if self.plan.is_controller:  # its job waits for a directory that this deployment creates
            self._run(ShellStep(self.plan.host, "gitmesh deploy"))
            if not newest_root(checkout.files).root.roles.merges:
                checkout = self._open().fetched()
                if restore_services(open_mesh(self.folder, checkout.deployed_commit()), self.plan.services):
                    raise CommandError(f"the restore needs approval\nin {self.folder}, run: gitmesh approve")

    def _reconnect_survivors(self) -> None:
        for node in self.plan.survivors if self.plan.hosts_git else ():
            self._reconnect(node)

    def _reconnect(self, node: str) -> None:
        """Point a surviving node at the new git host."""
        checkout, plan = self._open(), self.plan
        script = reconnect_script(checkout.mesh.origin)
        try:
            route = find_node(checkout, node, plan.host)
            self._run(ShellStep(route, script, purpose=f"Reconnect {node}."))
        except CommandError as error:
            warn(f"warning: could not reconnect {node}: {error.message}\nrun this on it as root:\n{script}")
            return
        if not route.jump and (keys := checkout.mesh.nodes[node].keys):
            remember_host(self.folder, keys.sign, route.host)

    def _publish(self, base: Base, subject: str, files: Changes) -> None:
        if proposal := publish(base, MeshChange(_TITLE + subject, files)):
            self.plan.proposal = f"{_MERGE_FIRST}\n{proposal.describe()}"
            self.plan.save(self.folder)
            raise CommandError(self.plan.proposal)

    def _has_new_keys(self, checkout: Checkout) -> bool:
        if self.plan.is_intact:
            return (
                tuple(newest_root(checkout.files).root.roles.deployer.keys) != self.plan.old_controller_keys
            )
        keys = checkout.mesh.nodes[self.plan.node].keys
        return keys is not None and keys.epoch > self.plan.epoch

    def _open(self) -> Checkout:
        return open_mesh(self.folder)

    def _run(self, *steps: ShellStep) -> None:
        run_steps(steps, self.on_step)

    def _announce(self, purpose: str) -> None:
        self.on_step(ShellStep(self.folder, "", purpose=purpose))
