"""The headline of a mesh's status, and the commands that help with each cause. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Mapping, Sequence
from functools import cached_property

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.assess.causes import Cause, causes_of, subject_node
from gitmesh.assess.hint import Hint, new_address_command, revoke_lost_command
from gitmesh.assess.message_layout import ends_with_retry, split_off_commands
from gitmesh.assess.missing_data import lacks_data
from gitmesh.assess.replicas import Redundancy, ReplicatedService, assess_replicas, by_copy
from gitmesh.assess.states import HEALTHY, states_by_name
from gitmesh.assess.status import STOPPED, MeshStatus, NodeStatus
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.failed_run import FailedRun
from gitmesh.core.model.frozen_text import RECOVER_VAULT
from gitmesh.core.model.ids import assignment_of, module_of, node_of
from gitmesh.core.model.trait import Trait
from gitmesh.text.wording import join_with_and

_LOGS = Hint("gitmesh logs {subject}")
_ROLLBACK = Hint("gitmesh rollback {lead} --sync", remark="to undo the failed change in git")
_RETRY = Hint("gitmesh pull --retry", "{node}", remark="if the fix does not need a new commit")
_DOCTOR = Hint("gitmesh doctor", "{node}")
_BACKUP_LOG = Hint("journalctl --unit 'gitmesh-backup*'", "{node}")
_VAULT = Hint("gitmesh vault status", "{vault}")
_WATCH = Hint("gitmesh status --watch", remark="to wait until it ends")
_HINTS: Mapping[Reason, Sequence[Hint]] = {
    Reason.NODE_REVOKED: (Hint("gitmesh what-if {node}"),),
    Reason.CREDENTIAL_EXPOSED: (_VAULT,),
    Reason.NODE_LEFT: (Hint("gitmesh what-if {node}"), Hint(revoke_lost_command("{node}"))),
    Reason.NODE_SILENT: (_DOCTOR, Hint("gitmesh what-if {node}")),
    Reason.NODE_UNREPORTED: (_DOCTOR,),
    Reason.DISK_FULL: (Hint("df -h", "{node}"),),
    Reason.DEPLOY_REFUSED: (_DOCTOR,),
    Reason.MAIN_REFUSED: (Hint("git fetch && gitmesh check --revision origin/main"),),
    Reason.VAULT_FAILED: (_DOCTOR,),
    Reason.PULL_FAILED: (_DOCTOR,),
    Reason.FIREWALL_DROPS: (_DOCTOR,),
    Reason.NAMES_UNRESOLVED: (_DOCTOR,),
    Reason.IPV6_UNAVAILABLE: (_DOCTOR,),
    Reason.TUNNEL_SILENT: (Hint("wg show gitmesh", "{node}"),),
    Reason.ADDRESS_MISSING: (Hint("ip -brief address", "{node}", as_root=False),),
    Reason.AWAITS_RELEASE: (_LOGS,),
    Reason.RELEASE_FAILED: (_ROLLBACK, _LOGS),
    Reason.AWAITS_JOB: (_LOGS,),
    Reason.IMAGE_UNAVAILABLE: (Hint("gitmesh image pin {module}", remark="if the digest is wrong"), _RETRY),
    Reason.PORT_TAKEN: (Hint("ss -tulpn", "{node}"),),
    Reason.VALUE_WITHHELD: (Hint("gitmesh explain {lead}"),),
    Reason.ROLLED_BACK: (_ROLLBACK, _LOGS, _RETRY),
    Reason.APPLY_FAILED: (_DOCTOR,),
    Reason.START_FAILED: (_LOGS, Hint("gitmesh show {subject}")),
    Reason.CONTAINER_ENDED: (_LOGS, Hint("gitmesh show {subject}")),
    Reason.UNHEALTHY: (_LOGS, Hint("gitmesh restart {subject}")),
    Reason.PROVIDER_REFUSED: (_LOGS,),
    Reason.JOB_FAILED: (_LOGS,),
    Reason.PORT_BLOCKED: (_DOCTOR,),
    Reason.BACKEND_DOWN: (_LOGS, Hint("gitmesh restart {subject}")),
    Reason.NODE_UNREACHABLE: (_DOCTOR,),
    Reason.PORT_UNREACHABLE: (_DOCTOR,),
    Reason.BREAKS_CALLER: (_ROLLBACK, _LOGS),
    Reason.SITE_FAILING: (
        _LOGS,
        _ROLLBACK,
        Hint("gitmesh explain site-failing", remark="if the error is intended"),
    ),
    Reason.AWAITS_IMAGE: (Hint('systemctl status "gitmesh-image-*"', "{node}"),),
    Reason.AWAITS_BACKUP: (_BACKUP_LOG,),
    Reason.BACKUP_FAILED: (Hint("gitmesh backup run", remark="to retry now"),),
    Reason.BACKUP_UNVERIFIED: (Hint("gitmesh backup run --verify", remark="to retry now"),),
    Reason.BACKUP_GAP: (Hint("gitmesh backup list", remark="for the restorable times"),),
    Reason.BACKUP_EXPOSED: (
        Hint("gitmesh backup enable --storage-key FILE", remark="with a new credential"),
    ),
    Reason.BACKUP_OVERDUE: (Hint("gitmesh backup run"), _BACKUP_LOG),
    Reason.AWAITS_BACKEND: (_LOGS,),
    Reason.AWAITS_CERTIFICATE: (_LOGS,),
    Reason.AWAITS_PROVIDER: (_VAULT,),
    Reason.AWAITS_VAULT: (_VAULT,),
    Reason.AWAITS_PULL: (_DOCTOR,),
    Reason.AWAITS_DEPLOY: (
        Hint("sudo gitmesh deploy", remark="on the controller, to see why the deploy is blocked"),
    ),
    Reason.AWAITS_APPROVAL: (Hint("gitmesh approve"),),
}
"""The suggested commands by reason. Other reasons have a command in their message, or need none."""
_OVERDUE_EXPLANATIONS = {
    Reason.AWAITS_TAKE_OVER: "the command has not been run on the node",
    Reason.AWAITS_IMAGE: "the connection to the registry is slow or stalled",
    Reason.AWAITS_JOB: "the job is slow or stuck, and will be stopped at its `within` timeout",
    Reason.AWAITS_BACKEND: "the server is not responding",
    Reason.AWAITS_CERTIFICATE: "not issued yet; point the host name to this node in DNS and open ports 80 "
    "and 443, or cover it with the certificate of the lego module",
    Reason.AWAITS_CALLER: "the caller's node has not requested the page since the change",
    Reason.AWAITS_PROVIDER: "the provider has not confirmed, or the vault has not relayed the confirmation",
    Reason.AWAITS_VAULT: "the vault has not sealed the secret for this node",
    Reason.AWAITS_PULL: "the node is off, its timer is not running, or it cannot reach the git host",
    Reason.AWAITS_APPROVAL: "signatures have been missing for days",
    Reason.AWAITS_DEPLOY: "the controller has not run, has failed, or is holding the deploy back",
}
_AWAITED_EVENTS = {
    **dict.fromkeys((Reason.STARTING, Reason.UNHEALTHY, Reason.CONTAINER_ENDED), " to become healthy"),
    **dict.fromkeys((Reason.AWAITS_PULL, Reason.NODE_UNREPORTED, Reason.NODE_SILENT), " to report"),
    Reason.SITE_FAILING: " to serve its site",
    Reason.AWAITS_CALLER: " to be tried by its callers",
}
_QUOTES_LAST_LINE = (Reason.CONTAINER_ENDED, Reason.STARTING)


class Overview(Struct, frozen=True, dict=True):
    """A status with its causes. `narrowed` is True if it covers only some nodes or assignments."""

    status: MeshStatus
    causes: Sequence[Cause]
    narrowed: bool = False
    replicated: Sequence[ReplicatedService] = ()
    instead_of_rollback: Mapping[str, Sequence[Hint]] = field(default_factory=dict)
    """The commands that replace a rollback without a target, by lead. They inherit a missing remark."""

    @classmethod
    def of(cls, status: MeshStatus) -> Overview:
        """Return the overview of the whole mesh."""
        causes, replicated = assess_replicas(status, causes_of(status))
        return cls(status, causes, replicated=replicated)

    def about(self, names: Collection[str]) -> Overview:
        """Return an overview of only the named nodes, modules and assignments, and causes affecting them.

        A lead's ID stands for all its copies.
        """
        names = {copy for name in names for copy in self.status.copies_of(name)}
        nodes = [_filter_assignments(node, names) for node in self.status.nodes]
        nodes = [node for node in nodes if node.assignments or node.leaving or node.node in names]
        chosen = {name for node in nodes for name in (node.node, *node.assignments)}
        # A rollout has no held copy to name until a replica has reported.
        rolled_out = {module_of(lead) for lead in self.status.copies if lead in chosen}
        causes = [
            each
            for each in self.causes
            if each.concerns & chosen
            or (each.condition in self.status.conditions and each.condition.reason is not Reason.ROTATING)
            or assignment_of(each.condition.subject) in chosen
            or (each.condition.reason.has(Trait.ROLLOUT) and each.condition.subject in rolled_out)
        ]
        down = {id_ for each in causes for id_ in each.down}
        replicated = [
            each
            for each in self.replicated
            if chosen & (each.impaired or set(each.copies)) or down.intersection(each.missing)
        ]
        # Whether backups are off depends on the reports of all nodes.
        status = replace(self.status, nodes=nodes, lacks_backup_settings=False)
        return Overview(status, causes, narrowed=True, replicated=replicated)

    def without_ages(self) -> Overview:
        """Return a copy whose rendering does not change merely because reports get older."""
        nodes = [replace(node, age=node.age and 0) for node in self.status.nodes]
        return replace(self, status=replace(self.status, nodes=nodes))

    def _causes_with(self, *severities: Severity) -> list[Cause]:
        return [each for each in self.causes if each.condition.severity in severities]

    @property
    def wrong(self) -> bool:
        """Return whether any cause is failed or overdue, or the loss of a node has taken services down."""
        # A lost node stays a wait at first, so that a reboot sends no alert. Its outage is already real.
        lost = [each for each in self.causes if each.condition.reason is Reason.NODE_SILENT]
        failures = self._causes_with(Severity.FAILED, Severity.OVERDUE)
        return bool(failures or self.impaired or any(each.down for each in lost))

    @property
    def impaired(self) -> list[ReplicatedService]:
        """Return the replicated services that are degraded or down."""
        return [each for each in self.replicated if each.state is not Redundancy.UP]

    @property
    def under_way(self) -> bool:
        """Return whether any cause is a wait that should end automatically."""
        return bool(self._causes_with(Severity.WAITING))

    @property
    def down(self) -> list[str]:
        """Return the services that are down because of another condition, such as a stopped database."""
        copies = {id_ for each in self.status.copies.values() for id_ in each}
        missing = {id_ for each in self.replicated for id_ in each.missing}
        return sorted({id_ for cause in self.causes for id_ in cause.down} - (copies - missing))

    def commands_for(self, cause: Cause) -> list[Hint]:
        """Return a cause's commands. A wait that has taken services down gets those of an overdue one."""
        condition = cause.condition
        commands: list[Hint] = []
        for hint in suggested_commands(condition, self.status):
            instead = self.instead_of_rollback.get(self._rolled_back_by(hint), [hint])
            commands += [replace(each, remark=each.remark or hint.remark) for each in instead]
        if commands or condition.severity is not Severity.WAITING or cause.down.isdisjoint(self.down):
            return commands
        if condition.reason is Reason.STARTING:
            return [_LOGS.fill(subject=condition.subject), _WATCH]
        return [*suggested_commands(replace(condition, severity=Severity.OVERDUE), self.status), _WATCH]

    @property
    def advised_rollbacks(self) -> list[str]:
        """Return the leads of the services for which a cause suggests a rollback."""
        hints = (hint for cause in self.causes for hint in self.commands_for(cause))
        return sorted(set(map(self._rolled_back_by, hints)) - {""})

    def _rolled_back_by(self, hint: Hint) -> str:
        """Return the lead of the service that the command rolls back, or ""."""
        service = _rollback_subject(hint)
        return service and self.status.lead_of(service)

    def outages_among(self, ids: Collection[str]) -> set[str]:
        """Return the services that stop without `ids`. A replicated one counts only if no copy serves."""
        services = by_copy(self.replicated)
        down = {services[id_].lead for id_ in ids if id_ in services and not services[id_].serving}
        return down | (set(ids) - services.keys())

    @cached_property
    def states(self) -> Mapping[str, str]:
        """The state of each node and assignment, as every view shows it."""
        return states_by_name(self.status, self.causes, self.down)

    @property
    def summary(self) -> str:
        """Return the one-sentence headline."""
        failed_subjects = [
            _name_subject(each.condition) for each in self._causes_with(Severity.FAILED, Severity.OVERDUE)
        ]
        paused = [each.condition.subject for each in self._causes_with(Severity.PAUSED)]
        parts = [each.headline for each in self.impaired]
        if failed_subjects:
            return "; ".join([f"something is wrong with {join_with_and(failed_subjects)}", *parts])
        if down := [each for each in self.down if each not in by_copy(self.impaired)]:
            parts.append(f"{join_with_and(down)} {'is' if len(down) == 1 else 'are'} down")
        if paused:
            parts.append(f"paused: {join_with_and(paused)}")
        waiting: dict[str, list[str]] = {}
        for cause in self._causes_with(Severity.WAITING):
            event = _AWAITED_EVENTS.get(cause.condition.reason, "")
            waiting.setdefault(event, []).append(_name_subject(cause.condition))
        parts += [f"waiting for {join_with_and(names)}{event}" for event, names in waiting.items()]
        if not parts and STOPPED in self.states.values():
            return "all services are healthy or stopped"
        return "; ".join(parts) or "all services are healthy"


