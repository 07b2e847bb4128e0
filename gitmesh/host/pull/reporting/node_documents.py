"""Build and sign the documents that a node publishes: answers, confirmations and its report."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeVar

from msgspec.structs import replace

from gitmesh import __version__
from gitmesh.core.model.backup import BackupReport
from gitmesh.core.model.codec import DecodeError, decode, encode
from gitmesh.core.model.condition import Condition
from gitmesh.core.model.confirmation import Confirmations
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.front_page import RUNNING_VERSION, CallResult
from gitmesh.core.model.image_check import ImageFinding
from gitmesh.core.model.isolation import BlockedConnection
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.node_warning import NodeWarning
from gitmesh.core.model.restarts import RestartTally
from gitmesh.core.model.rotation import Phase
from gitmesh.core.model.service_outcomes import ConfigOutcome
from gitmesh.core.model.trait import Trait
from gitmesh.core.model.transfer import TransferProgress
from gitmesh.core.model.wal import LogState
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.outbox import Outbox, SentDocument, mailbox_ref
from gitmesh.host.node.state import APPLIED, FAILED
from gitmesh.host.providers.provision import ProvisionResult, confirms_value
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.host.pull.reporting.summaries import summarise_report
from gitmesh.trust import parts
from gitmesh.trust.applied import network_digest
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.documents import (
    Answers,
    ApplyFailure,
    ApplyReport,
    AssignmentNote,
    Capacity,
    Confirm,
    Confirms,
    Report,
    ReportedPause,
    ReportedRemotes,
    ReportedWait,
)
from gitmesh.trust.keys import SigningKey, raw_sealing_key
from gitmesh.trust.seal import confirms_files, seal_issued
from gitmesh.trust.verify import VerifiedBundle
from gitmesh.trust.witness import held_confirm

_DEPLOY_KEYS = ("deploy_seq", "deploy_sha256")
_MAX_COMPLETE_REPORT = 1 << 20
"""The size in bytes above which a report is summarised, so that `status` no longer names every consumer."""
_UPLOAD_DELAY_SECONDS = 120
"""How far the uploads of a log may lag before a report calls them late."""
_Entry = TypeVar("_Entry")
_Calls = dict[str, dict[str, CallResult]]
_Outcomes = dict[str, tuple[ConfigOutcome, ...]]


def last_answers(outbox: Outbox, node: str) -> dict[str, Mapping[str, Json]]:
    """Return the last answers of this node's providers, by consumer requirement."""
    return {
        f"{assignment}.{requirement}": answers
        for ref, sent in outbox.refs.items()
        if ref.startswith(f"{mailbox_ref('answers', node)}/")
        for assignment, requirements in (sent.said or {}).items()
        for requirement, answers in requirements.items()
    }


def last_reported(outbox: Outbox, node: str, key: str, kind: type[_Entry]) -> list[_Entry]:
    """Return the list under `key` in the node's last report, or an empty list if it is unreadable."""
    content = outbox.last_sent(mailbox_ref("report", node)).said or {}
    try:
        return [decode(kind, each) for each in content.get(key, ())]
    except DecodeError:
        return []


def outgoing_documents(
    newest: VerifiedBundle,
    bundle: OpenedBundle | None,
    result: PullResult,
    provision_result: ProvisionResult,
    outbox: Outbox,
) -> Mapping[str, Json]:
    """Return the content to publish, by ref. `newest` is the latest deploy, `bundle` the applied one."""
    node = newest.slice.node
    if bundle is None:
        return {mailbox_ref("report", node): _report_content(newest, None, result, outbox)}
    confirms = provision_result.confirms
    to_vault = confirms_content(newest, confirms)
    if bundle.held:
        to_vault["held"] = _seal_held_secrets(newest, bundle, provision_result, outbox)
    contents: dict[str, Json] = {mailbox_ref("confirms", node): to_vault if confirms or bundle.held else {}}
    by_node = answers_by_node(node, bundle.declaration, provision_result, outbox)
    for id_, spec in bundle.declaration.assignments.items():
        for to in spec.caller_nodes:
            last = (outbox.last_sent(f"{mailbox_ref('answers', node)}/{to}").said or {}).get(id_, {})
            version = result.running_versions.get(id_) or last.get(RUNNING_VERSION, {}).get("approval", 0)
            # A page that works without the service shows nothing about its last version.
            running = 0 if spec.stopped else version
            by_node.setdefault(to, {}).setdefault(id_, {})[RUNNING_VERSION] = {"approval": running}
    for to, answers in by_node.items():
        contents[f"{mailbox_ref('answers', node)}/{to}"] = answers
    contents[mailbox_ref("report", node)] = _report_content(newest, bundle, result, outbox)
    return contents


