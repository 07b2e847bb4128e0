"""Step 6: provision consumers at this node's providers, test local logins, and purge orphans."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.frozen_text import purged_message
from gitmesh.host.adapters.hangs import count_hangs
from gitmesh.host.apply.purge import purge
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.outbox import last_confirms, load_outbox
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.state import APPLIED
from gitmesh.host.providers import provision
from gitmesh.host.providers.backends import server_containers
from gitmesh.host.providers.deprovision import Deprovisioner
from gitmesh.host.providers.git_access import grant_accounts
from gitmesh.host.providers.observation import CHECKED_CONSUMERS
from gitmesh.host.providers.peer_reports import PeerReports
from gitmesh.host.providers.program_inputs import with_declared_inputs
from gitmesh.host.providers.provision import PreviousProvision, ProvisionResult
from gitmesh.host.providers.served_consumers import with_new_consumers
from gitmesh.host.providers.sign_in import TESTED_FIELDS, sign_in_all
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.reporting.node_documents import last_answers
from gitmesh.host.pull.running_edge import with_running_edge
from gitmesh.host.pull.steps.admit import AdmitResult
from gitmesh.host.pull.steps.apply import ApplyStepResult
from gitmesh.host.runtimes.base import Runtime
from gitmesh.host.runtimes.podman.foreign_containers import list_local_containers
from gitmesh.repo.conversions.releases import is_old_format
from gitmesh.trust.documents import ApplyFailure, Confirm
from gitmesh.trust.keys import raw_sealing_key
from gitmesh.trust.seal import seal_issued
from gitmesh.trust.secret import Secret
from gitmesh.trust.shortcuts import load_shortcut, save_shortcut
from gitmesh.trust.verify import VerifiedBundle


class ProvideResult(Struct, frozen=True):
    """The confirmations and answers to publish, with the step's messages."""

    provision: ProvisionResult
    notes: Notes


def provide(node: LocalNode, admitted: AdmitResult, applied: ApplyStepResult) -> ProvideResult:
    """Provision, sign in and purge. Providers go first, because local consumers use the new logins."""
    bundle = _without_postponed_purges(node, admitted.bundle)
    summary, outbox = applied.summary, load_outbox(node.root)
    confirmed = last_confirms(outbox, node.name, bundle.verified.trusted.root.roles.vault.seal)
    with count_hangs():
        provision_result = _reconcile_consumers(
            node, bundle, applied, PreviousProvision(confirmed, last_answers(outbox, node.name))
        )
    notes = Notes(
        new=list(provision_result.changes), remarks=[*provision_result.kept, *provision_result.remarks]
    )
    postponed = admitted.bundle.declaration.purging.keys() - bundle.declaration.purging.keys()
    notes.remarks += (f"the purge of {id_} waits for `gitmesh upgrade`" for id_ in sorted(postponed))
    # A consumer that does not use a new credential yet must not make the vault retire the old one (D2).
    succeeded = {each.assignment for each in summary.outcomes if each.result == APPLIED}
    succeeded -= summary.with_old_secrets
    # A stopped consumer will start with the newest credential. After a move, a sign-in would also vouch for
    # data that the service has not seen.
    succeeded |= summary.stopped - {each.assignment for each in summary.outcomes}
    succeeded -= {id_ for id_ in summary.stopped if bundle.declaration.assignments[id_].bring}
    stored = load_shortcut(node.root.path / TESTED_FIELDS, dict[str, str]) or {}
    tested = {secret: mark for secret, mark in stored.items() if secret in bundle.declaration.secrets}
    sign_in_all(
        bundle.declaration,
        succeeded,
        bundle.values,
        confirmed=confirmed,
        provision_result=provision_result,
        healthy=summary.stopped.union(summary.works),
        outdated={each.assignment for each in summary.outcomes if each.deferred or each.updating},
        withheld=admitted.declaration.withheld,
        tested=tested,
    )
    if tested != stored:
        save_shortcut(node.root.path / TESTED_FIELDS, tested)
    granted = grant_accounts(node.root, bundle.declaration, succeeded)
    provision_result.failed += granted.failed
    notes.new += [
        *granted.changes,
        *describe_new_confirms(bundle.declaration, provision_result.confirms, confirmed),
    ]
    _purge_directories(node, bundle, applied, notes)
    return ProvideResult(provision_result, notes)


def _without_postponed_purges(node: LocalNode, bundle: OpenedBundle) -> OpenedBundle:
    """Start no purge of an old deployment, because the controller may be holding back its withdrawal."""
    if not is_old_format(bundle.verified.deploy.formats):
        return bundle
    done, listed = {*node.state.purged(), *node.state.served().purged}, bundle.declaration.purging
    purging = {id_: each for id_, each in listed.items() if id_ in done or each.disposable}
    return replace(bundle, declaration=replace(bundle.declaration, purging=purging))