def _name_subject(condition: Condition) -> str:
    """The edge reports a missing certificate, although nothing is wrong with the edge."""
    is_of_site = condition.reason is Reason.AWAITS_CERTIFICATE and condition.on
    return f"the certificate of {condition.on}" if is_of_site else condition.subject


def _filter_assignments(node: NodeStatus, names: Collection[str]) -> NodeStatus:
    """Return `node` whole if it is in `names`, else with only the named assignments or modules."""
    if node.node in names:
        return node
    ids = [id_ for id_ in node.assignments if id_ in names or module_of(id_) in names]
    leaving = tuple(id_ for id_ in node.leaving if id_ in names or module_of(id_) in names)
    states = {id_: node.assignments[id_] for id_ in ids}
    return replace(node, assignments=states, leaving=leaving, notes=(), failures=())


# --- one cause -----------------------------------------------------------------------------------------


def describe_cause(cause: Cause, separator: str = "; ") -> str:
    """Return a sentence that states a cause and its effects.

    `separator` precedes the effects if the message has several parts, as it may end in a command to copy.
    """
    condition = cause.condition
    text = f"{condition.subject} {condition.message}"
    if condition.reason in _QUOTES_LAST_LINE and condition.lines:
        text += f": {condition.lines[-1]}"
    if condition.severity is Severity.OVERDUE and condition.reason in _OVERDUE_EXPLANATIONS:
        text += f", for longer than usual: {_OVERDUE_EXPLANATIONS[condition.reason]}"
    if cause.effects:
        text += f"{f'{separator}so' if ': ' in text else ':'} {'; '.join(cause.effects)}"
    return text