def confirms_content(newest: VerifiedBundle, confirms: Mapping[str, Confirm]) -> dict[str, Json]:
    encoded = {secret: encode(each) for secret, each in confirms.items()}
    # A new vault cannot decrypt earlier confirmations, so a changed recipient resends them (C9).
    return {"to": newest.trusted.root.roles.vault.seal, "confirms": encoded}


def _seal_held_secrets(
    newest: VerifiedBundle, bundle: OpenedBundle, provision_result: ProvisionResult, outbox: Outbox
) -> dict[str, Json]:
    """Return the node's secrets, by id, sealed for a vault that is behind (S49).

    They replace confirmations, which the vault would mistake for confirming its own values. Earlier
    ciphertext is reused, or every pull would push.
    """
    own_slice, vault = newest.slice, newest.trusted.root.roles.vault.seal
    last = outbox.last_sent(mailbox_ref("confirms", own_slice.node)).said or {}
    before = last.get("held", {}) if last.get("to") == vault else {}
    found: dict[str, Json] = {}
    for secret, held in bundle.held.items():
        if not held.values:
            found[secret] = {"confirm": encode(held_confirm("a", held.version, None))}
            continue
        value, confirm = held.values[0], provision_result.confirms.get(secret)
        if value.phase is Phase.CHANGE and confirm is not None and confirm.applied:
            value = next((each for each in held.values if confirms_value(confirm, each)), value)
        of = [own_slice.epoch, held.version, value.version]
        if before.get(secret, {}).get("of") == of:
            found[secret] = before[secret]
            continue
        sealed = seal_issued(
            value.value,
            newest.mesh,
            own_slice.node,
            epoch=own_slice.epoch,
            secret=secret,
            vault=raw_sealing_key(vault),
        )
        found[secret] = {
            "of": of,
            "confirm": encode(held_confirm(value.slot, held.version, sealed, held.made)),
        }
    return found


def is_report_unchanged(before: Json, report: Json) -> bool:
    """Return whether two reports differ at most in the deploy's number and digest."""
    return bool({**before, **{key: report[key] for key in _DEPLOY_KEYS}} == report)


def _report_content(
    newest: VerifiedBundle, bundle: OpenedBundle | None, result: PullResult, outbox: Outbox
) -> Json:
    failed = any(each.result == FAILED for each in result.outcomes) or any(
        each.reason.has(Trait.REJECTED) for each in result.conditions
    )
    warnings = result.warnings.warnings if result.warnings else ()
    return {
        "deploy_seq": newest.deploy.seq,
        "deploy_sha256": newest.deploy_sha256,
        "waiting": [encode(each) for each in result.waiting],
        "failed": [encode(each) for each in result.failed],
        "drift": [path for each in result.outcomes for path in each.drifted],
        "orphans": [path for each in result.outcomes for path in each.kept],
        "applied": None if bundle is None else encode(_apply_report(bundle, FAILED if failed else APPLIED)),
        "remarks": list(result.remarks),
        "runs": None if result.runs is None else list(result.runs),
        "stands": [encode(each) for each in result.stands],
        "proven": list(result.proven),
        "paused": None if result.paused is None else encode(result.paused),
        "stale": result.stale or None,
        # Included so that a new gitmesh version triggers a push; the signed report sets it separately.
        "client": __version__,
        "conditions": [encode(each) for each in result.conditions],
        "keys": result.keys,
        **({"warnings": encode(warnings)} if warnings else {}),
        **({"images": encode(result.images)} if result.images else {}),
        **({"replicas": list(result.replicas)} if result.replicas else {}),
        **({} if result.serving is None else {"serving": list(result.serving)}),
        "confirmed": _confirmations(result, outbox),
        **({"calls": encode(result.calls)} if result.calls else {}),
        **({"uncertified": encode(result.uncertified)} if result.uncertified else {}),
        **({"transfers": encode(result.transfers)} if result.transfers else {}),
        **({"backups": encode(result.backups.report)} if result.backups and result.backups.report else {}),
        **({} if result.remotes is None else {"remotes": encode(result.remotes)}),
        **_last_known_sections(result, outbox),
    }