def _reconcile_consumers(
    node: LocalNode, bundle: OpenedBundle, applied: ApplyStepResult, before: PreviousProvision
) -> ProvisionResult:
    """Provision all declared consumers and clean up removed ones.

    Consumers are recorded first, so that a killed pull leaves no untracked resource.
    """
    declaration, verified = with_running_edge(node, bundle.declaration), bundle.verified
    running, enter = applied.summary.running, applied.runtime.enter
    known = node.state.served()
    served = replace(known, consumers=with_new_consumers(declaration, running, known.consumers))
    inputs = with_declared_inputs(node.state.program_inputs(), declaration, served.consumers)
    node.state.save_program_inputs(inputs)
    node.state.save_served(served)
    checked = load_shortcut(node.root.path / CHECKED_CONSUMERS, set[str]) or set()
    before = replace(before, served=served.consumers, checked=checked)
    urgent = {secret for secret, each in verified.slice.secrets.items() if each.cut_off is not None}
    down, root = set(stopped_providers(declaration, applied.runtime)), node.root.path
    down |= applied.summary.stopped
    provision_result = provision.provide(
        declaration,
        running,
        bundle.applying,
        before=before,
        to_vault=partial(seal_to_vault, verified),
        enter=enter,
        now=node.now,
        urgent=urgent,
        root=root,
        down=down,
        progress=node.progress,
        deploy=verified.deploy,
    )
    if provision_result.checked != checked:
        save_shortcut(root / CHECKED_CONSUMERS, provision_result.checked)
    reports = PeerReports(node.cache, node.installed, verified, applied.runs)
    deprovisioner = Deprovisioner(
        declaration=declaration,
        applying=bundle.applying,
        provided=provision_result,
        enter=enter,
        root=root,
        down=down | (provision_result.unreachable - provision_result.unfinished),
        deploy=verified.deploy,
        inputs=inputs,
    )
    node.state.save_served(deprovisioner.clean_up(served, verified.deploy.seq, reports.has_stopped))
    provisioned = {**served.consumers, **provision_result.served}
    node.state.save_program_inputs(with_declared_inputs(inputs, declaration, provisioned))
    return provision_result


def seal_to_vault(verified: VerifiedBundle, secret: str, value: Secret) -> str:
    vault, own = raw_sealing_key(verified.trusted.root.roles.vault.seal), verified.slice
    return seal_issued(value, verified.mesh, own.node, epoch=own.epoch, secret=secret, vault=vault)


def stopped_providers(declaration: Declaration, runtime: Runtime) -> Iterator[str]:
    """Yield the providers whose server is not running.

    Another program on their port, such as the old server before a takeover, must not receive a mesh password
    or be changed (G12).
    """
    for id_, spec in declaration.assignments.items() if runtime.starts_containers else ():
        with suppress(ContainerError):  # a server may keep running while its engine is unresponsive
            if not all(runtime.runs(id_, each) for each in server_containers(spec)):
                yield id_


def describe_new_confirms(
    declaration: Declaration, confirms: Mapping[str, Confirm], before: Mapping[str, Confirm]
) -> list[str]:
    checks = (check for spec in declaration.assignments.values() for check in spec.checks.values())
    untried = {check.secret for check in checks if check.check == "none"}
    return [
        f"{_describe_confirm(confirm, before.get(secret), is_tried=secret not in untried)} of {secret}"
        for secret, confirm in confirms.items()
        if before.get(secret) != confirm and not confirm.wrong
    ]


def _describe_confirm(confirm: Confirm, last: Confirm | None, *, is_tried: bool) -> str:
    """Describe a login's new state. Without `is_tried`, the login was forwarded but not tested."""
    if last is not None and confirm == replace(last, stopped=True):
        return "retired the old login"
    used = "authenticated with" if is_tried else "forwarded"
    verb = "delivered" if confirm.issued else used if confirm.authenticated else "set"
    return f"{verb} the login"


def _purge_directories(node: LocalNode, bundle: OpenedBundle, applied: ApplyStepResult, notes: Notes) -> None:
    """Purge the listed directories, and note all purged orphans, including provider resources."""
    awaited = PeerReports(node.cache, node.installed, bundle.verified, applied.runs).is_move_pending
    containers = partial(list_local_containers, stopped=True) if applied.runtime.starts_containers else tuple
    purged = purge(
        node.root,
        bundle.declaration,
        node.state.applied(),
        already_purged=node.state.purged(),
        awaited=awaited,
        containers=containers,
    )
    node.state.save_purged(purged.ids)
    notes.new += purged.done
    notes.failed += [ApplyFailure(id_, message) for id_, message in purged.failed.items()]
    notes.remarks += map(purged_message, [*purged.ids, *node.state.served().purged])