def without_commands(cause: Cause) -> Cause:
    """Return the cause without the commands that end its message, which `suggested_commands` returns."""
    message, _ = split_off_commands(cause.condition, subject_node(cause.condition.subject))
    return replace(cause, condition=replace(cause.condition, message=message))


def suggested_commands(condition: Condition, status: MeshStatus) -> list[Hint]:
    """Return the commands that may fix a condition, likeliest first. Ordinary waits have none."""
    node = subject_node(condition.subject)
    hints = [*split_off_commands(condition, node)[1], *_commands_for_reason(condition, status)]
    return [*hints, _RETRY.fill(node=node)] if ends_with_retry(condition, node) else hints


def commands_without_history(condition: Condition, status: MeshStatus) -> list[Hint]:
    """Like `suggested_commands`, but leave a rollback to `status`, which finds its target in the history."""
    return [
        Hint(f"gitmesh status {service}", remark="for the command that undoes the change")
        if (service := _rollback_subject(each))
        else each
        for each in suggested_commands(condition, status)
    ]


def _rollback_subject(hint: Hint) -> str:
    words = hint.command.split()
    return words[2] if words[:2] == ["gitmesh", "rollback"] else ""


def _commands_for_reason(condition: Condition, status: MeshStatus) -> list[Hint]:
    subject = condition.subject
    if condition.reason is Reason.ROLLOUT_STOPPED:
        return [hint for each in status.rollouts if each.module == subject for hint in each.hints]
    if condition.reason is Reason.ROTATING:
        return [way for each in status.rotations if each.secret == subject for way in each.hints]
    if not condition.severity.needs_attention and condition.reason is not Reason.AWAITS_APPROVAL:
        return []
    names = {"node": subject_node(subject), "module": module_of(subject), "vault": subject_node(status.vault)}
    if condition.reason in (Reason.VAULT_FAILED, Reason.PULL_FAILED) and condition.facts.needs_vault_recovery:
        return [Hint(f"{RECOVER_VAULT} --key RECOVERY.age", names["vault"], needs_key_file=True)]
    if condition.reason is Reason.AWAITS_DEPLOY and condition.severity is Severity.FAILED:
        return [Hint("gitmesh explain awaits-deploy")]  # the deployed controller cannot help
    if condition.reason is Reason.AWAITS_DEPLOY and status.controller:
        return [Hint("gitmesh deploy", node_of(status.controller), remark="to see why the deploy is blocked")]
    if condition.facts.is_rate_limited:
        return [Hint("gitmesh help update-images rate-limits", remark="to add a registry login or a mirror")]
    if condition.reason is Reason.NODE_REVOKED:
        for node in status.nodes:
            if node.node == subject and node.removal_command:
                return [Hint(node.removal_command, remark="first merge its pull request, if one is open")]
    if subject in status.restores and lacks_data(condition):
        return [Hint(each, remark="if the data is lost") for each in status.restores[subject]]
    if condition.facts.is_data_lost:
        # Logs do not help with lost data, and not every server type has a restore command.
        restore = condition.facts.restore_command
        return [Hint(restore)] if restore else []
    of_server = condition.reason in (
        Reason.PROVIDER_REFUSED,
        Reason.BACKEND_DOWN,
        Reason.AWAITS_BACKEND,
    )
    if of_server and _is_outside_server(condition, status):
        return [Hint(f"gitmesh explain {subject}", remark="to check its settings")]  # it has no logs
    lead, source = status.lead_of(subject), condition.log_source
    hints = [each.fill(subject=source, lead=lead, **names) for each in _HINTS.get(condition.reason, ())]
    if condition.run:
        any_run = _LOGS.fill(subject=source)
        hints = [logs_of_run(source, condition.run) if each == any_run else each for each in hints]
    if condition.reason in (Reason.NODE_SILENT, Reason.AWAITS_PULL) and subject in status.repairs:
        hints.append(Hint(status.repairs[subject], remark="if it is permanently lost"))
    if condition.reason is Reason.TUNNEL_SILENT and condition.on:
        hints.append(Hint(new_address_command(condition.on), remark="if its address has changed"))
    if job := condition.facts.job:
        hints.append(Hint(f"gitmesh exec {subject} --job {job}", remark="to run it again"))
    return hints


def logs_of_run(subject: str, run: FailedRun) -> Hint:
    """Return the command that shows one run, without the versions that ran before, beside or after it."""
    since, until = (f"@{each // 1_000_000}.{each % 1_000_000:06}" for each in (run.started, run.ended))
    options = ["--container", run.container, "--since", since, "--until", until]
    return Hint(shlex.join(["gitmesh", "logs", subject, *options]))


def _is_outside_server(condition: Condition, status: MeshStatus) -> bool:
    """Return whether the subject only administers its server. A new one has no consumers that show this."""
    facts = status.services.get(condition.subject)
    if facts and not facts.images and condition.facts.is_admin_rejected:
        return True
    return any(use.hosted and use.provider == condition.subject for use in status.uses)


def deploy_progress(overview: Overview) -> tuple[list[str], list[str], list[str]]:
    """Return the nodes that the deployment targets, that accepted it, and on which it is healthy."""
    nodes = [each for each in overview.status.nodes if each.approved]
    accepted = [each.node for each in nodes if each.has_accepted(overview.status.seq)]
    healthy = [name for name in accepted if overview.states[name] == HEALTHY]
    return [each.node for each in nodes], accepted, healthy