def _last_known_sections(result: PullResult, outbox: Outbox) -> dict[str, Json]:
    """Repeat the sections that this pull has not looked at, because an absent one would mean "none".

    The others come from the node's files, or are evidence of success, without which a reader waits.
    """
    last = outbox.last_sent(mailbox_ref("report", result.node))
    said, unchecked = last.said or {}, list[str]()
    if result.serving is None:
        unchecked += ("orphans", "images")
    if result.backups is None:
        unchecked += ("backups", "remotes", "warnings")
    elif result.backups.is_unknown:
        unchecked.append("backups")
    known = {key: said[key] for key in unchecked if key in said}
    if "backups" in known:
        known["backups"] = encode(_backups_as_of(decode(BackupReport, known["backups"]), last.when))
    return known


def _backups_as_of(backups: BackupReport, reported: int) -> BackupReport:
    """Return an earlier report without its claims that tasks and uploads go on."""
    sets = {name: replace(each, progress=None) for name, each in backups.sets.items()}
    logs = dict(backups.logs or {})
    for id_, each in logs.items():
        if each.state is LogState.SAVING and not each.unsaved_since:
            logs[id_] = replace(each, unsaved_since=reported - _UPLOAD_DELAY_SECONDS)
    return replace(backups, sets=sets, logs=logs or None, requests=None)


def _confirmations(result: PullResult, outbox: Outbox) -> Json:
    """Return the pull's confirmations. If it applied nothing, as in a pause, the edge keeps its routes."""
    if result.confirmed is not None:
        return encode(result.confirmed)
    last = outbox.last_sent(mailbox_ref("report", result.node)).said or {}
    return {"routes": last.get("confirmed", {}).get("routes", {})}


def _apply_report(bundle: OpenedBundle, result: str) -> ApplyReport:
    network = network_digest(bundle.files) if bundle.declaration.wireguard else None
    return ApplyReport(bundle.verified.slice.declaration_sha256, result, network)


def answers_by_node(
    node: str, declaration: Declaration, provision_result: ProvisionResult, outbox: Outbox
) -> dict[str, dict[str, dict[str, Json]]]:
    """Return the answers of `node`'s providers, by consumer node, assignment and requirement.

    A declared consumer without a new answer keeps its previous answer. An invalid answer withdraws it.
    """
    found: dict[str, dict[str, dict[str, Json]]] = {}
    for spec in declaration.assignments.values():
        for provision in spec.provides.values():
            for consumer in provision.consumers:
                assignment, _, requirement = consumer.to.rpartition(".")
                content = outbox.last_sent(f"{mailbox_ref('answers', node)}/{consumer.node}").said or {}
                last = content.get(assignment, {}).get(requirement)
                answered = provision_result.answers.get(consumer.to, last)
                for to in (consumer.node, *(each.node for each in consumer.replicas)):
                    if consumer.to in provision_result.invalid_answers:
                        found.setdefault(to, {})
                    elif answered is not None:
                        found.setdefault(to, {}).setdefault(assignment, {})[requirement] = answered
    return found


def sign_outgoing(
    ref: str,
    sent: SentDocument,
    verified: VerifiedBundle,
    sign: SigningKey,
    capacity: Capacity | None,
    *,
    blocked: tuple[BlockedConnection, ...] | None,
    outcomes: Mapping[str, tuple[ConfigOutcome, ...]] | None,
    restarts: Mapping[str, Mapping[str, RestartTally]] | None,
) -> dict[str, bytes]:
    """Sign `sent` as the kind of document that `ref` holds, and return the file by name."""
    node, mesh, epoch, content = verified.slice.node, verified.mesh, verified.slice.epoch, sent.said
    if ref == mailbox_ref("confirms", node):
        vault = raw_sealing_key(verified.trusted.root.roles.vault.seal)
        confirms = {secret: decode(Confirm, each) for secret, each in content.get("confirms", {}).items()}
        confirms |= {
            secret: decode(Confirm, each["confirm"]) for secret, each in content.get("held", {}).items()
        }
        header = Confirms(mesh=mesh, issued=sent.when, node=node, epoch=epoch, seq=sent.seq, ct="")
        # Only the formats in which the vault reads parts have parts on the deploy branch.
        split = bool(verified.parts) and len(confirms) > parts.MANY_ENTRIES
        return confirms_files(confirms, header, sign, vault, split=split)
    if ref == mailbox_ref("report", node):
        applied = None if content["applied"] is None else decode(ApplyReport, content["applied"])
        runs = None if content.get("runs") is None else tuple(content["runs"])
        transfers = content.get("transfers", {})
        report = Report(
            mesh=mesh,
            issued=sent.when,
            node=node,
            epoch=epoch,
            seq=sent.seq,
            deploy_seq=content["deploy_seq"],
            deploy_sha256=content["deploy_sha256"],
            waiting=tuple(decode(ReportedWait, each) for each in content["waiting"]),
            failed=tuple(decode(ApplyFailure, each) for each in content["failed"]),
            drift=tuple(content["drift"]),
            orphans=tuple(content["orphans"]),
            client=__version__,
            applied=applied,
            remarks=tuple(content["remarks"]),
            runs=runs,
            # Content stored by earlier versions lacks these keys.
            stands=tuple(decode(AssignmentNote, each) for each in content.get("stands") or ()) or None,
            proven=tuple(content.get("proven") or ()) or None,
            paused=decode(ReportedPause, content["paused"]) if content.get("paused") else None,
            stale=content.get("stale") or None,
            conditions=tuple(decode(Condition, each) for each in content.get("conditions", ())),
            backups=decode(BackupReport, content["backups"]) if "backups" in content else None,
            keys=content.get("keys") or None,
            images=tuple(decode(ImageFinding, each) for each in content.get("images", ())) or None,
            transfers={id_: decode(TransferProgress, each) for id_, each in transfers.items()} or None,
            remotes=decode(ReportedRemotes, content["remotes"]) if "remotes" in content else None,
            capacity=capacity,
            warnings=tuple(decode(NodeWarning, each) for each in content.get("warnings", ())) or None,
            blocked=blocked,
            outcomes=outcomes,
            restarts=restarts,
            replicas=tuple(content.get("replicas", ())) or None,
            serving=tuple(content["serving"]) if "serving" in content else None,
            confirmed=decode(Confirmations, content["confirmed"]) if "confirmed" in content else None,
            calls=decode(_Calls, content["calls"]) if "calls" in content else None,
            uncertified=decode(_Outcomes, content["uncertified"]) if "uncertified" in content else None,
        )
        if len(blob := sign_document(report, [sign])) > _MAX_COMPLETE_REPORT:
            blob = sign_document(summarise_report(report), [sign])
        return {"report.json": blob}
    to = ref.rpartition("/")[2]
    answers = Answers(
        mesh=mesh,
        issued=sent.when,
        node=node,
        epoch=epoch,
        seq=sent.seq,
        approval_seq=verified.approval.seq,
        for_=to,
        assignments=content,
    )
    return {"answers.json": sign_document(answers, [sign])}
